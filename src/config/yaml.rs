//! Parses YAML into values, with the line of each key.

use std::fmt;

use config::{Value, ValueKind};
use serde::{
    Deserialize, Deserializer,
    de::{Error, MapAccess, SeqAccess, Visitor},
};
use serde_saphyr::{NonFiniteFloatPolicy, Spanned, budget::BudgetBreach};

/// Maximum number of nested sequences and mappings. The deepest key needs four.
const DEPTH_MAX: usize = 32;
/// Maximum number of values, with aliases expanded. There are fewer than two hundred keys.
const VALUES_MAX: usize = 10_000;

pub(super) enum Node {
    Mapping(Entries),
    Other(ValueKind),
}

/// The entries of a mapping, in the order of the file.
pub(super) type Entries = Vec<(Spanned<String>, Node)>;

/// Parses a document that is a mapping, or empty. The error is a message for people.
pub(super) fn parse(text: &str) -> Result<Entries, String> {
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! { max_depth: DEPTH_MAX, max_nodes: VALUES_MAX },
        // `off` is a mode.
        strict_booleans: true,
        non_finite_float_policy: NonFiniteFloatPolicy::PassThrough,
        // A line of the file may hold a secret.
        with_snippet: false,
    };
    match serde_saphyr::from_str_with_options(text, options).map_err(|error| describe(&error))? {
        Node::Mapping(entries) => Ok(entries),
        Node::Other(ValueKind::Nil) => Ok(Vec::new()),
        Node::Other(ValueKind::String(text)) if super::redact(&text) != text => {
            Err("it holds a key; name that file in security.networkKey".to_owned())
        }
        Node::Other(_) => Err("it is a list or a single value; write `key: value`".to_owned()),
    }
}

fn describe(error: &serde_saphyr::Error) -> String {
    use serde_saphyr::Error::{AliasError, Budget};
    match error {
        AliasError { error, .. } => describe(error),
        Budget { breach: BudgetBreach::Depth { .. }, location } => {
            format!("line {} is nested deeper than {DEPTH_MAX} levels", location.line())
        }
        Budget { breach: BudgetBreach::Nodes { .. }, .. } => {
            format!("with its aliases expanded, it has more than {VALUES_MAX} values")
        }
        error => error.render_with_formatter(&serde_saphyr::UserMessageFormatter),
    }
}

impl From<Node> for ValueKind {
    fn from(node: Node) -> Self {
        let entry = |(key, node): (Spanned<String>, Node)| (key.value, Value::new(None, node));
        match node {
            Node::Mapping(entries) => Self::Table(entries.into_iter().map(entry).collect()),
            Node::Other(value) => value,
        }
    }
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

macro_rules! scalars {
    ($($method:ident($type:ty)),*) => {$(
        fn $method<E: Error>(self, value: $type) -> Result<Node, E> {
            Ok(Node::Other(value.into()))
        }
    )*};
}

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    scalars!(visit_bool(bool), visit_i64(i64), visit_u64(u64), visit_f64(f64), visit_str(&str));

    fn visit_unit<E: Error>(self) -> Result<Node, E> {
        Ok(Node::Other(ValueKind::Nil))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Node, A::Error> {
        let items = std::iter::from_fn(|| access.next_element::<Node>().transpose());
        items.collect::<Result<Vec<_>, _>>().map(|items| Node::Other(items.into()))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Node, A::Error> {
        let entries = std::iter::from_fn(|| access.next_entry().transpose());
        entries.collect::<Result<_, _>>().map(Node::Mapping)
    }
}
