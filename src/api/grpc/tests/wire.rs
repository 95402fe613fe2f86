//! Tests with tonic's client against the real storage listener, over sockets.

use std::{net::Ipv4Addr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::StreamExt as _;
use tonic::{
    Code,
    transport::{Channel, Endpoint},
};
use tonic_reflection::pb::v1::{
    ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
    server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
};
use tonic_types::StatusExt as _;

use super::edges;
use crate::{
    backend::NodePhase,
    server::{
        admission::Permit,
        listener::{Listener, ListenerArgs, ListenerMsg},
    },
    test_backend::TestNode,
};
use nomad_config::Config;
use nomad_proto::{
    groupstorage::{
        GetObjectRequest, ListObjectsRequest, PutObjectRequest,
        group_storage_service_client::GroupStorageServiceClient,
        health_check_response::ServingStatus,
    },
    models::GameObjectGrpc,
};
use nomad_runtime::{RequestContext, supervisor::RootSupervisor, worker};

/// A node with an open storage listener.
struct ListenerFixture {
    node: TestNode,
    root: RootSupervisor,
    listener: nomad_runtime::Address<ListenerMsg>,
    channel: Channel,
}

impl ListenerFixture {
    async fn start(config: Config) -> Self {
        let node = TestNode::start_with(config).await;
        let system = &node.backend.service.system;
        let mut args = ListenerArgs::default();
        let address = node.bind(&mut args, edges(&node).0);
        let (listener, spec) = worker::<Listener>(system, "grpc", "edge", args);
        let root = RootSupervisor::start(system, "edge", vec![spec]).await.unwrap();
        let channel = Endpoint::from_shared(format!("http://{address}")).unwrap();
        let channel = channel.connect().await.unwrap();
        Self { node, root, listener, channel }
    }

    fn permits(&self, count: usize) -> Vec<Permit> {
        let client = self.node.backend.admission.client(Ipv4Addr::LOCALHOST.into());
        (0..count).map(|_| client.admit().unwrap()).collect()
    }

    async fn stop(self) {
        self.node.phase.send_replace(NodePhase::Draining);
        let from: Arc<str> = "test".into();
        let drained = self
            .listener
            .ask(&from, RequestContext::default(), |reply| ListenerMsg::Drain { reply });
        drained.await.unwrap();
        self.root.stop().await;
        self.node.stop().await;
    }
}

#[tokio::test]
async fn generated_client_round_trips_small_and_large_objects() {
    let fixture = ListenerFixture::start(Config::default()).await;
    let mut client = GroupStorageServiceClient::new(fixture.channel.clone())
        .max_decoding_message_size(usize::MAX);
    for (id, len) in [("empty", 0), ("small", 100), ("large", 4 << 20)] {
        let value = Bytes::from(vec![7; len]);
        let object =
            GameObjectGrpc { id: id.into(), value: value.clone(), ..GameObjectGrpc::default() };
        let put = PutObjectRequest { object: Some(object) };
        let response = client.put(put).await.unwrap();
        assert_eq!(response.metadata().get("nomad-durability").unwrap(), "quorum");
        assert!(response.into_inner().result);
        let got = client.get(GetObjectRequest { id: id.into() }).await.unwrap().into_inner();
        assert_eq!(got.object.unwrap().value, value);
    }
    let absent = client.get(GetObjectRequest { id: "x".into() }).await.unwrap().into_inner();
    assert!(!absent.result && absent.object.is_none());
    let status = client.get(GetObjectRequest { id: String::new() }).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
    assert!(status.metadata().get("nomad-request-id").is_some());
    let huge = GameObjectGrpc {
        id: "huge".into(),
        value: vec![7; 9 << 20].into(),
        ..GameObjectGrpc::default()
    };
    let status = client.put(PutObjectRequest { object: Some(huge) }).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument, "{status}");
    fixture.stop().await;
}

