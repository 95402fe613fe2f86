//! `POST /nomad/v1/transaction`: operations that all take effect, or none.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

#[cfg(test)]
use super::operation::TransactionOperation;
use super::{
    batch::{self, ShownResult},
    operation::{malformed, read_in_transaction},
};
#[cfg(test)]
use crate::request_id::KeyHeaders;
use crate::{
    backend::Call,
    batch::Item,
    error::ApiError,
    parsers,
    rest::{
        request::{RestRequest, RestResult},
        response,
    },
    transaction::{self, TransactionResults},
};
use nomad_core::transaction::OPERATIONS_MAX;

/// Up to 64 operations.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, schema(example = json!({ "operations": [
    { "increment": { "id": "gold:ada", "by": -30, "min": 0 } },
    { "put": { "id": "sword:7", "value": "YWRh", "mustNotExist": true } }
] })))]
struct NewTransaction<'a> {
    /// The operations to execute.
    #[serde(borrow, deserialize_with = "batch::operations::<_, _, OPERATIONS_MAX>")]
    #[cfg_attr(test, schema(value_type = Vec<TransactionOperation>, min_items = 1, max_items = 64))]
    operations: Vec<&'a RawValue>,
}

/// The results of a committed transaction.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[cfg_attr(test, schema(example = json!({
    "results": [
        { "status": 200, "version": "019b5c3a7e210000-5d1f0c9a44e2b713", "number": 70, "numberText": "70", "durability": "quorum" },
        { "status": 201, "version": "019b5c3a7e210000-5d1f0c9a44e2b713", "durability": "quorum" }
    ],
    "replayed": false
})))]
pub struct CommittedTransaction<'a> {
    /// One result per operation, in order, as in a batch. A check has the status 204, and the
    /// version if the object exists. A get of an absent object has the status 404.
    results: Vec<ShownResult<'a>>,
    /// Whether an earlier request with the same idempotency key has committed the transaction. Its
    /// gets then have their versions, but no objects.
    replayed: bool,
}

/// Executes up to 64 operations atomically, on objects of any groups.
///
/// All of them take effect or none, and the result is strictly serializable. Operations on the same
/// object run in order, and each may have a condition. If one of them fails, the problem document
/// names it in `operation`, and nothing was changed. A transaction is always safe.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/transaction", operation_id = "transaction", tag = "objects",
    params(KeyHeaders), request_body = NewTransaction,
    responses(
        (status = 200, description = "The transaction was committed", body = CommittedTransaction),
        (status = 400), (status = 404), (status = 409), (status = 412), (status = 413), (status = 415), (status = 422)
    )
))]
pub async fn transaction(call: &mut Call, request: &RestRequest) -> RestResult {
    let (mode, body) = (request.storage_mode()?, request.body()?);
    let items = parsers::run(body.len(), move || read(&body)).await?;
    let TransactionResults { results, is_replayed } =
        transaction::run(call, items.into_iter(), mode).await?;
    let results = results.iter().map(|result| ShownResult::of((result, Vec::new()))).collect();
    Ok(response::ok(&CommittedTransaction { results, replayed: is_replayed }))
}

fn read(body: &[u8]) -> Result<Vec<Result<Item, ApiError>>, ApiError> {
    let document: NewTransaction<'_> = serde_json::from_slice(body).map_err(|error| {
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
    Ok(document.operations.into_iter().map(read_in_transaction).collect())
}
