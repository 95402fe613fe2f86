//! The front door for programs that embed a node: what the REST and gRPC edges offer, as methods. They come in where the edges
//! do, at the room `service`, and leave the same records, under the name `embedded`.

use bytes::Bytes;

use super::Node;
use nomad_api::{backend::NodePhase, status::NodeStatus};
use nomad_core::{
    model::{
        change::{Change, Condition, Content, Written},
        object::{Object, ObjectId, Tier, Version},
        position::Spot,
    },
    read::listing::ListingPage,
    spatial::SpatialQuery,
};
use nomad_runtime::Outcome;
use nomad_service::{
    DurabilityGuarantee, ErrorKind, Frontend, ReadOptions, ServiceCall, ServiceError,
    SpatialResult, WriteOptions,
};

/// What became of a write that took effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WriteReceipt {
    /// The version that the object has now; `None` = it is there no more.
    pub version: Option<Version>,
    /// Whether there was no such object before.
    pub created: bool,
    /// Whose disks have it.
    pub assurance: DurabilityGuarantee,
}

impl Node {
    /// Waits until the node takes requests: until it is in a group. A node that finds none founds one.
    pub fn ready(&self) -> impl Future<Output = ()> + Send + use<> {
        let backend = self.backend.clone();
        async move {
            let mut views = backend.service.view.watch();
            let mut boot_acks = backend.boots.boot_acks();
            while backend.unready_reason().is_some() {
                // Both outlive their watches.
                tokio::select! {
                    _ = views.changed() => {}
                    _ = boot_acks.changed() => {}
                }
            }
        }
    }

    /// Waits until others have gone on from the state that this node has, so that it takes no part any more. See
    /// [`StartOptions::rejoin_as_new`](super::StartOptions::rejoin_as_new).
    pub fn superseded(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut phase = self.backend.phase.clone();
        async move {
            if phase.wait_for(|phase| *phase == NodePhase::Superseded).await.is_err() {
                std::future::pending().await
            }
        }
    }

    /// Returns what the node tells of itself, as `GET /nomad/v1/status` does.
    pub fn status(&self) -> NodeStatus {
        self.backend.status()
    }

    /// Creates an object. Under [`Condition::Any`] it creates or replaces.
    ///
    /// # Errors
    /// [`ErrorKind::Exists`] when there is one; else see [`ServiceError`].
    pub async fn put(
        &self,
        id: &str,
        value: impl Into<Bytes>,
        options: WriteOptions,
    ) -> Result<WriteReceipt, ServiceError> {
        self.write_value("put", id, value.into(), (Condition::Absent, options)).await
    }

    /// Replaces an object that is there. It keeps its creation time.
    ///
    /// # Errors
    /// [`ErrorKind::Missing`] when there is none, [`ErrorKind::Unmet`] when it has another version than the one named; else see
    /// [`ServiceError`].
    pub async fn update(
        &self,
        id: &str,
        value: impl Into<Bytes>,
        options: WriteOptions,
    ) -> Result<WriteReceipt, ServiceError> {
        self.write_value("update", id, value.into(), (Condition::Present, options)).await
    }

    /// Moves an object; `None` = it stands nowhere from now on. Its value and its version stay. The version of the receipt is that of
    /// its position.
    ///
    /// # Errors
    /// [`ErrorKind::Missing`] when there is no such object; else see [`ServiceError`].
    pub async fn move_to(
        &self,
        id: &str,
        spot: Option<Spot>,
        options: WriteOptions,
    ) -> Result<WriteReceipt, ServiceError> {
        self.write("move", id, Change::Move { spot, version: None }, &options).await
    }

    /// Removes an object.
    ///
    /// # Errors
    /// As [`update`](Self::update).
    pub async fn delete(
        &self,
        id: &str,
        options: WriteOptions,
    ) -> Result<WriteReceipt, ServiceError> {
        let condition = options.condition.unwrap_or(Condition::Present);
        self.write("delete", id, Change::Delete { condition }, &options).await
    }

