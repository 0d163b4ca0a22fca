//! Macros that declare JSON objects. All their fields are public.
//!
//! Except in `answer!`, `name?: T` declares an `Option<T>` that is left out of the JSON if it is `None`.

/// A request body to which later releases may add fields.
macro_rules! request {
    ($($object:tt)*) => { crate::macros::objects! { requests; #[non_exhaustive] $($object)* } };
}

/// A response body to which later releases may add fields. It is built from its `Default`.
macro_rules! response {
    ($($object:tt)*) => { crate::macros::objects! { responses; #[derive(Default)] #[non_exhaustive] $($object)* } };
}

/// Bodies whose fields are fixed. A request refuses unknown fields, and its optional fields may be absent, but not `null`.
macro_rules! objects {
    (requests; $($all:tt)*) => {
        crate::macros::objects! {
            derive(Default), serde(deny_unknown_fields), serde(default, deserialize_with = "crate::request::present");
            $($all)*
        }
    };
    (responses; $($all:tt)*) => { crate::macros::objects! { derive(), serde(), serde(default); $($all)* } };
    (
        $derive:meta, $unknown_fields:meta, $if_optional:meta;
        $($(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident $(?: $optional:ty)? $(: $type:ty)?,)* })*
    ) => {$(
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[$derive]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[$unknown_fields]
        $(#[$doc])*
        pub struct $name {$(
            $(#[$field_doc])*
            $(#[$if_optional] #[serde(skip_serializing_if = "Option::is_none")] pub $field: Option<$optional>)?
            $(pub $field: $type)?,
        )*}
    )*};
}

/// A response body with a constructor. Later fields go into an `added` block, so that `new` keeps its arguments.
macro_rules! answer {
    (
        $(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty,)* }
        $(added { $($(#[$added_doc:meta])* $added:ident: $added_type:ty,)* })?
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[non_exhaustive]
        pub struct $name {
            $($(#[$field_doc])* pub $field: $type,)*
            $($($(#[$added_doc])* #[serde(default)] pub $added: $added_type,)*)?
        }

        impl $name {
            /// Builds the response from its fields.
            #[must_use]
            #[allow(clippy::too_many_arguments, reason = "they are the fields of the answer")]
            pub fn new($($field: $type),*) -> Self { Self { $($field,)* $($($added: Default::default(),)*)? } }
        }
    };
}

pub(crate) use {answer, objects, request, response};
