//! Serves the searches in the history. A search and its tasks end with its request.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use futures::{StreamExt as _, future::join_all, stream};
use tokio::sync::OwnedSemaphorePermit;

use crate::{DurabilityScope, HistoryCall, ServiceError, options::ListingScope};
use nomad_core::{
    access::IdRange,
    group::RetrievalMode,
    history_jobs::{
        Subject,
        search::{
            Analyse, Analysis, Areas, Candidate, Divisible, FENCES_BYTES_MAX, FENCES_MAX, Grouping,
            HistoryPage, HistoryQuery, RecordedObject, Scan, Scope, Search, SearchFences,
            SubjectItems, Sums, Total, Totalling, Trip, TripOptions, TripSums, Trips, Visit,
            VisitAreas, VisitSums, Visits,
        },
    },
    model::{
        object::ObjectId,
        time::{MonotonicUs, UnixMs},
        wire::Feature,
    },
    register::error::ReplicationError,
    trigger::{FenceRecord, TriggerError},
    world::Geometry,
};
use nomad_runtime::spawn_part;

/// A search analyses its subjects in this many tasks at a time, so that it can use several cores.
const TASKS_MAX: usize = 4;
const SUBJECTS_PER_TASK: usize = 4;
/// The number of fences that a search reads concurrently.
const FENCES_IN_FLIGHT_MAX: usize = 32;

/// A search that is valid and authorized, and may run.
struct Running {
    search: Search,
    scopes: Vec<Scope>,
    /// From this time on, the page ends after the next subject.
    until: MonotonicUs,
    _slot: OwnedSemaphorePermit,
}

/// The scans that a page has yet to finish, in order.
struct Spans {
    scans: VecDeque<Scan>,
    /// A page ends only after its first span, so that each makes progress.
    has_advanced: bool,
}

impl Spans {
    fn new(running: &Running, areas: Option<&Areas>) -> Self {
        let scan = |scope| {
            let mut scan = Scan::new(scope, &running.search, areas);
            scan.limit_pages(nomad_ports::page_len);
            scan
        };
        Self { scans: running.scopes.iter().map(scan).collect(), has_advanced: false }
    }
}