    /// Reads an object; `None` = there is none.
    ///
    /// # Errors
    /// See [`ServiceError`].
    pub async fn get(
        &self,
        id: &str,
        options: ReadOptions,
    ) -> Result<Option<Object>, ServiceError> {
        let id = ObjectId::parse(id)?;
        let mut call = self.begin("get", options.timeout);
        let found = call.get(Tier::Group, &id, options.mode).await;
        end(call, found)
    }

    /// Lists the objects of the group whose ids start with `prefix`, in the order of their ids: at most `limit` of those behind
    /// the id `after`. The page says where the next one starts.
    ///
    /// # Errors
    /// See [`ServiceError`].
    pub async fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<ListingPage, ServiceError> {
        let mut call = self.begin("list", None);
        let page = call.list(Tier::Group, prefix, after, limit).await;
        end(call, page)
    }

    /// Finds objects by where they stand, in whichever groups they live. [`SpatialQuery::near`] and [`SpatialQuery::within`] make
    /// questions. The next page is the same question with the `next` of the answer as its `after`.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] when the point to start from is not in the world; else see [`ServiceError`].
    pub async fn find_spatial(
        &self,
        query: SpatialQuery,
        options: ReadOptions,
    ) -> Result<SpatialResult, ServiceError> {
        let kind = if query.from.is_some() { "nearby" } else { "within" };
        let mut call = self.begin(kind, options.timeout);
        let world = self.backend.service.view.load().world;
        let from = query.from.map(|from| world.position(from.x, from.y)).transpose();
        let found = match from {
            Ok(_) => call.find_spatial(query, options.mode, None).await,
            Err(error) => Err(error.into()),
        };
        end(call, found)
    }

    /// Former name of [`find_spatial`](Self::find_spatial).
    #[deprecated(since = "0.2.0", note = "renamed to `find_spatial`")]
    pub async fn find_places(
        &self,
        query: SpatialQuery,
        options: ReadOptions,
    ) -> Result<SpatialResult, ServiceError> {
        self.find_spatial(query, options).await
    }

    fn begin(&self, kind: &'static str, timeout: Option<std::time::Duration>) -> ServiceCall {
        ServiceCall::begin(&self.backend.service, Frontend::Embedded, kind, None, timeout)
    }

    async fn write_value(
        &self,
        kind: &'static str,
        id: &str,
        value: Bytes,
        (default_condition, options): (Condition, WriteOptions),
    ) -> Result<WriteReceipt, ServiceError> {
        let content = Content {
            value,
            creation_time: None,
            expires_at: options.expires_at,
            content_type: options.content_type.clone(),
            spot: options.spot.clone(),
        };
        let condition = options.condition.unwrap_or(default_condition);
        self.write(kind, id, Change::Write { content, condition }, &options).await
    }

    async fn write(
        &self,
        kind: &'static str,
        id: &str,
        change: Change,
        options: &WriteOptions,
    ) -> Result<WriteReceipt, ServiceError> {
        let id = ObjectId::parse(id)?;
        let mut call = self.begin(kind, options.timeout);
        let written = call.write(Tier::Group, &id, change, options.mode).await;
        let assurance = call.durability();
        let written = match written {
            Ok(Ok(Written::Stored { version, created })) => {
                Ok(WriteReceipt { version: Some(version), created, assurance })
            }
            Ok(Ok(Written::Removed)) => {
                Ok(WriteReceipt { version: None, created: false, assurance })
            }
            Ok(Err(refusal)) => Err(refusal.into()),
            Err(error) => Err(error),
        };
        end(call, written)
    }
}

/// Ends a request with what came out of it.
fn end<T>(mut call: ServiceCall, result: Result<T, ServiceError>) -> Result<T, ServiceError> {
    call.end(match &result {
        Ok(_) => Outcome::Done("answered"),
        Err(error) => match error.kind() {
            ErrorKind::Exists => Outcome::Refused("the id is taken"),
            ErrorKind::Missing => Outcome::Refused("there is no such object"),
            ErrorKind::Unmet => Outcome::Refused("a condition does not hold"),
            _ => Outcome::Failed(error.to_string().into()),
        },
    });
    result
}
