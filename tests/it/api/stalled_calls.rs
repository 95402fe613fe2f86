//! Calls that time out while a node is stalled do not fail the other calls of their connection.

use std::time::Duration;

use futures::future::join_all;
use rustix::process::Signal;
use tokio::time::timeout;

use crate::support::{grpc::group, http::Http, node::Node};

/// More than the 20 reset streams that h2 tolerates by default.
const ABANDONED_CALLS: usize = 30;
const CLIENT_TIMEOUT: Duration = Duration::from_millis(100);

/// Stalls the node while calls time out, and returns the result of a call that outlasts the stall.
async fn outlast_stall<T>(node: &Node, call: impl AsyncFn() -> T) -> T {
    // The first call opens the connection.
    call().await;
    node.signal(Signal::STOP);
    join_all((0..ABANDONED_CALLS).map(|_| timeout(CLIENT_TIMEOUT, call()))).await;
    let resume = async {
        // While one more call times out, the client sends everything that it has queued.
        let _ = timeout(CLIENT_TIMEOUT, call()).await;
        node.signal(Signal::CONT);
    };
    tokio::join!(call(), resume).0
}

#[tokio::test]
async fn grpc_call_survives_timeouts_of_other_calls() {
    let node = Node::start();
    let client = group(&node).await;
    let call = async || {
        let mut client = client.clone();
        client.health_check(()).await
    };
    let result = outlast_stall(&node, call).await;
    assert!(result.is_ok(), "{result:?}");
}

#[tokio::test]
async fn rest_request_over_http2_survives_timeouts_of_other_requests() {
    let node = Node::start();
    let http = Http::with_http2(&node.rest);
    let call = async || http.call("GET", "/nomad/v1/objects").try_send().await;
    outlast_stall(&node, call).await.unwrap().expect(200);
}
