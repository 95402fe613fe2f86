//! Transfers to another group and back (home rules 3 to 9). The other group and the object's
//! holders are modelled as atomic: a home epoch is granted whenever the holders would grant it.
//! Client operations in both groups form one history, which exposes anything that a register
//! forgets or wrongly applies.
//!
//! Ownership changes are lost, retried, and duplicated much later.

use std::collections::BTreeMap;

use rand::{RngExt as _, SeedableRng, rngs::SmallRng};

use super::{MS, Plan, PlantedBugs, S, World, clients, host::PendingRequest, object};
use crate::{
    group::table::TableCommand,
    home::{HomeEpoch, OwnershipChange, OwnershipPhase, OwnershipState, TransferReceipt},
    model::{
        hlc::{HybridClock, Skew},
        object::{Object, ObjectId},
        time::UnixMs,
    },
    register::{IdempotencyRecord, RegisterOp, RegisterOutcome, Tombstone, Value},
    sim::linearizability::Action,
};

const OTHER: &str = "group-y";
/// Maximum number of operations in an object's history.
const OPERATIONS_MAX: usize = 60;

/// State of the transfers in a run.
pub struct Transfers {
    rng: SmallRng,
    /// Issues home epochs, and the other group's versions.
    clock: HybridClock,
    objects: BTreeMap<ObjectId, Transfer>,
    /// Every ownership change ever issued.
    issued: Vec<(ObjectId, OwnershipChange)>,
    /// The first epoch under which each object may have been created.
    first_grants: BTreeMap<ObjectId, HomeEpoch>,
    pub completed: u64,
}

#[derive(Default)]
struct Transfer {
    location: Location,
    /// The ownership change in progress. It is retried until its outcome is known.
    step: Option<OwnershipChange>,
    /// The highest home epoch that the register has ever reported.
    top: HomeEpoch,
}

#[derive(Clone, Default)]
enum Location {
    /// In the simulated group, or nowhere.
    #[default]
    Here,
    /// Between the two groups.
    Sealed(HomeEpoch, Value, Vec<IdempotencyRecord>),
    /// In the other group.
    Remote(Value, Vec<IdempotencyRecord>),
}

