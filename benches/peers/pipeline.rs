//! A client of `GroupStorageService.pipeline`. Its workers share one stream, and the operations that
//! are ready together share a message.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use anyhow::{Context as _, Result, bail, ensure};
use futures::StreamExt as _;
use nomad::proto::{
    groupstorage::{
        BatchOperation, BatchPut, BatchResult, GetObjectRequest, PipelineOperation,
        PipelineRequest, batch_operation::Operation, pipeline_operation::Spatial,
    },
    models::{GameObjectGrpc, Position},
    spatial::SetPositionRequest,
};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

use super::{
    load::{Client, Kind, Request},
    nodes::NodeClient,
};

/// The workers that wait for a result, by tag.
type Waiters = Arc<Mutex<BTreeMap<u64, oneshot::Sender<BatchResult>>>>;

/// One worker's client. It has one operation in flight, so it needs one tag.
pub struct PipelineClient {
    tag: u64,
    operations: mpsc::Sender<PipelineOperation>,
    waiters: Waiters,
}

impl PipelineClient {
    /// Opens a stream on the connection of `node`, and returns `count` clients of it.
    pub async fn open(mut node: NodeClient, count: usize) -> Result<Vec<Self>> {
        let (operations, queue) = mpsc::channel(count);
        let message = |operations| PipelineRequest { operations, token: String::new() };
        let call = node.with_mode(ReceiverStream::new(queue).ready_chunks(count).map(message));
        let mut responses = node.client.pipeline(call).await?.into_inner();
        let waiters = Waiters::default();
        let client = |tag| Self { tag, operations: operations.clone(), waiters: waiters.clone() };
        let clients = (0..count as u64).map(client).collect();
        tokio::spawn(async move {
            while let Some(Ok(response)) = responses.next().await {
                let mut waiters = waiters.lock().unwrap_or_else(PoisonError::into_inner);
                for it in response.results {
                    if let Some((waiter, result)) = waiters.remove(&it.tag).zip(it.result) {
                        let _ = waiter.send(result);
                    }
                }
            }
        });
        Ok(clients)
    }

    pub async fn move_to(&mut self, id: String, (x, y): (f64, f64)) -> Result<()> {
        let position = Some(Position { x, y, z: None });
        let request = SetPositionRequest { id, position, ..Default::default() };
        self.run(PipelineOperation { spatial: Some(Spatial::Move(request)), ..Default::default() })
            .await
    }

    async fn run(&mut self, operation: PipelineOperation) -> Result<()> {
        let (tag, (waiter, result)) = (self.tag, oneshot::channel());
        self.waiters.lock().unwrap_or_else(PoisonError::into_inner).insert(tag, waiter);
        let sent = self.operations.send(PipelineOperation { tag, ..operation });
        sent.await.context("the pipeline has ended")?;
        let result = result.await?;
        ensure!(result.status < 300, "{}: {}", result.code, result.detail);
        Ok(())
    }
}

impl Client for PipelineClient {
    async fn call(&mut self, Request { kind, key: id, value, .. }: Request) -> Result<()> {
        let operation = match kind {
            Kind::Get => Operation::Get(GetObjectRequest { id }),
            Kind::Create | Kind::Update => {
                let object = Some(GameObjectGrpc { id, value, ..GameObjectGrpc::default() });
                Operation::Put(BatchPut { object, create: kind == Kind::Create })
            }
            Kind::Increment | Kind::Transaction => bail!("no row sends {kind:?} on a pipeline"),
        };
        let operation = Some(BatchOperation { operation: Some(operation) });
        self.run(PipelineOperation { operation, ..Default::default() }).await
    }
}
