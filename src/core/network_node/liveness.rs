//! On the root's super-peer: raises the table's liveness watermark while all groups respond (network rule 15).

use std::collections::BTreeMap;

use super::{Step, agent::Agent};
use crate::{
    home::GroupName,
    model::{
        time::{MonotonicUs, UnixMs},
        wire::Feature,
    },
    network::{command::NetworkCommand, table::NetworkTable},
};

/// A raise is at most this many intervals. So a group that returns after days republishes its objects before their copies
/// are too old, and a takeover that misses the last raise errs by less than a day.
const RAISE_INTERVALS_MAX: u64 = 2;

#[derive(Debug, Default)]
pub(super) struct Liveness {
    /// When each group has last responded with a majority.
    pub heard_at: BTreeMap<GroupName, UnixMs>, // invariant: at most ENTRIES_MAX
    poll_at: Option<MonotonicUs>,
    /// The watermark that is to be committed, after the one from which it was derived. A merge may have lowered that.
    raise: Option<(UnixMs, UnixMs)>,
}

impl Step<'_> {
    /// Once in an interval, takes the responses to the last comparison with all groups, and starts the next one.
    pub(super) fn run_liveness(
        &mut self,
        Agent { liveness, .. }: &mut Agent,
        table: &NetworkTable,
    ) -> Option<NetworkCommand> {
        let is_supported = table.header.wire_version.supports(Feature::LivenessWatermark);
        let is_root = table.root() == self.own();
        if !is_supported || !is_root || table.is_adopting() || !self.now.clock.is_confirmed() {
            return None;
        }
        let Some(current) = table.header.liveness_watermark else {
            // So far, everything has aged by the clock.
            return Some(NetworkCommand::RaiseLivenessWatermark { to: self.now.wall });
        };
        let interval_us = self.node.options.liveness_interval_us;
        let next_at = self.now.monotonic.plus_us(interval_us);
        if self.is_due(*liveness.poll_at.get_or_insert(next_at)) {
            let ignores_silence = self.node.options.faults().watermark_ignores_silence;
            let others =
                table.live_groups().filter(|(it, _)| *it != self.own() && !ignores_silence);
            let heard = others.map(|(it, _)| liveness.heard_at.get(it).copied().unwrap_or(current));
            let limit = current.0.saturating_add(RAISE_INTERVALS_MAX * interval_us / 1_000);
            liveness.raise =
                Some((current, heard.fold(self.now.wall.min(UnixMs(limit)), Ord::min)));
            liveness.heard_at.retain(|group, _| table.is_live(group));
            liveness.poll_at = Some(next_at);
            self.is_due(next_at);
            self.broadcast();
        }
        let (_, to) = liveness.raise.filter(|(from, _)| *from == current)?;
        (to > current).then_some(NetworkCommand::RaiseLivenessWatermark { to })
    }
}
