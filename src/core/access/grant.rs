//! Grants and roles, and their text form.

use std::{collections::BTreeMap, fmt, str::FromStr};

use strum::{Display, EnumString};
use thiserror::Error;

use crate::model::object::ObjectId;

/// Stands for the subject in a pattern.
const SUBJECT: &str = "{sub}";
/// The number of characters of a bad grant that an error shows.
const SHOWN_MAX: usize = 80;

/// An operation on an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Display, EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum Verb {
    /// Get, list, query and watch.
    Read,
    /// Create and replace, also with a position.
    Write,
    /// Change the position.
    Move,
    Delete,
    /// Have it removed after the end of a stream.
    Hold,
}

/// The operations per second that a subject may request of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rate {
    PerSecond(u64),
    Unlimited,
}

/// An exact id or a prefix, in which `{sub}` stands for the subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pattern {
    text: String,
    pub(super) is_prefix: bool,
}

/// One permission or limit.
#[derive(Debug, Clone, PartialEq)]
pub enum Grant {
    /// `read,move:player:{sub}`.
    Objects(Vec<Verb>, Pattern),
    /// `admin`: everything.
    Admin,
    /// `metrics`.
    Metrics,
    /// `events:fleet`: the events of the triggers with this name or prefix.
    Events(Pattern),
    /// `events:fleet:van:acme:*`: the same, of only these subjects.
    SubjectEvents { triggers: Pattern, subjects: Pattern },
    /// `within:50:player:{sub}`: positions are visible only this near to that object.
    Within(f64, Pattern),
    /// `reach:2:item:*@player:{sub}`: these objects can be changed only this near to that object.
    Reach { distance: f64, objects: Pattern, centre: Pattern },
    /// `rate:100` or `rate:unlimited`.
    Rate(Rate),
    /// `speed:10`: objects move at most this far in a second.
    Speed(f64),
    /// `history:van:*`: the recorded positions of these objects.
    History(Pattern),
    /// `position:van:7`: the positions of these objects, without their values.
    Position(Pattern),
    /// `report:device:{sub}`: reports of trackers for these objects.
    Report(Pattern),
}

/// A grant, role or subject that is not valid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("the {what} {shown:?} {reason}")]
pub struct GrantError {
    what: &'static str,
    shown: String,
    reason: String,
}

impl GrantError {
    pub(super) fn new(what: &'static str, text: &str, reason: impl Into<String>) -> Self {
        Self { what, shown: text.chars().take(SHOWN_MAX).collect(), reason: reason.into() }
    }
}

impl Pattern {
    fn parse(pattern: &str) -> Result<Self, String> {
        let (text, is_prefix) = pattern.strip_suffix('*').map_or((pattern, false), |it| (it, true));
        if pattern.is_empty() {
            return Err("names no object; add an id, a prefix that ends in *, or * alone".into());
        }
        if text.contains('*') {
            return Err("has a * before its end; only a prefix can be granted".into());
        }
        if is_prefix && text.ends_with(SUBJECT) || text.contains("{sub}{sub}") {
            return Err("would give the subject 1 the objects of the subject 10; put a separator \
                        after {sub}, as in player:{sub}:*"
                .into());
        }
        if text.replace(SUBJECT, "").to_ascii_lowercase().contains("{sub") {
            return Err("has an unknown placeholder; the only one is {sub}".into());
        }
        if !text.is_empty() {
            ObjectId::parse(text).map_err(|error| format!("is not usable: {error}"))?;
        }
        Ok(Self { text: text.to_owned(), is_prefix })
    }

    /// Returns the id or prefix for a subject. `None` if the subject contains the character that
    /// follows `{sub}`: the objects of `1:a` would lie among those of `1`.
    pub(super) fn resolve(&self, subject: &str) -> Option<String> {
        let mut separators = self.text.split(SUBJECT).skip(1).filter_map(|it| it.chars().next());
        let is_ambiguous = separators.any(|separator| subject.contains(separator));
        (!is_ambiguous).then(|| self.text.replace(SUBJECT, subject))
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.text, if self.is_prefix { "*" } else { "" })
    }
}

impl FromStr for Grant {
    type Err = GrantError;

    fn from_str(text: &str) -> Result<Self, GrantError> {
        Self::parse(text).map_err(|reason| GrantError::new("grant", text, reason))
    }
}

