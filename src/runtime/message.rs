//! Messages: the traits that an actor's message enum implements, the envelope that carries one, and
//! the reply channel of an ask.

use std::sync::Arc;

use tokio::sync::oneshot;

use crate::Outcome;
use nomad_core::model::{
    time::MonotonicUs,
    trace::{TraceContext, Traceable},
};

/// The trace and deadline of the request that a message belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RequestContext {
    /// The trace, and the span of the sender.
    pub trace: TraceContext,
    /// `None` for background work.
    pub deadline: Option<MonotonicUs>,
}

/// The message enum of an actor.
pub trait ActorMessage: Traceable + Send + 'static {
    /// Returns whether the asker has stopped waiting. Such a message is dropped unhandled.
    fn is_abandoned(&self) -> bool {
        false
    }
}

/// A message in ractor's mailbox, with its request context, its sender and the time it was sent.
pub struct Envelope<M> {
    pub(crate) request: RequestContext,
    pub(crate) from: Arc<str>,
    pub(crate) sent: MonotonicUs,
    pub(crate) message: M,
}

/// The reply channel of an ask.
#[derive(Debug)]
pub struct Reply<T>(pub(crate) oneshot::Sender<T>);

impl<T> Reply<T> {
    /// Sends the response. It is not an error if the asker has stopped waiting.
    pub fn send(self, response: T) {
        let _ = self.0.send(response);
    }

    /// Sends the response and returns `outcome`, for the last line of a handler.
    pub fn end(self, response: T, outcome: Outcome) -> Outcome {
        self.send(response);
        outcome
    }

    /// Returns whether the asker has stopped waiting.
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

/// Implements [`ActorMessage`] for a message enum.
///
/// - `completion` is the type in its variant `Driver`, if the actor has a [`Driver`](crate::driver::Driver).
/// - `asks` are the variants that are dropped unhandled once their `reply` is closed.
/// - `kind` names a message for traces, if it concerns no object and has no detail.
#[macro_export]
macro_rules! actor_message {
    ($name:ty $(, completion: $completion:ty)? $(, asks: $($ask:ident)|+)? $(, kind: $kind:expr)?) => {
        impl $crate::ActorMessage for $name {$(
            fn is_abandoned(&self) -> bool {
                $(matches!(self, Self::$ask { reply, .. } if reply.is_closed()))||+
            }
        )?}
        $(impl $crate::driver::DrivenMessage for $name {
            type Completion = $completion;

            fn from_driver(message: $crate::driver::DriverMessage<$completion>) -> Self {
                Self::Driver(message)
            }
        })?
        $(impl $crate::Traceable for $name {
            fn kind(&self) -> &'static str {
                ($kind)(self)
            }
        })?
    };
}
