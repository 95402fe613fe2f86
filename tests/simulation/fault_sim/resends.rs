//! The attempts of one request overtake each other.

use std::{sync::Arc, time::Duration};

use super::scenario::{Group, keyed_call, run};
use nomad_core::{
    group::StorageMode,
    model::{
        change::{Change, Condition, Content},
        object::{ObjectId, Tier},
    },
};
use nomad_node::Node;

async fn put(group: &Group, member: usize, key: u128, resend_after: Option<Duration>) {
    let (value, id) = (key.to_string().into(), ObjectId::parse("score").unwrap());
    let content =
        Content { value, creation_time: None, expires_at: None, content_type: None, spot: None };
    let change = Change::Write { content, condition: Condition::Any };
    let put = |node: Arc<Node>| async move {
        let mut call = keyed_call(&node, key, resend_after);
        call.write(Tier::Group, &id, change, Some(StorageMode::Safe)).await
    };
    group.members[member].call(put).await.unwrap().unwrap().unwrap();
}

#[test]
fn late_first_attempt_does_not_overwrite_the_writes_after_its_resend() {
    run(
        |_| {},
        async |_, [first, second]: [Group; 2]| {
            put(&first, 0, 1, Some(Duration::from_millis(500))).await;
            for key in 2..100 {
                put(&first, 1, key, None).await;
            }
            for home in [&first, &second] {
                assert!(first.transfer("score", home).await);
                put(&first, 2, 1, None).await;
                assert_eq!(first.get(&["score".into()]).await[0].as_ref().unwrap().value, "99");
            }
        },
    );
}
