//! A macro for response types that later releases may extend with more fields.

macro_rules! answer {
    ($(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident: $type:ty,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[non_exhaustive]
        pub struct $name { $($(#[$field_doc])* pub $field: $type,)* }

        impl $name {
            /// Builds the response from its fields.
            #[must_use]
            #[allow(clippy::too_many_arguments, reason = "they are the fields of the answer")]
            pub fn new($($field: $type),*) -> Self { Self { $($field),* } }
        }
    };
}

pub(crate) use answer;
