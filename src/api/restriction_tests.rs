//! Listings and queries with random grants, against the unrestricted results filtered afterwards.

use std::sync::Arc;

use bytes::Bytes;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use crate::test_backend::TestNode;
use nomad_core::{
    access::{Access, Grant},
    group::StorageMode,
    model::{
        change::{Condition, Content},
        object::ObjectId,
        position::Spot,
    },
    spatial::SpatialQuery,
    world::{Area, Circle, Position, Shape},
    write::Write,
};
use nomad_service::{Frontend, ListingScope, ServiceCall, ServiceError};

fn word(rng: &mut SmallRng, min: usize) -> String {
    (0..rng.random_range(min..4)).map(|_| char::from(b'a' + rng.random_range(0..3))).collect()
}

fn position(rng: &mut SmallRng) -> Position {
    // Whole numbers, so that distances tie.
    Position { x: f64::from(rng.random_range(0..10_u8)), y: f64::from(rng.random_range(0..10_u8)) }
}

fn call(node: &TestNode, access: Option<&Arc<Access>>) -> ServiceCall {
    let mut call =
        ServiceCall::begin(&node.backend.service, Frontend::Embedded, "test", None, None);
    access.into_iter().for_each(|access| call.set_access(Arc::clone(access)));
    call
}

/// Returns all pages of a listing, and checks their sizes and cursors.
async fn list(
    mut call: ServiceCall,
    prefix: &str,
    limit: usize,
) -> Result<Vec<ObjectId>, ServiceError> {
    let (mut ids, mut after) = (Vec::new(), None::<ObjectId>);
    loop {
        let cursor = after.as_ref().map(ObjectId::as_str);
        let page = call.list(&ListingScope::Network, prefix, cursor, limit).await?;
        assert!(page.items.len() == limit || page.items.len() < limit && page.next.is_none());
        ids.extend(page.items.into_iter().map(|item| item.id));
        let Some(next) = page.next else { return Ok(ids) };
        assert_eq!(Some(&next), ids.last());
        after = Some(next);
    }
}

/// Returns all pages of a query, and checks their sizes and cursors.
async fn find(
    mut call: ServiceCall,
    mut query: SpatialQuery,
) -> Result<Vec<(ObjectId, Position)>, ServiceError> {
    let mut hits = Vec::new();
    loop {
        let page = call.search().find(query.clone(), None, None).await?;
        let len = page.items.len();
        assert!(len == query.limit || len < query.limit && page.next.is_none());
        hits.extend(page.items.into_iter().map(|(_, hit)| (hit.id, hit.at)));
        let Some(next) = page.next else { return Ok(hits) };
        assert_eq!(Some(&next.id), hits.last().map(|(id, _)| id));
        query.after = Some(next);
    }
}

#[tokio::test]
async fn restricted_pages_are_full_and_hold_exactly_the_readable_objects() {
    let node = TestNode::start().await;
    let rng = &mut SmallRng::seed_from_u64(34);
    for _ in 0..60 {
        let (id, spot) = (word(rng, 1).parse().unwrap(), Some(Spot::of(position(rng))));
        let value = Bytes::new();
        let content = Content { spot, ..Content::of(value) };
        let put = Write::put(content, Condition::Any);
        let mut call = call(&node, None);
        call.execute(&id, put.into(), Some(StorageMode::Safe.into())).await.written().unwrap();
    }
    let all = find(call(&node, None), SpatialQuery::near(position(rng), 1_000)).await.unwrap();
    let mut found = 0;
    for _ in 0..300 {
        let mut grants: Vec<_> = (0..rng.random_range(1..5))
            .map(|_| format!("read:{}{}", word(rng, 1), if rng.random() { "*" } else { "" }))
            .collect();
        let bound = rng.random_bool(0.4).then(|| (word(rng, 1), rng.random_range(1..8)));
        grants.extend(bound.iter().map(|(centre, radius)| format!("within:{radius}:{centre}")));
        let parsed: Vec<Grant> = grants.iter().map(|grant| grant.parse().unwrap()).collect();
        let access = Arc::new(Access::new("1", &parsed).unwrap());
        let is_in_bound = |at: Position| {
            bound.as_ref().is_none_or(|(centre, radius)| {
                let centre = all.iter().find(|(id, _)| id.as_str() == centre);
                centre.is_some_and(|it| it.1.distance_squared(at) <= f64::from(radius * radius))
            })
        };
        let (prefix, limit) =
            (word(rng, 0).chars().take(1).collect::<String>(), rng.random_range(1..5));

        let mut expected = list(call(&node, None), &prefix, 1_000).await.unwrap();
        expected.retain(|id| access.may_read(id));
        match list(call(&node, Some(&access)), &prefix, limit).await {
            Err(ServiceError::Denied(_)) => assert_eq!(expected, [], "{grants:?}"),
            listed => assert_eq!(listed.unwrap(), expected, "{grants:?} {prefix}"),
        }

        let circle = Shape::Circle(Circle { centre: position(rng), radius: 6.0 });
        let query = SpatialQuery {
            from: rng.random_bool(0.5).then(|| position(rng)),
            prefix,
            ..SpatialQuery::within(Area::new(circle).unwrap(), limit)
        };
        let mut expected = find(call(&node, None), query.clone()).await.unwrap();
        expected.retain(|(id, at)| access.may_read(id) && is_in_bound(*at));
        found += expected.len();
        match find(call(&node, Some(&access)), query.clone()).await {
            Err(ServiceError::Denied(_)) => assert_eq!(expected, [], "{grants:?}"),
            hits => assert_eq!(hits.unwrap(), expected, "{grants:?} {query:?}"),
        }

        for (id, at) in all.iter().filter(|(id, _)| access.may_read(id)).take(3) {
            let object = call(&node, Some(&access)).get_with_position(id, None).await.unwrap();
            assert_eq!(object.unwrap().position.is_some(), is_in_bound(*at), "{grants:?} {id}");
        }
    }
    assert!(found > 100, "{found}");
    node.stop().await;
}
