//! Safe reads, writes and deletes of a few objects that keep changing their homes are linearizable. A
//! refused request is left out of the history, so it must have done nothing.

use std::sync::Arc;

use parking_lot::Mutex;

use super::{
    clients::{Clients, Response, number_in},
    linearizability::{self as model, Action, History, Operation, Outcome, Seen, Token, Verdict},
    setup::random_position,
};
use nomad_core::model::{
    change::Condition,
    object::{Object, ObjectId, Version},
    position::Spot,
};
use nomad_service::{ReadOptions, WriteOptions};

const OBJECTS: usize = 6;
const CLIENTS: usize = 4;
const CHECK_STEPS_MAX: usize = 2_000_000;

pub struct Registers {
    clients: Arc<Clients>,
    histories: [Mutex<History>; OBJECTS],
    /// The last value that was read of each object.
    seen: [Mutex<Option<(Token, Version)>>; OBJECTS],
}

fn id_of(index: usize) -> String {
    format!("register:{index}")
}

impl Registers {
    pub fn start(clients: &Arc<Clients>) -> Arc<Self> {
        let (histories, seen) = Default::default();
        let this = Arc::new(Self { clients: Arc::clone(clients), histories, seen });
        for _ in 0..CLIENTS {
            clients.spawn(&this, 50..600, |this| async move { this.step().await });
        }
        this
    }

    async fn step(&self) {
        let random = &self.clients.world.random;
        let index = random.below(OBJECTS);
        match random.below(10) {
            0..4 => self.read(index).await,
            4 => self.move_home(index).await,
            kind => self.change(index, kind == 5).await,
        }
    }

    fn record(&self, index: usize, action: Action, began: u64, outcome: Option<Outcome>) {
        let ended = outcome.map(|outcome| (self.clients.next_number(), outcome));
        let operation = Operation { action, began, ended, wall: (0, 0), client: 0 };
        self.histories[index].lock().operations.push(operation);
    }

    fn record_read(&self, index: usize, began: u64, object: Option<Object>) {
        let seen = object.map(|object| (number_in(&object.value) as Token, object.version));
        *self.seen[index].lock() = seen;
        self.record(index, Action::Read, began, Some(Outcome::Read(seen.map(|(token, _)| token))));
    }

    async fn read(&self, index: usize) {
        let (id, began) = (&id_of(index), self.clients.next_number());
        let get =
            |node: Arc<nomad_node::Node>| async move { node.get(id, ReadOptions::safe()).await };
        if let Response::Done(object) =
            self.clients.request(&format!("read {began} of {id}"), get).await
        {
            self.record_read(index, began, object);
        }
    }

    async fn change(&self, index: usize, is_delete: bool) {
        let (random, id, token) =
            (&self.clients.world.random, &id_of(index), self.clients.next_number());
        let seen = *self.seen[index].lock();
        let (condition, modelled) = match (random.below(3), seen) {
            (0, Some((token, version))) => {
                (Condition::Version(version), model::Condition::Is(token))
            }
            (0 | 1, _) if !is_delete => (Condition::Absent, model::Condition::Absent),
            _ if is_delete => (Condition::Present, model::Condition::Present),
            _ => (Condition::Any, model::Condition::Any),
        };
        // A position in another cell has the object transferred.
        let spot = random.chance(0.2).then(|| Spot::of(random_position(random)));
        let options = WriteOptions::safe().when(condition);
        let action = match is_delete {
            true => Action::Delete { condition: modelled },
            false => Action::Write { token, condition: modelled },
        };
        let change = |node: Arc<nomad_node::Node>| async move {
            match is_delete {
                true => node.delete(id, options).await,
                false => node.put(id, token.to_string(), WriteOptions { spot, ..options }).await,
            }
        };
        let outcome =
            match self.clients.request(&format!("{action:?} {token} of {id}"), change).await {
                Response::Done(receipt) => Some(Outcome::Done { created: Some(receipt.created) }),
                Response::Refused(error) if error.retry_after().is_some() => return,
                Response::Refused(_) => Some(Outcome::Refused(Seen::Unspecified)),
                Response::Unknown => None,
            };
        self.record(index, action, token, outcome);
    }

    async fn move_home(&self, index: usize) {
        let Some((machine, group)) =
            self.clients.pick().zip(self.clients.pick().and_then(|it| it.group()))
        else {
            return;
        };
        let (id, to) = (ObjectId::parse(&id_of(index)).unwrap(), group.name.as_str().into());
        let moved =
            machine.operate(|mut call| async move { call.admin().move_home(&id, to).await }).await;
        tracing::debug!(at = %machine.host, ?moved, "move of {} to {}", id_of(index), group.name);
        if let Some(Ok(())) = moved {
            self.clients.count("moved home");
        }
    }

    pub async fn check(&self) -> Result<(), String> {
        for index in 0..OBJECTS {
            let (id, began) = (&id_of(index), self.clients.next_number());
            let get = |node: Arc<nomad_node::Node>| async move {
                node.get(id, ReadOptions::safe()).await
            };
            self.record_read(
                index,
                began,
                self.clients.retry(&format!("the last read of {id}"), get).await?,
            );
            let history = self.histories[index].lock();
            let verdict = history.check(CHECK_STEPS_MAX);
            if verdict != Verdict::Linearizable {
                tracing::error!("the history of {id}:\n{history}");
                return Err(format!("the history of {id} is not linearizable: {verdict:?}"));
            }
        }
        Ok(())
    }
}
