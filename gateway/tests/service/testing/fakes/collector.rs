//! A fake OTLP collector: keeps the metrics that it receives.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use chronik_proto::otlp::metrics_service_server::{MetricsService, MetricsServiceServer};
use chronik_proto::otlp::{ExportMetricsServiceRequest, ExportMetricsServiceResponse};
use chronik_tls::{
    CertificateAuthority, CertificateSpec, CertificateUsage, CertificateValidity, TlsContext,
    TlsSettings,
};
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use tonic::{Request, Response};

use super::{Process, RpcResult, serve};

/// A running fake collector; stops when dropped.
pub struct FakeCollector {
    pub address: SocketAddr,
    /// The metrics of each resource, encoded.
    pub received: Arc<Mutex<Vec<Bytes>>>,
    _process: Process,
}

impl FakeCollector {
    pub fn start() -> Self {
        let received = Arc::default();
        let service = CollectorService(Arc::clone(&received));
        let (address, process) =
            serve(move |server| server.add_service(MetricsServiceServer::new(service)));
        Self {
            address,
            received,
            _process: process,
        }
    }

    /// Adds a port with TLS, whose CA is written to `ca_file`.
    pub async fn with_tls(&self, ca_file: &Path) -> SocketAddr {
        let ca = CertificateAuthority::create("Test CA", CertificateValidity::for_days(1)).unwrap();
        let issued = ca
            .issue(&CertificateSpec::new(
                "collector",
                CertificateUsage::Server,
                &["127.0.0.1"],
            ))
            .unwrap();
        let pair = ca_file.with_file_name("collector.pem");
        std::fs::write(ca_file, ca.cert_pem()).unwrap();
        std::fs::write(&pair, issued.cert_pem + &issued.key_pem).unwrap();
        let tls = TlsContext::load(TlsSettings {
            cert_file: pair.clone(),
            key_file: pair,
            ..TlsSettings::default()
        })
        .unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, plain) = (listener.local_addr().unwrap(), self.address);
        tokio::spawn(async move {
            let mut outer = tls.accept(listener.accept().await?.0).await.unwrap();
            tokio::io::copy_bidirectional(&mut outer, &mut TcpStream::connect(plain).await?).await
        });
        address
    }
}

struct CollectorService(Arc<Mutex<Vec<Bytes>>>);

#[tonic::async_trait]
impl MetricsService for CollectorService {
    async fn export(
        &self,
        request: Request<ExportMetricsServiceRequest>,
    ) -> RpcResult<ExportMetricsServiceResponse> {
        let metrics = request.into_inner().resource_metrics;
        self.0.lock().extend(metrics);
        Ok(Response::new(ExportMetricsServiceResponse::default()))
    }
}
