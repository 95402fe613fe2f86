//! Conversion between protobuf transaction messages and [`crate::transaction`].

use super::{batch, call::GrpcCall, object};
use crate::{
    error::ApiError,
    transaction::{self, TransactionItem, TransactionResults},
};
use nomad_core::{model::change::Condition, transaction::Operation};
use nomad_proto::groupstorage::{
    TransactionOperation, TransactionRead, TransactionResponse,
    batch_operation::Operation as InBatch, transaction_operation::Operation as InTransaction,
};

pub(super) async fn run(
    ctx: &mut GrpcCall,
    operations: Vec<TransactionOperation>,
) -> Result<TransactionResponse, ApiError> {
    let (mode, items) = (ctx.mode()?, operations.into_iter().map(decode_operation));
    let TransactionResults { results, is_replayed } =
        transaction::run(&mut ctx.call, items, mode).await?;
    Ok(TransactionResponse { results: batch::encode_results(ctx, results), replayed: is_replayed })
}

fn decode_operation(operation: TransactionOperation) -> Result<TransactionItem, ApiError> {
    let TransactionOperation { operation, must_exist, must_not_exist } = operation;
    let change = |operation| transaction::from_batch(batch::decode_operation(operation)?);
    let item = match operation {
        Some(InTransaction::Get(get)) => decode_read(&get, Operation::Get),
        Some(InTransaction::Check(check)) => decode_read(&check, Operation::Check),
        Some(InTransaction::Put(put)) => change(InBatch::Put(put)),
        Some(InTransaction::Delete(delete)) => change(InBatch::Delete(delete)),
        Some(InTransaction::Increment(increment)) => change(InBatch::Increment(increment)),
        Some(InTransaction::Patch(patch)) => change(InBatch::Patch(patch)),
        Some(InTransaction::Touch(touch)) => change(InBatch::Touch(touch)),
        None => {
            let detail = "it is empty; set get, check, put, delete, increment, patch or touch";
            Err(ApiError::invalid("operations", detail))
        }
    };
    transaction::with_existence(item?, must_exist, must_not_exist)
}

fn decode_read(
    read: &TransactionRead,
    operation: fn(Condition) -> Operation,
) -> Result<TransactionItem, ApiError> {
    let condition = transaction::version_condition(object::version(&read.version)?);
    Ok((object::id("id", &read.id)?, operation(condition)))
}
