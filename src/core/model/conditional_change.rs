//! A change that applies only to an object whose value matches a filter.

use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize};

use super::{
    change::{Change, Condition, Content},
    edit::Edit,
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConditionalChange {
    /// The text of the filter, which the change function evaluates.
    pub filter: Arc<str>,
    /// A put, a delete or an edit.
    #[serde(deserialize_with = "decode_inner")]
    pub change: Change,
}

/// The first variants of [`Change`]. It is not recursive, so no message can exhaust the stack.
#[derive(Deserialize)]
enum InnerChange {
    Write { content: Content, condition: Condition },
    Delete { condition: Condition },
    Move(Refused),
    Edit(Box<Edit>),
}

#[derive(Deserialize)]
enum Refused {}

fn decode_inner<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Change, D::Error> {
    Ok(match InnerChange::deserialize(deserializer)? {
        InnerChange::Write { content, condition } => Change::Write { content, condition },
        InnerChange::Delete { condition } => Change::Delete { condition },
        InnerChange::Move(refused) => match refused {},
        InnerChange::Edit(edit) => Change::Edit(edit),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures;
    use crate::model::edit::ValueEdit;

    #[test]
    fn only_a_put_a_delete_and_an_edit_are_decoded_with_a_filter() {
        let conditional =
            |change| Change::If(Box::new(ConditionalChange { filter: "a = 1".into(), change }));
        let condition = Condition::Present;
        let delete = Change::Delete { condition };
        for (inner, is_valid) in [
            (Change::Write { content: Content::of("{}".into()), condition }, true),
            (Change::Edit(Box::new(Edit::new(ValueEdit::Keep, None, condition))), true),
            (delete.clone(), true),
            (fixtures::move_to(None), false),
            (conditional(delete), false),
        ] {
            let change = conditional(inner);
            let decoded = postcard::from_bytes::<Change>(&postcard::to_vec(&change).unwrap());
            assert_eq!(decoded.ok(), is_valid.then_some(change));
        }
    }
}
