//! The read loop of an established link: dispatches incoming batches and closes the link when it is
//! no longer needed.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures::StreamExt as _;

use super::{
    LinksInner,
    connection::LinkConnection,
    handshake_io::FrameStream,
    heartbeat::heartbeat_interval,
    link::{CLOSED, Link, LinkState},
};
use nomad_core::boot::DurableSeq;
use nomad_proto::link::{Beat, Frames};

/// Interval for checking whether a replaced link has drained.
const LINGER_TICK: Duration = Duration::from_millis(100);

/// Time the peer has to close its half after this side has closed.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(250);

impl LinksInner {
    /// Runs a link until it ends.
    pub(super) async fn run_link(
        &self,
        link: Arc<Link>,
        mut messages: FrameStream,
        connection: Option<LinkConnection>,
    ) {
        let cleanup = LinkCleanup { inner: self, link: &link };
        let reason = self.read_loop(&link, &mut messages).await;
        self.table.remove(&link, &reason);
        link.close(&reason);
        drop(cleanup);
        // Wait for the peer to close its half, so that nothing sent from here is cut off.
        let rest = async { while let Some(Ok(_)) = messages.next().await {} };
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, rest).await;
        drop(connection);
    }

    /// Processes incoming batches until the link should end, and returns the reason.
    async fn read_loop(&self, link: &Arc<Link>, messages: &mut FrameStream) -> String {
        let mut state = link.watch();
        // The link may have been replaced before this loop started.
        state.mark_changed();
        let mut idle_check = IdleCheck::new(self.options.idle_timeout / 2);
        let heartbeat = tokio::time::sleep(Duration::ZERO);
        let stopped = self.stop.cancelled();
        tokio::pin!(stopped, heartbeat);
        loop {
            let message = tokio::select! {
                biased;
                () = &mut stopped => return "this node is stopping".to_owned(),
                _ = state.changed() => {
                    let now = state.borrow_and_update().clone();
                    match now {
                        LinkState::Open => {}
                        LinkState::Replaced => idle_check = IdleCheck::new(LINGER_TICK),
                        LinkState::Ended(reason) if &*reason == CLOSED => return close_reason(messages).await,
                        LinkState::Ended(reason) => return reason.to_string(),
                    }
                    continue;
                }
                _ = idle_check.ticks.tick() => match self.check_idle(link, &mut idle_check) {
                    Some(reason) => return reason.to_owned(),
                    None => continue,
                },
                () = &mut heartbeat => {
                    heartbeat.set(tokio::time::sleep(heartbeat_interval(self.members.load(Relaxed))));
                    if self.table.address(link.node).is_some() {
                        link.boots.start_reporting();
                    }
                    link.send_heartbeat();
                    continue;
                }
                message = messages.next() => message,
            };
            let taken = match message {
                None => return "the other node closed it".to_owned(),
                Some(Err(reason)) => return reason,
                Some(Ok(Frames {
                    frames,
                    hello: None,
                    proof: None,
                    welcome: None,
                    refusal: None,
                    start: None,
                    beat: heartbeat,
                    kept: store_seq,
                    logged: log_seq,
                    known,
                })) => {
                    // Before dispatching, so that responses are attributed to the current boot.
                    if !link.boots.on_batch(
                        link.node,
                        DurableSeq { store: store_seq, log: log_seq },
                        &known,
                    ) {
                        return "another boot of the node has superseded it".to_owned();
                    }
                    link.boots.report_if_within_group(&frames);
                    if let Some(heartbeat) = &heartbeat {
                        self.on_heartbeat(link, heartbeat);
                    }
                    if frames.is_empty() { Ok(()) } else { self.dispatcher.dispatch(link, frames) }
                }
                Some(Ok(_)) => Err("it sent a handshake message on an open link".to_owned()),
            };
            if let Err(wrong) = taken {
                return wrong;
            }
            tokio::task::consume_budget().await;
        }
    }

    fn on_heartbeat(&self, link: &Link, heartbeat: &Beat) {
        link.on_heartbeat(heartbeat);
        if let Some(seen) = link.clock_sample() {
            self.clock.observe(link.node, seen);
            if self.skew_log.check(&*self.clock) {
                self.table.report_clock();
            }
        }
    }

    /// Returns a close reason if the link is an idle guest, or was replaced and has drained or
    /// timed out.
    fn check_idle(&self, link: &Arc<Link>, idle_check: &mut IdleCheck) -> Option<&'static str> {
        idle_check.count += 1;
        let activity = link.activity();
        let is_quiet = idle_check.activity.replace(activity) == Some(activity);
        let is_idle = is_quiet && link.is_idle();
        if link.state() == LinkState::Replaced {
            let is_late = LINGER_TICK * idle_check.count > self.options.linger_timeout;
            return (is_idle || is_late).then_some("another link has replaced it");
        }
        let is_guest = self.table.address(link.node).is_none();
        (is_guest && is_idle && idle_check.count > 2).then_some("it was idle and not maintained")
    }
}

/// Reads the cause of a closed connection from the receiving half, which reports it promptly.
async fn close_reason(messages: &mut FrameStream) -> String {
    let error = async {
        loop {
            match messages.next().await {
                Some(Ok(_)) => {}
                Some(Err(reason)) => return reason,
                None => return CLOSED.to_owned(),
            }
        }
    };
    tokio::time::timeout(CLOSE_TIMEOUT, error).await.unwrap_or_else(|_| CLOSED.to_owned())
}

/// Timer and state of the idle check.
struct IdleCheck {
    ticks: tokio::time::Interval,
    count: u32,
    activity: Option<u64>,
}

impl IdleCheck {
    fn new(period: Duration) -> Self {
        let mut ticks = tokio::time::interval(period);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        Self { ticks, count: 0, activity: None }
    }
}

/// Removes a link from the table when its task ends, in whatever way.
struct LinkCleanup<'a> {
    inner: &'a LinksInner,
    link: &'a Arc<Link>,
}

impl Drop for LinkCleanup<'_> {
    fn drop(&mut self) {
        let reason = "its task has ended";
        self.inner.table.remove(self.link, reason);
        self.link.close(reason);
    }
}
