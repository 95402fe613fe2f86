//! `POST /nomad/v1/transaction`: operations that all take effect, or none. They refuse unknown
//! members, since a misspelt condition must not be ignored.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::{
    PartialSchema, ToSchema,
    openapi::{AllOfBuilder, Ref, RefOr, schema::Schema},
};

use super::{
    batch::{self, NewPut, OldObject, PUT_MEMBERS, ShownResult},
    batch_edits::{self, BatchIncrement, BatchPatch, BatchTouch},
    coordinates::POINT_MEMBERS,
    fields::members,
    json::Members,
    openapi_parts::{
        BadInput, EditRefused, KeyHeaders, MediaType, Missing, PreconditionFailed, RequestIdReused,
        TooLarge,
    },
    request::{RestRequest, RestResult},
    response,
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

/// Maximum characters of a parser's message, which may quote the body.
const REASON_CHARS_MAX: usize = 200;

/// Up to 64 operations.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({ "operations": [
    { "increment": { "id": "gold:ada", "by": -30, "min": 0 } },
    { "put": { "id": "sword:7", "value": "YWRh", "mustNotExist": true } }
] }))]
struct NewTransaction<'a> {
    /// The operations to execute.
    #[serde(borrow, deserialize_with = "batch::operations::<_, _, OPERATIONS_MAX>")]
    #[schema(value_type = Vec<TransactionOperation>, min_items = 1, max_items = 64)]
    operations: Vec<&'a RawValue>,
}

/// One operation of a transaction.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum TransactionOperation<'a> {
    /// Reads an object.
    #[serde(borrow)]
    #[schema(value_type = TransactionRead)]
    Get(Members<'a>),
    /// Only checks a condition.
    #[schema(value_type = TransactionRead)]
    Check(Members<'a>),
    /// Creates or replaces an object.
    #[schema(value_type = TransactionPut)]
    Put(Members<'a>),
    /// Deletes an object. Without a condition, it may be absent.
    #[schema(value_type = TransactionDelete)]
    Delete(Members<'a>),
    /// Adds to an integer.
    #[schema(value_type = TransactionIncrement)]
    Increment(Members<'a>),
    /// Applies a JSON merge patch.
    #[schema(value_type = TransactionPatch)]
    Patch(&'a RawValue),
    /// Sets or removes an object's expiry.
    #[schema(value_type = TransactionTouch)]
    Touch(Members<'a>),
}

fn read_operation(text: &RawValue) -> Result<TransactionItem, ApiError> {
    let operation = serde_json::from_str(text.get()).map_err(|error| {
        let advice = "Send {\"get\":{\"id\":..}}, or likewise check, put, delete, increment, patch \
                      or touch. There is no move, but a put may have a position";
        malformed(&error, advice)
    })?;
    let (item, members) = match operation {
        TransactionOperation::Get(members) => (read_condition(&members, Operation::Get)?, members),
        TransactionOperation::Check(members) => {
            (read_condition(&members, Operation::Check)?, members)
        }
        TransactionOperation::Put(members) => {
            members.refuse_unknown(&[&PUT_MEMBERS[..], Existence::NAMES].concat())?;
            if let Some(point) = members.object("position")? {
                point.refuse_unknown(&POINT_MEMBERS)?;
            }
            (from_batch(batch::read_put(&members)?)?, members)
        }
        TransactionOperation::Delete(members) => {
            let (id, version) = read_target(&members)?;
            (from_batch(crate::batch::delete(id, version))?, members)
        }
        TransactionOperation::Increment(members) => {
            (from_batch(batch_edits::increment(&members, &["mustNotExist"])?)?, members)
        }
        TransactionOperation::Patch(text) => {
            let item = from_batch(batch_edits::patch(text, Existence::NAMES)?)?;
            (item, Members::read(text.get().as_bytes())?)
        }
        TransactionOperation::Touch(members) => {
            (from_batch(batch_edits::touch(&members, Existence::NAMES)?)?, members)
        }
    };
    let Existence { must_exist, must_not_exist } = Existence::read(&members)?;
    transaction::with_existence(item, must_exist == Some(true), must_not_exist == Some(true))
}

/// Parses an operation that has only an id and a condition.
fn read_target(members: &Members<'_>) -> Result<(ObjectId, Option<Version>), ApiError> {
    members.refuse_unknown(&[ReadObject::NAMES, Existence::NAMES].concat())?;
    ReadObject::read(members).map(|ReadObject { id, version }| (id, version))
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

members! {
    /// A condition on an object's existence.
    pub struct Existence {
        /// Commit only if the object exists; default false.
        "mustExist" => must_exist: Option<bool> = flag,
        /// Commit only if the object does not exist; default false.
        "mustNotExist" => must_not_exist: Option<bool> = flag,
    }
}

members! {
    /// An object to read or to check.
    pub struct ReadObject {
        /// The object's id.
        #[schema(value_type = String, min_length = 1, max_length = 1024, pattern = r"^[^\u0000-\u001f\u007f-\u009f]+$")]
        "id" => id: ObjectId = id,
        /// Commit only if the object has this version.
        #[schema(value_type = Option<String>, nullable, pattern = "^([0-9a-f]{16}-[0-9a-f]{16})?$")]
        "version" => version: Option<Version> = version,
    }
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
    params(KeyHeaders), request_body = NewTransaction,
    responses(
        (status = 200, description = "The transaction was committed", body = CommittedTransaction),
        BadInput, Missing, EditRefused, PreconditionFailed, TooLarge, MediaType, RequestIdReused
    )
)]
pub async fn transaction(call: &mut Call, request: &RestRequest) -> RestResult {
    let (mode, body) = (request.storage_mode()?, request.body()?);
    let document: NewTransaction<'_> = serde_json::from_slice(&body).map_err(|error| {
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
