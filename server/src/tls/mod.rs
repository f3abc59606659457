//! Mutual TLS. The certificate of node 3 of cluster `shop` must have the DNS name `node-3.shop`.

mod causes;
mod keys;

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use tokio_rustls::rustls::client::verify_server_name;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::server::ParsedCertificate;
use tracing::{error, info};

pub use self::causes::failed_handshake;

use self::keys::Keys;
use crate::net::Stream;
use crate::rt::{self, TcpStream};
use crate::wire::WireError;
use crate::workers::on_thread;
use crate::{Error, NodeId, lock};

/// The certificates of one server or client, for TLS 1.3. Clones share them.
///
/// Any certificate that the authority has signed may act as a client. Changing the members needs
/// an operator's: see [`Config::operators_only`](crate::Config::operators_only). To act as node 3
/// of cluster `shop`, it must have the DNS name `node-3.shop`, and be valid for both server and
/// client authentication.
#[derive(Clone)]
pub struct Tls(Arc<Mutex<Current>>);

struct Current {
    keys: Arc<Keys>,
    files: Option<[PathBuf; 3]>,
    /// Why the files were not taken at the last reload.
    error: Option<String>,
    /// The servers that use it, by cluster and ID.
    nodes: BTreeSet<(String, NodeId)>,
}

impl Tls {
    /// Reads the certificates of the `authority` (several, while it is replaced), this party's own
    /// `certificate` followed by any intermediate ones, and its private `key`.
    pub fn from_pem(authority: &[u8], certificate: &[u8], key: &[u8]) -> Result<Self, Error> {
        Ok(Tls(Arc::new(Mutex::new(Current {
            keys: Arc::new(Keys::parse(authority, certificate, key)?),
            files: None,
            error: None,
            nodes: BTreeSet::new(),
        }))))
    }

    /// Like [`Tls::from_pem`]. A server reads the files again every five election timeouts, and a
    /// client when a server refuses it. If they can't be used, either logs an error and keeps what it
    /// has.
    #[allow(clippy::disallowed_methods, reason = "certificates are real files")]
    pub fn from_files(
        authority: impl Into<PathBuf>,
        certificate: impl Into<PathBuf>,
        key: impl Into<PathBuf>,
    ) -> Result<Self, Error> {
        let files = [authority.into(), certificate.into(), key.into()];
        let read = |path: &PathBuf| {
            std::fs::read(path).map_err(Error::io(format!("read {}", path.display())))
        };
        let [authority, certificate, key] = files.each_ref().map(read);
        let tls =
            Tls::from_pem(&authority?, &certificate?, &key?).map_err(|error| match error {
                Error::Config(why) => Error::Config(format!("{why} (the files are {files:?})")),
                other => other,
            })?;
        lock(&tls.0).files = Some(files);
        Ok(tls)
    }

    /// Makes all clones use `new` for their next connections. It fails, and changes nothing, if a
    /// server that uses this would not start with `new`.
    pub fn replace(&self, new: &Tls) -> Result<(), Error> {
        let keys = new.keys();
        let files = lock(&new.0).files.clone();
        let mut current = lock(&self.0);
        for (cluster, id) in &current.nodes {
            keys.check_as_node(cluster, *id)?;
        }
        (current.keys, current.files, current.error) = (keys, files, None);
        Ok(())
    }

    pub(crate) fn expiry(&self) -> Option<SystemTime> {
        self.keys().expiry
    }

    fn keys(&self) -> Arc<Keys> {
        lock(&self.0).keys.clone()
    }

    pub(crate) fn serve_as(&self, cluster: &str, id: NodeId) -> Result<(), Error> {
        let mut current = lock(&self.0);
        current.keys.check_as_node(cluster, id)?;
        current.nodes.insert((cluster.to_owned(), id));
        Ok(())
    }

    pub(crate) fn error(&self) -> Option<String> {
        lock(&self.0).error.clone()
    }

    pub(crate) async fn watch(self, id: NodeId, period: Duration) {
        loop {
            rt::sleep(period).await;
            self.reload(Some(id.0)).await;
        }
    }

    /// Connects, and once more if that is refused and the files have other certificates by now.
    pub(crate) async fn retry_renewed<T, F: Future<Output = Result<T, WireError>>>(
        &self,
        connect: impl Fn() -> F,
    ) -> Result<T, WireError> {
        let used = self.keys();
        let refusal = match connect().await {
            Err(refusal @ WireError::Permanent(_)) => refusal,
            other => return other,
        };
        self.reload(None).await;
        if used.has_certificates_of(&self.keys()) {
            return Err(refusal);
        }
        connect().await
    }

    async fn reload(&self, node: Option<u64>) {
        let Some([authority, certificate, key]) = lock(&self.0).files.clone() else {
            return;
        };
        let before = self.keys();
        let new = on_thread(|| Tls::from_files(authority, certificate, key)).await;
        if !Arc::ptr_eq(&before, &self.keys()) {
            return; // `replace` was called meanwhile.
        }
        // Also if nothing has changed: the certificate may have expired.
        if let Err(why) = new.and_then(|new| self.replace(&new)) {
            let last = lock(&self.0).error.replace(why.to_string());
            if last != Some(why.to_string()) {
                error!(node, "the certificates are not reloaded: {why}");
            }
        } else if !before.has_certificates_of(&self.keys()) {
            info!(node, "reloaded the certificates");
        }
    }

    pub(crate) async fn connect(
        &self,
        stream: TcpStream,
        cluster: &str,
        to: Option<NodeId>,
    ) -> Result<(Stream, Certificate), WireError> {
        let keys = self.keys();
        let (connector, name) = match to {
            Some(id) => (&keys.connector, node_name(cluster, id)),
            None => (&keys.connector_to_any, cluster.to_owned()),
        };
        let name = server_name(name).map_err(WireError::Permanent)?;
        let stream = connector
            .connect(name, stream)
            .await
            .map_err(failed_handshake)?;
        let certificate = Certificate::first_of(stream.get_ref().1.peer_certificates())?;
        Ok((Box::new(stream), certificate))
    }

    pub(crate) async fn accept(
        &self,
        stream: TcpStream,
    ) -> Result<(Stream, Certificate), WireError> {
        let stream = self
            .keys()
            .acceptor
            .accept(stream)
            .await
            .map_err(failed_handshake)?;
        let certificate = Certificate::first_of(stream.get_ref().1.peer_certificates())?;
        Ok((Box::new(stream), certificate))
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

pub struct Certificate(CertificateDer<'static>);

impl Certificate {
    fn first_of(chain: Option<&[CertificateDer<'static>]>) -> Result<Self, WireError> {
        let first = chain.and_then(<[_]>::first).cloned().map(Certificate);
        first.ok_or_else(|| WireError::Permanent("it has no certificate".to_owned()))
    }

    /// Fails unless its owner may act as this node.
    pub fn check_is_node(&self, cluster: &str, id: NodeId) -> Result<(), String> {
        self.check_name(node_name(cluster, id))
            .map_err(|error| format!("the certificate is not that of node {id}: {error}"))
    }

    pub fn check_name(&self, name: String) -> Result<(), String> {
        let name = server_name(name)?;
        ParsedCertificate::try_from(&self.0)
            .and_then(|parsed| verify_server_name(&parsed, &name))
            .map_err(|error| error.to_string())
    }
}

fn node_name(cluster: &str, id: NodeId) -> String {
    format!("node-{id}.{cluster}")
}

fn server_name(name: String) -> Result<ServerName<'static>, String> {
    ServerName::try_from(name.clone()).map_err(|error| format!("{name}: {error}"))
}
