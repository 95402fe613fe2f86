//! The security section of `nomad status`.

use serde::Deserialize;
use serde_json::Value;

use crate::format::{pluralize, time};

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct SecurityJson {
    mode: String,
    certificate_expires_at: Value,
    plain_connections: u64,
    anonymous_requests: u64,
    is_exposed: bool,
}

impl SecurityJson {
    pub(crate) fn summary(&self) -> String {
        let mut parts = vec![self.mode.clone()];
        if !self.certificate_expires_at.is_null() {
            parts.push(format!("certificate valid until {}", time(&self.certificate_expires_at)));
        }
        if self.mode != "open" {
            parts.push(pluralize(self.plain_connections, "plain connection"));
            parts
                .push(pluralize(self.anonymous_requests, "anonymous request") + " since the start");
        }
        parts.join(", ")
    }

    pub(crate) fn warning(&self) -> Option<String> {
        let advice = match self.mode.as_str() {
            "open" => "see nomad network --help",
            _ => "set security.mode to enforced",
        };
        let text = "this node is exposed: whoever reaches its ports can read and delete everything";
        self.is_exposed.then(|| format!("{text}; {advice}"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn summary_has_mode_expiry_and_counts_and_exposure_is_a_warning() {
        let parse = |document| serde_json::from_value::<SecurityJson>(document).unwrap();
        let open = parse(json!({ "mode": "open", "certificateExpiresAt": null }));
        assert_eq!((open.summary(), open.warning()), ("open".to_owned(), None));
        let permissive = parse(json!({
            "mode": "permissive", "certificateExpiresAt": 1_700_000_000_000_u64,
            "plainConnections": 1, "anonymousRequests": 7, "isExposed": true
        }));
        let expected = "permissive, certificate valid until 2023-11-14T22:13:20.000Z, \
                        1 plain connection, 7 anonymous requests since the start";
        assert_eq!(permissive.summary(), expected);
        assert!(permissive.warning().unwrap().ends_with("set security.mode to enforced"));
    }
}
