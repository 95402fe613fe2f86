//! Grants and bounds in OGC API Features and in tiles.

use super::Fixture;

#[tokio::test]
async fn features_and_tiles_show_only_what_the_caller_may_see() {
    let fixture = Fixture::start().await;
    for (id, at) in
        [("player:1", "1,1"), ("item:near", "2,1"), ("item:far", "9,9"), ("vault:1", "1,2")]
    {
        fixture.put(id, at).await;
    }
    let player = fixture.sender("1", "read:player:{sub} read:item:* within:2:player:{sub}");
    for path in ["ogc/collections/*/items", "tiles/0/0/0.mvt", "tiles/0/0/0.mvt?fields=a"] {
        let reply =
            fixture.get(&player, &format!("/nomad/v1/{path}")).await.expect(200, "item:near");
        assert!(!reply.text.contains("item:far") && !reply.text.contains("vault"), "{reply:?}");
    }
    let collections = fixture.get(&player, "/nomad/v1/ogc/collections").await;
    assert_eq!(collections.column("collections", "id"), ["item:", "player:"]);
    fixture.get(&player, "/nomad/v1/ogc/collections/item:/items/item:far").await.expect(404, "");
    for path in [
        "ogc/collections/vault:/items",
        "ogc/collections/vault:/queryables",
        "ogc/collections/*/items/vault:1",
        "tiles/0/0/0.mvt?prefix=vault:",
    ] {
        fixture.get(&player, &format!("/nomad/v1/{path}")).await.expect(403, "read:vault:");
    }
    fixture.node.stop().await;
}
