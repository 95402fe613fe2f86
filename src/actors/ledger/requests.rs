//! Ledger requests: serves those of clients and members, and sends the ledger's own.

use std::time::Duration;

use futures::{FutureExt as _, TryFutureExt as _, future::BoxFuture};

use super::{LedgerActor, LedgerCx, LedgerMsg, REQUEST_TIMEOUT};
use crate::{
    membership::ControlReply,
    rpc::{
        codec,
        handler::{self, PeerMessage as _},
    },
};
use nomad_core::{
    group::{PeerError, control::ControlError},
    ledger::{
        HeldObject, LedgerEvent, LedgerLocation, LedgerNotification, LedgerPage, LedgerRequest,
        LedgerResponse, ReferralVerdict,
    },
    model::{node_id::NodeId, object::ObjectId},
    register::{Value, error::forgettable_member},
    state_machine::{NoResponse, Ticket},
};
use nomad_runtime::{Outcome, Reply};

type ResponseFuture<E = ControlError> = BoxFuture<'static, Result<LedgerResponse, E>>;

impl LedgerActor {
    pub(super) fn notify(&self, cx: &LedgerCx<'_>, to: NodeId, notification: &LedgerNotification) {
        let sent = codec::encode(codec::WIRE_VERSION, notification).and_then(|body| {
            let trace = cx.request.trace;
            let sent = self.args.transport.tell(to, LedgerMsg::SERVICE, trace, body);
            sent.map_err(|error| error.to_string())
        });
        if let Err(reason) = sent {
            // Anti-entropy recovers what the recipient missed.
            tracing::trace!(%to, reason, "cannot send a ledger notification");
        }
    }

    /// Sends a request of the state machine and feeds the response back to it.
    pub(super) fn execute_request(
        &self,
        cx: &LedgerCx<'_>,
        ticket: Ticket,
        to: NodeId,
        request: &LedgerRequest,
    ) {
        let pending = self.ask(cx, to, request, REQUEST_TIMEOUT);
        let response = async move {
            pending.await.map_err(|reason| {
                tracing::debug!(%to, reason, "ledger request to a member failed");
                NoResponse
            })
        };
        let event = move |response| LedgerEvent::Response { ticket, response };
        self.driver.spawn(cx, response, event);
    }

    fn ask(
        &self,
        cx: &LedgerCx<'_>,
        to: NodeId,
        request: &LedgerRequest,
        limit: Duration,
    ) -> ResponseFuture<String> {
        handler::ask::<LedgerMsg>(&self.args.transport, to, cx.request.trace, request, limit)
    }

    /// Sends a request on behalf of a client, within the client's deadline.
    fn ask_for_client(
        &self,
        cx: &LedgerCx<'_>,
        to: NodeId,
        request: &LedgerRequest,
    ) -> ResponseFuture {
        let now = cx.system.clock.monotonic();
        let left =
            cx.request.deadline.map_or(REQUEST_TIMEOUT, |at| Duration::from_micros(at.since(now)));
        let pending = self.ask(cx, to, request, left.min(REQUEST_TIMEOUT));
        pending.map_err(move |reason| unreachable_error(to, &reason)).boxed()
    }

    pub(super) fn on_peer_request(
        &mut self,
        cx: &LedgerCx<'_>,
        from: NodeId,
        request: LedgerRequest,
        reply: Reply<LedgerResponse>,
    ) -> Outcome {
        let (response, effects) = self.driver.with_machine(cx, |machine, now| {
            (machine.handle_request(now, from, &request), machine.take_effects())
        });
        self.execute(cx, effects);
        // Only the member itself can confirm a caller's statement about it.
        if let (LedgerRequest::Refer { id, member, .. }, LedgerResponse::NotHeld) =
            (&request, &response)
            && self.driver.machine().refer(*member, id) == ReferralVerdict::AskMember
        {
            cx.reply_later(
                reply,
                self.verify_replica(cx, *member, id.clone()).map(|holds| match holds {
                    Ok(true) => LedgerResponse::Done(true),
                    Ok(false) => LedgerResponse::NotHeld,
                    Err(_) => LedgerResponse::NotYet,
                }),
            );
            return Outcome::Done("asked the member");
        }
        reply.end(response, Outcome::Done("responded"))
    }

