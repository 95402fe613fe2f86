//! The WebSocket that concurrent calls share. clients/README.md has the rules.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    iter,
    sync::Arc,
    time::Duration,
};

use futures::{SinkExt as _, Stream, StreamExt as _};
use http::HeaderValue;
use parking_lot::Mutex;
use serde::{Deserialize, de::IgnoredAny};
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, timeout},
};
use tokio_tungstenite::tungstenite::{self, Message};

use crate::{
    attempts::{Attempt, Key},
    batch::WireResult,
    clock::{after, now},
    pipelined::Pipelined,
    socket,
    transport::Failure,
};

pub(crate) const OTHER_CALLS_MIN: usize = 4;
const WAITING_MAX: usize = 1_000;
const MESSAGE_OPERATIONS_MAX: usize = 64;
const IDLE: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_secs(10);

/// `None` if the node has not read the operation, and never will.
type Outcome = Option<Result<WireResult, Failure>>;

/// The pipeline in use at one node.
#[derive(Debug, Default)]
pub(crate) struct PipelineSlot(Mutex<Option<Arc<Pipeline>>>);

#[derive(Debug, Default)]
struct Pipeline {
    authorization: Option<HeaderValue>,
    state: Mutex<State>,
    has_unsent: Notify,
}

#[derive(Debug, Default)]
struct State {
    is_open: bool,
    last_tag: u64,
    waiting: HashMap<u64, oneshot::Sender<Outcome>>,
    unsent: BTreeMap<u64, String>,
    ids: HashSet<String>,
    /// Set once it takes no more operations: when the next one may be opened.
    replace_at: Option<Instant>,
}

#[derive(Deserialize)]
struct Reply {
    #[serde(default)]
    results: Vec<Tagged>,
    end: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct Tagged {
    tag: u64,
    result: WireResult,
}

/// Removes an operation when its call ends or is dropped.
struct Registration<'a> {
    pipeline: &'a Pipeline,
    tag: u64,
    id: &'a str,
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let mut state = self.pipeline.state.lock();
        state.waiting.remove(&self.tag);
        state.unsent.remove(&self.tag);
        state.ids.remove(self.id);
    }
}

impl PipelineSlot {
    /// Sends an operation, and opens a pipeline for it if that is due.
    pub async fn execute(
        &self,
        attempt: &Attempt,
        operation: &Pipelined,
        key: Option<Key>,
    ) -> Outcome {
        let pipeline = self.current(attempt);
        if attempt.limit < attempt.limit_max && !pipeline.state.lock().is_open {
            return None;
        }
        let (sender, mut receiver) = oneshot::channel();
        let registration = pipeline.register(operation, key, sender)?;
        if let Ok(Ok(outcome)) = timeout(attempt.limit, &mut receiver).await {
            return outcome;
        }
        let mut state = pipeline.state.lock();
        state.replace_at.get_or_insert(after(PAUSE));
        let is_sent = state.unsent.remove(&registration.tag).is_none();
        Some(Err(Failure::Timeout { waited: attempt.limit, is_sent }))
    }

    fn current(&self, attempt: &Attempt) -> Arc<Pipeline> {
        let mut slot = self.0.lock();
        slot.take_if(|it| {
            it.authorization != attempt.authorization
                || it.state.lock().replace_at.is_some_and(|at| at <= now())
        });
        Arc::clone(slot.get_or_insert_with(|| {
            let authorization = attempt.authorization.clone();
            let pipeline = Arc::new(Pipeline { authorization, ..Pipeline::default() });
            let failure = Some("its task was cancelled".to_owned());
            tokio::spawn(
                Connection { pipeline: Arc::clone(&pipeline), failure }.run(attempt.clone()),
            );
            pipeline
        }))
    }
}

impl Pipeline {
    fn register<'a>(
        &'a self,
        operation: &'a Pipelined,
        key: Option<Key>,
        sender: oneshot::Sender<Outcome>,
    ) -> Option<Registration<'a>> {
        let mut state = self.state.lock();
        let has_capacity = state.replace_at.is_none() && state.ids.len() < WAITING_MAX;
        if !has_capacity || !state.ids.insert(operation.id.clone()) {
            return None;
        }
        state.last_tag += 1;
        let tag = state.last_tag;
        state.waiting.insert(tag, sender);
        state.unsent.insert(tag, operation.tagged(tag, key));
        self.has_unsent.notify_one();
        Some(Registration { pipeline: self, tag, id: &operation.id })
    }

    async fn next_message(&self) -> Message {
        loop {
            let unsent = iter::from_fn(|| self.state.lock().unsent.pop_first());
            let texts: Vec<_> = unsent.take(MESSAGE_OPERATIONS_MAX).map(|(_, text)| text).collect();
            if !texts.is_empty() {
                return Message::text(format!(r#"{{"operations":[{}]}}"#, texts.join(",")));
            }
            self.has_unsent.notified().await;
            // Lets the other calls that are ready join the message.
            tokio::task::yield_now().await;
        }
    }

    /// Returns when the pipeline is idle, or the node has ended it.
    async fn receive(
        &self,
        mut frames: impl Stream<Item = tungstenite::Result<Message>> + Unpin,
    ) -> Result<(), Failure> {
        loop {
            let Ok(frame) = timeout(IDLE, frames.next()).await else {
                let mut state = self.state.lock();
                if state.waiting.is_empty() {
                    state.replace_at.get_or_insert(now());
                    return Ok(());
                }
                continue;
            };
            let frame = frame.ok_or_else(|| Failure::broken("the node closed the pipeline"))?;
            let Message::Text(text) = frame.map_err(Failure::broken)? else { continue };
            let Reply { results, end } =
                serde_json::from_str(&text).map_err(Failure::unexpected)?;
            let mut state = self.state.lock();
            for Tagged { tag, result } in results {
                if let Some(call) = state.waiting.remove(&tag) {
                    let _ = call.send(Some(Ok(result)));
                }
            }
            if end.is_some() {
                return Ok(());
            }
        }
    }
}

/// The task of a pipeline. However it ends, it ends the waiting calls.
struct Connection {
    pipeline: Arc<Pipeline>,
    /// Without one, the node has read none of them.
    failure: Option<String>,
}

impl Connection {
    async fn run(mut self, attempt: Attempt) {
        let Ok(socket) = socket::connect(&attempt, "pipeline", attempt.limit_max / 2).await else {
            return;
        };
        self.pipeline.state.lock().is_open = true;
        let (mut sink, frames) = socket.split();
        let send = async {
            while sink.send(self.pipeline.next_message().await).await.is_ok() {}
            // The receiver ends the calls, after the results that have already arrived.
            std::future::pending().await
        };
        let end = tokio::select! {
            biased;
            end = self.pipeline.receive(frames) => end,
            end = send => end,
        };
        self.failure = end.err().map(|failure| failure.to_string());
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let State { waiting, unsent, replace_at, .. } = &mut *self.pipeline.state.lock();
        replace_at.get_or_insert(after(PAUSE));
        for (tag, call) in waiting.drain() {
            let failure = self.failure.as_deref().filter(|_| !unsent.contains_key(&tag));
            let _ = call.send(failure.map(|failure| Err(Failure::broken(failure))));
        }
    }
}