#[tokio::test]
async fn list_streams_all_pages() {
    let fixture = ListenerFixture::start(Config::default()).await;
    let mut client = GroupStorageServiceClient::new(fixture.channel.clone());
    for id in ["a", "p/1", "p/2", "p/3", "p/4", "p/5", "q"] {
        let object = GameObjectGrpc { id: id.into(), value: "xy".into(), ..Default::default() };
        client.put(PutObjectRequest { object: Some(object) }).await.unwrap();
    }
    let wanted = |after: &str, page_size| ListObjectsRequest {
        prefix: "p/".into(),
        after: after.into(),
        page_size,
        // A standalone group is the whole network.
        scope: if page_size == 0 { "network" } else { "" }.into(),
        ..Default::default()
    };
    for (after, page_size, expected) in [
        ("", 2, &[&["p/1", "p/2"][..], &["p/3", "p/4"], &["p/5"]][..]),
        ("p/3", 0, &[&["p/4", "p/5"]]),
        ("p/5", 9, &[&[]]),
    ] {
        let mut pages = client.list(wanted(after, page_size)).await.unwrap().into_inner();
        let mut found = Vec::new();
        while let Some(page) = pages.next().await {
            let page = page.unwrap();
            assert!(page.items.iter().all(|item| item.size == 2 && !item.version.is_empty()));
            found.push(page.items.into_iter().map(|item| item.id).collect::<Vec<_>>());
        }
        assert_eq!(found, expected, "after {after:?}");
    }
    fixture.stop().await;
}

#[tokio::test]
async fn overloaded_node_returns_retry_delay_and_stays_healthy() {
    let mut config = Config::default();
    config.limits.requests = 2;
    let fixture = ListenerFixture::start(config).await;
    let mut client = GroupStorageServiceClient::new(fixture.channel.clone());
    let busy = fixture.permits(2);
    let status = client.get(GetObjectRequest { id: "a".into() }).await.unwrap_err();
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert_eq!(status.get_details_retry_info().unwrap().retry_delay, Some(Duration::from_secs(1)));
    assert!(status.metadata().get("nomad-request-id").is_some());
    let health = client.health_check(()).await.unwrap().into_inner();
    assert_eq!(health.status(), ServingStatus::Serving);
    drop(busy);
    assert!(client.get(GetObjectRequest { id: "a".into() }).await.is_ok());
    fixture.stop().await;
}

#[tokio::test]
async fn reflection_lists_services_and_streams_end_on_drain() {
    let fixture = ListenerFixture::start(Config::default()).await;
    let mut client = ServerReflectionClient::new(fixture.channel.clone());
    let ask =
        |request| ServerReflectionRequest { host: String::new(), message_request: Some(request) };
    let requests = [
        ask(MessageRequest::ListServices(String::new())),
        ask(MessageRequest::FileContainingSymbol("grpc.models.GameObjectGrpc".into())),
        ask(MessageRequest::FileContainingSymbol("nowhere.Nothing".into())),
    ];
    // The client never ends its side.
    let requests = futures::stream::iter(requests).chain(futures::stream::pending());
    let response = client.server_reflection_info(requests).await.unwrap();
    assert!(response.metadata().get("nomad-request-id").is_some());
    let mut responses = response.into_inner();
    let first = responses.next().await.unwrap().unwrap().message_response.unwrap();
    let MessageResponse::ListServicesResponse(list) = first else { panic!("{first:?}") };
    let names: Vec<_> = list.service.iter().map(|service| service.name.as_str()).collect();
    assert_eq!(
        names,
        [
            "grpc.groupstorage.GroupStorageService",
            "grpc.health.v1.Health",
            "grpc.peerstorage.PeerStorageService",
            "grpc.reflection.v1.ServerReflection",
            "grpc.reflection.v1alpha.ServerReflection",
            "nomad.spatial.v1.SpatialService",
        ]
    );
    let second = responses.next().await.unwrap().unwrap().message_response.unwrap();
    let MessageResponse::FileDescriptorResponse(file) = second else { panic!("{second:?}") };
    assert_eq!(file.file_descriptor_proto.len(), 1);
    let third = responses.next().await.unwrap().unwrap().message_response.unwrap();
    let MessageResponse::ErrorResponse(error) = third else { panic!("{third:?}") };
    assert_eq!(error.error_code, Code::NotFound as i32);

    let mut storage = GroupStorageServiceClient::new(fixture.channel.clone());
    let mut watch = storage.health_check_watch(()).await.unwrap().into_inner();
    assert_eq!(watch.next().await.unwrap().unwrap().status(), ServingStatus::Serving);
    fixture.stop().await;
    assert_eq!(watch.next().await.unwrap().unwrap().status(), ServingStatus::NotServing);
    assert!(watch.next().await.is_none());
    assert!(responses.next().await.is_none());
}
