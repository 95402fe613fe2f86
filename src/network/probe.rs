//! gRPC health probe of another node's peer listener, with an overall timeout of two seconds.

use std::{error::Error, future::Future, net::SocketAddr, pin::Pin, sync::Arc, time::Duration};

use http::Uri;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio_util::task::AbortOnDropHandle;
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};

use crate::dialer::{self, GrpcSender};
use nomad_ports::PeerProbe;
use nomad_security::NodeSecurity;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Calls `grpc.health.v1.Health` on a dedicated connection, which is secured like a link.
#[derive(Debug, Clone, Default)]
pub struct GrpcProbe {
    /// `None` in open mode.
    pub security: Option<Arc<NodeSecurity>>,
}

impl PeerProbe for GrpcProbe {
    fn serves(&self, address: SocketAddr) -> Pin<Box<dyn Future<Output = bool> + Send + '_>> {
        Box::pin(async move {
            let response = tokio::time::timeout(TIMEOUT, self.check(address)).await;
            // A timeout, a connection failure or a non-gRPC endpoint all mean not serving.
            matches!(response, Ok(Ok(ServingStatus::Serving)))
        })
    }
}

impl GrpcProbe {
    async fn check(
        &self,
        address: SocketAddr,
    ) -> Result<ServingStatus, Box<dyn Error + Send + Sync>> {
        let stream = dialer::dial(&address.to_string(), TIMEOUT, self.security.as_deref()).await?;
        let (sender, driver) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
        let _driver = AbortOnDropHandle::new(tokio::spawn(driver));
        let origin = Uri::try_from(format!("http://{address}"))?;
        let mut client = HealthClient::with_origin(GrpcSender(sender), origin);
        Ok(client.check(HealthCheckRequest::default()).await?.into_inner().status())
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::transport::Server;
    use tonic_health::server::health_reporter;

    use super::*;

    #[tokio::test]
    async fn probe_succeeds_only_for_serving_status() {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        let (reporter, service) = health_reporter();
        let server = Server::builder()
            .add_service(service)
            .serve_with_incoming(TcpListenerStream::new(socket));
        let server = tokio::spawn(server);
        assert!(GrpcProbe::default().serves(address).await);
        reporter.set_service_status("", tonic_health::ServingStatus::NotServing).await;
        assert!(!GrpcProbe::default().serves(address).await);
        server.abort();
        let _ = server.await;
        assert!(!GrpcProbe::default().serves(address).await, "the listener is closed");
    }

    #[tokio::test(start_paused = true)]
    async fn probe_times_out_on_silent_listener() {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        assert!(!GrpcProbe::default().serves(socket.local_addr().unwrap()).await);
    }
}
