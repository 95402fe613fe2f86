//! Declares the fields of a request once: for the parser, for the check of unknown names, and for the OpenAPI document.
//!
//! A field is `"name" => field: Type = method`. That method of the source parses it. It gets the name, and any further
//! arguments. Where the document should show another type than the parsed one, `value_type` gives that.

/// Declares query parameters or headers. Their source is the [`RestRequest`](crate::rest::request::RestRequest).
macro_rules! parameters {
    ($(#[$($meta:tt)+])* $vis:vis struct $name:ident in $location:ident { $($fields:tt)+ }) => {
        $crate::rest::parsing::fields::declare! {
            #[cfg_attr(test, derive(utoipa::IntoParams))]
            #[cfg_attr(test, into_params(parameter_in = $location))]
            $(#[$($meta)+])*
            $vis struct $name(param, $location, $crate::rest::request::RestRequest) { $($fields)+ }
        }
    };
}

/// Declares the fields of a JSON object. Their source is [`Members`](super::json::Members), or another type after `from`.
macro_rules! members {
    ($(#[$($meta:tt)+])* $vis:vis struct $name:ident { $($fields:tt)+ }) => {
        $crate::rest::parsing::fields::members! {
            $(#[$($meta)+])* $vis struct $name from $crate::rest::parsing::json::Members<'_> { $($fields)+ }
        }
    };
    ($(#[$($meta:tt)+])* $vis:vis struct $name:ident from $source:ty { $($fields:tt)+ }) => {
        $crate::rest::parsing::fields::declare! {
            #[cfg_attr(test, derive(utoipa::ToSchema))]
            $(#[$($meta)+])*
            $vis struct $name(schema, Body, $source) { $($fields)+ }
        }
    };
}

macro_rules! declare {
    ($(#[$($meta:tt)+])* $vis:vis struct $name:ident($attribute:ident, $location:ident, $source:ty) {$(
        $(#[$($field_meta:tt)+])*
        $key:literal => $field:ident: $type:ty = $method:ident $(($($argument:expr),+))?,
    )+}) => {
        $(#[$($meta)+])*
        $vis struct $name {$(
            $(#[$($field_meta)+])*
            #[cfg_attr(test, $attribute(rename = $key))]
            $vis $field: $type,
        )+}

        impl $name {
            #[allow(dead_code, reason = "not every request refuses unknown names")]
            pub const NAMES: &[&str] = &[$($key),+];

            /// Parses the fields in order. The error names the first invalid one and its value.
            pub fn read(source: &$source) -> Result<Self, $crate::error::ApiError> {
                Ok(Self {$(
                    $field: source.$method($crate::rest::parsing::fields::name!($location, $key) $($(, $argument)+)?)?,
                )+})
            }
        }
    };
}

/// The name that a method gets. That of a header is in lower case, as HTTP/2 sends it.
macro_rules! name {
    (Header, $key:literal) => {{
        const LOWER_CASE: [u8; $key.len()] = {
            let mut bytes = *$key.as_bytes().first_chunk().unwrap();
            bytes.make_ascii_lowercase();
            bytes
        };
        const { if let Ok(name) = str::from_utf8(&LOWER_CASE) { name } else { $key } }
    }};
    ($location:ident, $key:literal) => {
        $key
    };
}

pub(crate) use {declare, members, name, parameters};
