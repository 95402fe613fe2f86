//! The one sequential writer of a run. It gives each step to the nodes and to the model, and compares them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use serde_json::Value;
use tokio::time::sleep;

use super::{
    cluster::{Cluster, Topology},
    interfaces::{Client, Interface},
    model::Model,
    request::{Action, Id, Mode, Operation, Reply, Request, Response},
    trigger::{Delivery, Event, Fence, Rule},
};
use crate::Machine;

const POLL_INTERVAL_MS: u64 = 50;
/// The longest wait for an outbox to empty, for a trigger to be ready, and for an event.
const WAIT_MAX_MS: u64 = 10_000;
/// A live position is persisted a second after the last move.
const LIVE_REST_MS: u64 = 1_100;
/// The time in which a change reaches all replicas, or a changed fence all nodes.
const SPREAD_MS: u64 = 400;
/// No step begins this close to an expiry, so that the model knows which comes first.
const EXPIRY_MARGIN_MS: u64 = 1_500;

pub struct Writer {
    pub cluster: Cluster,
    pub model: Model,
    pub client: Client,
    /// The steps so far, for the report of a failure.
    pub log: Vec<String>,
    /// The events that were delivered, by subject.
    pub events: BTreeMap<Id, Vec<Event>>,
    event_ids: BTreeSet<String>,
}

impl Writer {
    pub fn new(cluster: Cluster) -> Self {
        let is_replica = !matches!(cluster.settings.topology, Topology::TwoGroups { .. });
        Self {
            client: cluster.connect(&cluster.writer()),
            cluster,
            model: Model { is_replica, ..Model::default() },
            log: Vec::new(),
            events: BTreeMap::new(),
            event_ids: BTreeSet::new(),
        }
    }

    pub fn now_ms(&self) -> u64 {
        self.cluster.world.wall().0
    }

    /// Sends the following requests to another node.
    pub fn switch_to(&mut self, machine: &Arc<Machine>) {
        self.client = self.cluster.connect(machine);
    }

    pub fn note(&mut self, step: String) {
        self.log.push(format!("{:8.3} {step}", self.cluster.world.elapsed().as_secs_f64()));
    }

    /// Prints the steps with `NOMAD_SEED` and without `NOMAD_SOAK`.
    pub fn print_log(&self) {
        if std::env::var_os("NOMAD_SEED").is_some() && std::env::var_os("NOMAD_SOAK").is_none() {
            println!("{:?}\n{}", self.cluster.settings, self.log.join("\n"));
        }
    }

    /// Sends a request without the model.
    pub async fn send_unchecked(&mut self, request: &Request) -> Response {
        self.note(format!("{request:?}"));
        let response = self.client.send(request).await;
        self.note(format!("  {response:?}"));
        self.model.last_response_ms = self.now_ms();
        response
    }

    pub async fn send(&mut self, request: &Request) -> Result<Response, String> {
        let sent_ms = self.now_ms();
        let response = self.send_unchecked(request).await;
        self.model.check(request, &response, sent_ms)?;
        Ok(response)
    }

    /// Repeats a request with its idempotency key, which must give the first replies and change nothing.
    pub async fn repeat(&mut self, request: &Request, first: &Response) -> Result<(), String> {
        let replies = |response: &Response| match response {
            Response::Replies(replies) => replies.iter().map(|it| it.reply.clone()).collect(),
            Response::Refused { status, .. } => vec![Reply::of(*status)],
        };
        let second = self.send_unchecked(request).await;
        match replies(&second) == replies(first) {
            true => Ok(()),
            false => Err(format!("wrong reply: a repeat has {second:?} instead of {first:?}")),
        }
    }

    /// Waits this long, and then beyond any expiry that is near.
    pub async fn pause(&mut self, duration_ms: u64) {
        sleep(Duration::from_millis(duration_ms)).await;
        while let Some(expiry_ms) =
            self.model.next_expiry_ms().filter(|it| *it < self.now_ms() + EXPIRY_MARGIN_MS)
        {
            let left_ms = (expiry_ms + SPREAD_MS).saturating_sub(self.now_ms());
            sleep(Duration::from_millis(left_ms)).await;
            self.model.expire(expiry_ms);
            self.note(format!("the expiry {expiry_ms} has passed"));
        }
    }

    /// Waits until the writer's fast writes are replicated.
    pub async fn await_outbox(&mut self) -> Result<(), String> {
        let deadline_ms = self.now_ms() + WAIT_MAX_MS;
        let machine = self.cluster.writer();
        while machine.read(|node| node.status().outbox.entries).unwrap() > 0 {
            if self.now_ms() > deadline_ms {
                return Err("stuck outbox: the writer's fast writes are not replicated".to_owned());
            }
            sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
        }
        Ok(())
    }

