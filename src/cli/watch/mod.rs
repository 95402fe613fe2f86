//! `nomad watch`: prints the events of a watch, and resumes it when its stream ends.

pub(super) mod args;
mod event;
mod sse;
mod transcript;

use std::time::Duration;

use http::StatusCode;
use tokio::runtime::Builder;

use self::{args::WatchArgs, sse::SseDecoder, transcript::Transcript};
use super::{
    client::CliRequest, commands::find_client, error::CliError, nearby::geometry_of, output,
    runtime,
};
use crate::{
    node::signals::Signals,
    output::format::{one_line, print_status},
};
use nomad_client::transport::Backoff;
use nomad_ports::{Clock as _, SystemClock};

/// The longest silence of a healthy stream: a node sends a comment at this interval.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// Runs `nomad watch` until it is complete, fails, is interrupted or has no reader.
pub(super) fn run(args: Box<WatchArgs>) -> Result<(), CliError> {
    let args = &*args;
    let (request, transcript) = (args.request()?, Transcript::new(args));
    let mut watch = Watch { args, request, transcript, written_token: None, has_started: false };
    let runtime = runtime(Builder::new_current_thread())?;
    let result = runtime.block_on(async {
        let mut signals = Signals::open()?;
        tokio::select! {
            result = watch.follow() => result,
            error = output::closed() => Err(error),
            _ = signals.next() => Ok(()),
        }
    });
    // A write may be blocked on a full pipe.
    runtime.shutdown_background();
    if let Some(token) = watch.written_token
        && !result.as_ref().is_err_and(CliError::is_broken_pipe)
    {
        print_status(&format!("to continue this watch, add --resume {}", one_line(&token)));
    }
    result
}

struct Watch<'a> {
    args: &'a WatchArgs,
    request: CliRequest,
    transcript: Transcript,
    /// The last bookmark before which every event has been written.
    written_token: Option<String>,
    /// Whether any connection was established. Until then, every error is final.
    has_started: bool,
}

impl Watch<'_> {
    /// Connects and reconnects until the transcript is complete.
    async fn follow(&mut self) -> Result<(), CliError> {
        let clock = SystemClock::new();
        let (mut delays, mut lost_at) = (Backoff::default(), clock.monotonic());
        while let Err(error) = self.stream().await {
            let was_established = std::mem::take(&mut self.transcript.is_established);
            if was_established {
                (delays, lost_at, self.has_started) = (Backoff::default(), clock.monotonic(), true);
            }
            let outage = Duration::from_micros(clock.monotonic().since(lost_at));
            if !self.has_started || !is_retryable(&error) || outage > self.args.reconnect_for {
                return Err(with_hint(error));
            }
            if was_established {
                print_status(&format!("{}; reconnecting", one_line(&error.to_string())));
            }
            tokio::time::sleep(delays.next_delay()).await;
        }
        if self.args.until_snapshot && self.transcript.is_degraded {
            print_status("some members or groups did not respond: the result may be incomplete");
        }
        Ok(())
    }

    /// Prints the events of one connection until the transcript is complete.
    async fn stream(&mut self) -> Result<(), CliError> {
        // The node is looked up each time, because a restart may change its port.
        let client = find_client(&self.args.connection)?;
        let token = self.transcript.token.clone();
        // Without a token, a reconnection is a gap, which needs its snapshot.
        let omits_snapshot = self.args.no_snapshot && (token.is_some() || !self.has_started);
        let snapshot = omits_snapshot.then(|| false.to_string());
        let request = self.request.clone().query([("token", token), ("snapshot", snapshot)]);
        let mut stream = client.open_event_stream(request).await?;
        self.transcript.geometry = geometry_of(stream.headers());
        if self.has_started {
            self.transcript.reconnect().map_err(|error| client.unexpected(error))?;
        }
        let mut decoder = SseDecoder::default();
        while !self.transcript.is_complete {
            let Some(chunk) = client.next_chunk(&mut stream, KEEP_ALIVE).await? else {
                return Err(CliError::WatchEnded { reason: "the node closed it".to_owned() });
            };
            for message in decoder.decode(&chunk).map_err(|error| client.unexpected(error))? {
                self.transcript.add(&message).map_err(|error| client.unexpected(error))?;
            }
            self.write().await?;
            if let Some(reason) = self.transcript.error.take() {
                return Err(CliError::WatchEnded { reason: one_line(&reason) });
            }
        }
        Ok(())
    }

    /// Writes the pending lines on another thread, so that a signal can end a blocked write.
    async fn write(&mut self) -> Result<(), CliError> {
        let lines = std::mem::take(&mut self.transcript.lines);
        let written = tokio::task::spawn_blocking(move || output::write(lines.as_bytes()));
        written.await.map_err(CliError::setup("write the events"))??;
        self.written_token.clone_from(&self.transcript.token);
        Ok(())
    }
}

fn is_retryable(error: &CliError) -> bool {
    error.is_transient() || error.is_unreachable()
}

/// Adds the way out to the refusal of a request that is too long.
fn with_hint(mut error: CliError) -> CliError {
    if let CliError::Refused { refused, hint, .. } = &mut error
        && [StatusCode::URI_TOO_LONG, StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE]
            .contains(&refused.status)
    {
        *hint = "; give fewer ids or corners, or raise limits.headerBytes";
    }
    error
}
