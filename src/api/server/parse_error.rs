//! Error responses for requests that hyper cannot parse.
//!
//! hyper responds to these itself with a bare status, before any service sees them. That response
//! is intercepted on the socket and given the usual error headers and body.

use std::{
    fmt::Write as _,
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, Bytes};
use http::{Response, StatusCode};
use tokio::io::AsyncWrite;

/// Prefix of the responses that hyper may generate itself.
const CLIENT_ERROR_PREFIX: &[u8] = b"HTTP/1.1 4";

/// The header that marks such a response as empty.
const NO_BODY: &str = "content-length: 0\r\n";

/// Replaces hyper's own error response with a complete one.
#[derive(Debug, Default)]
pub struct ParseErrorRewriter {
    remaining: Option<Bytes>,
}

impl ParseErrorRewriter {
    /// Returns whether `bytes` is hyper's own response and `explain` has a replacement. Called
    /// again with the same bytes until they are written.
    pub fn intercepts(
        &mut self,
        bytes: &[u8],
        explain: impl FnOnce(StatusCode) -> Option<Response<Bytes>>,
    ) -> bool {
        if self.remaining.is_none() && bytes.starts_with(CLIENT_ERROR_PREFIX) {
            self.remaining = add_error_body(bytes, explain);
        }
        self.remaining.is_some()
    }

    /// Writes the replacement, then reports the `len` bytes of hyper's response as written.
    pub fn poll_write(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
        cx: &mut Context<'_>,
        len: usize,
    ) -> Poll<io::Result<usize>> {
        while let Some(remaining) =
            self.remaining.as_mut().filter(|remaining| !remaining.is_empty())
        {
            let wrote = ready!(Pin::new(&mut *stream).poll_write(cx, remaining))?;
            if wrote == 0 {
                return Poll::Ready(Ok(0));
            }
            remaining.advance(wrote);
        }
        self.remaining = None;
        Poll::Ready(Ok(len))
    }
}

/// Adds headers and a body to a response that has only a head.
fn add_error_body(
    bytes: &[u8],
    explain: impl FnOnce(StatusCode) -> Option<Response<Bytes>>,
) -> Option<Bytes> {
    let head = std::str::from_utf8(bytes).ok()?.strip_suffix("\r\n\r\n")?;
    let status = head.split(' ').nth(1)?.parse().ok()?;
    // Responses from a service have a request id.
    if !format!("{head}\r\n").contains(NO_BODY) || head.contains("nomad-request-id") {
        return None;
    }
    let (explained, body) = explain(status)?.into_parts();
    let mut text = format!("{head}\r\n").replace(NO_BODY, "");
    for (name, value) in &explained.headers {
        // Writing into a string does not fail.
        let _ = write!(text, "{name}: {}\r\n", value.to_str().ok()?);
    }
    let _ = write!(text, "content-length: {}\r\n\r\n", body.len());
    Some([text.into_bytes(), body.to_vec()].concat().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn explained(bytes: &str) -> Option<String> {
        let explain = |status: StatusCode| {
            assert_eq!(status, 431);
            Some(Response::builder().header("a", "b").body(Bytes::from_static(b"why")).unwrap())
        };
        add_error_body(bytes.as_bytes(), explain)
            .map(|bytes| String::from_utf8(bytes.to_vec()).unwrap())
    }

    #[test]
    fn only_empty_hyper_error_responses_get_a_body() {
        let own = "HTTP/1.1 431 Too Large\r\ncontent-length: 0\r\ndate: today\r\n\r\n";
        let whole = "HTTP/1.1 431 Too Large\r\ndate: today\r\na: b\r\ncontent-length: 3\r\n\r\nwhy";
        assert_eq!(explained(own).unwrap(), whole);
        let of_a_service = own.replace("date: today", "nomad-request-id: 1");
        let others =
            [&of_a_service, "HTTP/1.1 4", "HTTP/1.1 431 Too Large\r\ncontent-length: 9\r\n\r\n"];
        for other in others {
            assert_eq!(explained(other), None, "{other}");
        }
    }
}
