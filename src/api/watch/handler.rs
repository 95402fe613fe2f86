//! Executes the requests of a session.

use std::sync::Arc;

use parking_lot::Mutex;
use prost::Message as _;

use super::{EventOptions, Reply, RequestError, Session, State, holds::HOLD_KIND, request};
use crate::{
    access::{Caller, lease::Lease},
    error::{ApiError, ErrorCode},
    moves::{self, MOVES_MAX, MoveResults},
    server::session::SessionContext,
};
use nomad_core::{model::object::ObjectId, watch::ResumeToken, world::Geometry, write::OpMode};
use nomad_proto::{
    models::Position,
    spatial::{
        Cancel, Hold, Move, PositionAck, PositionBatch, Refusal, Start, Update, WatchRequest,
        watch_request::Request,
    },
};
use nomad_service::{ServiceError, WatchControl};

/// The name of a batch of moves in traces and metrics.
const BATCH_KIND: &str = "PositionBatch";

/// Only the first refusals of a batch have a message, so that the reply stays near its size.
const REFUSAL_MESSAGES_MAX: usize = 100;
const LATE: &str = "the move was ignored, because the object's position is newer than recordedAt";

/// The half of a session that takes the client's requests.
pub(crate) struct RequestHandler {
    session: Session,
    context: SessionContext,
    /// Has full access: see [`Self::command`].
    control: WatchControl,
    state: Arc<Mutex<State>>,
}

impl RequestHandler {
    pub(super) fn new(
        session: Session,
        context: SessionContext,
        control: WatchControl,
        state: Arc<Mutex<State>>,
    ) -> Self {
        Self { session, context, control, state }
    }

    pub(crate) fn context(&self) -> &SessionContext {
        &self.context
    }

    /// Completes when the responses have been dropped, or the credential is no longer valid.
    pub(crate) async fn closed(&self) {
        tokio::select! {
            biased;
            () = self.session.replies.closed() => {}
            _ = self.lease_ended() => {}
        }
    }

    /// Completes when the client's credential has expired or is revoked.
    pub(crate) async fn lease_ended(&self) -> ApiError {
        Lease::ended(self.session.lease.as_deref()).await
    }

    /// Checks the credential, and counts a request towards its rate limit.
    fn admit(&self) -> Result<Option<Caller>, ApiError> {
        self.session.lease.as_deref().map(Lease::admit).transpose()
    }

    /// Runs a command with the grants of `caller`.
    async fn command<T, F: Future<Output = Result<T, ServiceError>>>(
        &self,
        caller: Option<Caller>,
        run: impl FnOnce(WatchControl) -> F,
    ) -> Result<T, ApiError> {
        let control = match caller.as_ref().and_then(Caller::access) {
            Some(access) => self.control.clone().with_access(Arc::clone(access)),
            None => self.control.clone(),
        };
        let result = run(control).await.map_err(ApiError::from);
        if let Some(caller) = caller {
            caller.record_denial(result.as_ref().err());
        }
        result
    }

    /// Renews the credential. A stream that has none needs none, and ignores the token.
    async fn renew(&self, token: &str) -> Result<(), ApiError> {
        let Some(lease) = &self.session.lease else { return Ok(()) };
        let has_watches = !self.state.lock().watches.is_empty();
        Box::pin(lease.renew(token, has_watches)).await
    }

    /// Executes a request of a multiplexed stream. A refusal becomes an `error` event.
    pub(crate) async fn handle(&self, request: WatchRequest) {
        let (watch, result) = match request.request {
            Some(Request::Start(start)) => (start.watch, self.start(start).await.map(drop)),
            Some(Request::Update(update)) => (update.watch, self.update(update).await),
            Some(Request::Cancel(Cancel { watch })) => (watch, self.cancel(watch).await),
            Some(Request::Positions(batch)) => {
                let wants_ack = batch.seq != 0;
                (0, self.move_batch(batch, wants_ack).await)
            }
            Some(Request::Token(token)) => (0, self.renew(&token).await),
            Some(Request::Hold(hold)) => {
                if let Err(error) = Box::pin(self.hold(&hold)).await {
                    self.session.report_hold(&hold.id, Some(error)).await;
                }
                return;
            }
            Some(Request::Release(id)) => {
                let released = self.state.lock().holds.release(&id);
                if let Err(error) = released {
                    self.session.report_hold(&id, Some(error)).await;
                }
                return;
            }
            None => {
                let detail = "the request is none of start, update, cancel, positions, token, hold and release; set one";
                (0, Err(ApiError::invalid("request", detail)))
            }
        };
        if let Err(error) = result {
            self.refuse(watch, error).await;
        }
    }

    /// Sends an `error` event.
    pub(crate) async fn refuse(&self, watch: u32, error: ApiError) {
        let is_ended = !self.state.lock().watches.contains_key(&watch);
        let size_bytes = error.detail.len();
        self.session
            .replies
            .push(Reply::Refused(RequestError { watch, error, is_ended }), size_bytes)
            .await;
    }

    /// Ends the session with an error, after the replies so far.
    pub(crate) async fn end(self, error: ApiError) {
        self.session.replies.push(Reply::End(error), 0).await;
    }

