//! The output of `nomad watch`: the events of successive connections as one stream.
//!
//! Invariant: a reader that applies the lines needs no knowledge of the reconnections.

use super::{args::WatchArgs, event::line};
use crate::{
    args::Output,
    output::format::{one_line, print_status},
};
use nomad_client::wire::WatchEvent;
use nomad_core::world::Geometry;

const GAP: &str = r#"{"kind":"gap"}"#;
const RECOVERED: &str = r#"{"kind":"recovered"}"#;

/// What has been shown so far.
#[derive(Debug, Default)]
pub(super) struct Transcript {
    output: Output,
    /// The number of object events until the end, with `--count`.
    remaining: Option<u64>,
    until_snapshot: bool,
    pub geometry: Geometry,
    /// The last bookmark that is still valid.
    pub token: Option<String>,
    /// The lines that have not been written yet.
    pub lines: String,
    /// The reason that the node gave for the end of the connection.
    pub error: Option<String>,
    /// Whether this connection has delivered a bookmark.
    pub is_established: bool,
    pub is_degraded: bool,
    pub is_complete: bool,
    /// Whether only an earlier connection was degraded.
    is_recovering: bool,
}

impl Transcript {
    pub(super) fn new(args: &WatchArgs) -> Self {
        Self {
            output: args.output,
            remaining: args.count,
            until_snapshot: args.until_snapshot,
            token: args.resume.clone(),
            ..Self::default()
        }
    }

    /// Begins the events of a new connection, after an earlier one.
    pub(super) fn reconnect(&mut self) -> serde_json::Result<()> {
        self.is_recovering = self.is_degraded;
        // Without a token, the node sends a snapshot as if it were the first.
        if self.token.is_none() { self.add(GAP) } else { Ok(()) }
    }

    /// Adds an event in JSON.
    pub(super) fn add(&mut self, json: &str) -> serde_json::Result<()> {
        if self.is_complete {
            return Ok(());
        }
        let event: WatchEvent = serde_json::from_str(json)?;
        match event.kind.as_str() {
            "error" => {
                self.error = event.message;
                return Ok(());
            }
            "bookmark" => {
                self.token.clone_from(&event.token);
                self.is_established = true;
                event
                    .message
                    .iter()
                    .for_each(|it| print_status(&format!("warning: {}", one_line(it))));
                // The first bookmark follows the snapshot.
                self.is_complete = self.until_snapshot;
            }
            // Resuming from before the gap could end its snapshot early.
            "gap" => self.token = None,
            "degraded" => (self.is_degraded, self.is_recovering) = (true, false),
            "recovered" => (self.is_degraded, self.is_recovering) = (false, false),
            "snapshotEnd" if self.is_recovering => self.add(RECOVERED)?,
            _ => {}
        }
        if let Some(remaining) = self.remaining.as_mut().filter(|_| event.id.is_some()) {
            *remaining -= 1;
            self.is_complete = *remaining == 0;
        }
        match self.output {
            Output::Json => self.lines.extend([json, "\n"]),
            Output::Text if event.kind == "bookmark" => {}
            Output::Text => self.lines.extend([line(&event, self.geometry).as_str(), "\n"]),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PUT: &str = r#"{"kind":"put","id":"a"}"#;
    const END: &str = r#"{"kind":"snapshotEnd"}"#;
    const BOOKMARK: &str = r#"{"kind":"bookmark","token":"t"}"#;
    const DEGRADED: &str = r#"{"kind":"degraded","missing":["g"]}"#;

    /// Returns the first words of the lines for these connections.
    fn kinds(mut transcript: Transcript, connections: &[&[&str]]) -> String {
        for (number, events) in connections.iter().enumerate() {
            if number > 0 {
                transcript.reconnect().unwrap();
            }
            events.iter().for_each(|event| transcript.add(event).unwrap());
        }
        let kinds = transcript.lines.lines().filter_map(|line| line.split(' ').next());
        kinds.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn reconnection_without_valid_bookmark_is_a_gap() {
        let shown = |first| kinds(Transcript::default(), &[first, &[END]]);
        assert_eq!(shown(&[END, BOOKMARK, PUT]), "snapshotEnd put snapshotEnd");
        assert_eq!(shown(&[PUT]), "put gap snapshotEnd");
        assert_eq!(shown(&[END, BOOKMARK, GAP, PUT]), "snapshotEnd gap put gap snapshotEnd");
    }

    #[test]
    fn degraded_watch_recovers_with_a_complete_connection() {
        let shown = |second| kinds(Transcript::default(), &[&[BOOKMARK, DEGRADED], second]);
        assert_eq!(shown(&[END]), "degraded recovered snapshotEnd");
        assert_eq!(shown(&[DEGRADED, END]), "degraded degraded snapshotEnd");
    }

    #[test]
    fn count_includes_only_object_events() {
        let transcript = Transcript { remaining: Some(2), ..Transcript::default() };
        assert_eq!(kinds(transcript, &[&[PUT, END, BOOKMARK, PUT, PUT]]), "put snapshotEnd put");
    }
}
