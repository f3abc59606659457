//! Afterimage's Raft server as a closure, and the example of OpenRaft as a binary, under all faults.
//!
//! Run it from the root of the workspace, after `cargo test --no-run` has built that example.
#![cfg(all(target_os = "linux", target_arch = "x86_64"))]

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use afterimage_server::{
    Client, ClientConfig, Config, Error, InMemory, Index, NodeId, Security, Server, State,
};
use afterimage_service::{ClientResult, Cluster, NoEffect, Node, RegisterClient, Serves, blocking};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const NAME: &str = "registers";
const SEEDS: u64 = 4;
const TIMEOUT: Duration = Duration::from_secs(1);

fn address(node: Node) -> String {
    format!("{}:7400", node.host())
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Registers(BTreeMap<String, String>);

impl State for Registers {
    fn apply(&mut self, _: Index, command: &[u8]) -> Vec<u8> {
        let (key, value) = serde_json::from_slice(command).unwrap();
        self.0.insert(key, value);
        Vec::new()
    }

    fn query(&self, key: &[u8]) -> Vec<u8> {
        serde_json::to_vec(&self.0.get(str::from_utf8(key).unwrap())).unwrap()
    }
}

async fn serve(node: Node) -> Result<(), Error> {
    let members = || node.all().map(|node| (NodeId(node.id()), address(node)));
    let dir = node.dir().join("server");
    let mut config = Config::new(NAME, NodeId(node.id()), dir, members());
    config.security = Security::Plaintext;
    // So that a run of a few hundred writes has snapshots and several segments.
    config.snapshot_every = 60;
    config.store.trailing_entries = 10;
    config.store.segment_bytes = 4 << 10;
    config.store.reserve_bytes = 64 << 10;
    let server = Server::start(config, InMemory::<Registers>::default()).await?;
    let receipt = node.dir().join("receipt");
    if node.id() == 1 && !receipt.exists() {
        let mut config = ClientConfig::new(NAME, members());
        config.security = Security::Plaintext;
        Client::new(config)?.found(receipt).await?;
    }
    server.stopped().await
}

struct ServerClient(Client);

impl ServerClient {
    fn new(node: Node) -> Result<Self, Error> {
        let mut config = ClientConfig::through(NAME, [address(node)]);
        config.security = Security::Plaintext;
        config.timeout = TIMEOUT;
        Client::new(config).map(ServerClient)
    }
}

impl RegisterClient for ServerClient {
    async fn write(&mut self, key: &str, value: &str) -> ClientResult<()> {
        match self.0.propose(serde_json::to_vec(&(key, value))?).await {
            Ok(_) => Ok(()),
            Err(error @ Error::Unknown(_)) => Err(error.into()),
            Err(error) => Err(NoEffect(error.to_string()).into()),
        }
    }

    async fn read(&mut self, key: &str) -> ClientResult<Option<String>> {
        Ok(serde_json::from_slice(&self.0.read(key).await?)?)
    }
}

#[test]
fn the_server_is_linearizable() {
    let cluster = Cluster::new().nodes(3, serve).register(ServerClient::new);
    cluster.seeds(SEEDS).run().assert();
}

/// It speaks the lines of `engine/openraft/examples/kv/wire.rs`.
struct OpenRaftClient(BufReader<TcpStream>);

impl OpenRaftClient {
    fn connect(node: Node) -> ClientResult<Self> {
        let stream = TcpStream::connect(address(node))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let mut client = OpenRaftClient(BufReader::new(stream));
        if node.id() == 1 {
            client.call(&json!("Initialize"))?;
        }
        Ok(client)
    }

    fn call(&mut self, request: &Value) -> ClientResult<Value> {
        (self.0.get_mut()).write_all(format!("{request}\n").as_bytes())?;
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        let reply: Value = serde_json::from_str(&line)?;
        match reply["Failed"].as_str() {
            Some(why) => Err(why.into()),
            None => Ok(reply),
        }
    }
}

impl blocking::RegisterClient for OpenRaftClient {
    fn write(&mut self, key: &str, value: &str) -> ClientResult<()> {
        let reply = self.call(&json!({ "Put": { "key": key, "value": value } }))?;
        assert_eq!(reply, "Done");
        Ok(())
    }

    fn read(&mut self, key: &str) -> ClientResult<Option<String>> {
        let reply = self.call(&json!("Read"))?;
        let mut map = BTreeMap::<String, String>::deserialize(&reply["Map"]["map"]).unwrap();
        Ok(map.remove(key))
    }
}

#[test]
fn the_example_of_openraft_is_linearizable() {
    let binary = afterimage_prerequisites::built("examples/openraft-kv").unwrap();
    let addresses = "n1:7400,n2:7400,n3:7400";
    let command = [
        binary.to_str().unwrap(),
        "node",
        "{id}",
        "{data}",
        addresses,
    ];
    Cluster::new()
        .binaries(3, command)
        .serves(Serves::AsLeader)
        // The clients run `built` too.
        .env(
            "LD_LIBRARY_PATH",
            binary.ancestors().nth(2).unwrap().to_str().unwrap(),
        )
        .register(OpenRaftClient::connect)
        .seeds(SEEDS)
        .run()
        .assert();
}
