//! Service manager notifications (`sd_notify`): ready, watchdog and stopping. Nothing is sent
//! unless `NOTIFY_SOCKET` is set.

use std::{convert::Infallible, future::pending, time::Duration};

pub(super) use sd_notify::NotifyState;
use tracing::warn;

/// Minimum interval between watchdog heartbeats.
const HEARTBEAT_INTERVAL_MIN: Duration = Duration::from_millis(10);

pub(super) fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        warn!(%error, "cannot notify the service manager at NOTIFY_SOCKET");
    }
}

/// Sends two heartbeats per watchdog interval. They are sent from a runtime worker, so a node whose
/// workers are all stuck is killed and restarted.
pub(super) async fn run_watchdog() -> Infallible {
    let Some(limit) = sd_notify::watchdog_enabled() else { match pending::<Infallible>().await {} };
    let mut heartbeats = tokio::time::interval((limit / 2).max(HEARTBEAT_INTERVAL_MIN));
    loop {
        heartbeats.tick().await;
        // The service manager detects a missed heartbeat.
        let _ = tokio::spawn(async { notify(NotifyState::Watchdog) }).await;
    }
}
