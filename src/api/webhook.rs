//! Sends the events of triggers as signed HTTP requests.
//!
//! Invariants: a request goes only to a host of `triggers.webhookHosts`, and follows no redirect. Its time and
//! the bytes that it reads are bounded.

use std::{
    error::Error,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use http::{Request, Uri, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::{
    client::legacy::{
        Client,
        connect::{Connected, Connection},
    },
    rt::{TokioExecutor, TokioIo, TokioTimer},
};
use tokio::{net::TcpStream, sync::OnceCell, time::timeout};
use tokio_util::either::Either;

use crate::{server::body::BoxError, trigger::TriggerEvent};
use nomad_actors::triggers::Webhooks;
use nomad_config::TriggersConfig;
use nomad_core::{
    model::{
        address::{Host, HostPort},
        truncate::truncate,
    },
    trigger::{Rule, SubjectEvent},
};
use nomad_ports::{Clock, spawn_blocking};
use nomad_security::{
    client::{ClientTls, TlsStream},
    webhook::sign,
};

const URL_BYTES_MAX: usize = 2_048;
/// The time until a response's status.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The size of a response's head, and of its body. The body is read only so that the connection can be reused.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
const BODY_TIMEOUT: Duration = Duration::from_millis(100);
/// Below the 5 s after which common servers close an idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

pub struct WebhookSender {
    hosts: Vec<String>,
    clock: Arc<dyn Clock>,
    client: Client<Connector, Full<Bytes>>,
}

impl WebhookSender {
    pub fn new(config: &TriggersConfig, clock: Arc<dyn Clock>) -> Self {
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .http1_max_buf_size(RESPONSE_BYTES_MAX)
            .build(Connector::default());
        Self { hosts: config.webhook_hosts.clone(), clock, client }
    }

    /// Returns a URL to which this node may send. The error does not quote it, since its path may be a secret.
    fn allow(&self, url: &str) -> Result<Uri, String> {
        let uri = url.parse::<Uri>().ok().filter(|_| url.len() <= URL_BYTES_MAX);
        let Some((uri, (host, port))) = uri.as_ref().and_then(|uri| Some((uri, address(uri)?)))
        else {
            return Err(format!(
                "must be a URL of at most {URL_BYTES_MAX} bytes that starts with http:// or https://, without a \
                 user name or password"
            ));
        };
        let wanted = HostPort::parse(host).map(|it| it.host);
        let is_listed = |listed: HostPort<'_>| {
            let is_same = match (listed.host, wanted) {
                (Host::Name(listed), Some(Host::Name(name))) => listed.eq_ignore_ascii_case(name),
                (listed, wanted) => Some(listed) == wanted,
            };
            is_same && listed.port.is_none_or(|listed| listed == port)
        };
        if self.hosts.iter().filter_map(|text| HostPort::parse(text)).any(is_listed) {
            return Ok(uri.clone());
        }
        Err(format!(
            "has the host {}:{port}, which is not in triggers.webhookHosts; add it there on every node",
            truncate(host, 255)
        ))
    }

    fn request(&self, rule: &Rule, event: &SubjectEvent) -> Result<Request<Full<Bytes>>, String> {
        let webhook = rule.spec.webhook.as_ref().ok_or("the trigger has no webhook")?;
        let uri = self.allow(&webhook.url).map_err(|reason| format!("the webhook {reason}"))?;
        let body = serde_json::to_vec(&TriggerEvent::new(&rule.name, event))
            .map_err(|it| it.to_string())?;
        let (id, now) = (event.id().to_string(), self.clock.wall().secs().0);
        let request = Request::post(uri)
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::USER_AGENT, concat!("nomad/", env!("CARGO_PKG_VERSION")))
            .header("webhook-signature", sign(&webhook.secret, &id, now, &body))
            .header("webhook-timestamp", now)
            .header("webhook-id", id);
        request.body(body.into()).map_err(|error| error.to_string())
    }
}

impl Webhooks for WebhookSender {
    fn check(&self, url: &str) -> Result<(), String> {
        self.allow(url).map(drop)
    }

