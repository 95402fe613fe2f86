//! Data directories that a release wrote, and the comparison with what it read from them.

use std::{collections::BTreeMap, process::Command};

use serde::Deserialize;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    history::RecordedHistory,
    read, release_dir,
    support::{
        assert_mentions,
        cluster::CONVERGE_TIMEOUT,
        eventually,
        http::{Http, HttpResponse, segment},
        json::base64,
        objects::resource_path,
    },
};

/// What a restored object has in common with the original. Its versions and modification time are new.
const RESTORED_HEADERS: [&str; 5] = [
    "content-type",
    "nomad-expires",
    "nomad-position",
    "nomad-position-detail",
    "nomad-position-time",
];

const SEGMENT_MEDIA_TYPE: &str = "application/vnd.nomad.history";

/// The content of `NAME.json`, which describes `NAME.tar.gz`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Fixture {
    pub network: String,
    pub stopped_at_ms: u64,
    pub nodes: Vec<RecordedNode>,
    pub objects: BTreeMap<String, RecordedObject>,
    /// The ids of deleted objects.
    absent: Vec<String>,
    lost: Vec<LostEntry>,
    /// Objects as JSON, of a release whose overlay tier was a key space of its own.
    #[serde(default)]
    overlay_tier: BTreeMap<String, Value>,
    #[serde(default)]
    committed: Vec<CommittedTransaction>,
    /// By path, the members that a response must have.
    #[serde(default)]
    responses: BTreeMap<String, Value>,
    /// The waiting events of each trigger, ordered by subject and sequence.
    #[serde(default)]
    events: BTreeMap<String, Value>,
    /// The members of the event that is due when its subject leaves its fence.
    next_exit: Option<Value>,
    /// The members of the event that is due when its silent subject moves.
    next_resumed: Option<Value>,
    history: Option<RecordedHistory>,
    /// Of a secure network, whose key is in the archive's directory `secrets`.
    pub tokens: Option<Tokens>,
}

#[derive(Deserialize)]
struct CommittedTransaction {
    /// Its idempotency key.
    key: String,
    body: String,
    results: Value,
}

