//! Installs the group's configurations strictly in order, one at a time (rules 3 and 4). They come
//! only from the group table, through the group's own Raft log. Register messages from peers never
//! change them.
//!
//! Installation has two stages. First the shard quiesces: nothing new starts until all pending
//! writes are durable. Then the configuration itself is persisted. Peers' requests are buffered
//! meanwhile, up to a limit.

pub(super) mod bulk_copy;
mod rescan;

use std::collections::{BTreeMap, VecDeque};

use self::rescan::ShardRescan;
use super::{
    Ballot, RegisterEffect, RegisterMessage, Registers, ShardState, StepContext,
    placement::{is_forced, is_participant},
};
use crate::{
    group::table::{CHAIN_MAX, Configuration},
    model::{node_id::NodeId, object::ObjectId, trace::TraceContext},
};

#[derive(Debug, Default)]
pub(super) struct Reconfiguration {
    /// The known configurations, without gaps from the installed one on.
    known: BTreeMap<u64, Configuration>,
    /// Those of them that are forced changes of a standalone group.
    forced: Vec<Configuration>,
    stage: Stage,
    buffered: VecDeque<BufferedMessage>,
    buffered_bytes: usize,
    /// `Some` only while the installed configuration is joint.
    rescan: Option<ShardRescan>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Stage {
    /// Rounds may run, provided that a configuration is installed.
    #[default]
    Open,
    /// The configuration from before a restart must be installed again.
    Resuming,
    /// The next configuration is installed once all writes are durable.
    Quiescing,
    /// The configuration is being persisted.
    Installing,
    /// The next configuration is no longer available.
    LeftBehind,
}

#[derive(Debug)]
struct BufferedMessage {
    from: NodeId,
    message: RegisterMessage,
    trace: TraceContext,
}

impl Reconfiguration {
    pub fn new(state: Option<&ShardState>) -> Self {
        let known = state.map(|state| (state.configuration.epoch, state.configuration.clone()));
        // An unfinished membership change needs its rescan again (rule 9).
        let is_joint = state.is_some_and(|state| state.configuration.is_joint());
        let stage = if is_joint { Stage::Resuming } else { Stage::Open };
        Self { known: known.into_iter().collect(), stage, ..Self::default() }
    }

    /// Returns whether rounds may run.
    pub fn is_open(&self) -> bool {
        self.stage == Stage::Open
    }

    pub fn is_left_behind(&self) -> bool {
        self.stage == Stage::LeftBehind
    }

    /// Returns whether the shard needs a step without an event.
    pub fn is_resuming(&self) -> bool {
        self.stage == Stage::Resuming
    }

    /// Returns whether a known change has forced this object while the group was standalone.
    pub fn has_forced(&self, id: &ObjectId) -> bool {
        self.forced.iter().any(|change| is_forced(id, change))
    }

    /// Returns the number of objects that the rescan has listed and not finished; `None` without a rescan.
    #[cfg(test)]
    pub fn rescan_left(&self) -> Option<usize> {
        self.rescan.as_ref().map(ShardRescan::remaining)
    }

    pub fn assert_invariants(&self, installed: Option<&Configuration>) {
        let is_joint = installed.is_some_and(Configuration::is_joint);
        debug_assert!(self.rescan.is_none() || is_joint, "only a joint configuration has a rescan");
        debug_assert!(self.stage == Stage::Open || installed.is_some());
        debug_assert_ne!(
            self.stage,
            Stage::Resuming,
            "the first step installs the configuration again"
        );
        debug_assert!(self.buffered_bytes == 0 || !self.buffered.is_empty());
    }

    fn find_forced(&mut self) {
        let forced = self.known.values().filter(|it| it.is_forced() && !it.is_federated());
        self.forced = forced.cloned().collect();
    }

    fn trim(&mut self, epoch: u64) {
        while self.known.len() > CHAIN_MAX {
            match self.known.first_key_value() {
                Some((oldest, _)) if *oldest < epoch => self.known.pop_first(),
                _ => break,
            };
        }
    }
}

impl Registers {
    /// Returns the configuration that is installed, or is being persisted.
    pub fn installed(&self) -> Option<&Configuration> {
        self.acceptor.configuration()
    }

    /// Records configurations from the group table.
    pub(super) fn on_configured(&mut self, chain: Vec<Configuration>) {
        let Some(epoch) = self.epoch() else { return self.install_first(chain) };
        for next in chain {
            if next.epoch > epoch || !self.reconfiguration.known.contains_key(&next.epoch) {
                self.reconfiguration.known.insert(next.epoch, next);
            }
        }
        self.reconfiguration.trim(epoch);
        self.reconfiguration.find_forced();
    }

