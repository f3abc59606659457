//! Mutual TLS. The certificate of node 3 of cluster `shop` must have the DNS name `node-3.shop`.

use std::fmt;
use std::sync::Arc;

use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::{self, RootCertStore, version};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::net::Stream;
use crate::rt::TcpStream;
use crate::wire::WireError;
use crate::{Error, NodeId};

/// The certificates of one server or client, for TLS 1.3.
///
/// Any certificate that the authority has signed may act as a client, which includes changing the
/// members. To act as node 3 of cluster `shop`, it must have the DNS name `node-3.shop`, and be
/// valid for both server and client authentication.
#[derive(Clone)]
pub struct Tls {
    acceptor: TlsAcceptor,
    connector: TlsConnector,
    own: Certificate,
}

impl Tls {
    /// Reads the certificates of the `authority` (several, while it is replaced), this party's own
    /// `certificate` followed by any intermediate ones, and its private `key`.
    pub fn from_pem(authority: &[u8], certificate: &[u8], key: &[u8]) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        for root in certificates(authority, "the authority")? {
            roots.add(root).map_err(invalid("the authority"))?;
        }
        let roots = Arc::new(roots);
        let chain = certificates(certificate, "the certificate")?;
        let key = PrivateKeyDer::from_pem_slice(key).map_err(invalid("the key"))?;
        #[allow(
            deprecated,
            reason = "ring has no post-quantum key exchange, but builds quickly"
        )]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
        let verifier = verifier.build().map_err(invalid("the authority"))?;
        let server = rustls::ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&version::TLS13])
            .map_err(invalid("the version"))?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(invalid("the certificate and its key"))?;
        let own = Certificate(chain[0].clone());
        let mut client = rustls::ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&version::TLS13])
            .map_err(invalid("the version"))?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)
            .map_err(invalid("the certificate and its key"))?;
        // A resumed session would outlive its certificate.
        client.resumption = rustls::client::Resumption::disabled();
        let mut server = server;
        server.send_tls13_tickets = 0;
        Ok(Tls {
            acceptor: Arc::new(server).into(),
            connector: Arc::new(client).into(),
            own,
        })
    }

    pub(crate) fn own(&self) -> &Certificate {
        &self.own
    }

    pub(crate) async fn connect(
        &self,
        stream: TcpStream,
        cluster: &str,
        to: NodeId,
    ) -> Result<Stream, WireError> {
        let name = node_name(cluster, to).map_err(WireError::Refused)?;
        let stream = self.connector.connect(name, stream).await;
        Ok(Box::new(stream.map_err(failed_handshake)?))
    }

    pub(crate) async fn accept(
        &self,
        stream: TcpStream,
    ) -> Result<(Stream, Certificate), WireError> {
        let stream = self.acceptor.accept(stream).await;
        let stream = stream.map_err(failed_handshake)?;
        let chain = stream.get_ref().1.peer_certificates();
        let Some(certificate) = chain.and_then(<[_]>::first).cloned() else {
            return Err(WireError::Refused("it has no certificate".to_owned()));
        };
        Ok((Box::new(stream), Certificate(certificate)))
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

#[derive(Clone)]
pub(crate) struct Certificate(CertificateDer<'static>);

impl Certificate {
    /// Fails unless its owner may act as this node.
    pub fn check_is_node(&self, cluster: &str, id: NodeId) -> Result<(), String> {
        let name = node_name(cluster, id)?;
        ParsedCertificate::try_from(&self.0)
            .and_then(|parsed| verify_server_name(&parsed, &name))
            .map_err(|error| format!("the certificate is not that of node {id}: {error}"))
    }
}

fn node_name(cluster: &str, id: NodeId) -> Result<ServerName<'static>, String> {
    let name = format!("node-{id}.{cluster}");
    ServerName::try_from(name.clone()).map_err(|error| format!("{name}: {error}"))
}

fn certificates(pem: &[u8], what: &'static str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match all.map_err(invalid(what))? {
        all if all.is_empty() => Err(invalid(what)("no certificate in PEM format")),
        all => Ok(all),
    }
}

fn invalid<E: fmt::Display>(what: &'static str) -> impl FnOnce(E) -> Error {
    move |error| Error::Config(format!("TLS: {what}: {error}"))
}

fn failed_handshake(error: std::io::Error) -> WireError {
    match error.kind() {
        std::io::ErrorKind::InvalidData => WireError::Refused(format!("TLS: {error}")),
        _ => WireError::Io(error),
    }
}
