//! One set of PEM files, parsed and checked.

use std::fmt;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use tokio_rustls::rustls::{self, DigitallySignedStruct, RootCertStore, SignatureScheme, version};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use x509_cert::der::Decode;

use super::Certificate;
use super::causes::flaw;
use crate::{Error, NodeId};

pub struct Keys {
    pub acceptor: TlsAcceptor,
    pub connector: TlsConnector,
    /// It checks no name: behind a load balancer, only the welcome says which node has answered.
    pub connector_to_any: TlsConnector,
    pub expiry: Option<SystemTime>,
    chain: Vec<CertificateDer<'static>>,
    of_servers: Arc<AnyName>,
    of_clients: Arc<dyn ClientCertVerifier>,
}

impl Keys {
    pub fn parse(authority: &[u8], certificate: &[u8], key: &[u8]) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        for root in certificates(authority, "the authority")? {
            roots.add(root).map_err(invalid("the authority"))?;
        }
        let roots = Arc::new(roots);
        let (chain, key) = (
            certificates(certificate, "the certificate")?,
            private_key(key)?,
        );
        #[allow(
            deprecated,
            reason = "ring has no post-quantum key exchange, but builds quickly"
        )]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let of_clients =
            WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
        let of_clients = of_clients.build().map_err(invalid("the authority"))?;
        let named = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone());
        let named = named.build().map_err(invalid("the authority"))?;
        let mut server = rustls::ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&version::TLS13])
            .map_err(invalid("the version"))?
            .with_client_cert_verifier(of_clients.clone())
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(|error| match error {
                rustls::Error::InconsistentKeys(_) => "they do not belong together".to_owned(),
                other => other.to_string(),
            })
            .map_err(invalid("the certificate and its key"))?;
        let mut client = rustls::ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&version::TLS13])
            .map_err(invalid("the version"))?
            .with_webpki_verifier(named.clone())
            .with_client_auth_cert(chain.clone(), key)
            .map_err(invalid("the certificate and its key"))?;
        // A resumed session would outlive its certificate.
        client.resumption = rustls::client::Resumption::disabled();
        server.send_tls13_tickets = 0;
        let (of_servers, mut to_any) = (
            Arc::new(AnyName {
                named,
                roots,
                provider,
            }),
            client.clone(),
        );
        to_any
            .dangerous()
            .set_certificate_verifier(of_servers.clone());
        Ok(Keys {
            acceptor: Arc::new(server).into(),
            connector: Arc::new(client).into(),
            connector_to_any: Arc::new(to_any).into(),
            // An unreadable date counts as the least, so that the expiry is unknown and not wrong.
            expiry: chain.iter().map(expiry).min().flatten(),
            chain,
            of_servers,
            of_clients,
        })
    }

    pub fn has_certificates_of(&self, other: &Keys) -> bool {
        self.chain == other.chain && self.of_servers.roots.roots == other.of_servers.roots.roots
    }

    /// Checks the certificate as a peer with the same authority will, in both directions.
    pub fn check_as_node(&self, cluster: &str, id: NodeId) -> Result<(), Error> {
        let (own, rest, now) = (&self.chain[0], &self.chain[1..], UnixTime::now());
        Certificate(own.clone())
            .check_is_node(cluster, id)
            .map_err(Error::Config)?;
        let as_client = |()| self.of_clients.verify_client_cert(own, rest, now).map(drop);
        self.of_servers
            .verify(own, rest, now)
            .and_then(as_client)
            .map_err(|error| {
                let flaw = flaw(&error);
                Error::Config(format!(
                    "TLS: the peers would refuse the certificate of node {id}, which {flaw}"
                ))
            })
    }
}

fn expiry(certificate: &CertificateDer<'_>) -> Option<SystemTime> {
    let parsed = x509_cert::Certificate::from_der(certificate).ok()?;
    Some(
        UNIX_EPOCH
            + parsed
                .tbs_certificate()
                .validity()
                .not_after
                .to_unix_duration(),
    )
}

/// The parser skips a section without a word if anything precedes its first line, such as a byte
/// order mark or an indentation. Files that were joined have those in the middle too.
fn normalized(pem: &[u8], what: &'static str) -> Result<String, Error> {
    // A section is ASCII, so other bytes are either in a comment or refused by the parser.
    let (text, ..) = encoding_rs::UTF_8.decode(pem);
    if text.contains('\0') {
        return Err(invalid(what)(
            "it is no text in PEM format: save it as UTF-8, or as UTF-16 with a byte order mark",
        ));
    }
    let text = text
        .replace('\u{feff}', "")
        .replace("----------BEGIN", "-----\n-----BEGIN");
    let lines = text.split(['\r', '\n']);
    Ok(lines.flat_map(|line| [line.trim(), "\n"]).collect())
}

fn certificates(pem: &[u8], what: &'static str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let all: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(normalized(pem, what)?.as_bytes()).collect();
    match all.map_err(invalid(what))? {
        all if all.is_empty() => Err(invalid(what)("no certificate in PEM format")),
        all => Ok(all),
    }
}

fn private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, Error> {
    let text = normalized(pem, "the key")?;
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| {
        if text.contains("BEGIN ENCRYPTED") || text.contains("4,ENCRYPTED") {
            invalid("the key")("it is encrypted; `openssl pkey -in FILE` decrypts it")
        } else {
            invalid("the key")(format!("no private key in PEM format: {error}"))
        }
    })
}

fn invalid<E: fmt::Display>(what: &'static str) -> impl FnOnce(E) -> Error {
    move |error| Error::Config(format!("TLS: {what}: {error}"))
}

/// Checks all of a server's certificate but its name.
#[derive(Debug)]
struct AnyName {
    named: Arc<WebPkiServerVerifier>,
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
}

impl AnyName {
    fn verify(
        &self,
        own: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let (own, algorithms) = (
            ParsedCertificate::try_from(own)?,
            self.provider.signature_verification_algorithms.all,
        );
        verify_server_cert_signed_by_trust_anchor(&own, &self.roots, rest, now, algorithms)
    }
}

impl ServerCertVerifier for AnyName {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.verify(own, rest, now)
            .map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.named.verify_tls12_signature(message, own, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.named.verify_tls13_signature(message, own, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.named.supported_verify_schemes()
    }
}
