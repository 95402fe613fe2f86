//! Keeps open links in step with certificates.
//!
//! A link ends when the certificate that it was opened with is no longer valid. So a node that gets
//! a new certificate replaces its links at once: the old ones drain, and no request fails when the
//! old certificate expires or its authority is removed.

use std::sync::Arc;

use futures::future::join_all;
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;

use super::{LinksInner, connect::DialPurpose, link::Link};
use nomad_core::model::node_id::NodeId;
use nomad_security::{CertificateDer, Channel, NodeSecurity};

impl LinksInner {
    /// Closes a dialed link when the peer's certificate is no longer valid, or counts it as plain.
    /// The peer listener does the same for accepted links.
    pub(super) fn monitor_certificate(
        &self,
        link: &Arc<Link>,
        chain: Option<Vec<CertificateDer<'static>>>,
    ) -> Option<AbortOnDropHandle<()>> {
        let security = Arc::clone(self.security.get()?);
        let Some(chain) = chain else {
            security.count_plain(Channel::Link);
            return None;
        };
        let link = Arc::clone(link);
        Some(AbortOnDropHandle::new(tokio::spawn(async move {
            link.close(&security.wait_until_invalid(&chain).await.to_string());
        })))
    }

    /// Replaces the open links whenever this node's certificate changes.
    pub(super) async fn follow_renewals(self: &Arc<Self>, security: &NodeSecurity) {
        let mut changes = security.changes();
        let mut certificate = security.certificate();
        while changes.changed().await.is_ok() {
            if std::mem::replace(&mut certificate, security.certificate()) != certificate {
                let links = self.table.linked_addresses();
                join_all(links.iter().map(|(node, address)| self.replace(*node, address))).await;
            }
        }
    }

    /// After a failure the old link stays while it is valid, and is then dialed like any other.
    async fn replace(self: &Arc<Self>, node: NodeId, address: &str) {
        if let Err(error) = self.dial_in_time(address, Some(node), DialPurpose::Replace).await {
            debug!(peer = %node, ?error, "a link was not replaced after a renewal");
        }
    }
}
