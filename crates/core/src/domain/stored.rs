//! Macros that declare the types stored in events.

/// Declares types that are stored as JSON with camelCase names. A field `name?: Type` is an `Option` that is omitted if
/// it is `None`. An `enum` has only unit variants and is displayed as it is stored.
macro_rules! stored {
    () => {};
    ($(#[$attribute:meta])* struct $name:ident { $($fields:tt)* } $($more:tt)*) => {
        stored!(@struct [$(#[$attribute])* $name] [] [] $($fields)*);
        stored!($($more)*);
    };
    ($(#[$attribute:meta])* enum $name:ident { $($(#[$variant_attribute:meta])* $variant:ident),* $(,)? } $($more:tt)*) => {
        $(#[$attribute])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ::serde::Serialize, ::serde::Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[serde(rename_all = "camelCase")]
        pub enum $name { $($(#[$variant_attribute])* $variant),* }

        $crate::domain::stored::shown_as_stored!($name);
        stored!($($more)*);
    };
    (@struct $head:tt [$($done:tt)*] [$($names:ident)*] $(#[$attribute:meta])* $field:ident?: $type:ty, $($more:tt)*) => {
        stored!(@struct $head [
            $($done)*
            $(#[$attribute])*
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub $field: Option<$type>,
        ] [$($names)* $field] $($more)*);
    };
    (@struct $head:tt [$($done:tt)*] [$($names:ident)*] $(#[$attribute:meta])* $field:ident: $type:ty, $($more:tt)*) => {
        stored!(@struct $head [$($done)* $(#[$attribute])* pub $field: $type,] [$($names)* $field] $($more)*);
    };
    (@struct [$(#[$attribute:meta])* $name:ident] [$($fields:tt)*] [$($names:ident)*]) => {
        $(#[$attribute])*
        #[derive(Clone, Debug, PartialEq, ::serde::Serialize, ::serde::Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[serde(rename_all = "camelCase")]
        pub struct $name { $($fields)* }

        impl $name {
            /// The names of the fields, as they are spelt in Rust.
            pub const FIELDS: &[&str] = &[$(stringify!($names)),*];
        }
    };
}

/// Implements `Display` for an enum with its serialized name.
macro_rules! shown_as_stored {
    ($name:ident) => {
        impl ::std::fmt::Display for $name {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                ::serde::Serialize::serialize(self, f)
            }
        }
    };
}

pub(crate) use {shown_as_stored, stored};
