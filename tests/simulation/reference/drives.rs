//! The random program of a fleet whose clean tracks span several hours, under fences that do not change. Its searches must
//! have the model's trips and visits, and those visits must be the trigger's events.

use std::collections::BTreeMap;

use serde_json::json;

use super::{
    cluster::{Settings, simulate},
    interfaces::Interface,
    model::RESTRICTED,
    program::topology_of,
    request::{Action, Condition, Id, Mode, Move, Operation, Request},
    search::{Areas, Item, MAX_ACCURACY, Question, Search, Subjects, Tracks},
    search_model::{GAP_MS, SILENCE_MS, STOP_MS, Sample},
    tracks::FIELD,
    trigger::{FENCES, Fence, Rule, SUBJECTS},
    writer::Writer,
};
use crate::{Random, fault_sim::Summary};
use nomad_core::world::Position;

const VANS: [&str; 3] = [RESTRICTED, "van:own1", "van:own2"];
const FENCE_COUNT: usize = 3;
const ROUNDS: usize = 2;
const SEARCHES_PER_ROUND: usize = 4;
const HOUR_MS: u64 = 3_600_000;
/// The tracks lie between these times before the start.
const FIRST_AGE_MS: u64 = 20 * HOUR_MS;
const LAST_AGE_MS: u64 = HOUR_MS;
/// Over two minutes, so that no sample is an outlier of a stop.
const STEP_MS_MIN: u64 = 130_000;
const STEP_MS_MAX: u64 = 200_000;
/// Half a step's time to get here is over twice the highest speed of a drive.
const SPIKE: Position = Position { x: 9.75, y: 9.75 };
/// The number of ordinary steps around a spike. Nearer to a track's end, it is not determined which side is the spike.
const STEPS_AROUND_SPIKE: usize = 7;

struct Drives {
    writer: Writer,
    random: Random,
    /// The clean samples that have been reported.
    tracks: Tracks,
    counts: BTreeMap<&'static str, u64>,
}

pub fn run_seed(seed: u64) -> Result<Summary, String> {
    let random = Random::new(!seed);
    // Any 16 consecutive seeds have every topology.
    let settings = Settings { has_token: true, ..Settings::of(topology_of(seed.wrapping_mul(2))) };
    simulate(seed, settings, async |cluster| {
        nomad_ports::paging::simulate(random.chance(0.5).then(|| 1 + random.below(2)));
        let writer = Writer::new(cluster);
        let mut drives = Drives { writer, random, tracks: Tracks::new(), counts: BTreeMap::new() };
        let result = drives.run().await;
        drives.writer.print_log();
        result.map_err(|error| format!("{:?}: {error}", settings.topology))?;
        Ok(Summary { digest: drives.writer.cluster.world.network.digest(), counts: drives.counts })
    })
}

impl Drives {
    async fn run(&mut self) -> Result<(), String> {
        self.writer.create_history_rule().await?;
        for number in 0..FENCE_COUNT {
            let coordinate = || self.random.below(4) as f64;
            let fence =
                Fence::square(coordinate(), coordinate(), 1.0 + self.random.below(2) as f64);
            self.writer.write_fence(&Id(format!("{FENCES}{number}")), Some(fence)).await?;
        }
        let exit_buffer = if self.random.chance(0.3) { 0.5 } else { 0.0 };
        self.writer.create_trigger(Rule { exit_buffer, ..Rule::default() }).await?;
        for _ in 0..ROUNDS {
            for van in VANS {
                self.drive(&Id(van.to_owned())).await?;
            }
            self.writer.check_at_rest().await?;
            self.compare_with_events(exit_buffer).await?;
            self.search(false).await?;
        }
        for van in VANS {
            self.add_noise(&Id(van.to_owned())).await?;
        }
        // The track of a deleted object stays.
        let id = Id((*self.random.pick(&VANS).unwrap()).to_owned());
        self.send(
            Mode::Safe,
            vec![Operation::new(id, Action::Delete { condition: Condition::Any })],
        )
        .await?;
        if self.random.chance(0.25) {
            self.writer.rest().await?;
            self.writer.restart().await?;
        }
        self.writer.check_recorded_objects(&self.tracks).await?;
        self.search(true).await
    }

    /// Continues a track. A long part is flushed, and the rest stays in the pending list.
    async fn drive(&mut self, id: &Id) -> Result<(), String> {
        let now_ms = self.writer.now_ms();
        let first = Sample {
            time_ms: now_ms - FIRST_AGE_MS + self.random.below(HOUR_MS as usize) as u64,
            at: self.neighbour(Position { x: 2.25, y: 2.25 }),
        };
        for _ in 0..1 + self.random.below(3) {
            let mut track = self.tracks.get(id).cloned().unwrap_or_else(|| vec![first]);
            let mut samples = Vec::new();
            for _ in 0..1 + self.random.below(30) {
                track.push(self.next_sample(&track));
                samples
                    .extend(track.last().copied().filter(|it| it.time_ms < now_ms - LAST_AGE_MS));
            }
            if samples.is_empty() {
                break;
            }
            let mode = *self.random.pick(&[Mode::Safe, Mode::Fast]).unwrap();
            let operation = |it: &Sample| Operation::new(id.clone(), Action::Move(report(*it)));
            self.send(mode, samples.iter().map(operation).collect()).await?;
            self.tracks.entry(id.clone()).or_default().extend(samples);
        }
        Ok(())
    }

