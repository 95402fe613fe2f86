//! A local copy of the objects that a watch selects.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use futures::future::BoxFuture;
use tokio::{sync::watch, time::timeout_at};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    Area, Client, Entry, Error, ErrorDetail, Event, EventKind, Selector, Watch, WatchBuilder,
    session::Controls,
};

/// The selected objects, which a task keeps up to date until the view is dropped. The entries remain
/// while it reconnects.
#[derive(Debug)]
pub struct View {
    state: watch::Receiver<State>,
    controls: Controls,
    _task: AbortOnDropHandle<()>,
}

type Callback = Arc<dyn Fn(&Event) + Send + Sync>;

/// The callback of a view, if it has one.
#[derive(Clone, Default)]
pub(crate) struct OnChange(Option<Callback>);

impl OnChange {
    /// Applies an event, and then passes it to the callback.
    fn after(&self, event: Event, apply: impl FnOnce(Event)) {
        let Some(callback) = &self.0 else { return apply(event) };
        apply(event.clone());
        if catch_unwind(AssertUnwindSafe(|| callback(&event))).is_err() {
            tracing::warn!("on_change has panicked; the view continues");
        }
    }
}

impl fmt::Debug for OnChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OnChange").finish_non_exhaustive()
    }
}

impl WatchBuilder<View> {
    /// Calls `callback` with each event, from the first of the snapshot, after the view has applied it.
    /// It must not block.
    pub fn on_change(mut self, callback: impl Fn(&Event) + Send + Sync + 'static) -> Self {
        self.on_change = OnChange(Some(Arc::new(callback)));
        self
    }
}

#[derive(Debug, Default)]
struct State {
    entries: BTreeMap<String, Entry>,
    /// After a gap: the entries that the new snapshot has not had yet.
    unconfirmed: BTreeSet<String>,
    has_caught_up: bool,
    is_degraded: bool,
    error: Option<Error>,
}

impl Client {
    /// Yields a [`View`] of the selected objects, once it has their snapshot.
    pub fn view(&self, selector: impl Into<Selector>) -> WatchBuilder<View> {
        WatchBuilder::new(self, selector.into())
    }
}

impl IntoFuture for WatchBuilder<View> {
    type Output = Result<View, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let (deadline, mut state) = (self.target.deadline(), State::default());
            let on_change = self.on_change.clone();
            let mut events = self.start(deadline).await?;
            while !state.has_caught_up {
                let Ok(Some(event)) = timeout_at(deadline, events.next()).await else {
                    let late = "the snapshot has not arrived before the deadline";
                    return Err(Error::Unavailable(ErrorDetail::new(late)));
                };
                on_change.after(event?, |event| state.apply(event));
            }
            let ((sender, state), controls) = (watch::channel(state), events.1.clone());
            let task = tokio::spawn(follow(events, sender, on_change));
            Ok(View { state, controls, _task: AbortOnDropHandle::new(task) })
        })
    }
}

async fn follow(mut events: Watch, state: watch::Sender<State>, on_change: OnChange) {
    while let Some(event) = events.next().await {
        match event {
            Ok(event) => on_change.after(event, |event| state.send_modify(|it| it.apply(event))),
            Err(error) => {
                state.send_modify(|it| (it.error, it.has_caught_up) = (Some(error), false))
            }
        }
    }
}

impl State {
    fn apply(&mut self, event: Event) {
        let Event { kind, id, version, position, position_time, value, distance, detail, .. } =
            event;
        match kind {
            EventKind::Put | EventKind::Enter | EventKind::Inside => {
                self.unconfirmed.remove(&id);
                let version = version.unwrap_or_default();
                self.entries.insert(
                    id.clone(),
                    Entry {
                        id,
                        version,
                        position,
                        position_time,
                        position_live: false,
                        value,
                        distance,
                        detail,
                        sort_key: None,
                    },
                );
            }
            EventKind::Move => {
                if let Some(entry) = self.entries.get_mut(&id) {
                    (entry.position, entry.distance, entry.detail) = (position, distance, detail);
                    entry.position_time = position_time;
                }
            }
            EventKind::Delete | EventKind::Expire | EventKind::Exit => {
                self.entries.remove(&id);
            }
            EventKind::Gap => {
                self.unconfirmed = self.entries.keys().cloned().collect();
                self.has_caught_up = false;
            }
            EventKind::SnapshotEnd => {
                for id in std::mem::take(&mut self.unconfirmed) {
                    self.entries.remove(&id);
                }
                self.has_caught_up = true;
            }
            // The next node reports anew whether it is degraded.
            EventKind::Disconnected => (self.has_caught_up, self.is_degraded) = (false, false),
            EventKind::Degraded => self.is_degraded = true,
            EventKind::Recovered => self.is_degraded = false,
        }
    }
}

impl View {
    /// All entries, by id. Like every read, it fails if the watch has failed for good.
    pub fn entries(&self) -> Result<Vec<Entry>, Error> {
        self.read(|state| state.entries.values().cloned().collect())
    }

    /// One entry.
    pub fn get(&self, id: &str) -> Result<Option<Entry>, Error> {
        self.read(|state| state.entries.get(id).cloned())
    }

    /// False while the view reconnects or is degraded, and so may be out of date.
    pub fn is_current(&self) -> bool {
        let state = self.state.borrow();
        state.has_caught_up && !state.is_degraded
    }

    /// Replaces the area. If the node refuses that, the view fails.
    pub fn set_area(&self, area: &Area) {
        self.controls.area.send_replace(Some(area.for_watch()));
    }

    /// Waits for an event since the last call.
    pub async fn changed(&mut self) -> Result<(), Error> {
        // The task ends only after it has set the error.
        let _ = self.state.changed().await;
        self.read(|_| ())
    }

    fn read<T>(&self, read: impl FnOnce(&State) -> T) -> Result<T, Error> {
        let state = self.state.borrow();
        state.error.clone().map_or_else(|| Ok(read(&state)), Err)
    }
}
