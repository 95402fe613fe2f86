//! A client for nomad, the geo-spatial peer-to-peer object store. It runs on tokio.
//!
//! ```no_run
//! use nomad_client::{Area, Client, Error, op};
//! use serde_json::json;
//!
//! # async fn play() -> Result<(), Error> {
//! let store = Client::new("localhost:8080")?;
//! store.put("player:ada", json!({ "hp": 10 })).position((2.0, 3.0)).await?;
//! for hit in store.nearby((2.0, 2.0)).radius(1.5).await? {
//!     println!("{} is at {:?}", hit.id, hit.position);
//! }
//!
//! let pay = op::increment("gold:ada", -30).min(0);
//! let take = op::put("sword:7", "ada").must_not_exist();
//! match store.transaction([pay.into(), take.into()]).await {
//!     Ok(_) => println!("bought"),
//!     Err(Error::OutcomeUnknown(_)) => println!("read sword:7 to find out"),
//!     Err(not_done) => println!("nothing has changed: {not_done}"),
//! }
//!
//! let around = store.view(Area::around("player:ada", 5.0)).await?;
//! println!("{} neighbours", around.entries()?.len());
//! # Ok(())
//! # }
//! ```
//!
//! A [`Client`] finds the other nodes from one address, and fails over between them. A method
//! returns a builder, which does nothing until it is awaited.
//!
//! Each write has an idempotency key, and is resent only where the nodes can recognize the repeat.
//! Every [`Error`] but [`Error::OutcomeUnknown`] means that nothing has changed. A write whose
//! future is dropped may or may not take effect.

mod area;
mod attempts;
mod base64_bytes;
mod batch;
mod builder;
mod call;
mod client;
mod clock;
mod error;
mod event;
mod filter;
mod forget;
mod heartbeat;
mod history;
mod history_search;
mod history_totals;
mod hold;
mod hub;
mod move_queue;
mod moves;
mod near;
mod network;
mod nodes;
mod object;
mod objects;
pub mod op;
#[doc(hidden)]
pub mod operator;
mod pipeline;
mod pipelined;
mod positions;
mod query;
mod router;
mod session;
mod socket;
mod token;
pub mod transport;
mod triggers;
mod view;
mod watch;
pub mod wire;

pub use self::{
    area::Area,
    batch::OperationResult,
    builder::ClientBuilder,
    call::{Call, Mode, Target},
    client::Client,
    error::{Error, ErrorDetail},
    event::{Event, EventKind},
    filter::bind,
    forget::Forget,
    heartbeat::Heartbeat,
    history::{HistoryRule, PartialTrack, Sample},
    history_search::{HistorySearch, Subjects, Trip, Visit},
    history_totals::{FieldSummary, TripTotal, VisitTotal},
    hold::Hold,
    moves::{Move, MoveResult},
    near::Anchor,
    object::{Entry, Object, Position, Value},
    positions::{Positions, RefusedMove},
    query::{Intersects, List, Nearby, Query, Within},
    triggers::{EventWithFields, Events, TriggerOptions},
    view::View,
    watch::{Selector, Watch, WatchBuilder},
};
