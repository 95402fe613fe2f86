//! Forgets an object: removes it with its history, its events, its copies and its conflicts (history rule 17).

use futures::future::try_join_all;

use super::purge::{IN_FLIGHT_MAX, PAGE_LEN};
use crate::{ErrorKind, HistoryCall, ServiceError, options::ListingScope};
use nomad_core::{
    access::Access,
    group::control::ControlError,
    history_jobs::{Subject, Update},
    home::group_message::ObjectOp,
    model::{
        change::{Change, Condition},
        object::{ObjectId, Version},
        wire::Feature,
    },
    read::{
        compaction::CompactionStep,
        forgetting::{ForgetCursor, Forgotten},
    },
    register::RegisterOutcome,
    trigger::{Tracking, TriggerStep},
};

/// The state after one request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ForgetProgress {
    /// Where to continue; `None` once the object is forgotten.
    pub next: Option<ForgetCursor>,
    /// The name of the present step.
    pub step: &'static str,
    /// The nodes that are still in that step.
    pub running: Vec<String>,
    /// What could not be reached.
    pub missing: Vec<String>,
    /// The nodes that have failed, each with the reason.
    pub failures: Vec<String>,
}

impl HistoryCall<'_> {
    /// Starts or continues to forget an object. Without `rewrites`, the nodes' files retain its data until their next purge.
    pub async fn forget(
        &mut self,
        id: &ObjectId,
        mut cursor: ForgetCursor,
        rewrites: bool,
    ) -> Result<ForgetProgress, ServiceError> {
        self.call.set_object(id);
        self.call.authorize(Access::check_admin)?;
        let forgotten =
            self.with_catalog(|it| Forgotten::new(id.clone(), it.segment_prefixes())).await?;
        self.ensure_upgraded()?;
        let end = self.call.scan_end();
        loop {
            let (step, advanced) = match &cursor {
                ForgetCursor::Object => ("object", self.remove_object(id).await),
                ForgetCursor::Segments { after } => {
                    ("history", self.erase_segments(&forgotten, after.as_ref()).await)
                }
                ForgetCursor::Nodes { ticket } => {
                    return self.await_nodes(id, *ticket, rewrites).await;
                }
            };
            // Earlier steps have taken effect, so an outage is no error of the request.
            let missing = match advanced {
                Ok(next) => {
                    cursor = next;
                    None
                }
                Err(error) if is_outage(&error) => {
                    Some(self.call.service.with_outage(error).to_string())
                }
                Err(error) => return Err(error),
            };
            let is_for_nodes = matches!(cursor, ForgetCursor::Nodes { .. });
            if missing.is_some()
                || is_for_nodes
                || end <= self.call.service.system.clock.monotonic()
            {
                let missing = Vec::from_iter(missing);
                return Ok(ForgetProgress {
                    next: Some(cursor),
                    step,
                    missing,
                    ..ForgetProgress::default()
                });
            }
        }
    }

    fn ensure_upgraded(&self) -> Result<(), ServiceError> {
        if self.call.do_all_nodes_support(Feature::Forgetting) {
            return Ok(());
        }
        Err(ControlError::Busy { what: "the upgrade of the nodes".to_owned() }.into())
    }

    /// The events are discarded before the delete too, so that no consumer gets those that have waited.
    async fn remove_object(&self, id: &ObjectId) -> Result<ForgetCursor, ServiceError> {
        self.record_erasure().await?;
        self.replicate_moves(id).await?;
        let rule = self.with_catalog(|it| it.history_of(id).cloned()).await?;
        let subject = Subject::new(id, rule.as_deref(), self.call.service.system.clock.wall()).ok();
        let flushed_rule = rule.filter(|_| subject.is_some()).map(|rule| rule.created);
        self.discard_logs(id, flushed_rule).await?;
        self.delete(id).await?;
        self.discard_logs(id, flushed_rule).await?;
        // A flush in flight then meets the markers of these segments (history rule 5).
        if let Some(subject) = subject {
            self.job_runner().run(&mut Update::flush(subject)).await?;
        }
        Ok(ForgetCursor::Segments { after: None })
    }

    async fn discard_logs(
        &self,
        id: &ObjectId,
        except_rule: Option<Version>,
    ) -> Result<(), ServiceError> {
        for step in self.run_step(id, TriggerStep::Read).await?.discarding_steps(except_rule) {
            self.run_step(id, step).await?;
        }
        Ok(())
    }

    /// Erases a page of the segments. Those of a deleted rule get no flush, and so are deleted.
    async fn erase_segments(
        &self,
        forgotten: &Forgotten,
        after: Option<&ObjectId>,
    ) -> Result<ForgetCursor, ServiceError> {
        let clock = &self.call.service.system.clock;
        let end = self.call.scan_end();
        let after = after.map(ObjectId::as_str);
        for prefix in &forgotten.segment_prefixes {
            let own_after = after.filter(|after| after.starts_with(prefix));
            if own_after.is_none() && after > Some(prefix) {
                continue;
            }
            let page =
                self.call.list_prefix(&ListingScope::Network, prefix, own_after, PAGE_LEN).await?;
            let ids = Vec::from_iter(
                page.items.into_iter().map(|it| it.id).filter(|id| forgotten.includes(id)),
            );
            for ids in ids.chunks(IN_FLIGHT_MAX) {
                try_join_all(Vec::from_iter(ids.iter().map(|id| self.erase_segment(id)))).await?;
                if end <= clock.monotonic() {
                    return Ok(ForgetCursor::Segments { after: ids.last().cloned() });
                }
            }
            if page.next.is_some() {
                return Ok(ForgetCursor::Segments { after: page.next });
            }
        }
        Ok(ForgetCursor::Nodes { ticket: self.call.service.system.entropy.next_u64() })
    }

    async fn erase_segment(&self, id: &ObjectId) -> Result<(), ServiceError> {
        let now = self.call.service.system.clock.wall();
        match self.with_catalog(|it| Update::clear(it, id, now)).await? {
            Some(mut job) => self.job_runner().run(&mut job).await.map(drop),
            None => self.delete(id).await,
        }
    }

    async fn await_nodes(
        &mut self,
        id: &ObjectId,
        ticket: u64,
        rewrites: bool,
    ) -> Result<ForgetProgress, ServiceError> {
        let steps = [CompactionStep::Forget(id.clone()), CompactionStep::Replication];
        let steps =
            Vec::from_iter(steps.into_iter().chain(rewrites.then_some(CompactionStep::Rewrite)));
        let report = self.call.admin().run_steps(ticket, steps).await?;
        Ok(ForgetProgress {
            next: (!report.is_step_done()).then_some(ForgetCursor::Nodes { ticket }),
            step: report.step.as_str(),
            running: report.running,
            missing: report.missing,
            failures: report.failures,
        })
    }

    async fn delete(&self, id: &ObjectId) -> Result<(), ServiceError> {
        let delete = ObjectOp::Change(Change::Delete { condition: Condition::Any });
        // It is refused only if there is no object.
        Ok(self.run_round(id, delete).await?.written().map(drop)?)
    }

    async fn run_step(&self, id: &ObjectId, step: TriggerStep) -> Result<Tracking, ServiceError> {
        match self.run_round(id, ObjectOp::Trigger(step)).await? {
            RegisterOutcome::Tracked(tracking) => Ok(tracking),
            other => Err(other.into_error().into()),
        }
    }

    async fn run_round(
        &self,
        id: &ObjectId,
        operation: ObjectOp,
    ) -> Result<RegisterOutcome, ServiceError> {
        let mut cx = self.call.cx;
        cx.trace.idempotency_key = None;
        Ok(self.call.service.writes.homes.run(self.call.from, cx, id, operation).await?.0)
    }
}

fn is_outage(error: &ServiceError) -> bool {
    matches!(error.kind(), ErrorKind::Busy | ErrorKind::Unavailable | ErrorKind::OutcomeUnknown)
}
