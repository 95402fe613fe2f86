//! A change that applies only to an object whose value matches a filter, and that passes some guards.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{
    change::{Change, Condition, Content},
    edit::Edit,
    hold::{HoldNumber, HoldStep},
    near::NearCheck,
    wire::Retired,
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConditionalChange {
    /// The text of the filter, which the change function evaluates.
    pub filter: Option<Arc<str>>,
    /// Empty until all nodes have [`Feature::Guards`](super::wire::Feature::Guards).
    pub guards: Vec<Guard>,
    /// A put, a delete or an edit.
    pub change: Change,
}

/// A condition on something else than an object's value and version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Guard {
    Near(NearCheck),
    Hold(HoldStep, HoldNumber),
}

impl ConditionalChange {
    /// Returns whether the change takes or renews a hold.
    pub(super) fn extends_hold(&self) -> bool {
        self.guards.iter().any(|it| matches!(it, Guard::Hold(HoldStep::Take | HoldStep::Renew, _)))
    }
}

impl Change {
    /// Adds guards to a put, a delete or an edit.
    #[doc(hidden)]
    #[must_use]
    pub fn guarded(self, guards: Vec<Guard>) -> Self {
        match self {
            change if guards.is_empty() => change,
            Self::If(conditional) => {
                Self::If(Box::new(ConditionalChange { guards, ..*conditional }))
            }
            change => Self::If(Box::new(ConditionalChange { filter: None, guards, change })),
        }
    }
}

/// The first variants of [`Change`], and one for guards. It is not recursive, so no message can exhaust the stack.
#[derive(Deserialize)]
enum InnerChange<G> {
    Write { content: Content, condition: Condition },
    Delete { condition: Condition },
    Move(Retired),
    Edit(Box<Edit>),
    Guarded(G),
}

const GUARDED_VARIANT: u32 = 4;

impl<G> InnerChange<G> {
    fn into_plain(self) -> Result<Change, G> {
        match self {
            Self::Write { content, condition } => Ok(Change::Write { content, condition }),
            Self::Delete { condition } => Ok(Change::Delete { condition }),
            Self::Move(retired) => match retired {},
            Self::Edit(edit) => Ok(Change::Edit(edit)),
            Self::Guarded(guarded) => Err(guarded),
        }
    }
}

impl Serialize for ConditionalChange {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let filter = self.filter.as_deref().unwrap_or_default();
        match self.guards.is_empty() {
            true => (filter, &self.change).serialize(serializer),
            false => (filter, GUARDED_VARIANT, &self.guards, &self.change).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for ConditionalChange {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        type Guarded = (Vec<Guard>, InnerChange<Retired>);
        let (filter, inner) = <(Arc<str>, InnerChange<Guarded>)>::deserialize(deserializer)?;
        let (guards, change) = match inner.into_plain() {
            Ok(change) => (Vec::new(), change),
            Err((guards, inner)) => {
                let Ok(change) = inner.into_plain();
                (guards, change)
            }
        };
        Ok(Self { filter: Some(filter).filter(|text| !text.is_empty()), guards, change })
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::*;
    use crate::fixtures;
    use crate::model::edit::ValueEdit;

    #[test]
    fn only_a_put_a_delete_and_an_edit_are_decoded_with_a_filter_or_guards() {
        let conditional = |filter: Option<&str>, guards: &[Guard], change| {
            let (filter, guards) = (filter.map(Arc::from), guards.to_vec());
            Change::If(Box::new(ConditionalChange { filter, guards, change }))
        };
        let guards = [Guard::Hold(HoldStep::End, HoldNumber(NonZeroU32::MAX))];
        let condition = Condition::Present;
        let delete = Change::Delete { condition };
        for (inner, is_valid) in [
            (Change::Write { content: Content::of("{}".into()), condition }, true),
            (Change::Edit(Box::new(Edit::new(ValueEdit::Keep, None, condition))), true),
            (delete.clone(), true),
            (fixtures::move_to(None), false),
            (conditional(Some("a = 1"), &[], delete), false),
        ] {
            for change in [
                conditional(Some("a = 1"), &[], inner.clone()),
                conditional(Some("a = 1"), &guards, inner.clone()),
                conditional(None, &guards, inner),
            ] {
                let decoded = postcard::from_bytes::<Change>(&postcard::to_vec(&change).unwrap());
                assert_eq!(decoded.ok(), is_valid.then_some(change));
            }
        }
    }
}
