//! The identity that a node states on each overlay connection.

use crate::model::wire::WireVersions;

/// Returns `nomad/<network>/<wire versions>`.
pub fn identity(network: &str) -> String {
    format!("nomad/{network}/{}", WireVersions::SPOKEN)
}

/// Checks a peer's identity against this node's. The error names both values.
pub fn check(network: &str, identity: &str) -> Result<(), String> {
    let shown = |text: &str| text.chars().take(80).collect::<String>();
    let parts = identity.strip_prefix("nomad/").and_then(|rest| rest.rsplit_once('/'));
    let Some((theirs, version)) = parts else {
        return Err(format!(
            "it identifies as {:?}, which is not a nomad node; this node is in the network {network:?}",
            shown(identity)
        ));
    };
    if theirs != network {
        return Err(format!(
            "it belongs to the network {:?}, this node to {network:?}; see network.name",
            shown(theirs)
        ));
    }
    let theirs = version
        .parse()
        .map_err(|_| format!("its wire version {:?} is not a number or a range", shown(version)))?;
    WireVersions::SPOKEN.negotiate(theirs).map(drop).map_err(|mismatch| mismatch.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_or_version_mismatch_names_both_values() {
        let version = WireVersions::SPOKEN.to_string();
        assert_eq!(check("a", &format!("nomad/a/{version}")), Ok(()));
        let error = check("a", &format!("nomad/b/{version}")).unwrap_err();
        assert!(error.contains("\"a\"") && error.contains("\"b\""), "{error}");
        let error = check("a", "nomad/a/5").unwrap_err();
        assert!(error.contains("version 5") && error.contains(&version), "{error}");
        assert!(error.contains("stop all, start all"), "{error}");
        let newest = WireVersions::SPOKEN.max;
        assert_eq!(check("a", &format!("nomad/a/{newest}-{}", newest + 1)), Ok(()));
        for identity in ["", "ipfs/0.1.0", "nomad/a", "nomad/a/x", &"x".repeat(10_000)] {
            assert!(check("a", identity).unwrap_err().len() < 300);
        }
    }
}
