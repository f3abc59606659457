//! A service that is compiled against both versions, and so uses only released items.
#![allow(clippy::disallowed_methods, reason = "certificates are real files")]

use std::io::Cursor;
use std::path::PathBuf;
use std::time::Duration;

use afterimage_server::{
    Client, ClientConfig, Config, Error, Index, NodeId, Security, SnapshotSource, StateMachine, Tls,
};

pub const FOUNDERS: usize = 3;

/// Concatenates its commands, and answers with the length so far.
#[derive(Default)]
pub struct Journal(Vec<u8>);

impl StateMachine for Journal {
    fn apply(&mut self, _: Index, command: &[u8]) -> Vec<u8> {
        self.0.extend(command);
        self.0.len().to_string().into()
    }
    fn query(&self, _: &[u8]) -> Vec<u8> {
        self.0.clone()
    }
    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        Box::new(Cursor::new(self.0.clone()))
    }
    fn reset(&mut self) {
        self.0.clear();
    }
    fn restore(&mut self, piece: &[u8]) {
        self.0.extend(piece);
    }
    fn restored(&mut self) -> Result<(), String> {
        Ok(())
    }
}

pub struct Site {
    /// It has the servers' directories, and the certificates if TLS is used.
    pub dir: PathBuf,
    /// Those of node 1, 2, ... Any after the founders join.
    pub addresses: Vec<String>,
}

impl Site {
    fn members(&self, count: usize) -> impl Iterator<Item = (NodeId, &String)> {
        (1..).map(NodeId).zip(&self.addresses[..count])
    }

    fn security(&self, name: &str) -> Security {
        let read = |file: &str| std::fs::read(self.dir.join(file));
        let Ok(authority) = read("authority.pem") else {
            return Security::Loopback;
        };
        let [certificate, key] = ["pem", "key"].map(|end| read(&format!("{name}.{end}")).unwrap());
        Security::Tls(Tls::from_pem(&authority, &certificate, &key).unwrap())
    }

    pub fn config(&self, id: NodeId) -> Config {
        let members = self.members(FOUNDERS.max(id.0 as usize));
        let mut config = Config::new("test", id, self.dir.join(id.to_string()), members);
        config.security = self.security(&format!("node-{id}"));
        config.election_timeout = Duration::from_millis(300);
        config.snapshot_every = 25;
        config.store.segment_bytes = 4096;
        config.store.trailing_entries = 0;
        config.store.reserve_bytes = 0;
        config
    }

    pub fn client(&self) -> Client {
        let mut config = ClientConfig::new("test", self.members(FOUNDERS));
        config.security = self.security("operator");
        config.timeout = Duration::from_secs(60);
        Client::new(config).unwrap()
    }
}

/// Appends the token once, and returns where it ends.
pub async fn append(client: &mut Client, token: &str) -> usize {
    let mut result = client.propose(token).await;
    loop {
        result = match result {
            Ok(end) => return String::from_utf8(end).unwrap().parse().unwrap(),
            Err(Error::Unknown(_)) => client.retry().await,
            Err(Error::Unavailable(_)) => client.propose(token).await,
            Err(error) => panic!("{token}: {error}"),
        };
    }
}
