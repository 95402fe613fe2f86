//! The client API for moves.

use bytes::Bytes;

use crate::{Node, Transaction, WriteReceipt, client_api::end};
use nomad_core::{
    model::{
        change::{WriteRefusal, Written},
        moves::Report,
        object::{ObjectId, Version},
        position::Spot,
        time::UnixMs,
    },
    write::{ExpiryChange, OpMode, Write},
};
use nomad_service::{DurabilityGuarantee, Outcome, ServiceError, WriteOptions};

/// A move of an object, for [`Node::apply_move`].
#[derive(Debug, Clone)]
#[must_use = "a move does nothing until it is passed to Node::apply_move"]
pub struct Move {
    report: Report,
    patch: Option<Bytes>,
    is_upsert: bool,
}

/// A report without a position, for [`Node::heartbeat`].
#[derive(Debug, Clone, Default)]
#[must_use = "a heartbeat does nothing until it is passed to Node::heartbeat"]
pub struct Heartbeat {
    recorded_at: Option<UnixMs>,
    patch: Option<Bytes>,
    is_upsert: bool,
}

impl Heartbeat {
    /// Sets when a device has made the report. The heartbeat is late if the object has a newer position or heartbeat.
    pub fn recorded_at(self, at: UnixMs) -> Self {
        Self { recorded_at: Some(at), ..self }
    }

    /// Applies a JSON merge patch (RFC 7396) to the value.
    pub fn patch(self, patch: impl Into<Bytes>) -> Self {
        Self { patch: Some(patch.into()), ..self }
    }

    /// Creates the object if it is absent.
    pub fn upsert(self) -> Self {
        Self { is_upsert: true, ..self }
    }
}

/// The result of a [`Move`] or a [`Heartbeat`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct MoveReceipt {
    /// The version of the object's position.
    pub version: Version,
    /// Whether the move has created the object.
    pub created: bool,
    /// Whether nothing has changed, because the position is newer than the move's recorded time.
    pub is_late: bool,
    /// The durability of the move.
    pub assurance: DurabilityGuarantee,
    /// The number of replicas that the object has in its home group.
    pub replicas: u32,
}

impl Move {
    /// Creates a move to a position.
    pub fn to(spot: Spot) -> Self {
        Self { report: Report::now(spot), patch: None, is_upsert: false }
    }

    /// Sets when a device has recorded the position. The move is late if the object has a newer one.
    pub fn recorded_at(mut self, at: UnixMs) -> Self {
        self.report.recorded_at = Some(at);
        self
    }

    /// Applies a JSON merge patch (RFC 7396) together with the position. That makes the move safe.
    pub fn patch(self, patch: impl Into<Bytes>) -> Self {
        Self { patch: Some(patch.into()), ..self }
    }

    /// Creates the object if it is absent, with an empty value. The create is always safe.
    pub fn upsert(self) -> Self {
        Self { is_upsert: true, ..self }
    }

    fn into_write(self, expiry: ExpiryChange) -> Write {
        Write::move_to(Some(self.report), self.patch, expiry, self.is_upsert)
    }
}

impl Transaction {
    /// Moves an object. Unlike a single move, this gives the object a new version, and takes no recorded time.
    pub fn apply_move(self, id: &str, moved: Move) -> Self {
        self.push(id, moved.into_write(ExpiryChange::Keep).into())
    }
}

impl MoveReceipt {
    fn of((written, receipt): (Written, WriteReceipt)) -> Self {
        let WriteReceipt { version, created, assurance, replicas } = receipt;
        let (version, is_late) = (version.unwrap_or_default(), written.is_late());
        Self { version, created, is_late, assurance, replicas }
    }
}

fn expiry(options: &WriteOptions) -> ExpiryChange {
    options.expires_at.map_or(ExpiryChange::Keep, ExpiryChange::Set)
}

/// Of a move's options, only the mode, the expiry and the timeout apply. Without an expiry there, the object
/// retains its own.
impl Node {
    /// Moves an object; `None` removes its position. The receipt holds the version of the position.
    /// The value's version is unchanged, unless the options have an expiry: setting that is a safe
    /// write of the same value.
    ///
    /// # Errors
    /// [`ErrorKind::Missing`](nomad_service::ErrorKind::Missing) if the object does not exist. See
    /// [`ServiceError`] for the others.
    pub async fn move_to(
        &self,
        id: &str,
        spot: Option<Spot>,
        options: WriteOptions,
    ) -> Result<WriteReceipt, ServiceError> {
        let write = Write::move_to(spot.map(Report::now), None, expiry(&options), false);
        Ok(self.write("move", id, write, &options).await?.1)
    }