impl Grant {
    fn parse(text: &str) -> Result<Self, String> {
        match text.split_once(':').unwrap_or((text, "")) {
            ("admin", _) if text == "admin" => Ok(Self::Admin),
            ("metrics", _) if text == "metrics" => Ok(Self::Metrics),
            ("rate", "unlimited") => Ok(Self::Rate(Rate::Unlimited)),
            ("rate", number) => match number.parse() {
                Ok(rate @ 1..=1_000_000_000) => Ok(Self::Rate(Rate::PerSecond(rate))),
                _ => Err("needs operations per second, as in rate:100, or rate:unlimited".into()),
            },
            ("speed", number) => match number.parse::<f64>() {
                Ok(speed) if speed > 0.0 && speed <= 1e9 => Ok(Self::Speed(speed)),
                _ => {
                    Err("needs a distance per second above 0 and up to 1e9, as in speed:7.5".into())
                }
            },
            ("events", "") => {
                Err("needs a trigger, as in events:fleet, or a prefix, as in events:*".into())
            }
            ("events", rest) => Ok(match rest.split_once(':') {
                None => Self::Events(Pattern::parse(rest)?),
                Some((triggers, subjects)) => Self::SubjectEvents {
                    triggers: Pattern::parse(triggers)?,
                    subjects: Pattern::parse(subjects)?,
                },
            }),
            ("history", subjects) => Ok(Self::History(Pattern::parse(subjects)?)),
            ("position", objects) => Ok(Self::Position(Pattern::parse(objects)?)),
            ("report", devices) => Ok(Self::Report(Pattern::parse(devices)?)),
            ("within", rest) => {
                let (radius, id) = rest.split_once(':').unwrap_or((rest, ""));
                let (radius, id) = circle(radius, id)
                    .ok_or("needs a radius and one id, as in within:50:player:{sub}")?;
                Ok(Self::Within(radius, id))
            }
            ("reach", rest) => {
                let (distance, rest) = rest.split_once(':').unwrap_or((rest, ""));
                let (objects, centre) = rest.split_once('@').unwrap_or((rest, ""));
                let (distance, centre) = circle(distance, centre).ok_or(
                    "needs a distance, an id or a prefix, and one id, as in reach:2:item:*@player:{sub}",
                )?;
                Ok(Self::Reach { distance, objects: Pattern::parse(objects)?, centre })
            }
            (verbs, pattern) => {
                let verbs = verbs.split(',').map(str::parse).collect::<Result<_, _>>().map_err(|_| {
                    "is unknown; give read, write, move, delete or hold with an id or a prefix, as in \
                     read,write:item:*, or admin, metrics, events:TRIGGER, history:ID, position:ID, report:ID, within:RADIUS:ID, reach:DISTANCE:IDS@ID, speed:N or rate:N"
                })?;
                Ok(Self::Objects(verbs, Pattern::parse(pattern)?))
            }
        }
    }
}

/// Parses a radius, and the one id at its centre.
fn circle(radius: &str, centre: &str) -> Option<(f64, Pattern)> {
    let radius = radius.parse().ok().filter(|radius| *radius > 0.0 && *radius <= 1e9)?;
    Some((radius, Pattern::parse(centre).ok().filter(|centre| !centre.is_prefix)?))
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Objects(verbs, pattern) => {
                let verbs: Vec<_> = verbs.iter().map(Verb::to_string).collect();
                write!(f, "{}:{pattern}", verbs.join(","))
            }
            Self::Admin => f.write_str("admin"),
            Self::Metrics => f.write_str("metrics"),
            Self::Events(name) => write!(f, "events:{name}"),
            Self::SubjectEvents { triggers, subjects } => write!(f, "events:{triggers}:{subjects}"),
            Self::History(subjects) => write!(f, "history:{subjects}"),
            Self::Position(objects) => write!(f, "position:{objects}"),
            Self::Report(devices) => write!(f, "report:{devices}"),
            Self::Within(radius, id) => write!(f, "within:{radius}:{id}"),
            Self::Reach { distance, objects, centre } => {
                write!(f, "reach:{distance}:{objects}@{centre}")
            }
            Self::Rate(Rate::PerSecond(rate)) => write!(f, "rate:{rate}"),
            Self::Speed(speed) => write!(f, "speed:{speed}"),
            Self::Rate(Rate::Unlimited) => f.write_str("rate:unlimited"),
        }
    }
}

/// Named lists of grants.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Roles(BTreeMap<String, Vec<Grant>>);

impl Roles {
    /// Parses definitions of the form `NAME=GRANT GRANT`. Those with the same name add up.
    pub fn parse(definitions: &[String]) -> Result<Self, GrantError> {
        let mut roles = BTreeMap::<_, Vec<_>>::new();
        for definition in definitions {
            let (name, grants) = definition.split_once('=').unwrap_or_default();
            if name.trim().is_empty() || grants.trim().is_empty() {
                let reason = "needs a name and grants, as in player=move:player:{sub} read:item:*";
                return Err(GrantError::new("role", definition, reason));
            }
            let role = roles.entry(name.trim().to_owned()).or_default();
            for grant in grants.split_whitespace() {
                role.push(grant.parse()?);
            }
        }
        Ok(Self(roles))
    }

    pub fn get(&self, name: &str) -> Option<&[Grant]> {
        self.0.get(name).map(Vec::as_slice)
    }
}
