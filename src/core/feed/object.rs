//! The state of an object in a feed and in a watch.

use std::{
    any::Any,
    fmt,
    panic::{RefUnwindSafe, UnwindSafe},
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::model::{
    hlc,
    object::{Object, ObjectId, Version, optional_bytes},
    position::Spot,
    time::{Expiry, UnixMs},
};

/// The largest value that an event includes. A client reads larger ones itself.
pub const WATCH_VALUE_BYTES_MAX: usize = 16 << 10;

/// The state of an object, as a watch reports it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WatchedObject {
    /// The object's id.
    pub id: ObjectId,
    /// The version of the value.
    pub version: Version,
    /// The object's position, if it has one.
    pub spot: Option<Spot>,
    /// The version of the last move; the default if the object never had a position.
    pub position_version: Version,
    /// The value, if the watch asks for values and it has at most 16 KiB. A move may omit it.
    #[serde(with = "optional_bytes")]
    pub value: Option<Bytes>,
    /// The size of the value.
    pub size_bytes: u64,
    /// The media type of the value, if the client supplied one.
    pub content_type: Option<Arc<str>>,
    /// The time at which the object expires.
    pub expires_at: Option<Expiry>,
    #[serde(skip)]
    pub(crate) encodings: Encodings,
}

/// What an API has encoded of a state, for all its viewers. It is no part of the state: a clone starts without it.
#[derive(Default)]
pub(crate) struct Encodings(OnceLock<Box<dyn Any + Send + Sync + UnwindSafe + RefUnwindSafe>>);

impl Clone for Encodings {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PartialEq for Encodings {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl fmt::Debug for Encodings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

impl WatchedObject {
    /// Returns when the position was recorded, or else when a node took it; `None` without a position.
    pub fn position_time(&self) -> Option<UnixMs> {
        self.spot.as_ref().map(|_| hlc::to_wall(self.position_version))
    }

    pub(crate) fn of(object: Object, with_value: bool) -> Self {
        let Object { id, value, version, content_type, expires_at, position, .. } = object;
        let (spot, position_version) = position.map(|it| (it.spot, it.version)).unwrap_or_default();
        let size_bytes = value.len() as u64;
        let value = (with_value && value.len() <= WATCH_VALUE_BYTES_MAX).then_some(value);
        Self {
            id,
            version,
            spot,
            position_version,
            value,
            size_bytes,
            content_type,
            expires_at,
            encodings: Encodings::default(),
        }
    }

    /// Returns the cache of this state's encodings; `None` if it has another type.
    #[doc(hidden)]
    pub fn encodings<T: Any + Default + Send + Sync + UnwindSafe + RefUnwindSafe>(
        &self,
    ) -> Option<&T> {
        let cache: &dyn Any = &**self.encodings.0.get_or_init(|| Box::<T>::default());
        cache.downcast_ref()
    }

    /// Like [`Arc::make_mut`], but also drops the encodings.
    pub(crate) fn make_mut(object: &mut Arc<Self>) -> &mut Self {
        let object = Arc::make_mut(object);
        object.encodings = Encodings::default();
        object
    }

    pub(crate) fn without_value(object: &Arc<Self>) -> Arc<Self> {
        match object.value {
            None => Arc::clone(object),
            Some(_) => Arc::new(Self { value: None, ..Self::clone(object) }),
        }
    }

    /// Returns whether the value is absent although an event could include it.
    pub(crate) fn lacks_value(&self) -> bool {
        self.value.is_none() && self.size_bytes <= WATCH_VALUE_BYTES_MAX as u64
    }

    pub(crate) fn versions(&self) -> (Version, Version) {
        (self.version, self.position_version)
    }
}
