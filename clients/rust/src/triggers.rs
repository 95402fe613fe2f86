//! Triggers, and the consumer of their events.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;

use crate::{
    Call, Client, Error, Target,
    attempts::Resend,
    clock::now,
    transport::{Backoff, Request, Response, encode},
    wire::{NewTrigger, Trigger, TriggerEvent},
};

/// A node ends the wait earlier if the attempt has less time.
const WAIT_MS: u64 = 10_000;
const LEASE_DEFAULT: Duration = Duration::from_secs(30);
/// The part of a lease within which its events are released.
const RELEASE_FRACTION: f64 = 0.9;

fn request(method: Method, name: &str, resource: &str) -> Result<Request, Error> {
    if matches!(name, "" | "." | "..") {
        return Err(Error::invalid(format!("{name:?} is not the name of a trigger")));
    }
    Ok(Request::new(method, format!("/nomad/v1/triggers/{}{resource}", encode(name))))
}

/// The options of a trigger that [`NewTrigger`] lacks. What is not set has the node's default.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TriggerOptions {
    #[serde(skip_serializing_if = "Option::is_none")]
    silent_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    webhook_timeout: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    webhook_concurrency: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    secret_overlap: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pair_by: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    fields: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    until: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hours: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    time_zone: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    webhook_headers: Option<Headers>,
}

#[derive(Clone, Serialize)]
struct Headers(BTreeMap<String, String>);

// The values are secret.
impl std::fmt::Debug for Headers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.0.keys()).finish()
    }
}

impl TriggerOptions {
    /// An alert ends once this condition holds, instead of once `where` ceases to.
    #[must_use]
    pub fn until(self, condition: impl Into<String>) -> Self {
        Self { until: Some(condition.into()), ..self }
    }

    /// Confines an alert to the reports of some hours, such as `outside Mon-Fri 06:00-19:00`. It needs a [zone](Self::time_zone).
    #[must_use]
    pub fn hours(self, hours: impl Into<String>) -> Self {
        Self { hours: Some(hours.into()), ..self }
    }

    /// The zone of the hours, such as `Europe/Berlin`.
    #[must_use]
    pub fn time_zone(self, zone: impl Into<String>) -> Self {
        Self { time_zone: Some(zone.into()), ..self }
    }

    /// Up to eight headers of the webhook's requests; by default the present ones, if the URL stays.
    #[must_use]
    pub fn webhook_headers(
        self,
        headers: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> Self {
        let headers = headers.into_iter().map(|(name, value)| (name.into(), value.into()));
        Self { webhook_headers: Some(Headers(headers.collect())), ..self }
    }

    /// Each fence applies only to the subjects that this property of the fence names, as an id or a list of ids.
    #[must_use]
    pub fn pair_by(self, property: impl Into<String>) -> Self {
        Self { pair_by: Some(property.into()), ..self }
    }

    /// Up to eight fields of a subject's value that its events carry. See [`Events::next_with_fields`].
    #[must_use]
    pub fn fields(self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { fields: names.into_iter().map(Into::into).collect(), ..self }
    }

    /// Reports a subject that has had no new position for this long, and its next position. `fences` may then be empty.
    #[must_use]
    pub fn silent(self, after: Duration) -> Self {
        Self { silent_ms: Some(after.as_millis().try_into().unwrap_or(u64::MAX)), ..self }
    }

    /// How long the receiver may take for a response; default 15 s.
    #[must_use]
    pub fn webhook_timeout(self, timeout: Duration) -> Self {
        Self { webhook_timeout: Some(format!("{}ms", timeout.as_millis())), ..self }
    }

    /// Maximum number of each node's requests in flight; default 32.
    #[must_use]
    pub fn webhook_concurrency(self, concurrency: u32) -> Self {
        Self { webhook_concurrency: Some(concurrency), ..self }
    }

    /// How long a secret that is replaced signs beside the new one; default 24 hours.
    #[must_use]
    pub fn secret_overlap(self, overlap: Duration) -> Self {
        Self { secret_overlap: Some(format!("{}ms", overlap.as_millis())), ..self }
    }
}

/// An event of a trigger, with the members that [`TriggerEvent`] lacks.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct EventWithFields {
    /// The event.
    #[serde(flatten)]
    pub event: TriggerEvent,
    /// The trigger's [fields](TriggerOptions::fields) that the subject's value had, by name.
    #[serde(default)]
    pub fields: BTreeMap<String, serde_json::Value>,
    /// Whether some were left out, because the fields may have 512 bytes.
    #[serde(default)]
    pub fields_truncated: bool,
    /// For `dropped`, the time of the earliest report among those, in Unix milliseconds.
    pub from: Option<u64>,
    /// The time of the latest.
    pub to: Option<u64>,
}

#[derive(Deserialize)]
struct TakenEvents {
    events: Vec<EventWithFields>,
}

#[derive(Serialize)]
struct Definition {
    #[serde(flatten)]
    trigger: NewTrigger,
    #[serde(flatten)]
    options: TriggerOptions,
}

