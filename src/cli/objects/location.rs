//! `nomad locate` and `nomad move-home`: shows an object's home, and transfers it to another group.

use std::fmt::Write as _;

use clap::{Args, builder::NonEmptyStringValueParser};
use http::Method;
use serde_json::json;

use super::{path, pretty};
use crate::{
    args::{ConnectionArgs, Output, ShowArgs},
    client::{ApiClient, CliRequest},
    error::CliError,
    output::format::{columns, one_line, time},
};
use nomad_client::operator::{IntentItem, ObjectLocation};
use nomad_core::{home::HomeEpoch, model::hlc};

pub(crate) const LOCATE_HELP: &str = "\
Examples:
  nomad locate item:99
  nomad locate item:99 --output json

Each object belongs to one group, its home. It can be read and written through any node. The exit code
is 3 if there is no such object, and 4 if its home does not answer.";

pub(crate) const MOVE_HOME_HELP: &str = "\
Examples:
  nomad move-home item:99 group-5kAXWHr5
  nomad groups                          list the groups

Returns when the transfer is complete. The object stays readable and writable meanwhile, but a write may
be delayed briefly.";

/// `nomad locate`.
#[derive(Debug, Args)]
pub(crate) struct LocateArgs {
    /// The object's id
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    #[command(flatten)]
    pub show: ShowArgs,
}

/// `nomad move-home`.
#[derive(Debug, Args)]
pub(crate) struct MoveHomeArgs {
    /// The object's id
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub id: String,
    /// Name of the target group, as shown by nomad groups
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub group: String,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// Shows an object's home, replicas and holders. The holders are shown even if the object does not
/// exist.
pub(crate) async fn locate(
    client: &ApiClient,
    args: &LocateArgs,
    mut write: impl FnMut(&[u8]) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let what = format!("locate {:?}", args.id);
    let request = CliRequest::get(format!("{}/location", path(&args.id)), what);
    let response = client.send(request).await?;
    let location: ObjectLocation = response.json()?;
    match args.show.output {
        Output::Json => write(&pretty(&response.json()?))?,
        Output::Text => write(page(&location).as_bytes())?,
    }
    let exists = location.home.is_some() || location.on_its_way.is_some();
    exists.then_some(()).ok_or_else(|| CliError::NoObject { id: one_line(&args.id) })
}

/// Transfers an object to another group.
pub(crate) async fn move_home(
    client: &ApiClient,
    args: &MoveHomeArgs,
) -> Result<Vec<u8>, CliError> {
    let what = format!("move {:?}", args.id);
    let request = CliRequest::new(Method::POST, format!("{}/home", path(&args.id)), what)
        .json(json!({ "group": args.group }).to_string());
    client.send(request).await?;
    Ok(format!("{} lives in {}\n", one_line(&args.id), one_line(&args.group)).into_bytes())
}

/// Formats the start of an ownership from its home epoch.
fn since(epoch: &str) -> String {
    match epoch.parse().map(HomeEpoch) {
        Ok(HomeEpoch::FIRST) => ", since the object was created".to_owned(),
        Ok(HomeEpoch(epoch)) => format!(", since {}", time(&hlc::to_wall(epoch).0.into())),
        Err(_) => String::new(),
    }
}

fn page(location: &ObjectLocation) -> String {
    let mut page = String::new();
    let _ = match (&location.home, &location.on_its_way) {
        (Some(home), _) => {
            writeln!(page, "home: {}{}", one_line(&home.group), since(&home.epoch))
        }
        (None, Some(transfer)) => {
            writeln!(
                page,
                "on its way from {} to {}",
                one_line(&transfer.from),
                one_line(&transfer.to)
            )
        }
        (None, None) => Ok(()),
    };
    if let Some(version) = &location.version {
        let _ = writeln!(page, "version: {}", one_line(version));
    }
    if let Some(IntentItem { primary, lock, started_at_ms, write }) = &location.intent {
        let (kind, at) = (if *write { "write" } else { "read" }, time(&(*started_at_ms).into()));
        let (primary, lock) = (one_line(primary.as_deref().unwrap_or("hidden")), one_line(lock));
        let _ = writeln!(page, "intent: {kind}, started {at}, primary {primary}, lock {lock}");
    }
    let version = |version: &Option<String>| version.clone().unwrap_or_else(|| "-".to_owned());
    let replicas = location
        .replicas
        .iter()
        .map(|one| vec![one.node_id.clone(), one.state.clone(), version(&one.version)]);
    table(&mut page, &["replica", "state", "version"], replicas);
    let holders = location.holders.iter().map(|one| {
        let groups: Vec<_> = one.entries.iter().map(|entry| entry.group.clone()).collect();
        let record = one
            .record
            .as_ref()
            .map(|record| format!("{} {} of {}", record.kind, record.version, record.home.group));
        let record = record.unwrap_or_else(|| if one.answers { "-" } else { "silent" }.to_owned());
        vec![one.node_id.clone(), groups.join(" "), record]
    });
    table(&mut page, &["holder", "homes", "record"], holders);
    page
}

fn table(page: &mut String, headings: &[&str], rows: impl Iterator<Item = Vec<String>>) {
    let mut all = vec![headings.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>()];
    all.extend(rows.map(|row| row.iter().map(|cell| one_line(cell)).collect()));
    if all.len() > 1 {
        page.push('\n');
        page.push_str(&columns(&all, headings.len()).concat());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nomad_client::operator::WayItem;

    #[test]
    fn location_page_shows_home_replicas_and_holders() {
        let document = serde_json::json!({
            "home": { "group": "group-a", "epoch": "018bcfe5687b0000-0000000000000007" }, "version": "v1",
            "intent": { "primary": "gold:1", "lock": "v2", "startedAtMs": 0, "write": true },
            "replicas": [{ "nodeId": "n1", "state": "alive", "version": null }],
            "holders": [
                { "nodeId": "n2", "answers": true, "entries": [{ "group": "group-a" }],
                  "record": { "home": { "group": "group-a" }, "version": "v1", "kind": "object" } },
                { "nodeId": "n3", "answers": false },
            ],
        });
        let page = page(&serde_json::from_value(document).unwrap());
        for text in [
            "home: group-a, since 2023-11-14T22:13:20.123Z\n",
            "intent: write, started 1970-01-01T00:00:00.000Z, primary gold:1, lock v2\n",
            "n1",
            "object v1 of group-a",
            "silent",
        ] {
            assert!(page.contains(text), "{text}: {page}");
        }
        let away = ObjectLocation {
            on_its_way: Some(WayItem { from: "a".into(), to: "b".into() }),
            ..ObjectLocation::default()
        };
        assert_eq!(super::page(&away), "on its way from a to b\n");
        assert_eq!(super::page(&ObjectLocation::default()), "");
        assert_eq!(since(&HomeEpoch::FIRST.0.to_string()), ", since the object was created");
    }
}
