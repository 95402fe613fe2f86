//! Loads objects with positions into a node.

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use nomad::proto::{
    groupstorage::{
        BatchOperation, BatchPut, BatchRequest, batch_operation::Operation,
        group_storage_service_client::GroupStorageServiceClient,
    },
    models::{GameObjectGrpc, Position},
};

use super::{Kind, grpc::GrpcClient, name};
use crate::{peers::retry_until_ok, support::server::Server};

/// Objects per batch request while filling, and concurrent batches.
pub const BATCH_SIZE: u64 = 1_000;
const CONCURRENT_BATCHES: u64 = 8;

/// Waits until the node serves proximity queries.
pub async fn wait_until_serving(node: &Server) -> Result<()> {
    let storage = node.storage()?;
    let mut rng = rand::SeedableRng::seed_from_u64(0);
    let query = Kind::Nearest.query(1, &mut rng);
    let ask = async || GrpcClient::connect(storage).await?.ask(query).await;
    retry_until_ok("a spatial query response", ask).await.map(drop)
}

/// Puts objects with positions into a node.
pub async fn fill(storage: &str, objects: u64, position: fn(u64) -> (f64, f64)) -> Result<()> {
    let object = |number| {
        let (x, y) = position(number);
        GameObjectGrpc { position: Some(Position { x, y, z: None }), ..GameObjectGrpc::default() }
    };
    fill_with(storage, objects, object).await
}

/// Puts objects into a node, and gives an id to each that has none.
pub async fn fill_with(
    storage: &str,
    objects: u64,
    object: impl Fn(u64) -> GameObjectGrpc + Copy,
) -> Result<()> {
    let client = GroupStorageServiceClient::connect(format!("http://{storage}")).await?;
    let put = |number| {
        let mut object = object(number);
        if object.id.is_empty() {
            object.id = name(number);
        }
        let put = BatchPut { object: Some(object), create: true };
        BatchOperation { operation: Some(Operation::Put(put)) }
    };
    try_join_all((0..CONCURRENT_BATCHES).map(|worker| {
        let mut client = client.clone();
        async move {
            for first in
                (worker * BATCH_SIZE..objects).step_by((CONCURRENT_BATCHES * BATCH_SIZE) as usize)
            {
                let operations = (first..(first + BATCH_SIZE).min(objects)).map(put).collect();
                let mut request = tonic::Request::new(BatchRequest { operations });
                request.metadata_mut().insert("nomad-mode", "fast".parse()?);
                let response = client.batch(request).await?.into_inner();
                let refused = response.results.into_iter().find(|result| result.status != 201);
                ensure!(refused.is_none(), "an object was not put: {refused:?}");
            }
            anyhow::Ok(())
        }
    }))
    .await?;
    Ok(())
}
