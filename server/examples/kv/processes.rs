//! The commands that keep running: one node, and a cluster of node processes.

use std::process::Stdio;

use afterimage_server::{Config, NodeId, Server};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

use crate::machine::Kv;
use crate::options::Options;
use crate::{CLUSTER, Result};

pub async fn node(options: &Options, id: NodeId) -> Result {
    let mut interrupt = signal(SignalKind::interrupt())?;
    std::fs::create_dir_all(&options.dir).map_err(|e| format!("{}: {e}", options.dir.display()))?;
    let dir = options.dir.join(id.0.to_string());
    let mut config = Config::new(CLUSTER, id, dir, options.members.clone());
    config.election_timeout = options.election_timeout;
    if options.is_small {
        config.snapshot_every = 200;
        config.store.trailing_entries = 20;
        config.store.segment_bytes = 64 << 10;
        config.store.reserve_bytes = 1 << 20;
    }
    let server = Server::start(config, Kv::default()).await?;
    let (address, process) = (server.local_addr(), std::process::id());
    println!("node {} listens on {address} (process {process})", id.0);
    tokio::select! {
        stopped = server.stopped() => return Ok(stopped?),
        _ = interrupt.recv() => {}
        closed = input_closed(), if options.is_supervised => closed?,
    }
    Ok(server.shutdown().await?)
}

/// The kernel closes the supervisor's end of the pipe however it ends, even by `kill -9`.
async fn input_closed() -> Result {
    let (sender, closed) = oneshot::channel();
    // Not tokio's `stdin`: the runtime would wait for that read at exit.
    std::thread::Builder::new().spawn(|| {
        let read = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        sender.send(read).ok();
    })?;
    closed.await??;
    Ok(())
}

/// Runs a process for each node, with `flags` as its options, and outlives them all.
pub async fn cluster(options: &Options, flags: &[&str]) -> Result {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut children = Vec::new();
    let started = start_all(options, flags, &mut children).await;
    if started.is_ok() {
        println!("the data is in {}; Ctrl-C stops", options.dir.display());
        interrupt.recv().await;
    }
    for child in &mut children {
        // This closes the node's input first. A node that fails prints its own error.
        child.wait().await?;
    }
    started
}

async fn start_all(options: &Options, flags: &[&str], children: &mut Vec<Child>) -> Result {
    for (NodeId(id), _) in &options.members {
        let mut child = Command::new(std::env::current_exe()?)
            .args(flags)
            .args(["--supervised", "node", &id.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let output = BufReader::new(child.stdout.take().expect("piped above"));
        children.push(child);
        let line = output.lines().next_line().await?;
        println!("{}", line.ok_or(format!("node {id} did not start"))?);
    }
    Ok(())
}
