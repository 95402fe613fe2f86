//! Gathers the reports on triggers, and records which have become ready (trigger rule 11).

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;

use super::TriggerPeers;
use nomad_core::{
    access::IdSet,
    trigger::{Coverage, READY_REPORTS, Rule, TriggerReport, TriggerRequest, TriggerResponse},
};

/// How often one node of the network checks the triggers that are not ready.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

impl TriggerPeers {
    /// Returns a report on each trigger, in which `is_loaded` means that it is ready. It counts the events of `subjects`.
    pub async fn report(&self, rules: &[Arc<Rule>], subjects: &IdSet) -> TriggerResponse {
        let roster = self.client.roster();
        let triggers: Vec<_> = rules.iter().map(|rule| rule.created).collect();
        let coverage =
            self.catalog.with(|catalog| Coverage::of_report(&roster, catalog, &triggers));
        let coverage = coverage.with_groups(&roster);
        let request =
            TriggerRequest::Status { triggers, roster: roster.digest }.restricted(subjects);
        let (mut response, mut new) = (TriggerResponse::default(), Vec::new());
        let mut is_ready = vec![true; rules.len()];
        for _ in 0..READY_REPORTS {
            response = self.gather(coverage.clone(), request.clone()).await;
            response.reports.resize_with(rules.len(), TriggerReport::default);
            new.clear();
            for ((rule, report), is_ready) in
                rules.iter().zip(&mut response.reports).zip(&mut is_ready)
            {
                *is_ready &= report.shows_ready(rule, &response.missing);
                report.is_loaded = *is_ready;
                new.extend((*is_ready && !rule.is_ready()).then(|| Arc::new(rule.marked_ready())));
            }
            if new.is_empty() {
                return response;
            }
        }
        // A mark that is lost is made again by the next report.
        self.synchronize(new).await;
        response
    }

    /// Records readiness although no client asks, so that a member which fails later does not hide it.
    pub(super) async fn check_readiness(self) {
        let mut changes = self.changes.subscribe();
        let pending = || {
            let mut rules =
                self.catalog.with(|catalog| Vec::from_iter(catalog.active_rules().cloned()));
            rules.retain(|rule| !rule.is_ready());
            rules
        };
        while changes.wait_for(|()| !pending().is_empty()).await.is_ok() {
            sleep(CHECK_INTERVAL).await;
            let rules = pending();
            let is_due = !rules.is_empty() && self.client.roster().leads_network;
            if is_due {
                self.report(&rules, &IdSet::all()).await;
            }
        }
    }
}
