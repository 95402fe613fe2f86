//! Small networks lose disks and groups while members leave, and then the operator restores the service.

use std::{cell::RefCell, collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use tokio::time::sleep;

use super::{
    SITES,
    commands::{self, Problem},
    name_of,
    oracle::Damage,
    routine::{Declarations, Operator},
    start_groups, start_node,
};
use crate::{
    Machine, World,
    fault_sim::{
        SETTLE_TIMEOUT, Summary, check_seeds,
        clients::Clients,
        number, run_with,
        scenario::{Group, ids, seconds},
    },
    until,
};

/// The sizes of the groups, the root first. Beside full groups, a further node may wait as a spare.
const LAYOUTS: [&[usize]; 12] = [
    &[3],
    &[3],
    &[3],
    &[1, 1],
    &[1, 3],
    &[3, 1],
    &[1, 2],
    &[2, 1],
    &[3, 3],
    &[1, 1, 1],
    &[1, 3, 1],
    &[3, 1, 1],
];
/// The objects of each group. Just before the faults, the first is changed and the second deleted.
const OBJECTS: usize = 4;
/// The operator's `nomad leave --within`.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);
const READ_ATTEMPTS: usize = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    LostDisk,
    LostGroup,
    Reboot,
    Leave,
    Drain,
}

/// An object's values before and after the last writes.
struct Expectation {
    id: String,
    values: [Option<&'static str>; 2],
}

struct Episode<'a> {
    world: &'a World,
    clients: &'a Clients,
    objects: &'a [String],
    damage: RefCell<Damage>,
}

impl Episode<'_> {
    /// Injects one to four faults. At most one group drains, so that the operator gives up no object.
    async fn inject_faults(&self) {
        use Fault::{Drain, Leave, LostDisk, LostGroup, Reboot};
        let random = &self.world.random;
        let kinds = [LostDisk, LostDisk, LostGroup, LostGroup, LostGroup, Reboot, Leave, Drain];
        let mut faults = random.sample(kinds, 1 + random.below(3));
        // A leave makes a spare drain, in order to fill the slot.
        let change = if random.chance(0.5) { Drain } else { Leave };
        if !faults.contains(&change) && random.chance(0.5) {
            faults.push(change);
        }
        let spread_ms = [200, 2_000, 8_000][random.below(3)];
        let inject = async |fault: Fault| {
            sleep(random.millis(0..spread_ms)).await;
            self.inject(fault).await;
        };
        join_all(faults.into_iter().map(inject)).await;
    }

    async fn inject(&self, fault: Fault) {
        let (world, random) = (self.world, &self.world.random);
        let groups = world.groups();
        let is_last_group = groups.len() < 2;
        let Some(members) = random.sample(groups.into_values(), 1).pop() else { return };
        let members = random.sample(members, usize::MAX);
        let is_leaving = self.damage.borrow().is_leaving(&members[0]);
        self.damage.borrow_mut().observe(world, self.objects);
        match fault {
            Fault::LostDisk => self.lose("lost disk", &members[..1]),
            Fault::LostGroup if !is_last_group || random.chance(0.2) => {
                self.lose("lost group", &members);
            }
            Fault::LostGroup => self.lose("lost majority", &members[..members.len() / 2 + 1]),
            // A restart would cancel the leave.
            Fault::Reboot if !is_leaving => {
                self.report("reboot", &members[..1]);
                self.damage.borrow_mut().on_crash(world);
                members[0].power_off();
                members[0].start().await;
            }
            Fault::Leave if members[0].group().is_some_and(|group| group.count() > 1) => {
                self.leave("leave", &members[..1]).await;
            }
            Fault::Drain if has_successor(&members[0]) => self.leave("drain", &members).await,
            Fault::Reboot | Fault::Leave | Fault::Drain => {}
        }
    }

    fn lose(&self, kind: &'static str, victims: &[Arc<Machine>]) {
        // Little is left to check without any node.
        if victims.len() == self.world.running().len() && self.world.random.chance(0.7) {
            return;
        }
        self.report(kind, victims);
        self.damage.borrow_mut().on_loss(self.world, victims);
        victims.iter().for_each(|machine| machine.destroy());
    }

    /// Runs `nomad leave` against one member after the other, until that fails.
    async fn leave(&self, kind: &'static str, members: &[Arc<Machine>]) {
        self.report(kind, members);
        for member in members {
            if member.group().is_none_or(|group| group.count() == 1 && !has_successor(member)) {
                return;
            }
            self.damage.borrow_mut().observe(self.world, self.objects);
            self.damage.borrow_mut().on_leave(member);
            if let Err(Problem { status: 400..504, .. }) = commands::begin_leave(member).await {
                return self.damage.borrow_mut().on_refused_leave(member);
            }
            if commands::until_left(member, LEAVE_TIMEOUT).await.is_err() {
                return;
            }
        }
    }

    fn report(&self, kind: &'static str, machines: &[Arc<Machine>]) {
        let names = Vec::from_iter(machines.iter().map(|machine| name_of(machine)));
        tracing::info!(target: "nomad_simulation", "fault: {kind} {names:?}");
        self.clients.count(kind);
    }
}

