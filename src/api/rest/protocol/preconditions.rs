//! `If-Match` and `If-None-Match` on writes (RFC 9110, section 13.2.2), and the parameters `if` and `near`.
//!
//! A write has one condition: a version, or that the object exists or is absent. So other
//! preconditions are evaluated on the version that a refusal names, and the write is repeated.

use http::header;

use super::etag::{self, Tags};
use crate::{
    backend::Call,
    error::{ApiError, ErrorCode},
    filter,
    rest::{
        objects::compat::{missing, refused},
        parsing::{
            common::{IfMatch, IfNoneMatch},
            fields::parameters,
            near::NearQuery,
        },
        request::RestRequest,
    },
};
use nomad_core::{
    filter::Filter,
    group::StorageMode,
    model::{
        change::{Condition, WriteRefusal, Written},
        object::{ObjectId, Version},
    },
    write::{Requirements, Write},
};

/// Maximum attempts of a write whose object changes meanwhile.
const ATTEMPTS_MAX: usize = 4;

parameters! {
    pub struct IfQuery in Query {
        /// Write only if the object's value meets this condition, as in `where`; otherwise 412. The write is then safe, and also needs the grant `read`.
        #[cfg_attr(test, param(value_type = Option<String>, min_length = 1, max_length = 4096, example = "state = 'free'"))]
        "if" => filter: Option<Filter> = query_value_condition,
    }
}

impl RestRequest {
    fn query_value_condition(&self, name: &'static str) -> Result<Option<Filter>, ApiError> {
        self.query(name)?.map(|text| filter::value_condition(name, &text)).transpose()
    }

    /// Fails if a read has the parameter that only the writes of its path take.
    pub fn refuse_value_condition(&self) -> Result<(), ApiError> {
        let given = IfQuery::NAMES.iter().chain(NearQuery::NAMES).find(|name| self.has_query(name));
        given.map_or(Ok(()), |name| {
            Err(ApiError::invalid(
                "query",
                format!("a read takes no query parameter {name:?}; leave it out"),
            ))
        })
    }
}

#[derive(Debug)]
pub struct Preconditions {
    required: Requirements,
    if_match: Option<Tags>,
    if_none_match: Option<Tags>,
    /// Whether the write may create the object.
    may_create: bool,
    /// The condition of the first attempt.
    first: Condition,
}

impl Preconditions {
    /// Parses the preconditions of a write. `can_create` says whether it creates a missing object.
    pub fn read(request: &RestRequest, can_create: bool) -> Result<Self, ApiError> {
        let headers = request.headers();
        if headers.contains_key(header::IF_UNMODIFIED_SINCE) {
            let given = etag::header_text(headers, &header::IF_UNMODIFIED_SINCE);
            let detail = format!(
                "If-Unmodified-Since is {given:?}, but writes take none, since it is too coarse; \
                 use If-Match"
            );
            return Err(ApiError::invalid("If-Unmodified-Since", detail));
        }
        let if_match = IfMatch::read(request)?.tags;
        let if_none_match = IfNoneMatch::read(request)?.tags;
        let may_create = can_create && if_match.is_none();
        let first = match (if_match.as_ref().map(Tags::versions), &if_none_match) {
            (None, None) => Condition::Any,
            (Some(None), None) => Condition::Present,
            (Some(Some(versions)), None) => {
                Condition::Version(*versions.first().ok_or_else(|| etag::no_match_error(headers))?)
            }
            (_, Some(_)) if may_create => Condition::Absent,
            // No object has this version, so the refusal names the current one.
            (_, Some(_)) => Condition::Version(Version::default()),
        };
        Ok(Self {
            required: Requirements {
                filter: IfQuery::read(request)?.filter,
                near: request.near()?,
            },
            if_match,
            if_none_match,
            may_create,
            first,
        })
    }

    /// Executes a write. A failed precondition is 412; `If-Match` fails on a missing object too.
    pub async fn write(
        self,
        call: &mut Call,
        id: &ObjectId,
        mode: Option<StorageMode>,
        make: impl Fn(Condition) -> Write,
    ) -> Result<Written, ApiError> {
        let mut condition = self.first;
        for _ in 0..ATTEMPTS_MAX {
            let write = make(condition).requiring(self.required.clone());
            let outcome = call.execute(id, write.into(), mode.map(Into::into)).await;
            condition = match outcome.written_or_refused()? {
                Ok(written) => return Ok(written),
                Err(refusal) => self.next_condition(id, refusal)?,
            };
        }
        let id = id.as_str();
        let detail = format!("object {id:?} changes faster than the preconditions can be checked");
        Err(ApiError::new(ErrorCode::FailedPrecondition, detail))
    }

    /// Returns the condition for the state that a refusal reports, if the preconditions hold in it.
    fn next_condition(&self, id: &ObjectId, refusal: WriteRefusal) -> Result<Condition, ApiError> {
        let current = match refusal {
            WriteRefusal::Exists { version } => version,
            WriteRefusal::VersionMismatch { current, .. } => current,
            WriteRefusal::Missing if self.may_create => return Ok(Condition::Absent),
            WriteRefusal::Missing if self.if_match.is_none() => return Err(missing(id)),
            WriteRefusal::IdempotencyKeyReused { .. } => return Err(refusal.into()),
            WriteRefusal::Edit(_) | WriteRefusal::TooFar { .. } | WriteRefusal::Unplaced => {
                return Err(refused(id, refusal));
            }
            refusal => return Err(precondition_failed(id, refusal)),
        };
        let failed = if self.if_match.as_ref().is_some_and(|it| !it.matches(current, false)) {
            "If-Match does not name"
        } else if self.if_none_match.as_ref().is_some_and(|it| it.matches(current, true)) {
            "If-None-Match excludes"
        } else {
            return Ok(Condition::Version(current));
        };
        if self.if_none_match.is_none() || matches!(refusal, WriteRefusal::Exists { .. }) {
            return Err(precondition_failed(id, refusal));
        }
        let detail = format!("object {:?} is at version {current}, which {failed}", id.as_str());
        Err(ApiError::new(ErrorCode::FailedPrecondition, detail))
    }
}

pub fn precondition_failed(id: &ObjectId, refusal: WriteRefusal) -> ApiError {
    ApiError { code: ErrorCode::FailedPrecondition, ..refused(id, refusal) }
}
