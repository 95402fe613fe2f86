//! Forgets an object.

use std::time::Duration;

use http::Method;
use tokio::time::sleep;

use crate::{
    Call, Client, Error, ErrorDetail,
    attempts::Resend,
    operator::Forgetting,
    transport::{Request, Response},
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The options of [`Client::forget`].
#[derive(Debug, Clone, Copy)]
#[must_use]
pub struct Forget {
    rewrite: bool,
    wait: Duration,
}

impl Default for Forget {
    fn default() -> Self {
        Self { rewrite: true, wait: Duration::from_secs(60) }
    }
}

impl Forget {
    /// With `false`, each node rewrites its store only within its `schedule.purge`.
    pub fn rewrite(self, rewrite: bool) -> Self {
        Self { rewrite, ..self }
    }

    /// Sets how long a node or a group may stay out of reach. The default is a minute.
    pub fn wait(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }
}

impl Client {
    /// Removes an object with its history, events, copies and lost-and-found entries. No node's files then have its data.
    ///
    /// What stays out of reach is named by an [`Error::OutcomeUnknown`]. The call can be repeated, and its timeout is that of each request.
    pub fn forget(
        &self,
        id: impl Into<String>,
        Forget { rewrite, wait }: Forget,
    ) -> Call<'static, ()> {
        let id = id.into();
        Call::new(self, move |target| async move {
            let mut cursor = None;
            let mut reached_at = crate::clock::now();
            loop {
                let query = [
                    ("id", Some(id.clone())),
                    ("rewrite", Some(rewrite.to_string())),
                    ("cursor", cursor),
                ];
                let request = Request::new(Method::POST, "/nomad/v1/forget").query(query);
                let decode = |response: Response| response.json::<Forgetting>();
                let sent = target.client.execute(
                    request,
                    "",
                    Resend::UntilDeadline,
                    target.deadline(),
                    decode,
                );
                let Forgetting { complete, next, missing, failures, .. } = sent.await?;
                if complete {
                    return Ok(());
                }
                let now = crate::clock::now();
                if missing.is_empty() {
                    reached_at = now;
                }
                if !failures.is_empty() || now - reached_at > wait {
                    let reasons = [failures, missing].concat().join(", ");
                    let message = format!("data of {id:?} may still be stored: {reasons}");
                    return Err(Error::OutcomeUnknown(ErrorDetail::new(message)));
                }
                cursor = next;
                sleep(POLL_INTERVAL).await;
            }
        })
    }
}