    /// Starts a watch. Returns a token from which it continues with a gap.
    pub(crate) async fn start(&self, start: Start) -> Result<ResumeToken, ApiError> {
        let _handling = Handling::new(&self.state);
        let (watch, with_versions) = (start.watch, start.versions);
        if self.state.lock().watches.contains_key(&watch) {
            let detail = format!(
                "watch is {watch}, which is in use on this stream; cancel it, or choose another \
                 number"
            );
            return Err(ApiError::invalid("watch", detail));
        }
        let caller = self.admit()?;
        if let Some(caller) = &caller {
            caller.check_watch_count()?;
        }
        let spec = request::spec(self.geometry(), start).await?;
        // Before the start, because the first events may arrive before its result.
        let options = EventOptions { with_values: spec.with_values, with_versions };
        Arc::make_mut(&mut self.state.lock().watches).insert(watch, options);
        let started = self.command(caller, |it| async move { it.start(watch, spec).await }).await;
        started.inspect_err(|_| self.forget(watch))
    }

    async fn update(&self, Update { watch, area }: Update) -> Result<(), ApiError> {
        let _handling = Handling::new(&self.state);
        let caller = self.admit()?;
        let selector = request::area_selector(self.geometry(), area).await?;
        self.command(caller, |it| async move { it.update(watch, selector).await }).await
    }

    async fn cancel(&self, watch: u32) -> Result<(), ApiError> {
        let _handling = Handling::new(&self.state);
        self.control.cancel(watch).await?;
        self.forget(watch);
        Ok(())
    }

    /// Checks a hold, and starts it.
    async fn hold(&self, request: &Hold) -> Result<(), ApiError> {
        let _handling = Handling::new(&self.state);
        let (id, caller) = (ObjectId::parse(&request.id)?, self.admit()?);
        caller.iter().try_for_each(Caller::check_watch_count)?;
        let mut call = self.session.begin(HOLD_KIND);
        call.set_caller(caller);
        let checked = call.check_hold(&id).await.map_err(ApiError::from);
        call.record_denial(checked.as_ref().err());
        call.finish_message(checked.as_ref().err().map(|error| error.code));
        checked?;
        self.state.lock().holds.start(self.session.clone(), id, request)
    }

    fn geometry(&self) -> Geometry {
        self.session.backend.service.view.load().world.geometry
    }

    fn forget(&self, watch: u32) {
        Arc::make_mut(&mut self.state.lock().watches).remove(&watch);
    }

    /// Applies a batch of live moves, and acknowledges it if `wants_ack` or a move is refused.
    ///
    /// # Errors
    /// The batch has too many moves, or a token that is refused; none was applied.
    pub(crate) async fn move_batch(
        &self,
        PositionBatch { seq, moves, token, upsert }: PositionBatch,
        wants_ack: bool,
    ) -> Result<(), ApiError> {
        let _handling = Handling::new(&self.state);
        if moves.len() > MOVES_MAX {
            let count = moves.len();
            let detail = format!("the batch {seq} has {count} moves; send at most {MOVES_MAX}");
            return Err(ApiError::invalid("moves", detail));
        }
        if !token.is_empty() {
            self.renew(&token).await?;
        }
        let refused = match self.apply(&moves, upsert).await {
            Ok(MoveResults { items, .. }) => {
                let late = ApiError::new(ErrorCode::FailedPrecondition, LATE);
                let errors = items.iter().map(|item| match &item.written {
                    Ok(written) => written.is_late().then_some(&late),
                    Err(error) => Some(&**error),
                });
                refusals(moves, errors)
            }
            Err(error) => refusals(moves, std::iter::repeat(Some(&error))),
        };
        if wants_ack || !refused.is_empty() {
            let ack = PositionAck { seq, refused };
            let size_bytes = ack.encoded_len();
            self.session.replies.push(Reply::Ack(ack), size_bytes).await;
        }
        Ok(())
    }

    /// Admits, executes and records a batch as one request.
    async fn apply(&self, moves: &[Move], is_upsert: bool) -> Result<MoveResults, ApiError> {
        let mut call = self.session.begin(BATCH_KIND);
        let results = match self.admit().and_then(|caller| Ok((caller, self.context.admit()?))) {
            Ok((caller, _permit)) => {
                call.set_caller(caller);
                let parsed = moves.iter().map(|it| request::decode_move(it, is_upsert));
                moves::run_all(&mut call, parsed, Some(OpMode::Live)).await
            }
            Err(error) => Err(error),
        };
        call.finish_message(results.as_ref().err().map(|error| error.code));
        results
    }
}

/// Pairs the moves with their errors.
fn refusals<'a>(
    moves: Vec<Move>,
    errors: impl Iterator<Item = Option<&'a ApiError>>,
) -> Vec<Refusal> {
    let mut refused = Vec::new();
    for ((index, Move { id, .. }), error) in (0..).zip(moves).zip(errors) {
        let Some(error) = error else { continue };
        let has_message = refused.len() < REFUSAL_MESSAGES_MAX;
        let message = if has_message { error.detail.clone() } else { String::new() };
        let position = error.position.as_deref().map(|spot| Position {
            x: spot.at.x,
            y: spot.at.y,
            z: spot.z,
        });
        refused.push(Refusal {
            index,
            id,
            code: error.code.as_str().to_owned(),
            message,
            position,
        });
    }
    refused
}

/// Suspends the idle timeout while a request is handled, and restarts it afterwards.
struct Handling<'a>(&'a Mutex<State>);

impl<'a> Handling<'a> {
    fn new(state: &'a Mutex<State>) -> Self {
        state.lock().is_handling = true;
        Self(state)
    }
}

impl Drop for Handling<'_> {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        (state.is_handling, state.idle_ticks) = (false, 0);
    }
}
