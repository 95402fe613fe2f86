//! The body of a request. A large one is sent only once the node asks for it.

use std::{convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use http::{HeaderValue, Request, header};
use http_body_util::{Either, Full, StreamBody};
use hyper::body::Frame;
use tokio::{sync::Notify, time::timeout};

/// A node reads at least this much of a body that is too large. Then it closes the connection, so a client that is
/// still writing never sees the refusal.
const UNASKED_BYTES_MAX: usize = 16 << 20;
/// The wait for `100 Continue`, which a proxy may not send.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) type RequestBody =
    Either<Full<Bytes>, StreamBody<BoxStream<'static, Result<Frame<Bytes>, Infallible>>>>;

pub(super) fn attach(mut request: Request<Bytes>) -> Request<RequestBody> {
    let size_bytes = request.body().len();
    if size_bytes <= UNASKED_BYTES_MAX {
        return request.map(|body| Either::Left(Full::new(body)));
    }
    request.headers_mut().insert(header::CONTENT_LENGTH, size_bytes.into());
    request.headers_mut().insert(header::EXPECT, HeaderValue::from_static("100-continue"));
    let asked = Arc::new(Notify::new());
    let ask = Arc::clone(&asked);
    hyper::ext::on_informational(&mut request, move |_| ask.notify_one());
    request.map(|body| {
        let frame = async move {
            timeout(CONTINUE_TIMEOUT, asked.notified()).await.ok();
            Ok(Frame::data(body))
        };
        Either::Right(StreamBody::new(stream::once(frame).boxed()))
    })
}
