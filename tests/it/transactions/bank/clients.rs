//! The bank's clients: they transfer money, read all accounts, and move the accounts' homes.

use std::{
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::future::join_all;
use rand::{RngExt as _, rngs::SmallRng, seq::index};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    GROUPS, NODES,
    ledger::{ACCOUNTS, Balance, Event, Ledger, OPENING_BALANCE, Transfer, account_id},
    requests::{attempt, increment, transaction},
};
use crate::{
    network::fixture::Network,
    network::homes::{RETRY_TIMEOUT, object_path},
    support::{
        http::{Http, HttpResponse},
        instant_now,
        json::{base64, value_of},
    },
};

/// The delay after a failed request.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The delay between the reads of one client. A read locks every account.
const READ_INTERVAL: Duration = Duration::from_millis(400);
const MOVE_INTERVAL: Duration = Duration::from_millis(100);
/// Large enough that many transfers are refused for their minimum.
const AMOUNT_MAX: i64 = 80;

pub struct Bank {
    /// A client of each node.
    nodes: Vec<Http>,
    /// The name of each group.
    groups: Vec<String>,
    ledger: Mutex<Ledger>,
    is_open: AtomicBool,
}

impl Bank {
    pub fn new(network: &Network) -> Self {
        Self {
            nodes: (0..NODES).map(|node| network.cluster.node(node).http()).collect(),
            groups: network.groups.iter().map(|group| group.name.clone()).collect(),
            ledger: Mutex::default(),
            is_open: AtomicBool::new(true),
        }
    }

