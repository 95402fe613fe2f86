//! What a service manager, such as systemd, is told of a node: that it serves, that it is alive, that it stops. Where there is
//! none (`NOTIFY_SOCKET` is not set), nothing is sent.

use std::{convert::Infallible, future::pending, time::Duration};

pub(super) use sd_notify::NotifyState;
use tracing::warn;

/// The shortest time between two signs of life.
const HEARTBEAT_INTERVAL_MIN: Duration = Duration::from_millis(10);

/// Tells the service manager how the node is.
pub(super) fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        warn!(%error, "the service manager in NOTIFY_SOCKET does not hear this node");
    }
}

/// Gives a sign of life twice in the time that the service manager waits for one. A thread of the runtime gives it: a node whose
/// threads are all stuck is killed, and started again.
pub(super) async fn run_watchdog() -> Infallible {
    let Some(limit) = sd_notify::watchdog_enabled() else { return pending().await };
    let mut heartbeats = tokio::time::interval((limit / 2).max(HEARTBEAT_INTERVAL_MIN));
    loop {
        heartbeats.tick().await;
        // One that is missing is noticed by who waits for it.
        let _ = tokio::spawn(async { notify(NotifyState::Watchdog) }).await;
    }
}
