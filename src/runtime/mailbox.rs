//! What waits for one life of an actor.
//!
//! ractor hands over one message at a time, boxed, and looks at three other ports before each. Here it tells the actor once that there
//! are some, and the actor takes what there is. Invariant: while something waits, the actor is about to look.

use std::collections::VecDeque;

use parking_lot::Mutex;
use ractor::ActorRef;

/// For how many messages an empty mailbox keeps room.
const RETAINED_CAPACITY: usize = 1_024;

/// Tells an actor that something waits in its mailbox.
#[derive(Debug, Clone, Copy)]
pub struct Wakeup;

/// The mailbox of one life.
pub struct Mailbox<T> {
    actor: ActorRef<Wakeup>,
    queue: Mutex<MailQueue<T>>,
}

struct MailQueue<T> {
    waiting: VecDeque<T>,
    /// Whether the actor was told, and has not found the mailbox empty since.
    is_notified: bool,
    is_closed: bool,
}

impl<T> Mailbox<T> {
    /// Makes the mailbox of an actor that begins.
    pub fn new(actor: ActorRef<Wakeup>) -> Self {
        let queue = MailQueue { waiting: VecDeque::new(), is_notified: false, is_closed: false };
        Self { actor, queue: Mutex::new(queue) }
    }

    /// Puts a message in. Returns whether there is an actor to take it.
    pub fn push(&self, message: T) -> bool {
        let was_notified = {
            let mut queue = self.queue.lock();
            if queue.is_closed {
                return false;
            }
            queue.waiting.push_back(message);
            std::mem::replace(&mut queue.is_notified, true)
        };
        was_notified || self.wake()
    }

    /// Tells the actor that there is something. Returns whether it lives.
    pub fn wake(&self) -> bool {
        let is_alive = self.actor.send_message(Wakeup).is_ok();
        if !is_alive {
            self.close();
        }
        is_alive
    }

    /// Takes the oldest message out.
    pub fn pop(&self) -> Option<T> {
        let mut queue = self.queue.lock();
        let next = queue.waiting.pop_front();
        queue.is_notified = next.is_some();
        if next.is_none() {
            queue.waiting.shrink_to(RETAINED_CAPACITY);
        }
        next
    }

    /// Drops what waits, and takes nothing more.
    pub fn close(&self) {
        let left = {
            let mut queue = self.queue.lock();
            queue.is_closed = true;
            std::mem::take(&mut queue.waiting)
        };
        // Without the lock: what is dropped may tell its sender, which may be this actor.
        drop(left);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use crate::{
        ActorContext, ActorMessage, AskError, HandlerResult, Outcome, Reply, RequestContext,
        Traceable, Worker,
        supervisor::{RootSupervisor, nested},
        testing::{test_system, until_restarted},
        worker,
    };

    /// Remembers what it was told.
    struct Listener(Vec<u32>);

    enum ListenerMsg {
        Number(u32),
        Fail,
        GetReceived(Reply<Vec<u32>>),
    }

    impl Traceable for ListenerMsg {
        fn kind(&self) -> &'static str {
            "Word"
        }
    }

    impl ActorMessage for ListenerMsg {}

    impl Worker for Listener {
        type Msg = ListenerMsg;
        type Args = ();

        fn start((): &(), _: &ActorContext<'_, ListenerMsg>) -> Result<Self, String> {
            Ok(Self(Vec::new()))
        }

        fn handle(
            &mut self,
            _: &ActorContext<'_, ListenerMsg>,
            message: ListenerMsg,
        ) -> HandlerResult {
            match message {
                ListenerMsg::Number(number) => self.0.push(number),
                ListenerMsg::Fail => return Err("told to".into()),
                ListenerMsg::GetReceived(reply) => reply.send(self.0.clone()),
            }
            Ok(Outcome::Done("heard"))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn mailbox_is_fifo_and_cleared_on_restart() {
        let (system, from) = (test_system(), Arc::<str>::from("test"));
        let (listener, spec) = worker::<Listener>(&system, "listener", "storage", ());
        let root = RootSupervisor::start(
            &system,
            "node",
            vec![nested(&system, "storage", "node", vec![spec])],
        );
        let root = root.await.unwrap();
        let tell = |message| assert!(listener.tell(&from, RequestContext::default(), message));
        (0..200).for_each(|number| tell(ListenerMsg::Number(number)));
        let received =
            listener.ask(&from, RequestContext::default(), ListenerMsg::GetReceived).await;
        assert_eq!(received, Ok((0..200).collect()), "more than are taken together");
        tell(ListenerMsg::Fail);
        tell(ListenerMsg::Number(1));
        let lost = listener.ask(&from, RequestContext::default(), ListenerMsg::GetReceived).await;
        assert_eq!(lost, Err(AskError::Gone { actor: "listener".into() }));
        until_restarted(&system, "listener", 1).await;
        assert_eq!(
            listener.ask(&from, RequestContext::default(), ListenerMsg::GetReceived).await,
            Ok(Vec::new())
        );
        assert_eq!(listener.mailbox_len(), 0);
        root.stop().await;
    }
}
