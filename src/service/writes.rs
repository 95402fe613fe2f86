//! Writes objects of the group: safe ones by a quorum of their replicas, fast ones into this node's outbox, from where they
//! reach the replicas by themselves.

use std::sync::Arc;

use super::{
    HomePath, ReadPath, ServiceError, Source, Whence,
    named_writes::{NamedWriteState, NamedWrites},
};
use nomad_actors::{
    Address, Context, group_view::GroupView, outbox::OutboxMsg, repair_sweeper::RepairGauge,
    settler::MoveHome,
};
use nomad_core::{
    group::{
        StorageMode,
        replication::{self, NotDone},
    },
    home::request::HomeOrder,
    model::{
        change::{Change, Condition, WriteRefusal, Written},
        object::ObjectId,
    },
    register::Value,
};
use nomad_ports::{ObjectStore, object_store::StoreError};

/// What a write did, or why it did nothing; and where, if there are several groups.
pub type WriteEnd = (Result<Written, WriteRefusal>, Option<Whence>);

/// The way to write objects of the group. Cheap to clone.
#[derive(Clone)]
pub struct WritePath {
    /// What this node keeps.
    pub(super) store: Arc<dyn ObjectStore>,
    /// The node and its group.
    pub(super) view: GroupView,
    /// The way to the registers, wherever they are.
    pub(super) homes: HomePath,
    /// Who keeps fast writes.
    pub(super) outbox: Address<OutboxMsg>,
    /// How to see what is there.
    pub(super) reads: ReadPath,
    /// Whether this node's replicas have what the others have.
    pub(super) repair: Arc<RepairGauge>,
    /// The writes that clients gave a name.
    pub(super) named: NamedWrites,
}

impl WritePath {
    /// Returns how objects are taken to other groups.
    pub fn mover(&self) -> MoveHome {
        self.homes.mover()
    }

    /// Writes an object. The inner error is a refusal that left everything as it was.
    ///
    /// # Errors
    /// When it is not done, or not known to be.
    pub async fn write(
        &self,
        from: &Arc<str>,
        cx: Context,
        id: &ObjectId,
        change: Change,
        mode: StorageMode,
    ) -> Result<WriteEnd, ServiceError> {
        let health = self.store.health();
        let refusal =
            if change.is_delete() { health.refusal_of_deletions() } else { health.refusal() };
        if let Some(reason) = refusal {
            return Err(StoreError::ReadOnly { reason: reason.to_owned() }.into());
        }
        // Alone, this node is every quorum there is: one fsync either way.
        let is_alone = {
            let view = self.view.load();
            view.is_alone() && !view.is_open()
        };
        if mode == StorageMode::Safe || is_alone {
            return self.write_safe(from, cx, id, change).await;
        }
        // Boxed: it is some kilobytes, which every future around it would copy.
        Box::pin(self.write_fast(from, cx, id, change)).await
    }

    async fn write_safe(
        &self,
        from: &Arc<str>,
        cx: Context,
        id: &ObjectId,
        change: Change,
    ) -> Result<WriteEnd, ServiceError> {
        let (ended, whence) = self.homes.run(from, cx, id, HomeOrder::Change(change)).await?;
        Ok((ended.written()?, whence))
    }

    async fn write_fast(
        &self,
        from: &Arc<str>,
        cx: Context,
        id: &ObjectId,
        change: Change,
    ) -> Result<WriteEnd, ServiceError> {
        let turn = match cx.trace.name.map(|name| self.named.begin(name)) {
            Some(NamedWriteState::Done(written)) => return Ok((Ok(written), None)),
            Some(NamedWriteState::Running) => return Err(NotDone::Running.into()),
            Some(NamedWriteState::First(turn)) => Some(turn),
            None => None,
        };
        let seen = match self.see(from, cx, id, &change).await {
            // This node's copy does not read back: a round knows what the others have, and mends it.
            Err(ServiceError::Store(StoreError::Damaged { .. })) => {
                return Box::pin(self.write_safe(from, cx, id, change)).await;
            }
            seen => seen?,
        };
        let (seen_version, is_move) = (seen.version(), change.is_move());
        let make = |reply| OutboxMsg::Put { id: id.clone(), change, seen, reply };
        let ended = self.outbox.ask(from, cx, make).await??;
        if let Ok(written) = &ended
            && !is_move
        {
            self.reads.note_own(id, *written, seen_version);
        }
        if let (Some(turn), Ok(written)) = (turn, &ended) {
            turn.done(*written);
        }
        // It is on this disk; where it goes from here is found out later.
        let is_open = self.view.load().is_open();
        Ok((ended, is_open.then_some(Whence::of(None, Source::Local))))
    }

    /// Looks up what a fast write is decided by.
    async fn see(
        &self,
        from: &Arc<str>,
        cx: Context,
        id: &ObjectId,
        change: &Change,
    ) -> Result<Value, ServiceError> {
        let is_certain = match change {
            Change::Write { condition: Condition::Any, .. } => false,
            // A replica that is known to lack nothing knows by itself whether an object is there.
            Change::Write { condition: Condition::Absent, .. } => !self.repair.read().is_current,
            _ => true,
        };
        // Whoever moves an object again and again need not look for it each time.
        if change.is_move()
            && let Some(object) = self.homes.far.there(id)
        {
            return Ok(Value::Live(object));
        }
        let seen = self.reads.seen_from_here(from, cx, id, is_certain).await;
        let needs_one = change.check(None).is_err();
        match seen {
            // Fast writes go on when none of the replicas can be seen: what would create the object here is kept as the
            // newest of it. What needs one to be there cannot be decided.
            Err(ServiceError::NotDone(NotDone::NoReplica { .. }) | ServiceError::Home(_))
                if !needs_one =>
            {
                Ok(Value::Absent)
            }
            Ok(seen) if needs_one && seen.object().is_none() => {
                Box::pin(self.make_sure(from, cx, id, seen)).await
            }
            seen => seen,
        }
    }

    /// Asks the home of an object of which nothing was found but that it has gone, if at all: in a network of several groups that can be wrong
    /// while it changes its home, or nodes their groups.
    async fn make_sure(
        &self,
        from: &Arc<str>,
        cx: Context,
        id: &ObjectId,
        seen: Value,
    ) -> Result<Value, ServiceError> {
        let is_open = {
            let view = self.view.load();
            replication::serves(&view)?;
            view.is_open()
        };
        if !is_open || id.is_hidden() {
            return Ok(seen);
        }
        match self.homes.run(from, cx, id, HomeOrder::Read).await {
            Ok((ended, _)) => Ok(ended.read()?.map_or(seen, Value::Live)),
            // Somebody knows that it was deleted.
            Err(_) if seen != Value::Absent => Ok(seen),
            Err(error) => Err(error),
        }
    }
}
