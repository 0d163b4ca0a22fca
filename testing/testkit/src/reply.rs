//! What a node replies over HTTP, and what that says of an operation.

use api::code::Code;
use insidb_oracle::{Answer, Outcome, Request};

/// What a client knows of an operation once it has an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reply {
    /// It was done, or looked at, and this came of it.
    Answer(Answer),
    /// It was not done, and never will be.
    Refused(Code),
    /// It may have been done, or may still be.
    Unknown,
}

impl Reply {
    /// What an error code says of an operation; `None` where no correct node answers so.
    #[must_use]
    pub fn from_code(request: Request, code: Code) -> Option<Self> {
        Some(match (request, code) {
            (Request::Get, Code::KeyNotFound) => Self::Answer(Answer::Content(None)),
            (Request::SetNx(_), Code::KeyExists) | (Request::Cas { .. }, Code::ValueDiffers) => {
                Self::Answer(Answer::Met(false))
            }
            (_, Code::OutcomeUnknown) => Self::Unknown,
            (
                _,
                Code::NoLeader
                | Code::NoQuorum
                | Code::Overloaded
                | Code::DiskFull
                | Code::MemoryFull
                | Code::DiskQuotaExceeded
                | Code::MemoryQuotaExceeded
                | Code::RateLimited
                | Code::Unauthorized,
            ) => Self::Refused(code),
            _ => return None,
        })
    }

    /// What a success says; `number` reads the number that the answer carries. `None` where there is none and should be.
    pub fn from_success(request: Request, number: impl FnOnce() -> Option<i64>) -> Option<Self> {
        Some(Self::Answer(match request {
            Request::Get => Answer::Content(Some(number()?)),
            Request::Bump(_) => Answer::Sum(number()?),
            Request::Set(_) | Request::Delete | Request::Expire(_) => Answer::Done,
            Request::SetNx(_) | Request::Cas { .. } => Answer::Met(true),
        }))
    }

    /// What the oracle is told. `generation` is the Cache's; there is none in the Value Store.
    #[must_use]
    pub fn outcome(self, returned_ns: u64, generation: Option<u64>) -> Outcome {
        match self {
            Self::Answer(answer) => Outcome::Known { returned_ns, answer, generation },
            Self::Refused(_) => Outcome::Refused,
            Self::Unknown => Outcome::Unknown,
        }
    }
}
