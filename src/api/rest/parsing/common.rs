//! The path parameter and the headers that many requests have.

use std::{borrow::Cow, str::FromStr};

use http::HeaderName;
use percent_encoding::percent_decode_str;

use super::{fields::parameters, json};
use crate::{
    error::ApiError,
    moves,
    rest::{
        protocol::etag::Tags,
        request::{RestRequest, check_escapes},
    },
};
use nomad_core::{
    group::{ModeError, RetrievalMode, StorageMode},
    model::{
        object::ObjectId,
        time::{Expiry, UnixSecs},
    },
};

/// Maximum `Nomad-Ttl`. The minimum is 1.
const TTL_SECS_MAX: u64 = 4_000_000_000;

parameters! {
    pub struct IdPath in Path {
        /// The object's id: 1 to 1024 bytes of UTF-8 without control characters, percent-encoded.
        #[cfg_attr(test, param(value_type = String, min_length = 1, max_length = 1024, example = "item:99"))]
        #[cfg_attr(test, param(pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$"))]
        "id" => id: ObjectId = path_id,
    }
}

parameters! {
    pub struct ReadModeHeader in Header {
        /// The read mode for this request; defaults to the node's setting.
        #[cfg_attr(test, param(value_type = Option<String>, pattern = "^(fast|safe|parallel)$"))]
        "Nomad-Mode" => mode: Option<RetrievalMode> = mode,
    }
}

parameters! {
    pub struct WriteModeHeader in Header {
        /// The write mode for this request: respond once durable on this node (`fast`) or on a quorum
        /// (`safe`); defaults to the node's setting, and to `safe` for a conditional write under
        /// `/nomad/v1`.
        #[cfg_attr(test, param(value_type = Option<String>, pattern = "^(fast|safe)$"))]
        "Nomad-Mode" => mode: Option<StorageMode> = mode,
    }
}

parameters! {
    /// Unless a move is live, its mode is that of a write.
    pub struct MoveModeHeader in Header {
        /// The write mode for this request: respond from this node's memory (`live`), or once durable on
        /// a quorum (`safe`, the default). `fast` runs as `safe`. A live move takes no expiry.
        #[cfg_attr(test, param(value_type = Option<String>, pattern = "^(fast|safe|live)$"))]
        "Nomad-Mode" => is_live: bool = header_is(moves::LIVE_MODE),
    }
}

parameters! {
    pub struct IfMatch in Header {
        /// Only if the object has this version, quoted as in an `ETag`; `*` = only if it exists.
        #[cfg_attr(test, param(value_type = Option<String>, min_length = 1, pattern = r#"^([*]|"[0-9a-f]{16}-[0-9a-f]{16}")$"#))]
        "If-Match" => tags: Option<Tags> = tags,
    }
}

parameters! {
    pub struct IfNoneMatch in Header {
        /// Only if the object does not have this version; `*` = only if there is no such object.
        #[cfg_attr(test, param(value_type = Option<String>, min_length = 1, pattern = r#"^([*]|"[0-9a-f]{16}-[0-9a-f]{16}")$"#))]
        "If-None-Match" => tags: Option<Tags> = tags,
    }
}

parameters! {
    pub struct ExpiryHeaders in Header {
        /// Seconds from now until it expires.
        #[cfg_attr(test, param(minimum = 1, maximum = 4_000_000_000_u64))]
        "Nomad-Ttl" => ttl: Option<u64> = seconds,
        /// The Unix time in seconds at which it expires; 0 = never.
        "Nomad-Expires" => expires: Option<u64> = seconds,
    }
}

impl RestRequest {
    pub fn id(&self) -> Result<ObjectId, ApiError> {
        Ok(IdPath::read(self)?.id)
    }

    pub fn storage_mode(&self) -> Result<Option<StorageMode>, ApiError> {
        Ok(WriteModeHeader::read(self)?.mode)
    }

    pub fn retrieval_mode(&self) -> Result<Option<RetrievalMode>, ApiError> {
        Ok(ReadModeHeader::read(self)?.mode)
    }

    /// Returns the expiry that the request sets, if it has a header for that. `Some(None)` means never.
    pub fn new_expiry(&self) -> Result<Option<Option<Expiry>>, ApiError> {
        let ExpiryHeaders { ttl, expires } = ExpiryHeaders::read(self)?;
        let detail = match (ttl, expires) {
            (None, expires) => return Ok(expires.map(|at| (at > 0).then(|| UnixSecs(at).into()))),
            (Some(seconds @ 1..=TTL_SECS_MAX), None) => {
                let now = self.backend().service.system.clock.wall();
                return Ok(Some(Some(Expiry::after(now, seconds))));
            }
            (Some(seconds), None) => format!(
                "nomad-ttl is {seconds}, but must be a number of seconds from now, from 1 to {TTL_SECS_MAX}; \
                 without it the object never expires"
            ),
            (Some(_), Some(_)) => {
                "Nomad-Ttl and Nomad-Expires are mutually exclusive; give one of them".to_owned()
            }
        };
        Err(ApiError::invalid("nomad-ttl", detail))
    }

    /// Percent-decodes the path parameter and parses it as an object id.
    fn path_id(&self, name: &'static str) -> Result<ObjectId, ApiError> {
        let raw = self.path_parameter();
        if !raw.contains('%') {
            return Ok(ObjectId::parse(raw)?);
        }
        check_escapes(name, raw)?;
        let bytes: Cow<'_, [u8]> = percent_decode_str(raw).into();
        Ok(ObjectId::parse_bytes(&bytes)?)
    }

    fn mode<M: FromStr<Err = ModeError>>(&self, name: &'static str) -> Result<Option<M>, ApiError> {
        Ok(self.header(name)?.map(str::parse).transpose()?)
    }

    fn header_is(&self, name: &'static str, value: &str) -> Result<bool, ApiError> {
        Ok(self.header_values(name).eq([value]))
    }

    fn tags(&self, name: &'static str) -> Result<Option<Tags>, ApiError> {
        Tags::read(self.headers(), &HeaderName::from_static(name))
    }

    pub fn seconds(&self, name: &'static str) -> Result<Option<u64>, ApiError> {
        let Some(text) = self.header(name)? else { return Ok(None) };
        let number = json::decimal(text).and_then(|number| u64::try_from(number).ok());
        number.map(Some).ok_or_else(|| {
            let text = json::shorten(text);
            let detail = format!("{name} is {text:?}, but must be a whole number of seconds");
            ApiError::invalid(name, detail)
        })
    }
}
