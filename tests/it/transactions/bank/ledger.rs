//! What the bank's clients have seen, and the checks on it.

use std::collections::{BTreeMap, BTreeSet};

use super::{NODES, faults::Fault};

pub const ACCOUNTS: usize = 24;
pub const OPENING_BALANCE: i64 = 100;

/// An object remembers the last 256 operations of transactions with a key, and a transfer has two.
const REMEMBERED_TRANSFERS: usize = 128;
/// How many transfers may begin on an account while one is pending there, so that its key is not
/// forgotten. Each other client may also have begun one earlier.
const OVERTAKING_MAX: usize = REMEMBERED_TRANSFERS - NODES;

pub fn account_id(account: usize) -> String {
    format!("account:{account:02}")
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Event {
    /// A transfer by two increments has committed.
    IncrementTransfer,
    /// A transfer by two conditional puts has committed.
    ConditionalTransfer,
    /// A transfer was refused, for its minimum or a version.
    Refusal,
    /// A transfer was given up after responses that all said that nothing was done.
    Abandonment,
    /// A transfer was sent again, to another node.
    Retry,
    /// An attempt of a transfer had an unknown outcome.
    UnknownOutcome,
    /// An attempt of a transfer got the recorded response of another.
    Replay,
    /// All accounts were read in one transaction.
    Read,
    HomeMove,
    Fault(Fault),
}

/// One version of an account.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Balance {
    pub account: usize,
    pub version: String,
    pub amount: i64,
}

/// A transfer whose outcome is not known yet.
#[derive(Debug)]
pub struct Transfer {
    /// The payer and the payee.
    pub accounts: [usize; 2],
    pub amount: i64,
    /// Its number among the transfers of each account.
    numbers: [usize; 2],
}

impl Transfer {
    /// What it adds to each of its accounts.
    pub fn changes(&self) -> [i64; 2] {
        [-self.amount, self.amount]
    }
}

#[derive(Default)]
struct Account {
    /// The opening balance, plus each committed transfer once.
    expected: i64,
    begun: usize,
    /// The numbers of its pending transfers.
    pending: BTreeSet<usize>,
}

#[derive(Default)]
pub struct Ledger {
    accounts: [Account; ACCOUNTS],
    committed: BTreeSet<Balance>,
    read: BTreeSet<Balance>,
    counts: BTreeMap<Event, u64>,
}

impl Ledger {
    pub fn open(&mut self, account: usize, version: &str) {
        self.accounts[account].expected = OPENING_BALANCE;
        self.committed.insert(Balance {
            account,
            version: version.into(),
            amount: OPENING_BALANCE,
        });
    }

    /// Registers a transfer, unless it could make an account forget the key of a pending one.
    pub fn begin(&mut self, accounts: [usize; 2], amount: i64) -> Option<Transfer> {
        let is_at_limit = |account: &Account| {
            account.pending.first().is_some_and(|oldest| account.begun - oldest >= OVERTAKING_MAX)
        };
        if accounts.iter().any(|account| is_at_limit(&self.accounts[*account])) {
            return None;
        }
        let numbers = accounts.map(|account| {
            let account = &mut self.accounts[account];
            account.begun += 1;
            account.pending.insert(account.begun);
            account.begun
        });
        Some(Transfer { accounts, amount, numbers })
    }

    /// Ends a transfer, with the balances that it wrote if it has committed.
    pub fn end(&mut self, transfer: Transfer, written: Option<[Balance; 2]>) {
        for (account, number) in transfer.accounts.into_iter().zip(transfer.numbers) {
            self.accounts[account].pending.remove(&number);
        }
        for (balance, change) in written.into_iter().flatten().zip(transfer.changes()) {
            assert!(balance.amount >= 0, "{transfer:?} wrote {balance:?}");
            self.accounts[balance.account].expected += change;
            self.committed.insert(balance);
        }
    }

    /// Records the result of any safe read.
    pub fn record_read(&mut self, balance: &Balance) {
        assert!(balance.amount >= 0, "a read returned {balance:?}");
        self.read.insert(balance.clone());
    }

    pub fn record(&mut self, event: Event) {
        *self.counts.entry(event).or_default() += 1;
    }

    pub fn count(&self, event: Event) -> u64 {
        self.counts.get(&event).copied().unwrap_or_default()
    }

    pub fn summary(&self) -> String {
        format!("{:?}", self.counts)
    }

    /// Asserts that each committed transfer was executed once, and no other.
    pub fn assert_balances(&self, balances: &[Balance]) {
        let actual: Vec<_> = balances.iter().map(|balance| balance.amount).collect();
        let expected: Vec<_> = self.accounts.iter().map(|account| account.expected).collect();
        assert_eq!(actual, expected, "the balances are not the sums of the committed transfers");
    }

    /// Asserts that no read has returned a value that was rolled back.
    pub fn assert_reads_were_committed(&self) {
        let uncommitted: Vec<_> = self.read.difference(&self.committed).collect();
        assert!(uncommitted.is_empty(), "read, but never acknowledged: {uncommitted:?}");
    }
}
