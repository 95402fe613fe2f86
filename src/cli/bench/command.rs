//! Output of `nomad bench`: progress on standard error, the report on standard output.

use std::{
    fmt::Write as _,
    future::Future,
    io::{IsTerminal as _, Write, stderr},
    time::Duration,
};

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

use super::{
    BenchError, BenchPhase, BenchReport, Progress,
    args::{BenchArgs, OutputFormat},
    report::{LatencyKind, LatencyReport, OpReport},
    run_until,
};
use crate::output::format::pluralize;

/// Runs the load that `args` describe and writes the report to `out`. `find` supplies the address
/// if the flags name none (see [`BenchArgs::plan`]). If `stop` completes (Ctrl-C), the report
/// covers what was measured so far.
///
/// # Errors
///
/// As [`BenchArgs::plan`] and [`super::run`], plus [`BenchError::Output`]. Failed requests are part
/// of the report; `report.overall.count` shows whether any succeeded.
pub async fn execute(
    args: &BenchArgs,
    find: impl FnOnce(&BenchArgs) -> Result<String, String>,
    stop: impl Future<Output = ()>,
    out: &mut impl Write,
) -> Result<BenchReport, BenchError> {
    let plan = args.plan(find)?;
    let bar = ProgressBar::no_length().with_finish(ProgressFinish::AndClear);
    bar.set_style(ProgressStyle::with_template("{msg}").unwrap_or_else(|_| bar.style()));
    let report = run_until(plan, stop, |progress| match stderr().is_terminal() {
        true => bar.set_message(line(progress)),
        // A closed standard error must not fail the run.
        false if args.progress => drop(writeln!(stderr(), "{}", line(progress))),
        false => {}
    })
    .await?;
    drop(bar);
    match args.output {
        OutputFormat::Text => out.write_all(report.text().as_bytes())?,
        OutputFormat::Json => {
            serde_json::to_writer_pretty(&mut *out, &report).map_err(std::io::Error::from)?;
            out.write_all(b"\n")?;
        }
    }
    out.flush()?;
    Ok(report)
}

fn line(progress: Progress) -> String {
    let phase = match progress.phase {
        BenchPhase::Fill => "filling",
        BenchPhase::Warmup => "warm-up",
        BenchPhase::Measure => "measuring",
    };
    let mut line = format!("{phase} {}s", progress.elapsed.as_secs_f64().round());
    if let Some(planned) = progress.planned {
        let _ = write!(line, "/{}s", planned.as_secs_f64());
    }
    let Progress { per_second, done, errors, .. } = progress;
    let _ = write!(line, "  {per_second:.0}/s  {done} done  {errors} errors");
    line
}

impl BenchReport {
    /// Formats the report as a table.
    pub fn text(&self) -> String {
        let plan = &self.plan;
        let mut text = String::new();
        let loop_kind = match plan.rate {
            Some(rate) => format!("open loop at {rate}/s"),
            None => "closed loop".to_owned(),
        };
        // Writing to a string cannot fail.
        let _ = writeln!(
            text,
            "{} {}  {}  {} B values  {} concurrent on {} connections  {loop_kind}  {:.1} s",
            plan.protocol,
            plan.target,
            plan.mix,
            plan.value_bytes,
            plan.concurrency,
            plan.connections,
            Duration::from_millis(self.measured_ms).as_secs_f64(),
        );
        let _ = writeln!(
            text,
            "\n{:<8}{:>12}{:>10}{:>8}{:>10}{:>10}{:>10}{:>10}{:>10}{:>10}",
            "", "per second", "count", "errors", "min µs", "p50", "p90", "p99", "p99.9", "max"
        );
        for (name, op) in &self.operations {
            row(&mut text, name, op, &op.latency_us);
        }
        row(&mut text, "all", &self.overall, &self.overall.latency_us);
        if let Some(service) = &self.overall.service_us {
            row(&mut text, "service", &self.overall, service);
        }
        let (sent, received) = (self.overall.value_bytes_sent, self.overall.value_bytes_received);
        let _ = writeln!(text, "\nvalue bytes: {sent} written, {received} read");
        let _ = writeln!(text, "{}", self.latency_note());
        for (code, count) in &self.errors {
            let example = self.error_examples.get(code).map_or("", String::as_str);
            let _ = writeln!(text, "{count} errors {code}: {example}");
        }
        if self.errors.contains_key("NOT_FOUND") && !plan.preload {
            let _ = writeln!(text, "get and update need the key space: fill it with --preload");
        }
        if self.objects_left > 0 {
            let _ = writeln!(
                text,
                "left {} behind; nomad bench --clean --key-prefix {:?} removes them",
                pluralize(self.objects_left, "object"),
                plan.key_prefix
            );
        }
        text
    }

