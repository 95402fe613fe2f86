//! A link from its place in the table to its end: reads what comes, and closes the link when it is not needed any more.

use std::{sync::Arc, time::Duration};

use futures::StreamExt as _;

use super::{
    LinksInner,
    connection::LinkConnection,
    handshake_io::FrameStream,
    link::{CLOSED, Link, LinkState},
};
use nomad_core::boot::DurableSeq;
use nomad_proto::link::{Beat, Frames};

/// How often a link that was replaced is looked at, until nothing is under way on it.
const LINGER_TICK: Duration = Duration::from_millis(100);

/// How often each side says what its clock shows.
const HEARTBEAT_PERIOD: Duration = Duration::from_secs(1);

/// How long the other side of a link that this one ends has to end it too.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(250);

impl LinksInner {
    /// Follows a link to its end.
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
        // The other side ends its half when it has seen the end of this one; then nothing of ours is cut off.
        let rest = async { while let Some(Ok(_)) = messages.next().await {} };
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, rest).await;
        drop(connection);
    }

    /// Takes what comes until the link is to end, and says why.
    async fn read_loop(&self, link: &Arc<Link>, messages: &mut FrameStream) -> String {
        let mut state = link.watch();
        // It may have been replaced before it is followed.
        state.mark_changed();
        let mut idle_check = IdleCheck::new(self.options.idle_timeout / 2);
        let mut heartbeats = IdleCheck::new(HEARTBEAT_PERIOD).ticks;
        let stopped = self.stop.cancelled();
        tokio::pin!(stopped);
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
                _ = heartbeats.tick() => {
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
                    // Before the frames: their answers count for the start that is known now.
                    if !link.boots.on_batch(
                        link.node,
                        DurableSeq { store: store_seq, log: log_seq },
                        &known,
                    ) {
                        return "another start of the node has taken its place".to_owned();
                    }
                    if let Some(heartbeat) = &heartbeat {
                        self.on_heartbeat(link, heartbeat);
                    }
                    if frames.is_empty() { Ok(()) } else { self.dispatcher.dispatch(link, frames) }
                }
                Some(Ok(_)) => Err("it sent a part of a handshake".to_owned()),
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

    /// Says why a link is to end that is of no more use.
    fn check_idle(&self, link: &Arc<Link>, idle_check: &mut IdleCheck) -> Option<&'static str> {
        idle_check.count += 1;
        let activity = link.activity();
        let is_quiet = idle_check.activity.replace(activity) == Some(activity);
        let is_idle = is_quiet && link.is_idle();
        if link.state() == LinkState::Replaced {
            let is_late = LINGER_TICK * idle_check.count > self.options.linger_timeout;
            return (is_idle || is_late).then_some("another link has taken its place");
        }
        let is_guest = self.table.address(link.node).is_none();
        (is_guest && is_idle && idle_check.count > 2).then_some("it was idle, and not to be kept")
    }
}

/// What the other half of the stream says of a closed connection, which it does at once.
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

/// When a link is looked at, and what was seen.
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
