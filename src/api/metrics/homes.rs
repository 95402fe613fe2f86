//! The figures of objects that live in other groups, or go there. Read when they are asked for.

use std::{fmt, sync::Arc};

use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, counter::ConstCounter},
    registry::Unit,
};

use crate::metrics::{put_counters, put_gauges};
use nomad_actors::{homes::HomesStatusCell, settler::SettlerStatusCell};

/// Reads them.
#[derive(Debug)]
pub struct HomesCollector(pub Arc<HomesStatusCell>);

impl Collector for HomesCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let homes = self.0.read();
        let help = "Requests for objects that do not live in this group, or not yet, in hand";
        put_gauges(&mut encoder, [("homes_in_hand", help, homes.in_flight as f64)])?;
        let operations = homes.operations;
        let (help, unit) = ("Time from the begin of look-ups to their end", Some(&Unit::Seconds));
        let time = encoder.encode_descriptor("homes_look_up", help, unit, MetricType::Counter)?;
        ConstCounter::new(operations.lookup_us as f64 / 1e6).encode(time)?;
        let counters = [
            (
                "homes_look_ups",
                "Requests that had to ask where their object lives",
                operations.lookups,
            ),
            (
                "homes_look_up_hops",
                "How often these waited for other nodes",
                operations.lookup_hops,
            ),
            (
                "homes_redirects",
                "Requests to a group that the object had left",
                operations.redirects,
            ),
            (
                "homes_claims_granted",
                "Claims that enough holders granted",
                operations.claims_granted,
            ),
            (
                "homes_claims_denied",
                "Claims that too few holders granted",
                operations.claims_denied,
            ),
            (
                "homes_moves",
                "Moves to another group that this node saw through",
                operations.transfers,
            ),
            ("homes_forwarded", "Requests that another group has done", homes.forwarded),
            (
                "homes_ended_here",
                "Requests that ended in this group: births, and objects that there are not",
                homes.completed_locally,
            ),
            ("homes_refused", "Requests for which no home was found in time", homes.refused),
            ("homes_asked", "Requests of other groups", homes.requests_received),
            ("homes_holders_asked", "Questions to holders of objects", homes.holder_requests),
            ("homes_groups_asked", "Questions to other groups", homes.group_requests),
            ("homes_groups_silent", "Those of them without an answer", homes.group_requests_failed),
            ("adoptions", "Objects that this group has taken over from lost ones", homes.adoptions),
            (
                "adoptions_without_copy",
                "Those of them of which nobody had a copy: they count as deleted",
                homes.adopted_without_copy,
            ),
            ("forks", "Objects that lived here and in another group, where they stay", homes.forks),
        ];
        put_counters(&mut encoder, counters)
    }
}

/// Reads what becomes of objects that stand in the cell of another group.
#[derive(Debug)]
pub struct SettlingCollector(pub Arc<SettlerStatusCell>);

impl Collector for SettlingCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let settling = self.0.read();
        let help = "Objects that this node looks after and that stand in the cell of another group";
        put_gauges(&mut encoder, [("stray_objects", help, settling.strays as f64)])?;
        let help = "Objects that this node has moved to the group of their cell";
        put_counters(&mut encoder, [("settled_objects", help, settling.transferred)])
    }
}
