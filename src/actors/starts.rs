//! The `starts` actor: rollback and clone detection (rules 16 to 20).
//!
//! [`SharedBootRegistry`] holds the boots of this node and its peers for the links, the store, the
//! registers and the Raft log. It is not an actor, because every batch of frames and every store
//! batch consults it and must not wait. The actor does its periodic work: it times out absent
//! members and persists the boot history.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use crate::{
    handles::boot_registry::SharedBootRegistry,
    messages::starts::{BootEvent, BootsMsg},
};
use nomad_core::model::{node_id::NodeId, time::MonotonicUs};
use nomad_ports::PeerTransport;
use nomad_runtime::{ActorContext, HandlerResult, Outcome, Worker};

/// Interval of the member check and of persisting the boot history.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub struct BootsArgs {
    pub boots: Arc<SharedBootRegistry>,
    pub transport: Arc<dyn PeerTransport>,
    /// `group.quorumLossGrace`: time without a link after which a member counts as having
    /// acknowledged the boot, unless a split is forbidden.
    pub grace: Duration,
}

pub struct BootsActor {
    args: BootsArgs,
    /// Distinguishes this generation's timers from those of a failed one.
    generation: u64,
    /// For each member that has not acknowledged the boot, the time since which it is unreachable.
    missing: BTreeMap<NodeId, MonotonicUs>,
}

impl BootsActor {
    /// Updates the registry's members, and waives the acknowledgement of those unreachable for
    /// longer than the grace period.
    fn check_members(&mut self, now: MonotonicUs) {
        let BootsArgs { boots, transport, grace } = &self.args;
        let (view, members) = (boots.view.load(), boots.members());
        let this = view.this.node;
        if members.is_empty() {
            return;
        }
        let mut registry = boots.registry();
        registry.set_members(&members);
        let silent = registry.expire_reports(&view.voters, |node| transport.is_connected(node));
        let own = registry.own().clone();
        let waits_for = |node: &NodeId| {
            *node != this && !own.acknowledgers.contains(node) && !transport.is_connected(*node)
        };
        self.missing.retain(|node, _| members.contains_key(node) && waits_for(node));
        let mut late = BTreeSet::new();
        for node in members.into_keys().filter(waits_for) {
            let since = *self.missing.entry(node).or_insert(now);
            if !view.forbids_split && u128::from(now.since(since)) >= grace.as_micros() {
                late.insert(node);
            }
        }
        drop(registry);
        for node in silent {
            boots.emit(&BootEvent::Overtaken(node));
        }
        boots.waive_acks(&late);
    }
}

impl Worker for BootsActor {
    type Msg = BootsMsg;
    type Args = BootsArgs;

    fn start(args: &BootsArgs, cx: &ActorContext<'_, BootsMsg>) -> Result<Self, String> {
        let generation = cx.system.entropy.next_u64();
        cx.tick_after(CHECK_INTERVAL, BootsMsg::Tick(generation));
        Ok(Self { args: args.clone(), generation, missing: BTreeMap::new() })
    }

    fn handle(&mut self, cx: &ActorContext<'_, BootsMsg>, message: BootsMsg) -> HandlerResult {
        let BootsMsg::Tick(tick_generation) = message;
        if tick_generation != self.generation {
            return Ok(Outcome::Dropped("timer of an earlier generation"));
        }
        cx.tick_after(CHECK_INTERVAL, BootsMsg::Tick(self.generation));
        self.check_members(cx.system.clock.monotonic());
        let boots = Arc::clone(&self.args.boots);
        if boots.has_unwritten_history() {
            // Nothing waits for this write.
            cx.tasks.spawn_blocking(move || boots.persist_history());
        }
        Ok(Outcome::Done("checked"))
    }
}
