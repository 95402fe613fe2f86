//! A backup and its restore into a new network, with the requests of `nomad snapshot` and `nomad restore`. The model
//! expects the same objects, times of positions, events and tracks as without them.

use serde_json::{Value, json};

use super::{request::Id, tracks::RULE_PATH, writer::Writer};

const PATH: &str = "/nomad/v1/backup";

fn object_path(id: &Id) -> String {
    id.path().replace("/nomad/v1", PATH)
}

impl Writer {
    /// Returns the number of events that were waiting.
    pub async fn restore_into_new_network(&mut self) -> Result<u64, String> {
        self.rest().await?;
        let history = self.get(&format!("{PATH}/history")).await?;
        let segments = self.save_segments().await?;
        let listed = self.get(&format!("{PATH}/triggers")).await?;
        let triggers = listed["items"].as_array().unwrap();
        let fences = self.save(self.model.trigger.fences.keys().cloned().collect()).await?;
        let present = self.model.records.iter().filter(|(_, record)| record.content.is_some());
        let mut ids: Vec<_> = present.map(|(id, _)| id.clone()).collect();
        for trigger in triggers {
            let name = trigger["name"].as_str().unwrap();
            let deleted = self.get(&format!("{PATH}/triggers/{name}/deleted")).await?;
            let deleted = deleted["ids"].as_array().unwrap().iter();
            ids.extend(deleted.map(|id| Id(id.as_str().unwrap().to_owned())));
        }
        let objects = self.save(ids).await?;
        let waiting =
            objects.iter().filter_map(|(_, saved)| saved["triggers"][0]["waiting"].as_u64()).sum();

        self.note("a new network replaces the first".to_owned());
        self.cluster.replace().await?;
        self.switch_to(&self.cluster.writer());
        for rule in history["rules"].as_array().unwrap() {
            self.client.call("PUT", RULE_PATH, &rule["definition"]).await?;
            self.await_rule(RULE_PATH).await?;
        }
        for segment in segments {
            self.client.call("POST", &format!("{PATH}/segments"), &segment).await?;
        }
        for (id, saved) in fences {
            self.client.call("PUT", &object_path(&id), &saved).await?;
        }
        for trigger in triggers {
            let path = self.cluster.settings.trigger_path();
            self.client.call("PUT", &path, &trigger["definition"]).await?;
            self.await_ready().await?;
        }
        for (id, saved) in objects {
            self.restore_object(&id, saved).await?;
        }
        for record in self.model.records.values_mut() {
            record.version = None;
            // A snapshot does not tell when a position was removed.
            record.position_ms.take_if(|_| record.position.is_none());
        }
        self.rest().await.map(|()| waiting)
    }

    pub async fn get(&self, path: &str) -> Result<Value, String> {
        self.client.call_json("GET", path, &Value::Null).await
    }

    async fn save(&mut self, ids: Vec<Id>) -> Result<Vec<(Id, Value)>, String> {
        let mut all = Vec::new();
        for id in ids {
            let saved = self.get(&object_path(&id)).await?;
            self.note(format!("{id:?} is saved as {saved}"));
            all.push((id, saved));
        }
        Ok(all)
    }

    async fn save_segments(&self) -> Result<Vec<Value>, String> {
        let mut segments = Vec::new();
        if self.model.tracks.is_none() {
            return Ok(segments);
        }
        for id in self.model.subjects() {
            let pending = self.get(&format!("{PATH}/pending/{}", id.0)).await?;
            segments.extend_from_slice(pending["items"].as_array().unwrap());
        }
        let listed = self.get("/nomad/v1/objects?scope=network&prefix=history:").await?;
        for item in listed["items"].as_array().unwrap() {
            let id = Id(item["id"].as_str().unwrap().to_owned());
            segments
                .push(json!({ "id": id.0, "value": self.get(&object_path(&id)).await?["value"] }));
        }
        Ok(segments)
    }

    async fn restore_object(&mut self, id: &Id, mut saved: Value) -> Result<(), String> {
        // The object may have expired since.
        self.pause(0).await;
        if self.model.record(id).content.is_none() {
            let Some(triggers) = saved.get("triggers") else { return Ok(()) };
            saved = json!({ "triggers": triggers });
        }
        self.client.call("PUT", &object_path(id), &saved).await.map(drop)
    }
}
