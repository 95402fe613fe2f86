//! The source of the `Authorization` header.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use http::HeaderValue;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout, timeout_at};

use crate::{
    Error, ErrorDetail,
    transport::{BoxError, bearer},
};

pub(crate) type Callback =
    Arc<dyn Fn() -> BoxFuture<'static, Result<String, BoxError>> + Send + Sync>;

/// No token, a fixed one, or a callback and its last result.
#[derive(Default)]
pub(crate) struct Token {
    current: Mutex<Option<HeaderValue>>,
    callback: Option<Callback>,
    /// Lets one call at a time run the callback.
    renewal: tokio::sync::Mutex<()>,
}

impl Token {
    pub fn fixed(token: &str) -> Result<Self, Error> {
        let current = Mutex::new(Some(bearer(token).map_err(Error::invalid)?));
        Ok(Self { current, ..Self::default() })
    }

    pub fn from_callback(callback: Callback) -> Self {
        Self { callback: Some(callback), ..Self::default() }
    }

    /// A callback that takes longer than `limit` is dropped and called again, since other calls wait
    /// for it.
    pub async fn header(
        &self,
        deadline: Instant,
        limit: Duration,
    ) -> Result<Option<HeaderValue>, Error> {
        let current = self.current.lock().clone();
        let (None, Some(callback)) = (&current, &self.callback) else { return Ok(current) };
        let late = "the token callback has not returned before the deadline";
        let attempts = async {
            loop {
                if let Ok(renewed) = timeout(limit, self.renew(callback)).await {
                    return renewed;
                }
            }
        };
        let renewed = timeout_at(deadline, attempts).await;
        renewed.map_err(|_| Error::Unavailable(ErrorDetail::new(late)))?.map(Some)
    }

    async fn renew(&self, callback: &Callback) -> Result<HeaderValue, Error> {
        let _renewal = self.renewal.lock().await;
        if let Some(renewed) = self.current.lock().clone() {
            return Ok(renewed);
        }
        let token = callback().await.map_err(|error| {
            Error::Unauthenticated(ErrorDetail::new(format!("the token callback failed: {error}")))
        })?;
        let header = bearer(&token).map_err(Error::invalid)?;
        *self.current.lock() = Some(header.clone());
        Ok(header)
    }

    /// Forgets a header that a node has refused. Returns whether there can be another.
    pub fn discard(&self, refused: Option<&HeaderValue>) -> bool {
        if self.callback.is_some() {
            self.current.lock().take_if(|current| Some(&*current) == refused);
        }
        self.callback.is_some()
    }
}
