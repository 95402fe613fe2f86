//! `POST /nomad/v1/transaction`: operations that all take effect, or none. They refuse unknown
//! members, since a misspelt condition must not be ignored.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::{
    PartialSchema, ToSchema,
    openapi::{AllOfBuilder, Ref, RefOr, schema::Schema},
};
use warp::reply::Response;

use super::{
    batch::{self, NewPut, OldObject, PUT_MEMBERS, ShownResult},
    batch_edits::{self, BatchIncrement, BatchPatch, BatchTouch},
    coordinates::POINT_MEMBERS,
    json::Members,
    openapi_parts::{
        BadInput, EditHeaders, EditRefused, MediaType, Missing, PreconditionFailed,
        RequestIdReused, TooLarge,
    },
    request::{RestRequest, RestResult},
    response,
    route::{BodyKind, RestRoute},
};
use crate::{
    backend::Call,
    error::ApiError,
    transaction::{self, TransactionItem, TransactionResults, from_batch},
};
use nomad_core::{
    model::{
        change::Condition,
        object::{ObjectId, Version},
        truncate::truncate,
    },
    transaction::{OPERATIONS_MAX, Operation},
};

pub static TRANSACTION: RestRoute =
    RestRoute::post(&["POST /nomad/v1/transaction"], BodyKind::Object);

/// The conditions that every operation takes besides `version`.
const EXISTENCE: [&str; 2] = ["mustExist", "mustNotExist"];

/// Maximum characters of a parser's message, which may quote the body.
const REASON_CHARS_MAX: usize = 200;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document<'a> {
    #[serde(borrow, deserialize_with = "batch::operations::<_, _, OPERATIONS_MAX>")]
    operations: Vec<&'a RawValue>,
}

/// An operation whose members are not yet validated.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum RawOperation<'a> {
    #[serde(borrow)]
    Get(Members<'a>),
    #[serde(borrow)]
    Check(Members<'a>),
    #[serde(borrow)]
    Put(Members<'a>),
    #[serde(borrow)]
    Delete(Members<'a>),
    #[serde(borrow)]
    Increment(Members<'a>),
    #[serde(borrow)]
    Patch(&'a RawValue),
    #[serde(borrow)]
    Touch(Members<'a>),
}

fn read_operation(text: &RawValue) -> Result<TransactionItem, ApiError> {
    let operation = serde_json::from_str(text.get()).map_err(|error| {
        let advice = "Send {\"get\":{\"id\":..}}, or likewise check, put, delete, increment, patch \
                      or touch. There is no move, but a put may have a position";
        malformed(&error, advice)
    })?;
    let (item, members) = match operation {
        RawOperation::Get(members) => (read_condition(&members, Operation::Get)?, members),
        RawOperation::Check(members) => (read_condition(&members, Operation::Check)?, members),
        RawOperation::Put(members) => {
            members.refuse_unknown(&[&PUT_MEMBERS[..], &EXISTENCE].concat())?;
            if let Some(point) = members.object("position")? {
                point.refuse_unknown(&POINT_MEMBERS)?;
            }
            (from_batch(batch::read_put(&members)?)?, members)
        }
        RawOperation::Delete(members) => {
            let (id, version) = read_target(&members)?;
            (from_batch(crate::batch::delete(id, version))?, members)
        }
        RawOperation::Increment(members) => {
            (from_batch(batch_edits::increment(&members, &["mustNotExist"])?)?, members)
        }
        RawOperation::Patch(text) => {
            let item = from_batch(batch_edits::patch(text, &EXISTENCE)?)?;
            (item, Members::read(text.get().as_bytes())?)
        }
        RawOperation::Touch(members) => {
            (from_batch(batch_edits::touch(&members, &EXISTENCE)?)?, members)
        }
    };
    let flag = |name| members.flag(name).map(Option::unwrap_or_default);
    transaction::with_existence(item, flag("mustExist")?, flag("mustNotExist")?)
}

/// Parses an operation that has only an id and a condition.
fn read_target(members: &Members<'_>) -> Result<(ObjectId, Option<Version>), ApiError> {
    members.refuse_unknown(&[["id", "version"], EXISTENCE].concat())?;
    Ok((batch::read_id(members)?, batch::read_version(members)?))
}

fn read_condition(
    members: &Members<'_>,
    operation: fn(Condition) -> Operation,
) -> Result<TransactionItem, ApiError> {
    let (id, version) = read_target(members)?;
    Ok((id, operation(transaction::version_condition(version))))
}

fn malformed(error: &serde_json::Error, advice: &str) -> ApiError {
    let reason = error.to_string();
    ApiError::invalid("body", format!("{}. {advice}", truncate(&reason, REASON_CHARS_MAX)))
}

/// The results of a committed transaction.
#[derive(Debug, Serialize, ToSchema)]
#[schema(example = json!({
    "results": [
        { "status": 200, "version": "019b5c3a7e210000-5d1f0c9a44e2b713", "number": 70, "numberText": "70", "durability": "quorum" },
        { "status": 201, "version": "019b5c3a7e210000-5d1f0c9a44e2b713", "durability": "quorum" }
    ],
    "replayed": false
}))]
pub struct CommittedTransaction<'a> {
    /// One result per operation, in order, as in a batch. A check has the status 204, and the
    /// version if the object exists. A get of an absent object has the status 404.
    results: Vec<ShownResult<'a>>,
    /// Whether an earlier request with the same idempotency key has committed the transaction. Its
    /// gets then have their versions, but no objects.
    replayed: bool,
}

// Schemas for the OpenAPI document only; `read_operation` does the parsing.
/// Up to 64 operations.
#[derive(ToSchema)]
#[schema(example = json!({ "operations": [
    { "increment": { "id": "gold:ada", "by": -30, "min": 0 } },
    { "put": { "id": "sword:7", "value": "YWRh", "mustNotExist": true } }
] }))]
#[expect(dead_code, reason = "OpenAPI schema only; parsed manually")]
pub struct NewTransaction {
    /// The operations to execute.
    #[schema(min_items = 1, max_items = 64)]
    operations: Vec<TransactionOperation>,
}

