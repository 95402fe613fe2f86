//! What a snapshot has beyond the values: rules, visits, waiting events and the times of positions
//! (trigger rule 12).

use std::{collections::BTreeMap, sync::Arc};

use crate::{ServiceCall, ServiceError, execute::PreparedWrite};
use nomad_core::{
    access::Verb,
    group::RetrievalMode,
    home::group_message::ObjectOp,
    model::{
        change::{Change, Condition, Content, Restored, Written},
        object::{Object, ObjectId, Version},
        time::UnixMs,
    },
    order::Dependency,
    register::{RegisterOutcome, error::ReplicationError},
    trigger::{
        PAGE_EVENTS_MAX, Rule, TRIGGERS_MAX, Tracking, TriggerError, TriggerLog, TriggerRequest,
        TriggerStep,
    },
    write::{OpMode, Plan, Write},
};

/// How often a subject is read whose events change meanwhile.
const READS_MAX: usize = 8;

/// The triggers whose events the caller may have.
#[derive(Debug, Clone)]
pub struct SavedRules {
    /// Only an admin gets their webhooks.
    pub rules: Vec<Arc<Rule>>,
    /// The number of the others.
    pub hidden_count: usize,
    pub is_admin: bool,
}

/// An object and its logs, at one moment.
#[derive(Debug, Clone)]
pub struct SavedObject {
    pub object: Option<Object>,
    pub logs: Vec<TriggerLog>,
}

/// A request that saves or restores the triggers' state of objects.
pub struct BackupCall<'a> {
    pub(crate) call: &'a mut ServiceCall,
}

impl ServiceCall {
    pub fn backup(&mut self) -> BackupCall<'_> {
        BackupCall { call: self }
    }
}

