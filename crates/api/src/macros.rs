//! Macros that declare the JSON objects to which later releases may add fields. All their fields are public.
//!
//! In `request!` and `response!`, `name?: T` declares an `Option<T>` that is left out of the JSON if it is `None`.

/// A request body. An optional field may be absent, but not `null`.
macro_rules! request {
    ($($object:tt)*) => {
        crate::macros::object! {
            serde(default, deserialize_with = "crate::request::present", skip_serializing_if = "Option::is_none");
            $($object)*
        }
    };
}

/// A response body that is built from its `Default`.
macro_rules! response {
    ($($object:tt)*) => {
        crate::macros::object! { serde(default, skip_serializing_if = "Option::is_none"); $($object)* }
    };
}

macro_rules! object {
    (
        $if_optional:meta;
        $(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident $(?: $optional:ty)? $(: $type:ty)?,)* }
    ) => {
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[non_exhaustive]
        $(#[$doc])*
        pub struct $name {
            $($(#[$field_doc])* $(#[$if_optional] pub $field: Option<$optional>)? $(pub $field: $type)?,)*
        }
    };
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

pub(crate) use {answer, object, request, response};
