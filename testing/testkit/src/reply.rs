//! Translates a node's HTTP answer into the outcome of an operation.

use api::code::Code;
use insidb_oracle::{Answer, Outcome, Request};

/// The client's knowledge of an operation after the answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The operation was evaluated, with this outcome.
    Answer(Answer),
    /// The operation had no effect, and never will.
    Refused(Code),
    /// The operation may have taken effect, or may still do so.
    Unknown,
}

impl Reply {
    /// The reply for an error code; `None` for a code that the suites do not expect for this request, such as
    /// `internal`.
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

    /// The reply for a success. `number` reads the number in the answer. `None` if a required number is missing.
    pub fn from_success(request: Request, number: impl FnOnce() -> Option<i64>) -> Option<Self> {
        Some(Self::Answer(match request {
            Request::Get => Answer::Content(Some(number()?)),
            Request::Bump(_) => Answer::Sum(number()?),
            Request::Set(_) | Request::Delete | Request::Expire(_) => Answer::Done,
            Request::SetNx(_) | Request::Cas { .. } => Answer::Met(true),
        }))
    }

    /// The answer for the oracle. `generation` is the Cache's; the Value Store has none.
    #[must_use]
    pub fn outcome(self, returned_ns: u64, generation: Option<u64>) -> Outcome {
        match self {
            Self::Answer(answer) => Outcome::Known { returned_ns, answer, generation },
            Self::Refused(_) => Outcome::Refused,
            Self::Unknown => Outcome::Unknown,
        }
    }
}
