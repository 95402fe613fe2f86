//! The definition of a trigger, which REST and gRPC share.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{backend::Call, error::ApiError, filter, rest::parsing::json::shorten};
use nomad_core::{
    filter::Filter,
    trigger::{
        EventKind, Hours, OmittedOptions, RETENTION_DEFAULT_MS, RuleSpec, Webhook, WebhookOptions,
    },
};
use nomad_ports::{Entropy as _, OsEntropy};
use nomad_security::webhook::{SECRET_FORM, format_secret, parse_secret};
use nomad_service::{SecretChange, ServiceError, TriggerInfo};

/// The definition of a trigger.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(test, schema(example = json!({ "subjects": "vehicle:", "fences": "site:" })))]
pub struct NewTrigger {
    /// The prefix of the objects that move. It cannot change.
    #[cfg_attr(test, schema(min_length = 1))]
    pub subjects: String,
    /// The prefix of the objects whose values are the areas, in GeoJSON. It cannot change. With `silentMs`, `where` or the kind
    /// `report`, it may be omitted or empty.
    #[serde(default)]
    pub fences: String,
    /// A property of the fences. Each fence then applies only to the subjects that this property names, as an id or a list of ids.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(min_length = 1, max_length = 64))]
    pub pair_by: Option<String>,
    /// Up to eight fields of a subject's value that its events carry. A dot leads to a nested field.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(max_items = 8))]
    pub fields: Option<Vec<String>>,
    /// A condition on a subject's value, as in a query. One that does not meet it is in no fence, and does not become silent.
    /// Without `fences` and `silentMs`, the trigger is an alert: a subject enters when it begins to match, and exits when it ceases to.
    pub r#where: Option<String>,
    /// A second condition. An alert then ends once this one holds, instead of once `where` ceases to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    /// The hours in which an alert applies, by the time of each report: `Mon-Fri 06:00-19:00; Sat 08:00-12:00`, or the same after
    /// `outside`. It needs `timeZone`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hours: Option<String>,
    /// The zone of `hours`: a name such as `Europe/Berlin`, or an offset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// The kinds of events, by default all that apply: `enter` and `exit` with `fences` and in an alert, `dwell` with `dwellMs`, and
    /// `silent` and `resumed` with `silentMs`. Only if it is named, `report` has an event for each safe report whose own fields meet `where`.
    pub kinds: Option<Vec<String>>,
    /// The stay after which a visit has a `dwell` event; at most 30 days.
    pub dwell_ms: Option<u64>,
    /// The time without a new position after which a subject has a `silent` event: from twice `spatial.persistEvery` to 30 days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silent_ms: Option<u64>,
    /// How far a subject must be from a fence to have left it. Default: the stored value, or else 30 metres on Earth and 0 on a plane.
    pub exit_buffer: Option<f64>,
    /// How long an event waits for its acknowledgement, `1s` to `30d`. Default: the stored value, or else `7d`.
    pub retention: Option<String>,
    /// The URL to which each event is posted. Its host must be in `triggers.webhookHosts`.
    pub webhook: Option<String>,
    /// The key of the webhook's signatures: `whsec_` and 24 to 64 bytes in base64. Default: the present one if
    /// the host stays, or else a new one.
    pub secret: Option<String>,
    /// How long a secret that is replaced signs beside the new one; default `24h`. With `0s`, it stops at once.
    pub secret_overlap: Option<String>,
    /// How long the receiver may take for a response, `1s` to `60s`; default `15s`.
    pub webhook_timeout: Option<String>,
    /// Maximum number of each node's requests in flight, 1 to 256; default 32.
    pub webhook_concurrency: Option<u32>,
    /// Up to eight headers of the webhook's requests, such as `Authorization`. Only an admin's snapshot has their values. Default: the present
    /// ones if the URL stays.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webhook_headers: Option<BTreeMap<String, String>>,
}

