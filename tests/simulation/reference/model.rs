//! The model of the whole store. It applies the requests of one sequential writer, and checks each response.

use std::collections::BTreeMap;

use super::{
    record::{Context, Record},
    request::{Action, Id, Mode, Move, Operation, Received, Reply, Request, Response},
    silence::Silence,
    tracks::{FIELD, Reported},
    trigger::{Fence, Observation, Rule, SUBJECTS, Trigger},
};

/// The token has only the grants `read` and `move` for ids with this prefix.
pub const RESTRICTED: &str = "van:leased";

#[derive(Debug, Clone, Default)]
pub struct Model {
    pub records: BTreeMap<Id, Record>,
    pub trigger: Trigger,
    /// `None` without a history rule.
    pub tracks: Option<Vec<Reported>>,
    pub silence: Silence,
    /// Whether the writer's node stores every object.
    pub is_replica: bool,
    /// When the last response arrived. A node has dated no write later.
    pub last_response_ms: u64,
}

/// An operation that refuses its transaction.
#[derive(Debug, PartialEq)]
struct Refusal {
    status: u16,
    index: Option<usize>,
}

impl Model {
    pub fn record(&self, id: &Id) -> Record {
        self.records.get(id).cloned().unwrap_or_default()
    }

    /// Returns the ids that have been written, and that the rules cover.
    pub fn subjects(&self) -> impl Iterator<Item = &Id> {
        self.records.keys().filter(|id| id.0.starts_with(SUBJECTS))
    }

    /// Applies a request that was sent at `now_ms`, and compares the response.
    pub fn check(
        &mut self,
        request: &Request,
        response: &Response,
        now_ms: u64,
    ) -> Result<(), String> {
        let permitted = match request.interface.is_transaction() {
            true => self.apply_transaction(request, now_ms),
            false => Ok(self.apply_each(request, now_ms)),
        };
        match (permitted, response) {
            (Ok(permitted), Response::Replies(replies)) if permitted.len() == replies.len() => {
                for (index, received) in replies.iter().enumerate() {
                    if !permitted[index].contains(&received.reply) {
                        return Err(format!(
                            "wrong reply: {:?} has {received:?}, but the model permits {:?}",
                            request.operations[index], permitted[index]
                        ));
                    }
                }
                self.learn_versions(request, replies)
            }
            (Err(permitted), &Response::Refused { status, index, .. })
                if permitted.contains(&Refusal { status, index }) =>
            {
                Ok(())
            }
            (permitted, _) => {
                Err(format!("wrong reply: {response:?}, but the model permits {permitted:?}"))
            }
        }
    }

    /// Returns the mode in which an operation runs.
    pub fn mode_of(&self, request: &Request, operation: &Operation) -> Mode {
        let Operation { id, action, .. } = operation;
        let is_recorded = self.tracks.is_some() && id.0.starts_with(SUBJECTS);
        let is_subject = is_recorded || self.trigger.is_subject(id);
        match request.mode_of(operation) {
            Mode::Fast if is_subject && *action != Action::Get => Mode::Safe,
            mode => mode,
        }
    }

    /// Applies one operation of a request, and returns its permitted replies.
    pub fn apply(&mut self, request: &Request, operation: &Operation, now_ms: u64) -> Vec<Reply> {
        if request.has_token && is_denied(operation) {
            return vec![Reply::of(403)];
        }
        let context = Context {
            mode: self.mode_of(request, operation),
            is_promoted: request.mode != Mode::Safe,
            now_ms,
            is_transaction: request.interface.is_transaction(),
            is_replica: self.is_replica,
        };
        let record = self.records.entry(operation.id.clone()).or_default();
        if operation.filter.is_some_and(|filter| !filter.is_met_by(record.content.as_ref())) {
            return vec![Reply::of(412)];
        }
        let replies = record.apply(&operation.action, context);
        if !context.is_transaction && replies.iter().any(Reply::is_success) {
            let is_required = context.mode != Mode::Live && replies.iter().all(Reply::is_success);
            self.add_to_track(operation, now_ms, is_required);
        }
        replies
    }

    fn add_to_track(
        &mut self,
        Operation { id, action, .. }: &Operation,
        sent_ms: u64,
        is_required: bool,
    ) {
        let Some((tracks, position)) = self.tracks.as_mut().zip(action.position()) else { return };
        // The version of a live move lies in the millisecond before the move.
        let earliest_ms = action.recorded_ms().unwrap_or(sent_ms - 1);
        let latest_ms = action.recorded_ms().unwrap_or(self.last_response_ms);
        let field = action.as_move().and_then(|report| report.patch.as_ref()?[FIELD].as_f64());
        tracks.push(Reported {
            id: id.clone(),
            position,
            field,
            earliest_ms,
            latest_ms,
            is_required,
        });
    }

    fn apply_each(&mut self, request: &Request, now_ms: u64) -> Vec<Vec<Reply>> {
        let mut permitted = vec![Vec::new(); request.operations.len()];
        for index in request.execution_order() {
            let operation = &request.operations[index];
            let mut replies = self.apply(request, operation, now_ms);
            if replies[0].status == 201 && !request.interface.reports_creates(request) {
                replies = vec![Reply::of(204)];
            }
            permitted[index] = replies;
            let cause = match operation.action {
                Action::Delete { .. } => "deleted",
                _ if operation.action.sets_position() => "moved",
                _ => "filter",
            };
            // The time of a heartbeat dates no position.
            let recorded_ms =
                operation.action.recorded_ms().filter(|_| operation.action.sets_position());
            self.observe(&operation.id, Observation { recorded_ms, ..Observation::of(cause) });
        }
        permitted
    }

