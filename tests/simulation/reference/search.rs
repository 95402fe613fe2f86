//! Random searches in the history, and the comparison of their pages with the model.

use std::{collections::BTreeMap, ops::RangeInclusive};

use super::{
    interfaces::read_position,
    request::Id,
    search_model::{self, Sample, Trip, Visit},
    trigger::{Fence, SUBJECTS},
    writer::Writer,
};
use crate::Random;

/// The token has the grant `history` only for the ids with this prefix, and may read only this fence.
pub const READABLE_TRACKS: &str = "van:own";
pub const READABLE_FENCE: &str = "site:1";
/// The limits of a search that skips noise.
pub const MAX_ACCURACY: f64 = 20.0;
pub const SPIKE_SPEED: f64 = 0.03;
const PAGES_MAX: usize = 1_000;
const SEARCHES_OF_TRACKS: usize = 4;

pub type Tracks = BTreeMap<Id, Vec<Sample>>;

#[derive(Debug, Clone, Copy)]
pub enum SearchInterface {
    Rest,
    Grpc,
    Library,
}

#[derive(Debug, Clone)]
pub enum Subjects {
    Id(Id),
    Prefix(&'static str),
}

#[derive(Debug, Clone)]
pub enum Areas {
    AllFences,
    Fence(Id),
    Rectangle(Fence),
}

#[derive(Debug, Clone)]
pub enum Question {
    Trips,
    Visits { areas: Areas, exit_buffer: f64 },
}

#[derive(Debug, Clone)]
pub struct Search {
    pub interface: SearchInterface,
    pub question: Question,
    pub subjects: Subjects,
    /// In Unix milliseconds; `None` = the last day.
    pub range: Option<RangeInclusive<u64>>,
    pub limit: usize,
    pub has_token: bool,
    pub skips_noise: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Item {
    Trip(Trip),
    Visit(Visit),
}

#[derive(Debug)]
pub struct Page {
    pub items: Vec<Item>,
    pub next: Option<String>,
}

impl Search {
    fn covers(&self, id: &Id) -> bool {
        let is_named = match &self.subjects {
            Subjects::Id(named) => named == id,
            Subjects::Prefix(prefix) => id.0.starts_with(prefix),
        };
        is_named && (!self.has_token || id.0.starts_with(READABLE_TRACKS))
    }

    /// Returns whether the token lacks the grant for an object that the search names, which is refused.
    fn is_denied(&self) -> bool {
        let names_other_fence = matches!(
            &self.question,
            Question::Visits { areas: Areas::Fence(id), .. } if id.0 != READABLE_FENCE
        );
        let names_other_track = matches!(&self.subjects, Subjects::Id(id) if !self.covers(id));
        self.has_token && (names_other_fence || names_other_track)
    }

    fn predict(&self, tracks: &Tracks, fences: &BTreeMap<Id, Fence>) -> Vec<Item> {
        let range = self.range.as_ref().unwrap_or(&(0..=u64::MAX));
        let mut items = Vec::new();
        for (id, track) in tracks.iter().filter(|(id, _)| self.covers(id)) {
            let Question::Visits { areas, exit_buffer } = &self.question else {
                items.extend(search_model::trips(id, track, range).into_iter().map(Item::Trip));
                continue;
            };
            let mut searched = match areas {
                Areas::AllFences => fences.clone(),
                Areas::Fence(named) => [(named.clone(), fences[named].clone())].into(),
                Areas::Rectangle(fence) => [(Id(String::new()), fence.clone())].into(),
            };
            searched.retain(|id, _| !self.has_token || id.0.is_empty() || id.0 == READABLE_FENCE);
            let mut visits = Vec::from_iter(searched.iter().flat_map(|(fence_id, fence)| {
                search_model::visits(id, track, fence_id, fence, *exit_buffer)
            }));
            visits = visits.into_iter().filter_map(|visit| visit.cut(range)).collect();
            visits.sort_by_key(|visit| (visit.start_ms, visit.fence.clone()));
            items.extend(visits.into_iter().map(Item::Visit));
        }
        items
    }
}

impl Writer {
    /// Draws a search for visits. A range often ends exactly at a sample. `tracks` is not empty.
    pub fn draw_search(&self, random: &Random, tracks: &Tracks) -> Search {
        use SearchInterface::{Grpc, Library, Rest};
        let interface = *random.pick(&[Rest, Grpc, Library]).unwrap();
        let coordinate = || random.below(4) as f64;
        let areas = match random.sample(self.model.trigger.fences.keys(), 1).pop() {
            _ if random.chance(0.5) => Areas::AllFences,
            Some(id) if random.chance(0.5) => Areas::Fence(id.clone()),
            _ => Areas::Rectangle(Fence::square(coordinate(), coordinate(), 1.0)),
        };
        let exit_buffer = if random.chance(0.3) { 0.5 } else { 0.0 };
        let subjects = match random.below(4) {
            0 => Subjects::Id(random.sample(tracks.keys(), 1)[0].clone()),
            1 => Subjects::Prefix(random.pick(&["v", READABLE_TRACKS]).unwrap()),
            _ => Subjects::Prefix(SUBJECTS),
        };
        let mut ends = random.sample(tracks.values().flatten().map(|sample| sample.time_ms), 2);
        ends.sort_unstable();
        let margin_ms = random.below(2) as u64;
        let range = match ends[..] {
            [from, to] if random.chance(0.6) && from + 2 <= to => {
                Some(from + margin_ms..=to - margin_ms)
            }
            _ => None,
        };
        Search {
            interface,
            question: Question::Visits { areas, exit_buffer },
            subjects,
            range,
            limit: *random.pick(&[1, 2, 3, 7, 1_000]).unwrap(),
            has_token: self.cluster.settings.has_token
                && !matches!(interface, Library)
                && random.chance(0.3),
            skips_noise: false,
        }
    }

