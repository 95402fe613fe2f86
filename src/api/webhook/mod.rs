//! Sends the events of triggers as signed HTTP requests.
//!
//! Invariants: a request goes only to a host of `triggers.webhookHosts`, and follows no redirect. Its time and
//! the bytes that it reads are bounded.

mod connector;

use std::{
    error::Error,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use http::{Request, StatusCode, Uri, header, response::Parts};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_util::{
    client::legacy::Client,
    rt::{TokioExecutor, TokioTimer},
};
use tokio::time::timeout;

use self::connector::Connector;
use crate::trigger::TriggerEvent;
use nomad_actors::triggers::Webhooks;
use nomad_config::TriggersConfig;
use nomad_core::{
    model::{
        address::{Host, HostPort},
        time::UnixMs,
        truncate::truncate,
    },
    trigger::{PostFailure, Rule, SubjectEvent},
};
use nomad_ports::Clock;
use nomad_security::webhook::sign;

const URL_BYTES_MAX: usize = 2_048;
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
        let (id, now) = (event.id().to_string(), self.clock.wall());
        let signatures = webhook.secrets(now).map(|secret| sign(secret, &id, now.secs().0, &body));
        let mut request = Request::post(uri);
        if !webhook.headers.contains_key(header::USER_AGENT.as_str()) {
            request =
                request.header(header::USER_AGENT, concat!("nomad/", env!("CARGO_PKG_VERSION")));
        }
        let request =
            (webhook.headers.iter().fold(request, |it, (name, value)| it.header(name, value)))
                .header(header::CONTENT_TYPE, "application/json")
                .header("webhook-signature", Vec::from_iter(signatures).join(" "))
                .header("webhook-timestamp", now.secs().0)
                .header("webhook-id", id);
        request.body(body.into()).map_err(|error| error.to_string())
    }
}

impl Webhooks for WebhookSender {
    fn check(&self, url: &str) -> Result<(), String> {
        self.allow(url).map(drop)
    }

    fn post(
        &self,
        rule: &Rule,
        event: &SubjectEvent,
    ) -> BoxFuture<'static, Result<(), PostFailure>> {
        let response = self.request(rule, event).map(|request| self.client.request(request));
        let limit =
            Duration::from_millis(rule.spec.webhook.as_ref().map_or(0, |it| it.options.timeout_ms));
        let clock = Arc::clone(&self.clock);
        let response = async move {
            let response = timeout(limit, response?).await;
            let response =
                response.map_err(|_| format!("the receiver did not respond within {limit:?}"))?;
            response.map_err(|error| format!("the request has failed: {}", root_cause(&error)))
        };
        async move {
            let (head, body) = response.await.map_err(PostFailure::without_response)?.into_parts();
            let _ = timeout(BODY_TIMEOUT, Limited::new(body, RESPONSE_BYTES_MAX).collect()).await;
            if head.status.is_success() { Ok(()) } else { Err(failure(&head, clock.wall())) }
        }
        .boxed()
    }
}

fn failure(Parts { status, headers, .. }: &Parts, now: UnixMs) -> PostFailure {
    let advice = match *status {
        StatusCode::GONE => ", so it gets no more requests; put the trigger again to resume them",
        _ if status.is_redirection() => ", but redirects are not followed; give the final URL",
        _ => "",
    };
    let retry_after = headers.get(header::RETRY_AFTER).and_then(|value| value.to_str().ok());
    PostFailure {
        status: Some(status.as_u16()),
        retry_after_ms: retry_after.and_then(|text| retry_after_ms(text.trim(), now)),
        reason: format!("the receiver has responded with {status}{advice}"),
    }
}

/// Parses seconds or a date (RFC 9110, section 10.2.3).
fn retry_after_ms(text: &str, now: UnixMs) -> Option<u64> {
    if let Ok(seconds) = text.parse::<u64>() {
        return Some(seconds.saturating_mul(1_000));
    }
    let at = httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()?;
    Some((at.as_secs() * 1_000).saturating_sub(now.0))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let parse = |text| retry_after_ms(text, UnixMs(1_779_010_200_000));
        assert_eq!(parse("120"), Some(120_000));
        assert_eq!(parse("Sun, 17 May 2026 09:31:00 GMT"), Some(60_000));
        assert_eq!(parse("Sun, 17 May 2026 09:00:00 GMT"), Some(0));
        assert_eq!([parse("-1"), parse("soon")], [None, None]);
    }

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
