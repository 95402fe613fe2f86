//! The random program of a seed: requests, pauses, changes of fences, checks at rest, a restart and a backup.

use std::collections::BTreeMap;

use super::{
    cluster::{Settings, Topology, simulate},
    generator::{Generator, REPORT_WINDOW_MS},
    model::RESTRICTED,
    request::{Action, Id, Mode, Move, Operation, Request, Response},
    trigger::{Coverage, FENCES, Fence, Rule},
    writer::Writer,
};
use crate::{Random, fault_sim::Summary};

const STEPS_BEFORE_RESTART: usize = 60;
const STEPS_AFTER_RESTART: usize = 10;
const BACKUP_CHANCE: f64 = 0.3;
const FENCE_COUNT: usize = 3;

struct Program {
    writer: Writer,
    random: Random,
    generator: Generator,
    counts: BTreeMap<&'static str, u64>,
}

pub fn run_seed(seed: u64) -> Result<Summary, String> {
    run_program(seed, false)
}

/// Like [`run_seed`], under a history rule, and with silence and a speed limit at the end.
pub fn run_fleet_seed(seed: u64) -> Result<Summary, String> {
    run_program(seed, true)
}

/// A run's cost grows with its nodes, so the larger networks get few seeds.
pub fn topology_of(seed: u64) -> Topology {
    match seed % 32 {
        0 => Topology::TwoGroups { home: 3, second: 3 },
        1..4 => Topology::TwoGroups { home: 3, second: 1 },
        4..16 => Topology::TwoGroups { home: 1, second: 1 },
        16..25 => Topology::Group,
        _ => Topology::OneNode,
    }
}

fn run_program(seed: u64, is_fleet: bool) -> Result<Summary, String> {
    // Not the world's generator, so that a change of the nodes changes a program as little as possible.
    let random = Random::new(!seed);
    let topology = topology_of(seed);
    let settings = Settings {
        topology,
        delay_ms: *random.pick(&[1.0, 1.0, 5.0]).unwrap(),
        // The longest ids have no history.
        has_long_names: random.chance(0.2) && !is_fleet,
        has_token: random.chance(0.25) || is_fleet,
        has_trackers: false,
    };
    simulate(seed, settings, async |cluster| {
        let names = ["van:own1", "van:own2", RESTRICTED, "item:1", "item:2"];
        let ids = names.map(|name| settings.id(name)).into();
        let generator = Generator::new(random.fork(), ids, settings.has_token);
        let writer = Writer::new(cluster);
        let mut program = Program { writer, random, generator, counts: BTreeMap::new() };
        let result = if is_fleet { program.run_fleet().await } else { program.run().await };
        program.writer.print_log();
        result.map_err(|error| format!("{topology:?}: {error}"))?;
        let digest = program.writer.cluster.world.network.digest();
        Ok(Summary { digest, counts: program.counts })
    })
}

impl Program {
    async fn run(&mut self) -> Result<(), String> {
        for number in 0..FENCE_COUNT {
            self.writer.write_fence(&self.fence_id(number), Some(self.generator.fence())).await?;
        }
        // A trigger that is created later finds subjects inside its fences.
        let trigger_step = *self.random.pick(&[Some(0), Some(0), Some(0), Some(20), None]).unwrap();
        for step in 0..STEPS_BEFORE_RESTART {
            if Some(step) == trigger_step {
                self.create_trigger().await?;
            }
            self.step().await?;
        }
        // Otherwise the last events wait through the restart.
        match self.random.chance(0.5) {
            true => self.writer.check_at_rest().await?,
            false => self.writer.rest().await?,
        }
        self.writer.restart().await?;
        self.writer.check_at_rest().await?;
        for _ in 0..STEPS_AFTER_RESTART {
            self.step().await?;
        }
        self.writer.check_at_rest().await?;
        if self.random.chance(BACKUP_CHANCE) {
            self.change_network().await?;
        }
        self.count_events();
        Ok(())
    }

    fn count_events(&mut self) {
        let Some(rule) = self.writer.model.trigger.rule else { return };
        for event in self.writer.events.values().flatten() {
            let kinds = [
                Some("event"),
                (rule.coverage == Coverage::Paired).then_some("paired event"),
                (rule.coverage == Coverage::Alert).then_some("alert"),
                rule.is_embedded.then_some("event in the library"),
                event.fields.as_object().filter(|it| !it.is_empty()).map(|_| "field"),
                event.has_truncated_fields.then_some("truncated field"),
            ];
            kinds.into_iter().flatten().for_each(|kind| *self.counts.entry(kind).or_default() += 1);
        }
    }

    async fn run_fleet(&mut self) -> Result<(), String> {
        self.writer.create_history_rule().await?;
        self.run().await?;
        for id in Vec::from_iter(self.writer.model.subjects().cloned()) {
            if self.writer.check_speed_limit(&id, &self.random).await? {
                self.count("speed limit");
            }
        }
        self.writer.check_silence().await?;
        for _ in 0..STEPS_AFTER_RESTART {
            self.request().await?;
        }
        self.counts.insert("resumed event", self.writer.check_silence().await?);
        self.writer.check_at_rest().await?;
        self.counts.insert("visit", self.writer.check_visits_of_tracks(&self.random).await?);
        self.counts.insert("segment", self.writer.check_listing().await?);
        self.writer.purge().await?;
        self.counts.insert("sample", self.writer.check_tracks().await?);
        Ok(())
    }

