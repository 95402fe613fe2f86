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
    /// The distinct members that it names.
    pub paths: Vec<Path>,
    pub root: Condition,
    pub predicate_count: usize,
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
}

#[derive(Debug, Clone)]
pub(super) enum Operand {
    /// An index into [`Expression::paths`].
    Member(usize),
    Literal(Scalar<'static>),
}

/// A document, in which each member is looked up at most once.
struct Evaluation<'a> {
    document: &'a str,
    members: SmallVec<[(&'a Path, OnceCell<Scalar<'a>>); 4]>,
}

impl Expression {
    pub fn is_true_of(&self, document: &str) -> bool {
        let members = self.paths.iter().map(|path| (path, OnceCell::new())).collect();
        Evaluation { document, members }.truth(&self.root) == Some(true)
    }

    pub fn passes(&self) -> usize {
        self.paths.iter().map(Vec::len).sum::<usize>().max(self.predicate_count)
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
        }
    }

    fn value(&self, operand: &'a Operand) -> &Scalar<'a> {
        match operand {
            Operand::Literal(literal) => literal,
            Operand::Member(index) => {
                self.members.get(*index).map_or(&Scalar::Null, |(path, cell)| {
                    cell.get_or_init(|| {
                        json::find(self.document, path).map_or(Scalar::Null, Scalar::of_json)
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
