//! Parses geofences, which are objects whose value is a GeoJSON shape, and caches the large ones.

use std::sync::Arc;

use hashlink::LruCache;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use crate::ServiceError;
use nomad_core::{
    model::object::{Object, ObjectId, Version},
    world::{Area, AreaError, Geometry},
};

/// A value up to this size is parsed at each use. It has at most a few hundred vertices.
const INLINE_BYTES_MAX: usize = 4 << 10;
/// The number of larger shapes that a node retains. The largest takes about 10 MB.
const CACHED_MAX: usize = 16;

type Parsed = Arc<OnceCell<Result<Area, AreaError>>>;

/// The large shapes that were used last.
pub(crate) struct GeofenceCache(Mutex<LruCache<(ObjectId, Version), Parsed>>);

impl Default for GeofenceCache {
    fn default() -> Self {
        Self(Mutex::new(LruCache::new(CACHED_MAX)))
    }
}

impl GeofenceCache {
    /// Returns the area in the value of the object `id`.
    pub async fn area(
        &self,
        geometry: Geometry,
        id: &ObjectId,
        object: Option<Object>,
    ) -> Result<Area, ServiceError> {
        let failed = |reason| ServiceError::Geofence { id: id.clone(), reason };
        let Object { value, version, .. } = object.ok_or_else(|| failed(None))?;
        let is_small = value.len() <= INLINE_BYTES_MAX;
        let parse = move || Area::from_geojson(geometry, &value);
        if is_small {
            return parse().map_err(|error| failed(Some(Box::new(error))));
        }
        let parsed = {
            let (mut cache, key) = (self.0.lock(), (id.clone(), version));
            let parsed = cache.get(&key).cloned().unwrap_or_default();
            cache.insert(key, Arc::clone(&parsed));
            parsed
        };
        let area = parsed.get_or_init(|| async {
            let parsed = nomad_ports::spawn_blocking(parse).await;
            parsed.unwrap_or_else(|error| Err(AreaError::GeoJson(error.to_string())))
        });
        area.await.clone().map_err(|error| failed(Some(Box::new(error))))
    }
}
