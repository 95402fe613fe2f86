//! This node's findings for an inspection of its actors or traces. All are derived on request from the stats and the
//! trace records, so they cost nothing while nobody asks.

use std::{collections::BTreeMap, sync::Arc};

use crate::backend::Backend;
use nomad_core::{
    model::{
        node_id::NodeId,
        object::ObjectId,
        time::{MonotonicUs, UnixMs},
        trace::TraceId,
        truncate::truncate,
    },
    read::inspection::{
        ActorReport, Findings, Inspection, KillResult, MessageFlow, NodeStep, RequestFilter,
        SearchedNode,
    },
};
use nomad_runtime::trace_recorder::{Retention, TraceFilter, TraceRecord};

/// The time over which the flows of messages are counted, unless the records do not reach back so far.
const FLOW_WINDOW_US: u64 = 5_000_000;
/// The length to which an outcome is cut.
const OUTCOME_CHARS_MAX: usize = 500;

/// Converts records for one response. All its times have the same offset, so their differences are exact.
#[derive(Clone, Copy)]
pub struct StepExporter {
    node: NodeId,
    monotonic: MonotonicUs,
    wall: UnixMs,
}

impl StepExporter {
    pub fn new(backend: &Backend) -> Self {
        let clock = &backend.service.system.clock;
        let node = backend.service.view.load().this.node;
        Self { node, monotonic: clock.monotonic(), wall: clock.wall() }
    }

    fn unix_us(self, at: MonotonicUs) -> u64 {
        (self.wall.0 * 1000 + at.0).saturating_sub(self.monotonic.0)
    }

    fn unix_ms(self, at: MonotonicUs) -> UnixMs {
        UnixMs(self.unix_us(at) / 1000)
    }

    pub fn export(self, record: &TraceRecord) -> NodeStep {
        NodeStep {
            node: self.node,
            seq: record.seq,
            at_us: self.unix_us(record.at),
            request: record.trace.0.to_be_bytes(),
            span: record.span.0,
            parent: record.parent.0,
            from: record.from.to_string(),
            to: record.to.to_string(),
            kind: record.kind.to_owned(),
            object: record.object.as_ref().map(ToString::to_string),
            wait_us: record.wait_us,
            run_us: record.run_us,
            batch_len: record.batch_len,
            outcome: truncate(&record.outcome.to_string(), OUTCOME_CHARS_MAX).into_owned(),
            result: record.outcome.result(),
        }
    }
}

impl Backend {
    /// Lets the node answer inspections.
    pub fn share_inspection(self: &Arc<Self>) {
        let backend = Arc::downgrade(self);
        let inspect = move |inspection: &Inspection| Some(backend.upgrade()?.inspect(inspection));
        self.service.group.edge.inspection.get_or_init(|| Box::new(inspect));
    }

    fn inspect(&self, inspection: &Inspection) -> Findings {
        let recorder = &self.service.system.recorder;
        // The record beyond the limit shows that there are more.
        let limit = inspection.steps_max() + 1;
        let (trace, records) = match inspection {
            Inspection::Actors(_) => {
                return Findings { actors: Some(self.actor_report()), ..Findings::default() };
            }
            Inspection::Kill { actor, .. } => {
                return Findings { kill: Some(self.kill_actor(actor)), ..Findings::default() };
            }
            Inspection::Requests(filter) => (None, self.find_requests(filter, limit)),
            Inspection::Steps(id) => {
                let trace = TraceId(u128::from_be_bytes(*id));
                recorder.retain(trace, Retention::Notable);
                let filter = TraceFilter { trace: Some(trace), ..TraceFilter::default() };
                (Some(trace), recorder.find(&filter, limit))
            }
        };
        let exporter = StepExporter::new(self);
        let steps = records.iter().map(|record| exporter.export(record)).collect();
        let searched = vec![SearchedNode {
            node: exporter.node,
            name: self.config.node.name.clone(),
            complete_since: exporter.unix_ms(recorder.complete_since(trace)),
        }];
        let mut findings = Findings { searched, ..Findings::default() };
        findings.merge(inspection, Findings { steps, ..Findings::default() });
        findings
    }

    fn kill_actor(&self, name: &str) -> KillResult {
        if !self.config.debug.allow_kill {
            return KillResult::NotAllowed;
        }
        match self.service.system.registry.kill(name) {
            true => KillResult::Killed,
            false => KillResult::NotRunning,
        }
    }

    /// Returns the first step of each matching request, the newest first. One without an object gets that of a matching step.
    fn find_requests(&self, filter: &RequestFilter, limit: usize) -> Vec<TraceRecord> {
        let recorder = &self.service.system.recorder;
        let exact = filter.object.as_deref().filter(|pattern| !pattern.ends_with('*'));
        if let Some(id) = exact.and_then(|id| ObjectId::parse(id).ok()) {
            recorder.follow(id);
        }
        let mut objects = BTreeMap::<TraceId, Option<ObjectId>>::new();
        recorder.for_each(|record| {
            let object = record.object.as_ref().map(ObjectId::as_str);
            if record.from_client
                && filter.matches_step(object, [&record.from, &record.to], record.kind)
                && let unknown @ None = objects.entry(record.trace).or_default()
            {
                unknown.clone_from(&record.object);
            }
        });
        let mut requests = recorder.newest(limit, |record| {
            &*record.from == "client"
                && record.run_us >= filter.duration_us_min
                && filter.result.is_none_or(|result| result == record.outcome.result())
                && objects.contains_key(&record.trace)
        });
        for request in requests.iter_mut().filter(|request| request.object.is_none()) {
            request.object = objects.get(&request.trace).cloned().flatten();
        }
        requests.reverse();
        requests
    }

    fn actor_report(&self) -> ActorReport {
        let system = &self.service.system;
        let now = system.clock.monotonic();
        let window_us = now.since(system.recorder.complete_since(None)).clamp(1, FLOW_WINDOW_US);
        let mut flows = BTreeMap::<(Arc<str>, Arc<str>), MessageFlow>::new();
        system.recorder.for_each(|record| {
            if record.end() <= now && now.since(record.end()) <= window_us {
                let ends = (Arc::clone(&record.from), Arc::clone(&record.to));
                let flow = flows.entry(ends).or_default();
                flow.messages += 1;
                flow.wait_us += record.wait_us;
                flow.run_us += record.run_us;
            }
        });
        let flows = flows.into_iter().map(|((from, to), flow)| MessageFlow {
            from: from.to_string(),
            to: to.to_string(),
            ..flow
        });
        ActorReport {
            actors: system.registry.read(),
            flows: flows.collect(),
            window_us,
            allows_kill: self.config.debug.allow_kill,
        }
    }
}
