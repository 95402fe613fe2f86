//! The messages of an actor that drives a replicated set.

use nomad_core::replicated_set::{Receipt, SetContent, SetEvent};
use nomad_runtime::{
    ActorMessage, Reply, Traceable,
    driver::{DrivenMessage, DriverMessage},
};

#[derive(Debug)]
pub enum SetMsg<C: SetContent> {
    /// Ask: adds entries, and sends them to all peers. Without any, it compares the copy with theirs.
    Synchronize { entries: Vec<C::Entry>, reply: Reply<Receipt> },
    /// Ask: another node's request.
    PeerRequest { request: C::Request, is_member: bool, reply: Reply<Result<C::Response, String>> },
    /// Tell: a completion, a change of the peers, or a tick.
    Driver(DriverMessage<Completion<C>>),
}

/// The result of an effect.
#[derive(Debug)]
pub struct Completion<C: SetContent>(pub(crate) SetEvent<C>);

impl<C: SetContent> Traceable for Completion<C> {
    fn kind(&self) -> &'static str {
        (&self.0).into()
    }
}

impl<C: SetContent> Traceable for SetMsg<C> {
    fn kind(&self) -> &'static str {
        match self {
            Self::Synchronize { .. } => "Synchronize",
            Self::PeerRequest { .. } => "PeerRequest",
            Self::Driver(driver_message) => driver_message.kind(),
        }
    }
}

impl<C: SetContent> ActorMessage for SetMsg<C> {}

impl<C: SetContent> DrivenMessage for SetMsg<C> {
    type Completion = Completion<C>;

    fn from_driver(message: DriverMessage<Completion<C>>) -> Self {
        Self::Driver(message)
    }
}

pub(crate) type PeerReply<C> = Reply<Result<<C as SetContent>::Response, String>>;