    /// Some steps take exactly the time of a stop or of a gap, or a millisecond less.
    fn next_sample(&self, track: &[Sample]) -> Sample {
        let last = track[track.len() - 1];
        let step_ms = match self.random.below(40) {
            0 => GAP_MS - self.random.below(2) as u64,
            1 => GAP_MS + self.random.below(2 * HOUR_MS as usize) as u64,
            2..4 => STOP_MS - self.random.below(2) as u64,
            _ => self.random.millis(STEP_MS_MIN..STEP_MS_MAX).as_millis() as u64,
        };
        let time_ms = last.time_ms + step_ms;
        if self.random.chance(0.4) || (SILENCE_MS..=STOP_MS).contains(&step_ms) {
            return Sample { time_ms, ..last };
        }
        // After a silence the van is too far away to have rested. A quick return would make the samples in between outliers.
        let opposite = |own: f64| if own < 2.5 { 4.75 } else { 0.25 };
        let at = match step_ms > STOP_MS {
            true => Position { x: opposite(last.at.x), y: opposite(last.at.y) },
            false => self.neighbour(last.at),
        };
        let is_return = track.iter().rev().take(3).any(|it| it.at == at);
        Sample { time_ms, at: if is_return { last.at } else { at } }
    }

    /// Returns a position on a grid that avoids the borders of the fences and of their buffers.
    fn neighbour(&self, at: Position) -> Position {
        let near = |own: f64| (own - 1.0 + 0.5 * self.random.below(5) as f64).clamp(0.25, 4.75);
        Position { x: near(at.x), y: near(at.y) }
    }

    /// Sends late reports that a search must skip: a spike and an inaccurate sample.
    async fn add_noise(&mut self, id: &Id) -> Result<(), String> {
        let track = &self.tracks[id];
        let middle_ms = |step: &[Sample]| step[0].time_ms.midpoint(step[1].time_ms);
        let is_ordinary = |step: &[Sample]| step[1].time_ms - step[0].time_ms < STEP_MS_MAX;
        let runs =
            track.windows(STEPS_AROUND_SPIKE + 1).filter(|it| it.windows(2).all(is_ordinary));
        let spike = self.random.sample(runs, 1).pop().map(|run| {
            report(Sample { time_ms: middle_ms(&run[STEPS_AROUND_SPIKE / 2..]), at: SPIKE })
        });
        let inaccurate = self.random.sample(track.windows(2), 1).pop().map(|step| Move {
            patch: Some(json!({ FIELD: MAX_ACCURACY + 1.0 })),
            ..report(Sample { time_ms: middle_ms(step) + 1_000, at: self.neighbour(step[0].at) })
        });
        for noise in spike.into_iter().chain(inaccurate) {
            self.count("noisy sample");
            self.send(Mode::Safe, vec![Operation::new(id.clone(), Action::Move(noise))]).await?;
        }
        Ok(())
    }

    async fn send(&mut self, mode: Mode, operations: Vec<Operation>) -> Result<(), String> {
        let mut interfaces = Interface::ALL.to_vec();
        interfaces.retain(|interface| interface.supports(mode, &operations));
        let request = Request::new(*self.random.pick(&interfaces).unwrap(), mode, operations);
        self.writer.send(&request).await.map(drop)
    }

    async fn compare_with_events(&mut self, exit_buffer: f64) -> Result<(), String> {
        let search = Search {
            question: Question::Visits { areas: Areas::AllFences, exit_buffer },
            subjects: Subjects::Prefix(SUBJECTS),
            range: None,
            limit: 20,
            has_token: false,
            ..self.writer.draw_search(&self.random, &self.tracks)
        };
        let mut of_visits = Vec::new();
        for item in self.writer.check_search(&search, &self.tracks).await? {
            let Item::Visit(visit) = item else { unreachable!("the search is for visits") };
            let crossing = |kind: &str, time_ms| Crossing {
                subject: visit.id.clone(),
                time_ms,
                fence: visit.fence.clone(),
                kind: kind.to_owned(),
            };
            of_visits.push(crossing("enter", visit.start_ms));
            of_visits.extend((!visit.is_cut_at_end).then(|| crossing("exit", visit.end_ms)));
        }
        let mut of_events = Vec::new();
        for (subject, events) in &self.writer.events {
            of_events.extend(events.iter().map(|event| Crossing {
                subject: subject.clone(),
                time_ms: event.time_ms.unwrap(),
                fence: event.fence.clone(),
                kind: event.kind.clone(),
            }));
        }
        of_visits.sort_unstable();
        of_events.sort_unstable();
        self.counts.insert("event", of_events.len() as u64);
        match of_visits == of_events {
            true => Ok(()),
            false => Err(format!("the visits have {of_visits:?}, but the events {of_events:?}")),
        }
    }

    async fn search(&mut self, skips_noise: bool) -> Result<(), String> {
        for index in 0..SEARCHES_PER_ROUND {
            let mut search = self.writer.draw_search(&self.random, &self.tracks);
            if index % 2 == 0 {
                search.question = Question::Trips;
            }
            search.skips_noise = skips_noise;
            for item in self.writer.check_search(&search, &self.tracks).await? {
                self.count(match &item {
                    Item::Trip(trip) if trip.kind == "stop" => "stop",
                    Item::Trip(trip) if trip.kind == "gap" => "gap",
                    Item::Trip(_) => "trip",
                    Item::Visit(it) if it.is_cut_at_start || it.is_cut_at_end => "cut visit",
                    Item::Visit(_) => "visit",
                });
            }
        }
        Ok(())
    }

    fn count(&mut self, kind: &'static str) {
        *self.counts.entry(kind).or_default() += 1;
    }
}

/// An entry or an exit.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Crossing {
    subject: Id,
    time_ms: u64,
    fence: Id,
    kind: String,
}

fn report(Sample { time_ms, at }: Sample) -> Move {
    Move { to: Some(at), recorded_ms: Some(time_ms), is_upsert: true, ..Move::default() }
}
