//! The methods that `docs/use/embedding.md` names without showing a program.

use nomad::{
    Area, Condition, Expiry, Filter, Heartbeat, HistoryPage, HistoryQuery, HistoryRule,
    HistoryStatus, Increment, ListingPage, Move, MoveReceipt, Node, NodeAddresses, NodeStatus,
    ObjectId, Order, PlacedObject, Position, ReadOptions, Sample, Selector, ServiceError,
    SpatialQuery, SpatialResult, SpatialSearch, Spot, TakeOptions, Top, TrackPage, Transaction,
    Trigger, TriggerEvents, TriggerStatus, Trip, TripOptions, UnixMs, Version, Visit, VisitAreas,
    Watch, WriteOptions, WriteReceipt,
};

/// Stands for an argument whose value does not matter.
fn any<T>() -> T {
    unreachable!("this file is only compiled")
}

async fn objects(node: Node) -> Result<(), ServiceError> {
    let safe = WriteOptions::safe;
    let _: WriteReceipt = node.put("id", "text", safe().when(Condition::Any)).await?;
    let _: WriteReceipt = node.patch("id", "{}", safe()).await?;
    let _: WriteReceipt = node.touch("id", None::<Expiry>, safe()).await?;
    let _: WriteReceipt = node.patch_if("id", any::<Filter>(), "{}", safe()).await?;
    let _: (i64, WriteReceipt) =
        node.increment_if("id", any::<Filter>(), Increment::by(1), safe()).await?;
    let _: WriteReceipt = node.touch_if("id", any::<Filter>(), None::<Expiry>, safe()).await?;
    let _: WriteReceipt = node.delete_if("id", any::<Filter>(), safe()).await?;
    let _: ListingPage = node.list("prefix", Some("after"), 1_usize).await?;
    let _: ListingPage =
        node.list_matching("prefix", any::<Filter>(), Some("after"), 1_usize).await?;
    let _: Top<_> = node.list_top("prefix", None::<Filter>, any::<Order>(), 1_usize).await?;
    let _: NodeStatus = node.status();
    let _: &NodeAddresses = node.addresses();
    Ok(())
}

fn transaction() -> Transaction {
    Transaction::new()
        .get("id")
        .check("id", Condition::Present)
        .put_with("id", "text", WriteOptions::default())
        .touch("id", None::<Expiry>)
        .patch("id", "{}")
        .when_matching(any::<Filter>())
}

async fn moves(node: Node, watch: Watch) -> Result<(), ServiceError> {
    let _: WriteReceipt = node.move_to("id", None::<Spot>, WriteOptions::fast()).await?;
    let _: MoveReceipt = node.heartbeat("id", any::<Heartbeat>(), WriteOptions::safe()).await?;
    let moved = Move::to(any::<Spot>()).recorded_at(UnixMs(1)).patch("{}").upsert();
    let _: MoveReceipt = node.apply_move("id", moved.clone(), WriteOptions::safe()).await?;
    let _: Vec<Result<MoveReceipt, ServiceError>> =
        node.apply_moves(vec![(any::<ObjectId>(), moved)], WriteOptions::safe()).await?;
    let _: Version = node.move_live("id", any::<Spot>()).await?;
    let _: Vec<Result<Version, ServiceError>> =
        node.move_live_batch(any::<Vec<(ObjectId, Spot)>>()).await?;
    watch.update(Selector::All).await?;
    Ok(())
}

async fn searches(node: Node) -> Result<(), ServiceError> {
    let near = SpatialQuery::near(any::<Position>(), 1_usize);
    for query in [near, SpatialQuery::within(any::<Area>(), 1_usize)] {
        let _: SpatialResult = node.find_spatial(query, ReadOptions::safe()).await?;
    }
    let shapes = SpatialSearch::intersects(any::<Area>(), 1_usize).matching(any::<Filter>());
    let _: SpatialResult = node.search(shapes, ReadOptions::safe()).await?;
    let _: Top<PlacedObject> =
        node.search_top(any::<SpatialSearch>(), any::<Order>(), ReadOptions::safe()).await?;
    Ok(())
}

async fn history(node: Node, time: UnixMs) -> Result<(), ServiceError> {
    let _: HistoryStatus = node.put_history_rule("name", any::<HistoryRule>()).await?;
    let _: Vec<HistoryStatus> = node.history_rules().await?;
    let _: TrackPage = node.history("id", time, Some(time)).await?;
    let _: Option<Sample> = node.position_at("id", time).await?;
    let _: TrackPage = node.partial_history("id", time, Some(time)).await?;
    let _: TrackPage = node.partial_position_at("id", time).await?;
    let _: HistoryPage<Trip> = node.trips(any::<HistoryQuery>(), any::<TripOptions>()).await?;
    let _: HistoryPage<Visit> =
        node.visits(any::<HistoryQuery>(), any::<VisitAreas>(), 1.0).await?;
    let _: u64 = node.erase_history("id", Some(time), Some(time)).await?;
    node.delete_history_rule("name").await
}

async fn triggers(node: Node) -> Result<(), ServiceError> {
    let alert = Trigger::of_values("van:", any::<Filter>());
    let _: TriggerStatus = node.put_trigger("name", alert).await?;
    let _: TriggerStatus = node.trigger("name").await?;
    let _: Vec<TriggerStatus> = node.triggers().await?;
    let _: TriggerEvents = node.take_events("name", TakeOptions::default()).await?;
    node.acknowledge_events("name", ["id"]).await?;
    node.delete_trigger("name").await
}