pub fn duration_ms(
    field: &'static str,
    text: Option<&str>,
    default_ms: u64,
) -> Result<u64, ApiError> {
    let Some(text) = text else { return Ok(default_ms) };
    let invalid =
        |error| ApiError::invalid(field, format!("{field} is {:?}; {error}", shorten(text)));
    let duration = nomad_config::parse_duration(text).map_err(invalid)?;
    Ok(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

impl NewTrigger {
    /// Returns the definition that creates the same trigger again.
    pub fn of(spec: &RuleSpec, with_webhook: bool) -> Self {
        let webhook = spec.webhook.as_ref().filter(|_| with_webhook);
        Self {
            subjects: spec.subjects.clone(),
            fences: spec.fences.clone(),
            pair_by: spec.pair_by.clone(),
            fields: (!spec.fields.is_empty()).then(|| spec.fields.iter().cloned().collect()),
            r#where: spec.filter.clone().map(String::from),
            until: spec.until.clone().map(String::from),
            hours: spec.hours.as_ref().map(|it| it.as_str().to_owned()),
            time_zone: spec.hours.as_ref().map(|it| it.zone_name().to_owned()),
            kinds: Some(spec.kinds.iter().map(|kind| <&str>::from(kind).to_owned()).collect()),
            dwell_ms: Some(spec.dwell_ms).filter(|ms| *ms > 0),
            silent_ms: Some(spec.silent_ms).filter(|ms| *ms > 0),
            exit_buffer: Some(spec.exit_buffer),
            retention: Some(format!("{}ms", spec.retention_ms)),
            webhook: webhook.map(|it| it.url.clone()),
            secret: webhook.map(|it| format_secret(&it.secret)),
            secret_overlap: None,
            webhook_timeout: webhook.map(|it| format!("{}ms", it.options.timeout_ms)),
            webhook_concurrency: webhook.map(|it| it.options.concurrency),
            webhook_headers: webhook.map(|it| it.headers.clone()).filter(|it| !it.is_empty()),
        }
    }

    /// Returns the trigger with its secret, and whether it is new.
    pub async fn put(self, call: &mut Call, name: &str) -> Result<(TriggerInfo, bool), ApiError> {
        let default_ms = SecretChange::default().overlap_ms;
        let secret = SecretChange {
            generated: (0..4).flat_map(|_| OsEntropy.next_u64().to_le_bytes()).collect(),
            overlap_ms: duration_ms("secretOverlap", self.secret_overlap.as_deref(), default_ms)?,
        };
        let omitted = OmittedOptions {
            exit_buffer: self.exit_buffer.is_none(),
            retention: self.retention.is_none(),
            webhook_headers: self.webhook_headers.is_none(),
        };
        Ok(call.triggers().put(name, self.into_spec()?, omitted, secret).await?)
    }

    fn webhook(&self) -> Result<Option<Webhook>, ApiError> {
        let Some(url) = self.webhook.clone() else {
            let given = [
                ("secret", self.secret.is_some()),
                ("secretOverlap", self.secret_overlap.is_some()),
                ("webhookTimeout", self.webhook_timeout.is_some()),
                ("webhookConcurrency", self.webhook_concurrency.is_some()),
                ("webhookHeaders", self.webhook_headers.is_some()),
            ];
            return given.into_iter().find(|(_, is_given)| *is_given).map_or(
                Ok(None),
                |(field, _)| {
                    Err(ApiError::invalid(
                        field,
                        format!("{field} goes with a webhook; give webhook too"),
                    ))
                },
            );
        };
        let malformed = || ApiError::invalid("secret", format!("secret must be {SECRET_FORM}"));
        let secret = self.secret.as_ref().map(|text| parse_secret(text).ok_or_else(malformed));
        let default = WebhookOptions::default();
        let options = WebhookOptions {
            timeout_ms: duration_ms(
                "webhookTimeout",
                self.webhook_timeout.as_deref(),
                default.timeout_ms,
            )?,
            concurrency: self.webhook_concurrency.unwrap_or(default.concurrency),
            ..default
        };
        let mut webhook =
            Webhook { options, ..Webhook::new(url, secret.transpose()?.unwrap_or_default()) };
        webhook.set_headers(self.webhook_headers.clone().unwrap_or_default());
        Ok(Some(webhook))
    }

    fn hours(&self) -> Result<Option<Hours>, ApiError> {
        match (&self.hours, &self.time_zone) {
            (Some(hours), Some(zone)) => {
                Ok(Some(Hours::parse(hours, zone).map_err(ServiceError::from)?))
            }
            (Some(_), None) => Err(ApiError::invalid(
                "timeZone",
                "timeZone is missing; give that of hours, such as Europe/Berlin or UTC",
            )),
            (None, Some(_)) => {
                Err(ApiError::invalid("timeZone", "timeZone goes with hours; give hours too"))
            }
            (None, None) => Ok(None),
        }
    }

    fn into_spec(self) -> Result<RuleSpec, ApiError> {
        let (dwell_ms, webhook) = (self.dwell_ms.unwrap_or_default(), self.webhook()?);
        let kind = |name: &String| {
            name.parse().map_err(|_| {
                let detail = format!(
                    "kinds has {:?}; choose from {}",
                    shorten(name),
                    EventKind::selectable_text()
                );
                ApiError::invalid("kinds", detail)
            })
        };
        let mut kinds: Vec<EventKind> =
            self.kinds.iter().flatten().map(kind).collect::<Result<_, _>>()?;
        kinds.sort_unstable();
        kinds.dedup();
        let until = self.until.as_deref().map(Filter::parse).transpose();
        let spec = RuleSpec {
            until: until
                .map_err(|error| ApiError::invalid("until", format!("until is invalid {error}")))?,
            hours: self.hours()?,
            subjects: self.subjects,
            fences: self.fences,
            pair_by: self.pair_by,
            fields: self.fields.into_iter().flatten().collect(),
            filter: filter::condition(&self.r#where.unwrap_or_default())?,
            kinds,
            dwell_ms,
            silent_ms: self.silent_ms.unwrap_or_default(),
            exit_buffer: self.exit_buffer.unwrap_or_default(),
            retention_ms: duration_ms(
                "retention",
                self.retention.as_deref(),
                RETENTION_DEFAULT_MS,
            )?,
            webhook,
            history: None,
        };
        Ok(if self.kinds.is_some() { spec } else { spec.with_default_kinds() })
    }
}

/// Returns why a trigger's conditions may not mean what was intended.
pub fn hints(RuleSpec { filter, until, .. }: &RuleSpec) -> Vec<String> {
    filter.iter().chain(until).flat_map(Filter::hints).collect()
}
