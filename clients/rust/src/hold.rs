//! A hold: keeps an object from expiring for as long as this client lives.

use std::time::Duration;

use serde_json::json;
use tokio::{sync::watch, time::timeout_at};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    Call, Client, Error, ErrorDetail,
    attempts::{Attempts, Resend},
    socket::{Socket, failure_of, within},
    transport::{Failure, Refusal},
};

/// A node reports each renewal, every 10 s.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// Holds an object from a task, and holds it again at another node after a failure. Dropping it starts the grace.
#[derive(Debug)]
#[must_use = "the hold ends when it is dropped"]
pub struct Hold {
    client: Client,
    is_released: watch::Sender<bool>,
    end: watch::Receiver<Option<Result<(), Error>>>,
    _task: AbortOnDropHandle<()>,
}

impl Client {
    /// Keeps an existing object from expiring until `grace` after this client has gone. That needs the grant `hold`.
    pub fn hold(&self, id: impl Into<String>, grace: Duration) -> Call<'static, Hold> {
        let id = id.into();
        Call::new(self, move |target| async move {
            let (client, is_released) = (target.client.clone(), watch::Sender::new(false));
            let mut holder = Holder {
                client: client.clone(),
                id,
                grace,
                number: rand::random(),
                is_released: is_released.subscribe(),
            };
            let socket =
                holder.take(&mut Attempts::new(&client, Resend::Read, target.deadline())).await?;
            let (ended, end) = watch::channel(None);
            let task =
                tokio::spawn(
                    async move { drop(ended.send_replace(Some(holder.run(socket).await))) },
                );
            Ok(Hold { client, is_released, end, _task: AbortOnDropHandle::new(task) })
        })
    }
}

impl Hold {
    /// Waits until the hold is lost: the object has expired or was deleted, or another client holds it.
    pub async fn lost(&self) -> Error {
        match self.ended().await {
            Err(error) => error,
            Ok(()) => std::future::pending().await,
        }
    }

    /// Ends the hold, and lets the object expire at once.
    pub fn release(self) -> Call<'static, ()> {
        Call::new(&self.client.clone(), move |target| async move {
            self.is_released.send_replace(true);
            let late = || {
                Error::OutcomeUnknown(ErrorDetail::new(
                    "the release was not confirmed; the object expires by itself",
                ))
            };
            timeout_at(target.deadline(), self.ended()).await.unwrap_or_else(|_| Err(late()))
        })
    }

    async fn ended(&self) -> Result<(), Error> {
        let mut end = self.end.clone();
        let ended = end.wait_for(Option::is_some).await.ok().and_then(|end| end.clone());
        ended
            .unwrap_or_else(|| Err(Error::Unavailable(ErrorDetail::new("the runtime has stopped"))))
    }
}

struct Holder {
    client: Client,
    id: String,
    grace: Duration,
    /// Orders the attempts, so that a node which reads one late cannot replace a later one.
    number: u32,
    is_released: watch::Receiver<bool>,
}

impl Holder {
    async fn take(&mut self, attempts: &mut Attempts) -> Result<Socket, Error> {
        loop {
            let attempt = attempts.begin().await?;
            self.number = self.number.wrapping_add(1).max(1);
            let grace_ms = u32::try_from(self.grace.as_millis()).unwrap_or(u32::MAX);
            let request =
                json!({ "hold": { "id": self.id, "graceMs": grace_ms, "number": self.number } });
            let taken = async {
                let mut socket = Socket::open(&self.client, &attempt).await?;
                socket.send(request.to_string()).await?;
                within(attempt.limit, next_status(&mut socket)).await.map(|_| socket)
            };
            match taken.await {
                Ok(socket) => return Ok(socket),
                Err(failure) => attempts.failed(&attempt, failure).await?,
            }
        }
    }

    /// Returns once the hold is released.
    async fn run(mut self, mut socket: Socket) -> Result<(), Error> {
        loop {
            let Err(failure) = self.follow(&mut socket).await else { return Ok(()) };
            let mut attempts = Attempts::of_reconnection(&self.client);
            attempts.failed(&socket.attempt, failure).await?;
            // The old socket stays open until then, so that its grace does not begin.
            socket = self.take(&mut attempts).await?;
        }
    }

    async fn follow(&mut self, socket: &mut Socket) -> Result<(), Failure> {
        self.is_released.mark_changed();
        loop {
            tokio::select! {
                is_released = within(SILENCE_MAX, next_status(socket)) => if is_released? { return Ok(()) },
                Ok(()) = self.is_released.changed() => if *self.is_released.borrow() {
                    socket.send(json!({ "release": self.id }).to_string()).await?;
                },
            }
        }
    }
}

/// Waits for the next status of the socket's hold, and returns whether that is released.
async fn next_status(socket: &mut Socket) -> Result<bool, Failure> {
    loop {
        let mut reply = socket.receive().await?;
        reply.events.iter().find_map(failure_of).map_or(Ok(()), Err)?;
        match reply.holds.pop() {
            Some(status) if status.code.is_empty() => return Ok(status.released),
            Some(status) => return Err(Refusal::of_code(status.code, status.message).into()),
            None => {}
        }
    }
}
