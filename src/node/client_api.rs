//! The client API for programs that embed a node: the operations of the REST and gRPC edges as
//! methods. They use the same `service` crate, and appear in traces as `embedded`.

use bytes::Bytes;

use super::Node;
use nomad_api::{backend::NodePhase, status::NodeStatus};
use nomad_core::{
    group::control::ControlRequest,
    model::{
        change::{Condition, Content, Written},
        object::{Object, ObjectId, Version},
    },
    read::listing::ListingPage,
    spatial::SpatialQuery,
    world::Area,
    write::Write,
};
use nomad_runtime::Outcome;
use nomad_service::{
    DurabilityGuarantee, ErrorKind, Frontend, ListingScope, ReadOptions, ServiceCall, ServiceError,
    SpatialResult, WriteOptions,
};

/// The result of a successful write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WriteReceipt {
    /// The object's new version; `None` if it was deleted.
    pub version: Option<Version>,
    /// Whether the write created the object.
    pub created: bool,
    /// The durability of the write.
    pub assurance: DurabilityGuarantee,
    /// The number of replicas that the object has in its home group, once the write is replicated.
    pub replicas: u32,
}

impl Node {
    /// Waits until the node is a group member and accepts requests. A node that finds no group
    /// founds one, unless it [waits for that permission](Self::init).
    pub fn ready(&self) -> impl Future<Output = ()> + Send + use<> {
        let backend = self.backend.clone();
        async move {
            let mut views = backend.service.view.watch();
            let mut boot_acks = backend.boots.boot_acks();
            while backend.unready_reason().is_some() {
                // Neither fails: `backend` holds both senders.
                tokio::select! {
                    _ = views.changed() => {}
                    _ = boot_acks.changed() => {}
                }
            }
        }
    }

    /// Lets this node found the first group of a network, as `nomad init` does. Where
    /// `bootstrap.requireInit` is set, call it on one node, at the network's first start only. It has no effect on a node that has a group or finds one.
    ///
    /// # Errors
    /// The node has left its group, or is stopping.
    pub async fn init(&self) -> Result<(), ServiceError> {
        self.begin("init", None).control(ControlRequest::Init).await??;
        Ok(())
    }

    /// Waits until the node is superseded: the other members know a later state of it, so it has
    /// been fenced. See [`StartOptions::rejoin_as_new`](super::StartOptions::rejoin_as_new).
    pub fn superseded(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut phase = self.backend.phase.clone();
        async move {
            if phase.wait_for(|phase| *phase == NodePhase::Superseded).await.is_err() {
                std::future::pending().await
            }
        }
    }

    /// Returns the node's status, as `GET /nomad/v1/status` does.
    pub fn status(&self) -> NodeStatus {
        self.backend.status()
    }

    /// Creates an object. With [`Condition::Any`], creates or replaces it.
    ///
    /// # Errors
    /// [`ErrorKind::Exists`] if the object exists. See [`ServiceError`] for the others.
    pub async fn put(
        &self,
        id: &str,
        value: impl Into<Bytes>,
        options: WriteOptions,
    ) -> Result<WriteReceipt, ServiceError> {
        self.write_value("put", id, value.into(), (Condition::Absent, options)).await
    }

    /// Replaces an existing object, preserving its creation time.
    ///
    /// # Errors
    /// [`ErrorKind::Missing`] if the object does not exist, and [`ErrorKind::Unmet`] if its version
    /// differs from the condition's. See [`ServiceError`] for the others.
    pub async fn update(
        &self,
        id: &str,
        value: impl Into<Bytes>,
        options: WriteOptions,
    ) -> Result<WriteReceipt, ServiceError> {
        self.write_value("update", id, value.into(), (Condition::Present, options)).await
    }

    /// Deletes an object.
    ///
    /// # Errors
    /// The same as for [`update`](Self::update).
    pub async fn delete(
        &self,
        id: &str,
        options: WriteOptions,
    ) -> Result<WriteReceipt, ServiceError> {
        let condition = options.condition.unwrap_or(Condition::Present);
        Ok(self.write("delete", id, Write::delete(condition), &options).await?.1)
    }

