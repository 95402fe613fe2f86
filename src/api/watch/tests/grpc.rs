//! The gRPC streams, and the mode `live` of `SetPosition`.

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use prost::Message as _;
use tonic::{Code, Status, client::Grpc, transport::Endpoint};

use super::{Fixture, GrpcWatch, move_to, until, within};
use crate::{moves::MOVES_MAX, watch::MESSAGE_BYTES_MAX};
use nomad_proto::{
    models::Position,
    spatial::{
        Area, Around, Cancel, Filter, Move, PositionAck, PositionBatch, SetPositionRequest, Start,
        Update, WatchRequest, WatchResponse, WithinRequest,
        area::Shape,
        event::{Cause, Kind},
        watch_request::Request,
    },
};

fn around(id: &str, radius: f64) -> Option<Area> {
    Some(Area { shape: Some(Shape::Around(Around { object_id: id.into(), radius })) })
}

/// Sends batches on one stream, and returns all that comes back.
async fn stream_positions(
    fixture: &Fixture,
    batches: Vec<Vec<Move>>,
) -> Vec<Result<PositionAck, Status>> {
    let batches =
        (0..).zip(batches).map(|(seq, moves)| PositionBatch { seq, moves, ..Default::default() });
    let acks = fixture.client().await.stream_positions(stream::iter(batches)).await.unwrap();
    assert_eq!(acks.metadata().get("nomad-durability").unwrap(), "memory");
    within(acks.into_inner().collect()).await
}

#[tokio::test]
async fn watch_goes_on_after_half_close_and_ends_with_its_client() {
    let fixture = Fixture::start().await;
    fixture.put("me", "1,1", "").await;
    fixture.put("a", "2,1", "hi").await;
    let mut watch = fixture.grpc().await;
    let filter = Some(Filter { value: true, ..Filter::default() });
    let start = Start { watch: 4, area: around("me", 2.0), filter, ..Start::default() };
    watch.send(Request::Start(start)).await;
    let enter = watch.expect(Kind::Enter).await;
    assert_eq!((enter.watch, &*enter.id, enter.distance), (4, "a", Some(1.0)));
    let object = enter.object.unwrap();
    assert_eq!((&object.value[..], object.version.len()), (&b"hi"[..], 33));
    watch.expect(Kind::SnapshotEnd).await;
    watch.send(Request::Update(Update { watch: 4, area: around("me", 0.5) })).await;
    assert_eq!(watch.expect(Kind::Exit).await.cause(), Cause::Area);

    watch.requests = tokio::sync::mpsc::channel(1).0;
    fixture.put("b", "1,1", "").await;
    assert_eq!(watch.expect(Kind::Enter).await.id, "b");
    drop(watch);
    until(|| fixture.stats().watches == 0).await;
    fixture.stop().await;
}

#[tokio::test]
async fn move_event_has_at_most_48_bytes_beside_id() {
    let fixture = Fixture::start().await;
    fixture.put("me", "1,1", "").await;
    fixture.put("player:1", "2,1", "a value").await;
    let mut watch = fixture.grpc().await;
    let filter = Some(Filter { value: true, ..Filter::default() });
    let start = Start { watch: 100, area: around("me", 5.0), filter, ..Start::default() };
    watch.send(Request::Start(start)).await;
    watch.expect(Kind::Enter).await;
    watch.expect(Kind::SnapshotEnd).await;
    let position = Some(Position { x: 2.1, y: 1.3, z: Some(0.7) });
    let moves = vec![Move { id: "player:1".into(), position, ..Move::default() }];
    watch.send(Request::Positions(PositionBatch { seq: 0, moves, ..Default::default() })).await;
    let event = watch.expect(Kind::Move).await;
    assert!(event.distance.is_some() && event.object.as_ref().unwrap().position == position);
    let size_bytes = WatchResponse { events: vec![event], ..Default::default() }.encoded_len();
    assert!(size_bytes - "player:1".len() <= 48, "{size_bytes}");
    fixture.stop().await;
}

#[tokio::test]
async fn invalid_request_is_an_error_event_and_stream_ends_without_watches() {
    let fixture = Fixture::start().await;
    let mut watch = fixture.grpc().await;
    watch.send(Request::Start(Start { watch: 1, ..Start::default() })).await;
    watch.expect(Kind::SnapshotEnd).await;
    let start = || Start { watch: 2, ..Start::default() };
    let paged = Some(Filter { cursor: "x".into(), ..Filter::default() });
    let table = [
        (Start { ids: vec!["a".into()], area: around("a", 1.0), ..start() }, "two watches"),
        (Start { area: Some(Area::default()), ..start() }, "the area is empty"),
        (Start { area: around("a", f64::NAN), ..start() }, "NaN"),
        (Start { filter: paged, ..start() }, "filter.cursor"),
        (Start { kinds: vec![Kind::Gap.into()], ..start() }, "GAP"),
        (Start { kinds: vec![77], ..start() }, "77"),
        (Start { token: "%".into(), ..start() }, "token"),
    ];
    for (start, expected) in table {
        watch.send(Request::Start(start)).await;
        let error = watch.expect(Kind::Error).await;
        assert_eq!((error.watch, &*error.code, error.ended), (2, "INVALID_ARGUMENT", true));
        assert!(error.message.contains(expected), "{error:?}");
    }
    watch.requests.send(WatchRequest::default()).await.unwrap();
    assert!(watch.expect(Kind::Error).await.message.contains("none of start"));
    fixture.put("a", "1,1", "").await;
    assert_eq!(watch.expect(Kind::Put).await.watch, 1);

    watch.send(Request::Cancel(Cancel { watch: 1 })).await;
    let GrpcWatch { requests, mut responses, .. } = watch;
    drop(requests);
    while within(responses.message()).await.unwrap().is_some() {}
    fixture.stop().await;
}

