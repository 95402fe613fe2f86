//! gRPC health probe of another node's peer listener, with an overall timeout of two seconds.

use std::{error::Error, future::Future, net::SocketAddr, pin::Pin, time::Duration};

use tonic::transport::Endpoint;
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};

use nomad_ports::PeerProbe;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Calls `grpc.health.v1.Health` on a dedicated connection.
#[derive(Debug, Clone, Copy, Default)]
pub struct GrpcProbe;

impl PeerProbe for GrpcProbe {
    fn serves(&self, address: SocketAddr) -> Pin<Box<dyn Future<Output = bool> + Send + '_>> {
        Box::pin(async move {
            let response = tokio::time::timeout(TIMEOUT, check(address)).await;
            // A timeout, a connection failure or a non-gRPC endpoint all mean not serving.
            matches!(response, Ok(Ok(ServingStatus::Serving)))
        })
    }
}

async fn check(address: SocketAddr) -> Result<ServingStatus, Box<dyn Error + Send + Sync>> {
    let channel = Endpoint::from_shared(format!("http://{address}"))?.connect().await?;
    let response = HealthClient::new(channel).check(HealthCheckRequest::default()).await?;
    Ok(response.into_inner().status())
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
        assert!(GrpcProbe.serves(address).await);
        reporter.set_service_status("", tonic_health::ServingStatus::NotServing).await;
        assert!(!GrpcProbe.serves(address).await);
        server.abort();
        let _ = server.await;
        assert!(!GrpcProbe.serves(address).await, "the listener is closed");
    }

    #[tokio::test(start_paused = true)]
    async fn probe_times_out_on_silent_listener() {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        assert!(!GrpcProbe.serves(socket.local_addr().unwrap()).await);
    }
}
