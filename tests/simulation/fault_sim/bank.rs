//! Transactions transfer money between accounts in different groups, and each writes a receipt. Every
//! read of all accounts has the same sum, and the final balances are those of the receipts that exist.

use std::sync::Arc;

use parking_lot::Mutex;

use super::clients::{Clients, Response, number_in};
use nomad_core::model::{change::Condition, edit::Increment};
use nomad_node::{Node, Transaction};
use nomad_service::{ServiceError, WriteOptions};

const ACCOUNTS: usize = 5;
const CLIENTS: usize = 2;

struct Transfer {
    receipt: String,
    from: usize,
    to: usize,
    amount: i64,
    response: Response<()>,
}

pub struct Bank {
    clients: Arc<Clients>,
    transfers: Mutex<Vec<Transfer>>,
}

fn id_of(account: usize) -> String {
    format!("account:{account}")
}

async fn read_balances(node: Arc<Node>) -> Result<Vec<Option<i64>>, ServiceError> {
    let reads = (0..ACCOUNTS).fold(Transaction::new(), |all, account| all.get(&id_of(account)));
    let results = node.transaction(reads).await?.results.into_iter();
    Ok(results.map(|result| result.object.map(|object| number_in(&object.value))).collect())
}

impl Bank {
    pub async fn start(clients: &Arc<Clients>) -> Result<Arc<Self>, String> {
        for id in (0..ACCOUNTS).map(id_of) {
            let (id, options) = (&id, || WriteOptions::safe().when(Condition::Any));
            clients.retry(id, |node| async move { node.put(id, "0", options()).await }).await?;
        }
        let this = Arc::new(Self { clients: Arc::clone(clients), transfers: Mutex::default() });
        for _ in 0..CLIENTS {
            clients.spawn(&this, 200..1_500, |this| async move {
                match this.clients.world.random.chance(0.7) {
                    true => this.transfer().await,
                    false => this.check_sum().await,
                }
            });
        }
        Ok(this)
    }

    async fn transfer(&self) {
        let random = &self.clients.world.random;
        let (from, amount) = (random.below(ACCOUNTS), 1 + random.below(1_000_000) as i64);
        let to = (from + 1 + random.below(ACCOUNTS - 1)) % ACCOUNTS;
        let receipt = format!("receipt:{}", self.clients.next_number());
        let transaction = Transaction::new()
            .increment(&id_of(from), Increment::by(-amount))
            .increment(&id_of(to), Increment::by(amount))
            .put(&receipt, "");
        let run = |node: Arc<Node>| async move { node.transaction(transaction).await.map(drop) };
        let response =
            self.clients.request(&format!("{receipt} of {amount} from {from} to {to}"), run).await;
        self.transfers.lock().push(Transfer { receipt, from, to, amount, response });
    }

    async fn check_sum(&self) {
        if let Response::Done(balances) = self.clients.request("the sum", read_balances).await
            && balances.iter().copied().sum::<Option<i64>>() != Some(0)
        {
            self.clients.fail(format!("the balances {balances:?} do not add up to 0"));
        }
    }

    /// Returns the number of writes in the transfers that got no result and did not take effect.
    pub async fn abandoned_writes(&self) -> Result<usize, String> {
        let receipts = self.clients.list("receipt:").await?;
        let is_abandoned = |it: &&Transfer| {
            !matches!(it.response, Response::Done(()) | Response::Refused(_))
                && !receipts.contains(&it.receipt)
        };
        Ok(3 * self.transfers.lock().iter().filter(is_abandoned).count())
    }

    pub async fn check(&self) -> Result<(), String> {
        let balances = self.clients.retry("the last sum", read_balances).await?;
        let (receipts, mut expected) = (self.clients.list("receipt:").await?, [0; ACCOUNTS]);
        for Transfer { receipt, from, to, amount, response } in &*self.transfers.lock() {
            match (response, receipts.contains(receipt)) {
                (Response::Done(()), false) => {
                    return Err(format!("{receipt} was acknowledged, but is lost"));
                }
                (Response::Refused(error), true) => {
                    return Err(format!("{receipt} was refused, but exists: {error}"));
                }
                (_, true) => {
                    (expected[*from], expected[*to]) =
                        (expected[*from] - amount, expected[*to] + amount)
                }
                (_, false) => {}
            }
        }
        match balances == expected.map(Some) {
            true => Ok(()),
            false => {
                Err(format!("the balances are {balances:?}, but the receipts give {expected:?}"))
            }
        }
    }
}
