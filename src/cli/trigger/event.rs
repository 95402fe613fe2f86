//! A trigger's event as `nomad trigger tail` prints it.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::{
    args::Output,
    output::format::{one_line, pluralize, time},
};
use nomad_client::wire::Point;

/// The fields are a user's JSON. They stay text, so that any number is passed on exactly.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Event<'a> {
    #[serde(skip)]
    json: &'a str,
    pub id: String,
    kind: String,
    subject: String,
    fence: Option<String>,
    position: Option<Point>,
    time: u64,
    cause: String,
    count: Option<u64>,
    from: Option<u64>,
    to: Option<u64>,
    #[serde(default, borrow)]
    fields: BTreeMap<String, &'a RawValue>,
    #[serde(default)]
    fields_truncated: bool,
}

impl<'a> Event<'a> {
    pub fn parse(json: &'a RawValue) -> serde_json::Result<Self> {
        Ok(Self { json: json.get(), ..serde_json::from_str(json.get())? })
    }

    pub fn line(&self, output: Output) -> String {
        if output == Output::Json {
            // In JSON, a line end can only be white space.
            return self.json.replace(['\r', '\n'], " ") + "\n";
        }
        let Self { kind, subject, cause, .. } = self;
        let mut text = format!("{} {kind:<5} {subject}", time(&self.time.into()));
        text.extend(self.fence.iter().map(|fence| format!(" {fence}")));
        text.extend(self.count.map(|count| format!(" {}", pluralize(count, "event"))));
        text.extend(self.from.zip(self.to).map(|(from, to)| {
            format!(" with reports from {} to {}", time(&from.into()), time(&to.into()))
        }));
        text.extend(self.position.iter().map(|at| format!(" at {},{}", at.x, at.y)));
        text.extend(self.fields.iter().map(|(name, value)| format!(" {name}={value}")));
        let omission = if self.fields_truncated { "; some fields were too large" } else { "" };
        format!("{} ({cause}{omission})\n", one_line(&text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_printed_exactly_and_on_one_line() {
        let json = r#"{"id":"1","kind":"enter","subject":"van:1","time":0,"cause":"write",
            "fields":{"a":1e999,"b":"\u001b"},"fieldsTruncated":true}"#;
        let event = Event::parse(serde_json::from_str(json).unwrap()).unwrap();
        assert_eq!(event.line(Output::Json), json.replace('\n', " ") + "\n");
        let end = r#"enter van:1 a=1e999 b="\u001b" (write; some fields were too large)"#;
        assert_eq!(event.line(Output::Text), format!("1970-01-01T00:00:00.000Z {end}\n"));
    }
}
