//! The operator, who runs only the commands that a status or an error names.
//!
//! Beyond the messages, the operator knows which disks are gone, and gives up no node that still runs.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use tokio::time::sleep;

use super::{
    SITES,
    commands::{self, Problem, advice_in, status},
    name_of, start_node,
};
use crate::{
    Machine, World,
    fault_sim::{clients::Clients, scenario::ids},
    network::HostId,
};

/// Time in which the network must be back in service. An adoption is advised only after five minutes.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(900);
/// Time for which a network in service may go on changing.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The creates of each round. They fall into the slots of random groups.
const CREATES: usize = 4;
/// The line that `nomad status` prints while a member is not alive.
const ABSENT_MEMBERS: &str = "bring the absent ones back, or run `nomad remove`";

/// A message, and the node that has shown it.
type Message = (Arc<Machine>, String);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Command {
    Adopt,
    Remove { node: HostId },
    Recover { group: String },
    ConfirmRestart { at: HostId },
    Init { at: HostId },
    Restart { at: HostId },
}

/// What the operator has given up.
#[derive(Debug, Default)]
pub struct Declarations {
    pub adopted: BTreeSet<String>,
    pub has_recovered: bool,
    pub has_founded: bool,
}

pub struct Operator<'a> {
    world: &'a World,
    clients: &'a Clients,
    declarations: Declarations,
    /// The groups whose adoption a message of this round advises.
    to_adopt: BTreeSet<String>,
    /// The errors of the last commands.
    refusals: Vec<Message>,
}

impl<'a> Operator<'a> {
    pub fn new(world: &'a World, clients: &'a Clients) -> Self {
        let (declarations, to_adopt, refusals) = Default::default();
        Self { world, clients, declarations, to_adopt, refusals }
    }

    /// Follows the advice until every node serves safe reads of `objects`, creates and queries.
    pub async fn restore_service(mut self, objects: &[String]) -> Result<Declarations, String> {
        let (world, random) = (self.world, &self.world.random);
        let (began, mut serves_since, mut pause) = (world.elapsed(), None, PAUSE_MIN);
        let mut new_nodes = if random.chance(0.3) { 1 + random.below(2) } else { 0 };
        loop {
            world.running().iter().filter(|it| commands::has_left(it)).for_each(|it| it.destroy());
            if world.running().is_empty() || new_nodes > 0 && random.chance(0.3) {
                new_nodes = new_nodes.saturating_sub(1);
                self.report("new node", "");
                start_node(world, *random.pick(&SITES).unwrap(), false).await;
            }
            let mut messages = self.probe(objects).await;
            let now = world.elapsed();
            serves_since = messages.is_empty().then(|| serves_since.unwrap_or(now));
            match serves_since {
                Some(_) if self.is_at_rest() => return Ok(self.declarations),
                Some(since) if now - since > CHANGE_TIMEOUT => {
                    self.report("endless change", "");
                    return Ok(self.declarations);
                }
                _ => {}
            }
            messages.extend(world.running().iter().flat_map(status_lines));
            messages.extend(self.refusals.drain(..).filter(|(at, _)| at.is_running()));
            if serves_since.is_none() && now - began > REPAIR_TIMEOUT {
                let lines = messages.iter().map(|(at, text)| format!("{}: {text}", name_of(at)));
                let lines = Vec::from_iter(BTreeSet::from_iter(lines)).join("\n");
                return Err(format!("out of service: {lines}"));
            }
            let has_acted = self.follow(&messages).await;
            pause = if has_acted { PAUSE_MIN } else { PAUSE_MAX.min(pause * 3 / 2) };
            sleep(pause).await;
        }
    }

    fn report(&self, kind: &'static str, detail: &str) {
        tracing::info!(target: "nomad_simulation", "operator: {kind} {detail}");
        self.clients.count(kind);
    }

    /// Returns the reasons of the nodes that are not ready, and the errors of clients.
    async fn probe(&self, objects: &[String]) -> Vec<Message> {
        let (ready, unready): (Vec<_>, Vec<_>) =
            self.world.running().into_iter().partition(|machine| machine.is_ready());
        let mut messages = Vec::from_iter(
            unready.iter().map(|at| (Arc::clone(at), status(at).reason.unwrap_or_default())),
        );
        let Some(client) = self.world.random.pick(&ready) else { return messages };
        let seen_at = |at: &Arc<Machine>, problem: Problem| (Arc::clone(at), problem.detail);
        let query =
            async |at: &Arc<Machine>| commands::query_all(at).await.err().map(|it| seen_at(at, it));
        let new = ids(&format!("new:{}", self.world.elapsed().as_millis()), CREATES);
        let creates = join_all(new.iter().map(|id| commands::create(client, id)));
        let (queries, creates) = tokio::join!(join_all(ready.iter().map(query)), creates);
        messages.extend(queries.into_iter().flatten());
        messages.extend(creates.into_iter().filter_map(Result::err).map(|it| seen_at(client, it)));
        // A read adopts its object, and would hide an adoption that does not end by itself.
        if messages.is_empty() {
            let reads = join_all(objects.iter().map(|id| commands::get(client, id))).await;
            messages
                .extend(reads.into_iter().filter_map(Result::err).map(|it| seen_at(client, it)));
        }
        messages
    }

    /// Returns whether no node lists a lost member or group, and none is changing its group.
    fn is_at_rest(&self) -> bool {
        let is_staying = |machine: &Arc<Machine>| status(machine).state != "leaving";
        self.world.check_settled().is_ok() && self.world.running().iter().all(is_staying)
    }

