//! The operations of a load run and their weights.

use std::{fmt, str::FromStr};

use serde::Serialize;

use super::plan_error::PlanError;

const MAX_WEIGHT: u32 = 1_000_000;

/// The kind of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum OpKind {
    /// Reads a key of the preloaded key space.
    Get,
    /// Creates an object under a key that was never used before.
    Put,
    /// Replaces the value of a key of the preloaded key space.
    Update,
    /// Removes an object that this run has put.
    Delete,
    /// Moves an object of the preloaded key space to a random position.
    Move,
    /// Queries the ten objects nearest to a random point.
    Nearby,
    /// Queries the objects in a hundredth of the world.
    Within,
}

impl OpKind {
    /// All operations, in report order.
    pub const ALL: [OpKind; 7] = [
        OpKind::Get,
        OpKind::Put,
        OpKind::Update,
        OpKind::Delete,
        OpKind::Move,
        OpKind::Nearby,
        OpKind::Within,
    ];

    /// The operation's name in a mix and in a report.
    pub fn name(self) -> &'static str {
        match self {
            OpKind::Get => "get",
            OpKind::Put => "put",
            OpKind::Update => "update",
            OpKind::Delete => "delete",
            OpKind::Move => "move",
            OpKind::Nearby => "nearby",
            OpKind::Within => "within",
        }
    }
}

/// Relative frequency of each operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Mix {
    pub get: u32,
    pub put: u32,
    pub update: u32,
    pub delete: u32,
    pub moves: u32,
    pub nearby: u32,
    pub within: u32,
}

impl Mix {
    /// All weights zero.
    pub const NONE: Mix =
        Mix { get: 0, put: 0, update: 0, delete: 0, moves: 0, nearby: 0, within: 0 };
    /// Reads only.
    pub const GETS: Mix = Mix { get: 1, ..Mix::NONE };
    /// Creates only.
    pub const PUTS: Mix = Mix { put: 1, ..Mix::NONE };

    /// Whether objects must be written with a position.
    pub fn needs_positions(&self) -> bool {
        self.moves > 0 || self.nearby > 0 || self.within > 0
    }

    /// Weight of one operation.
    pub fn weight(&self, kind: OpKind) -> u32 {
        match kind {
            OpKind::Get => self.get,
            OpKind::Put => self.put,
            OpKind::Update => self.update,
            OpKind::Delete => self.delete,
            OpKind::Move => self.moves,
            OpKind::Nearby => self.nearby,
            OpKind::Within => self.within,
        }
    }

    /// Sum of all weights.
    pub fn total(&self) -> u32 {
        // Each weight is at most MAX_WEIGHT in a valid mix; saturation keeps an invalid one from a panic.
        OpKind::ALL.iter().fold(0, |sum: u32, kind| sum.saturating_add(self.weight(*kind)))
    }

    /// The operation that owns `ticket`, a number below [`Mix::total`].
    pub fn pick(&self, ticket: u32) -> OpKind {
        let mut left = ticket;
        for kind in OpKind::ALL {
            let weight = self.weight(kind);
            if left < weight {
                return kind;
            }
            left -= weight;
        }
        OpKind::Get
    }

    fn set(&mut self, kind: OpKind, weight: u32) {
        match kind {
            OpKind::Get => self.get = weight,
            OpKind::Put => self.put = weight,
            OpKind::Update => self.update = weight,
            OpKind::Delete => self.delete = weight,
            OpKind::Move => self.moves = weight,
            OpKind::Nearby => self.nearby = weight,
            OpKind::Within => self.within = weight,
        }
    }

    /// The first validation error, if any.
    pub(super) fn problem(&self) -> Option<PlanError> {
        let too_heavy = OpKind::ALL.iter().map(|kind| self.weight(*kind)).find(|w| *w > MAX_WEIGHT);
        if let Some(weight) = too_heavy {
            return Some(PlanError::MixWeight(weight.to_string()));
        }
        if self.total() == 0 {
            return Some(PlanError::MixEmpty);
        }
        (self.delete > self.put)
            .then_some(PlanError::MixDeletesTooMuch { delete: self.delete, put: self.put })
    }
}

impl FromStr for Mix {
    type Err = PlanError;

    fn from_str(text: &str) -> Result<Mix, PlanError> {
        let mut mix = Mix::NONE;
        let mut seen = Vec::new();
        for entry in text.split(',') {
            let bad_entry = || PlanError::MixEntry(entry.to_owned());
            let (name, weight) = entry.split_once('=').ok_or_else(bad_entry)?;
            let name = name.trim();
            let kind = OpKind::ALL
                .into_iter()
                .find(|kind| kind.name() == name)
                .ok_or_else(|| PlanError::MixOperation(name.to_owned()))?;
            if seen.contains(&kind) {
                return Err(PlanError::MixRepeated(name.to_owned()));
            }
            seen.push(kind);
            let weight = weight.trim();
            let parsed = weight.parse().ok().filter(|w| *w <= MAX_WEIGHT);
            mix.set(kind, parsed.ok_or_else(|| PlanError::MixWeight(weight.to_owned()))?);
        }
        mix.problem().map_or(Ok(mix), Err)
    }
}

impl fmt::Display for Mix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = OpKind::ALL.iter().filter(|kind| self.weight(**kind) > 0);
        let entries: Vec<_> =
            named.map(|kind| format!("{}={}", kind.name(), self.weight(*kind))).collect();
        f.write_str(&entries.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mix_round_trips_through_text() {
        let all = "get=7,put=2,update=3,delete=1,move=4,nearby=5,within=6";
        for text in ["get=90,put=10", "put=1", all] {
            assert_eq!(text.parse::<Mix>().unwrap().to_string(), text);
        }
        assert_eq!(" put = 1 , get = 2 ".parse::<Mix>().unwrap().to_string(), "get=2,put=1");
    }

    #[test]
    fn invalid_mix_is_rejected_with_bad_part() {
        let cases = [
            ("", PlanError::MixEntry(String::new())),
            ("get", PlanError::MixEntry("get".to_owned())),
            ("read=1", PlanError::MixOperation("read".to_owned())),
            ("get=1,get=2", PlanError::MixRepeated("get".to_owned())),
            ("get=-1", PlanError::MixWeight("-1".to_owned())),
            ("get=1000001", PlanError::MixWeight("1000001".to_owned())),
            ("get=0", PlanError::MixEmpty),
            ("put=1,delete=2", PlanError::MixDeletesTooMuch { delete: 2, put: 1 }),
        ];
        for (text, expected) in cases {
            assert_eq!(text.parse::<Mix>(), Err(expected), "mix {text:?}");
        }
    }

    #[test]
    fn pick_distributes_tickets_by_weight() {
        let mix: Mix = "get=2,put=3,delete=1".parse().unwrap();
        let picked: Vec<_> = (0..mix.total()).map(|ticket| mix.pick(ticket).name()).collect();
        assert_eq!(picked, ["get", "get", "put", "put", "put", "delete"]);
    }
}
