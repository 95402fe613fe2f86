//! `POST /nomad/v1/batch`: many operations in one request, as a JSON document or as NDJSON.

use std::{borrow::Cow, fmt, marker::PhantomData};

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{Error as _, SeqAccess, Visitor},
};

use super::{
    object_json::{AsText, GameObject, PointJson},
    operation::{NewOperation, WANTED},
};
#[cfg(test)]
use crate::request_id::KeyHeaders;
#[cfg(test)]
use crate::rest::parsing::common::WriteModeHeader;
use crate::{
    backend::Call,
    batch::{self, OperationResult, WarnedItem},
    error::ApiError,
    parsers,
    rest::{
        parsing::json,
        protocol::body::is_ndjson,
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_core::model::{
    object::Version,
    trace::{IdempotencyKey, TraceId},
};
use nomad_service::BATCH_MAX;

/// Up to 1,000 operations.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct NewBatch<'a> {
    /// The operations to execute.
    #[serde(borrow, deserialize_with = "operations::<_, _, BATCH_MAX>")]
    #[cfg_attr(test, schema(min_items = 1, max_items = 1000))]
    operations: Vec<NewOperation<'a>>,
}

/// Deserializes the operations, failing as soon as there are more than `MAX`.
pub fn operations<'de, D: Deserializer<'de>, T: Deserialize<'de>, const MAX: usize>(
    from: D,
) -> Result<Vec<T>, D::Error> {
    struct OperationsVisitor<T, const MAX: usize>(PhantomData<T>);

    impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for OperationsVisitor<T, MAX> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an array of operations")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
            let mut found = Vec::new();
            while let Some(one) = items.next_element()? {
                if found.len() == MAX {
                    let text = format_args!("there are more than {MAX} operations");
                    return Err(A::Error::custom(text));
                }
                found.push(one);
            }
            Ok(found)
        }
    }

    from.deserialize_seq(OperationsVisitor::<T, MAX>(PhantomData))
}

/// Parses a single operation.
pub fn read_one(text: &str) -> Result<WarnedItem, ApiError> {
    let operation: NewOperation<'_> = serde_json::from_str(text).map_err(|error| {
        ApiError::invalid("operation", format!("this is not an operation: {error}. Send {WANTED}"))
    })?;
    operation.check_and_read()
}

/// Returns the key that [`RestRequest::respond`] gives a batch in NDJSON whose body is `line`.
pub fn key_of_line(request_id: TraceId, line: &str) -> IdempotencyKey {
    let parts = ["POST /nomad/v1/batch", "", "application/x-ndjson", "", "", line];
    IdempotencyKey::new(request_id, &parts.map(str::as_bytes))
}

fn read(body: &[u8], is_ndjson: bool) -> Result<Vec<NewOperation<'_>>, ApiError> {
    if !is_ndjson {
        let document: NewBatch<'_> = serde_json::from_slice(body).map_err(|error| {
            let detail = format!(
                "the body is not a valid batch: {error}. Send {{\"operations\":[..]}}, each of them {WANTED}"
            );
            ApiError::invalid("body", detail)
        })?;
        return Ok(document.operations);
    }
    let mut found = Vec::new();
    for (number, line) in json::lines(body) {
        if found.len() == BATCH_MAX {
            batch::check_count(BATCH_MAX + 1)?;
        }
        found.push(serde_json::from_slice(line).map_err(|error| {
            let detail = format!("line {number} is not an operation: {error}. Send {WANTED}");
            ApiError::invalid("body", detail)
        })?);
    }
    Ok(found)
}

/// The results, in the order of the operations.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct BatchResults<'a> {
    /// One result per operation.
    results: Vec<ShownResult<'a>>,
}

/// The result of one operation.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ShownResult<'a> {
    /// The HTTP status that the operation would have had on its own at `/nomad/v1/objects/{id}`.
    #[cfg_attr(test, schema(minimum = 200, maximum = 599))]
    status: u16,
    /// The version of the object that was read or written.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>))]
    version: Option<AsText<Version>>,
    /// The object that was read.
    #[serde(skip_serializing_if = "Option::is_none")]
    object: Option<GameObject<'a>>,
    /// The number after an increment.
    #[serde(skip_serializing_if = "Option::is_none")]
    number: Option<i64>,
    /// The same in decimal, for clients whose JSON numbers have only 53 bits.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<String>))]
    number_text: Option<AsText<i64>>,
    /// Whether a move has changed nothing, because the position is newer than its `recordedAt`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    ignored: bool,
    /// Durability of the result, as in `Nomad-Durability`.
    durability: Cow<'static, str>,
    /// In a pipeline, the group that is probably the object's home, if there are several groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    home: Option<&'a str>,
    /// The error code, if the operation failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<&'static str>,
    /// What failed, with which value, and how to fix it.
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<&'a str>,
    /// The offending field of the operation, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    field: Option<&'static str>,
    /// For `TOO_FAR`, the position that the object has.
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<PointJson>,
    /// The fields of the operation that were ignored, and why a value of the type `application/geo+json` is no shape.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

impl<'a> ShownResult<'a> {
    pub fn of((result, mut warnings): (&'a OperationResult, Vec<String>)) -> Self {
        let OperationResult {
            status,
            version,
            object,
            number,
            error,
            durability,
            home,
            warning,
            is_ignored,
        } = result;
        warnings.extend(warning.clone());
        Self {
            status: status.as_u16(),
            version: version.map(AsText),
            object: object.as_ref().map(GameObject::of),
            number: *number,
            ignored: *is_ignored,
            number_text: number.map(AsText),
            durability: durability.text(),
            home: home.as_deref(),
            code: error.as_ref().map(|error| error.code.as_str()),
            detail: error.as_ref().map(|error| &*error.detail),
            field: error.as_ref().and_then(|error| error.field),
            position: error.as_ref().and_then(|error| error.position.as_deref()).map(PointJson::of),
            warnings,
        }
    }
}

/// Executes up to 1,000 reads and writes.
///
/// A batch is not a transaction: each operation succeeds or fails independently and has its own
/// result. After a move's 429, 503 or 504, the object's later moves get the same.
/// Operations on the same object run in the given order, others in any order; only adjacent moves
/// with `recordedAt` are sorted by it. `Nomad-Mode`
/// applies to gets, puts, deletes and moves; edits, and moves with a patch or a ttl, are always safe. With
/// `application/x-ndjson`, the request has one operation per line and the response one result per
/// line.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/batch", operation_id = "batch", tag = "objects",
    params(WriteModeHeader, KeyHeaders), request_body = NewBatch,
    responses(
        (status = 200, description = "One result per operation, in order", body = BatchResults),
        (status = 400), (status = 413), (status = 415), (status = 422)
    )
))]
pub async fn batch(call: &mut Call, request: &RestRequest) -> RestResult {
    let (mode, body) = (request.storage_mode()?, request.body()?);
    let use_ndjson = is_ndjson(request.headers());
    let parsed = parsers::run(body.len(), move || {
        let operations = read(&body, use_ndjson)?;
        Ok(batch::split_warnings(operations.iter().map(NewOperation::check_and_read)))
    });
    let (items, warnings) = parsed.await?;
    let results = batch::run(call, items, mode).await?;
    let shown = results.iter().zip(warnings).map(ShownResult::of);
    Ok(match use_ndjson {
        true => response::ndjson(shown),
        false => response::ok(&BatchResults { results: shown.collect() }),
    })
}
