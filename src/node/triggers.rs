//! The client API for triggers.

use std::{ops::RangeInclusive, time::Duration};

use crate::{Node, client_api::end};
use nomad_core::{
    filter::Filter,
    model::{object::ObjectId, position::Spot, time::UnixMs},
    trigger::{
        Cause, Event, EventKind, Hours, OmittedOptions, RuleSpec, SubjectEvent, TriggerError,
        Webhook,
    },
};
use nomad_security::webhook::{SECRET_FORM, parse_secret};
use nomad_service::{EventQuery, SecretChange, ServiceError, TriggerInfo};

/// The definition of a trigger, for [`Node::put_trigger`].
#[derive(Debug, Clone)]
#[must_use = "a trigger does nothing until it is passed to Node::put_trigger"]
pub struct Trigger(Result<RuleSpec, TriggerError>, OmittedOptions);

/// A trigger, and its state in the whole network.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TriggerStatus {
    /// The trigger's name.
    pub name: String,
    /// The prefix of the objects that move.
    pub subjects: String,
    /// The prefix of the objects whose values are the areas.
    pub fences: String,
    /// Whether the trigger is ready: all nodes have had it and its fences, and none that responds is loading them.
    pub is_loaded: bool,
    /// The number of fences.
    pub fence_count: u64,
    /// The first objects under the prefix of the fences that are no areas, each with the reason.
    pub invalid_fences: Vec<(ObjectId, String)>,
    /// The groups and members that have not responded.
    pub missing: Vec<String>,
}

/// An event of a trigger.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TriggerEvent {
    /// Identifies the event, also if it is delivered again.
    pub id: String,
    /// The object that the event is about.
    pub subject: ObjectId,
    /// Counts the subject's events from 1.
    pub sequence: u64,
    /// What has happened.
    pub kind: EventKind,
    /// Why.
    pub cause: Cause,
    /// The fence of an entry, an exit or a stay.
    pub fence: Option<ObjectId>,
    /// The subject's position.
    pub spot: Option<Spot>,
    /// When it has happened; for a move with a recorded time, that time.
    pub time: UnixMs,
    /// For [`EventKind::Dropped`], the number of events; else 0.
    pub count: u64,
    /// For [`EventKind::Dropped`], the times of the reports among those. The history has their positions.
    pub dropped_times: Option<RangeInclusive<UnixMs>>,
    /// The trigger's [fields](Trigger::fields) that the subject's value had, as a JSON object.
    pub fields: Option<String>,
    /// Whether some were left out, because the fields may have 512 bytes.
    pub has_truncated_fields: bool,
}

/// The result of [`Node::take_events`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TriggerEvents {
    /// Those of one subject are in order.
    pub events: Vec<TriggerEvent>,
    /// The groups and members that have not responded, and may have further events.
    pub missing: Vec<String>,
}

/// Options for [`Node::take_events`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct TakeOptions {
    /// The maximum number of events: 1 to 1,000, by default 100.
    pub limit: u32,
    /// How long to wait for the first event: by default not at all, and at most half of `limits.requestTimeout`.
    pub wait: Duration,
    /// How long the events' subjects are withheld from other consumers, by default 30 s.
    pub lease: Duration,
}

