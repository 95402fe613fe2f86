//! The limits of one object: its id, value, content type and the detail of its position.

use bytes::Bytes;
use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};
use serde_json::json;

use super::{
    CELLS, ID_BYTES_MAX, assert_refused, padded, safe_get, send, transfer, wait_for_empty_outboxes,
};
use crate::{
    network::fixture::Network,
    support::{
        http::{Call, Http, HttpResponse},
        json::base64,
        objects::resource_path,
    },
};

const VALUE_BYTES_MAX: usize = 4 << 20;
const CONTENT_TYPE_BYTES_MAX: usize = 255;
const DETAIL_BYTES_MAX: usize = 64;

/// An object that is at all limits at once, which makes the largest records and messages.
#[derive(Clone)]
pub struct Largest {
    id: String,
    value: Bytes,
    content_type: String,
    detail: Vec<u8>,
    rng: SmallRng,
}

impl Largest {
    fn new(id: String, seed: u64) -> Self {
        assert_eq!(id.len(), ID_BYTES_MAX);
        let (content_type, detail) = (String::new(), vec![0; DETAIL_BYTES_MAX]);
        Self { id, value: Bytes::new(), content_type, detail, rng: SmallRng::seed_from_u64(seed) }
    }

    /// The value is random, so that no compression shrinks it.
    fn change_content(&mut self) {
        let mut value = vec![0; VALUE_BYTES_MAX];
        self.rng.fill_bytes(&mut value);
        self.value = value.into();
        self.content_type = padded(&format!("a/{}", self.rng.next_u32()), CONTENT_TYPE_BYTES_MAX);
    }

    async fn create(&mut self, http: &Http, mode: &str) {
        self.change_content();
        self.rng.fill_bytes(&mut self.detail);
        self.send_put(http, mode).await.expect(201);
    }

    /// Puts another value in mode `fast`. A position would make the write safe.
    pub async fn write_fast(&mut self, http: &Http) {
        self.change_content();
        let path = resource_path(&self.id);
        let response = send(|| self.put(http, &path, "fast")).await;
        assert!([201, 204].contains(&response.status), "{}", response.text());
    }

    fn put<'a>(&self, http: &'a Http, path: &str, mode: &str) -> Call<'a> {
        http.call("PUT", path)
            .header("nomad-mode", mode)
            .header("content-type", &self.content_type)
            .body(self.value.clone())
    }

    async fn change_detail(&mut self, http: &Http, mode: &str) {
        self.rng.fill_bytes(&mut self.detail);
        self.send_move(http, mode).await.expect(204);
    }

    async fn send_put(&self, http: &Http, mode: &str) -> HttpResponse {
        let ((x, y), path) = (CELLS[0], resource_path(&self.id));
        send(|| {
            self.put(http, &path, mode)
                .header("nomad-position", format!("{x},{y}"))
                .header("nomad-position-detail", base64(&self.detail))
        })
        .await
    }

    async fn send_move(&self, http: &Http, mode: &str) -> HttpResponse {
        let ((x, y), path) = (CELLS[0], format!("{}/position", resource_path(&self.id)));
        let body = json!({ "x": x, "y": y, "detail": base64(&self.detail) });
        send(|| http.call("PUT", &path).header("nomad-mode", mode).json(&body)).await
    }

    /// Transfers it, and then moves it from the group that it has left.
    pub async fn transfer(&mut self, network: &Network, group: usize) {
        transfer(network, &self.id, group).await;
        self.assert_served(network, group).await;
        for mode in ["fast", "safe"] {
            self.change_detail(&network.http(1 - group), mode).await;
            wait_for_empty_outboxes(&network.cluster).await;
            self.assert_served(network, group).await;
        }
    }

    /// Asserts that both groups return it whole, from the group `home`.
    pub async fn assert_served(&self, network: &Network, home: usize) {
        for http in [network.http(0), network.http(1)] {
            let read = safe_get(&http, &resource_path(&self.id)).await.expect(200);
            assert!(read.body == self.value, "another value, of {} bytes", read.body.len());
            assert_eq!(read.header("content-type"), self.content_type);
            assert_eq!(read.header("nomad-position-detail"), base64(&self.detail));
            assert_eq!(read.header("nomad-home"), network.name(home));
        }
    }
}

/// Creates an object in each mode, in group 0 through group 1.
pub async fn create(network: &Network) -> Vec<Largest> {
    // The limit counts bytes, and the second id is also the longest in a URL.
    let ids = [padded("object:", ID_BYTES_MAX), "é".repeat(ID_BYTES_MAX / 2)];
    let mut created = Vec::new();
    for ((id, mode), seed) in ids.into_iter().zip(["safe", "fast"]).zip(0..) {
        let mut object = Largest::new(id, seed);
        object.create(&network.http(1), mode).await;
        wait_for_empty_outboxes(&network.cluster).await;
        object.assert_served(network, 0).await;
        created.push(object);
    }
    created
}

/// Exceeds each limit of an existing object by one byte, in each mode.
pub async fn assert_excess_is_refused(http: &Http, object: &Largest) {
    let small = Largest { value: Bytes::new(), ..object.clone() };
    let id = Largest { id: format!("{}x", object.id), ..small.clone() };
    let wide_id = Largest { id: "é".repeat(ID_BYTES_MAX / 2) + "x", ..small.clone() };
    let content_type =
        Largest { content_type: format!("{}x", object.content_type), ..small.clone() };
    let detail = Largest { detail: vec![0; DETAIL_BYTES_MAX + 1], ..small };
    let puts = [
        (&id, ID_BYTES_MAX),
        (&wide_id, ID_BYTES_MAX),
        (&content_type, CONTENT_TYPE_BYTES_MAX),
        (&detail, DETAIL_BYTES_MAX),
    ];
    // A JSON body may be longer than this one, so the value's own limit refuses it.
    let value = json!({ "id": object.id, "value": base64(vec![0; VALUE_BYTES_MAX + 1]) });
    for mode in ["safe", "fast"] {
        for (excess, limit) in puts {
            assert_refused(&excess.send_put(http, mode).await, 400, limit);
        }
        let update = || http.call("PUT", "/nomad/storage/update").header("nomad-mode", mode);
        assert_refused(&send(|| update().json(&value)).await, 413, VALUE_BYTES_MAX);
    }
    for mode in ["safe", "fast", "live"] {
        assert_refused(&id.send_move(http, mode).await, 400, ID_BYTES_MAX);
        assert_refused(&detail.send_move(http, mode).await, 400, DETAIL_BYTES_MAX);
    }
}
