//! `nomad locate` and `nomad move-home`: where an object lives, and its move to another group.

use std::fmt::Write as _;

use http::{HeaderValue, Method, header};
use serde::Deserialize;
use serde_json::json;

use super::{
    args::{LocateArgs, MoveHomeArgs, Output},
    error::CliError,
    objects::{path, pretty},
    rest::{CliRequest, Rest},
    shown::{columns, one_line, time},
};
use nomad_core::{home::HomeEpoch, model::hlc};

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ShownLocation {
    home: Option<ShownHome>,
    on_its_way: Option<ShownWay>,
    version: Option<String>,
    replicas: Vec<ShownReplica>,
    holders: Vec<ShownHolder>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ShownHome {
    group: String,
    epoch: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ShownWay {
    from: String,
    to: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ShownReplica {
    node_id: String,
    state: String,
    version: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ShownHolder {
    node_id: String,
    answers: bool,
    entries: Vec<ShownHome>,
    record: Option<ShownRecord>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ShownRecord {
    home: ShownHome,
    version: String,
    kind: String,
}

/// Shows where an object lives. Who knows of one that is not there is shown too.
pub(super) async fn locate(
    rest: &Rest,
    args: &LocateArgs,
    mut write: impl FnMut(&[u8]) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let what = format!("locate {:?}", args.id);
    let ask = CliRequest::get(format!("{}/location", path(&args.id)), what);
    let answer = rest.send(ask).await?;
    let location: ShownLocation = answer.json()?;
    match args.show.output {
        Output::Json => write(&pretty(&answer.json()?))?,
        Output::Text => write(page(&location).as_bytes())?,
    }
    let is_there = location.home.is_some() || location.on_its_way.is_some();
    is_there.then_some(()).ok_or_else(|| CliError::NoObject { id: one_line(&args.id) })
}

/// Has an object live in another group.
pub(super) async fn move_home(rest: &Rest, args: &MoveHomeArgs) -> Result<Vec<u8>, CliError> {
    let what = format!("move {:?}", args.id);
    let ask = CliRequest::new(Method::POST, format!("{}/home", path(&args.id)), what)
        .header(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))
        .body(json!({ "group": args.group }).to_string());
    rest.send(ask).await?;
    Ok(format!("{} lives in {}\n", one_line(&args.id), one_line(&args.group)).into_bytes())
}

/// Says since when a group is the home, by the number of that time.
fn since(epoch: &str) -> String {
    match epoch.parse().map(HomeEpoch) {
        Ok(HomeEpoch::FIRST) => ", since the object was created".to_owned(),
        Ok(HomeEpoch(epoch)) => format!(", since {}", time(&hlc::at(epoch).0.into())),
        Err(_) => String::new(),
    }
}

fn page(location: &ShownLocation) -> String {
    let mut page = String::new();
    let _ = match (&location.home, &location.on_its_way) {
        (Some(home), _) => {
            writeln!(page, "home: {}{}", one_line(&home.group), since(&home.epoch))
        }
        (None, Some(way)) => {
            writeln!(page, "on its way from {} to {}", one_line(&way.from), one_line(&way.to))
        }
        (None, None) => Ok(()),
    };
    if let Some(version) = &location.version {
        let _ = writeln!(page, "version: {}", one_line(version));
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

    #[test]
    fn a_location_names_the_home_and_who_knows() {
        let document = serde_json::json!({
            "home": { "group": "group-a", "epoch": "018bcfe5687b0000-0000000000000007" }, "version": "v1",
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
            "n1",
            "object v1 of group-a",
            "silent",
        ] {
            assert!(page.contains(text), "{text}: {page}");
        }
        let away = ShownLocation {
            on_its_way: Some(ShownWay { from: "a".into(), to: "b".into() }),
            ..ShownLocation::default()
        };
        assert_eq!(super::page(&away), "on its way from a to b\n");
        assert_eq!(super::page(&ShownLocation::default()), "");
        assert_eq!(since(&HomeEpoch::FIRST.0.to_string()), ", since the object was created");
    }
}
