//! Faults that need a quiet network first: permanent losses, hours that pass, and a backlog of fast
//! writes. A seed has at most one of each.
//!
//! None destroys what the guarantees rest on: the majority of a group that goes on, or a change of the
//! other clients that a lost group has not published yet.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use tokio::time::sleep;

use super::{
    SETTLE_TIMEOUT,
    clients::{Response, number_in},
    injector::Injector,
    scenario::{add_one, heal, ids, isolate, keyed_call},
};
use crate::{Machine, until};
use nomad_core::{
    group::control::ControlRequest,
    model::{change::Condition, object::ObjectId},
};
use nomad_node::Node;
use nomad_service::{ReadOptions, WriteOptions};

/// The time in which all changes are published, and that of moves.
const QUIET_TIME: Duration = Duration::from_secs(30);
const HOUR: Duration = Duration::from_secs(3_600);
/// The number of transactions that commit just before a group is lost.
const LAST_PAYMENTS: u128 = 4;

impl Injector<'_> {
    /// Waits until the network has settled, and the fast writes of the last faults have left their nodes.
    async fn wait_until_quiet(&self, time: Duration) -> Result<(), String> {
        until(SETTLE_TIMEOUT, || self.world.check_settled()).await?;
        let has_writes =
            |node: &nomad_node::Node| (node.backend().store_stats)().1.outbox_entries > 0;
        until(SETTLE_TIMEOUT, || {
            match self.world.running().iter().find(|it| it.read(has_writes) == Some(true)) {
                Some(machine) => Err(format!("the outbox of {} is not empty", machine.host)),
                None => Ok(()),
            }
        })
        .await?;
        sleep(time).await;
        until(SETTLE_TIMEOUT, || self.world.check_settled()).await
    }

    pub(super) async fn destroy_node(&self) -> Result<(), String> {
        let paused = self.clients.pause().await;
        self.wait_until_quiet(Duration::ZERO).await?;
        let (_, mut members) = self.pick_group();
        if members.len() < 3 {
            return Ok(());
        }
        let victim = members.swap_remove(self.random.below(members.len()));
        self.report("destroyed node", std::slice::from_ref(&victim));
        victim.destroy();
        drop(paused);
        let name = victim.id().unwrap().to_string();
        for _ in 0..10 {
            sleep(self.random.millis(0..4_000)).await;
            if members[0].control(ControlRequest::RemovePeer { name: name.clone() }).await {
                break;
            }
        }
        until(SETTLE_TIMEOUT, || self.world.check_settled()).await
    }

    /// Loses a group while objects are transferred and transactions commit, and declares it lost.
    pub(super) async fn lose_group(&self, returns: bool) -> Result<(), String> {
        let paused = self.clients.pause().await;
        self.wait_until_quiet(Duration::ZERO).await?;
        // Each group creates objects, so that the lost one has some.
        let groups = self.world.groups();
        let creators = groups.values().flat_map(|members| [&members[0]; 2]);
        let ids = ids("returning", 2 * groups.len());
        join_all(ids.iter().zip(creators).map(|(id, at)| self.put(at, id, "published"))).await;
        self.wait_until_quiet(QUIET_TIME).await?;
        let (name, members) = self.pick_group();
        if self.world.running().len() < members.len() + 3 {
            return Ok(());
        }
        let began = self.world.elapsed();
        let lose = async {
            sleep(self.random.millis(0..1_500)).await;
            let unpublished = match returns {
                true => self.write_unpublished(&members, &ids).await,
                false => Vec::new(),
            };
            self.report("adoption", &members);
            members.iter().for_each(|it| if returns { it.power_off() } else { it.destroy() });
            heal(self.world);
            unpublished
        };
        let payments = join_all((0..LAST_PAYMENTS).map(|n| self.pay(&members[0], n, None)));
        let (unpublished, ..) =
            tokio::join!(lose, self.creates.transfer_some(&members[0]), payments);
        drop(paused);
        self.declare_lost(&name).await?;
        if let Some(machine) = self.clients.pick() {
            self.creates.snapshot_at(&machine).await;
        }
        self.resend_payments(began).await?;
        if returns {
            // Until it hears of the declaration, it serves what it has.
            let _paused = self.clients.pause().await;
            join_all(unpublished.iter().map(|id| self.transfer_anywhere(id))).await;
            self.report("return", &members);
            join_all(members.iter().map(|machine| machine.start())).await;
            self.wait_until_quiet(Duration::ZERO).await?;
            for id in &unpublished {
                self.wait_for_returned_value(id).await?;
            }
        }
        Ok(())
    }

    /// Returns whether a safe write was acknowledged.
    async fn put(&self, at: &Machine, id: &str, value: &'static str) -> bool {
        let options = WriteOptions::safe().when(Condition::Any);
        let put = |node: Arc<Node>| async move { node.put(id, value, options).await };
        matches!(self.clients.request_at(at, id, put).await, Response::Done(_))
    }

    /// Cuts a group off, and changes those of the objects that it has. Returns their ids.
    async fn write_unpublished(&self, members: &[Arc<Machine>], ids: &[String]) -> Vec<String> {
        isolate(self.world, members);
        let own = ids.iter().filter(|id| members.iter().any(|machine| machine.has_value(id)));
        let put = async |id: &String| self.put(&members[0], id, "newer").await.then(|| id.clone());
        join_all(own.map(put)).await.into_iter().flatten().collect()
    }

    async fn transfer_anywhere(&self, id: &str) {
        let to = self.random.sample(self.world.groups().into_keys(), 1).pop();
        let Some((machine, to)) = self.clients.pick().zip(to) else { return };
        let (id, to) = (ObjectId::parse(id).unwrap(), to.as_str().into());
        machine.operate(|mut call| async move { call.admin().move_home(&id, to).await }).await;
    }

    /// Nobody has changed the object since its adoption, so the returning group's value must win.
    async fn wait_for_returned_value(&self, id: &str) -> Result<(), String> {
        let read = |node: Arc<Node>| async move { node.get(id, ReadOptions::safe()).await };
        for _ in 0..SETTLE_TIMEOUT.as_secs() {
            if self.clients.retry(id, read).await?.is_some_and(|object| object.value == "newer") {
                self.clients.count("returned value");
                return Ok(());
            }
            sleep(Duration::from_secs(1)).await;
        }
        Err(format!("{id} lacks the newer value of its returning group"))
    }

    async fn declare_lost(&self, group: &str) -> Result<(), String> {
        for _ in 0..30 {
            sleep(self.random.millis(0..4_000)).await;
            if self.clients.pick().unwrap().adopt(group).await {
                return Ok(());
            }
        }
        Err(format!("{group} cannot be declared lost"))
    }

    /// Runs the transaction with this number: it adds one to its primary and to its counter.
    async fn pay(&self, at: &Machine, n: u128, resend_after: Option<Duration>) -> Response<()> {
        let operations = vec![add_one(&format!("last:{n}:a")), add_one(&format!("last:{n}:b"))];
        let pay = |node: Arc<Node>| async move {
            keyed_call(&node, n + 1, resend_after).transaction(operations).await.map(drop)
        };
        self.clients.request_at(at, &format!("last payment {n}"), pay).await
    }

    async fn resend_payments(&self, began: Duration) -> Result<(), String> {
        for n in 0..LAST_PAYMENTS {
            let id = &format!("last:{n}:b");
            let read = |node: Arc<Node>| async move { node.get(id, ReadOptions::safe()).await };
            // The read adopts the counter, if that is needed.
            self.clients.retry(id, read).await?;
            self.pay(&self.clients.pick().unwrap(), n, Some(self.world.elapsed() - began)).await;
            let count = self.clients.retry(id, read).await?.map_or(0, |it| number_in(&it.value));
            if count > 1 {
                return Err(format!("the resent payment {n} has run twice"));
            }
        }
        Ok(())
    }

    /// Idles until the home floors have risen and the tombstones are purged.
    pub(super) async fn idle_for_an_hour(&self) -> Result<(), String> {
        self.stop_for_hours().await?;
        let _paused = self.clients.pause().await;
        self.report("idle hour", &[]);
        self.wait_until_quiet(HOUR + HOUR / 5).await
    }

    /// Stops all nodes until their objects are due to be published again, or their copies have expired.
    pub(super) async fn stop_for_hours(&self) -> Result<(), String> {
        let _paused = self.clients.pause().await;
        self.wait_until_quiet(Duration::ZERO).await?;
        let machines = self.world.running();
        self.report("long outage", &machines);
        machines.iter().for_each(|machine| machine.power_off());
        sleep(HOUR * [9, 49][self.random.below(2)]).await;
        join_all(machines.iter().map(|machine| machine.start())).await;
        self.wait_until_quiet(QUIET_TIME).await
    }

    /// Checks that a fast write reaches its home while many others wait for a group that is down.
    pub(super) async fn build_backlog(&self) -> Result<(), String> {
        let _paused = self.clients.pause().await;
        self.wait_until_quiet(Duration::ZERO).await?;
        let mut groups = self.random.sample(self.world.groups().into_values(), 2).into_iter();
        let Some((down, up)) = groups.next().zip(groups.next()) else { return Ok(()) };
        let put = async |at: &Machine, id: String, options: WriteOptions| {
            let options = options.when(Condition::Any);
            at.call(|node| async move { node.put(&id, "", options).await.ok() }).await.flatten()
        };
        let ids = |prefix: &'static str, count| (0..count).map(move |n| format!("{prefix}:{n}"));
        join_all(ids("waiting", 100).map(|id| put(&down[0], id, WriteOptions::safe()))).await;
        join_all(ids("healthy", 8).map(|id| put(&up[0], id, WriteOptions::safe()))).await;
        self.report("backlog", &down);
        down.iter().for_each(|machine| machine.power_off());
        join_all(ids("waiting", 100).map(|id| put(&up[0], id, WriteOptions::fast()))).await;
        sleep(self.random.millis(12_000..20_000)).await;
        // The balancer may have given an object to any group, and an undersized group forwards its creates.
        let sealed: Vec<_> = up.iter().flat_map(|machine| machine.seals("healthy")).collect();
        let is_at_home = |id: &String| {
            up.iter().any(|machine| machine.has_object(id))
                && !sealed.iter().any(|it| it.as_str() == id)
        };
        if let Some(id) = ids("healthy", 8).find(is_at_home) {
            put(&up[0], id.clone(), WriteOptions::fast()).await.ok_or("a fast write is refused")?;
            let is_replicated = || match up[0].has_fast_write(&id) {
                true => Err("a fast write waits behind the backlog of another home".to_owned()),
                false => Ok(()),
            };
            until(Duration::from_secs(2), is_replicated).await?;
            self.clients.count("write beside a backlog");
        }
        join_all(down.iter().map(|machine| machine.start())).await;
        Ok(())
    }
}