    /// Moves an object, or creates it there with an empty value. The create is always safe.
    ///
    /// # Errors
    /// The same as for [`move_to`](Self::move_to), but the object is never missing.
    pub async fn move_or_create(
        &self,
        id: &str,
        spot: Spot,
        options: WriteOptions,
    ) -> Result<WriteReceipt, ServiceError> {
        let write = Move::to(spot).upsert().into_write(expiry(&options));
        Ok(self.write("move", id, write, &options).await?.1)
    }

    /// Applies a move. Its position, its patch and the expiry in `options` take effect together, or not at all.
    ///
    /// ```no_run
    /// # use nomad_core::model::{position::{Position, Spot}, time::UnixMs};
    /// # use nomad_node::{Move, Node};
    /// # use nomad_service::WriteOptions;
    /// # async fn example(node: Node) -> Result<(), nomad_service::ServiceError> {
    /// let report = Move::to(Spot::of(Position { x: 4.0, y: 2.5 }))
    ///     .recorded_at(UnixMs(1_790_000_000_000))
    ///     .patch(r#"{"speed":52}"#)
    ///     .upsert();
    /// let receipt = node.apply_move("van:7", report, WriteOptions::default()).await?;
    /// println!("late: {}", receipt.is_late);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`move_to`](Self::move_to) and [`patch`](Self::patch).
    pub async fn apply_move(
        &self,
        id: &str,
        moved: Move,
        options: WriteOptions,
    ) -> Result<MoveReceipt, ServiceError> {
        self.write("move", id, moved.into_write(expiry(&options)), &options)
            .await
            .map(MoveReceipt::of)
    }

    /// Reports that an object's device is alive, which ends or postpones its silence. The position, the visits and the history stay.
    /// It is always a safe write.
    ///
    /// # Errors
    /// As for [`apply_move`](Self::apply_move).
    pub async fn heartbeat(
        &self,
        id: &str,
        heartbeat: Heartbeat,
        options: WriteOptions,
    ) -> Result<MoveReceipt, ServiceError> {
        let Heartbeat { recorded_at, patch, is_upsert } = heartbeat;
        let write = Write::heartbeat(recorded_at, patch, expiry(&options), is_upsert);
        self.write("heartbeat", id, write, &options).await.map(MoveReceipt::of)
    }

    /// Like [`apply_move`](Self::apply_move) for many moves, with one result for each. Adjacent moves of an
    /// object that have a recorded time are applied in the order of those times, and share their rounds.
    pub async fn apply_moves(
        &self,
        moves: Vec<(ObjectId, Move)>,
        options: WriteOptions,
    ) -> Result<Vec<Result<MoveReceipt, ServiceError>>, ServiceError> {
        let item = |(id, moved): (_, Move)| (id, moved.into_write(expiry(&options)).into());
        let (mut call, items) =
            (self.begin("move", options.timeout), moves.into_iter().map(item).collect());
        let outcomes = call.execute_all(items, options.mode.map(Into::into)).await;
        let receipt = |outcome| WriteReceipt::of(outcome).map(MoveReceipt::of);
        end(call, outcomes.map(|outcomes| outcomes.into_iter().map(receipt).collect()))
    }

    /// Moves an object in mode `live`, and returns the version of the position. The move is in this
    /// node's memory, and is persisted within `spatial.persistEvery`.
    ///
    /// # Errors
    /// [`ErrorKind::Missing`](nomad_service::ErrorKind::Missing) if the object does not exist. See
    /// [`ServiceError`] for the others.
    pub async fn move_live(&self, id: &str, spot: Spot) -> Result<Version, ServiceError> {
        let mut results = self.move_live_batch(vec![(ObjectId::parse(id)?, spot)]).await?;
        results.pop().unwrap_or(Err(WriteRefusal::Missing.into()))
    }

    /// Like [`move_live`](Self::move_live) for many objects, with one result per move.
    ///
    /// # Errors
    /// Fails as a whole if the node cannot take live moves now.
    pub async fn move_live_batch(
        &self,
        moves: Vec<(ObjectId, Spot)>,
    ) -> Result<Vec<Result<Version, ServiceError>>, ServiceError> {
        let mut call = self.begin("move", None);
        let item = |(id, spot)| (id, Move::to(spot).into_write(ExpiryChange::Keep).into());
        let outcomes =
            call.execute_all(moves.into_iter().map(item).collect(), Some(OpMode::Live)).await;
        let version = |it: Outcome| Ok(it.written()?.version().unwrap_or_default());
        let results = outcomes.map(|outcomes| outcomes.into_iter().map(version).collect());
        end(call, results)
    }
}
