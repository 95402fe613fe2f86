//! What an operator sees of a node: metrics, traces, logs and actors.

mod actors;
mod dashboard;
mod metrics;
mod missing_copies;
mod operating;
mod operator_output;
mod otlp;