    /// Compares all pages of a search with the model's result for these tracks, and returns their items.
    pub async fn check_search(
        &mut self,
        search: &Search,
        tracks: &Tracks,
    ) -> Result<Vec<Item>, String> {
        self.note(format!("{search:?}"));
        let found = match self.read_pages(search).await {
            Err(error) if search.is_denied() && error.starts_with("403") => return Ok(Vec::new()),
            Ok(_) if search.is_denied() => Err("it is not denied".to_owned()),
            found => found,
        };
        let found = found.map_err(|error| format!("wrong search: {error}, for {search:?}"))?;
        let expected = search.predict(tracks, &self.model.trigger.fences);
        let len = found.len().max(expected.len());
        match (0..len).find(|index| found.get(*index) != expected.get(*index)) {
            None => Ok(found),
            Some(index) => Err(format!(
                "wrong search: item {index} is {:?} instead of {:?}, for {search:?}",
                found.get(index),
                expected.get(index)
            )),
        }
    }

    async fn read_pages(&self, search: &Search) -> Result<Vec<Item>, String> {
        let mut items = Vec::new();
        let mut cursor = None;
        for _ in 0..PAGES_MAX {
            let page = self.client.search(search, cursor).await?;
            if page.items.len() > search.limit {
                return Err(format!("a page has {} items", page.items.len()));
            }
            items.extend(page.items);
            cursor = page.next;
            if cursor.is_none() {
                return Ok(items);
            }
        }
        Err("its pages do not end".to_owned())
    }

    /// Compares searches at rest with the visits of the tracks that a node returns. Returns the number of visits.
    pub async fn check_visits_of_tracks(&mut self, random: &Random) -> Result<u64, String> {
        let mut tracks = Tracks::new();
        for id in self.model.subjects() {
            let items = self.read_track(id).await?;
            let samples = items.iter().map(|item| Sample {
                time_ms: item["time"].as_u64().unwrap(),
                at: read_position(item).unwrap(),
            });
            tracks.insert(id.clone(), samples.collect());
        }
        if tracks.is_empty() {
            return Ok(0);
        }
        self.check_recorded_objects(&tracks).await?;
        let mut count = 0;
        for _ in 0..SEARCHES_OF_TRACKS {
            let search = self.draw_search(random, &tracks);
            count += self.check_search(&search, &tracks).await?.len() as u64;
        }
        Ok(count)
    }

    /// Checks that the listing for an export, in pages of one object, covers each sample.
    pub async fn check_recorded_objects(&self, tracks: &Tracks) -> Result<(), String> {
        let mut ranges = BTreeMap::new();
        let mut cursor = String::new();
        for _ in 0..PAGES_MAX {
            let path = format!("/nomad/v1/history/objects?prefix={SUBJECTS}&limit=1{cursor}");
            let page = self.get(&path).await?;
            for item in page["items"].as_array().unwrap() {
                let range = item["from"].as_u64().unwrap()..=item["to"].as_u64().unwrap();
                ranges.insert(Id(item["id"].as_str().unwrap().to_owned()), range);
            }
            let Some(next) = page["next"].as_str() else { break };
            cursor = format!("&cursor={next}");
        }
        for (id, track) in tracks {
            let is_covered =
                |it: &Sample| ranges.get(id).is_some_and(|all| all.contains(&it.time_ms));
            if let Some(sample) = track.iter().find(|sample| !is_covered(sample)) {
                return Err(format!("wrong search: {ranges:?} leaves out {sample:?} of {id:?}"));
            }
        }
        Ok(())
    }
}