/// One operation of a transaction.
#[derive(ToSchema)]
#[schema(rename_all = "lowercase")]
#[expect(dead_code, reason = "OpenAPI schema only; parsed manually")]
pub enum TransactionOperation {
    /// Reads an object.
    Get(TransactionRead),
    /// Only checks a condition.
    Check(TransactionRead),
    /// Creates or replaces an object.
    Put(TransactionPut),
    /// Deletes an object. Without a condition, it may be absent.
    Delete(TransactionDelete),
    /// Adds to an integer.
    Increment(TransactionIncrement),
    /// Applies a JSON merge patch.
    Patch(TransactionPatch),
    /// Sets or removes an object's expiry.
    Touch(TransactionTouch),
}

/// A condition on an object's existence.
#[derive(ToSchema)]
#[schema(rename_all = "camelCase")]
#[expect(dead_code, reason = "OpenAPI schema only; parsed manually")]
pub struct Existence {
    /// Commit only if the object exists; default false.
    must_exist: Option<bool>,
    /// Commit only if the object does not exist; default false.
    must_not_exist: Option<bool>,
}

/// An object to read or to check.
#[derive(ToSchema)]
#[expect(dead_code, reason = "OpenAPI schema only; parsed manually")]
pub struct ReadObject {
    /// The object's id.
    #[schema(min_length = 1, max_length = 1024, pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$")]
    id: String,
    /// Commit only if the object has this version.
    #[schema(nullable, pattern = "^([0-9a-f]{16}-[0-9a-f]{16})?$")]
    version: Option<String>,
}

/// Defines each schema as another one with the members of [`Existence`].
macro_rules! with_existence {
    ($($name:ident: $base:ty;)+) => {$(
        pub struct $name;

        impl PartialSchema for $name {
            fn schema() -> RefOr<Schema> {
                let [base, existence] = [<$base>::name(), Existence::name()].map(Ref::from_schema_name);
                AllOfBuilder::new().item(base).item(existence).into()
            }
        }

        impl ToSchema for $name {
            fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
                schemas.push((<$base>::name().into(), <$base>::schema()));
                schemas.push((Existence::name().into(), Existence::schema()));
            }
        }
    )+};
}

with_existence! {
    TransactionRead: ReadObject;
    TransactionPut: NewPut;
    TransactionDelete: OldObject;
    TransactionIncrement: BatchIncrement;
    TransactionPatch: BatchPatch;
    TransactionTouch: BatchTouch;
}

/// Executes up to 64 operations atomically, on objects of any groups.
///
/// All of them take effect or none, and the result is strictly serializable. Operations on the same
/// object run in order, and each may have a condition. If one of them fails, the problem document
/// names it in `operation`, and nothing was changed. A transaction is always safe.
#[utoipa::path(
    post, path = "/nomad/v1/transaction", operation_id = "transaction", tag = "objects",
    params(EditHeaders), request_body = NewTransaction,
    responses(
        (status = 200, description = "The transaction was committed", body = CommittedTransaction),
        BadInput, Missing, EditRefused, PreconditionFailed, TooLarge, MediaType, RequestIdReused
    )
)]
pub async fn transaction(request: RestRequest) -> Response {
    request.respond(execute).await
}

async fn execute(call: &mut Call, request: &RestRequest) -> RestResult {
    let (mode, body) = (request.storage_mode()?, request.body()?);
    let document: Document<'_> = serde_json::from_slice(&body).map_err(|error| {
        let advice = format!(
            "Send {{\"operations\":[..]}} with 1 to {OPERATIONS_MAX} of them, and nothing else: \
             a transaction is always safe"
        );
        let error = malformed(&error, &advice);
        ApiError {
            detail: format!("the body is not a valid transaction: {}", error.detail),
            ..error
        }
    })?;
    let items: Vec<_> = document.operations.into_iter().map(read_operation).collect();
    let TransactionResults { results, is_replayed } =
        transaction::run(call, items.into_iter(), mode).await?;
    let results = results.iter().map(|result| ShownResult::of((result, Vec::new()))).collect();
    Ok(response::ok(&CommittedTransaction { results, replayed: is_replayed }))
}