    /// Asks a member whether it stores an object, and records the replica if it does.
    fn verify_replica(
        &self,
        cx: &LedgerCx<'_>,
        member: NodeId,
        id: ObjectId,
    ) -> BoxFuture<'static, Result<bool, ControlError>> {
        let group =
            self.driver.machine().scope().map(|scope| scope.group.clone()).unwrap_or_default();
        let request = LedgerRequest::Holds { group, id: id.clone() };
        let pending = self.ask_for_client(cx, member, &request);
        let guard = self.driver.optional_guard(cx);
        Box::pin(async move {
            match pending.await? {
                LedgerResponse::Holds(Some(held)) if held.id == id => {
                    let held = HeldObject { id, ..held };
                    guard.complete(LedgerEvent::Referred { member, held });
                    Ok(true)
                }
                LedgerResponse::Holds(_) => Ok(false),
                _ => Err(unreachable_error(member, "it has not finished scanning its store")),
            }
        })
    }

    /// Returns the group's name and the location of its full ledger: here or at another member.
    fn locate_ledger(&self) -> Result<(String, LedgerLocation), ControlError> {
        let view = self.args.view.load();
        let Some(scope) = self.driver.machine().scope().filter(|_| view.group().is_some()) else {
            return Err(view.no_group());
        };
        match self.driver.machine().locate() {
            LedgerLocation::Nowhere => Err(ControlError::Election { group: scope.group.clone() }),
            location => Ok((scope.group.clone(), location)),
        }
    }

    pub(super) fn on_list(
        &mut self,
        cx: &LedgerCx<'_>,
        after: Option<String>,
        limit: usize,
        reply: Reply<Result<LedgerPage, ControlError>>,
    ) -> Outcome {
        let (group, node) = match self.locate_ledger() {
            Ok((group, LedgerLocation::At(node))) => (group, node),
            Ok(_) => {
                let page = self
                    .driver
                    .with_machine(cx, |machine, now| machine.page(now, after.as_deref(), limit));
                return reply.end(Ok(page), Outcome::Done("served locally"));
            }
            Err(error) => return reply.end(Err(error), Outcome::Refused("no ledger")),
        };
        let request = LedgerRequest::Pages { group, after, limit: limit as u32 };
        let pending = self.ask_for_client(cx, node, &request);
        cx.reply_later(reply, async move {
            match pending.await? {
                LedgerResponse::Page(page) => Ok(page),
                _ => Err(unreachable_error(node, "it does not currently have this group's ledger")),
            }
        });
        Outcome::Done("forwarded to the super-peer")
    }

    pub(super) fn on_add_reference(
        &self,
        cx: &LedgerCx<'_>,
        id: ObjectId,
        peer: &str,
        reply: ControlReply,
    ) -> Outcome {
        let resolved = self.args.view.load().member(peer).map(|member| member.node);
        let (member, (group, location)) =
            match resolved.and_then(|node| Ok((node, self.locate_ledger()?))) {
                Ok(resolved) => resolved,
                Err(error) => return reply.end(Err(error), Outcome::Refused("rejected")),
            };
        let not_held = move |id: &ObjectId| {
            PeerError::NotHeld { node: member, id: id.as_str().to_owned() }.into()
        };
        let result = match self.driver.machine().refer(member, &id) {
            ReferralVerdict::Known => Ok(false),
            ReferralVerdict::Untrue => Err(not_held(&id)),
            ReferralVerdict::NotYet if self.has_locally(&id) => Ok(false),
            ReferralVerdict::NotYet => Err(not_held(&id)),
            ReferralVerdict::AskMember => {
                self.forward_reference(cx, (group, location), (member, id), not_held, reply);
                return Outcome::Done("forwarded to another member");
            }
        };
        reply.end(result, Outcome::Done("responded immediately"))
    }

    /// Checks the store for a live replica. Used while the ledger is still scanning the store.
    fn has_locally(&self, id: &ObjectId) -> bool {
        let register = self.args.store.register(id).ok().flatten();
        register.is_some_and(|register| matches!(register.value, Value::Live(_)))
    }

    fn forward_reference(
        &self,
        cx: &LedgerCx<'_>,
        (group, location): (String, LedgerLocation),
        (member, id): (NodeId, ObjectId),
        not_held: impl Fn(&ObjectId) -> ControlError + Send + 'static,
        reply: ControlReply,
    ) {
        let LedgerLocation::At(ledger_node) = location else {
            let holds = self.verify_replica(cx, member, id.clone());
            return cx.reply_later(
                reply,
                holds.map(move |holds| match holds {
                    Ok(false) => Err(not_held(&id)),
                    done => done,
                }),
            );
        };
        let request = LedgerRequest::Refer { group, id: id.clone(), member };
        let pending = self.ask_for_client(cx, ledger_node, &request);
        cx.reply_later(reply, async move {
            match pending.await? {
                LedgerResponse::Done(entered) => Ok(entered),
                LedgerResponse::NotHeld => Err(not_held(&id)),
                _ => {
                    Err(unreachable_error(ledger_node, "it cannot verify this with the member now"))
                }
            }
        });
    }

    pub(super) fn on_forget(
        &mut self,
        cx: &LedgerCx<'_>,
        peer: &str,
        reply: ControlReply,
    ) -> Outcome {
        let view = self.args.view.load_full();
        let member = match forgettable_member(&view, peer) {
            Ok(Some(member)) => member,
            Ok(None) => return reply.end(Ok(false), Outcome::Done("not a member")),
            Err(error) => {
                return reply.end(Err(error.into()), Outcome::Refused("the member is alive"));
            }
        };
        let super_peer = self.driver.machine().scope().and_then(|scope| scope.super_peer);
        let Some(super_peer) = super_peer else {
            let group = view.group().map(|table| table.name.clone()).unwrap_or_default();
            let election = ControlError::Election { group };
            return reply.end(Err(election), Outcome::Refused("no super-peer"));
        };
        let forgotten = move |response| match response {
            LedgerResponse::Done(existed) => Ok(existed),
            LedgerResponse::Alive => Err(PeerError::Alive { node: member }.into()),
            _ => Err(unreachable_error(super_peer, "it is not currently this group's super-peer")),
        };
        if super_peer == view.this.node {
            let (response, effects) = self.driver.with_machine(cx, |machine, now| {
                (machine.forget_if_gone(now, member), machine.take_effects())
            });
            self.execute(cx, effects);
            return reply.end(forgotten(response), Outcome::Done("served locally"));
        }
        let group =
            self.driver.machine().scope().map(|scope| scope.group.clone()).unwrap_or_default();
        let pending = self.ask_for_client(cx, super_peer, &LedgerRequest::Forget { group, member });
        cx.reply_later(reply, pending.map(move |response| response.and_then(forgotten)));
        Outcome::Done("forwarded to the super-peer")
    }
}

fn unreachable_error(node: NodeId, reason: &str) -> ControlError {
    ControlError::Unreachable { address: node.to_string(), reason: reason.to_owned() }
}
