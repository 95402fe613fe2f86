//! The holds of a session. Each has a task that runs its [`Hold`], and that outlasts the session to end the hold.

use std::{collections::BTreeMap, future::pending, num::NonZeroU32, sync::Arc, time::Duration};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Fuse},
};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::{Reply, Session};
use crate::{
    access::lease::Lease,
    backend::NodePhase,
    error::{ApiError, ErrorCode},
};
use nomad_core::{
    hold::{GRACE_MS_DEFAULT, GRACE_MS_MAX, Hold, HoldEffect, HoldEvent},
    model::{
        change::{Change, WriteRefusal},
        hold::{HoldNumber, HoldStep},
        object::ObjectId,
    },
    state_machine::StateMachine as _,
};
use nomad_proto::spatial::{self as proto, HoldStatus};

/// Maximum number of holds on a stream, and on a node.
const STREAM_HOLDS_MAX: usize = 1_000;
pub(crate) const NODE_HOLDS_MAX: usize = 100_000;

/// The name of a hold's requests in traces and metrics.
pub(super) const HOLD_KIND: &str = "Hold";

/// What the client has asked for since the hold began.
#[derive(Debug)]
enum Command {
    Release,
    /// Another hold of the stream continues this one.
    Stop,
}

/// The running holds of a session.
#[derive(Debug, Default)]
pub(super) struct Holds(BTreeMap<ObjectId, oneshot::Sender<Command>>);

impl Holds {
    pub fn count(&mut self) -> usize {
        self.0.retain(|_, task| !task.is_closed());
        self.0.len()
    }

    /// Starts a hold that its caller may take.
    pub fn start(
        &mut self,
        session: Session,
        id: ObjectId,
        request: &proto::Hold,
    ) -> Result<(), ApiError> {
        let grace_ms = request.grace_ms.unwrap_or(GRACE_MS_DEFAULT);
        if grace_ms > GRACE_MS_MAX {
            let detail = format!("graceMs is {grace_ms}; give at most {GRACE_MS_MAX}");
            return Err(ApiError::invalid("graceMs", detail));
        }
        let full = |what: String| ApiError::new(ErrorCode::ResourceExhausted, what);
        if self.count() >= STREAM_HOLDS_MAX && !self.0.contains_key(&id) {
            return Err(full(format!(
                "the stream has {STREAM_HOLDS_MAX} holds, which is the limit; open another"
            )));
        }
        let slot = Arc::clone(&session.backend.hold_slots.0).try_acquire_owned();
        let slot = slot.map_err(|_| {
            full(format!("this node has {NODE_HOLDS_MAX} holds, which is the limit; use another"))
        })?;
        let random = || NonZeroU32::new(session.backend.service.system.entropy.next_u64() as u32);
        let number = NonZeroU32::new(request.number).or_else(random).unwrap_or(NonZeroU32::MIN);
        let (sender, commands) = oneshot::channel();
        if let Some(replaced) = self.0.insert(id.clone(), sender) {
            let _ = replaced.send(Command::Stop);
        }
        tokio::spawn(session.run_hold(id, Hold::new(HoldNumber(number), grace_ms), commands, slot));
        Ok(())
    }

    pub fn release(&mut self, id: &str) -> Result<(), ApiError> {
        let sent = self.0.remove(id).and_then(|task| task.send(Command::Release).ok());
        sent.ok_or_else(|| {
            ApiError::new(ErrorCode::FailedPrecondition, "this stream does not hold the object")
        })
    }
}

impl Session {
    /// Tells the client that it holds an object, or why not.
    pub(super) async fn report_hold(&self, id: &str, error: Option<ApiError>) {
        let (code, message) =
            error.map(|it| (it.code.as_str().to_owned(), it.detail)).unwrap_or_default();
        self.send_status(HoldStatus { id: id.to_owned(), code, message, released: false }).await;
    }

    async fn send_status(&self, status: HoldStatus) {
        let size_bytes = status.id.len() + status.message.len();
        self.replies.push(Reply::Hold(status), size_bytes).await;
    }

    /// A node that stops leaves the expiry as it is, so that its clients have the time to reach another.
    async fn run_hold(
        self,
        id: ObjectId,
        hold: Hold,
        commands: oneshot::Receiver<Command>,
        _slot: OwnedSemaphorePermit,
    ) {
        let mut phase = self.backend.phase.clone();
        let stopping = phase
            .wait_for(|phase| matches!(phase, NodePhase::Draining | NodePhase::Superseded))
            .map(drop);
        tokio::select! {
            biased;
            () = stopping => {}
            () = self.drive(&id, hold, commands) => {}
        }
    }

    async fn drive(&self, id: &ObjectId, mut hold: Hold, commands: oneshot::Receiver<Command>) {
        let system = &self.backend.service.system;
        let mut ended = std::pin::pin!(self.ended(commands).fuse());
        let mut running: Fuse<BoxFuture<'_, HoldEvent>> = Fuse::terminated();
        let mut event = HoldEvent::Tick;
        loop {
            for effect in hold.step(system.clock.now(&*system.entropy), event, &()) {
                match effect {
                    HoldEffect::Touch(step, change) => {
                        running = self.touch(id, step, change).boxed().fuse()
                    }
                    HoldEffect::Report(result) => {
                        self.report_hold(id.as_str(), result.err().map(ApiError::from)).await;
                    }
                    HoldEffect::ReportRelease => {
                        self.send_status(HoldStatus {
                            id: id.to_string(),
                            released: true,
                            ..HoldStatus::default()
                        })
                        .await;
                    }
                }
            }
            if hold.is_finished() {
                return;
            }
            let due = async {
                let Some(due) = hold.next_due() else { return pending().await };
                tokio::time::sleep(Duration::from_micros(due.since(system.clock.monotonic())))
                    .await;
            };
            event = tokio::select! {
                biased;
                end = &mut ended => match end {
                    Some(end) => end,
                    None => return,
                },
                touched = &mut running => touched,
                () = due => HoldEvent::Tick,
            };
        }
    }

    /// Waits for the end of the hold; `None` if another continues it.
    async fn ended(&self, commands: oneshot::Receiver<Command>) -> Option<HoldEvent> {
        tokio::select! {
            biased;
            command = commands => match command {
                Ok(Command::Release) => Some(HoldEvent::Released),
                Ok(Command::Stop) => None,
                Err(_) => Some(HoldEvent::StreamEnded),
            },
            () = self.replies.closed() => Some(HoldEvent::StreamEnded),
            _ = Lease::ended(self.lease.as_deref()) => Some(HoldEvent::StreamEnded),
        }
    }

    async fn touch(&self, id: &ObjectId, step: HoldStep, change: Change) -> HoldEvent {
        let mut call = self.begin(HOLD_KIND);
        let touched: Result<Result<(), WriteRefusal>, ApiError> = async {
            let lease = self.lease.as_deref().filter(|_| step != HoldStep::End);
            call.set_caller(lease.map(Lease::check).transpose()?);
            Ok(call.touch_held(id, step, change).await?)
        }
        .await;
        let refusal = touched.as_ref().map(|it| it.clone().err().map(|it| ApiError::from(it).code));
        call.finish_message(refusal.unwrap_or_else(|error| Some(error.code)));
        match touched {
            Ok(result) => HoldEvent::Touched(result),
            // A new token has fewer grants.
            Err(error) if error.code == ErrorCode::PermissionDenied => {
                self.report_hold(id.as_str(), Some(error)).await;
                HoldEvent::Denied
            }
            Err(_) => HoldEvent::TouchFailed,
        }
    }
}
