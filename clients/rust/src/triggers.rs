//! Triggers, and the consumer of their events.

use std::{collections::VecDeque, time::Duration};

use http::Method;
use serde_json::json;

use crate::{
    Call, Client, Error, Target,
    attempts::Resend,
    transport::{Backoff, Request, Response, encode},
    wire::{NewTrigger, Trigger, TriggerEvent, TriggerEvents},
};

/// A node ends the wait earlier if the attempt has less time.
const WAIT_MS: u64 = 10_000;

fn request(method: Method, name: &str, resource: &str) -> Result<Request, Error> {
    if matches!(name, "" | "." | "..") {
        return Err(Error::invalid(format!("{name:?} is not the name of a trigger")));
    }
    Ok(Request::new(method, format!("/nomad/v1/triggers/{}{resource}", encode(name))))
}

impl Client {
    /// Creates or changes a trigger. The result has its webhook's secret.
    pub fn put_trigger(
        &self,
        name: impl Into<String>,
        trigger: NewTrigger,
    ) -> Call<'static, Trigger> {
        let name = name.into();
        Call::new(self, |target| async move {
            let request = request(Method::PUT, &name, "")?.json(&trigger);
            let decode = |response: Response| response.json();
            target
                .client
                .execute(request, "", Resend::UntilDeadline, target.deadline(), decode)
                .await
        })
    }

    /// Deletes a trigger with its events, and yields whether it existed.
    pub fn delete_trigger(&self, name: impl Into<String>) -> Call<'static, bool> {
        let name = name.into();
        Call::new(self, |target| async move {
            let (request, resend) = (request(Method::DELETE, &name, "")?, Resend::UntilDeadline);
            match target.client.execute(request, "", resend, target.deadline(), |_| Ok(true)).await
            {
                Err(Error::NotFound(_)) => Ok(false),
                result => result,
            }
        })
    }

    /// Returns a consumer of a trigger's events. It sends nothing yet.
    pub fn events(&self, trigger: impl Into<String>) -> Events {
        let (page, processed) = Default::default();
        let (target, name) = (Target::new(self), trigger.into());
        Events { target, name, page_size: None, lease: None, page, processed, has_started: false }
    }
}

/// Takes the events of a trigger: at least once, and in order for each subject.
///
/// A page is acknowledged when the event after it is requested. The events of a consumer that ends before
/// then are delivered again after the lease.
#[derive(Debug)]
pub struct Events {
    target: Target,
    name: String,
    page_size: Option<usize>,
    lease: Option<Duration>,
    page: VecDeque<TriggerEvent>,
    /// The ids of the events that were returned, and are not acknowledged yet.
    processed: Vec<String>,
    has_started: bool,
}

impl Events {
    /// The number of events per request; default 100.
    #[must_use]
    pub fn page_size(self, page_size: usize) -> Self {
        Self { page_size: Some(page_size), ..self }
    }

    /// The time for a page, after which other consumers get its events; default 30 s.
    #[must_use]
    pub fn lease(self, lease: Duration) -> Self {
        Self { lease: Some(lease), ..self }
    }

    /// Waits for the next event. Once a node has responded, it outlasts any outage. Dropping the future loses
    /// no event.
    pub async fn next(&mut self) -> Result<TriggerEvent, Error> {
        let mut backoff = Backoff::default();
        loop {
            if let Some(event) = self.page.pop_front() {
                self.processed.push(event.id.clone());
                return Ok(event);
            }
            match self.take_page().await {
                Ok(()) => self.has_started = true,
                Err(Error::Unavailable(_)) if self.has_started => {
                    tokio::time::sleep(backoff.next_delay()).await
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Acknowledges the events that were returned so far. Call it before a consumer ends.
    pub async fn acknowledge(&mut self) -> Result<(), Error> {
        if !self.processed.is_empty() {
            let request =
                request(Method::POST, &self.name, "/acks")?.json(&json!({ "ids": self.processed }));
            // It is idempotent, so it is retried like a read.
            self.target.client.read(request, self.target.deadline(), |_| Ok(())).await?;
            self.processed.clear();
        }
        Ok(())
    }

    async fn take_page(&mut self) -> Result<(), Error> {
        self.acknowledge().await?;
        let request = request(Method::GET, &self.name, "/events")?.query([
            ("limit", self.page_size.map(|size| size.to_string())),
            ("leaseMs", self.lease.map(|lease| lease.as_millis().max(1).to_string())),
            ("waitMs", Some(WAIT_MS.to_string())),
        ]);
        let decode = |response: Response| response.json::<TriggerEvents>();
        self.page =
            self.target.client.read(request, self.target.deadline(), decode).await?.events.into();
        Ok(())
    }
}
