//! The report of `nomad adopt`: what was adopted, lost and rolled back.

use std::{collections::BTreeSet, fmt::Write as _, time::Duration};

use http::Method;
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use super::{
    bench::clock::now,
    client::{ApiClient, CliRequest, encode},
    error::CliError,
    format::one_line,
    progress::Progress,
};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// For how long a transient error is retried. The network may have just changed its root.
const RETRY_FOR: Duration = Duration::from_secs(5);

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ReportJson {
    complete: bool,
    adopted: usize,
    items: Vec<ItemJson>,
    next: Option<String>,
}

#[derive(Debug, Default, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(default)]
struct ItemJson {
    cause: String,
    id: String,
    primary: Option<String>,
    transaction: Option<String>,
}

async fn page(
    client: &ApiClient,
    group: &str,
    cursor: Option<String>,
) -> Result<ReportJson, CliError> {
    let path = format!("/nomad/v1/groups/{}/adoption", encode(group));
    let request = CliRequest::new(Method::GET, path, format!("report on {:?}", one_line(group)));
    client.send(request.query([("cursor", cursor)])).await?.json()
}

/// Returns the text of the whole report.
pub(super) async fn fetch(client: &ApiClient, group: &str) -> Result<String, CliError> {
    let mut report = page(client, group, None).await?;
    while let Some(cursor) = report.next.take() {
        let ReportJson { items, next, .. } = page(client, group, Some(cursor)).await?;
        report.items.extend(items);
        report.next = next;
    }
    Ok(report.into_text(&one_line(group)))
}

/// Like [`fetch`], once the adoption has ended or the deadline has passed.
pub(super) async fn await_end(
    client: &ApiClient,
    group: &str,
    deadline: Instant,
) -> Result<String, CliError> {
    let (mut progress, mut adopted, mut responded_at) = (Progress::new("adopted", None), 0, now());
    while now() < deadline {
        match page(client, group, None).await {
            Ok(report) if report.complete => break,
            Ok(report) => {
                progress.add(report.adopted.saturating_sub(adopted));
                (adopted, responded_at) = (report.adopted.max(adopted), now());
            }
            Err(error) if error.is_transient() && now() - responded_at < RETRY_FOR => {}
            Err(error) => return Err(error),
        }
        sleep(POLL_INTERVAL).await;
    }
    fetch(client, group).await
}

impl ReportJson {
    fn into_text(mut self, group: &str) -> String {
        self.items.sort_unstable();
        let count = |cause: &str| self.items.iter().filter(|item| item.cause == cause).count();
        let transactions: BTreeSet<_> = self
            .items
            .iter()
            .filter_map(|it| it.primary.as_ref().zip(it.transaction.as_ref()))
            .collect();
        let mut text = match self.complete {
            true => format!("the adoption of {group} has ended\n"),
            false => format!(
                "the adoption of {group} is still running; it needs all members of the other groups. \
                 Repeat: nomad adopt {group} --report\n"
            ),
        };
        for (count, what) in [
            (self.adopted, "objects adopted"),
            (count("no-copy"), "objects without a copy (no-copy): they count as deleted"),
            (count("no-value"), "objects without a value (no-value): overwrite or delete them"),
            (transactions.len(), "transactions rolled back (rolled-back): see nomad lost list"),
        ] {
            let _ = writeln!(text, "{count} {what}");
        }
        for ItemJson { cause, id, primary, .. } in &self.items {
            let primary = primary.as_ref().map(|id| format!("\tprimary {}", one_line(id)));
            let _ = writeln!(
                text,
                "{}\t{}{}",
                one_line(cause),
                one_line(id),
                primary.unwrap_or_default()
            );
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_counts_a_transaction_once_and_lists_each_object_on_one_line() {
        let undone = |id| serde_json::json!({ "id": id, "cause": "rolled-back", "primary": "p", "transaction": "1" });
        let items =
            [undone("a"), undone("b"), serde_json::json!({ "id": "c\nd", "cause": "no-copy" })];
        let document = serde_json::json!({ "complete": false, "adopted": 7, "items": items });
        let text = serde_json::from_value::<ReportJson>(document).unwrap().into_text("g");
        for part in [
            "still running",
            "7 objects adopted",
            "1 objects without a copy",
            "1 transactions",
            "rolled-back\tb\tprimary p",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert_eq!(text.lines().count(), 8, "{text}");
    }
}