    fn post(&self, rule: &Rule, event: &SubjectEvent) -> BoxFuture<'static, Result<(), String>> {
        let response = self.request(rule, event).map(|request| self.client.request(request));
        async move {
            let response = timeout(RESPONSE_TIMEOUT, response?).await;
            let response = response
                .map_err(|_| format!("the receiver did not respond within {RESPONSE_TIMEOUT:?}"))?
                .map_err(|error| format!("the request has failed: {}", root_cause(&error)))?;
            let (head, body) = response.into_parts();
            let _ = timeout(BODY_TIMEOUT, Limited::new(body, RESPONSE_BYTES_MAX).collect()).await;
            match head.status {
                status if status.is_success() => Ok(()),
                status if status.is_redirection() => Err(format!(
                    "the receiver has responded with {status}, but redirects are not followed; give the final URL"
                )),
                status => Err(format!("the receiver has responded with {status}")),
            }
        }
        .boxed()
    }
}

fn root_cause(error: &(dyn Error + 'static)) -> String {
    let cause = std::iter::successors(Some(error), |&cause| cause.source()).last().unwrap_or(error);
    truncate(&cause.to_string(), 200).into_owned()
}

/// Returns the host and port of an HTTP or HTTPS URL without credentials.
fn address(uri: &Uri) -> Option<(&str, u16)> {
    let usual = match uri.scheme_str()? {
        "http" => 80,
        "https" => 443,
        _ => return None,
    };
    let authority = uri.authority()?;
    let port = match authority.as_str().strip_prefix(authority.host())? {
        "" => usual,
        port => port.strip_prefix(':')?.parse().ok()?,
    };
    Some((authority.host(), port))
}

/// Connects over TCP or TLS. It loads the system's authorities at the first use.
#[derive(Clone, Default)]
struct Connector(Arc<OnceCell<ClientTls>>);

impl Connector {
    async fn connect(self, uri: Uri) -> Result<Stream, BoxError> {
        let (host, port) = address(&uri).ok_or("the URL has no host")?;
        let stream = TcpStream::connect((host.trim_matches(['[', ']']), port)).await?;
        stream.set_nodelay(true)?;
        if uri.scheme_str() == Some("http") {
            return Ok(Stream(TokioIo::new(Either::Left(stream))));
        }
        let load =
            async || Ok::<_, BoxError>(spawn_blocking(|| ClientTls::load(None, None)).await??);
        let stream =
            self.0.get_or_try_init(load).await?.connect(host, stream, &[b"http/1.1"]).await?;
        Ok(Stream(TokioIo::new(Either::Right(stream))))
    }
}

impl tower_service::Service<Uri> for Connector {
    type Response = Stream;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Stream, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        // The client lets an attempt continue after its request has ended.
        timeout(RESPONSE_TIMEOUT, self.clone().connect(uri)).map(|result| result?).boxed()
    }
}

struct Stream(TokioIo<Either<TcpStream, TlsStream<TcpStream>>>);

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl Write for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_listed_hosts_are_allowed() {
        let webhook_hosts =
            ["hooks.example", "127.0.0.1:9000", "[::1]:80"].map(str::to_owned).into();
        let clock = Arc::new(nomad_doubles::ManualClock::default());
        let sender = WebhookSender::new(&TriggersConfig { webhook_hosts }, clock);
        for url in [
            "https://Hooks.Example/a?b",
            "http://hooks.example:81",
            "http://127.0.0.1:9000/",
            "http://[::1]/",
        ] {
            assert_eq!(sender.check(url), Ok(()), "{url}");
        }
        for url in [
            "http://127.0.0.1/",
            "https://[::1]/",
            "http://a.hooks.example/",
            "http://hooks.example.test/",
        ] {
            assert!(sender.check(url).unwrap_err().contains("triggers.webhookHosts"), "{url}");
        }
        let long = format!("http://hooks.example/{}", "a".repeat(URL_BYTES_MAX));
        let malformed = [
            "",
            "hooks.example",
            "ftp://hooks.example/",
            "http://hooks.example@other.example/",
            "http://user:word@hooks.example/",
            "http://hooks.example:word@hooks.example/",
            "http://hooks.example:99999/",
            &long,
        ];
        for url in malformed {
            assert!(sender.check(url).unwrap_err().contains("must be a URL"), "{url}");
        }
    }
}
