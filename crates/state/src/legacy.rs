//! What the state machine keeps for the logs of earlier releases: their `rules`, and their encodings of tenants and limits.
//!
//! 1. A *form* is one encoding of a command. The order of its variants and fields is the format of the log.
//! 2. Decoding turns every form into today's type, which applies exactly as the form did in its release.
//! 3. Encoding always takes the newest form.

use serde::{Deserialize, Serialize};

use crate::{
    databases::Layout,
    limits::{Limit, Limits, Quotas},
    restore::Fit,
};

/// Encodes a type as its form.
macro_rules! encoded_as {
    ($type:ty, $form:ty) => {
        impl Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                <$form>::from(self).serialize(serializer)
            }
        }

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                <$form>::deserialize(deserializer).map(Self::from)
            }
        }
    };
}

mod admin;
mod moves;
mod rules;

pub(crate) use self::rules::Rules;

/// The limits of feature level 8.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
struct Allowances {
    patience_ms: Option<u32>,
    value_bytes_max: Option<u32>,
    layout: Option<Layout>,
    epoch: u64,
}

impl Allowances {
    fn onto(self, limits: Limits) -> Limits {
        limits
            .with(Limit::PatienceMs, self.patience_ms.map(u64::from))
            .with(Limit::MaxValueSize, self.value_bytes_max.map(u64::from))
            .with_layout(self.layout)
    }
}

/// The limits of feature level 3: the quotas, and whether the Cache evicts.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Basics(Quotas, bool);

impl Basics {
    fn of(limits: &Limits) -> Self {
        Self(limits.quotas(), limits.evicts())
    }

    fn limits(self) -> Limits {
        Limits::from(self.0).with(Limit::CacheWhenFull, u64::from(self.1))
    }
}

#[derive(Clone, Serialize, Deserialize)]
enum FitForm {
    Keep(u64),
    Adopt(Basics, Allowances),
    Limits(Box<Limits>),
}

encoded_as!(Fit, FitForm);

impl From<&Fit> for FitForm {
    fn from(fit: &Fit) -> Self {
        match fit {
            Fit::Keep(epoch) => Self::Keep(*epoch),
            Fit::Adopt(it) => Self::Limits(it.clone()),
        }
    }
}

impl From<FitForm> for Fit {
    fn from(form: FitForm) -> Self {
        match form {
            FitForm::Keep(epoch) => Self::Keep(epoch),
            FitForm::Adopt(basics, allowances) => Self::Adopt(allowances.onto(basics.limits()).into()),
            FitForm::Limits(limits) => Self::Adopt(limits),
        }
    }
}