impl Client {
    /// Creates or changes a trigger. The result has its webhook's secret.
    ///
    /// With `where` and without `fences`, it is an alert: a subject enters when its value begins to
    /// match, and exits when it ceases to.
    pub fn put_trigger(
        &self,
        name: impl Into<String>,
        trigger: NewTrigger,
    ) -> Call<'static, Trigger> {
        self.put_trigger_with(name, trigger, TriggerOptions::default())
    }

    /// Like [`put_trigger`](Self::put_trigger), with further options.
    pub fn put_trigger_with(
        &self,
        name: impl Into<String>,
        trigger: NewTrigger,
        options: TriggerOptions,
    ) -> Call<'static, Trigger> {
        let name = name.into();
        Call::new(self, |target| async move {
            let request = request(Method::PUT, &name, "")?.json(&Definition { trigger, options });
            let decode = |response: Response| response.json();
            target
                .client
                .execute(request, "", Resend::UntilDeadline, target.deadline(), decode)
                .await
        })
    }

    /// Deletes a trigger with its events, and yields whether it existed.
    pub fn delete_trigger(&self, name: impl Into<String>) -> Call<'static, bool> {
        self.delete_rule(request(Method::DELETE, &name.into(), ""))
    }

    pub(crate) fn delete_rule(&self, request: Result<Request, Error>) -> Call<'static, bool> {
        Call::new(self, |target| async move {
            let resend = Resend::UntilDeadline;
            match target.client.execute(request?, "", resend, target.deadline(), |_| Ok(true)).await
            {
                Err(Error::NotFound(_)) => Ok(false),
                result => result,
            }
        })
    }

    /// Returns a consumer of a trigger's events. It sends nothing yet.
    pub fn events(&self, trigger: impl Into<String>) -> Events {
        let page = Page {
            target: Target::new(self),
            name: trigger.into(),
            lease: LEASE_DEFAULT,
            taken_at: now(),
            returned: Vec::new(),
            unhandled: VecDeque::new(),
        };
        Events { page, page_size: None, has_current: false, has_started: false }
    }
}

/// Takes the events of a trigger: at least once, and in order for each subject.
///
/// An event is handled once the next one is requested. End with [`close`](Self::close). A consumer that is
/// dropped acknowledges the events before its last in a task, which the runtime may not finish.
#[derive(Debug)]
pub struct Events {
    page: Page,
    page_size: Option<usize>,
    /// Whether the last of the returned events may not be handled yet.
    has_current: bool,
    has_started: bool,
}

/// The events of one response that are neither acknowledged nor released.
#[derive(Debug, Clone)]
struct Page {
    target: Target,
    name: String,
    lease: Duration,
    taken_at: Instant,
    returned: Vec<EventWithFields>,
    unhandled: VecDeque<EventWithFields>,
}

impl Events {
    /// The number of events per request; default 100.
    #[must_use]
    pub fn page_size(mut self, page_size: usize) -> Self {
        self.page_size = Some(page_size);
        self
    }

    /// An event that takes longer than half of this may be delivered to another consumer too; default 30 s.
    #[must_use]
    pub fn lease(mut self, lease: Duration) -> Self {
        self.page.lease = lease;
        self
    }

    /// Waits for the next event. Once a node has responded, it outlasts any outage. Dropping the future loses
    /// no event.
    pub async fn next(&mut self) -> Result<TriggerEvent, Error> {
        Ok(self.next_with_fields().await?.event)
    }

    /// Like [`next`](Self::next), with the fields that the event carries.
    pub async fn next_with_fields(&mut self) -> Result<EventWithFields, Error> {
        self.has_current = false;
        // The next event may take as long as those before it.
        let mut is_fresh = now() - self.page.taken_at < self.page.lease / 2;
        let mut backoff = Backoff::default();
        loop {
            if is_fresh && let Some(event) = self.page.unhandled.pop_front() {
                self.page.returned.push(event.clone());
                self.has_current = true;
                return Ok(event);
            }
            match self.take_page().await {
                Ok(()) => (self.has_started, is_fresh) = (true, true),
                Err(Error::Unavailable(_)) if self.has_started => {
                    tokio::time::sleep(backoff.next_delay()).await
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Acknowledges the events that were returned so far.
    pub async fn acknowledge(&mut self) -> Result<(), Error> {
        self.has_current = false;
        self.page.acknowledge().await
    }

    /// Acknowledges the events that were returned, and leaves the others to the next consumer.
    pub async fn close(mut self) -> Result<(), Error> {
        self.has_current = false;
        self.page.end().await
    }

    async fn take_page(&mut self) -> Result<(), Error> {
        let page = &mut self.page;
        page.end().await?;
        let request = request(Method::GET, &page.name, "/events")?.query([
            ("limit", self.page_size.map(|size| size.to_string())),
            ("leaseMs", Some(page.lease.as_millis().max(1).to_string())),
            ("waitMs", Some(WAIT_MS.to_string())),
        ]);
        let decode = |response: Response| response.json::<TakenEvents>();
        let taken = page.target.client.read(request, page.target.deadline(), decode).await?;
        (page.unhandled, page.taken_at) = (taken.events.into(), now());
        Ok(())
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        let mut page = self.page.clone();
        page.unhandled.extend(page.returned.pop_if(|_| self.has_current));
        if !(page.returned.is_empty() && page.unhandled.is_empty())
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            // After a failure, the events are delivered again.
            runtime.spawn(async move { page.end().await.ok() });
        }
    }
}

impl Page {
    async fn acknowledge(&mut self) -> Result<(), Error> {
        self.post("/acks", &self.returned).await?;
        self.returned.clear();
        Ok(())
    }

    async fn end(&mut self) -> Result<(), Error> {
        self.acknowledge().await?;
        let unhandled = Vec::from(std::mem::take(&mut self.unhandled));
        // Later, another consumer may have them.
        if now() - self.taken_at < self.lease.mul_f64(RELEASE_FRACTION) {
            self.post("/releases", &unhandled).await.ok();
        }
        Ok(())
    }

    async fn post(&self, resource: &str, events: &[EventWithFields]) -> Result<(), Error> {
        if events.is_empty() {
            return Ok(());
        }
        let ids = Vec::from_iter(events.iter().map(|it| &it.event.id));
        let request = request(Method::POST, &self.name, resource)?.json(&json!({ "ids": ids }));
        // It is idempotent, so it is retried like a read.
        self.target.client.read(request, self.target.deadline(), |_| Ok(())).await
    }
}
