//! The examples, and servers under faults, as real processes on loopback.
//!
//! A plain `cargo test` builds the examples first. With `--test`, run `cargo build --examples`
//! before it.
#![allow(clippy::disallowed_methods, reason = "real processes have real files")]

mod availability;
mod cluster;
mod disk;
mod kill;
mod kv;
mod node;
mod operating;
mod repair;
mod tutorial;

use std::path::PathBuf;
use std::time::Duration;

use tokio::net::TcpSocket;

/// Ends a test that hangs. No test comes near it.
const PATIENCE: Duration = Duration::from_secs(120);

fn example(name: &str) -> PathBuf {
    afterimage_prerequisites::built(&format!("examples/{name}")).unwrap()
}

async fn patiently<T>(what: &str, future: impl Future<Output = T>) -> T {
    let result = tokio::time::timeout(PATIENCE, future).await;
    result.unwrap_or_else(|_| panic!("waited in vain for {what}"))
}

/// Three ports that no other test can take while a node is down. The sockets are bound but do not
/// listen, so Linux lets a node bind the same port, and refuses connections until it does.
struct Ports([TcpSocket; 3]);

impl Ports {
    fn reserve() -> Self {
        Ports([(); 3].map(|()| {
            let socket = TcpSocket::new_v4().unwrap();
            socket.set_reuseaddr(true).unwrap();
            socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
            socket
        }))
    }

    fn addresses(&self) -> [String; 3] {
        let sockets = self.0.each_ref();
        sockets.map(|socket| socket.local_addr().unwrap().to_string())
    }

    fn list(&self) -> String {
        self.addresses().join(",")
    }
}
