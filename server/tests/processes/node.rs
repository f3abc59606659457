//! A server process for the tests of `availability.rs`. It is this test program, started again.

use std::fs::File;
use std::io::Cursor;
use std::path::PathBuf;
use std::time::Duration;

use afterimage_server::{Config, Index, NodeId, Server, SnapshotSource, StateMachine};
use serde::{Deserialize, Serialize};

pub const CLUSTER: &str = "test";
/// Names the file with the [`Settings`] of a process that is to be a server.
pub const SETTINGS: &str = "AFTERIMAGE_TEST_NODE";
/// The command whose `apply` waits while [`Settings::gate`] is locked.
pub const WAIT: &[u8] = b"wait";

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Settings {
    pub id: u64,
    pub dir: PathBuf,
    pub members: Vec<(u64, String)>,
    pub gate: PathBuf,
    /// The least size of a snapshot.
    pub state_bytes: usize,
    /// Otherwise 300.
    pub election_ms: Option<u64>,
    /// Otherwise the default.
    pub reserve_bytes: Option<u64>,
    /// Frequent snapshots of many chunks, and no trailing entries.
    pub purges_early: bool,
}

/// Counts its commands. Each answer is the count.
struct Counter {
    count: u64,
    arriving: Vec<u8>,
    settings: Settings,
}

impl StateMachine for Counter {
    fn apply(&mut self, _: Index, command: &[u8]) -> Vec<u8> {
        if command == WAIT {
            let gate = File::open(&self.settings.gate).unwrap();
            gate.lock_shared().unwrap();
        }
        self.count += 1;
        self.query(&[])
    }
    fn query(&self, _: &[u8]) -> Vec<u8> {
        self.count.to_le_bytes().to_vec()
    }
    fn snapshot(&self) -> Box<dyn SnapshotSource> {
        let padding = vec![0; self.settings.state_bytes];
        Box::new(Cursor::new([self.query(&[]), padding].concat()))
    }
    fn reset(&mut self) {
        self.arriving.clear();
    }
    fn restore(&mut self, piece: &[u8]) {
        self.arriving.extend_from_slice(piece);
    }
    fn restored(&mut self) -> Result<(), String> {
        self.count = u64::from_le_bytes(*self.arriving.first_chunk().ok_or("too short")?);
        Ok(())
    }
}

/// If this process was started as a server, runs it until its standard input closes, and exits.
pub async fn serve_if_asked() {
    let Some(path) = std::env::var_os(SETTINGS) else {
        return;
    };
    let settings: Settings = postcard::from_bytes(&std::fs::read(path).unwrap()).unwrap();
    let members = settings.members.iter().map(|(id, at)| (NodeId(*id), at));
    let mut config = Config::new(CLUSTER, NodeId(settings.id), &settings.dir, members);
    config.election_timeout = Duration::from_millis(settings.election_ms.unwrap_or(300));
    config.store.reserve_bytes = settings.reserve_bytes.unwrap_or(config.store.reserve_bytes);
    if settings.purges_early {
        config.snapshot_every = 100;
        config.store.trailing_entries = 0;
        config.store.segment_bytes = 4096;
        config.store.chunk_bytes = 2048;
    }
    let machine = Counter {
        count: 0,
        arriving: Vec::new(),
        settings,
    };
    std::thread::spawn(|| {
        std::io::copy(&mut std::io::stdin(), &mut std::io::sink()).unwrap();
        std::process::exit(0);
    });
    let server = Server::start(config, machine).await.unwrap();
    panic!("the server has stopped: {:?}", server.stopped().await);
}