    /// Runs the advised commands in random order, and returns whether one has succeeded.
    async fn follow(&mut self, messages: &[Message]) -> bool {
        self.to_adopt.clear();
        let mut advised = BTreeSet::new();
        for (at, text) in messages {
            tracing::debug!(target: "nomad_simulation", "{} says: {text}", name_of(at));
            advised.extend(self.commands_in(at, text));
        }
        let mut has_acted = false;
        for command in self.world.random.sample(advised, usize::MAX) {
            match self.execute(&command).await {
                Some((at, Err(problem))) => {
                    tracing::info!(target: "nomad_simulation", "{command:?} fails: {problem:?}");
                    self.refusals.push((at, problem.detail));
                }
                Some((_, Ok(kind))) => {
                    self.report(kind, &format!("{command:?}"));
                    has_acted = true;
                }
                None => {}
            }
        }
        has_acted
    }

    fn commands_in(&mut self, at: &Machine, text: &str) -> Vec<Command> {
        let (groups, mut commands) = (self.world.groups(), Vec::new());
        for advice in advice_in(text) {
            let is_meant =
                |name: &str| advice.arguments.is_empty() || advice.arguments.contains(&name);
            match advice.command {
                "adopt" => {
                    let listed = status(at).groups.into_iter();
                    let silent = listed.filter(|group| group.unreachable_since.is_some());
                    let named = silent.map(|group| group.name).filter(|name| is_meant(name));
                    self.to_adopt.extend(named.filter(|name| !groups.contains_key(name)));
                    commands.push(Command::Adopt);
                }
                "remove" => {
                    let gone = self.world.machines().into_iter().filter(|it| !it.is_running());
                    let named = gone.filter(|it| {
                        is_meant(name_of(it)) || is_meant(&it.id().unwrap().to_string())
                    });
                    commands.extend(named.map(|it| Command::Remove { node: it.host }));
                }
                "recover" => {
                    let named = groups.keys().find(|name| text.contains(*name)).cloned();
                    let group = named.or_else(|| Some(at.group()?.name.clone()));
                    commands.extend(group.map(|group| Command::Recover { group }));
                }
                "confirm-restart" if !at.is_ready() => {
                    commands.push(Command::ConfirmRestart { at: at.host });
                }
                "init" if !groups.is_empty() && text.contains("restart this node") => {
                    commands.push(Command::Restart { at: at.host });
                }
                "init" => commands.push(Command::Init { at: at.host }),
                _ => {}
            }
        }
        commands
    }

    /// Returns the node that has got the command, and the result; `None` if the command's condition does not hold.
    async fn execute(
        &mut self,
        command: &Command,
    ) -> Option<(Arc<Machine>, Result<&'static str, Problem>)> {
        let (groups, random) = (self.world.groups(), &self.world.random);
        let machine = |host: HostId| self.world.machines().into_iter().find(|it| it.host == host);
        let members = Vec::from_iter(groups.values().flatten().cloned());
        match command {
            Command::Adopt if self.to_adopt.is_empty() => None,
            Command::Adopt => {
                let at = Arc::clone(random.pick(&members)?);
                let names = Vec::from_iter(self.to_adopt.iter().map(String::as_str));
                let result = commands::adopt(&at, &names).await.map(|_| "adopt");
                // After an error, the outcome may be unknown.
                self.declarations.adopted.extend(self.to_adopt.iter().cloned());
                Some((at, result))
            }
            Command::Remove { node } => {
                let node = machine(*node)?;
                let lists_node = |it: &&Arc<Machine>| {
                    it.group().is_some_and(|table| table.entries.contains_key(&node.id().unwrap()))
                };
                let at = Arc::clone(random.sample(members.iter().filter(lists_node), 1).pop()?);
                let result = commands::remove(&at, &node).await.map(|_| "remove");
                Some((at, result))
            }
            Command::Recover { group } => {
                let at = Arc::clone(random.pick(groups.get(group)?)?);
                let lost = self.lost_members(&at)?.join(",");
                let result = commands::call(&at, "POST", &format!("recover?lost={lost}")).await;
                self.declarations.has_recovered |=
                    !matches!(result, Err(Problem { status: 412, .. }));
                Some((at, result.map(|_| "recover")))
            }
            Command::ConfirmRestart { at } => {
                let at = machine(*at)?;
                self.lost_members(&at)?;
                let result = commands::call(&at, "POST", "confirm-restart").await;
                Some((at, result.map(|_| "confirm-restart")))
            }
            Command::Init { .. } if !groups.is_empty() => None,
            Command::Restart { at } => {
                let at = machine(*at)?;
                at.kill();
                at.start().await;
                Some((at, Ok("restart")))
            }
            Command::Init { at } => {
                let at = machine(*at)?;
                self.declarations.has_founded = true;
                let result = commands::init(&at).await.map(|_| "init");
                Some((at, result))
            }
        }
    }

    /// Returns the ids of the node's fellow members whose disks are gone, if there are any.
    fn lost_members(&self, at: &Machine) -> Option<Vec<String>> {
        let table = at.group()?;
        let gone = self.world.machines().into_iter().filter(|it| !it.is_running());
        let listed = gone.filter_map(|it| it.id()).filter(|id| table.entries.contains_key(id));
        Some(Vec::from_iter(listed.map(|id| id.to_string()))).filter(|ids| !ids.is_empty())
    }
}

/// Returns the lines of `nomad status` that may have advice.
fn status_lines(at: &Arc<Machine>) -> Vec<Message> {
    let status = status(at);
    let has_absent = status.members.iter().any(|member| member.state != "alive");
    let absent = has_absent.then(|| ABSENT_MEMBERS.to_owned());
    let lines = status.reason.into_iter().chain(status.warnings).chain(absent);
    lines.map(|line| (Arc::clone(at), line)).collect()
}
