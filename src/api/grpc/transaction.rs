//! Conversion between protobuf transaction messages and [`crate::transaction`].

use super::{batch, call::GrpcCall, operation::decode_in_transaction};
use crate::{
    error::ApiError,
    transaction::{self, TransactionResults},
};
use nomad_proto::groupstorage::{TransactionOperation, TransactionResponse};

pub(super) async fn run(
    ctx: &mut GrpcCall,
    operations: Vec<TransactionOperation>,
) -> Result<TransactionResponse, ApiError> {
    let (mode, items) = (ctx.mode()?, operations.into_iter().map(decode_in_transaction));
    let TransactionResults { results, is_replayed } =
        transaction::run(&mut ctx.call, items, mode).await?;
    Ok(TransactionResponse { results: batch::encode_results(ctx, results), replayed: is_replayed })
}
