//! What waits for one life of an actor.
//!
//! ractor hands over one message at a time, boxed, and looks at three other ports before each. Here it tells the actor once that there
//! are some, and the actor takes what there is. Invariant: while something waits, the actor is about to look.

use std::collections::VecDeque;

use parking_lot::Mutex;
use ractor::ActorRef;

/// For how many messages an empty mailbox keeps room.
const ROOM: usize = 1_024;

/// Tells an actor that something waits in its mailbox.
#[derive(Debug, Clone, Copy)]
pub struct MailNotice;

/// The mailbox of one life.
pub struct Mailbox<T> {
    actor: ActorRef<MailNotice>,
    queue: Mutex<MailQueue<T>>,
}

struct MailQueue<T> {
    waiting: VecDeque<T>,
    /// Whether the actor was told, and has not found the mailbox empty since.
    is_told: bool,
    has_ended: bool,
}

impl<T> Mailbox<T> {
    /// Makes the mailbox of an actor that begins.
    pub fn new(actor: ActorRef<MailNotice>) -> Self {
        let queue = MailQueue { waiting: VecDeque::new(), is_told: false, has_ended: false };
        Self { actor, queue: Mutex::new(queue) }
    }

    /// Puts a message in. Returns whether there is an actor to take it.
    pub fn put(&self, message: T) -> bool {
        let was_told = {
            let mut queue = self.queue.lock();
            if queue.has_ended {
                return false;
            }
            queue.waiting.push_back(message);
            std::mem::replace(&mut queue.is_told, true)
        };
        was_told || self.tell()
    }

    /// Tells the actor that there is something. Returns whether it lives.
    pub fn tell(&self) -> bool {
        let is_there = self.actor.send_message(MailNotice).is_ok();
        if !is_there {
            self.end();
        }
        is_there
    }

    /// Takes the oldest message out.
    pub fn take(&self) -> Option<T> {
        let mut queue = self.queue.lock();
        let next = queue.waiting.pop_front();
        queue.is_told = next.is_some();
        if next.is_none() {
            queue.waiting.shrink_to(ROOM);
        }
        next
    }

    /// Drops what waits, and takes nothing more.
    pub fn end(&self) {
        let left = {
            let mut queue = self.queue.lock();
            queue.has_ended = true;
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
        AskError, Context, Reply, Worker,
        recorder::Outcome,
        shell::{ActorMessage, Described, Handled, Handling, worker},
        supervisor::{Root, nested},
        test_kit::{kit, until_restarted},
    };

    /// Remembers what it was told.
    struct Listener(Vec<u32>);

    enum Word {
        Number(u32),
        Break,
        Say(Reply<Vec<u32>>),
    }

    impl Described for Word {
        fn kind(&self) -> &'static str {
            "Word"
        }
    }

    impl ActorMessage for Word {}

    impl Worker for Listener {
        type Msg = Word;
        type Args = ();

        fn start((): &(), _: &Handling<'_, Word>) -> Result<Self, String> {
            Ok(Self(Vec::new()))
        }

        fn handle(&mut self, _: &Handling<'_, Word>, word: Word) -> Handled {
            match word {
                Word::Number(number) => self.0.push(number),
                Word::Break => return Err("told to".into()),
                Word::Say(reply) => reply.send(self.0.clone()),
            }
            Ok(Outcome::Done("heard"))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn messages_keep_their_order_and_those_of_a_life_end_with_it() {
        let (kit, from) = (kit(), Arc::<str>::from("test"));
        let (listener, spec) = worker::<Listener>(&kit, "listener", "storage", ());
        let root = Root::start(&kit, "node", vec![nested(&kit, "storage", "node", vec![spec])]);
        let root = root.await.unwrap();
        let tell = |word| assert!(listener.tell(&from, Context::default(), word));
        (0..200).for_each(|number| tell(Word::Number(number)));
        let heard = listener.ask(&from, Context::default(), Word::Say).await;
        assert_eq!(heard, Ok((0..200).collect()), "more than are taken together");
        tell(Word::Break);
        tell(Word::Number(1));
        let lost = listener.ask(&from, Context::default(), Word::Say).await;
        assert_eq!(lost, Err(AskError::Gone { actor: "listener".into() }));
        until_restarted(&kit, "listener", 1).await;
        assert_eq!(listener.ask(&from, Context::default(), Word::Say).await, Ok(Vec::new()));
        assert_eq!(listener.waiting(), 0);
        root.stop().await;
    }
}