    /// Waits until all replicas have every write.
    pub async fn rest(&mut self) -> Result<(), String> {
        let live_ms = self.model.records.values().filter_map(|it| it.last_live_move_ms).max();
        let left_ms = live_ms.map_or(0, |it| (it + LIVE_REST_MS).saturating_sub(self.now_ms()));
        sleep(Duration::from_millis(left_ms.max(POLL_INTERVAL_MS))).await;
        self.await_outbox().await?;
        self.pause(SPREAD_MS).await;
        self.model.settle();
        self.note("at rest".to_owned());
        Ok(())
    }

    pub async fn create_trigger(&mut self, rule: Rule) -> Result<(), String> {
        self.note(format!("the trigger is created with {rule:?}"));
        self.client.put_trigger(&self.cluster.settings, rule).await?;
        self.model.create_trigger(rule);
        self.await_ready().await
    }

    pub async fn await_ready(&mut self) -> Result<(), String> {
        self.await_rule(&self.cluster.settings.trigger_path()).await
    }

    pub async fn await_rule(&mut self, path: &str) -> Result<(), String> {
        let deadline_ms = self.now_ms() + WAIT_MAX_MS;
        while self.get(path).await?["ready"] != true {
            if self.now_ms() > deadline_ms {
                return Err(format!("{path} does not become ready"));
            }
            sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
        }
        self.pause(SPREAD_MS).await;
        Ok(())
    }

    /// Writes or deletes a fence. Until that has spread, a node may decide by either version.
    pub async fn write_fence(&mut self, id: &Id, fence: Option<Fence>) -> Result<(), String> {
        self.note(format!("{id:?} becomes {fence:?}"));
        match &fence {
            Some(fence) => self.client.call("PUT", &id.path(), &fence.geojson()).await?,
            None => self.client.call("DELETE", &id.path(), &Value::Null).await?,
        };
        self.model.set_fence(id, fence);
        Ok(())
    }

    /// Like [`write_fence`](Self::write_fence), and waits until all nodes have the change.
    pub async fn set_fence(&mut self, id: &Id, fence: Option<Fence>) -> Result<(), String> {
        self.write_fence(id, fence).await?;
        self.pause(SPREAD_MS).await;
        Ok(())
    }

    /// Restarts all nodes, which must be at rest.
    pub async fn restart(&mut self) -> Result<(), String> {
        self.note("all nodes restart".to_owned());
        self.cluster.restart().await?;
        self.switch_to(&self.cluster.writer());
        match self.model.trigger.rule {
            Some(_) => self.await_ready().await,
            None => Ok(()),
        }
    }

    /// Checks that a fast query at the model's position of an object finds it.
    pub async fn check_query(&mut self, id: &Id) -> Result<(), String> {
        let at = self.model.record(id).position.unwrap();
        self.note(format!("a fast query at the position of {id:?}"));
        let path = format!("/nomad/v1/nearby?x={}&y={}&radius=0.00001", at.x, at.y);
        let page = self.client.call_in(Mode::Fast, "GET", &path, &Value::Null).await?;
        let page: Value = serde_json::from_slice(&page).unwrap();
        match page["items"].as_array().unwrap().iter().any(|item| item["id"] == id.0) {
            true => Ok(()),
            false => Err(format!("missed by a query: {id:?} is not at {at:?}")),
        }
    }

    /// Comes to rest, and compares all objects, events and tracks with the model.
    pub async fn check_at_rest(&mut self) -> Result<(), String> {
        self.rest().await?;
        let ids: Vec<_> = self.model.records.keys().cloned().collect();
        for mode in [Mode::Fast, Mode::Safe] {
            self.pause(0).await;
            let get = |id: &Id| Operation::new(id.clone(), Action::Get);
            let request = Request::new(Interface::GrpcBatch, mode, ids.iter().map(get).collect());
            match self.client.send(&request).await {
                Response::Replies(replies) => {
                    for (id, received) in ids.iter().zip(&replies) {
                        let checked = self.model.check_at_rest(id, received);
                        checked.map_err(|error| format!("{error}, in a {} read", mode.name()))?;
                    }
                }
                refused => return Err(format!("the objects cannot be read: {refused:?}")),
            }
        }
        if let Some(rule) = self.model.trigger.rule {
            self.take_events(rule).await?;
        }
        self.check_tracks().await?;
        self.model.trigger.check(&self.events)
    }

    /// Takes and acknowledges events until none waits, and there are as many as the model has.
    async fn take_events(&mut self, rule: Rule) -> Result<(), String> {
        let deadline_ms = self.now_ms() + WAIT_MAX_MS;
        while self.now_ms() < deadline_ms {
            let deliveries = self.client.consume_events(&self.cluster.settings, rule).await?;
            if !deliveries.is_empty() {
                deliveries.into_iter().for_each(|delivery| self.receive(delivery));
            } else if self.event_ids.len() >= self.model.trigger.event_count() {
                break;
            } else {
                self.pause(SPREAD_MS).await;
            }
        }
        Ok(())
    }

    fn receive(&mut self, Delivery { id, subject, event }: Delivery) {
        if self.event_ids.insert(id) {
            self.note(format!("{subject:?} has {event:?}"));
            self.events.entry(subject).or_default().push(event);
        }
    }
}
