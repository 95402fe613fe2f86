//! The text form of an event.

use crate::{
    nearby::{distance_text, point_text, value_text},
    output::format::one_line,
};
use nomad_client::wire::WatchEvent;
use nomad_core::world::Geometry;

/// Formats the event as one line, without control characters.
pub(super) fn line(event: &WatchEvent, geometry: Geometry) -> String {
    let object = event.object.as_ref();
    let parts = [
        Some(format!("{:<6}", event.kind)),
        event.id.clone(),
        object.and_then(|it| it.position.as_ref()).map(point_text),
        event.distance.map(|distance| distance_text(distance, geometry)),
        event.cause.clone(),
        object.and_then(|it| it.value.as_ref()).map(value_text),
        event.value_omitted.then(|| "(a large value; nomad get prints it)".to_owned()),
        (!event.missing.is_empty()).then(|| event.missing.join(" ")),
    ];
    one_line(parts.into_iter().flatten().collect::<Vec<_>>().join("  ").trim_end())
}

#[cfg(test)]
mod tests {
    use base64::{Engine as _, engine::general_purpose::STANDARD};
    use serde_json::{Value, json};

    use super::*;

    fn line(event: Value) -> String {
        super::line(&serde_json::from_value(event).unwrap(), Geometry::Plane)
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
