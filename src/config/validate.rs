//! Validation of a `Config`: value ranges and cross-key rules.

use std::collections::BTreeSet;

use config::ValueKind;
use serde_yaml_ng::Value;

use nomad_core::{model::address::HostPort, world::World};

use super::{
    Config, GroupConfig, Preset, ValueError,
    error::{ConfigErrors, ConfigProblem, Origins, Setting},
    keys,
    unit::KIB,
};

/// Allowance for the parts of a request other than the object's value.
const REQUEST_OVERHEAD_BYTES: u64 = 64 * KIB;
/// Allowance for the parts of an outbox entry other than the object's value.
const OUTBOX_ENTRY_OVERHEAD_BYTES: u64 = 4 * KIB;

#[derive(Debug, Default)]
pub(super) struct Findings {
    pub problems: Vec<ConfigProblem>,
    pub warnings: Vec<String>,
}

impl Config {
    /// Checks all values and cross-key rules, using `origins` in the messages. Returns warnings to
    /// be logged.
    ///
    /// # Errors
    /// Returns all problems at once.
    pub fn validate(&self, origins: &Origins) -> Result<Vec<String>, ConfigErrors> {
        let Findings { problems, warnings } = self.check(origins, &BTreeSet::new());
        ConfigErrors::check(problems)?;
        Ok(warnings)
    }

    /// Checks all keys except those in `refused`, which are already reported.
    pub(super) fn check(&self, origins: &Origins, refused: &BTreeSet<&'static str>) -> Findings {
        let mut check = Validator::new(self, origins, refused.clone());
        check.ranges();
        check.object_fits_in_requests();
        check.object_fits_in_outbox();
        check.ports_are_distinct();
        check.position_is_inside();
        check.replicas_fit_in_group();
        check.voters_are_odd();
        check.trackers_are_on_earth();
        check.attributes_have_a_field_of_their_own();
        check.production_forbids_split();
        check.tile_url_is_a_template();
        check.security();
        check.findings
    }
}

pub(super) struct Validator<'a> {
    pub config: &'a Config,
    /// `config`, serialized.
    pub tree: Value,
    pub origins: &'a Origins,
    pub refused: BTreeSet<&'static str>,
    pub findings: Findings,
}

impl<'a> Validator<'a> {
    pub fn new(config: &'a Config, origins: &'a Origins, refused: BTreeSet<&'static str>) -> Self {
        let tree = serde_yaml_ng::to_value(config).expect("a configuration always serialises");
        Self { config, tree, origins, refused, findings: Findings::default() }
    }

    fn ranges(&mut self) {
        for key in Config::keys() {
            let value = self.value(key.path);
            if let Err(error) = key.kind.read(&value) {
                let (setting, allowed) = (self.setting(key.path), key.kind.allowed());
                self.findings.problems.push(ConfigProblem::NotAllowed { setting, error, allowed });
                self.refused.insert(key.path);
            }
        }
    }

    fn object_fits_in_requests(&mut self) {
        let paths = ["limits.requestBytes", "node.storage.maxObjectBytes"];
        if !self.are_valid(&paths) {
            return;
        }
        // The largest request has the value in base64, plus its other fields.
        let needed_bytes =
            self.config.node.storage.max_object_bytes.div_ceil(3) * 4 + REQUEST_OVERHEAD_BYTES;
        if self.config.limits.request_bytes < needed_bytes {
            let [requests, object] = paths.map(|path| self.setting(path));
            let problem = ConfigProblem::ObjectExceedsRequests { requests, object, needed_bytes };
            self.findings.problems.push(problem);
        }
    }

    fn object_fits_in_outbox(&mut self) {
        let paths = ["limits.outboxBytes", "node.storage.maxObjectBytes"];
        if !self.are_valid(&paths) {
            return;
        }
        let needed_bytes = self.config.node.storage.max_object_bytes + OUTBOX_ENTRY_OVERHEAD_BYTES;
        if self.config.limits.outbox_bytes < needed_bytes {
            let [outbox, object] = paths.map(|path| self.setting(path));
            let problem = ConfigProblem::ObjectExceedsOutbox { outbox, object, needed_bytes };
            self.findings.problems.push(problem);
        }
    }

    fn ports_are_distinct(&mut self) {
        let ports = &self.config.node.ports;
        let ports = [
            ("node.ports.rest", ports.rest),
            ("node.ports.peer", ports.peer),
            ("node.ports.storage", ports.storage),
            ("node.ports.overlay", ports.overlay),
        ];
        for (index, (second, port)) in ports.iter().enumerate() {
            let same = ports.iter().take(index).find(|(_, other)| other == port && *port != 0);
            if let Some((first, _)) = same
                && self.are_valid(&[first, second])
            {
                let (first, second) = (self.setting(first), self.setting(second));
                self.findings.problems.push(ConfigProblem::SamePort { first, second });
            }
        }
    }

