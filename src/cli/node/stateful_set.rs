//! Detects whether a terminating Kubernetes pod is being removed by a scale-down. Kubernetes does
//! not tell the pod, so this reads the StatefulSet's replica count.

use serde::Deserialize;

use crate::{
    client::{ApiClient, CliRequest, credentials::Credentials},
    error::CliError,
    network::leave::LeaveArgs,
};

/// A pod's name is its hostname.
const HOSTNAME_PATH: &str = "/proc/sys/kernel/hostname";

/// The fields of a StatefulSet that are needed here.
#[derive(Debug, Deserialize)]
struct StatefulSet {
    spec: StatefulSetSpec,
}

/// The desired range of pod ordinals.
#[derive(Debug, Deserialize)]
struct StatefulSetSpec {
    replicas: u64,
    #[serde(default)]
    ordinals: Ordinals,
}

#[derive(Debug, Default, Deserialize)]
struct Ordinals {
    start: u64,
}

impl StatefulSetSpec {
    /// Whether the pod's ordinal is above the desired range. Scaling to zero only suspends the set:
    /// all its pods come back as they were.
    fn drops(&self, pod: &str) -> bool {
        let ordinal = pod.rsplit('-').next().and_then(|number| number.parse::<u64>().ok());
        let end = self.ordinals.start.saturating_add(self.replicas);
        self.replicas > 0 && ordinal.is_some_and(|ordinal| ordinal >= end)
    }
}

/// Whether the StatefulSet has been scaled down to exclude this pod.
pub(crate) async fn drops_this_pod(args: &LeaveArgs) -> Result<bool, CliError> {
    let Some(address) = &args.stateful_set else { return Ok(false) };
    let pod =
        std::fs::read_to_string(HOSTNAME_PATH).map_err(CliError::setup("read the pod's name"))?;
    // The node's credentials are not for Kubernetes.
    let client = ApiClient::new(address.clone(), Credentials::default(), args.connection.timeout)?;
    let response = client.send(CliRequest::get("", "read the StatefulSet")).await?;
    Ok(response.json::<StatefulSet>()?.spec.drops(pod.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_is_dropped_when_ordinal_exceeds_replicas() {
        let drops = |spec: &str, pod: &str| {
            let text = format!(r#"{{"kind":"StatefulSet","spec":{spec},"status":{{}}}}"#);
            serde_json::from_str::<StatefulSet>(&text).unwrap().spec.drops(pod)
        };
        let five = r#"{"replicas":5,"serviceName":"nomad"}"#;
        assert!(drops(five, "nomad-5") && drops(five, "a-b-12"));
        assert!(!drops(five, "nomad-4") && !drops(five, "nomad"));
        assert!(!drops(r#"{"replicas":0}"#, "nomad-4"));
        let later = r#"{"replicas":2,"ordinals":{"start":7}}"#;
        assert!(!drops(later, "nomad-8") && drops(later, "nomad-9"));
    }
}
