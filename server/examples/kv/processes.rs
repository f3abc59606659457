//! The commands that keep running: one node, and a cluster of node processes.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use afterimage_server::engine::fs::OsFs;
use afterimage_server::{Client, Config, InMemory, NodeId, Server};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

use crate::machine::Kv;
use crate::on_redb::KvOnRedb;
use crate::options::Options;
use crate::{CLUSTER, Result, redb_file};

pub async fn node(options: &Options, id: NodeId) -> Result {
    let mut interrupt = signal(SignalKind::interrupt())?;
    std::fs::create_dir_all(&options.dir).map_err(|e| format!("{}: {e}", options.dir.display()))?;
    let dir = options.dir.join(id.0.to_string());
    let mut config = Config::new(CLUSTER, id, dir, options.members());
    // Both maps are sorted, so equal ones give equal bytes.
    config.compare_every = Some(Duration::from_hours(1));
    config.election_timeout = Duration::from_millis(options.election_ms);
    config.security = options.security(&format!("node-{id}"))?;
    if options.small || options.tiny {
        config.commit_every = 30;
        config.snapshot_every = 200;
        config.store.trailing_entries = 20;
        config.store.segment_bytes = 64 << 10;
        config.store.reserve_bytes = 1 << 20;
    }
    if options.tiny {
        config.snapshot_every = 60;
        config.store.trailing_entries = 10;
        config.store.segment_bytes = 4 << 10;
        config.store.reserve_bytes = 64 << 10;
    }
    let server = if options.redb {
        let dir = options.dir.join(format!("{id}-redb"));
        DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
        let database =
            redb_file::open(Arc::new(OsFs), &dir).map_err(|e| format!("{}: {e}", dir.display()))?;
        Server::start_durable(config, KvOnRedb::new(database)).await?
    } else {
        Server::start(config, InMemory::<Kv>::default()).await?
    };
    let (address, process) = (server.local_addr(), std::process::id());
    println!("node {} listens on {address} (process {process})", id.0);
    tokio::select! {
        stopped = server.stopped() => return Ok(stopped?),
        _ = interrupt.recv() => {}
        closed = input_closed(), if options.supervised => closed?,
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

/// Runs a process for each node, with the same options, and outlives them all.
pub async fn cluster(options: &Options) -> Result {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut children = Vec::new();
    let started = start_all(options, &mut children).await;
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

async fn start_all(options: &Options, children: &mut Vec<Child>) -> Result {
    let mut flags = Vec::from_iter(std::env::args_os().skip(1));
    flags.pop(); // The command.
    for (NodeId(id), _) in options.members() {
        let mut child = Command::new(std::env::current_exe()?)
            .args(&flags)
            .args(["--supervised", "node", &id.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let output = BufReader::new(child.stdout.take().expect("piped above"));
        children.push(child);
        let line = output.lines().next_line().await?;
        println!("{}", line.ok_or(format!("node {id} did not start"))?);
    }
    let mut config = options.client_config("operator")?;
    config.attempt_timeout = config.timeout;
    let mut operator = Client::new(config)?;
    for (id, _) in options.members() {
        if operator.status(id).await?.waiting.is_none() {
            return Ok(());
        }
    }
    // With the receipt, this fails if all nodes have lost their directories.
    operator.found(options.dir.join("receipt")).await?;
    Ok(())
}
