//! `nomad remove`: removes a dead member from its group.

use clap::{Args, builder::NonEmptyStringValueParser};
use http::Method;

use super::{
    args::ConnectionArgs,
    client::{ApiClient, CliRequest, encode},
    error::CliError,
    format::one_line,
};
use nomad_client::operator::{GroupSummary, Groups, MemberAddress};

pub(super) const REMOVE_HELP: &str = "\
Examples:
  nomad remove node-7
  nomad remove 12D3KooWEyoppNCUx8Yx66oV9fJnriXwCcXpDDUA2kj6vnc6iDEp

Run it against any node of the network. The group copies the member's replicas to its other members at
once, instead of after group.removeAfter, and has a free slot for a new node. A member that still answers
is not removed: run nomad leave against it. If the node is started again, it joins as a new member.";

/// `nomad remove`.
#[derive(Debug, Args)]
pub(super) struct RemoveArgs {
    /// Id or name of the node, as shown by nomad groups
    #[arg(value_name = "NODE", value_parser = NonEmptyStringValueParser::new())]
    node: String,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

pub(super) async fn run(client: &ApiClient, args: &RemoveArgs) -> Result<Vec<u8>, CliError> {
    let request = CliRequest::get("/nomad/v1/groups", "list the groups");
    let Groups { groups, .. } = client.send(request).await?.json()?;
    let (group, member) = find(&groups, &args.node)?;
    let name = one_line(&args.node);
    let path = format!("/nomad/v1/members/{}", encode(&member.node));
    let request = CliRequest::new(Method::DELETE, path, format!("remove {name}"));
    // Only a member can remove another one. The node lists its own group first.
    let is_own = groups.first().is_some_and(|own| own.name == group.name);
    let leader = group.nodes.iter().find(|it| Some(&it.node) == group.super_peer.as_ref());
    let other = leader.into_iter().chain(&group.nodes).find(|it| it.node != member.node);
    match other.filter(|_| !is_own) {
        Some(other) => client.member(&other.node, &other.rest).await?.send(request).await?,
        None => client.send(request).await?,
    };
    Ok(format!("{name} is removed from {}\n", one_line(&group.name)).into_bytes())
}

/// Returns the only member with this id or name, and its group.
fn find<'a>(
    groups: &'a [GroupSummary],
    name: &str,
) -> Result<(&'a GroupSummary, &'a MemberAddress), CliError> {
    let members = groups.iter().flat_map(|group| group.nodes.iter().map(move |it| (group, it)));
    let is_named = |it: &MemberAddress| it.node == name || it.name.as_deref() == Some(name);
    match members.filter(|(_, member)| is_named(member)).collect::<Vec<_>>()[..] {
        [found] => Ok(found),
        [] => Err(CliError::NoSuchNode { name: one_line(name) }),
        _ => Err(CliError::AmbiguousNode { name: one_line(name) }),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn name_must_belong_to_one_node() {
        let groups: Vec<GroupSummary> = serde_json::from_value(json!([
            { "name": "a", "nodes": [{ "node": "n1", "name": "x" }, { "node": "n2", "name": "y" }] },
            { "name": "b", "nodes": [{ "node": "n3", "name": "x" }] },
        ]))
        .unwrap();
        let found = |name| find(&groups, name).map(|(group, it)| (&*group.name, &*it.node));
        assert_eq!([found("y").unwrap(), found("n3").unwrap()], [("a", "n2"), ("b", "n3")]);
        assert!(matches!(found("x"), Err(CliError::AmbiguousNode { .. })));
        assert!(matches!(found("z"), Err(CliError::NoSuchNode { .. })));
    }
}