#[tokio::test]
async fn each_position_batch_is_acknowledged_with_its_refusals() {
    let fixture = Fixture::start().await;
    fixture.put("a", "1,1", "").await;
    let mixed = vec![
        move_to("", 1.0),
        move_to("a", 11.0),
        move_to("a", 3.0),
        move_to("nobody", 1.0),
        Move { position: None, ..move_to("a", 1.0) },
        Move { detail: vec![0; 65].into(), ..move_to("a", 1.0) },
    ];
    let batches = vec![vec![move_to("a", 2.0)], Vec::new(), mixed, vec![move_to("", 1.0); 101]];
    let acks: Vec<_> =
        stream_positions(&fixture, batches).await.into_iter().map(Result::unwrap).collect();
    let counts: Vec<_> = acks.iter().map(|ack| (ack.seq, ack.refused.len())).collect();
    assert_eq!(counts, [(0, 0), (1, 0), (2, 5), (3, 101)]);
    let codes: Vec<_> = acks[2].refused.iter().map(|it| (it.index, &*it.code)).collect();
    let invalid = "INVALID_ARGUMENT";
    assert_eq!(codes, [(0, invalid), (1, invalid), (3, "NOT_FOUND"), (4, invalid), (5, invalid)]);
    assert_eq!(acks[3].refused.iter().filter(|it| !it.message.is_empty()).count(), 100);
    let object = fixture.send("GET /nomad/v1/objects/a", &[], "").await;
    assert_eq!(object.headers()["nomad-position"], "3,1");
    fixture.stop().await;
}

#[tokio::test]
async fn oversized_batch_ends_position_stream_after_earlier_acks() {
    let fixture = Fixture::start().await;
    let too_many = vec![Move::default(); MOVES_MAX + 1];
    let too_large = vec![move_to(&"x".repeat(MESSAGE_BYTES_MAX), 1.0)];
    for (moves, expected) in [(too_many, "10001 moves"), (too_large, "4194304 bytes")] {
        let results = stream_positions(&fixture, vec![Vec::new(), moves]).await;
        let [Ok(_), Err(status)] = &results[..] else { panic!("{results:?}") };
        assert_eq!(status.code(), Code::InvalidArgument);
        assert!(status.message().contains(expected), "{status}");
    }
    fixture.stop().await;
}

#[tokio::test]
async fn undecodable_message_ends_stream_as_client_error() {
    /// Has a string where both streams expect a message or a number.
    #[derive(prost::Message)]
    struct Foreign {
        #[prost(string, tag = "1")]
        text: String,
    }
    let fixture = Fixture::start().await;
    let endpoint = Endpoint::from_shared(format!("http://{}", fixture.storage)).unwrap();
    let mut client = Grpc::new(endpoint.connect().await.unwrap());
    for method in [
        "/nomad.spatial.v1.SpatialService/Watch",
        "/nomad.spatial.v1.SpatialService/StreamPositions",
        "/grpc.groupstorage.GroupStorageService/pipeline",
    ] {
        let path = method.parse().unwrap();
        let request = tonic::Request::new(stream::iter([Foreign { text: "\x0a\x09".into() }]));
        let codec = tonic_prost::ProstCodec::<Foreign, ()>::default();
        client.ready().await.unwrap();
        let mut responses = client.streaming(request, path, codec).await.unwrap().into_inner();
        let status = within(responses.message()).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{method}: {status}");
    }
    fixture.stop().await;
}

#[tokio::test]
async fn set_position_takes_mode_live_and_queries_refuse_around() {
    let fixture = Fixture::start().await;
    fixture.put("a", "1,1", "").await;
    let mut client = fixture.client().await;
    let live = |id: &str, position| {
        let message = SetPositionRequest {
            id: id.into(),
            position,
            detail: Bytes::new(),
            ..Default::default()
        };
        let mut request = tonic::Request::new(message);
        request.metadata_mut().insert("nomad-mode", "live".parse().unwrap());
        request
    };
    let position = move_to("a", 2.0).position;
    let moved = client.set_position(live("a", position)).await.unwrap();
    assert_eq!(moved.metadata().get("nomad-durability").unwrap(), "memory");
    assert!(moved.get_ref().result && moved.get_ref().position_version.len() == 33);
    assert!(!client.set_position(live("nobody", position)).await.unwrap().get_ref().result);
    let status = client.set_position(live("a", None)).await.unwrap_err();
    assert!(status.code() == Code::InvalidArgument && status.message().contains("remove"));

    let query = WithinRequest { area: around("a", 1.0), limit: 0, filter: None };
    let status = client.within(query).await.unwrap_err();
    assert!(status.code() == Code::InvalidArgument && status.message().contains("only a watch"));
    fixture.stop().await;
}
