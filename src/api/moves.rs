//! Moves: the rules that REST, gRPC and the streams share.

use http::{HeaderMap, HeaderValue};

use crate::{backend::Call, batch::Item, error::ApiError};
use nomad_core::{
    model::{change::Written, moves::Report, time::UnixMs},
    write::{ExpiryChange, OpMode, Write},
};
use nomad_service::{DurabilityGuarantee, DurabilityScope};

/// The value of `Nomad-Mode` for live moves.
pub const LIVE_MODE: &str = "live";

/// Their value of `Nomad-Durability`.
pub const LIVE_DURABILITY: &str = "memory";

/// Maximum moves per request or batch, in any mode.
pub const MOVES_MAX: usize = 10_000;

/// Says where the mode `live` applies.
pub const LIVE_SCOPE: &str = "the mode live applies only to setting a position without an expiry: PUT \
    /nomad/v1/objects/{id}/position, POST /nomad/v1/positions and SetPosition";

/// Returns whether a request has the mode `live`, and no other.
pub fn is_live_requested(headers: &HeaderMap) -> bool {
    headers.get_all("nomad-mode").iter().map(HeaderValue::as_bytes).eq([LIVE_MODE.as_bytes()])
}

/// Converts the protobuf field `recordedAt`.
pub fn recorded_at(field: u64) -> Option<UnixMs> {
    (field > 0).then_some(UnixMs(field))
}

/// Returns a move that changes only the position.
pub fn plain(report: Report, is_upsert: bool) -> Write {
    Write::move_to(Some(report), None, ExpiryChange::Keep, is_upsert)
}

/// Returns the error for a request in mode `live` that would do `what`.
pub fn live_misuse(field: &'static str, what: &str) -> ApiError {
    let detail = format!("a live move cannot {what}; use the mode fast or safe: {LIVE_SCOPE}");
    ApiError::invalid(field, detail)
}

/// Refuses a move that its mode does not allow. The error names `field`.
pub fn check_mode(
    field: &'static str,
    write: &Write,
    mode: Option<OpMode>,
) -> Result<(), ApiError> {
    let obstacle = write.live_obstacle().filter(|_| mode == Some(OpMode::Live));
    obstacle.map_or(Ok(()), |what| Err(live_misuse(field, what)))
}

/// The results of several moves, in order.
pub struct MoveResults {
    pub items: Vec<MoveResult>,
    /// Whether the moves were live. The durability of the items does not apply then.
    pub is_live: bool,
}

pub struct MoveResult {
    pub written: Result<Written, Box<ApiError>>,
    pub durability: DurabilityGuarantee,
}

/// Executes the moves that have parsed.
///
/// # Errors
/// No move was applied.
pub async fn run_all(
    call: &mut Call,
    parsed: impl ExactSizeIterator<Item = Result<Item, ApiError>>,
    mode: Option<OpMode>,
) -> Result<MoveResults, ApiError> {
    call.count_items(parsed.len())?;
    let durability = call.backend().service.durability(DurabilityScope::Local);
    let mut valid = Vec::with_capacity(parsed.len());
    // The results of the valid moves are placeholders.
    let placeholder = |item: Result<Item, ApiError>| {
        let written = item.map(|item| valid.push(item)).map(|()| Written::Removed);
        MoveResult { written: written.map_err(Box::new), durability }
    };
    let mut items: Vec<_> = parsed.map(placeholder).collect();
    let outcomes = call.execute_all(valid, mode).await?;
    let is_live = mode == Some(OpMode::Live) && outcomes.iter().all(|outcome| outcome.is_live);
    for (item, outcome) in items.iter_mut().filter(|item| item.written.is_ok()).zip(outcomes) {
        item.durability = outcome.durability;
        item.written = outcome.written().map_err(|error| Box::new(error.into()));
    }
    call.record_denial(items.iter().filter_map(|item| item.written.as_ref().err().map(|it| &**it)));
    Ok(MoveResults { items, is_live })
}
