//! Listings and spatial queries, page by page.

use std::time::Duration;

use futures::{
    StreamExt as _, TryStreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use http::Method;

use crate::{
    Area, Call, Client, Entry, Error, Mode, Position, Target,
    clock::{FOREVER, is_live_version, time_of_version},
    router::Subject,
    transport::{Failure, Refusal, Request, Response},
    wire::{HitPage, ObjectItem, ObjectPage},
};

const PAGE_SIZE_DEFAULT: usize = 100;

/// The items of a page, and the cursor of the next.
pub(crate) type Page<T> = (Vec<T>, Option<String>);

/// A query of the kind `K`. Awaiting it collects all results; `stream()` yields them page by page.
#[derive(Debug, Clone)]
#[must_use = "a query does nothing until it is awaited or streamed"]
pub struct Query<K> {
    kind: K,
    request: Result<Request, Error>,
    prefix: Option<String>,
    filter: Option<String>,
    order: Option<String>,
    limit: usize,
    page_size: usize,
    values: bool,
    target: Target,
}

/// The kind of [`Client::list`].
#[derive(Debug, Clone)]
pub struct List;

/// The kind of [`Client::nearby`].
#[derive(Debug, Clone)]
pub struct Nearby {
    radius: Option<f64>,
}

/// The kind of [`Client::within`].
#[derive(Debug, Clone)]
pub struct Within;

/// The kind of [`Client::intersects`].
#[derive(Debug, Clone)]
pub struct Intersects;

impl Client {
    /// Lists the whole network's objects whose ids begin with `prefix`, by id, without values.
    pub fn list(&self, prefix: impl Into<String>) -> Query<List> {
        let request = Request::new(Method::GET, "/nomad/v1/objects?scope=network");
        Query::new(self, List, Ok(request)).prefix(prefix)
    }

    /// Finds the objects near a point, nearest first.
    pub fn nearby(&self, point: impl Into<Position>) -> Query<Nearby> {
        let point @ Position { x, y, .. } = point.into();
        let origin = [("x", Some(format!("{x:?}"))), ("y", Some(format!("{y:?}")))];
        self.nearby_query(origin, Some(point))
    }

    /// Finds the objects near another one, nearest first, without that one.
    pub fn nearby_object(&self, id: impl Into<String>) -> Query<Nearby> {
        self.nearby_query([("around", Some(id.into()))], None)
    }

    fn nearby_query<const N: usize>(
        &self,
        origin: [(&str, Option<String>); N],
        point: Option<Position>,
    ) -> Query<Nearby> {
        let request = Request::new(Method::GET, "/nomad/v1/nearby?partial=refuse").query(origin);
        Query::new(self, Nearby { radius: None }, Ok(request.about(point.map(Subject::Point))))
    }

    /// Finds the objects in an area, by id.
    pub fn within(&self, area: Area) -> Query<Within> {
        Query::new(self, Within, area_request("within", area))
    }

    /// Finds the shapes that meet an area, by id. For those that contain a point, give a circle with the radius 0.
    ///
    /// A shape is an object with the content type `application/geo+json` and a valid geometry.
    pub fn intersects(&self, area: Area) -> Query<Intersects> {
        Query::new(self, Intersects, area_request("intersects", area))
    }

    /// Counts the objects in an area whose ids begin with `prefix`. With a filter, use [`Query::count`].
    pub fn count(&self, area: Area, prefix: impl Into<String>) -> Call<'static, u64> {
        let query = self.within(area).prefix(prefix);
        Call::new(self, move |target| Query { target, ..query }.total(counted_hits))
    }
}

fn area_request(path: &str, area: Area) -> Result<Request, Error> {
    let request = Request::new(Method::POST, format!("/nomad/v1/{path}?partial=refuse"));
    Ok(request.about(area.point().map(Subject::Point)).json(&area.for_query()?))
}

/// Yields the items of all pages, and requests a page whenever the last one is used up.
pub(crate) fn paged_items<T: Send + 'static>(
    request: Result<Request, Error>,
    target: Target,
    decode: impl Fn(Response) -> Result<Page<T>, Failure> + Copy + Send + Sync + 'static,
) -> BoxStream<'static, Result<T, Error>> {
    // The state is `None` after the last page.
    let pages = stream::try_unfold(Some(None), move |cursor: Option<Option<String>>| {
        let (request, target) = (request.clone(), target.clone());
        async move {
            let Some(cursor) = cursor else { return Ok::<_, Error>(None) };
            let request = request?.query([("cursor", cursor)]);
            let (items, next) = target.client.read(request, target.deadline(), decode).await?;
            Ok(Some((stream::iter(items).map(Ok), next.map(Some))))
        }
    });
    pages.try_flatten().boxed()
}

