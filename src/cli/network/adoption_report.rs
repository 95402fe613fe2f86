//! The report of `nomad adopt`: what was adopted, lost and rolled back.

use std::{collections::BTreeSet, fmt::Write as _, time::Duration};

use http::Method;
use tokio::time::{Instant, sleep};

use crate::{
    bench::clock::now,
    client::{ApiClient, CliRequest, encode},
    error::CliError,
    output::{format::one_line, progress::Progress},
};
use nomad_client::operator::{AdoptionItem, AdoptionPage};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// For how long a transient error is retried. The network may have just changed its root.
const RETRY_FOR: Duration = Duration::from_secs(5);

async fn page(
    client: &ApiClient,
    group: &str,
    cursor: Option<String>,
) -> Result<AdoptionPage, CliError> {
    let path = format!("/nomad/v1/groups/{}/adoption", encode(group));
    let request = CliRequest::new(Method::GET, path, format!("report on {:?}", one_line(group)));
    client.send(request.query([("cursor", cursor)])).await?.json()
}

/// Returns the text of the whole report.
pub(crate) async fn fetch(client: &ApiClient, group: &str) -> Result<String, CliError> {
    let mut report = page(client, group, None).await?;
    while let Some(cursor) = report.next.take() {
        let AdoptionPage { items, next, .. } = page(client, group, Some(cursor)).await?;
        report.items.extend(items);
        report.next = next;
    }
    Ok(into_text(report, &one_line(group)))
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
                progress.add(report.adopted.saturating_sub(adopted) as usize);
                (adopted, responded_at) = (report.adopted.max(adopted), now());
            }
            Err(error) if error.is_transient() && now() - responded_at < RETRY_FOR => {}
            Err(error) => return Err(error),
        }
        sleep(POLL_INTERVAL).await;
    }
    fetch(client, group).await
}

fn into_text(mut report: AdoptionPage, group: &str) -> String {
    report.items.sort_by_cached_key(|it| (it.cause.clone(), it.id.clone(), it.primary.clone()));
    let count = |cause: &str| report.items.iter().filter(|item| item.cause == cause).count();
    let transactions: BTreeSet<_> = report
        .items
        .iter()
        .filter_map(|it| it.primary.as_ref().zip(it.transaction.as_ref()))
        .collect();
    let mut text = match report.complete {
        true => format!("the adoption of {group} has ended\n"),
        false => format!(
            "the adoption of {group} is still running; it needs all members of the other groups. \
                 Repeat: nomad adopt {group} --report\n"
        ),
    };
    for (count, what) in [
        (report.adopted as usize, "objects adopted"),
        (count("no-copy"), "objects without a copy (no-copy): they count as deleted"),
        (count("no-value"), "objects without a value (no-value): overwrite or delete them"),
        (transactions.len(), "transactions rolled back (rolled-back): see nomad lost list"),
    ] {
        let _ = writeln!(text, "{count} {what}");
    }
    for AdoptionItem { cause, id, primary, .. } in &report.items {
        let primary = primary.as_ref().map(|id| format!("\tprimary {}", one_line(id)));
        let _ =
            writeln!(text, "{}\t{}{}", one_line(cause), one_line(id), primary.unwrap_or_default());
    }
    text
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
        let text = into_text(serde_json::from_value(document).unwrap(), "g");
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
