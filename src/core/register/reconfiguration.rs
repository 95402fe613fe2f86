//! Follows the group's configurations: strictly in order, none skipped, one at a time (rules 3 and 4). They come from the group's
//! table alone, which this node has from the group's own log. What other members say never changes them.
//!
//! A configuration is adopted in two stages. First nothing new is begun, until all that was to be kept is durable. Then the
//! configuration itself is made durable. What other nodes ask meanwhile waits, within limits.

use std::collections::{BTreeMap, VecDeque};

use super::{
    Ballot, RegisterEffect, RegisterMessage, RegisterOutcome, Registers, ShardState, StepContext,
    Timer, placement::is_participant, promises, round::RoundTask,
};
use crate::{
    group::table::{CHAIN_MAX, Configuration},
    model::{node_id::NodeId, object::ObjectId, trace::TraceContext},
};

#[derive(Debug, Default)]
pub(super) struct Reconfiguration {
    /// The configurations known, with no gap from the adopted one on.
    known: BTreeMap<u64, Configuration>,
    stage: Stage,
    buffered: VecDeque<BufferedMessage>,
    buffered_bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Stage {
    /// Rounds run, or could if a configuration had been adopted.
    #[default]
    Open,
    /// What was adopted before a restart has to be adopted again.
    Resuming,
    /// The next configuration is adopted as soon as all is durable.
    Quiescing,
    /// It is being made durable.
    Installing,
    /// The next configuration is not to be had any more.
    LeftBehind,
}

/// A message that waits.
#[derive(Debug)]
struct BufferedMessage {
    from: NodeId,
    message: RegisterMessage,
    trace: TraceContext,
}

impl Reconfiguration {
    pub fn new(state: Option<&ShardState>) -> Self {
        let known = state.map(|state| (state.configuration.epoch, state.configuration.clone()));
        // A change that was under way needs its rescan again (rule 9).
        let is_joint = state.is_some_and(|state| state.configuration.is_joint());
        let stage = if is_joint { Stage::Resuming } else { Stage::Open };
        Self { known: known.into_iter().collect(), stage, ..Self::default() }
    }

    /// Tells whether rounds may run.
    pub fn is_open(&self) -> bool {
        self.stage == Stage::Open
    }

    /// Tells whether this node takes part no more.
    pub fn is_left_behind(&self) -> bool {
        self.stage == Stage::LeftBehind
    }

