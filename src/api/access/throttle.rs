//! Limits the processor time that one address can spend on tokens that are not valid.
//!
//! An address checks one signature at a time, and pauses after a failure. It is slowed down and not
//! locked out, because good clients may share it. A token in the cache does not come here.

use std::{
    hash::{BuildHasher as _, RandomState},
    net::IpAddr,
    pin::Pin,
    time::Duration,
};

use tokio::{
    sync::Mutex,
    time::{Sleep, sleep, timeout},
};

use crate::{
    error::{ApiError, ErrorCode},
    server::admission::client_address,
};

/// Addresses are hashed into this many queues.
const QUEUES: usize = 1_024;

/// The pause after a failure: about a hundred times the cost of a signature check.
const PAUSE: Duration = Duration::from_millis(10);

/// The longest wait in a queue. Admission limits its length.
const WAIT_MAX: Duration = Duration::from_secs(1);

pub struct Throttle {
    hasher: RandomState,
    /// Each holds the current pause, which a client therefore cannot skip by cancelling its request.
    queues: Vec<Mutex<Option<Pin<Box<Sleep>>>>>,
}

impl Throttle {
    pub fn new() -> Self {
        Self { hasher: RandomState::new(), queues: (0..QUEUES).map(|_| Mutex::default()).collect() }
    }

    fn queue_index(&self, address: IpAddr) -> usize {
        self.hasher.hash_one(client_address(address)) as usize % QUEUES
    }

    /// Runs `verify` in the address's turn.
    ///
    /// # Errors
    /// The outer error: the turn has not come in time.
    pub async fn run<T, E>(
        &self,
        address: IpAddr,
        verify: impl FnOnce() -> Result<T, E>,
    ) -> Result<Result<T, E>, ApiError> {
        let turn = async {
            let mut pause = self.queues.get(self.queue_index(address))?.lock().await;
            if let Some(pause) = pause.as_mut() {
                pause.await;
            }
            Some(pause)
        };
        let Ok(Some(mut pause)) = timeout(WAIT_MAX, turn).await else {
            let detail = format!("{address} sends too many tokens that are not valid; retry later");
            return Err(ApiError::new(ErrorCode::ResourceExhausted, detail));
        };
        let result = verify();
        *pause = result.is_err().then(|| Box::pin(sleep(PAUSE)));
        Ok(result)
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, future::join_all};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn flood_of_failures_is_bounded_and_delays_no_other_address() {
        let throttle = Throttle::new();
        let flooder = IpAddr::from([192, 0, 2, 1]);
        let mut others = (2..=255).map(|host| IpAddr::from([192, 0, 2, host]));
        let other = others.find(|it| throttle.queue_index(*it) != throttle.queue_index(flooder));
        let flood = join_all((0..1_000).map(|_| throttle.run(flooder, || Err::<(), _>(()))));
        let mut flood = std::pin::pin!(flood);
        assert!(flood.as_mut().now_or_never().is_none());
        tokio::task::yield_now().await;
        let served = throttle.run(other.unwrap(), || Ok::<_, ()>(())).now_or_never();
        assert_eq!(served, Some(Ok(Ok(()))));
        let checked = flood.await.iter().filter(|result| result.is_ok()).count();
        assert!((50..=110).contains(&checked), "{checked}");
        assert_eq!(throttle.run(flooder, || Ok::<_, ()>(())).await, Ok(Ok(())));
    }
}