    pub fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap()
    }

    /// Makes each client end once it knows the outcome of its current request.
    pub fn close(&self) {
        self.is_open.store(false, Relaxed);
    }

    /// Transfers random amounts. Each transfer begins at `node`.
    pub async fn run_transfers(self: Arc<Self>, node: usize, mut rng: SmallRng) {
        while self.is_open.load(Relaxed) {
            let accounts = index::sample(&mut rng, ACCOUNTS, 2);
            let accounts = [accounts.index(0), accounts.index(1)];
            let begun = self.ledger().begin(accounts, rng.random_range(1..=AMOUNT_MAX));
            let Some(transfer) = begun else {
                sleep(RETRY_DELAY).await;
                continue;
            };
            let written = if rng.random() {
                self.transfer_by_increments(&transfer, node, &mut rng).await
            } else {
                self.transfer_by_puts(&transfer, node, &mut rng).await
            };
            self.ledger().end(transfer, written);
        }
    }

    async fn transfer_by_increments(
        &self,
        transfer: &Transfer,
        node: usize,
        rng: &mut SmallRng,
    ) -> Option<[Balance; 2]> {
        let (accounts, changes) = (transfer.accounts, transfer.changes());
        let operations = [0, 1].map(|side| increment(&account_id(accounts[side]), changes[side]));
        let response = self.execute(&operations, node, rng).await?;
        if response.status != 200 {
            response.problem(409, "EDIT_REFUSED");
            assert_eq!(response.json()["operation"]["index"], 0, "{}", response.text());
            self.ledger().record(Event::Refusal);
            return None;
        }
        self.ledger().record(Event::IncrementTransfer);
        let results = &response.json()["results"];
        Some([0, 1].map(|side| {
            let amount = results[side]["number"].as_i64();
            balance(accounts[side], &results[side], amount.unwrap_or_else(|| panic!("{results}")))
        }))
    }

    /// Reads each account by itself, then puts both on the condition that neither has changed.
    async fn transfer_by_puts(
        &self,
        transfer: &Transfer,
        node: usize,
        rng: &mut SmallRng,
    ) -> Option<[Balance; 2]> {
        let (accounts, changes) = (transfer.accounts, transfer.changes());
        let read =
            [self.read_one(node, accounts[0]).await?, self.read_one(node, accounts[1]).await?];
        let amounts = [0, 1].map(|side| read[side].amount + changes[side]);
        if amounts[0] < 0 {
            return None;
        }
        let operations = [0, 1].map(|side| {
            let (id, value) = (account_id(accounts[side]), base64(amounts[side].to_string()));
            json!({ "put": { "id": id, "value": value, "version": read[side].version } })
        });
        let response = self.execute(&operations, node, rng).await?;
        if response.status != 200 {
            response.problem(412, "FAILED_PRECONDITION");
            self.ledger().record(Event::Refusal);
            return None;
        }
        self.ledger().record(Event::ConditionalTransfer);
        let results = &response.json()["results"];
        Some([0, 1].map(|side| balance(accounts[side], &results[side], amounts[side])))
    }

    /// Sends a transaction with one idempotency key to one node after another, sometimes to two at
    /// once, until its outcome is known. Returns its commit or refusal. It may also return `None`
    /// if every response has said that nothing was done, which the final balances then verify.
    ///
    /// Every attempt is awaited. One that waits in a paused node could otherwise commit after a
    /// refusal, since refusals are not recorded.
    async fn execute(
        &self,
        operations: &[Value],
        mut node: usize,
        rng: &mut SmallRng,
    ) -> Option<HttpResponse> {
        let key = format!("{:032x}", rng.random::<u128>() | 1);
        let (begin, mut is_unknown) = (instant_now(), false);
        loop {
            let next = (node + rng.random_range(1..NODES)) % NODES;
            let targets = if rng.random_ratio(1, 8) { vec![node, next] } else { vec![node] };
            let attempts = targets.into_iter().map(|target| {
                attempt(
                    transaction(&self.nodes[target], operations).header("nomad-request-id", &key),
                )
            });
            let (mut responses, mut failures) = (Vec::new(), Vec::new());
            for outcome in join_all(attempts).await {
                match outcome {
                    Ok(response) => responses.push(response),
                    Err(failure) => failures.push(failure),
                }
            }
            for _ in failures.iter().filter(|failure| failure.is_unknown) {
                self.ledger().record(Event::UnknownOutcome);
                is_unknown = true;
            }
            if let Some(commit) = self.commit_among(&responses) {
                return Some(commit);
            }
            let Some(failure) = failures.pop() else { return responses.pop() };
            assert!(begin.elapsed() < RETRY_TIMEOUT, "{operations:?}: {}", failure.detail);
            sleep(RETRY_DELAY).await;
            if !is_unknown && rng.random_ratio(1, 3) {
                self.ledger().record(Event::Abandonment);
                return None;
            }
            self.ledger().record(Event::Retry);
            node = next;
        }
    }

    /// Returns a commit among the responses to one transaction, and asserts that all commits agree.
    fn commit_among(&self, responses: &[HttpResponse]) -> Option<HttpResponse> {
        let commits = responses.iter().filter(|response| response.status == 200);
        let first = commits.clone().next()?;
        for commit in commits.map(HttpResponse::json) {
            assert_eq!(commit["results"], first.json()["results"], "one key has two results");
            if commit["replayed"] == true {
                self.ledger().record(Event::Replay);
            }
        }
        Some(first.clone())
    }

    async fn read_one(&self, node: usize, account: usize) -> Option<Balance> {
        let get = self.nodes[node].call("GET", &object_path(&account_id(account)));
        let Ok(response) = attempt(get.header("nomad-mode", "safe")).await else {
            sleep(RETRY_DELAY).await;
            return None;
        };
        let response = response.expect(200);
        let version = response.header("etag").trim_matches('"').to_owned();
        let balance = Balance { account, version, amount: response.text().parse().unwrap() };
        self.ledger().record_read(&balance);
        Some(balance)
    }

    /// Reads all accounts at random nodes.
    pub async fn run_reads(self: Arc<Self>, mut rng: SmallRng) {
        while self.is_open.load(Relaxed) {
            self.read_all(rng.random_range(0..NODES)).await;
            sleep(READ_INTERVAL).await;
        }
    }

    /// Reads all accounts in one transaction, and asserts their total.
    pub async fn read_all(&self, node: usize) -> Option<Vec<Balance>> {
        let get = |account| json!({ "get": { "id": account_id(account) } });
        let gets: Vec<_> = (0..ACCOUNTS).map(get).collect();
        let response = attempt(transaction(&self.nodes[node], &gets)).await.ok()?.ok();
        let balances = (0..ACCOUNTS).map(|account| {
            let result = &response["results"][account];
            assert_eq!(result["status"], 200, "account {account} at node {node}: {result}");
            let amount = String::from_utf8(value_of(&result["object"])).unwrap().parse().unwrap();
            balance(account, result, amount)
        });
        let balances: Vec<_> = balances.collect();
        let total: i64 = balances.iter().map(|balance| balance.amount).sum();
        assert_eq!(total, OPENING_BALANCE * ACCOUNTS as i64, "at node {node}: {balances:?}");
        let mut ledger = self.ledger();
        balances.iter().for_each(|balance| ledger.record_read(balance));
        ledger.record(Event::Read);
        Some(balances)
    }

    /// Moves random accounts to another group, through random nodes.
    pub async fn run_home_moves(self: Arc<Self>, mut rng: SmallRng) {
        while self.is_open.load(Relaxed) {
            sleep(MOVE_INTERVAL).await;
            let http = &self.nodes[rng.random_range(0..NODES)];
            let path = object_path(&account_id(rng.random_range(0..ACCOUNTS)));
            let get = http.call("GET", &path).header("nomad-mode", "safe");
            let Ok(read) = attempt(get).await else { continue };
            let read = read.expect(200);
            let home = self.groups.iter().position(|name| name == read.header("nomad-home"));
            let target = &self.groups[(home.unwrap() + rng.random_range(1..GROUPS)) % GROUPS];
            let post = http.call("POST", &format!("{path}/home")).json(&json!({ "group": target }));
            if let Ok(moved) = attempt(post).await {
                moved.expect(204);
                self.ledger().record(Event::HomeMove);
            }
        }
    }
}

fn balance(account: usize, result: &Value, amount: i64) -> Balance {
    let version = result["version"].as_str().unwrap_or_else(|| panic!("no version in {result}"));
    Balance { account, version: version.to_owned(), amount }
}
