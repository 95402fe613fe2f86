//! Moves in mode `live`, shared by REST, gRPC and the streams.

use http::{HeaderMap, HeaderValue};

use crate::{
    backend::Call,
    batch,
    error::{ApiError, ErrorCode},
};
use nomad_core::{
    group::StorageMode,
    model::{
        object::{ObjectId, Version},
        position::Spot,
        time::UnixMs,
    },
};
use nomad_service::ServiceError;

/// The value of `Nomad-Mode`.
pub const MODE: &str = "live";

/// The value of `Nomad-Durability`.
pub const DURABILITY: &str = "memory";

/// Maximum moves per request or batch, in any mode.
pub const MOVES_MAX: usize = 10_000;

/// Says where the mode applies.
pub const SCOPE: &str = "the mode live applies only to setting a position without an expiry: PUT \
    /nomad/v1/objects/{id}/position, POST /nomad/v1/positions and SetPosition";

pub type LiveMove = (ObjectId, Spot);

/// Returns whether a request has the mode `live`, and no other.
pub fn is_requested(headers: &HeaderMap) -> bool {
    headers.get_all("nomad-mode").iter().map(HeaderValue::as_bytes).eq([MODE.as_bytes()])
}

/// Converts the protobuf field `recordedAt`.
pub fn recorded_at(field: u64) -> Option<UnixMs> {
    (field > 0).then_some(UnixMs(field))
}

/// Like [`move_all`], for moves of which some have `recordedAt`: those must be compared with the stored positions,
/// so all are fast writes.
pub async fn move_all_recorded(
    call: &mut Call,
    items: impl Iterator<Item = Result<(LiveMove, Option<UnixMs>), ApiError>>,
    is_upsert: bool,
) -> Result<Vec<Result<Version, ApiError>>, ApiError> {
    let item = |((id, spot), at)| (id, batch::move_to(spot, at, None, is_upsert));
    let results =
        batch::run_all(call, items.map(|it| it.map(item)).collect(), Some(StorageMode::Fast));
    let convert = |result: batch::OperationResult| match result.error {
        Some(error) => Err(error),
        None if result.is_ignored => {
            let detail =
                "the move was ignored, because the object's position is newer than recordedAt";
            Err(ApiError::new(ErrorCode::FailedPrecondition, detail))
        }
        None => Ok(result.version.unwrap_or_default()),
    };
    Ok(results.await?.into_iter().map(convert).collect())
}

/// Returns the error for a request in mode `live` that would do `what`.
pub fn misuse(field: &'static str, what: &str) -> ApiError {
    ApiError::invalid(
        field,
        format!("a live move cannot {what}; use the mode fast or safe: {SCOPE}"),
    )
}

/// Moves one object, and returns the version of its position.
pub async fn move_one(
    call: &mut Call,
    (id, spot): LiveMove,
    is_upsert: bool,
) -> Result<Version, ApiError> {
    let result = apply(call, vec![(id, spot)], is_upsert).await?.pop();
    Ok(result.ok_or_else(|| ApiError::new(ErrorCode::Internal, "the move has no result"))??)
}

async fn apply(
    call: &mut Call,
    moves: Vec<LiveMove>,
    is_upsert: bool,
) -> Result<Vec<Result<Version, ServiceError>>, ServiceError> {
    match is_upsert {
        true => Box::pin(call.move_live_or_create(moves)).await,
        false => call.move_live(moves).await,
    }
}

/// Applies the moves that parsed, and returns one result per item, in order.
///
/// # Errors
/// No move was applied.
pub async fn move_all(
    call: &mut Call,
    items: impl Iterator<Item = Result<LiveMove, ApiError>>,
    is_upsert: bool,
) -> Result<Vec<Result<Version, ApiError>>, ApiError> {
    let (moves, mut results) = split_valid(items);
    call.count_items(results.len())?;
    let applied = apply(call, moves, is_upsert).await?;
    for (result, applied) in results.iter_mut().filter(|result| result.is_ok()).zip(applied) {
        *result = applied.map_err(ApiError::from);
    }
    call.record_denial(results.iter().filter_map(|result| result.as_ref().err()));
    Ok(results)
}

/// Returns the valid moves, and a result for each item. Those of the valid ones are placeholders.
fn split_valid(
    items: impl Iterator<Item = Result<LiveMove, ApiError>>,
) -> (Vec<LiveMove>, Vec<Result<Version, ApiError>>) {
    let mut moves = Vec::with_capacity(items.size_hint().0);
    let results = items.map(|item| {
        moves.push(item?);
        Ok(Version::default())
    });
    let results = results.collect();
    (moves, results)
}
