//! Runs the jobs of history.

use std::sync::Arc;

use futures::future::join_all;
use thiserror::Error;

use super::{HomePath, HomePathError};
use nomad_core::{
    history_jobs::{Job, JobError, Progress, Request},
    register::{RegisterOutcome, error::ReplicationError},
    trigger::TriggerError,
};
use nomad_runtime::RequestContext;

#[derive(Debug, Error)]
pub enum JobFailure {
    #[error(transparent)]
    Path(HomePathError),
    #[error(transparent)]
    Refused(TriggerError),
    /// The deadline has passed while the job was computing.
    #[error("the job has not ended in time")]
    TimedOut,
}

impl HomePath {
    /// Runs a job to its end. The deadline is that of all its steps.
    pub async fn run_job<J: Job>(
        &self,
        from: &Arc<str>,
        mut cx: RequestContext,
        job: &mut J,
    ) -> Result<J::Output, JobFailure> {
        cx.trace.idempotency_key = None;
        let mut outcomes = Vec::new();
        // The job sees these errors as unknown outcomes.
        let mut first_error = None;
        loop {
            let requests = match job.advance(outcomes) {
                Ok(Progress::Run(requests)) => requests,
                Ok(Progress::Done(output)) => return Ok(output),
                Err(JobError::Refused(error)) => return Err(JobFailure::Refused(error)),
                Err(JobError::Replication(error)) => {
                    let cause = first_error.filter(|_| error == ReplicationError::Unknown);
                    return Err(JobFailure::Path(cause.unwrap_or(error.into())));
                }
            };
            if requests.is_empty()
                && cx.deadline.is_some_and(|at| at <= self.router.clock().monotonic())
            {
                return Err(JobFailure::TimedOut);
            }
            let step_cx = if job.tolerates_failure() { self.with_half_the_time(cx) } else { cx };
            let run = |Request { id, operation }| async move {
                self.run(from, step_cx, &id, operation).await
            };
            let results = join_all(requests.into_iter().map(run)).await;
            first_error =
                first_error.or_else(|| results.iter().find_map(|it| it.as_ref().err().cloned()));
            outcomes = results
                .into_iter()
                .map(|it| it.map_or(RegisterOutcome::Unknown, |(outcome, _)| outcome))
                .collect();
            // Local reads are ready at once, and the next step decodes what they have returned.
            tokio::task::yield_now().await;
        }
    }

    /// A request to a silent group waits until its deadline. The other half is for the later steps and the response.
    fn with_half_the_time(&self, cx: RequestContext) -> RequestContext {
        let now = self.router.clock().monotonic();
        RequestContext { deadline: cx.deadline.map(|at| now.plus_us(at.since(now) / 2)), ..cx }
    }
}
