//! The model of one object: what each operation does to it, and which replies are permitted.

use serde_json::{Map, Value};

use super::request::{Action, COUNTER, Condition, Content, Expiry, Mode, Move, Object, Reply};
use nomad_core::world::Position;

/// How long a node outside the home may go by an object's former state: five seconds, and a margin.
pub const STALE_CACHE_MS: u64 = 7_000;

/// The circumstances of an operation.
#[derive(Debug, Clone, Copy)]
pub struct Context {
    pub mode: Mode,
    pub now_ms: u64,
    /// Whether a safe write has asked for another mode.
    pub is_promoted: bool,
    pub is_transaction: bool,
    /// Whether the writer's node stores every object.
    pub is_replica: bool,
}

#[derive(Debug, Clone, Default)]
pub struct Record {
    /// `None` if the object is absent.
    pub content: Option<Content>,
    pub position: Option<Position>,
    /// When the position was set or removed, in Unix milliseconds.
    pub position_ms: Option<u64>,
    /// The same for the newest position that a quorum certainly has.
    pub durable_position_ms: Option<u64>,
    /// The version of the value, if a reply has shown it.
    pub version: Option<String>,
    pub former_version: Option<String>,
    /// All earlier positions. A node outside the home may have cached any of them.
    pub former_positions: Vec<Option<Position>>,
    /// When the value was last written by an operation other than a move.
    pub written_ms: Option<u64>,
    /// The earliest expiry that the id has ever had.
    pub earliest_expiry_ms: Option<u64>,
    /// When the object was last deleted or expired.
    pub removed_ms: Option<u64>,
    pub last_live_move_ms: Option<u64>,
    /// The mode of the last write that set or removed the position.
    pub position_mode: Option<Mode>,
    pub unsettled: Unsettled,
    /// The number of heartbeats that were not late.
    pub heartbeats: u64,
}

/// What has happened since all replicas last had the object's state.
#[derive(Debug, Clone, Default)]
pub struct Unsettled {
    /// The contents that fast writes have replaced. A quorum may still have any of them.
    pub contents: Vec<Option<Content>>,
    /// The positions that a lagging replica may have.
    pub positions: Vec<Option<Position>>,
    /// Whether the last write of the position has asked for mode `fast`.
    pub has_fast_move: bool,
}

impl Record {
    pub fn object(&self) -> Option<Object> {
        Some(Object { content: self.content.clone()?, position: self.position })
    }

    pub fn expiry_ms(&self) -> Option<u64> {
        match self.content.as_ref()?.expiry {
            Expiry::Never => None,
            Expiry::At(seconds) => Some(seconds * 1_000),
        }
    }

    pub fn was_removed_recently(&self, now_ms: u64) -> bool {
        self.removed_ms.is_some_and(|removed_ms| now_ms < removed_ms + STALE_CACHE_MS)
    }

    /// Returns whether the object is absent, but the node may not know that yet.
    pub fn may_accept_move_in_vain(&self, mode: Mode, is_replica: bool, now_ms: u64) -> bool {
        let may_be_cached = !is_replica && self.was_removed_recently(now_ms);
        self.content.is_none()
            && match mode {
                Mode::Safe => false,
                Mode::Fast => may_be_cached,
                // A live move consults the replica, not the outbox.
                Mode::Live => may_be_cached || self.has_queued_value(),
            }
    }

    pub fn has_queued_value(&self) -> bool {
        !self.unsettled.contents.is_empty()
    }

    pub fn settle(&mut self) {
        self.unsettled = Unsettled::default();
        self.durable_position_ms = self.position_ms;
    }

    /// Applies an operation, and returns the permitted replies. The first is that of a node with the current state.
    pub fn apply(&mut self, action: &Action, context: Context) -> Vec<Reply> {
        if !self.meets(action.condition()) {
            return vec![Reply::of(412)];
        }
        let reply = match action {
            Action::Get => return self.permitted_reads(context),
            Action::Move(report) => return self.apply_move(report, context),
            Action::Put { content, position, .. } => {
                let is_created = self.content.is_none();
                self.set_content(Some(content.clone()), context);
                if position.is_some() {
                    self.set_position(*position, context.now_ms, context);
                }
                Reply::written(is_created)
            }
            Action::Delete { .. } if self.content.is_none() => {
                Reply::of(if context.is_transaction { 204 } else { 404 })
            }
            Action::Delete { .. } => {
                self.remove(context);
                Reply::of(204)
            }
            Action::Patch(patch) => self.edit(context, |content| merge(content, patch)),
            Action::Touch(expiry) => self.edit(context, |content| {
                content.expiry = *expiry;
                Some(())
            }),
            Action::Increment(by) => self.increment(*by, context),
        };
        self.written_ms = Some(context.now_ms);
        vec![reply]
    }

    pub fn remove(&mut self, context: Context) {
        self.set_content(None, context);
        self.set_position(None, context.now_ms, context);
        self.position_ms = None;
        self.durable_position_ms = None;
        self.removed_ms = Some(context.now_ms);
    }

    fn meets(&self, condition: &Condition) -> bool {
        match condition {
            Condition::Any => true,
            Condition::Absent => self.content.is_none(),
            Condition::Present => self.content.is_some(),
            Condition::Version(version) => self.version.as_ref() == Some(version),
        }
    }

