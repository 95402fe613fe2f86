//! Reads a server's counters: the node's from `/metrics`, the minimal baseline's through its
//! control line.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use bytes::Bytes;
use http::{
    Method, Request,
    header::{AUTHORIZATION, HOST},
};
use http_body_util::{BodyExt as _, Empty};
use hyper_util::rt::TokioIo;
use nomad::cli::{Connector, Credentials, bench::RestBase};
use serde::{Deserialize, Serialize};

/// Counts since a server's start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Counters {
    pub fsyncs: u64,
    /// Writes made durable.
    pub writes: u64,
}

impl Counters {
    /// Returns the increase since `earlier`.
    pub fn since(self, earlier: Counters) -> Counters {
        Counters {
            fsyncs: self.fsyncs.saturating_sub(earlier.fsyncs),
            writes: self.writes.saturating_sub(earlier.writes),
        }
    }

    /// `None` if nothing was written.
    pub fn fsyncs_per_write(self) -> Option<f64> {
        (self.writes > 0).then(|| self.fsyncs as f64 / self.writes as f64)
    }
}

/// Reads the node's counters from its REST listener.
pub async fn scrape(rest: &str) -> Result<Counters> {
    let text = get(rest, "/metrics").await?;
    let read = |name: &str| {
        sample(&text, name).with_context(|| format!("http://{rest}/metrics has no counter {name}"))
    };
    Ok(Counters {
        fsyncs: read("nomad_store_fsyncs_total")?,
        writes: read("nomad_store_writes_total")?,
    })
}

/// The sum of all samples of a metric, whatever their labels.
pub fn sample(text: &str, name: &str) -> Option<u64> {
    let samples = text.lines().filter_map(|line| {
        let rest = line.strip_prefix(name)?;
        if !rest.starts_with(['{', ' ']) {
            return None;
        }
        let value = rest.rsplit_once('}').map_or(rest, |(_, value)| value);
        value.split_whitespace().next()?.parse::<f64>().ok()
    });
    samples.fold(None, |sum, value| Some(sum.unwrap_or(0.0) + value)).map(|sum| sum as u64)
}

/// Fetches `path` from a node as text.
pub async fn get(rest: &str, path: &str) -> Result<String> {
    get_as(rest, path, &Credentials::default()).await
}

/// Like [`get`], with credentials.
pub async fn get_as(rest: &str, path: &str, credentials: &Credentials) -> Result<String> {
    send(Method::GET, rest, path, credentials).await
}

/// Sends a POST without a body.
pub async fn post(rest: &str, path: &str) -> Result<String> {
    send(Method::POST, rest, path, &Credentials::default()).await
}

async fn send(method: Method, rest: &str, path: &str, credentials: &Credentials) -> Result<String> {
    let connector = Connector::new(&RestBase::at(rest), credentials)?;
    let stream = connector.connect().await.map_err(|error| anyhow!(error));
    let stream = stream.with_context(|| format!("cannot reach {rest}"))?;
    let (mut sender, driver) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let driving = tokio::spawn(driver);
    let request = Request::builder().method(method).uri(path).header(HOST, rest);
    let mut request = request.body(Empty::<Bytes>::new())?;
    let authorization = connector.authorization(Duration::from_secs(60))?;
    request.headers_mut().extend(authorization.map(|value| (AUTHORIZATION, value)));
    let response = sender.send_request(request).await?;
    let status = response.status();
    let body = response.into_body().collect().await?.to_bytes();
    driving.abort();
    if !status.is_success() {
        bail!("{rest}{path} returned {status}");
    }
    String::from_utf8(body.to_vec()).with_context(|| format!("{rest}{path} is not text"))
}
