//! Tests against the files of each release, which docs/internals/releases.md lists. Never change them to
//! make a test pass. The tests use only the public API and sockets, so they run on any version.
#![allow(clippy::disallowed_methods, reason = "a test's own files are real")]

mod directory;
mod founding;
mod socket;
mod version_2;
mod wire;

use std::fs;
use std::path::{Path, PathBuf};

use afterimage_server::{Config, NodeId};

use crate::cluster::PATIENCE;

fn golden(name: &str) -> PathBuf {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
    directory.join(name)
}

/// Copies a server's directory.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

/// An address that is the same in every run, and at which nothing can listen.
fn nowhere(id: u64) -> String {
    format!("127.0.0.{id}:0")
}

/// The settings of server `id`, whose directory is in `parent`. `addresses` begins with server 1.
fn config(parent: &Path, id: u64, addresses: &[String]) -> Config {
    let members = (1..).map(NodeId).zip(addresses);
    let dir = parent.join(format!("node-{id}"));
    let mut config = Config::new("golden", NodeId(id), dir, members);
    config.store.segment_bytes = 4096;
    config.store.trailing_entries = 0;
    config.store.reserve_bytes = 0;
    config
}

async fn patiently<T>(what: &str, future: impl Future<Output = T>) -> T {
    let result = tokio::time::timeout(PATIENCE, future).await;
    result.unwrap_or_else(|_| panic!("waited in vain for {what}"))
}
