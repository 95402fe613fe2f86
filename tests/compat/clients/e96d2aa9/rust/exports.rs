//! What the crate root exported beyond `28ebe2e5/rust/exports.rs`, with methods, traits and fields.

use std::{
    fmt::Debug,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use futures::stream::BoxStream;
use nomad_client::{
    Area, Call, Client, Entry, Error, Event, Events, Intersects, Mode, Object, Positions, Query,
    View, Watch, bind,
    wire::{NewTrigger, ObjectItem, Trigger, TriggerEvent},
};
use serde_json::json;

const TIME: Duration = Duration::ZERO;

async fn moves(store: Client) -> Result<(), Error> {
    let moved = store.move_to("id", (1.0, 2.0)).detail("detail");
    let () = moved.recorded_at(SystemTime::UNIX_EPOCH).await?;
    let positions: Positions = store.positions().await?.upsert(true);
    let () = positions.send_with_detail("id", (1.0, 2.0), "detail")?;
    Ok(())
}

async fn queries(store: Client, area: Area) -> Result<(), Error> {
    let filter: String = bind("a = ?", &[json!(1)])?;
    let _: Vec<ObjectItem> = store.list("").matching(filter).order_by("a").await?;
    let nearby = store.nearby((1.0, 2.0)).matching("a = 1").order_by("a");
    let _: Vec<Entry> = nearby.min_z(0.0).max_z(1.0).await?;
    let within = store.within(area.clone()).matching("a = 1").order_by("a");
    let _: u64 = within.min_z(0.0).max_z(1.0).count().await?;
    let shapes: Query<Intersects> = store.intersects(area).values(true).mode(Mode::Fast);
    let _: BoxStream<'static, Result<Entry, Error>> = shapes.clone().stream();
    let _: u64 = shapes.clone().count().await?;
    let _: Vec<Entry> = shapes.await?;
    Ok(())
}

async fn streams(store: Client, area: Area) -> Result<(), Error> {
    let watch = store.watch(area.clone()).matching("a = 1").min_z(0.0).max_z(1.0);
    let watch: Watch = watch.rings([(1.0, 2.0)]).resume("bookmark").await?;
    let _: Option<String> = watch.bookmark();
    let () = watch.set_area(&area);

    let view = store.view(area.clone()).matching("a = 1").min_z(0.0).max_z(1.0);
    let view: View = view.rings([(1.0, 2.0)]).dwell(TIME).on_change(|_: &Event| {}).await?;
    let () = view.set_area(&area);
    Ok(())
}

async fn triggers(store: Client) -> Result<(), Error> {
    let rule =
        NewTrigger { subjects: "van:".into(), fences: "site:".into(), ..NewTrigger::default() };
    let put: Call<'static, Trigger> = store.put_trigger("name", rule);
    let _: Trigger = put.await?;
    let delete: Call<'static, bool> = store.delete_trigger("name");
    let _: bool = delete.await?;
    let mut events: Events = store.events("name").page_size(1_usize).lease(TIME);
    let _: TriggerEvent = events.next().await?;
    let () = events.acknowledge().await?;
    Ok(())
}

const _: () = {
    const fn is_shared<T: Debug + Send + Sync>() {}
    is_shared::<Events>();
    is_shared::<Intersects>();
};

fn fields(object: Object, entry: Entry, event: Event) {
    let _: [Option<Bytes>; 3] = [object.detail, entry.detail, event.detail];
    let _: Option<serde_json::Value> = entry.sort_key;
}
