//! The adapters of a trigger: REST and the library. gRPC delivers events only on a stream that stays open.

use std::sync::Arc;

use serde_json::{Value, json};

use super::{Client, library, read_position, rest::text};
use crate::reference::{
    cluster::Settings,
    request::Id,
    trigger::{Coverage, Delivery, Event, FENCES, FIELDS, FILTER, PAIR_BY, Rule, SUBJECTS},
};
use nomad_node::{Node, TakeOptions, Trigger, TriggerEvent};
use nomad_service::ServiceError;

const PAGE_LEN: u32 = 1_000;

impl Client {
    pub async fn put_trigger(&self, settings: &Settings, rule: Rule) -> Result<(), String> {
        if !rule.is_embedded {
            return self.call("PUT", &settings.trigger_path(), &rule_json(rule)).await.map(drop);
        }
        let name = settings.trigger_name();
        let put = async |node: Arc<Node>| node.put_trigger(&name, library_rule(rule)).await;
        self.machine.call(put).await.unwrap().map(drop).map_err(|it| format!("failed call: {it}"))
    }

    /// Takes and acknowledges a page of events.
    pub async fn consume_events(
        &self,
        settings: &Settings,
        rule: Rule,
    ) -> Result<Vec<Delivery>, String> {
        if rule.is_embedded {
            let consumed = self.machine.call(|node| consume(node, settings.trigger_name())).await;
            return consumed.unwrap().map_err(|error| format!("failed call: {error}"));
        }
        let path = settings.trigger_path();
        let events_path = format!("{path}/events?limit={PAGE_LEN}");
        let page = self.call_json("GET", &events_path, &Value::Null).await?;
        let deliveries = Vec::from_iter(page["events"].as_array().unwrap().iter().map(read_json));
        if !deliveries.is_empty() {
            let ids = Vec::from_iter(deliveries.iter().map(|delivery| &delivery.id));
            self.call("POST", &format!("{path}/acks"), &json!({ "ids": ids })).await?;
        }
        Ok(deliveries)
    }
}

fn rule_json(rule: Rule) -> Value {
    let mut members = json!({
        "subjects": SUBJECTS,
        "where": rule.has_filter.then(|| FILTER.text()),
        "pairBy": (rule.coverage == Coverage::Paired).then_some(PAIR_BY),
        "fields": rule.has_fields.then_some(FIELDS),
        "exitBuffer": rule.exit_buffer,
    });
    if rule.coverage != Coverage::Alert {
        members["fences"] = FENCES.into();
    }
    members
}

fn read_json(event: &Value) -> Delivery {
    let member = |name: &str| text(&event[name]).to_owned();
    Delivery {
        id: member("id"),
        subject: Id(member("subject")),
        event: Event {
            kind: member("kind"),
            fence: Id(member("fence")),
            cause: member("cause"),
            position: read_position(&event["position"]),
            time_ms: event["time"].as_u64(),
            fields: event["fields"].clone(),
            has_truncated_fields: event["fieldsTruncated"] == true,
        },
    }
}

fn library_rule(rule: Rule) -> Trigger {
    let mut trigger = match rule.coverage {
        Coverage::All => Trigger::new(SUBJECTS, FENCES),
        Coverage::Paired => Trigger::new(SUBJECTS, FENCES).pair_by(PAIR_BY),
        Coverage::Alert => Trigger::of_values(SUBJECTS, library::parse(FILTER)),
    };
    if rule.has_filter && rule.coverage != Coverage::Alert {
        trigger = trigger.filter(library::parse(FILTER));
    }
    if rule.has_fields {
        trigger = trigger.fields(FIELDS);
    }
    trigger.exit_buffer(rule.exit_buffer)
}

async fn consume(node: Arc<Node>, name: String) -> Result<Vec<Delivery>, ServiceError> {
    let mut options = TakeOptions::default();
    options.limit = PAGE_LEN;
    let events = node.take_events(&name, options).await?.events;
    if !events.is_empty() {
        node.acknowledge_events(&name, events.iter().map(|event| &event.id)).await?;
    }
    Ok(events.into_iter().map(read_event).collect())
}

fn read_event(event: TriggerEvent) -> Delivery {
    Delivery {
        id: event.id,
        subject: Id(event.subject.to_string()),
        event: Event {
            kind: format!("{:?}", event.kind).to_lowercase(),
            fence: Id(event.fence.map(|fence| fence.to_string()).unwrap_or_default()),
            cause: format!("{:?}", event.cause).to_lowercase(),
            position: event.spot.map(|spot| spot.at),
            time_ms: Some(event.time.0),
            fields: event.fields.map_or(Value::Null, |json| json.parse().unwrap()),
            has_truncated_fields: event.has_truncated_fields,
        },
    }
}
