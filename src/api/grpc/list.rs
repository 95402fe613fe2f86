//! Object listings as streams of pages.
//!
//! Each page is a separate request, started when the client is ready to receive it. A slow client
//! therefore holds only one page, and a long listing has no deadline but the caller's.

use std::sync::Arc;

use futures::{StreamExt as _, future::ready, stream};
use tonic::Code;

use super::{
    call::{self, GrpcCall, GrpcResult, MessageStream},
    object::to_wire_secs,
};
use crate::{
    access::Caller,
    backend::{Backend, Call, NodePhase},
    error::{ApiError, ErrorCode},
    listing::{self, ListingParams},
};
use nomad_core::{
    filter::SortKey,
    model::{object::ObjectMeta, time::UnixSecs, trace::TraceContext},
};
use nomad_proto::groupstorage::{ListObjectsRequest, ListObjectsResponse, ObjectItem};
use nomad_service::Frontend;

/// State of a listing between pages.
struct Listing {
    backend: Arc<Backend>,
    kind: &'static str,
    trace: TraceContext,
    caller: Option<Caller>,
    request: ListObjectsRequest,
}

/// Streams all pages. The first is fetched before the response starts, so a listing that fails at
/// once returns an error instead of a stream.
pub(super) async fn pages(
    mut ctx: GrpcCall,
    request: ListObjectsRequest,
) -> GrpcResult<MessageStream<ListObjectsResponse>> {
    let first = match page(&mut ctx.call, &request).await {
        Ok(first) => first,
        Err(error) => return ctx.respond(Err(error)),
    };
    let listing = Listing {
        backend: Arc::clone(ctx.call.backend()),
        kind: ctx.call.kind(),
        trace: TraceContext { trace: ctx.call.request_id(), ..TraceContext::default() },
        caller: ctx.call.caller().cloned(),
        request: ListObjectsRequest { after: first.next.clone(), ..request },
    };
    let others = stream::try_unfold(listing, |mut listing| async move {
        if listing.request.after.is_empty() {
            return Ok(None);
        }
        let page = listing.next().await?;
        listing.request.after.clone_from(&page.next);
        Ok(Some((page, listing)))
    });
    ctx.stream(Ok(stream::once(ready(Ok(first))).chain(others)))
}

impl Listing {
    async fn next(&self) -> Result<ListObjectsResponse, ApiError> {
        if *self.backend.phase.borrow() == NodePhase::Draining {
            let detail = "the node is shutting down; continue at another member, with the last `next` as `after`";
            return Err(ApiError::new(ErrorCode::Unavailable, detail));
        }
        self.caller.as_ref().map(Caller::readmit).transpose()?;
        let mut call =
            Call::begin(&self.backend, Frontend::Grpc, self.kind, Some(self.trace), None);
        call.set_caller(self.caller.clone());
        let page = page(&mut call, &self.request).await;
        call::finish(call, page.as_ref().map_or_else(|error| error.code.grpc(), |_| Code::Ok));
        page
    }
}

async fn page(
    call: &mut Call,
    request: &ListObjectsRequest,
) -> Result<ListObjectsResponse, ApiError> {
    let ListObjectsRequest {
        prefix,
        after,
        page_size,
        scope,
        group,
        r#where: condition,
        order_by: order,
        count,
        no_history,
    } = request;
    let page_size_max = call.backend().config.limits.page_size;
    let limit = if *page_size == 0 { page_size_max } else { *page_size as usize };
    let after = ("after", (!after.is_empty()).then_some(after.as_str()));
    let page = listing::page(
        call,
        ListingParams {
            scope,
            group,
            prefix,
            after,
            condition,
            order,
            limit,
            is_count: *count,
            omits_history: *no_history,
        },
    )
    .await?;
    Ok(ListObjectsResponse {
        items: page.items.into_iter().map(item).collect(),
        next: page.next.map_or_else(String::new, |id| id.as_str().to_owned()),
        other_groups: page.other_groups,
        complete: page.is_complete,
        count: page.count,
        warnings: page.warnings,
    })
}

fn item((key, meta): (Option<SortKey>, ObjectMeta)) -> ObjectItem {
    ObjectItem {
        sort_key: key.map(|key| key.to_string()).unwrap_or_default(),
        id: meta.id.as_str().to_owned(),
        creation_time: to_wire_secs(meta.creation_time),
        ttl: meta.expires_at.map_or(0, |at| to_wire_secs(UnixSecs(at.secs))),
        size: meta.size_bytes,
        last_modified: to_wire_secs(meta.last_modified),
        version: meta.version.to_string(),
        content_type: meta.content_type.map_or_else(String::new, |kind| kind.as_ref().to_owned()),
    }
}
