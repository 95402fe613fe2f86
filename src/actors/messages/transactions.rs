//! The messages of the `transactions` actor.

use strum::IntoStaticStr;

use nomad_core::{
    model::{object::ObjectId, time::MonotonicUs},
    transaction::{
        Committed, LockedObject, Operation, Priority, TransactionEvent, TransactionFailure,
        WaitOutcome,
    },
};
use nomad_runtime::{Reply, Traceable, actor_message, driver::DriverMessage};

#[derive(Debug, IntoStaticStr)]
pub enum TransactionsMsg {
    /// Ask: runs a transaction whose operations are valid.
    Begin {
        operations: Vec<(ObjectId, Operation)>,
        reply: Reply<Result<Committed, TransactionFailure>>,
    },
    /// Ask: deals with the intent that a single operation has met.
    Wait {
        id: ObjectId,
        /// What a read has found; `None` for a write.
        read: Option<Box<LockedObject>>,
        /// The operation's priority, and when it first met an intent.
        priority: Priority,
        since: MonotonicUs,
        reply: Reply<WaitOutcome>,
    },
    /// Tell: a completion or tick.
    Driver(DriverMessage<TransactionEvent>),
}

impl Traceable for TransactionsMsg {
    fn kind(&self) -> &'static str {
        match self {
            Self::Driver(driver_message) => driver_message.kind(),
            _ => self.into(),
        }
    }

    fn object(&self) -> Option<&ObjectId> {
        match self {
            Self::Wait { id, .. } => Some(id),
            Self::Begin { .. } | Self::Driver(_) => None,
        }
    }

    fn detail(&self) -> String {
        match self {
            Self::Begin { operations, .. } => format!("{} operations", operations.len()),
            Self::Wait { .. } | Self::Driver(_) => self.kind().to_owned(),
        }
    }
}

actor_message!(TransactionsMsg, completion: TransactionEvent, asks: Begin | Wait);