    /// Reads an object. Returns `None` if it does not exist.
    pub async fn get(
        &self,
        id: &str,
        options: ReadOptions,
    ) -> Result<Option<Object>, ServiceError> {
        let id = ObjectId::parse(id)?;
        let mut call = self.begin("get", options.timeout);
        let found = call.get(&id, options.mode).await;
        end(call, found)
    }

    /// Lists the objects whose ids start with `prefix`, in id order: at most `limit`, starting after
    /// the id `after`. The page's `next` is the cursor of the next page. Each object that exists from
    /// the first page to the last appears exactly once, even if it moves between groups.
    ///
    /// # Errors
    /// [`ErrorKind::Unavailable`] if a group does not respond. The error names it.
    pub async fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<ListingPage, ServiceError> {
        let mut call = self.begin("list", None);
        let page = call.list(&ListingScope::Network, prefix, after, limit).await;
        end(call, page)
    }

    /// Like [`list`](Self::list), but only for the objects of this node's group.
    pub async fn list_group(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<ListingPage, ServiceError> {
        let mut call = self.begin("list", None);
        let page = call.list(&ListingScope::OwnGroup, prefix, after, limit).await;
        end(call, page)
    }

    /// The same as [`list`](Self::list).
    pub async fn list_network(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<ListingPage, ServiceError> {
        self.list(prefix, after, limit).await
    }

    /// Finds objects by position, across all groups. Build a query with [`SpatialQuery::near`] or
    /// [`SpatialQuery::within`]. For the next page, repeat it with the result's `next` as its
    /// `after`.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if the query's origin is outside the world. See [`ServiceError`] for
    /// the others.
    pub async fn find_spatial(
        &self,
        query: SpatialQuery,
        options: ReadOptions,
    ) -> Result<SpatialResult, ServiceError> {
        self.search(query.into(), options).await
    }

    /// Reads the area of a geofence, an object whose value is a GeoJSON shape.
    ///
    /// # Errors
    /// [`ErrorKind::Missing`] if there is no such object, and [`ErrorKind::Invalid`] if its value is
    /// no shape.
    pub async fn geofence(&self, id: &str, options: ReadOptions) -> Result<Area, ServiceError> {
        let id = ObjectId::parse(id)?;
        let mut call = self.begin("get", options.timeout);
        let mode = options.mode.unwrap_or(self.backend.service.view.load().settings.retrieval_mode);
        let area = call.search().geofence(&id, Some(mode)).await;
        end(call, area)
    }

    pub(super) fn begin(
        &self,
        kind: &'static str,
        timeout: Option<std::time::Duration>,
    ) -> ServiceCall {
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
        Ok(self.write(kind, id, Write::put(content, condition), &options).await?.1)
    }

    pub(super) async fn write(
        &self,
        kind: &'static str,
        id: &str,
        write: Write,
        options: &WriteOptions,
    ) -> Result<(Written, WriteReceipt), ServiceError> {
        let id = ObjectId::parse(id)?;
        let mut call = self.begin(kind, options.timeout);
        let near = options.near.clone().filter(|_| !write.is_move());
        let write = write.requiring(near.map(Into::into).unwrap_or_default());
        let op = write.with_implied_condition(options.condition.is_none()).into();
        let outcome = call.execute(&id, op, options.mode.map(Into::into)).await;
        end(call, WriteReceipt::of(outcome))
    }
}

impl WriteReceipt {
    pub(super) fn of(outcome: nomad_service::Outcome) -> Result<(Written, Self), ServiceError> {
        let (assurance, replicas) = (outcome.durability, outcome.replicas.unwrap_or(1));
        let written = outcome.written()?;
        let (version, created) = (written.version(), written.is_created());
        Ok((written, Self { version, created, assurance, replicas }))
    }
}

/// Ends a call and records its outcome in the trace.
pub(super) fn end<T>(
    mut call: ServiceCall,
    result: Result<T, ServiceError>,
) -> Result<T, ServiceError> {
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