    fn position_is_inside(&mut self) {
        let (position, world) = (self.config.node.position, &self.config.node.world);
        let (world, keys) =
            (world.to_world(), ["node.world.kind", "node.world.minX", "node.world.minY"]);
        if !self.are_valid(&keys) {
            return;
        }
        let is_negative = position.x < 0.0 || position.y < 0.0;
        if world != World::plane(world.width, world.height) || is_negative {
            let keys =
                ["node.position.x", "node.position.y", "node.world.width", "node.world.height"];
            if let Err(error) = world.position(position.x, position.y)
                && self.are_valid(&keys)
            {
                let is_x_valid = world.position(position.x, world.centre().y).is_ok();
                let coordinate =
                    self.setting(if is_x_valid { "node.position.y" } else { "node.position.x" });
                let problem = ConfigProblem::Position { coordinate, reason: error.to_string() };
                self.findings.problems.push(problem);
            }
            return;
        }
        for (coordinate, at, side, extent) in [
            ("node.position.x", position.x, "node.world.width", world.width),
            ("node.position.y", position.y, "node.world.height", world.height),
        ] {
            if at > extent && self.are_valid(&[coordinate, side]) {
                let (coordinate, side) = (self.setting(coordinate), self.setting(side));
                self.findings.problems.push(ConfigProblem::OutsideWorld { coordinate, side });
            }
        }
    }

    fn replicas_fit_in_group(&mut self) {
        let paths = ["node.storage.replicationFactor", "node.maxPeers"];
        if self.are_valid(&paths)
            && self.config.node.storage.replication_factor > self.config.node.max_peers
        {
            let [replicas, members] = paths.map(|path| self.setting(path));
            let text = format!("{replicas}: more replicas than a group has members, {members}");
            self.findings.warnings.push(text);
        }
    }

    fn attributes_have_a_field_of_their_own(&mut self) {
        let taken = ["accuracy", "battery", "charging", "deviceClock", "heading", "speed"];
        if taken.contains(&self.config.trackers.attributes.as_str()) {
            let setting = self.setting("trackers.attributes");
            let reason = format!(
                "reports write the fields {} themselves; choose another name, such as attributes",
                taken.join(", ")
            );
            self.findings.problems.push(ConfigProblem::Contradiction { setting, reason });
        }
    }

    fn trackers_are_on_earth(&mut self) {
        let Config { trackers, node, .. } = self.config;
        if self.are_valid(&["node.world.kind"])
            && node.world.kind == nomad_core::world::Geometry::Plane
            && (trackers.osmand || trackers.owntracks)
        {
            let setting = self.setting("node.world.kind");
            let reason = "phones report longitudes and latitudes, so trackers need the world earth; set that before the network's first start, or turn the trackers off".to_owned();
            self.findings.problems.push(ConfigProblem::Contradiction { setting, reason });
        }
    }

    /// A file may set every key, and so override the preset.
    fn production_forbids_split(&mut self) {
        let Config { node, group, .. } = self.config;
        if node.preset == Preset::Production && group.quorum_loss_grace != GroupConfig::NEVER {
            let setting = self.setting("group.quorumLossGrace");
            self.findings.warnings.push(format!("{setting}: this overrides the preset production, so the group can split; remove it, or write never"));
        }
    }

    fn voters_are_odd(&mut self) {
        let voters = self.config.group.voters;
        if self.are_valid(&["group.voters"]) && voters.is_multiple_of(2) {
            let setting = self.setting("group.voters");
            let text =
                format!("{setting}: an even number of voters is no safer than {}", voters - 1);
            self.findings.warnings.push(text);
        }
    }

    /// The origin becomes part of a content security policy, so only the path can have placeholders.
    fn tile_url_is_a_template(&mut self) {
        let key = "console.tileUrl";
        let url = &self.config.console.tile_url;
        let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
        let is_template = rest.and_then(|rest| rest.split_once('/')).is_some_and(|(host, path)| {
            HostPort::parse(host).is_some()
                && ["{z}", "{x}", "{y}"].iter().all(|name| path.contains(name))
        });
        if !url.is_empty() && !is_template && self.are_valid(&[key]) {
            self.findings.problems.push(ConfigProblem::NotAllowed {
                setting: self.setting(key),
                error: ValueError::NotAllowed,
                allowed: "a URL such as `https://tiles.example/{z}/{x}/{y}.png`, or \"\"".into(),
            });
        }
    }

    /// Returns whether none of these keys has a problem of its own.
    fn are_valid(&self, paths: &[&str]) -> bool {
        !paths.iter().any(|path| self.refused.contains(path))
    }

    fn value(&self, path: &str) -> ValueKind {
        keys::leaf(&self.tree, path).map_or(ValueKind::Nil, value_kind)
    }

    pub fn setting(&self, path: &str) -> Setting {
        Setting::new(path, &self.value(path), self.origins.of(path))
    }
}

fn value_kind(value: &Value) -> ValueKind {
    match value {
        Value::Bool(on) => ValueKind::Boolean(*on),
        Value::Number(number) => match (number.as_u64(), number.as_i64()) {
            (Some(number), _) => ValueKind::U64(number),
            (None, Some(number)) => ValueKind::I64(number),
            (None, None) => ValueKind::from(number.as_f64()),
        },
        Value::String(text) => ValueKind::String(text.clone()),
        Value::Sequence(items) => {
            ValueKind::Array(items.iter().map(|item| value_kind(item).into()).collect())
        }
        Value::Null | Value::Mapping(_) | Value::Tagged(_) => ValueKind::Nil,
    }
}