    /// A refused transaction may name the first failing operation of any of its objects.
    fn apply_transaction(
        &mut self,
        request: &Request,
        now_ms: u64,
    ) -> Result<Vec<Vec<Reply>>, Vec<Refusal>> {
        let mut committed = self.clone();
        let mut permitted = Vec::new();
        let mut refusals = BTreeMap::new();
        for (index, operation) in request.operations.iter().enumerate() {
            let replies = committed.apply(request, operation, now_ms);
            let refusal = Refusal { status: replies[0].status, index: Some(index) };
            if refusal.status == 403 {
                return Err(vec![refusal]);
            }
            let may_be_absent = operation.action == Action::Get && operation.filter.is_none();
            if !may_be_absent && !replies[0].is_success() {
                refusals.entry(&operation.id).or_insert(refusal);
            }
            permitted.push(replies);
        }
        if !refusals.is_empty() {
            return Err(refusals.into_values().collect());
        }
        *self = committed;
        for operation in &request.operations {
            if operation.action.position() == self.records[&operation.id].position {
                self.add_to_track(operation, now_ms, true);
            }
        }
        // All changes of an object are one observation, so only the first call for an id finds a difference.
        for Operation { id, .. } in &request.operations {
            let mut own = request.operations.iter().filter(|operation| operation.id == *id);
            let is_moved = |it: &Operation| {
                it.action.sets_position() || matches!(it.action, Action::Delete { .. })
            };
            let cause = match self.records[id].content {
                None => "deleted",
                Some(_) if own.any(is_moved) => "moved",
                Some(_) => "filter",
            };
            self.observe(id, Observation::of(cause));
        }
        Ok(permitted)
    }

    /// Records the version of each object's last write, which must be above the earlier ones.
    fn learn_versions(&mut self, request: &Request, replies: &[Received]) -> Result<(), String> {
        let mut versions = BTreeMap::new();
        for (Operation { id, action, .. }, received) in request.operations.iter().zip(replies) {
            match action {
                _ if !received.reply.is_success() => {}
                Action::Get | Action::Move(Move { expiry: None, patch: None, .. }) => {}
                // The reply to a move has the version of the position.
                Action::Move(_) | Action::Delete { .. } => _ = versions.remove(id),
                _ => _ = versions.insert(id, &received.version),
            }
        }
        for (id, version) in versions {
            let record = self.records.get_mut(id).unwrap();
            if *version <= record.former_version {
                let former = &record.former_version;
                return Err(format!("wrong version: {id:?} has {version:?} after {former:?}"));
            }
            record.version.clone_from(version);
        }
        Ok(())
    }

    /// Compares a read of an object at rest, which has one permitted result.
    pub fn check_at_rest(&mut self, id: &Id, received: &Received) -> Result<(), String> {
        let record = self.records.get_mut(id).unwrap();
        let expected = Reply::found(record.object());
        if received.reply != expected {
            return Err(format!("wrong object: {id:?} is {received:?} instead of {expected:?}"));
        }
        if record.version.is_some() && record.version != received.version {
            let version = &record.version;
            return Err(format!("wrong version: {id:?} is {received:?} instead of {version:?}"));
        }
        record.version.clone_from(&received.version);
        Ok(())
    }

    /// Notes that every write is on all replicas.
    pub fn settle(&mut self) {
        self.records.values_mut().for_each(Record::settle);
    }

    /// Returns the earliest expiry of any object, in Unix milliseconds.
    pub fn next_expiry_ms(&self) -> Option<u64> {
        self.records.values().filter_map(Record::expiry_ms).min()
    }

    pub fn expire(&mut self, now_ms: u64) {
        let context = Context {
            is_promoted: false,
            mode: Mode::Safe,
            now_ms,
            is_transaction: false,
            is_replica: self.is_replica,
        };
        for (id, record) in &mut self.records {
            if record.expiry_ms().is_some_and(|expiry_ms| expiry_ms <= now_ms) {
                record.remove(context);
                self.silence.observe(id, record);
                self.trigger.observe(id, None, Observation::of("expired"));
            }
        }
    }

    pub fn create_trigger(&mut self, rule: Rule) {
        self.trigger.rule = Some(rule);
        self.sweep();
    }

    /// `None` deletes the fence.
    pub fn set_fence(&mut self, id: &Id, fence: Option<Fence>) {
        match fence {
            Some(fence) => self.trigger.fences.insert(id.clone(), fence),
            None => self.trigger.fences.remove(id),
        };
        self.sweep();
    }

    fn sweep(&mut self) {
        for (id, record) in &self.records {
            let awaits_live_move =
                record.position_mode == Some(Mode::Live) && !record.unsettled.positions.is_empty();
            let observation = Observation { awaits_live_move, ..Observation::of("area") };
            self.trigger.observe(id, record.object(), observation);
        }
    }

    fn observe(&mut self, id: &Id, observation: Observation) {
        self.silence.observe(id, &self.record(id));
        let object = self.records.get(id).and_then(Record::object);
        self.trigger.observe(id, object, observation);
    }
}

fn is_denied(operation: &Operation) -> bool {
    let is_granted = matches!(
        operation.action,
        Action::Get | Action::Move(Move { expiry: None, patch: None, is_upsert: false, .. })
    );
    operation.id.0.starts_with(RESTRICTED) && !is_granted
}