    fn apply_move(&mut self, report: &Move, context: Context) -> Vec<Reply> {
        let is_created = self.content.is_none();
        if is_created && !report.is_upsert {
            let may_be_accepted =
                self.may_accept_move_in_vain(context.mode, context.is_replica, context.now_ms);
            return [404]
                .into_iter()
                .chain(may_be_accepted.then_some(204))
                .map(Reply::of)
                .collect();
        }
        if report.recorded_ms.is_some() && report.recorded_ms < self.position_ms {
            // Adjacent reports with a patch share a round, which is refused as a whole.
            let is_text = self.content.as_ref().is_some_and(|it| it.value.is_string());
            let refusal = (is_text && report.patch.is_some()).then(|| Reply::of(409));
            return [Reply::ignored()].into_iter().chain(refusal).collect();
        }
        let may_be_queued =
            self.may_accept_move_in_vain(context.mode, context.is_replica, context.now_ms);
        // The create of an upsert is safe in every mode.
        let is_safe = is_created && !may_be_queued;
        let context = if is_safe { Context { mode: Mode::Safe, ..context } } else { context };
        if is_created || report.writes_value() {
            let mut content = self.content.clone().unwrap_or(Content::EMPTY);
            if report.patch.as_ref().is_some_and(|patch| merge(&mut content, patch).is_none()) {
                return vec![Reply::of(409)];
            }
            content.expiry = report.expiry.unwrap_or(content.expiry);
            self.set_content(Some(content), context);
        }
        if report.is_heartbeat {
            self.heartbeats += 1;
            self.written_ms = Some(context.now_ms);
            return vec![Reply::written(is_created)];
        }
        self.set_position(report.to, report.recorded_ms.unwrap_or(context.now_ms), context);
        let mut replies = vec![Reply::written(is_created)];
        // The node queues an upsert of an object that it believes to exist, and learns later that it creates.
        replies.extend(may_be_queued.then(|| Reply::of(204)));
        replies
    }

    /// `change` returns `None` if the edit does not apply to the value.
    fn edit(&mut self, context: Context, change: impl FnOnce(&mut Content) -> Option<()>) -> Reply {
        let Some(mut content) = self.content.clone() else { return Reply::of(404) };
        if change(&mut content).is_none() {
            return Reply::of(409);
        }
        self.set_content(Some(content), context);
        Reply::of(204)
    }

    fn increment(&mut self, by: i64, context: Context) -> Reply {
        let status = if self.content.is_some() { 200 } else { 201 };
        let mut content = self.content.clone().unwrap_or(Content::EMPTY);
        let Some(members) = members(&mut content) else { return Reply::of(409) };
        let number = members.get(COUNTER).and_then(Value::as_i64).unwrap_or(0) + by;
        if number < 0 {
            return Reply::of(409);
        }
        members.insert(COUNTER.to_owned(), number.into());
        self.set_content(Some(content), context);
        Reply { number: Some(number), ..Reply::of(status) }
    }

    fn set_content(&mut self, content: Option<Content>, context: Context) {
        let former = std::mem::replace(&mut self.content, content);
        self.earliest_expiry_ms = self.earliest_expiry_ms.into_iter().chain(self.expiry_ms()).min();
        match context.mode {
            Mode::Safe => self.unsettled.contents.clear(),
            Mode::Fast | Mode::Live => self.unsettled.contents.push(former),
        }
        self.former_version = self.version.take().or(self.former_version.take());
    }

    fn set_position(&mut self, position: Option<Position>, time_ms: u64, context: Context) {
        let former = std::mem::replace(&mut self.position, position);
        self.unsettled.positions.push(former);
        self.former_positions.push(former);
        self.position_ms = Some(time_ms);
        self.position_mode = Some(context.mode);
        self.unsettled.has_fast_move =
            position.is_some() && context.mode == Mode::Safe && context.is_promoted;
        match context.mode {
            Mode::Safe => self.durable_position_ms = Some(time_ms),
            Mode::Live => self.last_live_move_ms = Some(context.now_ms),
            Mode::Fast => {}
        }
    }

    /// A fast read sees the node's own writes of the value, and a safe read sees safe writes. The value and the
    /// position lag independently.
    fn permitted_reads(&self, context: Context) -> Vec<Reply> {
        let is_safe = context.mode == Mode::Safe;
        let mut contents = vec![&self.content];
        if is_safe && !context.is_transaction {
            contents.extend(&self.unsettled.contents);
        }
        let mut positions = vec![self.position];
        if !is_safe || self.position_mode != Some(Mode::Safe) || contents.len() > 1 {
            positions.extend(&self.unsettled.positions);
        }
        // A queued put has the position that the node had cached.
        if !is_safe && !context.is_replica && self.has_queued_value() {
            positions.extend(&self.former_positions);
        }
        let mut replies = Vec::new();
        for content in contents {
            for &position in &positions {
                let object = content.clone().map(|content| Object { content, position });
                replies.push(Reply::found(object));
            }
        }
        replies.dedup();
        replies
    }
}

/// An empty value counts as `{}`. `None` if the value is not JSON.
fn members(content: &mut Content) -> Option<&mut Map<String, Value>> {
    if content.value.is_null() {
        content.value = Map::new().into();
    }
    content.value.as_object_mut()
}

/// Applies a JSON merge patch without nested objects.
fn merge(content: &mut Content, patch: &Value) -> Option<()> {
    let members = members(content)?;
    for (name, value) in patch.as_object().unwrap() {
        match value {
            Value::Null => members.remove(name),
            _ => members.insert(name.clone(), value.clone()),
        };
    }
    Some(())
}
