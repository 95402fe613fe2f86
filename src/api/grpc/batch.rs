//! Conversion between protobuf batch messages and [`crate::batch`].

use super::{call::GrpcCall, object, operation::decode_operation};
use crate::{
    batch::{self, OperationResult},
    error::ApiError,
};
use nomad_proto::groupstorage::{BatchOperation, BatchResult};

/// Executes a batch.
///
/// # Errors
/// The request as a whole is malformed; no operation was started.
pub(super) async fn run(
    ctx: &mut GrpcCall,
    operations: Vec<BatchOperation>,
) -> Result<Vec<BatchResult>, ApiError> {
    batch::check_count(operations.len())?;
    let mode = ctx.mode()?;
    let mut items = Vec::with_capacity(operations.len());
    for (index, operation) in operations.into_iter().enumerate() {
        let operation = operation.operation.ok_or_else(|| {
            let detail =
                format!("operations[{index}] is empty; set put, get, delete or another operation");
            ApiError::invalid("operations", detail)
        })?;
        items.push(decode_operation(operation));
    }
    let results = batch::run(&mut ctx.call, items, mode).await?;
    Ok(encode_results(ctx, results))
}

/// Encodes results, and charges their values to the call.
pub(super) fn encode_results(
    ctx: &mut GrpcCall,
    results: Vec<OperationResult>,
) -> Vec<BatchResult> {
    let values = results.iter().filter_map(|result| result.object.as_ref());
    ctx.set_value_bytes(values.map(|object| object.value.len()).sum());
    results.into_iter().map(to_proto).collect()
}

pub(super) fn to_proto(result: OperationResult) -> BatchResult {
    let OperationResult {
        status,
        version,
        object,
        number,
        error,
        durability,
        home: _,
        warning,
        is_ignored,
    } = result;
    let position = error
        .as_ref()
        .and_then(|error| error.position.as_deref())
        .map(|spot| object::point(spot.at, spot.z));
    let (code, detail, field) = match error {
        Some(error) => (error.code.as_str(), error.detail, error.field.unwrap_or_default()),
        None => ("", String::new(), ""),
    };
    BatchResult {
        status: status.as_u16().into(),
        version: version.map_or_else(String::new, |version| version.text()),
        object: object.map(object::encode),
        durability: durability.text().into_owned(),
        code: code.to_owned(),
        detail,
        field: field.to_owned(),
        number,
        warning: warning.unwrap_or_default(),
        ignored: is_ignored,
        position,
    }
}
