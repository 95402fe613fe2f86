//! The actor that drives a [`ReplicatedSet`]: `revocations` and `trigger_rules`.
//!
//! The copy in force outlives the actor, so a killed one only catches up again.

use std::{collections::BTreeMap, sync::Arc};

use futures::{FutureExt as _, future::BoxFuture};

use crate::{
    handles::peer_client::PeerClient,
    messages::replicated_set::{Completion, PeerReply, SetMsg},
};
use nomad_core::{
    replicated_set::{
        Peer, Receipt, ReplicatedSet, Roster, SetContent, SetEffect, SetEvent, SetStatus,
    },
    state_machine::{NoResponse, Ticket},
};
use nomad_runtime::{
    ActorContext, HandlerResult, Outcome, Reply, RequestContext, Worker,
    driver::{Driver, DriverEvent, DriverMessage},
};

/// Connects a set to its readers, its disk and its peers.
pub trait SetHost: Clone + Send + Sync + 'static {
    type Content: SetContent;

    fn client(&self) -> &PeerClient;

    /// Creates the state machine from the copy in force.
    fn restore(&self) -> ReplicatedSet<Self::Content>;

    fn publish(&self, content: Arc<Self::Content>, status: SetStatus);

    /// Writes the copy in force.
    fn store(&self) -> BoxFuture<'static, Result<(), NoResponse>>;

    /// Sends a request, within a deadline.
    fn ask(
        self,
        peer: Peer,
        request: <Self::Content as SetContent>::Request,
    ) -> impl Future<Output = Result<<Self::Content as SetContent>::Response, NoResponse>> + Send;
}

type Content<H> = <H as SetHost>::Content;
type SetCx<'a, H> = ActorContext<'a, SetMsg<Content<H>>>;

pub struct SetActor<H: SetHost> {
    host: H,
    driver: Driver<ReplicatedSet<H::Content>>,
    roster: Roster,
    last_caller: Ticket,
    clients: BTreeMap<Ticket, Reply<Receipt>>,
    peers: BTreeMap<Ticket, PeerReply<H::Content>>,
}

impl<H: SetHost> Worker for SetActor<H> {
    type Msg = SetMsg<H::Content>;
    type Args = H;

    fn start(host: &H, cx: &SetCx<'_, H>) -> Result<Self, String> {
        let (mut driver, client) = (Driver::new(cx, host.restore()), host.client());
        driver.watch_view(cx, client.view.watch());
        if let Some(remote) = &client.remote {
            driver
                .watch(cx, remote.network.watch(), |_| SetMsg::Driver(DriverMessage::ViewChanged));
        }
        let mut actor = Self {
            host: host.clone(),
            driver,
            roster: client.roster(),
            last_caller: Ticket::default(),
            clients: BTreeMap::new(),
            peers: BTreeMap::new(),
        };
        actor.step(cx, SetEvent::Roster(actor.roster.clone()));
        Ok(actor)
    }

    fn handle(&mut self, cx: &SetCx<'_, H>, message: Self::Msg) -> HandlerResult {
        let caller = self.last_caller.issue();
        let event = match message {
            SetMsg::Synchronize { entries, reply } => {
                self.update_roster(cx);
                self.clients.insert(caller, reply);
                SetEvent::Synchronize { caller, entries }
            }
            SetMsg::PeerRequest { request, is_member, reply } => {
                self.peers.insert(caller, reply);
                SetEvent::Request { caller, is_member, request }
            }
            SetMsg::Driver(driver_message) => match self.driver.accept(cx, driver_message) {
                Err(outcome) => return Ok(outcome),
                Ok(DriverEvent::Completed(Completion(event))) => event,
                Ok(DriverEvent::Due) => SetEvent::Tick,
                Ok(DriverEvent::ViewChanged) => {
                    self.update_roster(cx);
                    return Ok(Outcome::Done("stepped"));
                }
            },
        };
        self.step(cx, event);
        Ok(Outcome::Done("stepped"))
    }
}

impl<H: SetHost> SetActor<H> {
    fn update_roster(&mut self, cx: &SetCx<'_, H>) {
        let roster = self.host.client().roster();
        if roster != self.roster {
            self.roster = roster.clone();
            self.step(cx, SetEvent::Roster(roster));
        }
    }

    fn step(&mut self, cx: &SetCx<'_, H>, event: SetEvent<H::Content>) {
        // The work belongs to no request.
        let cx = &cx.with_request(RequestContext::default());
        for effect in self.driver.step(cx, event, &()) {
            match effect {
                SetEffect::Publish(content, status) => self.host.publish(content, status),
                SetEffect::Store => self.spawn(cx, self.host.store().map(SetEvent::Stored)),
                SetEffect::Send { exchange, peer, request } => {
                    let response = self.host.clone().ask(peer, request);
                    self.spawn(
                        cx,
                        response.map(move |response| SetEvent::Response { exchange, response }),
                    );
                }
                SetEffect::Respond { caller, response } => {
                    if let Some(reply) = self.peers.remove(&caller) {
                        reply.send(
                            response.ok_or_else(|| "the node is joining, or cannot write".into()),
                        );
                    }
                }
                SetEffect::Synchronized { caller, receipt } => {
                    if let Some(reply) = self.clients.remove(&caller) {
                        reply.send(receipt);
                    }
                }
            }
        }
    }

    /// The work ends with the actor, so that a peer which is down delays no stop.
    fn spawn(
        &self,
        cx: &SetCx<'_, H>,
        work: impl Future<Output = SetEvent<H::Content>> + Send + 'static,
    ) {
        let guard = self.driver.optional_guard(cx);
        cx.tasks.spawn(work.map(|event| guard.complete(Completion(event))));
    }
}
