//! Metrics of object location and transfer between groups, read on each scrape.

use std::fmt;

use prometheus_client::{
    encoding::EncodeMetric as _,
    metrics::{MetricType, counter::ConstCounter},
    registry::Unit,
};

use crate::metrics::{MetricSource, Scrape};
use nomad_actors::{homes::HomesStatusCell, settler::SettlerStatusCell};

impl MetricSource for HomesStatusCell {
    fn encode(&self, scrape: &mut Scrape<'_>) -> fmt::Result {
        let homes = self.read();
        let help = "Requests in flight for objects whose home is not, or not yet, this group";
        scrape.gauges([("homes_in_hand", help, homes.in_flight as f64)])?;
        let operations = homes.operations;
        let (help, unit) = ("Total duration of home look-ups", Some(&Unit::Seconds));
        let time = scrape.0.encode_descriptor("homes_look_up", help, unit, MetricType::Counter)?;
        ConstCounter::new(operations.lookup_us as f64 / 1e6).encode(time)?;
        let counters = [
            (
                "homes_look_ups",
                "Requests that had to look up their object's home group",
                operations.lookups,
            ),
            (
                "homes_look_up_hops",
                "Round trips to holders or groups during home look-ups",
                operations.lookup_hops,
            ),
            (
                "homes_redirects",
                "Requests to a group that the object had left",
                operations.redirects,
            ),
            (
                "homes_claims_granted",
                "Ownership claims granted by enough holders",
                operations.claims_granted,
            ),
            (
                "homes_claims_denied",
                "Ownership claims granted by too few holders",
                operations.claims_denied,
            ),
            (
                "homes_moves",
                "Object transfers to another group that this node completed",
                operations.transfers,
            ),
            ("homes_forwarded", "Requests executed by another group", homes.forwarded),
            (
                "homes_ended_here",
                "Requests completed in this group: creates, and requests for absent objects",
                homes.completed_locally,
            ),
            ("homes_refused", "Requests for which no home was found in time", homes.refused),
            ("homes_asked", "Requests received from other groups", homes.requests_received),
            ("homes_holders_asked", "Requests sent to DHT holders", homes.holder_requests),
            (
                "homes_groups_asked",
                "Requests sent to other groups; a batch counts as one",
                homes.group_requests,
            ),
            (
                "homes_groups_silent",
                "Unanswered requests to other groups",
                homes.group_requests_failed,
            ),
            ("adoptions", "Objects that this group took over from lost groups", homes.adoptions),
            (
                "adoptions_without_copy",
                "Objects taken over without a surviving copy, which count as deleted",
                homes.adopted_without_copy,
            ),
            ("forks", "Duplicate homes resolved in favour of another group", homes.forks),
        ];
        scrape.counters(counters)
    }
}

impl MetricSource for SettlerStatusCell {
    fn encode(&self, scrape: &mut Scrape<'_>) -> fmt::Result {
        let settling = self.read();
        let help = "Misplaced objects: this node's objects positioned in another group's cell";
        scrape.gauges([("stray_objects", help, settling.strays as f64)])?;
        let help = "Objects that this node rebalanced to the group of their cell";
        scrape.counters([("settled_objects", help, settling.transferred)])
    }
}