    /// Goes on in a new network, from a backup with waiting events.
    async fn change_network(&mut self) -> Result<(), String> {
        // Most subjects enter this fence.
        let fence = self.generator.assign(Fence::square(0.0, 0.0, 4.0));
        self.writer.set_fence(&self.fence_id(0), Some(fence)).await?;
        for _ in 0..STEPS_AFTER_RESTART {
            self.step().await?;
        }
        let restored = self.writer.restore_into_new_network().await?;
        self.counts.insert("restored event", restored);
        for _ in 0..STEPS_AFTER_RESTART {
            self.step().await?;
        }
        self.writer.check_at_rest().await
    }

    async fn step(&mut self) -> Result<(), String> {
        match self.random.below(100) {
            0..2 => self.change_fence().await,
            12..16 if self.is_paired() => self.change_fence().await,
            2..4 if !self.writer.model.records.is_empty() => self.writer.check_at_rest().await,
            4..8 => self.writer.rest().await,
            8..12 => {
                self.writer.pause(self.random.below(600) as u64).await;
                Ok(())
            }
            _ => self.request().await,
        }
    }

    async fn request(&mut self) -> Result<(), String> {
        // Some requests follow the previous one at once, and then have no room for `recordedAt`.
        self.writer.pause(if self.random.chance(0.6) { REPORT_WINDOW_MS } else { 0 }).await;
        let request = self.generator.request(&self.writer.model, self.writer.now_ms());
        let response = self.writer.send(&request).await?;
        self.count(request.interface.name());
        self.count(request.mode.name());
        request.operations.iter().for_each(|operation| self.count(operation.action.name()));
        self.count_filters(&request, &response);
        if is_repeatable(&request, &response) && self.random.chance(0.3) {
            self.count("repeat");
            self.writer.repeat(&request, &response).await?;
        }
        let id = self.generator.focus().clone();
        if self.is_visible_to_queries(&id) && self.random.chance(0.3) {
            self.count("query");
            self.writer.check_query(&id).await?;
        }
        Ok(())
    }

    fn count_filters(&mut self, request: &Request, response: &Response) {
        let Response::Replies(replies) = response else { return };
        for (operation, received) in request.operations.iter().zip(replies) {
            match received.reply.status {
                _ if operation.filter.is_none() => {}
                200..300 if request.interface.is_transaction() => self.count("filter in a commit"),
                200..300 => self.count("filter that holds"),
                412 => self.count("filter that fails"),
                _ => {}
            }
        }
    }

    fn is_paired(&self) -> bool {
        self.writer.model.trigger.rule.is_some_and(|rule| rule.coverage == Coverage::Paired)
    }

    /// A replica's queries see its own fast moves. Any other change of a position may take some milliseconds.
    fn is_visible_to_queries(&self, id: &Id) -> bool {
        let record = self.writer.model.record(id);
        let unsettled = &record.unsettled;
        let is_own_move = unsettled.has_fast_move && matches!(unsettled.positions[..], [Some(_)]);
        self.writer.model.is_replica
            && record.position.is_some()
            && !record.has_queued_value()
            && (unsettled.positions.is_empty() || is_own_move)
    }

    async fn create_trigger(&mut self) -> Result<(), String> {
        self.writer.rest().await?;
        let coverage = match self.random.below(6) {
            0 => Coverage::Alert,
            1..3 => Coverage::Paired,
            _ => Coverage::All,
        };
        let is_alert = coverage == Coverage::Alert;
        let rule = Rule {
            coverage,
            has_filter: is_alert || self.random.chance(0.5),
            has_fields: self.random.chance(0.4),
            exit_buffer: if !is_alert && self.random.chance(0.25) { 0.5 } else { 0.0 },
            is_embedded: self.random.chance(0.3),
        };
        self.writer.create_trigger(rule).await
    }

    async fn change_fence(&mut self) -> Result<(), String> {
        // Either version of the fence may decide about a move that is still on its way to the home.
        self.writer.pause(200).await;
        self.writer.await_outbox().await?;
        self.writer.pause(0).await;
        let id = self.fence_id(self.random.below(FENCE_COUNT));
        let fence = match self.writer.model.trigger.fences.get(&id).cloned() {
            Some(fence) if self.is_paired() && self.random.chance(0.6) => {
                self.count("reassignment");
                Some(self.generator.assign(fence))
            }
            Some(_) if self.random.chance(0.3) => None,
            _ => Some(self.generator.fence()),
        };
        self.count("fence");
        self.writer.set_fence(&id, fence).await
    }

    fn fence_id(&self, number: usize) -> Id {
        self.writer.cluster.settings.id(&format!("{FENCES}{number}"))
    }

    fn count(&mut self, kind: &'static str) {
        *self.counts.entry(kind).or_default() += 1;
    }
}

/// Nodes remember neither reads nor refusals, and live moves and timed reports have no key. Nor has a heartbeat that changes
/// no value, so its repeat notices a delete that follows it in the request.
fn is_repeatable(request: &Request, response: &Response) -> bool {
    let Response::Replies(replies) = response else { return false };
    let has_key = |action: &Action| *action != Action::Get && action.recorded_ms().is_none();
    let is_deleted_after_heartbeat = |(index, operation): (usize, &Operation)| {
        let is_delete =
            |it: &Operation| it.id == operation.id && matches!(it.action, Action::Delete { .. });
        matches!(
            operation.action,
            Action::Move(Move { is_heartbeat: true, expiry: None, patch: None, .. })
        ) && request.operations[index..].iter().any(is_delete)
    };
    request.key.is_some()
        && request.mode != Mode::Live
        && !request.operations.iter().enumerate().any(is_deleted_after_heartbeat)
        && request.operations.iter().all(|operation| has_key(&operation.action))
        && replies.iter().all(|received| received.reply.is_success())
}
