//! The client API for transactions.

use std::time::Duration;

use bytes::Bytes;

use crate::{Node, client_api::end};
use nomad_core::{
    filter::Filter,
    model::{
        change::{Condition, Content, Written},
        near::Near,
        object::{Object, ObjectId, Version},
    },
    transaction::OperationOutput,
    write::{Op, Requirements, Write},
};
use nomad_service::{DurabilityGuarantee, ServiceError, WriteOptions};

/// Up to 64 operations that all take effect, or none: see [`Node::transaction`]. Operations on the
/// same object run in order. They have no condition unless [`when`](Self::when) gives them one.
#[derive(Debug, Clone, Default)]
#[must_use = "a transaction does nothing until it is passed to Node::transaction"]
pub struct Transaction {
    operations: Vec<(String, Op)>,
    timeout: Option<Duration>,
}

/// The result of a committed transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionReceipt {
    /// One result per operation, in order.
    pub results: Vec<OperationReceipt>,
    /// The durability of the commit.
    pub assurance: DurabilityGuarantee,
}

/// The result of one operation of a transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OperationReceipt {
    /// The version that was read, checked or written; `None` if the object is absent or deleted.
    pub version: Option<Version>,
    /// Whether the operation created the object.
    pub created: bool,
    /// The number after an increment.
    pub number: Option<i64>,
    /// The object that a get has found.
    pub object: Option<Object>,
}

impl Transaction {
    /// Creates a transaction without operations.
    pub fn new() -> Self {
        Self::default()
    }

    /// Reads an object, which may be absent.
    pub fn get(self, id: &str) -> Self {
        self.push(id, Op::Get(Condition::Any))
    }

    /// Requires a condition of an object, without reading its value.
    pub fn check(self, id: &str, condition: Condition) -> Self {
        self.push(id, Op::Check(condition))
    }

    /// Creates or replaces an object. Unlike [`Node::put`], it does not require it to be absent.
    pub fn put(self, id: &str, value: impl Into<Bytes>) -> Self {
        self.put_with(id, value, WriteOptions::default())
    }

    /// Like [`put`](Self::put), with the conditions, expiry, content type and position of `options`.
    pub fn put_with(self, id: &str, value: impl Into<Bytes>, options: WriteOptions) -> Self {
        let WriteOptions { condition, near, expires_at, content_type, spot, .. } = options;
        let content =
            Content { value: value.into(), creation_time: None, expires_at, content_type, spot };
        let condition = condition.unwrap_or(Condition::Any);
        self.push(
            id,
            Write::put(content, condition)
                .requiring(near.map(Into::into).unwrap_or_default())
                .into(),
        )
    }

    /// Deletes an object, which may be absent.
    pub fn delete(self, id: &str) -> Self {
        self.push(id, Write::delete(Condition::Any).into())
    }

    /// Sets the condition of the operation that was added last.
    ///
    /// # Panics
    /// If there is no operation yet, or the last is a move.
    pub fn when(mut self, condition: Condition) -> Self {
        let last = self.operations.last_mut().and_then(|(_, operation)| operation.condition_mut());
        *last.expect("`when` follows the operation that it applies to") = condition;
        self
    }

    /// Requires that the object of the operation that was added last exists, and that its value matches.
    ///
    /// # Panics
    /// As [`when`](Self::when).
    pub fn when_matching(self, filter: Filter) -> Self {
        self.requiring(filter.into())
    }

    /// Requires that the object of the operation that was added last is near another object or a point.
    ///
    /// # Panics
    /// As [`when`](Self::when).
    pub fn when_near(self, near: Near) -> Self {
        self.requiring(near.into())
    }

    fn requiring(mut self, required: Requirements) -> Self {
        let (id, last) =
            self.operations.pop().expect("a condition follows the operation that it applies to");
        self.push(&id, last.requiring(required))
    }

    /// Sets the timeout. `limits.requestTimeout` is both the default and the maximum.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    pub(crate) fn push(mut self, id: &str, operation: Op) -> Self {
        self.operations.push((id.to_owned(), operation));
        self
    }
}

impl OperationReceipt {
    fn of(output: OperationOutput) -> Self {
        match output {
            OperationOutput::Read(object) => {
                Self { version: object.as_ref().map(|it| it.version), object, ..Self::default() }
            }
            OperationOutput::Checked(version) => Self { version, ..Self::default() },
            OperationOutput::Written(written) => {
                let number = match written {
                    Written::Incremented { number, .. } => Some(number),
                    Written::Stored { .. } | Written::Removed | Written::Late(_) => None,
                };
                let (version, created) = (written.version(), written.is_created());
                Self { version, created, number, object: None }
            }
        }
    }
}

impl Node {
    /// Executes a transaction, on objects of any groups. It is always safe, and strictly
    /// serializable with other transactions and safe operations.
    ///
    /// ```no_run
    /// # use nomad_core::model::{change::Condition, edit::Increment};
    /// # use nomad_node::{Node, Transaction};
    /// # async fn example(node: Node) -> Result<(), nomad_service::ServiceError> {
    /// let mut price = Increment::by(-30);
    /// price.min = Some(0);
    /// let trade = Transaction::new()
    ///     .increment("gold:ada", price)
    ///     .increment("gold:bob", Increment::by(30))
    ///     .delete("bob:sword")
    ///     .when(Condition::Present)
    ///     .put("ada:sword", "a sword");
    /// let receipt = node.transaction(trade).await?;
    /// println!("ada has {:?} left", receipt.results[0].number);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ServiceError::Operation`] names an operation that failed, and has the
    /// [`kind`](ServiceError::kind) of its cause. Nothing was changed if the error's
    /// [outcome is known](ServiceError::is_outcome_known).
    pub async fn transaction(
        &self,
        transaction: Transaction,
    ) -> Result<TransactionReceipt, ServiceError> {
        let Transaction { operations, timeout } = transaction;
        let parse = |(id, operation): (String, _)| Ok((ObjectId::parse(&id)?, operation));
        let operations = operations.into_iter().map(parse).collect::<Result<_, ServiceError>>()?;
        let mut call = self.begin("transaction", timeout);
        let receipt = call.transaction(operations).await.map(|committed| TransactionReceipt {
            results: committed.outputs.into_iter().map(OperationReceipt::of).collect(),
            assurance: call.durability(),
        });
        end(call, receipt)
    }
}
