//! Mutual TLS, with the certificates of `certificates.sh`.
#![allow(clippy::disallowed_methods, reason = "certificates are real files")]

use std::path::Path;
use std::process::{Command, Output};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use afterimage_prerequisites::{program, require};
use afterimage_server::{Client, ClientConfig, Error, NodeId, Security, Server, Tls};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::{TlsConnector, rustls};

use crate::cluster::{Chain, Cluster};
use crate::refusing::{Reasons, frame, hello};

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

    fn shell(&self, script: &str) -> Output {
        let mut shell = Command::new("sh");
        shell.env(
            "SCRIPT",
            concat!(env!("CARGO_MANIFEST_DIR"), "/certificates.sh"),
        );
        shell
            .args(["-ec", script])
            .current_dir(&self.0)
            .output()
            .unwrap()
    }

    /// Signs a certificate with the DNS name of node 1.
    fn issue(&self, name: &str, issuer: &str, days: i32, extension: &str) {
        let output = self.shell(&format!(
            "openssl req -new -config /dev/null -subj /CN={name} -newkey ed25519 -noenc \
             -keyout {name}.key -addext subjectAltName=DNS:node-1.test -addext {extension} |
             openssl x509 -req -copy_extensions copy -CA {issuer}.pem -CAkey {issuer}.key \
             -days {days} -out {name}.pem"
        ));
        assert!(output.status.success(), "{output:?}");
    }

    fn tls(&self, name: &str) -> Result<Tls, Error> {
        let own = |extension| self.0.path().join(name).with_extension(extension);
        Tls::from_files(self.0.path().join("authority.pem"), own("pem"), own("key"))
    }

    fn read(&self, name: &str, extension: &str) -> Vec<u8> {
        std::fs::read(self.0.path().join(format!("{name}.{extension}"))).unwrap()
    }

    fn security(&self, name: &str) -> Security {
        Security::Tls(self.tls(name).unwrap())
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
    peer.write_all(&hello(Some(2))).await.unwrap();
    let mut welcome = [9; 6];
    peer.read_exact(&mut welcome).await.unwrap();
    assert_eq!(welcome[4..], [2, 6], "accepted");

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

const BOTH_USES: &str = "extendedKeyUsage=serverAuth,clientAuth";

/// With a certificate for each way to be refused, and the cause that must be named.
fn flawed() -> (Authority, [(&'static str, &'static str); 5]) {
    let (ours, other) = (Authority::new(), Authority::new());
    ours.issue("expired", "authority", -1, BOTH_USES);
    ours.issue(
        "foreign",
        other.0.path().join("authority").to_str().unwrap(),
        9,
        BOTH_USES,
    );
    ours.issue(
        "intermediate",
        "authority",
        5,
        "basicConstraints=critical,CA:TRUE",
    );
    ours.issue("indirect", "intermediate", 9, BOTH_USES);
    ours.issue("server-only", "authority", 9, "extendedKeyUsage=serverAuth");
    ours.issue("client-only", "authority", 9, "extendedKeyUsage=clientAuth");
    (
        ours,
        [
            ("expired", "has expired"),
            ("foreign", "another authority"),
            ("indirect", "lacks an intermediate"),
            ("server-only", "key usage"),
            ("client-only", "key usage"),
        ],
    )
}

#[tokio::test]
async fn a_certificate_that_peers_would_refuse_is_refused_at_a_start_and_a_reload() {
    require!(program("openssl"));
    let ((authority, flaws), mut cluster) = (flawed(), Cluster::stopped(1));
    let (in_use, mut config) = (authority.tls("node-1").unwrap(), cluster.config(ID));
    config.security = Security::Tls(in_use.clone());
    cluster.start(config.clone()).await;
    for (name, cause) in flaws {
        config.security = authority.security(name);
        let at_start = Server::start(config.clone(), Chain::default())
            .await
            .unwrap_err();
        for error in [
            at_start,
            in_use.replace(&authority.tls(name).unwrap()).unwrap_err(),
        ] {
            assert!(error.to_string().contains(cause), "{name}: {error}");
        }
    }

    let log = Arc::new(Mutex::new(String::new()));
    let sink = log.clone();
    crate::logs::capture(move |line| *sink.lock().unwrap() += line);
    authority.shell("cp indirect.key node-1.key; cp indirect.pem node-1.pem");
    cluster
        .until(ID, |_| log.lock().unwrap().contains("not reloaded"))
        .await;
    authority.client(&cluster).propose("a").await.unwrap();
    let mut running = authority.client(&cluster);
    let error = running.status(ID).await.unwrap().certificate_error;
    assert!(error.unwrap().contains("lacks an intermediate"));
    // From now on, only the intermediate authority is trusted on both sides.
    authority.shell("cat intermediate.pem >> node-1.pem; cp intermediate.pem authority.pem");
    let soon = Some(SystemTime::now() + Duration::from_hours(5 * 24));
    cluster
        .until(ID, |status| status.certificate_expiry < soon)
        .await;
    running.status(ID).await.unwrap_err();
    authority.shell("cp node-1.key client.key; cp node-1.pem client.pem");
    let status = running.status(ID).await.unwrap();
    assert_eq!(status.certificate_error, None);
    assert!(status.certificate_expiry > Some(SystemTime::now()));
}

#[tokio::test]
async fn a_permanent_refusal_is_not_retried() {
    require!(program("openssl"));
    let ((ours, flaws), other) = (flawed(), Authority::new());
    let (mut secure, plain) = (Cluster::stopped(3), Cluster::started(1).await);
    for id in [1, 2].map(NodeId) {
        ours.start(&mut secure, id).await;
    }
    let own = flaws[..3]
        .iter()
        .map(|(name, cause)| (&secure, ours.security(name), *cause));
    for (cluster, security, cause) in own.chain([
        (
            &secure,
            ours.security("server-only"),
            "not valid for this use",
        ),
        (
            &secure,
            other.security("client"),
            "it is from another authority",
        ),
        (&secure, Security::Loopback, "it expects TLS"),
        (&plain, ours.security("client"), "does not use TLS"),
    ]) {
        for mut config in [
            cluster.client_config(),
            ClientConfig::through("test", [cluster.address(ID)]),
        ] {
            config.security = security.clone();
            let error = Client::new(config).unwrap().propose("a").await.unwrap_err();
            assert!(
                matches!(&error, Error::Unavailable(why)
                    if why.starts_with("no server can be used") && why.contains(cause)),
                "{cause}: {error}"
            );
        }
    }

    // One member that refuses, while the others are down, says nothing about those.
    let down = Cluster::stopped(3);
    let mut config = down.client_config();
    config.members.insert(ID, secure.address(ID));
    config.timeout = Duration::from_millis(300);
    let result = Client::new(config).unwrap().read("").await;
    assert!(
        matches!(&result, Err(Error::Unavailable(why)) if why.starts_with("no answer in")),
        "{result:?}"
    );
}

#[tokio::test]
async fn a_client_founds_a_cluster_only_if_the_server_allows_that() {
    require!(program("openssl"));
    let authority = Authority::new();
    for operators_only in [true, false] {
        let mut cluster = Cluster::stopped(1);
        let mut config = cluster.config(ID);
        config.security = authority.security("node-1");
        config.operators_only &= operators_only;
        cluster.join(config).await;
        let receipt = cluster.dir.path().join("receipt");
        match authority.client(&cluster).found(receipt).await {
            Ok(_) if !operators_only => {}
            Err(Error::Refused(why)) if operators_only && why.contains("`operator.test`") => {}
            other => panic!("{operators_only}: {other:?}"),
        }
    }
}

#[tokio::test]
async fn only_an_operator_operates_also_through_another_member() {
    require!(program("openssl"));
    let (authority, mut cluster, learner) = (Authority::new(), Cluster::stopped(1), NodeId(2));
    for id in [ID, learner] {
        authority.start(&mut cluster, id).await;
    }
    for via in [ID, learner] {
        let path = cluster.dir.path().join(format!("backup-{via}"));
        for name in ["operator", "client"] {
            let mut config = ClientConfig::through("test", [cluster.address(via)]);
            config.security = authority.security(name);
            let mut client = Client::new(config).unwrap();
            client.propose("a").await.unwrap();
            client.status(ID).await.unwrap();
            for result in [
                client.add_learner(learner, cluster.address(learner)).await,
                client.promote(ID).await,
                client.remove(NodeId(9)).await,
                client.transfer_leadership(ID).await,
                client.snapshot(ID).await.map(drop),
                client.compare_states().await.map(drop),
                client.backup(path.with_extension(name)).await.map(drop),
            ] {
                match result {
                    Ok(()) if name == "operator" => {}
                    Err(Error::Refused(why))
                        if name == "client" && why.contains("`operator.test`") => {}
                    other => panic!("{name} through node {via}: {other:?}"),
                }
            }
        }
    }
    // The call that begins a backup, and the hello of a member that forwards.
    let client = b"aftrimge\x06\x04test\x01\0";
    for (bytes, expected) in [
        ([frame(client), frame(&[16])].concat(), "`operator.test`"),
        (
            frame(&[&client[..], &[13, 2, 1, 2]].concat()),
            "not that of node 2",
        ),
    ] {
        let (mut stream, mut answers) = (
            authority
                .connect(&cluster, Some((&authority, "client")))
                .await,
            Vec::new(),
        );
        stream.write_all(&bytes).await.unwrap();
        while !String::from_utf8_lossy(&answers).contains(expected) {
            assert!(
                stream.read_buf(&mut answers).await.unwrap() > 0,
                "{expected}"
            );
        }
    }
}

#[tokio::test]
async fn pem_files_are_read_as_editors_save_them() {
    require!(program("openssl"));
    let ((authority, _), mut cluster) = (flawed(), Cluster::stopped(1));
    let forms: [fn(&str) -> Vec<u8>; 5] = [
        |text| format!("\u{feff}{text}").into(),
        |text| text.replace('\n', "\r\n").into(),
        |text| format!("  {}", text.replace('\n', " \n  ")).into(),
        |text| text.trim().into(),
        |text| {
            format!("\u{feff}{text}")
                .encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect()
        },
    ];
    for form in forms {
        let read =
            |name, extension| form(str::from_utf8(&authority.read(name, extension)).unwrap());
        let roots = [read("authority", "pem"), read("foreign", "pem")].concat();
        let chain = [read("indirect", "pem"), read("intermediate", "pem")].concat();
        let mut config = cluster.config(ID);
        config.security =
            Security::Tls(Tls::from_pem(&roots, &chain, &read("indirect", "key")).unwrap());
        cluster.start(config).await;
        cluster.stop(ID).await;
    }
    let pem = authority.read("authority", "pem");
    let unmarked = Vec::from_iter(pem.iter().flat_map(|byte| [*byte, 0]));
    let error = Tls::from_pem(&unmarked, &pem, &pem).unwrap_err();
    assert!(error.to_string().contains("byte order mark"), "{error}");
    for format in ["", "-traditional"] {
        authority.shell(&format!(
            "openssl pkey -in node-2.key {format} -aes128 -passout pass:word -out node-1.key"
        ));
        let error = authority.tls("node-1").unwrap_err();
        assert!(error.to_string().contains("it is encrypted"), "{error}");
    }
}

#[test]
fn the_script_checks_its_arguments_and_what_it_keeps() {
    require!(program("openssl"));
    let authority = Authority::new();
    let kept = authority.read("node-1", "pem");
    assert!(authority.shell("\"$SCRIPT\" test 1 4").status.success());
    assert_eq!(authority.read("node-1", "pem"), kept);
    let foreign = Authority::new().read("node-3", "pem");
    std::fs::write(authority.0.path().join("node-3.pem"), foreign).unwrap();
    for (arguments, cause) in [
        ("", "usage"),
        ("--help", "usage"),
        ("1 2 5", "begin with a letter"),
        ("Test 5", "a-z"),
        ("test 5 1,2", "'1,2'"),
        ("test 5 01", "leading zeros"),
        ("test 5 18446744073709551616", "64-bit"),
        ("shop 5", "is for CN=authority.test"),
        ("test 5 3", "has not signed it"),
    ] {
        let output = authority.shell(&format!("\"$SCRIPT\" {arguments}"));
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(cause),
            "{output:?}"
        );
        assert!(!authority.0.path().join("node-5.key").exists());
    }
}
