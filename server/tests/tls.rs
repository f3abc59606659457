//! Mutual TLS, with the certificates of `certificates.sh`.
#![allow(clippy::disallowed_methods, reason = "certificates are real files")]

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use afterimage_prerequisites::{program, require};
use afterimage_server::{Client, Error, NodeId, Security, Server, Tls};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::{TlsConnector, rustls};

use crate::cluster::{Chain, Cluster};
use crate::refusing::{Reasons, hello, new_hello};

const ID: NodeId = NodeId(1);

struct Authority(TempDir);

impl Authority {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("certificates.sh");
        let mut command = Command::new(script);
        let output = command
            .args(["test", "1", "2", "3"])
            .current_dir(&dir)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        Authority(dir)
    }

    fn read(&self, name: &str, extension: &str) -> Vec<u8> {
        std::fs::read(self.0.path().join(format!("{name}.{extension}"))).unwrap()
    }

    fn security(&self, name: &str) -> Security {
        let (certificate, key) = (self.read(name, "pem"), self.read(name, "key"));
        Security::Tls(Tls::from_pem(&self.read("authority", "pem"), &certificate, &key).unwrap())
    }

    async fn start(&self, cluster: &mut Cluster, id: NodeId) {
        let mut config = cluster.config(id);
        config.security = self.security(&format!("node-{id}"));
        cluster.start(config).await;
    }

    fn client(&self, cluster: &Cluster) -> Client {
        let mut config = cluster.client_config();
        config.security = self.security("client");
        Client::new(config).unwrap()
    }

    /// Connects to node 1 with a certificate of any authority, or with none.
    async fn connect(&self, to: &Cluster, own: Option<(&Authority, &str)>) -> TlsStream<TcpStream> {
        let parse = |pem: Vec<u8>| CertificateDer::from_pem_slice(&pem).unwrap();
        let mut roots = rustls::RootCertStore::empty();
        roots.add(parse(self.read("authority", "pem"))).unwrap();
        #[allow(deprecated, reason = "it takes the ring provider, as the server does")]
        let config = rustls::ClientConfig::builder().with_root_certificates(roots);
        let config = if let Some((issuer, name)) = own {
            let key = PrivateKeyDer::from_pem_slice(&issuer.read(name, "key")).unwrap();
            config
                .with_client_auth_cert(vec![parse(issuer.read(name, "pem"))], key)
                .unwrap()
        } else {
            config.with_no_client_auth()
        };
        let stream = TcpStream::connect(to.address(ID)).await.unwrap();
        let name = "node-1.test".try_into().unwrap();
        TlsConnector::from(Arc::new(config))
            .connect(name, stream)
            .await
            .unwrap()
    }
}

#[tokio::test]
async fn a_cluster_serves_over_tls() {
    require!(program("openssl"));
    let (authority, mut cluster) = (Authority::new(), Cluster::stopped(3));
    for id in [1, 2, 3].map(NodeId) {
        authority.start(&mut cluster, id).await;
    }
    let mut client = authority.client(&cluster);
    client.propose([7; 100_000]).await.unwrap();
    cluster.stop(client.leader().unwrap()).await;
    assert_eq!(client.read("").await.unwrap(), [7; 100_000]);
}

#[tokio::test]
async fn each_party_must_prove_who_it_is() {
    require!(program("openssl"));
    let (ours, other) = (Authority::new(), Authority::new());
    let (reasons, mut cluster) = (Reasons::capture(), Cluster::stopped(1));
    ours.start(&mut cluster, ID).await;

    let plain = TcpStream::connect(cluster.address(ID)).await.unwrap();
    reasons.check(plain, &hello(None), "TLS: ").await;
    for (own, peer, expected) in [
        (None, None, "no certificates"),
        (Some((&other, "client")), None, "invalid peer certificate"),
        (
            Some((&other, "node-2")),
            Some(2),
            "invalid peer certificate",
        ),
        (Some((&ours, "client")), Some(2), "not that of node 2"),
        (Some((&ours, "node-3")), Some(2), "not that of node 2"),
    ] {
        reasons
            .check(ours.connect(&cluster, own).await, &hello(peer), expected)
            .await;
    }
    let mut peer = ours.connect(&cluster, Some((&ours, "node-2"))).await;
    peer.write_all(&new_hello(2)).await.unwrap();
    let mut welcome = [9; 6];
    peer.read_exact(&mut welcome).await.unwrap();
    assert_eq!(welcome[4..], [2, 2], "accepted");

    // A client checks the server too: who has signed it, and which node it is.
    let untrusted = other
        .client(&cluster)
        .status(ID)
        .await
        .unwrap_err()
        .to_string();
    assert!(
        untrusted.contains("invalid peer certificate"),
        "{untrusted}"
    );
    let mut config = cluster.client_config();
    config.members.insert(NodeId(2), cluster.address(ID));
    config.security = ours.security("client");
    let other_node = Client::new(config).unwrap().status(NodeId(2)).await;
    let other_node = other_node.unwrap_err().to_string();
    assert!(other_node.contains("not valid for name"), "{other_node}");
    let plain = cluster.client().status(ID).await.unwrap_err().to_string();
    assert!(plain.contains("expects TLS"), "{plain}");

    assert_eq!(ours.client(&cluster).propose("a").await.unwrap(), b"1");
}

#[tokio::test]
async fn wrong_files_are_refused_at_the_start() {
    require!(program("openssl"));
    let (authority, cluster) = (Authority::new(), Cluster::stopped(1));
    let mut config = cluster.config(ID);
    config.security = authority.security("node-2");
    let error = Server::start(config, Chain::default()).await.unwrap_err();
    assert!(error.to_string().contains("not that of node 1"), "{error}");

    let (root, own) = (
        authority.read("authority", "pem"),
        authority.read("node-1", "pem"),
    );
    let (key, other_key) = (
        authority.read("node-1", "key"),
        authority.read("node-2", "key"),
    );
    for [root, own, key] in [
        [&key, &own, &key],
        [&root, &key, &key],
        [&root, &own, &own],
        [&root, &own, &other_key],
    ] {
        assert!(matches!(
            Tls::from_pem(root, own, key),
            Err(Error::Config(_))
        ));
    }
}
