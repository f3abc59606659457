//! The files of a founding by a call, in `v6-tickets`: its receipt, and the identities of a founder
//! that the call has reached and of a server that is still blank.

use afterimage_server::{Client, ClientConfig, NodeId, Server};

use super::{config, copy, golden};
use crate::cluster::{Chain, PATIENCE, Port};

#[tokio::test]
async fn an_interrupted_founding_goes_on_from_its_files() {
    let (parent, ports) = (tempfile::tempdir().unwrap(), [Port::new(), Port::new()]);
    let addresses = ports.each_ref().map(Port::address);
    let mut servers = Vec::new();
    for (id, port) in (1..).zip(&ports) {
        let config = config(parent.path(), id, &addresses);
        copy(&golden(&format!("v6-tickets/node-{id}")), &config.dir);
        let server = Server::start_on(port.listen(), config, Chain::default()).await;
        servers.push(server.unwrap());
    }
    let mut config = ClientConfig::new("golden", (1..).map(NodeId).zip(addresses));
    config.timeout = PATIENCE;
    let mut client = Client::new(config).unwrap();
    assert_eq!(client.propose("a").await.unwrap(), b"1");
    let founded = client.found(golden("v6-tickets/receipt")).await.unwrap();
    assert!(!founded.is_new);
    for server in servers {
        let status = server.status().await.unwrap();
        assert_eq!(status.cluster_id, Some(founded.cluster_id));
    }
}