impl BackupCall<'_> {
    pub async fn saved_rules(&self) -> Result<SavedRules, ServiceError> {
        self.call.service.await_group(self.call.cx).await?;
        self.call.triggers().await_rules().await?;
        let (rules, hidden): (_, Vec<_>) = self
            .call
            .triggers()
            .peers()
            .catalog
            .with(|it| it.triggers().to_vec())
            .into_iter()
            .partition(|rule| {
                self.call.authorize(|access| access.check_events(&rule.name)).is_ok()
            });
        Ok(SavedRules {
            rules,
            hidden_count: hidden.len(),
            is_admin: self.call.authorize(|access| access.check_admin()).is_ok(),
        })
    }

    /// Returns a page of the deleted subjects whose events wait, and whether more may follow.
    pub async fn deleted_subjects(
        &self,
        name: &str,
        after: Option<ObjectId>,
    ) -> Result<(Vec<ObjectId>, bool), ServiceError> {
        self.deleted_subjects_of(self.call.triggers().rule(name).await?.created, after).await
    }

    pub(crate) async fn deleted_subjects_of(
        &self,
        trigger: Version,
        after: Option<ObjectId>,
    ) -> Result<(Vec<ObjectId>, bool), ServiceError> {
        let peers = self.call.triggers().peers();
        let found = peers.gather(peers.network(), TriggerRequest::Deleted { trigger, after }).await;
        if !found.missing.is_empty() {
            return Err(TriggerError::Incomplete { missing: found.missing }.into());
        }
        let has_more = found.events.len() == PAGE_EVENTS_MAX;
        Ok((found.events.into_iter().map(|it| it.subject).collect(), has_more))
    }

    /// Reads an object after this node's earlier writes, with the logs that the caller may have.
    pub async fn saved_object(&mut self, id: &ObjectId) -> Result<SavedObject, ServiceError> {
        self.call.check(Verb::Read, id)?;
        let SavedRules { rules, .. } = self.saved_rules().await?;
        let earlier = &self.call.service.writes.earlier;
        let replicated =
            earlier.replicate(self.call.from, self.call.cx, id, Dependency::Preferred).await;
        replicated.map_err(ServiceError::Outbox)?;
        let mut before = self.logs(id, &rules).await?;
        for _ in 0..READS_MAX {
            let object = self.call.get_committed(id).await?;
            let logs = self.logs(id, &rules).await?;
            if logs == before {
                return Ok(SavedObject { object, logs });
            }
            before = logs;
        }
        // A restore adds the events that lie between the earlier logs and the later position.
        let object = self.call.get_committed(id).await?;
        Ok(SavedObject { object, logs: before })
    }

    async fn logs(
        &self,
        id: &ObjectId,
        rules: &[Arc<Rule>],
    ) -> Result<Vec<TriggerLog>, ServiceError> {
        let covering = || rules.iter().filter(|rule| rule.spec.covers(id));
        let Some(rule) = covering().next() else { return Ok(Vec::new()) };
        let mut cx = self.call.cx;
        cx.trace.idempotency_key = None;
        // It acknowledges nothing, and so only reads.
        let step = TriggerStep::Acknowledge { trigger: rule.created, keys: Vec::new() };
        match self
            .call
            .service
            .writes
            .homes
            .run(self.call.from, cx, id, ObjectOp::Trigger(step))
            .await?
            .0
        {
            RegisterOutcome::Tracked(tracking) => {
                Ok(covering().filter_map(|rule| tracking.log(rule.created).cloned()).collect())
            }
            other => Err(other.done().err().unwrap_or(ReplicationError::NotReady).into()),
        }
    }

    /// Creates an absent object. Without `content`, only the logs of a deleted one are stored.
    pub async fn restore_object(
        &mut self,
        id: &ObjectId,
        content: Option<Content>,
        position_time: Option<UnixMs>,
        logs: Vec<TriggerLog>,
    ) -> Result<Written, ServiceError> {
        self.call.set_object(id);
        self.call.allow_long_sides();
        self.call.authorize(|access| access.check_unreached(id, "restore it"))?;
        if content.is_none() || !logs.is_empty() {
            self.call.authorize(|access| access.check_admin())?;
        }
        if let Some(content) = content.clone() {
            self.call
                .prepare(id, Write::put(content, Condition::Absent), Some(OpMode::Safe))
                .await?;
        }
        self.call.service.await_group(self.call.cx).await?;
        let tracking = self.mapped(id, logs).await?.encode();
        let change = Change::Restore(Box::new(Restored { content, position_time, tracking }));
        let plan = Plan { grants: &[], mode: OpMode::Safe, is_promoted: false };
        let write = PreparedWrite { change, plan, is_creation_denied: false };
        let outcome = self.call.run_write(self.call.cx, id, write).await.swap_remove(0);
        self.call.record(&outcome);
        outcome.written()
    }

    /// Gives saved logs the triggers of their names, and this network's versions of their fences.
    async fn mapped(&self, id: &ObjectId, logs: Vec<TriggerLog>) -> Result<Tracking, ServiceError> {
        let invalid = |reason| ServiceError::from(TriggerError::invalid("triggers", reason));
        if logs.len() > TRIGGERS_MAX {
            return Err(invalid(format!("has {} items; at most {TRIGGERS_MAX}", logs.len())));
        }
        let (mut mapped, mut versions) = (Vec::new(), BTreeMap::new());
        for log in logs {
            let rule = self.call.triggers().rule(&log.name).await?;
            if !rule.spec.covers(id) {
                let Rule { name, spec, .. } = &*rule;
                return Err(invalid(format!(
                    "has {name:?}, whose subjects begin with {:?}",
                    spec.subjects
                )));
            }
            for fence in log.visited_fences().filter(|_| rule.spec.has_fences()) {
                let ((object, _), _) = self.call.fetch(fence, Some(RetrievalMode::Safe)).await?;
                versions.extend(object.map(|object| (object.id, object.version)));
            }
            let now = self.call.service.system.clock.wall();
            mapped.push(log.mapped_to(&rule, id, now, |fence| versions.get(fence).copied()));
        }
        let tracking = Tracking::from(mapped);
        match tracking.is_valid() {
            true => Ok(tracking),
            false => Err(invalid("has more events than a subject can have".to_owned())),
        }
    }
}
