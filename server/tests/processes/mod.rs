//! The examples, and servers under faults, as real processes on loopback.
//!
//! A plain `cargo test` builds the examples first. With `--test`, run `cargo build --examples`
//! before it.
#![allow(clippy::disallowed_methods, reason = "real processes have real files")]

mod availability;
mod cluster;
mod descriptors;
mod disk;
mod kill;
mod kv;
mod node;
mod operating;
mod repair;
mod tutorial;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::Duration;

use tokio::net::TcpSocket;
use tokio::process::Command;

/// Ends a test that hangs. No test comes near it.
const PATIENCE: Duration = Duration::from_secs(120);

fn example(name: &str) -> PathBuf {
    afterimage_prerequisites::built(&format!("examples/{name}")).unwrap()
}

/// Its process is killed when the `Child` is dropped, and when the test's own process is killed.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::from(afterimage_prerequisites::children::command(program));
    command.kill_on_drop(true);
    command
}

/// Runs a script that starts servers in the background. None of them outlives the script or the test.
async fn session(script: &str, dir: &Path) -> Output {
    // The test holds the other end of the input, which the kernel closes however the test ends.
    const GUARD: &str = "exec 3<&0 </dev/null; (read -r _ <&3; kill -9 0) >/dev/null 2>&1 & disown
        trap 'jobs -p | xargs -r kill -9' EXIT; set -e";
    let mut bash = Command::new("bash");
    bash.args(["-c", &format!("{GUARD}\n{script}")]);
    bash.current_dir(dir).process_group(0).stdin(Stdio::piped());
    bash.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut bash = bash.spawn().unwrap();
    let _input = bash.stdin.take();
    let output = patiently("the session", bash.wait_with_output());
    output.await.unwrap()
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
