//! The security section of `nomad status`.

use crate::output::format::{pluralize, time};
use nomad_client::operator::SecurityStatus;

pub(crate) fn summary(status: &SecurityStatus) -> String {
    let mut parts = vec![status.mode.clone()];
    if let Some(at) = status.certificate_expires_at {
        parts.push(format!("certificate valid until {}", time(&at.into())));
    }
    if status.mode != "open" {
        parts.push(pluralize(status.plain_connections, "plain connection"));
        parts.push(pluralize(status.anonymous_requests, "anonymous request") + " since the start");
    }
    parts.join(", ")
}

pub(crate) fn warning(status: &SecurityStatus) -> Option<String> {
    let advice = match status.mode.as_str() {
        "open" => "see nomad network --help",
        _ => "set security.mode to enforced",
    };
    let text = "this node is exposed: whoever reaches its ports can read and delete everything";
    status.is_exposed.then(|| format!("{text}; {advice}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn summary_has_mode_expiry_and_counts_and_exposure_is_a_warning() {
        let parse = |document| serde_json::from_value::<SecurityStatus>(document).unwrap();
        let open = parse(json!({ "mode": "open", "certificateExpiresAt": null }));
        assert_eq!((summary(&open), warning(&open)), ("open".to_owned(), None));
        let permissive = parse(json!({
            "mode": "permissive", "certificateExpiresAt": 1_700_000_000_000_u64,
            "plainConnections": 1, "anonymousRequests": 7, "isExposed": true
        }));
        let expected = "permissive, certificate valid until 2023-11-14T22:13:20.000Z, \
                        1 plain connection, 7 anonymous requests since the start";
        assert_eq!(summary(&permissive), expected);
        assert!(warning(&permissive).unwrap().ends_with("set security.mode to enforced"));
    }
}
