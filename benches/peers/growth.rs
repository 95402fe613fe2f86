//! The row `growth`: a standalone node with many objects against one with a tenth of them.

use std::{path::Path, time::Duration};

use anyhow::{Result, bail};
use serde::Serialize;

use super::{
    load::{Client as _, Kind, Plan, Request, drive, fill, key},
    nodes::NodeClient,
    now, retry_until_ok,
};
use crate::support::{
    resident::resident,
    server::{self, Server},
    stats::{Spread, pass_label, table},
};

pub const NAME: &str = "growth";
const SIZE_BYTES: usize = 100;
const FILLERS: usize = 256;
const CLIENTS: usize = 16;

/// One quantity at both sizes.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Growth {
    quantity: &'static str,
    small: f64,
    large: f64,
    ratio_max: f64,
}

/// A node that was filled, killed and started again.
struct FilledNode {
    server: Server,
    keys: u64,
    restart_seconds: f64,
    /// The p99 latencies of the current kind of request.
    p99_us: Vec<f64>,
}

async fn clients(server: &Server, count: usize) -> Result<Vec<NodeClient>> {
    NodeClient::connect([server.storage()?].into_iter(), count, None).await
}

impl FilledNode {
    async fn start(dir: &Path, keys: u64) -> Result<Self> {
        let server = Server::start_with_fixed_cache(server::Kind::Node, dir)?;
        fill(clients(&server, FILLERS).await?, SIZE_BYTES, keys).await?;
        let begin = now();
        let server = server.restart()?;
        for mut client in clients(&server, 1).await? {
            let update = Request::new(Kind::Update, key(SIZE_BYTES, 0), vec![0; SIZE_BYTES].into());
            retry_until_ok("a write after the restart", async || client.call(update.clone()).await)
                .await?;
        }
        Ok(Self {
            server,
            keys,
            restart_seconds: begin.elapsed().as_secs_f64(),
            p99_us: Vec::new(),
        })
    }

    async fn load(&mut self, kind: Kind, duration: Duration, run: u64) -> Result<()> {
        let plan = Plan {
            kind,
            size_bytes: SIZE_BYTES,
            keys: self.keys,
            duration,
            warmup: duration / 5,
            run,
        };
        let (done, _) = drive(clients(&self.server, CLIENTS).await?, &plan).await?;
        if let Some(error) = done.first_error {
            bail!("with {} objects: {error}", self.keys);
        }
        self.p99_us.push(done.p99_us);
        Ok(())
    }
}

pub async fn measure(
    dir: &Path,
    objects: u64,
    rounds: u32,
    duration: Duration,
) -> Result<Vec<Growth>> {
    let mut nodes = [
        FilledNode::start(dir, objects.div_ceil(10)).await?,
        FilledNode::start(dir, objects).await?,
    ];
    let row = |quantity, [small, large]: [f64; 2], ratio_max| Growth {
        quantity,
        small,
        large,
        ratio_max,
    };
    let mut rows = vec![row("restart, s", nodes.each_ref().map(|node| node.restart_seconds), 10.0)];
    for (quantity, kind) in [("p99 of gets, µs", Kind::Get), ("p99 of updates, µs", Kind::Update)]
    {
        for round in 0..rounds {
            for node in &mut nodes {
                node.load(kind, duration, round.into()).await?;
            }
        }
        rows.push(row(
            quantity,
            nodes.each_mut().map(|it| Spread::of(it.p99_us.drain(..)).median),
            2.0,
        ));
    }
    let [small, large] = nodes.each_ref().map(|node| resident(node.server.pid()));
    rows.push(row("resident, MiB", [small?.total, large?.total], 10.0));
    Ok(rows)
}

pub fn render(rows: &[Growth]) -> String {
    let mut cells =
        vec![["", "a tenth", "all objects", "ratio", "at most", ""].map(str::to_owned).to_vec()];
    for &Growth { quantity, small, large, ratio_max } in rows {
        let numbers = [small, large, large / small, ratio_max].map(|it| format!("{it:.2}"));
        let label = pass_label(large / small <= ratio_max).to_owned();
        cells.push([quantity.to_owned()].into_iter().chain(numbers).chain([label]).collect());
    }
    format!("\ngrowth of a standalone node\n\n{}", table(&cells))
}
