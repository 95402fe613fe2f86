//! Tests of writes with entity tags in `If-None-Match` (RFC 9110, sections 13.1.2 and 13.2.2).

use super::Client;

const OBJECT: &str = "/nomad/v1/objects/a";
const PUT: &str = "PUT /nomad/v1/objects/a";
const DELETE: &str = "DELETE /nomad/v1/objects/a";
const OTHER: &str = "\"0000000000000001-0000000000000001\"";

#[tokio::test]
async fn write_proceeds_unless_if_none_match_names_current_version() {
    for mode in ["fast", "safe"] {
        let client = Client::start().await;
        let send = async |call: &str, tags: &str, value: &'static str| {
            client.send(call, &[("nomad-mode", mode), ("if-none-match", tags)], value).await
        };
        assert_eq!(send(DELETE, OTHER, "").await.status, 404, "{mode}");
        let created = send(PUT, OTHER, "first").await;
        assert_eq!(created.status, 201, "{mode}: {:?}", created.body);
        let first = created.header("etag").to_owned();

        // The comparison is weak.
        for tags in [first.clone(), format!("W/{first}"), format!("{OTHER}, {first}"), "*".into()] {
            for call in [PUT, DELETE] {
                assert_eq!(send(call, &tags, "").await.problem().0, 412, "{mode} {call} {tags}");
            }
        }
        assert_eq!(client.get(OBJECT).await.body, "first", "{mode}");

        for (tags, value) in [(OTHER, "second"), ("\"abc\"", "third"), (first.as_str(), "fourth")] {
            assert_eq!(send(PUT, tags, value).await.status, 204, "{mode} {tags}");
            assert_eq!(client.get(OBJECT).await.body, value, "{mode} {tags}");
        }
        assert_eq!(send(DELETE, &first, "").await.status, 204, "{mode}");
        assert_eq!(client.get(OBJECT).await.status, 404, "{mode}");
        client.node.stop().await;
    }
}

#[tokio::test]
async fn write_with_if_match_and_if_none_match_needs_both_to_hold() {
    let client = Client::start().await;
    let put = async |if_match: &str, if_none_match: &str| {
        let headers = [("if-match", if_match), ("if-none-match", if_none_match)];
        client.send(PUT, &headers, "x").await.status
    };
    assert_eq!(put("*", OTHER).await, 412);
    let current = client.send(PUT, &[], "x").await.header("etag").to_owned();
    assert_eq!(put(&current, &current).await, 412);
    assert_eq!(put("*", &current).await, 412);
    assert_eq!(put(OTHER, "\"abc\"").await, 412);
    assert_eq!(put(&current, OTHER).await, 204);
    assert_eq!(put("*", &current).await, 204);
    client.node.stop().await;
}