impl Default for TakeOptions {
    fn default() -> Self {
        let EventQuery { limit, wait_ms, lease_ms } = EventQuery::default();
        Self { limit, wait: Duration::from_millis(wait_ms), lease: Duration::from_millis(lease_ms) }
    }
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl Trigger {
    /// Creates a trigger for the entries and exits of the objects with the prefix `subjects`, in the areas with
    /// the prefix `fences`.
    pub fn new(subjects: impl Into<String>, fences: impl Into<String>) -> Self {
        Self(Ok(RuleSpec::new(subjects, fences)), OmittedOptions::ALL)
    }

    /// Creates a trigger without fences, for the objects that have had no new position for this long.
    pub fn of_silence(subjects: impl Into<String>, after: Duration) -> Self {
        Self(Ok(RuleSpec::of_silence(subjects, millis(after))), OmittedOptions::ALL)
    }

    /// Creates an alert: an object enters when its value begins to match, and exits when it ceases to. It needs no position.
    pub fn of_values(subjects: impl Into<String>, filter: Filter) -> Self {
        Self(Ok(RuleSpec::of_values(subjects, filter)), OmittedOptions::ALL)
    }

    /// Creates a trigger with an event for each safe report, late ones and heartbeats included. A [filter](Self::filter) and
    /// the [fields](Self::fields) apply to the report's own patch.
    pub fn of_reports(subjects: impl Into<String>) -> Self {
        Self(Ok(RuleSpec::of_reports(subjects)), OmittedOptions::ALL)
    }

    /// Makes an [alert](Self::of_values) last until this condition holds, instead of until its own ceases to.
    pub fn until(self, filter: Filter) -> Self {
        self.with(|spec| spec.until = Some(filter))
    }

    /// Confines an [alert](Self::of_values) to the reports of some hours, such as `outside Mon-Fri 06:00-19:00` in `Europe/Berlin`.
    pub fn hours(self, hours: &str, time_zone: &str) -> Self {
        match Hours::parse(hours, time_zone) {
            Ok(hours) => self.with(|spec| spec.hours = Some(hours)),
            Err(error) => Self(Err(error), self.1),
        }
    }

    /// Applies each fence only to the subjects that this property of the fence names, as an id or a list of ids.
    pub fn pair_by(self, property: impl Into<String>) -> Self {
        self.with(|spec| spec.pair_by = Some(property.into()))
    }

    /// Makes the events carry up to eight members of their subject's value. A dot leads to a nested member.
    pub fn fields(self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.with(|spec| spec.fields = names.into_iter().map(Into::into).collect())
    }

    /// Adds an event for each subject that has had no new position for this long, and one for its next position.
    pub fn silent(self, after: Duration) -> Self {
        self.with(|spec| {
            spec.silent_ms = millis(after);
            spec.kinds.extend([EventKind::Silent, EventKind::Resumed]);
            spec.kinds.sort_unstable();
            spec.kinds.dedup();
        })
    }

    /// Counts a subject whose value does not match as in no fence.
    pub fn filter(self, filter: Filter) -> Self {
        self.with(|spec| spec.filter = Some(filter))
    }

    /// Sets the kinds of events to store.
    pub fn kinds(self, kinds: impl IntoIterator<Item = EventKind>) -> Self {
        self.with(|spec| spec.kinds = kinds.into_iter().collect())
    }

    /// Adds an event for each visit that lasts this long.
    pub fn dwell(self, stay: Duration) -> Self {
        self.with(|spec| {
            spec.dwell_ms = millis(stay);
            if !spec.kinds.contains(&EventKind::Dwell) {
                spec.kinds.push(EventKind::Dwell);
            }
        })
    }

    /// Sets how far a subject must be from a fence to have left it. The default is the stored value, or else 30 metres
    /// on Earth and 0 on a plane.
    pub fn exit_buffer(mut self, distance: f64) -> Self {
        self.1.exit_buffer = false;
        self.with(|spec| spec.exit_buffer = distance)
    }

    /// Sets how long unacknowledged events are retained. The default is the stored value, or else a week.
    pub fn retention(mut self, retention: Duration) -> Self {
        self.1.retention = false;
        self.with(|spec| spec.retention_ms = millis(retention))
    }

    /// Posts the events to a URL, signed with a secret of the form `whsec_<base64>`.
    pub fn webhook(self, url: impl Into<String>, secret: &str) -> Self {
        match parse_secret(secret) {
            Some(secret) => self.with(|spec| spec.webhook = Some(Webhook::new(url.into(), secret))),
            None => {
                Self(Err(TriggerError::invalid("secret", format!("must be {SECRET_FORM}"))), self.1)
            }
        }
    }

    /// Sets how long the [webhook](Self::webhook)'s receiver may take for a response: 1 to 60 s, by default 15 s.
    pub fn webhook_timeout(self, timeout: Duration) -> Self {
        self.with_webhook("webhookTimeout", |it| it.options.timeout_ms = millis(timeout))
    }

    /// Limits each node's requests in flight to the [webhook](Self::webhook): 1 to 256, by default 32.
    pub fn webhook_concurrency(self, requests: u32) -> Self {
        self.with_webhook("webhookConcurrency", |it| it.options.concurrency = requests)
    }

    /// Sets up to eight headers of the [webhook](Self::webhook)'s requests. By default, the stored ones stay if the URL does.
    pub fn webhook_headers(
        mut self,
        headers: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> Self {
        self.1.webhook_headers = false;
        let headers = headers.into_iter().map(|(name, value)| (name.into(), value.into()));
        self.with_webhook("webhookHeaders", |it| it.set_headers(headers))
    }

    fn with_webhook(self, field: &'static str, change: impl FnOnce(&mut Webhook)) -> Self {
        Self(
            self.0.and_then(|mut spec| {
                let missing =
                    || TriggerError::invalid(field, "goes with a webhook; set that first");
                change(spec.webhook.as_mut().ok_or_else(missing)?);
                Ok(spec)
            }),
            self.1,
        )
    }

    fn with(mut self, change: impl FnOnce(&mut RuleSpec)) -> Self {
        if let Ok(spec) = &mut self.0 {
            change(spec);
        }
        self
    }
}

impl TriggerStatus {
    fn of(TriggerInfo { rule, report, missing }: TriggerInfo) -> Self {
        Self {
            name: rule.name.to_string(),
            subjects: rule.spec.subjects,
            fences: rule.spec.fences,
            is_loaded: report.is_loaded,
            fence_count: report.fences,
            invalid_fences: report.invalid,
            missing,
        }
    }
}

impl TriggerEvent {
    fn of(stored: SubjectEvent) -> Self {
        let id = stored.id().to_string();
        let Event { sequence, kind, cause, fence, spot, time, count, fields, range, .. } =
            stored.event;
        let has_truncated_fields = fields.as_ref().is_some_and(|it| it.is_truncated);
        let fields = fields.map(|it| it.json.to_string());
        Self {
            id,
            subject: stored.subject,
            sequence,
            kind,
            cause,
            fence,
            spot,
            time,
            count,
            dropped_times: range.map(|it| it.from..=it.to),
            fields,
            has_truncated_fields,
        }
    }
}

impl Node {
    /// Creates or changes a trigger, and waits a few seconds for the nodes to load its fences.
    ///
    /// # Errors
    /// [`ServiceError::Trigger`] if the definition is invalid, or would change the prefixes of a trigger.
    pub async fn put_trigger(
        &self,
        name: &str,
        trigger: Trigger,
    ) -> Result<TriggerStatus, ServiceError> {
        let (spec, call) = (trigger.0?, self.begin("putTrigger", None));
        let result = call.triggers().put(name, spec, trigger.1, SecretChange::default()).await;
        end(call, result.map(|(info, _)| TriggerStatus::of(info)))
    }

    /// Returns a trigger.
    ///
    /// # Errors
    /// [`ErrorKind::Missing`](nomad_service::ErrorKind::Missing) if there is none of this name.
    pub async fn trigger(&self, name: &str) -> Result<TriggerStatus, ServiceError> {
        let call = self.begin("getTrigger", None);
        let result = call.triggers().get(name).await;
        end(call, result.map(TriggerStatus::of))
    }

    /// Lists the triggers, by name.
    pub async fn triggers(&self) -> Result<Vec<TriggerStatus>, ServiceError> {
        let call = self.begin("listTriggers", None);
        let result = call.triggers().list().await;
        end(call, result.map(|all| all.into_iter().map(TriggerStatus::of).collect()))
    }

    /// Deletes a trigger with its events.
    pub async fn delete_trigger(&self, name: &str) -> Result<(), ServiceError> {
        let call = self.begin("deleteTrigger", None);
        let result = call.triggers().delete(name).await;
        end(call, result)
    }

    /// Takes unacknowledged events. Each is delivered again after its lease, until it is
    /// [acknowledged](Self::acknowledge_events).
    pub async fn take_events(
        &self,
        name: &str,
        options: TakeOptions,
    ) -> Result<TriggerEvents, ServiceError> {
        let TakeOptions { limit, wait, lease } = options;
        let query = EventQuery { limit, wait_ms: millis(wait), lease_ms: millis(lease) };
        let call = self.begin("takeEvents", None);
        let result = call.triggers().take_events(name, query).await.map(|page| TriggerEvents {
            events: page.events.into_iter().map(TriggerEvent::of).collect(),
            missing: page.missing,
        });
        end(call, result)
    }

    /// Ends the leases of up to 1,000 events that were taken, so that they are delivered again at once.
    pub async fn release_events(
        &self,
        name: &str,
        ids: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<(), ServiceError> {
        let ids = ids.into_iter().map(|id| id.as_ref().parse()).collect::<Result<_, _>>()?;
        let call = self.begin("releaseEvents", None);
        let result = call.triggers().release_events(name, ids).await;
        end(call, result)
    }

    /// Removes up to 1,000 events, by their ids. Those that are gone already are ignored.
    pub async fn acknowledge_events(
        &self,
        name: &str,
        ids: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<(), ServiceError> {
        let ids = ids.into_iter().map(|id| id.as_ref().parse()).collect::<Result<_, _>>()?;
        let call = self.begin("acknowledgeEvents", None);
        let result = call.triggers().acknowledge(name, ids).await;
        end(call, result)
    }
}
