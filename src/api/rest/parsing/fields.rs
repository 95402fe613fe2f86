//! Declares the fields of a request once: for the parser, for the check of unknown names, and for the OpenAPI document.
//!
//! A field is `"name" => field: Type = method`. That method of the source parses it. It gets the name, and any further
//! arguments. Where the document should show another type than the parsed one, `value_type` gives that.

use serde::de::{Deserialize, Error as _, MapAccess};

/// Declares query parameters or headers. Their source is the [`RestRequest`](crate::rest::request::RestRequest).
///
/// With `in Query, Json`, they are also the fields of a JSON object, as in a pipeline. Each type must then be an `Option` that serde can parse.
macro_rules! parameters {
    ($(#[$($meta:tt)+])* $vis:vis struct $name:ident in Query, Json {$(
        $(#[$($field_meta:tt)+])*
        $key:literal => $field:ident: $type:ty = $method:ident $(($($argument:expr),+))?,
    )+}) => {
        $crate::rest::parsing::fields::parameters! {
            $(#[$($meta)+])*
            #[derive(Default)]
            $vis struct $name in Query {$(
                $(#[$($field_meta)+])*
                $key => $field: $type = $method $(($($argument),+))?,
            )+}
        }

        impl $name {
            /// Takes the value of the JSON field `name`, if that is one of these. Returns whether it is.
            pub fn take_json<'de, M: serde::de::MapAccess<'de>>(&mut self, name: &str, map: &mut M) -> Result<bool, M::Error> {
                match name {
                    $($key => $crate::rest::parsing::fields::take_once(&mut self.$field, $key, map),)+
                    _ => Ok(false),
                }
            }
        }
    };
    ($(#[$($meta:tt)+])* $vis:vis struct $name:ident in $location:ident { $($fields:tt)+ }) => {
        $crate::rest::parsing::fields::declare! {
            #[cfg_attr(test, derive(utoipa::IntoParams))]
            #[cfg_attr(test, into_params(parameter_in = $location))]
            $(#[$($meta)+])*
            $vis struct $name(param, $location, $crate::rest::request::RestRequest) { $($fields)+ }
        }
    };
}

/// Declares the fields of a JSON object. Their source is [`JsonFields`](super::json::JsonFields), or another type after `from`.
macro_rules! json_fields {
    ($(#[$($meta:tt)+])* $vis:vis struct $name:ident { $($fields:tt)+ }) => {
        $crate::rest::parsing::fields::json_fields! {
            $(#[$($meta)+])* $vis struct $name from $crate::rest::parsing::json::JsonFields<'_> { $($fields)+ }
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

/// Parses the value of a JSON field that may occur once. Returns `true`.
pub fn take_once<'de, T: Deserialize<'de>, M: MapAccess<'de>>(
    slot: &mut Option<T>,
    name: &'static str,
    map: &mut M,
) -> Result<bool, M::Error> {
    if slot.is_some() {
        return Err(M::Error::duplicate_field(name));
    }
    *slot = map.next_value()?;
    Ok(true)
}

pub(crate) use declare;
pub(crate) use json_fields;
pub(crate) use name;
pub(crate) use parameters;