    /// Tells whether there is something to be done without an event.
    pub fn is_resuming(&self) -> bool {
        self.stage == Stage::Resuming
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
    /// Takes configurations from the group's table.
    pub(super) fn on_configured(&mut self, chain: Vec<Configuration>) {
        let Some(epoch) = self.epoch() else { return self.install_first(chain) };
        for next in chain {
            if next.epoch > epoch || !self.reconfiguration.known.contains_key(&next.epoch) {
                self.reconfiguration.known.insert(next.epoch, next);
            }
        }
        self.reconfiguration.trim(epoch);
    }

    /// A node without a past starts with the newest configuration: until then it has kept nothing, as if it had heard nothing.
    fn install_first(&mut self, chain: Vec<Configuration>) {
        let node = self.owner.node;
        let Some(configuration) = chain.last().filter(|last| is_participant(last, node)).cloned()
        else {
            return;
        };
        self.reconfiguration.known = chain.into_iter().map(|next| (next.epoch, next)).collect();
        let state = ShardState {
            group: self.owner.group.clone(),
            incarnation: self.owner.incarnation,
            configuration,
            counter_limit: 0,
            version_limit: 0,
            floor: Ballot::NONE,
            ceiling: Ballot::NONE,
        };
        self.install(state);
    }

    /// Keeps a request until the next configuration is adopted, within limits.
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

    /// Goes on with the adoption as far as possible. A step does this last, before it decides what it keeps.
    pub(super) fn advance_reconfiguration(&mut self) {
        let Some(state) = &self.state else { return };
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
                // What is kept in this step is flushed first, and has to be durable too.
                if self.pending_writes.is_idle() && !self.has_staged() {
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

    /// Ends this node's part if what follows its epoch is not to be had any more.
    fn check_gap(&mut self, epoch: u64) {
        let Some((oldest, _)) = self.reconfiguration.known.range(epoch + 1..).next() else {
            return;
        };
        let oldest = *oldest;
        self.reconfiguration.stage = Stage::LeftBehind;
        self.reconfiguration.buffered.clear();
        self.end_all();
        self.out.push(RegisterEffect::LeftBehind { epoch, oldest });
    }

    fn install(&mut self, mut state: ShardState) {
        self.reconfiguration.stage = Stage::Installing;
        let epoch = state.configuration.epoch;
        let counter = self.counters.counter();
        state.ceiling = promises::ceiling_above(state.ceiling, Ballot { epoch, counter, node: 0 });
        (self.is_state_dirty, self.is_state_refused) = (false, false);
        self.state = Some(state.clone());
        if !self.options.faults().piggyback_across_epochs {
            self.prepared.clear();
        }
        self.rescan = None;
        self.out.push(RegisterEffect::InstallConfiguration { state });
    }

    /// The configuration is durable.
    pub(super) fn on_installed(
        &mut self,
        step: StepContext<'_>,
        epoch: u64,
        rescan: Vec<ObjectId>,
    ) {
        let Some(state) = &self.state else { return };
        if self.reconfiguration.stage != Stage::Installing || state.configuration.epoch != epoch {
            return;
        }
        self.counters.on_persisted((state.counter_limit, state.version_limit));
        self.promises.on_persisted(state.ceiling);
        self.promises.enter_epoch();
        self.reconfiguration.stage = Stage::Open;
        let is_joint = state.configuration.is_joint();
        self.check_boot_acks();
        let is_last = !self.reconfiguration.known.contains_key(&(epoch + 1));
        if !is_last {
            // The next one follows at once: nothing is begun, and a rescan would be of no use any more.
            return;
        }
        if is_joint {
            self.begin_rescan(epoch, rescan);
        }
        self.restart_all(step);
        let buffered = std::mem::take(&mut self.reconfiguration.buffered);
        self.reconfiguration.buffered_bytes = 0;
        for BufferedMessage { from, message, trace } in buffered {
            self.on_received(step, from, message, trace);
        }
    }

    /// Stops every round and read, on the way to another configuration.
    fn park_all(&mut self) {
        let ids: Vec<_> = self.queues.keys().cloned().collect();
        for id in ids {
            let Some(mut queue) = self.queues.remove(&id) else { continue };
            if let Some(query) = queue.query.take() {
                self.timers.remove(&(query.due, Timer::Query(id.clone())));
                queue.readers.splice(0..0, query.readers);
            }
            queue.tasks.retain(|waiting| !matches!(waiting.task, RoundTask::Rescan));
            if let Some(mut round) = queue.round.take() {
                self.cancel_timer(&id, &round);
                match round.task {
                    RoundTask::Rescan => queue.round_readers.append(&mut round.readers),
                    RoundTask::PurgeTombstone(_) => {
                        self.end_each(round.ops, &RegisterOutcome::Busy)
                    }
                    _ => {
                        round.leave_epoch();
                        queue.round = Some(round);
                    }
                }
            }
            if !queue.is_idle() {
                self.queues.insert(id, queue);
            }
        }
    }

    /// Continues everything that waits, under the configuration that is adopted now.
    fn restart_all(&mut self, step: StepContext<'_>) {
        if !self.is_self_member() {
            return self.end_all();
        }
        let ids: Vec<_> = self.queues.keys().cloned().collect();
        for id in ids {
            if let Some(round) = self.take_round(&id) {
                self.prepare(step, &id, round);
            }
            self.runnable.insert(id);
        }
    }
}