impl HistoryCall<'_> {
    /// Divides tracks into trips, stops and gaps. With the prefix `fences`, a stop names those that contain it.
    pub async fn trips(
        &mut self,
        query: HistoryQuery,
        options: TripOptions,
        fences: Option<String>,
    ) -> Result<HistoryPage<Trip>, ServiceError> {
        let (geometry, now) = self.world_and_time().await?;
        let running = self.begin_search(query.check(geometry, now)?).await?;
        let mut trips = Trips::new(geometry, options)?;
        let mut warnings = Vec::new();
        if let Some(prefix) = fences {
            trips = trips.with_fences(
                self.fences(VisitAreas::Fences(prefix), |_| true, &mut warnings).await?,
            );
        }
        let mut page = self.analyse(&running, trips, Search::fill).await?;
        page.warnings = warnings;
        Ok(page)
    }

    /// Finds the stays of objects in areas.
    pub async fn visits(
        &mut self,
        query: HistoryQuery,
        areas: VisitAreas,
        exit_buffer: Option<f64>,
    ) -> Result<HistoryPage<Visit>, ServiceError> {
        let (geometry, now) = self.world_and_time().await?;
        let exit_buffer = Visits::exit_buffer(exit_buffer, geometry)?;
        let running = self.begin_search(query.check(geometry, now)?).await?;
        let mut warnings = Vec::new();
        let visits = Visits::new(self.fences(areas, |_| true, &mut warnings).await?, exit_buffer);
        let mut page = self.analyse(&running, visits, Search::fill).await?;
        page.warnings = warnings;
        Ok(page)
    }

    pub async fn trip_totals(
        &mut self,
        query: HistoryQuery,
        options: TripOptions,
        grouping: Grouping,
    ) -> Result<HistoryPage<Total<TripSums>>, ServiceError> {
        let (geometry, now) = self.world_and_time().await?;
        let (totalling, search) = Totalling::begin(query, grouping, geometry, now)?;
        let running = self.begin_search(search).await?;
        self.total(&running, totalling, Trips::new(geometry, options)?).await
    }

    pub async fn visit_totals(
        &mut self,
        query: HistoryQuery,
        areas: VisitAreas,
        exit_buffer: Option<f64>,
        grouping: Grouping,
    ) -> Result<HistoryPage<Total<VisitSums>>, ServiceError> {
        let (geometry, now) = self.world_and_time().await?;
        let exit_buffer = Visits::exit_buffer(exit_buffer, geometry)?;
        let (totalling, search) = Totalling::begin(query, grouping, geometry, now)?;
        let running = self.begin_search(search).await?;
        let mut warnings = Vec::new();
        let fences = self.fences(areas, totalling.wanted_fences(), &mut warnings).await?;
        let mut page = self.total(&running, totalling, Visits::new(fences, exit_buffer)).await?;
        page.warnings = warnings;
        Ok(page)
    }

    async fn total<A, S>(
        &self,
        running: &Running,
        mut totalling: Totalling<S>,
        analysis: A,
    ) -> Result<HistoryPage<Total<S>>, ServiceError>
    where
        A: Divisible<State: Send> + Send + Sync + 'static,
        S: Sums<Item = A::Item> + Send + Sync + 'static,
    {
        let analysis = totalling.analysis(analysis);
        let mut page = self
            .analyse(running, analysis, |search, page, totals| totalling.fill(search, page, totals))
            .await?;
        totalling.finish(&running.search, &mut page);
        Ok(page)
    }

    async fn world_and_time(&self) -> Result<(Geometry, UnixMs), ServiceError> {
        let service = &self.call.service;
        service.await_group(self.call.cx).await?;
        Ok((service.view.load().world.geometry, service.system.clock.wall()))
    }

    /// Of the fences with a prefix, it takes only those that are wanted.
    async fn fences(
        &mut self,
        areas: VisitAreas,
        is_wanted: impl Fn(&ObjectId) -> bool,
        warnings: &mut Vec<String>,
    ) -> Result<SearchFences, ServiceError> {
        let geometry = self.call.service.view.load().world.geometry;
        let fences = match areas {
            VisitAreas::Fences(prefix) => {
                let mut records = self.read_fences(&prefix).await?;
                if records.is_empty() {
                    warnings.push(format!("there is no fence with the prefix {prefix:?}"));
                }
                records.retain(|record| is_wanted(&record.id));
                let parsed = nomad_ports::spawn_blocking(move || {
                    SearchFences::of_records(geometry, records)
                });
                parsed.await.map_err(|_| ReplicationError::NotReady)?
            }
            VisitAreas::Fence(id) => {
                let area = self.call.search().geofence(&id, Some(RetrievalMode::Safe)).await?;
                SearchFences::of_area(Some(id), area)
            }
            VisitAreas::Area(area) => {
                let area = area.in_geometry(geometry)?;
                area.check_long_sides()?;
                SearchFences::of_area(None, area)
            }
        };
        warnings.extend(fences.warnings());
        Ok(fences)
    }

    /// Lists the objects that may have positions in a range, without reading those.
    pub async fn recorded_objects(
        &mut self,
        query: HistoryQuery,
    ) -> Result<HistoryPage<RecordedObject>, ServiceError> {
        let (geometry, now) = self.world_and_time().await?;
        let mut running = self.begin_search(query.check(geometry, now)?).await?;
        running.search.omit_context();
        let mut spans = Spans::new(&running, None);
        let mut page = HistoryPage::default();
        while let Some(candidates) = self.next_span(&running, &mut spans, &mut page).await? {
            running.search.fill_with_objects(&mut page, candidates);
        }
        Ok(page)
    }

    async fn begin_search(&mut self, mut search: Search) -> Result<Running, ServiceError> {
        let clock = &self.call.service.system.clock;
        search.has_calendars = self.call.do_all_nodes_support(Feature::Calendars);
        let until = self.call.scan_end();
        let wait = Duration::from_micros(until.since(clock.monotonic()));
        let IdRange { text, is_prefix } = &search.subjects;
        let granted = match &self.call.access {
            Some(access) if *is_prefix => access.histories_under(text)?,
            _ => vec![search.subjects.clone()],
        };
        if !is_prefix {
            self.subject(&ObjectId::parse(text)?).await?;
        }
        let mut scopes = self.with_catalog(|catalog| Scope::all(&granted, catalog)).await?;
        if scopes.is_empty() {
            return Err(TriggerError::UnrecordedPrefix { prefix: text.clone() }.into());
        }
        scopes.retain(|scope| !scope.precedes(&search.start));
        let slot = tokio::time::timeout(
            wait,
            Arc::clone(&self.call.service.searches.history_slots).acquire_owned(),
        )
        .await;
        let slot = slot.ok().and_then(Result::ok).ok_or(ReplicationError::Busy)?;
        self.call.scope = DurabilityScope::Quorum;
        Ok(Running { search, scopes, until, _slot: slot })
    }

    /// Returns the subjects of the next span; `None` if the page has ended, or ends now since its time is over.
    async fn next_span<T>(
        &self,
        running: &Running,
        spans: &mut Spans,
        page: &mut HistoryPage<T>,
    ) -> Result<Option<Vec<(ObjectId, Candidate)>>, ServiceError> {
        while page.next.is_none()
            && let Some(scan) = spans.scans.front_mut()
        {
            let Some(query) = scan.query() else {
                spans.scans.pop_front();
                continue;
            };
            if spans.has_advanced && running.until <= self.call.service.system.clock.monotonic() {
                page.next = Some(running.search.cursor_at(query.start.clone()));
                break;
            }
            let named = match scan.is_of_prefix() {
                true => self.candidates(query).await?,
                false => self.candidates_of_one(&running.search, query).await,
            };
            if let Some(candidates) = scan.advance(named) {
                spans.has_advanced = true;
                return Ok(Some(candidates));
            }
        }
        Ok(None)
    }

    async fn analyse<A>(
        &self,
        running: &Running,
        analysis: A,
        mut fill: impl FnMut(&Search, &mut HistoryPage<A::Item>, SubjectItems<A::Item>),
    ) -> Result<HistoryPage<A::Item>, ServiceError>
    where
        A: Analysis<Item: Send, State: Send> + Send + Sync + 'static,
    {
        let Running { search, until, .. } = running;
        let clock = &self.call.service.system.clock;
        let analysis = Arc::new(analysis);
        let shared_search = Arc::new(search.clone());
        let mut spans = Spans::new(running, analysis.areas().as_ref());
        let mut page = HistoryPage::default();
        while let Some(candidates) = self.next_span(running, &mut spans, &mut page).await? {
            let subjects = self.call.triggers().peers().catalog.with(|catalog| {
                let subject = |(id, candidate): (ObjectId, Candidate)| {
                    let rule = catalog.history_of(&id).map(|rule| &**rule);
                    Some((Subject::new(&id, rule, clock.wall()).ok()?, candidate))
                };
                Vec::from_iter(candidates.into_iter().filter_map(subject))
            });
            let tasks = stream::iter(subjects).chunks(SUBJECTS_PER_TASK).map(|subjects| {
                let (search, analysis) = (Arc::clone(&shared_search), Arc::clone(&analysis));
                let runner = self.job_runner();
                spawn_part(async move {
                    let run = |(subject, candidate): (Subject, Candidate)| {
                        let mut job = Analyse::new(subject, &candidate, &search, &*analysis);
                        let runner = &runner;
                        async move { runner.run(&mut job).await }
                    };
                    join_all(subjects.into_iter().map(run)).await
                })
            });
            let mut results = tasks.buffered(TASKS_MAX).flat_map(stream::iter).boxed();
            let mut is_late = false;
            while page.next.is_none()
                && let Some(items) = results.next().await
            {
                match is_late {
                    true => page.next = Some(search.cursor_before(&items?)),
                    false => fill(search, &mut page, items?),
                }
                is_late = *until <= clock.monotonic();
            }
        }
        Ok(page)
    }

    /// Reads the objects with a prefix that the caller may read.
    async fn read_fences(&mut self, prefix: &str) -> Result<Vec<FenceRecord>, ServiceError> {
        if let Err(error) = ObjectId::parse(prefix) {
            return Err(
                TriggerError::invalid("fences", format!("cannot start an id: {error}")).into()
            );
        }
        self.call.omit_history();
        let mut records = Vec::new();
        let mut size_bytes = 0;
        let mut after = None::<ObjectId>;
        loop {
            let page = self
                .call
                .list(
                    &ListingScope::Network,
                    prefix,
                    after.as_ref().map(ObjectId::as_str),
                    FENCES_MAX,
                )
                .await?;
            size_bytes += page.items.iter().map(|item| item.size_bytes as usize).sum::<usize>();
            if records.len() + page.items.len() > FENCES_MAX || size_bytes > FENCES_BYTES_MAX {
                let reason = format!(
                    "is {prefix:?}, which has over {FENCES_MAX} objects or {} MiB; give a longer prefix",
                    FENCES_BYTES_MAX >> 20
                );
                return Err(TriggerError::invalid("fences", reason).into());
            }
            let reads = Vec::from_iter(page.items.iter().map(|item| {
                self.call.service.reads.read_safe(self.call.from, self.call.cx, &item.id)
            }));
            let mut reads = stream::iter(reads).buffer_unordered(FENCES_IN_FLIGHT_MAX);
            while let Some(read) = reads.next().await {
                let (object, _) = read?;
                records.extend(object.map(|it| FenceRecord {
                    id: it.id,
                    version: it.version,
                    content_type: it.content_type,
                    value: it.value.into(),
                }));
            }
            after = page.next;
            if after.is_none() {
                return Ok(records);
            }
        }
    }
}
