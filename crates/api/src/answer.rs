//! A macro for response types that later releases may extend with more fields.
//! Those go into an `added` block, so that the constructor keeps its arguments.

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

pub(crate) use answer;