/// The error for an order that has not covered all objects. Repeating it would not help.
fn incomplete_order() -> Failure {
    let detail = "the node ran out of time before it had examined all objects for order_by; narrow the prefix or the area";
    Refusal::of_code("INVALID_ARGUMENT".to_owned(), detail.to_owned()).into()
}

/// Decodes a page, which must not lack a group.
fn complete_page(response: &Response) -> Result<HitPage, Failure> {
    let page: HitPage = response.json()?;
    page.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    // A count that has run out of time is incomplete too, but has a cursor.
    let is_continued = page.count.is_some() && page.next.is_some();
    if page.complete || (is_continued && page.groups.iter().all(|it| it.state == "answered")) {
        return Ok(page);
    }
    if page.items.iter().any(|it| it.sort_key.is_some()) {
        return Err(incomplete_order());
    }
    let detail = "not all groups have responded to the query".to_owned();
    Err(Refusal::of_code("UNAVAILABLE".to_owned(), detail).into())
}

/// A page of a count.
#[derive(serde::Deserialize)]
struct Counted {
    count: u64,
    next: Option<String>,
}

fn counted_hits(response: Response) -> Result<Counted, Failure> {
    let HitPage { count, next, .. } = complete_page(&response)?;
    Ok(Counted { count: count.ok_or_else(|| Failure::unexpected("it has no count"))?, next })
}

impl<K> Query<K> {
    fn new(client: &Client, kind: K, request: Result<Request, Error>) -> Self {
        let (limit, page_size, target) = (usize::MAX, PAGE_SIZE_DEFAULT, Target::new(client));
        Self {
            kind,
            request,
            prefix: None,
            filter: None,
            order: None,
            limit,
            page_size,
            values: false,
            target,
        }
    }

    /// Only the objects whose ids begin with this.
    pub fn prefix(self, prefix: impl Into<String>) -> Self {
        Self { prefix: Some(prefix.into()).filter(|prefix| !prefix.is_empty()), ..self }
    }

    /// Only the objects whose JSON value meets a condition, such as `state = 'free' AND load.kg > 100`. See
    /// [`bind`](crate::bind).
    pub fn matching(self, filter: impl Into<String>) -> Self {
        Self { filter: Some(filter.into()), ..self }
    }

    /// Only the first objects by a field of their JSON value: `score`, or `score DESC`. Their number is the
    /// [`limit`](Self::limit), or else the page size. The nodes examine all objects of the prefix or area.
    pub fn order_by(self, member: impl Into<String>) -> Self {
        Self { order: Some(member.into()), ..self }
    }

    /// Ends the query after this many results.
    pub fn limit(self, limit: usize) -> Self {
        Self { limit, ..self }
    }

    /// The number of results per request; 100 by default.
    pub fn page_size(self, page_size: usize) -> Self {
        Self { page_size, ..self }
    }

    /// Overrides the client's deadline, for each page.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.target.timeout = timeout;
        self
    }

    fn pages<T: Send + 'static>(
        self,
        decode: impl Fn(Response) -> Result<Page<T>, Failure> + Copy + Send + Sync + 'static,
    ) -> BoxStream<'static, Result<T, Error>> {
        let Self { request, prefix, filter, order, limit, page_size, target, .. } = self;
        let size = if order.is_some() && limit < usize::MAX { limit } else { page_size.min(limit) };
        let parameters = [
            ("prefix", prefix),
            ("where", filter),
            ("orderBy", order),
            ("limit", Some(size.to_string())),
        ];
        paged_items(request.map(|it| it.query(parameters)), target, decode).take(limit).boxed()
    }

    async fn total(self, decode: fn(Response) -> Result<Counted, Failure>) -> Result<u64, Error> {
        let Self { request, prefix, filter, target, .. } = self;
        let request = target.mode(false).add_to(request?);
        let request = request.query([
            ("count", Some("true".to_owned())),
            ("prefix", prefix),
            ("where", filter),
        ]);
        let (deadline, mut total, mut cursor) = (target.deadline(), 0, None);
        loop {
            let request = request.clone().query([("cursor", cursor)]);
            let Counted { count, next } = target.client.read(request, deadline, decode).await?;
            (total, cursor) = (total + count, next);
            if cursor.is_none() {
                return Ok(total);
            }
        }
    }

    fn height(mut self, name: &str, z: f64) -> Self {
        self.request = self.request.map(|request| request.query([(name, Some(format!("{z:?}")))]));
        self
    }

    fn age(mut self, age: Duration) -> Self {
        let text = format!("{}ms", age.min(FOREVER).as_millis());
        self.request = self.request.map(|request| request.query([("maxAge", Some(text))]));
        self
    }

    fn hits(mut self, radius: Option<f64>) -> BoxStream<'static, Result<Entry, Error>> {
        let (mode, values) = (self.target.mode(false), self.values);
        let radius = radius.map(|radius| format!("{radius:?}"));
        let parameters = [("radius", radius), ("value", values.then(|| "true".to_owned()))];
        self.request = self.request.map(|request| mode.add_to(request).query(parameters));
        self.pages(move |response| {
            let HitPage { items, next, .. } = complete_page(&response)?;
            let hits = items.into_iter().map(|hit| Entry {
                id: hit.id,
                version: hit.version,
                position: Some(hit.position.into()),
                position_time: time_of_version(&hit.position_version),
                position_live: is_live_version(&hit.position_version),
                value: values.then(|| hit.value.unwrap_or_default().0),
                distance: hit.distance,
                detail: None,
                sort_key: hit.sort_key,
            });
            Ok((hits.collect(), next))
        })
    }
}

