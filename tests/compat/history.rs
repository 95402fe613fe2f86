//! The tracks that a release recorded: in segments, in pending lists, and with an erased range.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    fixture::{get, includes, wait_for_recorded},
    support::{
        http::{Http, segment},
        objects::resource_path,
    },
};

#[derive(Deserialize)]
pub struct RecordedHistory {
    /// The positions of each subject.
    tracks: BTreeMap<String, Value>,
    /// The number of positions that are not in a segment yet.
    pending: u64,
    erased: Option<ErasedPosition>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ErasedPosition {
    subject: String,
    time_ms: u64,
}

async fn read_track(http: &Http, subject: &str) -> Value {
    let mut page = get(http, &format!("/nomad/v1/history?id={}", segment(subject))).await.ok();
    assert!(page["next"].is_null() && page["dropped"] == 0, "{subject}: {page}");
    page["items"].take()
}

async fn wait_for_pending(http: &Http, count: u64) {
    let read = async || {
        let page = get(http, "/nomad/v1/history/rules").await.ok();
        let rules = page["items"].as_array().unwrap().iter();
        Value::from(rules.map(|rule| rule["waiting"].as_u64().unwrap()).sum::<u64>())
    };
    wait_for_recorded("the number of pending positions", &Value::from(count), read).await;
}

impl RecordedHistory {
    pub async fn assert_tracks(&self, http: &Http) {
        for (subject, recorded) in &self.tracks {
            let found = read_track(http, subject).await;
            assert!(includes(&found, recorded), "{subject}: {found} is not {recorded}");
        }
    }

    pub async fn assert_pending(&self, http: &Http) {
        wait_for_pending(http, self.pending).await;
    }

    /// A report for the erased range is discarded.
    pub async fn assert_erasure_holds(&self, http: &Http) {
        let Some(erased) = &self.erased else { return };
        let path = format!("{}/position", resource_path(&erased.subject));
        let report = json!({ "x": 1, "y": 4, "recordedAt": erased.time_ms });
        http.call("PUT", &path).header("nomad-mode", "safe").json(&report).send().await.expect(204);
        self.assert_tracks(http).await;
    }

    /// Deletes the subjects, which merges their pending lists into the release's segments.
    pub async fn assert_flush_preserves_tracks(&self, http: &Http) {
        let mut tracks = Vec::new();
        for subject in self.tracks.keys() {
            tracks.push((subject, read_track(http, subject).await));
            let call = http.call("DELETE", &resource_path(subject)).header("nomad-mode", "safe");
            let deleted = call.send().await;
            assert!([204, 404].contains(&deleted.status), "{subject}: {}", deleted.text());
        }
        wait_for_pending(http, 0).await;
        for (subject, track) in tracks {
            assert_eq!(read_track(http, subject).await, track, "{subject} after the flush");
        }
    }
}
