//! `nomad trace capture`: starts, shows and stops a recording of steps with their message contents.

use http::{Method, StatusCode};
use serde_json::{Value, json};

use super::{
    PATH,
    args::{CaptureArgs, TraceFilter},
    step::TracePage,
    tree,
};
use crate::{
    args::Output,
    client::{ApiClient, CliRequest},
    error::CliError,
    objects::pretty,
};

/// Starts, stops or shows the capture, depending on the flags.
pub(crate) async fn run(client: &ApiClient, args: &CaptureArgs) -> Result<Vec<u8>, CliError> {
    if args.stop {
        client.send(CliRequest::new(Method::DELETE, PATH, "end the capture")).await?;
        return Ok(format_output(
            args.output,
            &json!({ "stopped": true }),
            "the capture has ended".into(),
        ));
    }
    match args.limit {
        Some(limit) => begin(client, args, limit).await,
        None if args.only != TraceFilter::default() => Err(CliError::CaptureWithoutLimit),
        None => show(client, args.output).await,
    }
}

async fn begin(client: &ApiClient, args: &CaptureArgs, limit: u32) -> Result<Vec<u8>, CliError> {
    let TraceFilter { object, request, actor, all } = &args.only;
    let mut body = json!({ "limit": limit, "own": all });
    for (name, value) in [("object", object), ("request", request), ("actor", actor)] {
        if let (Some(value), Some(body)) = (value, body.as_object_mut()) {
            body.insert(name.to_owned(), json!(value));
        }
    }
    let req = CliRequest::new(Method::POST, PATH, "begin a capture").json(body.to_string());
    client.send(req).await?;
    let text = format!("capturing the next {limit} steps; nomad trace capture shows them");
    Ok(format_output(args.output, &body, text))
}

async fn show(client: &ApiClient, output: Output) -> Result<Vec<u8>, CliError> {
    let request = CliRequest::get(format!("{PATH}/capture"), "show the capture");
    let response = client.send(request).await.map_err(|error| match error {
        CliError::Refused { what, refused, .. } if refused.status == StatusCode::NOT_FOUND => {
            CliError::Refused { what, refused, hint: "; nomad trace capture --limit N begins one" }
        }
        other => other,
    })?;
    match output {
        Output::Json => Ok(pretty(&response.json::<Value>()?)),
        Output::Text => {
            let page: TracePage = response.json()?;
            let trees = tree::render(&page.steps());
            let gap = if trees.is_empty() { "" } else { "\n" };
            let text = format!("{} of {} steps captured\n{gap}{trees}", page.captured, page.limit);
            Ok(text.into_bytes())
        }
    }
}

fn format_output(output: Output, document: &Value, text: String) -> Vec<u8> {
    match output {
        Output::Json => pretty(document),
        Output::Text => (text + "\n").into_bytes(),
    }
}
