//! The endpoint of `nomad forget` (history rule 17).

use serde::Serialize;

use crate::{
    backend::Call,
    error::ApiError,
    rest::{
        parsing::fields::parameters,
        request::{RestRequest, RestResult},
        response,
    },
};
use nomad_core::{model::object::ObjectId, read::forgetting::ForgetCursor};
use nomad_service::ForgetProgress;

parameters! {
    pub struct ForgetQuery in Query {
        /// The object's id.
        #[cfg_attr(test, param(value_type = String, min_length = 1, max_length = 1024, example = "van:7"))]
        "id" => id: ObjectId = query_subject,
        /// The `next` of the previous response.
        #[cfg_attr(test, param(value_type = Option<String>))]
        "cursor" => cursor: Option<ForgetCursor> = query_forget_cursor,
        /// Whether all nodes rewrite their stores now; default `true`. Otherwise each does within `schedule.purge`.
        "rewrite" => rewrite: Option<bool> = query_flag,
    }
}

impl RestRequest {
    fn query_forget_cursor(&self, name: &'static str) -> Result<Option<ForgetCursor>, ApiError> {
        self.query_parsed(name, "the next of the previous response", |text| text.parse().ok())
    }
}

/// The progress in forgetting an object. A node is named as `group/node`.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub struct Forgetting {
    /// Whether the object is forgotten.
    complete: bool,
    /// The `cursor` of the next request; null once it is complete.
    next: Option<String>,
    /// In this order: `object`, `history`, `copies`, `replication` and `rewrite`.
    step: &'static str,
    /// The nodes that are still in this step.
    running: Vec<String>,
    /// What could not be reached: groups, nodes, or the error that names them. The next request tries again.
    missing: Vec<String>,
    /// The nodes that have failed, each with the reason. Only a request without a cursor makes them try again.
    failures: Vec<String>,
}

/// Removes an object with its history, its waiting events, its published copies and its entries in the lost-and-found.
///
/// Send `next` as `cursor`, a few times a second, until the response is `complete`. No file of any node then has the object's data.
/// It can be repeated, also for an object that is already deleted. Only the request without a cursor leaves an audit line.
#[cfg_attr(test, utoipa::path(
    post, path = "/nomad/v1/forget", operation_id = "forget", tag = "history", params(ForgetQuery),
    responses((status = 200, description = "The progress", body = Forgetting), (status = 400), (status = 503))
))]
pub async fn forget(call: &mut Call, request: &RestRequest) -> RestResult {
    let ForgetQuery { id, cursor, rewrite } = ForgetQuery::read(request)?;
    if cursor.is_some() {
        call.omit_audit();
    }
    let cursor = cursor.unwrap_or(ForgetCursor::Object);
    let ForgetProgress { next, step, running, missing, failures } =
        call.history().forget(&id, cursor, rewrite.unwrap_or(true)).await?;
    let next = next.map(|cursor| cursor.to_string());
    Ok(response::ok(&Forgetting {
        complete: next.is_none(),
        next,
        step,
        running,
        missing,
        failures,
    }))
}
