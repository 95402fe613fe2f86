//! Tests of local reads and of the listing RPC handler, over in-memory links with paused time.

use super::*;
use crate::{
    rpc::codec,
    test_group::{TestGroup, node},
    test_tree::{TestTree, object},
};
use nomad_core::{
    model::object::Object,
    read::listing::{ListingQuery, ListingRequest, ListingResponse},
};
use nomad_ports::PeerHandler as _;
use nomad_runtime::AskError;

async fn get(tree: &TestTree, id: &str) -> Result<Option<Object>, AskError> {
    let make = |reply| ReplicaReaderMsg::Get { id: object(id), mode: RetrievalMode::Fast, reply };
    Ok(match tree.reader.ask(&tree.from, tree.context(1_000), make).await?.unwrap() {
        Fetched::Live(object) => Some(object),
        Fetched::Gone(_) | Fetched::Away(_) | Fetched::Nothing => None,
    })
}

#[tokio::test(start_paused = true)]
async fn object_is_readable_until_expiry() {
    let tree = TestTree::start().await;
    tree.put("a", Some(10)).await.unwrap().unwrap().unwrap();
    assert!(get(&tree, "a").await.unwrap().is_some());
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(get(&tree, "a").await.unwrap(), None);
    tree.root.stop().await;
}

#[tokio::test(start_paused = true)]
async fn reads_stay_correct_across_kills() {
    let tree = TestTree::start().await;
    tree.put("a", None).await.unwrap().unwrap().unwrap();
    for round in 0..4 {
        assert!(tree.system.registry.kill("replica_reader"));
        for _ in 0..20 {
            match get(&tree, "a").await {
                Ok(found) => assert!(found.is_some()),
                Err(AskError::Gone { .. }) => tokio::task::yield_now().await,
                Err(error) => panic!("{error}"),
            }
        }
        tree.until_restarted("replica_reader", round + 1).await;
        assert!(get(&tree, "a").await.unwrap().is_some());
    }
    tree.root.stop().await;
}

#[tokio::test(start_paused = true)]
async fn listing_handler_validates_peer_requests() {
    let group = TestGroup::start(2, 2).await;
    group.write("a", None);
    let first = group.member(1);
    let handler = ListingRpcHandler::new(
        first.system.clone(),
        (
            first.reader.clone(),
            nomad_runtime::Address::new(&first.system, "absent_outbox", "storage"),
        ),
        Arc::clone(&first.view),
        (first.store.clone(), Arc::default()),
    );
    let ask = async |from, request: &ListingRequest| {
        let body = codec::encode(codec::ENCODING, request).unwrap();
        handler.handle_request(from, nomad_core::model::trace::TraceContext::default(), body).await
    };
    let wanted = ListingQuery { prefix: String::new(), after: None, limit: usize::MAX };
    let page = |group: &str| ListingRequest::Page { group: group.into(), wanted: wanted.clone() };
    assert!(ask(node(2), &page("group-x")).await.is_ok());
    assert!(ask(node(9), &page("group-x")).await.unwrap_err().contains("members"));
    assert!(ask(node(2), &page("group-y")).await.unwrap_err().contains("group-y"));
    let lookup =
        |count| ListingRequest::Lookup { group: "group-x".into(), ids: vec![object("a"); count] };
    assert!(ask(node(2), &lookup(1_000)).await.is_ok());
    assert!(ask(node(2), &lookup(1_001)).await.unwrap_err().contains("1001"));
    let trace = nomad_core::model::trace::TraceContext::default();
    for body in [&[][..], &[1], &[2, 0], &[1, 255, 255], &vec![1; 3 << 20]] {
        let body = bytes::Bytes::copy_from_slice(body);
        assert!(handler.handle_request(node(2), trace, body).await.is_err());
    }
    let response = ask(node(2), &page("group-x")).await.unwrap();
    let Ok(ListingResponse::Page(page, _)) = codec::decode(codec::ENCODING, &response) else {
        panic!("{response:?}")
    };
    assert_eq!(page.items.len(), 1);
    group.stop().await;
}