/// Tokens that the release issued.
#[derive(Deserialize)]
pub struct Tokens {
    pub admin: String,
    /// May read only the object `plain`.
    reader: String,
    /// Could read everything until it was revoked.
    revoked: String,
    /// May move the object `moved` by one unit a second.
    walker: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecordedNode {
    pub dir: String,
    pub super_peer: bool,
    pub position: Option<(f64, f64)>,
    pub label: Option<String>,
    pub zone: Option<String>,
    node_id: String,
    group: String,
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecordedObject {
    /// In base64.
    pub value: String,
    pub creation_time: u64,
    /// Version, content type, times, position and home. `None`: the header is absent.
    pub headers: BTreeMap<String, Option<String>>,
}

#[derive(Deserialize)]
struct LostEntry {
    entry: Value,
    /// In base64.
    value: String,
}

/// Extracts a fixture's data directories.
pub fn extract(release: &str, name: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let archive = release_dir(release).join(format!("{name}.tar.gz"));
    let status = Command::new("tar").arg("-xzmf").arg(&archive).arg("-C").arg(dir.path()).status();
    assert!(status.unwrap().success(), "tar cannot extract {}", archive.display());
    dir
}

/// A safe read, retried until it has a result. After a cold start, a node responds 503 until it has
/// its group, and a read of another group's object can time out with 504.
pub async fn get(http: &Http, path: &str) -> HttpResponse {
    eventually(&format!("GET {path} other than 503 or 504"), CONVERGE_TIMEOUT, async || {
        let response = http.call("GET", path).header("nomad-mode", "safe").send().await;
        (!matches!(response.status, 503 | 504)).then_some(response)
    })
    .await
}

/// The ids of all objects of the node's group.
async fn list(http: &Http) -> Vec<String> {
    let page = get(http, "/nomad/v1/objects?scope=group").await.ok();
    let items = page["items"].as_array().unwrap().iter();
    items.map(|item| item["id"].as_str().unwrap().to_owned()).collect()
}

/// Returns whether `found` is `recorded`, apart from members that a later release has added.
pub fn includes(found: &Value, recorded: &Value) -> bool {
    match (found, recorded) {
        (Value::Object(_), Value::Object(members)) => {
            members.iter().all(|(name, member)| includes(&found[name], member))
        }
        (Value::Array(found), Value::Array(recorded)) => {
            found.len() == recorded.len() && found.iter().zip(recorded).all(|(a, b)| includes(a, b))
        }
        _ => found == recorded,
    }
}

/// Waits until `read` includes `recorded`. After a start, fences and shapes load in the background.
pub async fn wait_for_recorded(what: &str, recorded: &Value, read: impl AsyncFn() -> Value) {
    let mut found = Value::Null;
    let polled = eventually(what, 2 * CONVERGE_TIMEOUT, async || {
        found = read().await;
        includes(&found, recorded).then_some(())
    });
    let has_timed_out = tokio::time::timeout(CONVERGE_TIMEOUT, polled).await.is_err();
    assert!(!has_timed_out, "{what}: {found} does not include {recorded}");
}

/// A trigger's events, ordered by subject and sequence. It takes no lease.
async fn waiting_events(http: &Http, trigger: &str) -> Vec<Value> {
    let page = get(http, &format!("/nomad/v1/triggers/{trigger}/events?leaseMs=0")).await.ok();
    let mut events = page["events"].as_array().unwrap().clone();
    events.sort_by_key(|it| (it["subject"].as_str().map(str::to_owned), it["sequence"].as_u64()));
    events
}

fn is_segment(content_type: Option<&str>) -> bool {
    content_type == Some(SEGMENT_MEDIA_TYPE)
}

impl RecordedObject {
    /// Reads the same parts of the object from a running node.
    pub async fn read_again(&self, http: &Http, id: &str) -> Self {
        let response = get(http, &resource_path(id)).await;
        assert_eq!(response.status, 200, "{id}: {}", response.text());
        let document = get(http, &format!("/nomad/storage/get/{}", segment(id))).await.ok();
        let header = |name: &String| (name.clone(), response.find_header(name).map(str::to_owned));
        Self {
            value: base64(&response.body),
            creation_time: document["creationTime"].as_u64().unwrap(),
            headers: self.headers.keys().map(header).collect(),
        }
    }
}

impl Fixture {
    pub fn load(release: &str, name: &str) -> Self {
        serde_json::from_str(&read(&release_dir(release).join(format!("{name}.json")))).unwrap()
    }

    /// Asserts that the nodes, given in the order of `nodes`, have all that was recorded and no more.
    pub async fn assert_served_by(&self, clients: &[Http]) {
        for http in clients {
            eventually("a ready node with an empty outbox", CONVERGE_TIMEOUT, async || {
                let status = http.get("/nomad/v1/status").await.ok();
                (status["ready"] == true && status["outbox"]["entries"] == 0).then_some(())
            })
            .await;
        }
        // Before any read, which would resolve the intents that it meets.
        for http in clients {
            let is_unlocked = async || (http.metric("nomad_intents ").await == 0).then_some(());
            eventually("a node without intents", CONVERGE_TIMEOUT, is_unlocked).await;
        }
        let mut groups = BTreeMap::new();
        for (http, node) in clients.iter().zip(&self.nodes) {
            let status = http.get("/nomad/v1/status").await.ok();
            assert_eq!(status["nodeId"], node.node_id, "the id of {}", node.dir);
            assert_eq!(status["group"], node.group, "the group of {}", node.dir);
            groups.insert(&node.group, http);
            self.assert_replays(http).await;
            self.assert_objects(http, &node.dir).await;
            self.assert_grants(http).await;
            self.assert_responses(http).await;
            if let Some(history) = &self.history {
                history.assert_pending(http).await;
                history.assert_tracks(http).await;
            }
        }
        let groups: Vec<_> = groups.into_values().collect();
        self.assert_listings(&groups).await;
        self.assert_lost_and_found(&groups).await;
        self.assert_rules_continue(&clients[0]).await;
        self.assert_writable(&clients[0]).await;
        if let Some(history) = &self.history {
            history.assert_flush_preserves_tracks(&clients[0]).await;
        }
    }

    /// Asserts that a node has all that the fixture's snapshot saved and no more.
    pub async fn assert_restored_at(&self, http: &Http) {
        // A restore stores the pending positions in segments, so tracks are compared instead of those.
        let mut listed = Vec::new();
        for id in list(http).await {
            if !is_segment(get(http, &resource_path(&id)).await.find_header("content-type")) {
                listed.push(id);
            }
        }
        assert_eq!(listed, self.client_objects().map(|(id, _)| id.clone()).collect::<Vec<_>>());
        for (id, recorded) in self.client_objects() {
            let restored = recorded.read_again(http, id).await;
            assert_eq!(restored.value, recorded.value, "the value of {id}");
            for name in RESTORED_HEADERS {
                assert_eq!(
                    restored.headers.get(name),
                    recorded.headers.get(name),
                    "{name} of {id}"
                );
            }
        }
        self.assert_grants(http).await;
        self.assert_responses(http).await;
        self.assert_rules_continue(http).await;
    }

    /// All objects but the segments of history, which only nodes write.
    fn client_objects(&self) -> impl Iterator<Item = (&String, &RecordedObject)> {
        self.objects.iter().filter(|(_, it)| !is_segment(it.headers["content-type"].as_deref()))
    }

    /// Triggers, their events, searches and the plan of balancing are as the release showed them.
    async fn assert_responses(&self, http: &Http) {
        for (path, recorded) in &self.responses {
            wait_for_recorded(path, recorded, async || get(http, path).await.ok()).await;
        }
        for (trigger, recorded) in &self.events {
            let read = async || Value::from(waiting_events(http, trigger).await);
            wait_for_recorded(&format!("the events of {trigger}"), recorded, read).await;
        }
    }

    /// An erasure of the release holds, and a visit or a silence that began under the release ends
    /// with its next sequence number.
    async fn assert_rules_continue(&self, http: &Http) {
        if let Some(history) = &self.history {
            history.assert_erasure_holds(http).await;
        }
        for event in self.next_exit.iter().chain(&self.next_resumed) {
            let path = format!("{}/position", resource_path(event["subject"].as_str().unwrap()));
            let call = http.call("PUT", &path).header("nomad-mode", "safe");
            call.json(&json!({ "x": 0, "y": 0 })).send().await.expect(204);
            let read = async || {
                let events = waiting_events(http, event["trigger"].as_str().unwrap()).await;
                events.into_iter().filter(|it| it["subject"] == event["subject"]).collect::<Value>()
            };
            wait_for_recorded("the next event", &json!([event]), read).await;
        }
    }

    /// A repeat of a transaction that the release committed returns its first results.
    async fn assert_replays(&self, http: &Http) {
        for CommittedTransaction { key, body, results } in &self.committed {
            let response = eventually("a repeat with a result", CONVERGE_TIMEOUT, async || {
                let call = http.call("POST", "/nomad/v1/transaction");
                let response = call.header("nomad-request-id", key).body(body.clone()).send().await;
                (!matches!(response.status, 503 | 504)).then_some(response)
            });
            let response = response.await.ok();
            assert_eq!(response["replayed"], true, "{response}");
            for (index, result) in results.as_array().unwrap().iter().enumerate() {
                for (field, recorded) in result.as_object().unwrap() {
                    assert_eq!(&response["results"][index][field], recorded, "{field}: {response}");
                }
            }
        }
    }

    /// The release's tokens allow what they did, and its revocation holds.
    async fn assert_grants(&self, http: &Http) {
        let Some(Tokens { reader, revoked, walker, .. }) = &self.tokens else { return };
        let cases = [(reader, "plain", 200), (reader, "bytes", 403), (revoked, "plain", 401)];
        for (token, id, status) in cases {
            let call = http.call("GET", &resource_path(id));
            let response = call.header("authorization", format!("Bearer {token}")).send().await;
            let response = response.expect(status);
            if token == revoked {
                assert_mentions(&response.text(), "revoked");
            }
        }
        if let Some(token) = walker {
            let call = http.call("PUT", &format!("{}/position", resource_path("moved")));
            let call = call.header("authorization", format!("Bearer {token}"));
            let refused = call.json(&json!({ "x": 9, "y": 9 })).send().await.expect(412);
            assert_mentions(&refused.text(), "TOO_FAR");
        }
    }

    async fn assert_objects(&self, http: &Http, node: &str) {
        for (id, recorded) in &self.objects {
            assert_eq!(&recorded.read_again(http, id).await, recorded, "{id} at {node}");
        }
        for (id, recorded) in &self.overlay_tier {
            // The node writes these anew in the background, with a new version and `lastModified`.
            let migrated =
                async || (get(http, &resource_path(id)).await.status == 200).then_some(());
            eventually(&format!("{id} of the overlay tier at {node}"), CONVERGE_TIMEOUT, migrated)
                .await;
            let document = get(http, &format!("/nomad/overlay-storage/get/{id}")).await.ok();
            for field in ["value", "contentType", "creationTime", "ttl"] {
                assert_eq!(document[field], recorded[field], "{field} of {id} at {node}");
            }
        }
        for id in &self.absent {
            assert_eq!(get(http, &resource_path(id)).await.status, 404, "deleted {id} at {node}");
        }
    }

    /// Compares the listings, and what the spatial index finds. `groups` has a client of each group.
    async fn assert_listings(&self, groups: &[&Http]) {
        let mut listed = Vec::new();
        for http in groups {
            listed.extend(list(http).await);
        }
        listed.sort();
        let mut ids: Vec<_> =
            self.objects.keys().chain(self.overlay_tier.keys()).cloned().collect();
        ids.sort();
        assert_eq!(listed, ids);

        let page = get(groups[0], "/nomad/v1/within?bbox=0,0,10,10").await.ok();
        let found = page["items"].as_array().unwrap().iter().map(|item| item["id"].as_str());
        let positioned =
            self.objects.iter().filter(|(_, it)| it.headers["nomad-position"].is_some());
        let positioned = positioned.map(|(id, _)| Some(id.as_str()));
        assert_eq!(found.collect::<Vec<_>>(), positioned.collect::<Vec<_>>());
    }

    async fn assert_lost_and_found(&self, groups: &[&Http]) {
        let mut found = Vec::new();
        for http in groups {
            let page = get(http, "/nomad/v1/lost").await.ok();
            found.extend(page["items"].as_array().unwrap().iter().map(|it| (*http, it.clone())));
        }
        assert_eq!(found.len(), self.lost.len(), "entries of the lost-and-found");
        for LostEntry { entry, value } in &self.lost {
            let same = found.iter().find(|(_, item)| item["key"] == entry["key"]);
            let (http, item) = same.unwrap_or_else(|| panic!("no entry {entry}"));
            for (field, recorded) in entry.as_object().unwrap() {
                assert_eq!(&item[field], recorded, "{field} of {entry}");
            }
            let path = format!("/nomad/v1/lost/{}", entry["key"].as_str().unwrap());
            assert_eq!(&base64(get(http, &path).await.expect(200).body), value, "{entry}");
        }
    }

    /// A version that a client got from the release still works as a precondition.
    async fn assert_writable(&self, http: &Http) {
        for (id, recorded) in self.client_objects() {
            let etag = recorded.headers["etag"].as_deref().unwrap();
            let put = http.call("PUT", &resource_path(id)).header("nomad-mode", "safe");
            let written = put.header("if-match", etag).body("new").send().await.expect(204);
            assert!(written.header("etag") > etag, "the version of {id} did not grow");
        }
    }
}