impl Query<List> {
    /// Leaves out the segments in which history is stored.
    pub fn no_history(mut self, no_history: bool) -> Self {
        let parameter = ("noHistory", no_history.then(|| "true".to_owned()));
        self.request = self.request.map(|request| request.query([parameter]));
        self
    }

    /// Returns the number of objects, whatever the limit.
    pub async fn count(self) -> Result<u64, Error> {
        self.total(|response| response.json()).await
    }

    /// Yields the objects, and requests a page whenever the last one is used up.
    pub fn stream(self) -> BoxStream<'static, Result<ObjectItem, Error>> {
        self.pages(|response| match response.json()? {
            ObjectPage { complete: Some(false), .. } => Err(incomplete_order()),
            ObjectPage { items, next, .. } => Ok((items, next)),
        })
    }
}

impl Query<Nearby> {
    /// Only the objects at this height or above.
    pub fn min_z(self, z: f64) -> Self {
        self.height("minZ", z)
    }

    /// Only the objects at this height or below.
    pub fn max_z(self, z: f64) -> Self {
        self.height("maxZ", z)
    }

    /// Only the objects whose position is at most this old.
    pub fn max_age(self, age: Duration) -> Self {
        self.age(age)
    }

    /// Only the objects within this distance. On Earth, in metres.
    pub fn radius(self, radius: f64) -> Self {
        Self { kind: Nearby { radius: Some(radius) }, ..self }
    }

    /// Yields the hits, and requests a page whenever the last one is used up.
    pub fn stream(self) -> BoxStream<'static, Result<Entry, Error>> {
        let radius = self.kind.radius;
        self.hits(radius)
    }
}

impl Query<Within> {
    /// Only the objects at this height or above.
    pub fn min_z(self, z: f64) -> Self {
        self.height("minZ", z)
    }

    /// Only the objects at this height or below.
    pub fn max_z(self, z: f64) -> Self {
        self.height("maxZ", z)
    }

    /// Only the objects whose position is at most this old.
    pub fn max_age(self, age: Duration) -> Self {
        self.age(age)
    }

    /// Yields the hits, and requests a page whenever the last one is used up.
    pub fn stream(self) -> BoxStream<'static, Result<Entry, Error>> {
        self.hits(None)
    }

    /// Returns the number of hits, whatever the limit.
    pub async fn count(self) -> Result<u64, Error> {
        self.total(counted_hits).await
    }
}

impl Query<Intersects> {
    /// Yields the hits, and requests a page whenever the last one is used up.
    pub fn stream(self) -> BoxStream<'static, Result<Entry, Error>> {
        self.hits(None).map_ok(|shape| Entry { position_time: None, ..shape }).boxed()
    }

    /// Returns the number of hits, whatever the limit.
    pub async fn count(self) -> Result<u64, Error> {
        self.total(counted_hits).await
    }
}

macro_rules! spatial_options {
    ($($kind:ty),+) => {$(
        impl Query<$kind> {
            /// Whether the hits include the values.
            pub fn values(self, values: bool) -> Self {
                Self { values, ..self }
            }

            /// Overrides the client's mode.
            pub fn mode(mut self, mode: Mode) -> Self {
                self.target.mode = Some(mode);
                self
            }
        }
    )+};
}

spatial_options!(Nearby, Within, Intersects);

macro_rules! collect_when_awaited {
    ($($kind:ty => $item:ty),+) => {$(
        impl IntoFuture for Query<$kind> {
            type Output = Result<Vec<$item>, Error>;
            type IntoFuture = BoxFuture<'static, Self::Output>;

            fn into_future(self) -> Self::IntoFuture {
                Box::pin(self.stream().try_collect())
            }
        }
    )+};
}

collect_when_awaited!(List => ObjectItem, Nearby => Entry, Within => Entry, Intersects => Entry);
