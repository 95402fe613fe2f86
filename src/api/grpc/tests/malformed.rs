//! Tests of malformed calls: a client error is never reported as a server error.

use bytes::Bytes;
use http::Request;
use http_body::Frame;
use http_body_util::StreamBody;
use proptest::prelude::*;
use tonic::{Code, Status};

use super::{GROUP, call, edges, framed, send};
use crate::{
    error::{ApiError, ErrorCode},
    grpc::{
        GrpcEdge,
        route::{PEER, Route, STORAGE, Server},
    },
    test_backend::TestNode,
};
use nomad_proto::{
    groupstorage::{GetObjectRequest, GetObjectResponse, PutObjectRequest},
    models::GameObjectGrpc,
};

fn is_reflection(route: &Route) -> bool {
    route.path.ends_with("/ServerReflectionInfo")
}

/// Link frames are decoded by the link acceptor, which these tests do not have.
fn is_link(route: &Route) -> bool {
    route.path.ends_with("Link/Open")
}

/// A session needs a listener; its malformed messages are tested in `crate::watch`.
fn is_session(route: &Route) -> bool {
    route.server == Server::SpatialSession || route.path == crate::grpc::route::PIPELINE
}

async fn refused(edge: &GrpcEdge, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Status {
    send(edge, path, headers, Bytes::copy_from_slice(body)).await.1.unwrap_err()
}

#[tokio::test]
async fn unserved_path_is_unimplemented_and_names_right_listener() {
    let node = TestNode::start().await;
    let (storage, peer) = edges(&node);
    for (edge, path, text) in [
        (&storage, "/grpc.groupstorage.GroupStorageService/nope", "GroupStorageService/nope"),
        (&storage, "/", "there is no method /"),
        (&storage, "/grpc.groupstorage.GroupStorageService/get/x", "get/x"),
        (&storage, "/grpc.superpeerservice.SuperPeerService/pingPeer", "127.0.0.1:6731"),
        (&peer, "/grpc.groupstorage.GroupStorageService/get", "127.0.0.1:6735"),
    ] {
        let status = refused(edge, path, &[], b"\0\0\0\0\0").await;
        assert_eq!(status.code(), Code::Unimplemented, "{path}");
        assert!(status.message().contains(text), "{status}");
    }
    node.stop().await;
}

#[tokio::test]
async fn unsupported_encoding_is_unimplemented_and_names_identity() {
    let node = TestNode::start().await;
    let (edge, _) = edges(&node);
    let headers = [("grpc-encoding", "gzip")];
    let body = Bytes::from_static(b"\x01\0\0\0\0");
    let (head, result) = send(&edge, STORAGE[0].path, &headers, body).await;
    let status = result.unwrap_err();
    assert_eq!(status.code(), Code::Unimplemented);
    assert!(status.message().contains("gzip") && status.message().contains("identity"));
    assert_eq!(head["grpc-accept-encoding"], "identity");
    node.stop().await;
}

#[tokio::test]
async fn unary_calls_reject_malformed_bodies() {
    let node = TestNode::start().await;
    let (storage, peer) = edges(&node);
    let bodies: [&[u8]; 7] = [
        b"",
        b"\0\0\0",
        b"\0\0\0\0\x05\x0a\x01a",
        b"\x01\0\0\0\x02\x0a\0",
        b"\xff\0\0\0\0",
        b"\0\xff\xff\xff\xff",
        // A field whose length exceeds the message.
        b"\0\0\0\0\x02\x0a\x09",
    ];
    for (edge, routes) in [(&storage, STORAGE), (&peer, PEER)] {
        let is_decoded_first = |it: &&Route| !is_reflection(it) && !is_link(it) && !is_session(it);
        for route in routes.iter().filter(is_decoded_first) {
            for body in bodies {
                let status = refused(edge, route.path, &[], body).await;
                assert_eq!(status.code(), Code::InvalidArgument, "{} {body:?}", route.path);
                assert!(status.message().len() > 20, "{status}");
            }
        }
    }
    node.stop().await;
}

#[tokio::test]
async fn reflection_rejects_malformed_request_in_trailers() {
    let node = TestNode::start().await;
    let (storage, peer) = edges(&node);
    for edge in [&storage, &peer] {
        for route in PEER.iter().filter(|route| is_reflection(route)) {
            for body in [&b"\0\0\0"[..], b"\x01\0\0\0\0", b"\0\xff\0\0\0", b"\0\0\0\0\x02\x3a\x09"]
            {
                let status = refused(edge, route.path, &[], body).await;
                assert_eq!(status.code(), Code::InvalidArgument, "{body:?}");
            }
        }
    }
    node.stop().await;
}

#[tokio::test]
async fn body_limit_error_preserves_code_and_detail() {
    let node = TestNode::start().await;
    let (edge, _) = edges(&node);
    let limit = ApiError::new(ErrorCode::RequestTimeout, "the body took 7 s");
    for route in STORAGE.iter().filter(|route| !is_reflection(route) && !is_session(route)) {
        let frames = [Ok(Frame::data(Bytes::from_static(b"\0\0\0\0\x09ab"))), Err(limit.clone())];
        let body = StreamBody::new(futures::stream::iter(frames));
        let request = Request::post(route.path).header("content-type", "application/grpc");
        let response = edge.handle_request(request.body(body).unwrap()).await;
        let status = Status::from_header_map(response.headers()).unwrap();
        assert_eq!((status.code(), status.message()), (Code::Cancelled, &*limit.detail));
    }
    node.stop().await;
}

#[tokio::test]
async fn unary_message_with_further_data_is_not_executed() {
    let node = TestNode::start().await;
    let (edge, _) = edges(&node);
    let put = |id: &str| {
        let object = GameObjectGrpc { id: id.into(), ..GameObjectGrpc::default() };
        framed(&PutObjectRequest { object: Some(object) })
    };
    let path = format!("{GROUP}/put");
    for (id, rest) in [
        ("a", &b"\0\0"[..]),
        ("b", b"\x07\0\0\0\0"),
        ("c", b"\0\0\0\0\x02\x0a\x09"),
        ("d", &put("e")),
    ] {
        let status = refused(&edge, &path, &[], &[&put(id)[..], rest].concat()).await;
        assert_eq!(status.code(), Code::InvalidArgument, "{id}");
    }
    for id in ["a", "b", "c", "d", "e"] {
        let get = GetObjectRequest { id: id.into() };
        let got: GetObjectResponse = call(&edge, &format!("{GROUP}/get"), &get).await.unwrap();
        assert!(!got.result, "{id}");
    }
    node.stop().await;
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn arbitrary_message_never_yields_internal_or_unknown(
        message in proptest::collection::vec(any::<u8>(), 0..40),
        framed in any::<bool>(),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let node = TestNode::start().await;
            let (storage, peer) = edges(&node);
            let mut body = if framed { vec![0, 0, 0, 0, message.len() as u8] } else { vec![] };
            body.extend(&message);
            for (edge, routes) in [(&storage, STORAGE), (&peer, PEER)] {
                let unary = |route: &&Route| !is_reflection(route) && !is_link(route) && !is_session(route) && !route.path.ends_with("Watch");
                for route in routes.iter().filter(unary) {
                    let result = send(edge, route.path, &[], body.clone().into()).await.1;
                    let code = result.map_or_else(|status| status.code(), |_| Code::Ok);
                    assert!(
                        !matches!(code, Code::Unknown | Code::Internal),
                        "{} {body:?}: {code:?}",
                        route.path
                    );
                }
            }
            node.stop().await;
        });
    }
}