    fn latency_note(&self) -> String {
        match (self.latency_kind, self.open_loop) {
            (LatencyKind::Response, Some(open)) if open.unsent > 0 => format!(
                "latency counts from each request's intended start; {} of {} requests were never sent, so the true \
                 percentiles are worse: lower --rate or raise --concurrency",
                open.unsent, open.scheduled
            ),
            (LatencyKind::Response, _) => {
                "latency counts from each request's intended start (no coordinated \
                                           omission); the service row counts from the real one"
                    .to_owned()
            }
            (LatencyKind::Service, _) => {
                "latency is plain service time of a closed loop: requests that a stall delayed \
                 are not counted; use --rate for that"
                    .to_owned()
            }
        }
    }
}

fn row(text: &mut String, name: &str, op: &OpReport, latency: &LatencyReport) {
    let _ = writeln!(
        text,
        "{name:<8}{:>12.1}{:>10}{:>8}{:>10.0}{:>10.0}{:>10.0}{:>10.0}{:>10.0}{:>10.0}",
        op.throughput,
        op.count,
        op.errors,
        latency.min,
        latency.p50,
        latency.p90,
        latency.p99,
        latency.p99_9,
        latency.max,
    );
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use clap::Parser;
    use serde_json::Value;

    use super::*;
    use crate::bench::{
        grpc, plan::BenchPlan, recorder::BenchRecorder, report::Measured, target::BenchTarget,
    };

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        bench: BenchArgs,
    }

    async fn output(flags: &str) -> String {
        let argv = ["bench"].into_iter().chain(flags.split_whitespace());
        let args = Cli::try_parse_from(argv).unwrap().bench;
        let mut out = Vec::new();
        execute(&args, |_| Err("no node".to_owned()), pending(), &mut out).await.unwrap();
        String::from_utf8(out).unwrap()
    }

    #[tokio::test]
    async fn grpc_load_of_all_operations_has_no_errors() {
        let (plan, _serving) = grpc::tests::serve().await;
        let BenchTarget::Grpc { storage } = plan.target else { panic!("a gRPC plan") };
        let load = "--mix get=4,put=3,update=2,delete=1 --keys 20 --preload --concurrency 8 --connections 2 \
                    --warmup 0ms --duration 200ms --output json";
        for rate in ["", "--rate 2000"] {
            let text = output(&format!("--storage {storage} {load} {rate}")).await;
            let json: Value = serde_json::from_str(&text).unwrap();
            assert_eq!(json["overall"]["errors"], 0, "{text}");
            assert!(json["overall"]["count"].as_u64().unwrap() > 0, "{text}");
        }
    }

    #[tokio::test]
    async fn rest_load_reports_one_row_per_operation() {
        use warp::Filter as _;
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let serving =
            tokio::spawn(warp::serve(warp::any().map(|| "value")).incoming(listener).run());
        let flags = "--mix get=1,put=1 --concurrency 4 --warmup 0ms --duration 200ms";
        let text = output(&format!("--protocol rest --url http://{address} {flags}")).await;
        for row in ["get ", "put ", "all ", "value bytes: "] {
            assert!(text.lines().any(|line| line.starts_with(row)), "no {row:?} in {text}");
        }
        let is_error = |line: &str| line.contains(" errors ") && line.contains(':');
        assert!(!text.lines().any(is_error), "{text}");
        serving.abort();
    }

    #[test]
    fn report_explains_latency_caveats() {
        let target = BenchTarget::Grpc { storage: "127.0.0.1:1".parse().unwrap() };
        let measured = Measured { span: Duration::from_secs(1), scheduled: Some(10) };
        let plan = BenchPlan { rate: Some(10.0), ..BenchPlan::new(target) };
        let text = BenchReport::new(&plan, &BenchRecorder::default(), measured).text();
        assert!(text.contains("10 of 10 requests were never sent"), "{text}");
        let closed = BenchPlan { rate: None, ..plan };
        let measured = Measured { scheduled: None, ..measured };
        let text = BenchReport::new(&closed, &BenchRecorder::default(), measured).text();
        assert!(text.contains("closed loop") && text.contains("use --rate for that"), "{text}");
    }

    #[test]
    fn progress_line_shows_phase_time_and_errors() {
        let progress = Progress {
            phase: BenchPhase::Measure,
            elapsed: Duration::from_millis(3004),
            planned: Some(Duration::from_secs(10)),
            done: 3600,
            errors: 2,
            per_second: 1200.4,
        };
        assert_eq!(line(progress), "measuring 3s/10s  1200/s  3600 done  2 errors");
    }
}