impl World {
    /// Creates a run with transfers. It has no fast writes, which reach their home through the same
    /// steps.
    pub fn with_transfers(seed: u64, bugs: PlantedBugs) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let plan = Plan::draw(&mut rng, seed, bugs);
        let mut world = Self::with_plan(rng, plan, bugs);
        world.table.chain.iter_mut().for_each(|first| first.federated = Some(HomeEpoch::NONE));
        let clock = HybridClock::new(77, None);
        let rng = SmallRng::seed_from_u64(seed.wrapping_mul(37) ^ 0x6a6f);
        let (objects, issued) = (BTreeMap::new(), Vec::new());
        world.transfers = Some(Transfers {
            rng,
            clock,
            objects,
            issued,
            first_grants: BTreeMap::new(),
            completed: 0,
        });
        world
    }

    /// Lets a change create its object, if no other group can have it.
    pub fn with_create_epoch(&mut self, id: &ObjectId, operation: RegisterOp) -> RegisterOp {
        let is_here = |transfer: &Transfer| {
            matches!(transfer.location, Location::Here) && transfer.step.is_none()
        };
        // A seal that has found nothing may arrive again, after a create. A later epoch would then outrank the transfer, which
        // the directory rules out: it would deny one of the two claims (home rule 5).
        let may_be_sealed = |transfers: &Transfers, transfer: &Transfer| {
            transfers.issued.iter().any(|(of, step)| {
                of == id
                    && matches!(step, OwnershipChange::Seal { next, .. }
                        if *next > transfer.top && transfers.first_grants.get(id).is_some_and(|grant| grant < next))
            })
        };
        let is_granted = self.transfers.as_ref().is_some_and(|transfers| {
            transfers.objects.get(id).is_none_or(|it| is_here(it) && !may_be_sealed(transfers, it))
        });
        if !is_granted || !matches!(operation, RegisterOp::Change(_)) {
            return operation;
        }
        let epoch = self.next_home_epoch();
        let transfers = self.transfers.as_mut().unwrap();
        transfers.first_grants.entry(id.clone()).or_insert(epoch);
        RegisterOp::Create { epoch, operation: Box::new(operation) }
    }

    fn true_wall(&self) -> UnixMs {
        UnixMs((Self::START_MS + self.later_ms + (self.now / MS) as i64) as u64)
    }

    /// Returns a home epoch above all earlier ones.
    fn next_home_epoch(&mut self) -> HomeEpoch {
        let wall = self.true_wall();
        HomeEpoch(self.transfers.as_mut().unwrap().clock.tick(wall))
    }

    /// Injects a cross-group event, if the run has transfers.
    pub fn inject_transfer(&mut self) {
        let Some(transfers) = &mut self.transfers else { return };
        let (kind, n) =
            (transfers.rng.random_range(0..40), transfers.rng.random_range(0..clients::SAFE));
        let id = object('s', n);
        match kind {
            0 => {
                let floor = self.next_home_epoch();
                self.propose(&TableCommand::Federate { floor });
            }
            1..4 if !transfers.issued.is_empty() => {
                // A late duplicate of an old ownership change.
                let last = transfers.issued.len();
                let (id, step) = transfers.issued[transfers.rng.random_range(0..last)].clone();
                if let Some(n) = self.random_running_node() {
                    self.begin(
                        n,
                        &id,
                        RegisterOp::ChangeOwnership(step),
                        2 * S,
                        PendingRequest::Other,
                    );
                }
            }
            4..20 => self.advance_transfer(&id, false),
            _ => {}
        }
    }

    /// Advances an object's transfer by one step.
    fn advance_transfer(&mut self, id: &ObjectId, is_homeward: bool) {
        if self.oracle.broken.contains(id) {
            return;
        }
        let epoch = self.next_home_epoch();
        let at = self.true_wall();
        let transfers = self.transfers.as_mut().unwrap();
        let drawn = transfers.rng.random_range(0..10);
        let transfer = transfers.objects.entry(id.clone()).or_default();
        if transfer.step.is_none() {
            let step = match transfer.location.clone() {
                // Only queries the ownership state.
                Location::Here if is_homeward => OwnershipChange::Refuse { epoch: HomeEpoch::NONE },
                Location::Here if drawn < 2 => OwnershipChange::Refuse { epoch },
                Location::Here => OwnershipChange::Seal { to: OTHER.into(), next: epoch, at },
                Location::Sealed(of, value, idempotency_records) if drawn < 6 && !is_homeward => {
                    transfer.location = Location::Remote(value, idempotency_records);
                    OwnershipChange::Leave { of, to: OTHER.into(), next: of }
                }
                Location::Sealed(of, ..) => OwnershipChange::Unseal { of, epoch },
                Location::Remote(..) if drawn < 7 && !is_homeward => return self.serve_remote(id),
                Location::Remote(Value::Absent, _) => {
                    transfer.location = Location::Here;
                    return;
                }
                Location::Remote(value, idempotency_records) => OwnershipChange::Arrive {
                    writes: Box::default(),
                    tracking: Default::default(),
                    version_vector: Default::default(),
                    from: OTHER.into(),
                    epoch,
                    value,
                    idempotency_records,
                },
            };
            transfer.step = Some(step);
        }
        let (Some(step), least) = (transfer.step.clone(), transfer.top) else { return };
        transfers.issued.push((id.clone(), step.clone()));
        let member = if is_homeward {
            self.member_indices().first().copied()
        } else {
            self.random_running_node()
        };
        let Some(n) = member else { return };
        let wait = if is_homeward { 100 * S } else { 300 * MS };
        let purpose = PendingRequest::ChangeOwnership(id.clone(), step.clone(), (self.now, least));
        self.begin(n, id, RegisterOp::ChangeOwnership(step), wait, purpose);
    }

    /// Runs a client operation in the other group.
    fn serve_remote(&mut self, id: &ObjectId) {
        let done = self.oracle.histories.get(id).map_or(0, |held| held.operations.len());
        if done >= OPERATIONS_MAX {
            return;
        }
        let (now, walls, wall) = (self.now, self.wall_bounds(), self.true_wall());
        let token = self.oracle.token();
        let transfers = self.transfers.as_mut().unwrap();
        let Some(Transfer { location: Location::Remote(value, _), .. }) =
            transfers.objects.get_mut(id)
        else {
            return;
        };
        let is_live = value.object().is_some();
        let version = transfers.clock.tick_above(wall, value.version(), Skew::default());
        let condition = crate::sim::linearizability::Condition::Any;
        let (action, ended) = match transfers.rng.random_range(0..3) {
            0 => (Action::Read, RegisterOutcome::Read(value.object().cloned())),
            1 if is_live => {
                *value = Value::Tombstone(Tombstone { version });
                let ended = RegisterOutcome::Written { version: None, created: false };
                (Action::Delete { condition }, ended)
            }
            _ => {
                let object = Object::plain(
                    id.clone(),
                    token.to_le_bytes().to_vec().into(),
                    version,
                    wall.secs(),
                );
                *value = Value::Live(object.with_checksum());
                let ended = RegisterOutcome::Written { version: Some(version), created: !is_live };
                (Action::Write { token, condition }, ended)
            }
        };
        let index = self.oracle.on_invoked(id, 99, action, now, walls);
        self.oracle.on_completed(id, index, now, walls, &ended);
    }

    /// Handles the outcome of an ownership change.
    pub fn on_ownership_changed(
        &mut self,
        id: &ObjectId,
        step: &OwnershipChange,
        (began, least): (u64, HomeEpoch),
        ended: RegisterOutcome,
    ) {
        let RegisterOutcome::Ownership(state) = ended else { return };
        if self.oracle.broken.contains(id) {
            return;
        }
        let OwnershipState { value, ownership, idempotency_records, .. } = *state;
        assert!(ownership.top >= least, "{id} has forgotten {least:?}: {ownership:?}");
        let is_home = ownership.is_home(&value);
        let transfers = self.transfers.as_mut().unwrap();
        let Some(transfer) = transfers.objects.get_mut(id) else { return };
        transfer.top = transfer.top.max(ownership.top);
        if transfer.step.as_ref() != Some(step) {
            return;
        }
        transfer.step = None;
        if let (Location::Here, OwnershipPhase::Sealed { next, .. }) =
            (&transfer.location, &ownership.phase)
        {
            // Possibly sealed by an attempt that appeared to fail. Any operation that finds a
            // sealed register continues the transfer.
            transfer.location = Location::Sealed(*next, value.clone(), idempotency_records);
            return self.record_sealed_read(id, began, &value);
        }
        match step {
            OwnershipChange::Leave { next, .. } => {
                // An earlier duplicate may have left a record, which has been purged since.
                let is_purged = value == Value::Absent
                    && ownership.top >= *next
                    && self.oracle.purges.contains_key(id);
                assert!(
                    is_purged || matches!(ownership.phase, OwnershipPhase::Transferred { .. }),
                    "{id}: {ownership:?}"
                );
                transfers.completed += 1;
            }
            OwnershipChange::Unseal { epoch, .. } => {
                // An earlier duplicate may have unsealed it, and the tombstone may have been purged
                // since.
                let is_removed = value == Value::Absent
                    && ownership.top >= *epoch
                    && self.oracle.purges.contains_key(id);
                assert!(is_removed || is_home && ownership.epoch == *epoch, "{id}: {ownership:?}");
                transfer.location = Location::Here;
            }
            OwnershipChange::Arrive { epoch, from, .. } if is_home && ownership.epoch == *epoch => {
                transfer.location = Location::Here;
                let receipt = TransferReceipt { from: from.clone(), epoch: *epoch };
                transfer.step = Some(OwnershipChange::Release { receipt });
            }
            OwnershipChange::Arrive { epoch, .. } => {
                assert!(!is_home && ownership.top >= *epoch, "{id}: {ownership:?}");
            }
            OwnershipChange::Refuse { epoch } if !is_home && *epoch > HomeEpoch::NONE => {
                assert!(ownership.top >= *epoch, "{id}: {ownership:?}");
                transfer.location = Location::Remote(Value::Absent, Vec::new());
            }
            OwnershipChange::Seal { .. }
            | OwnershipChange::Refuse { .. }
            | OwnershipChange::Release { .. }
            | OwnershipChange::Yield { .. }
            | OwnershipChange::Pin
            | OwnershipChange::Adopt { .. } => {}
        }
    }

    /// Records the sealed value as the result of a read.
    fn record_sealed_read(&mut self, id: &ObjectId, began: u64, value: &Value) {
        let done = self.oracle.histories.get(id).map_or(0, |held| held.operations.len());
        if done < OPERATIONS_MAX {
            let (now, walls) = (self.now, self.wall_bounds());
            let index = self.oracle.on_invoked(id, 98, Action::Read, began, walls);
            let found = RegisterOutcome::Read(value.object().cloned());
            self.oracle.on_completed(id, index, now, walls, &found);
        }
    }

    /// Brings all objects back to this group, and raises the home floor above all earlier home
    /// epochs.
    pub fn end_transfers(&mut self) {
        if self.transfers.is_none() {
            return;
        }
        // The longest paths: discover that it has left, transfer it back and confirm that; or
        // discover that it is sealed and unseal it.
        for _ in 0..6 {
            (0..clients::SAFE).for_each(|n| self.advance_transfer(&object('s', n), true));
            self.run_until_idle();
        }
        for (id, transfer) in &self.transfers.as_ref().unwrap().objects {
            let is_at_rest = matches!(transfer.location, Location::Here) && transfer.step.is_none();
            assert!(
                is_at_rest || self.oracle.broken.contains(id),
                "{id} does not return to this group"
            );
        }
        let floor = self.next_home_epoch();
        assert!(self.propose(&TableCommand::Federate { floor }));
        self.run_until_idle();
    }
}