/// Returns whether the status lists another active group. That one may be lost without the node knowing it yet.
fn has_successor(machine: &Machine) -> bool {
    commands::status(machine).groups.iter().skip(1).any(|group| group.state == "active")
}

/// Reads an object. A node may still fail once or twice on its links to lost nodes.
async fn read(at: &Machine, id: &str) -> Result<Option<Bytes>, String> {
    for _ in 1..READ_ATTEMPTS {
        match commands::get(at, id).await {
            Err(Problem { status: 503, .. }) => seconds(1).await,
            result => return result.map_err(|it| format!("unreadable: {it:?}")),
        }
    }
    commands::get(at, id).await.map_err(|it| format!("unreadable: {it:?}"))
}

/// Creates the group's objects, and changes two of them once they are published.
async fn write_objects(number: usize, group: &Group) -> Result<Vec<Expectation>, String> {
    let ids = ids(&format!("van:{number}"), OBJECTS);
    group.put(&ids, "1", Some(group.site)).await;
    seconds(3).await;
    group.put(&ids[..1], "2", Some(group.site)).await;
    let path = format!("objects/{}", ids[1]);
    commands::call(&group.members[0], "DELETE", &path).await.map_err(|it| it.detail)?;
    let last = [Some("2"), None].into_iter().chain(std::iter::repeat(Some("1")));
    let expect = |(id, last)| Expectation { id, values: [Some("1"), last] };
    Ok(ids.into_iter().zip(last).map(expect).collect())
}

/// Returns the objects that the reports of the adoptions name.
async fn reported_losses(at: &Machine, declared: &Declarations) -> Result<Vec<String>, String> {
    let mut ids = Vec::new();
    for group in declared.adopted.iter().filter(|_| !declared.has_founded) {
        let report = commands::call(at, "GET", &format!("groups/{group}/adoption")).await;
        let report = commands::parse(&report.map_err(|it| format!("no report: {}", it.detail))?);
        let items = report["items"].as_array().unwrap();
        ids.extend(items.iter().map(|item| item["id"].as_str().unwrap().to_owned()));
    }
    Ok(ids)
}

async fn run_seed(_: u64, world: World) -> Result<Summary, String> {
    let random = &world.random;
    let sizes = *random.pick(&LAYOUTS).unwrap();
    let groups = start_groups(&world, sizes).await?;
    let clients = Clients::new(&world);
    if sizes.iter().all(|size| *size == 3) && random.chance(0.7) {
        clients.count("spare");
        start_node(&world, SITES[2], false).await;
        until(SETTLE_TIMEOUT, || world.check_settled()).await?;
    }
    for (name, members) in world.groups() {
        let names = Vec::from_iter(members.iter().map(|machine| name_of(machine)));
        tracing::info!(target: "nomad_simulation", "{name} has {names:?}");
    }
    let writes = groups.iter().enumerate().map(|(number, group)| write_objects(number, group));
    let expectations = try_join_all(writes).await?;
    let (expectations, written) = (Vec::from_iter(expectations.iter().flatten()), world.elapsed());
    let objects = Vec::from_iter(expectations.iter().map(|it| it.id.clone()));

    let mut damage = Damage::default();
    damage.observe(&world, &objects);
    let damage = RefCell::new(damage);
    let episode = Episode { world: &world, clients: &clients, objects: &objects, damage };
    episode.inject_faults().await;
    sleep(random.millis(1_000..5_000)).await;
    let declared = Operator::new(&world, &clients).restore_service(&objects).await?;

    let (damage, at) = (episode.damage.into_inner(), &world.running()[0]);
    let (reported, mut existing) = (reported_losses(at, &declared).await?, BTreeSet::new());
    for Expectation { id, values: [earlier, last] } in expectations {
        let found = read(at, id).await?;
        let found = found.as_deref().map(|value| str::from_utf8(value).unwrap());
        existing.extend(found.map(|_| id.clone()));
        clients.count(match found {
            _ if found == *last => "intact object",
            None if damage.admits_loss(id, &declared) => "admitted loss",
            None if reported.contains(id) => "reported loss",
            None => return Err(format!("lost: {id} is gone, after {declared:?}")),
            _ if found == *earlier && damage.admits_rollback(id, written, &declared) => {
                "admitted rollback"
            }
            _ => return Err(format!("rolled back: {id} has {found:?}, after {declared:?}")),
        });
    }
    let found = commands::query_all(at).await.map_err(|it| format!("unreadable: {it:?}"))?;
    if BTreeSet::from_iter(found.iter().cloned()) != existing {
        return Err(format!("incomplete: a query finds {found:?} instead of {existing:?}"));
    }
    Ok(Summary { digest: world.network.digest(), counts: clients.counts() })
}

#[test]
fn operator_who_follows_the_advice_restores_the_service() {
    let is_long = number("NOMAD_LONG").is_some();
    let counts = check_seeds(if is_long { 32 } else { 4 }, |seed| run_with(seed, run_seed));
    if is_long && number("NOMAD_SEED").is_none() {
        let kinds = ["adopt", "remove", "recover", "drain", "leave", "intact object"];
        let missing = Vec::from_iter(kinds.iter().filter(|kind| !counts.contains_key(*kind)));
        assert!(missing.is_empty(), "no seed has had {missing:?}");
    }
}