    /// Starts a node without state at the newest configuration. It has persisted nothing, as if all
    /// earlier messages had been lost.
    fn install_first(&mut self, chain: Vec<Configuration>) {
        let node = self.owner.node;
        let Some(configuration) = chain.last().filter(|last| is_participant(last, node)).cloned()
        else {
            return;
        };
        self.reconfiguration.known = chain.into_iter().map(|next| (next.epoch, next)).collect();
        self.reconfiguration.find_forced();
        let state = ShardState {
            group: self.owner.group.to_string(),
            incarnation: self.owner.incarnation,
            configuration,
            counter_limit: 0,
            version_limit: 0,
            floor: Ballot::NONE,
            ceiling: Ballot::NONE,
        };
        self.install(state);
    }

    /// Buffers a request until the next configuration is installed, up to a limit.
    pub(super) fn buffer_message(
        &mut self,
        from: NodeId,
        message: RegisterMessage,
        trace: TraceContext,
    ) {
        let Some(len_bytes) = message.body.request_bytes() else { return };
        let reconfiguration = &mut self.reconfiguration;
        let has_capacity = reconfiguration.buffered.len() < self.options.buffered_max
            && reconfiguration.buffered_bytes + len_bytes <= self.options.buffered_bytes_max;
        if !has_capacity {
            self.counts.dropped += 1;
            return;
        }
        reconfiguration.buffered_bytes += len_bytes;
        reconfiguration.buffered.push_back(BufferedMessage { from, message, trace });
    }

    /// Advances the reconfiguration as far as possible. Runs last in a step, before the flush.
    pub(super) fn advance_reconfiguration(&mut self) {
        let Some(state) = self.acceptor.state() else { return };
        match self.reconfiguration.stage {
            Stage::Resuming => {
                let state = state.clone();
                self.install(state);
            }
            Stage::Open | Stage::Quiescing => {
                let epoch = state.configuration.epoch;
                let Some(configuration) = self.next_configuration(epoch) else {
                    return self.check_gap(epoch);
                };
                let next = ShardState { configuration, ..state.clone() };
                if self.reconfiguration.stage == Stage::Open {
                    self.reconfiguration.stage = Stage::Quiescing;
                    self.park_all();
                }
                // This step's writes are flushed first, and must be durable too.
                if self.acceptor.pending_writes().is_idle() && !self.acceptor.has_staged() {
                    self.install(next);
                }
            }
            Stage::Installing | Stage::LeftBehind => {}
        }
    }

    fn next_configuration(&self, epoch: u64) -> Option<Configuration> {
        let known = &self.reconfiguration.known;
        let next = if self.options.faults().skip_configurations {
            known.last_key_value().map(|(_, last)| last).filter(|last| last.epoch > epoch)
        } else {
            known.get(&(epoch + 1))
        };
        next.cloned()
    }

    /// Stops this node from taking part if the configuration after its epoch is no longer
    /// available.
    fn check_gap(&mut self, epoch: u64) {
        let Some((oldest, _)) = self.reconfiguration.known.range(epoch + 1..).next() else {
            return;
        };
        let oldest = *oldest;
        self.reconfiguration.stage = Stage::LeftBehind;
        self.reconfiguration.buffered.clear();
        self.reconfiguration.buffered_bytes = 0;
        self.end_all();
        self.output.emit(RegisterEffect::LeftBehind { epoch, oldest });
    }

    fn install(&mut self, state: ShardState) {
        self.reconfiguration.stage = Stage::Installing;
        self.reconfiguration.rescan = None;
        let counter = self.counters.counter();
        if !self.options.faults().piggyback_across_epochs {
            self.recent_rounds.forget_piggybacked(counter);
        }
        self.output.emit(self.acceptor.install(state, counter));
    }

    /// Handles a configuration that has become durable.
    pub(super) fn on_installed(&mut self, step: StepContext<'_>, epoch: u64) {
        if self.reconfiguration.stage != Stage::Installing || self.epoch() != Some(epoch) {
            return;
        }
        self.acceptor.on_installed(&mut self.counters);
        self.reconfiguration.stage = Stage::Open;
        self.eligibility.check_boot_acks(self.acceptor.configuration());
        let is_last = !self.reconfiguration.known.contains_key(&(epoch + 1));
        if !is_last {
            // The next one follows at once, so start nothing.
            return;
        }
        self.restart_all(step);
        let buffered = std::mem::take(&mut self.reconfiguration.buffered);
        self.reconfiguration.buffered_bytes = 0;
        for BufferedMessage { from, message, trace } in buffered {
            self.on_received(step, from, message, trace);
        }
    }
}
