//! A parsed filter, and its evaluation.

use std::{cell::OnceCell, cmp::Ordering};

use smallvec::SmallVec;

use super::{
    json::{self, Path},
    like::Pattern,
    scalar::Scalar,
};

#[derive(Debug)]
pub(super) struct Expression {
    /// The distinct fields that it names.
    pub json_fields: Vec<JsonField>,
    pub root: Condition,
    pub predicate_count: usize,
    /// Why it may not mean what its author has intended.
    pub hints: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct JsonField {
    pub path: Path,
    /// Whether it stands in `CASEI`.
    pub is_folded: bool,
}

#[derive(Debug)]
pub(super) enum Condition {
    Constant(bool),
    And(Vec<Self>),
    Or(Vec<Self>),
    Not(Box<Self>),
    Compare(Operand, fn(Ordering) -> bool, Operand),
    In(Operand, Vec<Scalar<'static>>),
    Like(Operand, Pattern),
    IsNull(Operand),
    /// Whether an array has an element that equals the literal.
    HasElement(Operand, Scalar<'static>),
}

#[derive(Debug, Clone)]
pub(super) enum Operand {
    /// An index into [`Expression::json_fields`].
    JsonField(usize),
    Literal(Scalar<'static>),
}

/// A document, in which each field is looked up at most once.
struct Evaluation<'a> {
    document: &'a str,
    json_fields: SmallVec<(&'a JsonField, OnceCell<Scalar<'a>>), 4>,
}

impl Expression {
    /// Returns `None` if the truth is unknown, and the expression's fields that the document lacks are some of the `awaited`.
    pub fn verdict(&self, document: &str, awaited: &[&str]) -> Option<bool> {
        let json_fields =
            self.json_fields.iter().map(|json_field| (json_field, OnceCell::new())).collect();
        let truth = Evaluation { document, json_fields }.truth(&self.root);
        if truth.is_some() || awaited.is_empty() {
            return truth.or(Some(false));
        }
        let paths = self.json_fields.iter().map(|json_field| &json_field.path);
        let mut missing = paths
            .filter(|path| json::find(document, path).is_none_or(|it| it == "null"))
            .peekable();
        let is_awaited = |path: &Path| matches!(&path[..], [name] if awaited.contains(&&**name));
        (missing.peek().is_none() || !missing.all(is_awaited)).then_some(false)
    }

    pub fn is_true_of(&self, document: &str) -> bool {
        self.verdict(document, &[]) == Some(true)
    }

    pub fn passes(&self) -> usize {
        self.json_fields
            .iter()
            .map(|json_field| json_field.path.len())
            .sum::<usize>()
            .max(self.predicate_count)
    }
}

impl<'a> Evaluation<'a> {
    /// `None` means unknown.
    fn truth(&self, condition: &'a Condition) -> Option<bool> {
        match condition {
            Condition::Constant(truth) => Some(*truth),
            Condition::Or(parts) => any(parts.iter().map(|part| self.truth(part))),
            Condition::And(parts) => {
                any(parts.iter().map(|part| Some(!self.truth(part)?))).map(|has_false| !has_false)
            }
            Condition::Not(part) => Some(!self.truth(part)?),
            Condition::Compare(left, holds, right) => {
                self.value(left).compare(self.value(right)).map(holds)
            }
            Condition::In(operand, list) => {
                let value = self.value(operand);
                any(list.iter().map(|item| value.compare(item).map(Ordering::is_eq)))
            }
            Condition::Like(operand, pattern) => match self.value(operand) {
                Scalar::Text(text) => Some(pattern.matches(text)),
                _ => None,
            },
            Condition::IsNull(operand) => Some(*self.value(operand) == Scalar::Null),
            Condition::HasElement(operand, wanted) => match self.value(operand) {
                Scalar::Array(array) => json::has_element(array, |element| {
                    Scalar::of_json(element).compare(wanted) == Some(Ordering::Equal)
                }),
                _ => None,
            },
        }
    }

    fn value(&self, operand: &'a Operand) -> &Scalar<'a> {
        match operand {
            Operand::Literal(literal) => literal,
            Operand::JsonField(index) => {
                self.json_fields.get(*index).map_or(&Scalar::Null, |(json_field, cell)| {
                    cell.get_or_init(|| {
                        let found = json::find(self.document, &json_field.path);
                        let value = found.map_or(Scalar::Null, Scalar::of_json);
                        if json_field.is_folded { value.folded() } else { value }
                    })
                })
            }
        }
    }
}

/// The disjunction in three-valued logic.
fn any(truths: impl Iterator<Item = Option<bool>>) -> Option<bool> {
    let mut result = Some(false);
    for truth in truths {
        match truth {
            Some(true) => return truth,
            Some(false) => {}
            None => result = None,
        }
    }
    result
}
