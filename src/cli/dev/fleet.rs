//! The demo's sites on Earth, and the trigger that reports the visits of its vehicles.

use std::f64::consts::TAU;

use serde_json::json;

use super::{node::DevNode, region::Region};
use nomad_client::{Client, Error, wire::NewTrigger};

pub(super) const TRIGGER: &str = "visits";
pub(super) const VEHICLES: usize = 20;
pub(super) const SITES: usize = 12;
/// As a fraction of the region's size.
const SITE_RADIUS: f64 = 0.03;
const SITE_CORNERS: u32 = 6;

/// Returns a site's centre, as fractions of the region's size. The sites form a grid.
pub(super) fn site_centre(site: usize) -> (f64, f64) {
    let (column, row) = ((site % 4) as f64, (site % SITES / 4) as f64);
    (0.14 + 0.22 * column + 0.03 * row, 0.15 + 0.33 * row + 0.02 * column)
}

/// Creates or replaces the sites and the trigger.
pub(super) async fn create(dev: &DevNode, region: Region) -> Result<(), Error> {
    let client = Client::new(dev.node.addresses().rest.to_string())?;
    for site in 0..SITES {
        let (x, y) = site_centre(site);
        let corner = |number: u32| {
            let (sin, cos) =
                (TAU * f64::from(number % SITE_CORNERS) / f64::from(SITE_CORNERS)).sin_cos();
            let at = region.at(x + SITE_RADIUS * cos, y + SITE_RADIUS * sin);
            [at.x, at.y]
        };
        let shape = json!({ "type": "Polygon", "coordinates": [Vec::from_iter((0..=SITE_CORNERS).map(corner))] });
        client.put(format!("site:{site}"), shape).content_type("application/geo+json").await?;
    }
    let trigger =
        NewTrigger { subjects: "vehicle:".into(), fences: "site:".into(), ..NewTrigger::default() };
    client.put_trigger(TRIGGER, trigger).await.map(drop)
}
