//! An event as the node sends it, and its text form.

use serde::Deserialize;

use crate::{
    format::one_line,
    nearby::{FoundPoint, distance_text, value_text},
};
use nomad_core::world::Geometry;

/// The kind stays text, so that the kinds of a newer node are shown too.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Event {
    pub kind: String,
    /// Absent unless the event is about an object.
    pub id: Option<String>,
    pub token: Option<String>,
    pub message: Option<String>,
    object: EventObject,
    cause: Option<String>,
    distance: Option<f64>,
    missing: Vec<String>,
    value_omitted: bool,
}

#[derive(Debug, Default, Deserialize)]
struct EventObject {
    position: Option<FoundPoint>,
    /// In base64.
    value: Option<String>,
}

impl Event {
    /// Formats the event as one line, without control characters.
    pub(super) fn line(&self, geometry: Geometry) -> String {
        let parts = [
            Some(format!("{:<6}", self.kind)),
            self.id.clone(),
            self.object.position.as_ref().map(ToString::to_string),
            self.distance.map(|distance| distance_text(distance, geometry)),
            self.cause.clone(),
            self.object.value.as_deref().map(value_text),
            self.value_omitted.then(|| "(a large value; nomad get prints it)".to_owned()),
            (!self.missing.is_empty()).then(|| self.missing.join(" ")),
        ];
        one_line(parts.into_iter().flatten().collect::<Vec<_>>().join("  ").trim_end())
    }
}

#[cfg(test)]
mod tests {
    use base64::{Engine as _, engine::general_purpose::STANDARD};
    use serde_json::{Value, json};

    use super::*;

    fn line(event: Value) -> String {
        serde_json::from_value::<Event>(event).unwrap().line(Geometry::Plane)
    }

    #[test]
    fn line_shows_what_the_event_has() {
        let object = json!({ "position": { "x": 1, "y": 2.5, "z": 3 }, "value": "aGk=" });
        let enter = json!({ "kind": "enter", "id": "a", "distance": 1.5, "object": object });
        assert_eq!(line(enter), "enter   a  1,2.5,3  1.5 away  \"hi\"");
        assert_eq!(line(json!({ "kind": "exit", "id": "a", "cause": "area" })), "exit    a  area");
        assert_eq!(line(json!({ "kind": "degraded", "missing": ["g", "h/n"] })), "degraded  g h/n");
        assert_eq!(line(json!({ "kind": "gap" })), "gap");
    }

    #[test]
    fn line_has_no_control_characters() {
        let put = |value: &[u8]| {
            let object = json!({ "value": STANDARD.encode(value) });
            line(json!({ "kind": "put", "id": "a\u{1b}b", "object": object }))
        };
        assert_eq!(put(b"1\n\x1b[2J"), r#"put     a b  "1\n\u{1b}[2J""#);
        assert_eq!(put(b"\xff\x1b"), "put     a b  (2 bytes)");
    }
}
