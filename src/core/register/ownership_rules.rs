//! What the installed configuration allows for a register: whether this group is its home, and whether it may expire or be purged
//! (home rules 3 to 9).
//!
//! Invariant: if this group is not an object's home, only an ownership change reads or changes its register.

use super::{
    Lineage, Ownership, OwnershipPhase, StepContext, Value, awaits_resends,
    options::PlantedBugs,
    proposer::{
        operations::PendingOp,
        round::{ReadResponse, RoundTask},
    },
    state::intent::LockedObject,
};
use crate::{
    group::table::Configuration,
    model::{
        HomeEpoch,
        object::{ObjectId, Version},
    },
    trigger::Catalog,
};

#[derive(Clone, Copy)]
pub(super) struct OwnershipRules<'a> {
    /// `None` until a configuration is installed.
    configuration: Option<&'a Configuration>,
    faults: PlantedBugs,
}

impl<'a> OwnershipRules<'a> {
    pub fn new(configuration: Option<&'a Configuration>, faults: PlantedBugs) -> Self {
        Self { configuration, faults }
    }

    /// Returns the ownership recorded in the register.
    pub fn stored_ownership(value: &Value, lineage: &Lineage) -> Ownership {
        let stored = lineage.ownership().cloned().unwrap_or_else(|| Ownership::implicit(value));
        // A drain of release 6dc80ac9 has stored this top. The floor after a cancelled drain covers what it has refused.
        if stored.top == HomeEpoch::LAST {
            Ownership { top: stored.epoch, ..stored }
        } else {
            stored
        }
    }

    pub fn is_draining(&self) -> bool {
        self.configuration.is_some_and(Configuration::is_draining)
    }

    /// Returns the ownership that applies. For an absent value it includes the home floor, because
    /// the register may have been purged (home rule 9).
    ///
    /// A home epoch is finally used up only once that is written: a create that a minority accepted
    /// before the floor rose can still be found and decided by another round. So an ownership
    /// change writes what it reports.
    pub fn effective_ownership(&self, (value, lineage): (&Value, &Lineage)) -> Ownership {
        let mut ownership = Self::stored_ownership(value, lineage);
        if *value == Value::Absent && !self.faults.get().no_home_floor {
            ownership.top = ownership.top.max(self.home_floor());
        }
        ownership
    }

    fn home_floor(&self) -> HomeEpoch {
        self.configuration.map_or(HomeEpoch::NONE, Configuration::home_floor)
    }

    /// Returns the ownership if this group is not the object's home and cannot become it under
    /// `create_epoch`. A standalone group needs no home epoch to become the home.
    pub fn ownership_if_not_home(
        &self,
        id: &ObjectId,
        (value, lineage): (&Value, &Lineage),
        create_epoch: Option<HomeEpoch>,
    ) -> Option<Ownership> {
        // Hidden objects never leave their group.
        let is_federated =
            !id.is_hidden() && self.configuration.is_some_and(Configuration::is_federated);
        let is_here = match lineage.ownership() {
            None => *value != Value::Absent || !is_federated,
            Some(ownership) if self.faults.get().sealed_serves => {
                ownership.is_home(value) || matches!(ownership.phase, OwnershipPhase::Sealed { .. })
            }
            Some(ownership) => ownership.is_home(value),
        };
        if is_here {
            return None;
        }
        let ownership = self.effective_ownership((value, lineage));
        let is_created = create_epoch.is_some_and(|epoch| ownership.can_become_home(value, epoch));
        (!is_created).then_some(ownership)
    }

    /// Returns the home epoch under which an operation may create its object here.
    pub fn create_epoch(&self, operation: Option<&PendingOp>) -> Option<HomeEpoch> {
        operation?.create_epoch.filter(|_| !self.has_void_grant(operation) && !self.is_draining())
    }

    /// Returns whether an operation's claim was granted by a table below the table floor (network
    /// rule 6).
    pub fn has_void_grant(&self, operation: Option<&PendingOp>) -> bool {
        let grant = operation.and_then(|pending| pending.grant);
        let floor = self.configuration.and_then(|it| it.table_floor);
        grant.is_some_and(|grant| !floor.is_some_and(|floor| grant.includes(floor)))
    }

    /// Returns the ownership after a create; `None` = the object already existed, or no home epoch
    /// was needed.
    pub fn ownership_on_create(
        &self,
        (found, lineage): (&Value, &Lineage),
        create_epoch: Option<HomeEpoch>,
    ) -> Option<Ownership> {
        let epoch = create_epoch.filter(|_| *found == Value::Absent)?;
        Some(self.effective_ownership((found, lineage)).as_home(epoch))
    }

    /// Returns the response that reads get for a register.
    pub fn read_response(
        &self,
        id: &ObjectId,
        (value, lineage): (&Value, &Lineage),
    ) -> ReadResponse {
        match (self.ownership_if_not_home(id, (value, lineage), None), lineage.intent().cloned()) {
            (Some(ownership), _) => ReadResponse::NotHome(ownership),
            (None, Some(intent)) => {
                ReadResponse::Locked(Box::new(LockedObject { value: value.clone(), intent }))
            }
            (None, None) => ReadResponse::Here(value.clone()),
        }
    }

    /// Returns whether a register without an object may be purged: no other group still needs its
    /// state, and the home floor covers all home epochs that it has refused (home rule 9).
    fn may_purge(&self, lineage: &Lineage) -> bool {
        let forgets_all = self.faults.get().forgets_homes;
        let ownership = lineage.ownership().filter(|_| !forgets_all);
        ownership.is_none_or(|ownership| {
            ownership.gc_floor().is_some_and(|least| least <= self.home_floor())
        })
    }

    /// Returns whether this group may let a register's object expire.
    pub fn may_expire(&self, id: &ObjectId, (value, lineage): (&Value, &Lineage)) -> bool {
        (lineage.intent().is_none() || self.faults.get().transactions.locked_object_expires)
            && self.ownership_if_not_home(id, (value, lineage), None).is_none()
    }

    /// Returns whether a purge task must be skipped: it found another value, or a register that has
    /// to stay.
    pub fn is_purge_skipped(
        &self,
        step: StepContext<'_>,
        task: &RoundTask,
        (found, lineage): (&Value, &Lineage),
    ) -> bool {
        let RoundTask::PurgeTombstone(version) = task else { return false };
        let is_it = match found {
            Value::Tombstone(tombstone) => {
                tombstone.version == *version
                    && !awaits_resends(lineage.last_recorded_at(*version), *step.now)
            }
            Value::Absent => *version == Version::default(),
            Value::Live(_) | Value::Unrecoverable(_) | Value::Damaged(_) => false,
        };
        !is_it
            || !self.may_purge(lineage)
            || lineage.intent().is_some()
            || self.has_events(step, lineage)
    }

    /// Returns whether a tombstone must stay for its events (trigger rule 6).
    fn has_events(&self, step: StepContext<'_>, lineage: &Lineage) -> bool {
        let tracking = lineage.tracking();
        !self.faults.get().triggers.purges_events
            && step.env.catalog().unwrap_or(&Catalog::default()).has_events(tracking)
    }
}
