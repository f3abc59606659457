//! Opens a server's directory, and starts its threads.

use std::sync::{Arc, Mutex};

use afterimage_engine::fs::Fs;
use afterimage_engine::node::session::Command;
use afterimage_engine::node::{Node, NodeBuilder};
use afterimage_engine::raft::LogView;
use afterimage_engine::{EntryKind, HardState, Host, Step};
use tokio::sync::oneshot;
use tracing::{info, warn};

use super::{Queues, Thread, Workers};
use crate::core::Core;
use crate::host::ServerEnv;
use crate::identity::Identity;
use crate::machine::{Machine, parse_address};
use crate::net::{Links, Shared};
use crate::{Error, Index, NodeId, StateMachine, lock, rt};

const SCAN_BYTES: usize = 1 << 20;

/// A server that takes part in its cluster, but still restores its snapshot.
pub struct Starting {
    addresses: Vec<(NodeId, String)>,
    restored: oneshot::Sender<()>,
}

impl Starting {
    pub fn end_if_restored(starting: &Mutex<Option<Self>>, shared: &Shared, node: &Node<Machine>) {
        if let Some(starting) = lock(starting).take_if(|_| node.applied_index() > Index(0)) {
            // Again: they are newer than those of the snapshot.
            starting.set_addresses(shared);
            let _ = starting.restored.send(());
        }
    }

    fn set_addresses(&self, shared: &Shared) {
        for (id, address) in &self.addresses {
            shared.addresses.set_replicated(*id, address.clone());
        }
    }
}

/// `restored` is told once the state machine has the state of the snapshot, if there is one.
pub async fn open(
    shared: Arc<Shared>,
    machine: Box<dyn StateMachine>,
    links: Links,
    queues: Queues,
    restored: oneshot::Sender<()>,
) -> Result<Vec<Thread<()>>, Error> {
    let open = async move {
        let (fs, for_node) = (rt::disk().await, shared.clone());
        let (addresses, node) = rt::blocking(move || {
            let node = open_node(&for_node, fs, machine)?;
            Ok::<_, Error>((addresses_in_log(&node)?, node))
        })
        .await?;
        let starting = Starting {
            addresses,
            restored,
        };
        starting.set_addresses(&shared);
        let starting = if node.applied_index() < node.store().status().snapshot_index {
            Some(starting)
        } else {
            let _ = starting.restored.send(());
            None
        };
        let core = Core::new(node, shared.clone(), links);
        Workers::start(core, shared, queues, starting)
    };
    Thread::spawn("raft-open", open)?.join().await
}

fn open_node(
    shared: &Shared,
    fs: Arc<dyn Fs>,
    machine: Box<dyn StateMachine>,
) -> Result<Node<Machine>, Error> {
    let (config, dir) = (&shared.config, &shared.config.dir);
    // Before the store is opened, so that another server's directory is not even recovered.
    let identity = Identity::read(&*fs, config)?.unwrap_or_else(|| Identity::new(config));
    let env = Arc::new(ServerEnv {
        id: config.id,
        counters: shared.counters.clone(),
        observer: config.observer.clone(),
    });
    let host = Host {
        fs: fs.clone(),
        env,
    };
    let machine = Machine::new(machine, shared.addresses.clone());
    let (node, report) = NodeBuilder::new(config.for_node(&identity.founders))
        .keep_serving()
        .lend_machine(config.backlog_max)
        .follow_space(config.snapshot_bytes)
        .open(host, dir, machine)
        .run()?;

    // Again, now that the directory is locked.
    let refuse = |why: &str| Error::Identity {
        dir: dir.clone(),
        why: why.to_owned(),
    };
    let is_new = report.hard_state == HardState::default() && report.last_index == Index(0);
    let created = match Identity::read(&*fs, config)? {
        Some(found) if found == identity => Ok(()),
        Some(_) => return Err(refuse("another process has just set it up")),
        None if is_new => identity.create(&*fs, dir),
        None => return Err(refuse("it has a log, but no file `identity`")),
    };
    // Also if the file was there: the process that renamed it may have died before this sync.
    let what = format!("write the identity of {}", dir.display());
    created
        .and_then(|()| fs.sync_dir(dir))
        .map_err(Error::io(what))?;

    let id = config.id.0;
    if report.ambiguous_tail {
        warn!(
            node = id,
            "cut off a torn end of the log, as a power cut leaves it"
        );
    }
    info!(node = id, term = %node.term(), last_index = %report.last_index, "opened the log");
    preallocate(&node)?;
    Ok(node)
}

/// Reads the addresses in the entries after the snapshot. The votes of their members may be
/// needed before anything more can be applied.
fn addresses_in_log(node: &Node<Machine>) -> Result<Vec<(NodeId, String)>, Error> {
    let mut addresses = Vec::new();
    let mut next = node.store().status().snapshot_index.next();
    while next <= node.store().last_index() {
        for entry in node.store().entries(next, SCAN_BYTES)? {
            next = entry.index.next();
            if entry.kind == EntryKind::Command
                && let Some(command) = Command::decode(&entry.data)
            {
                addresses.extend(parse_address(command.body));
            }
        }
    }
    Ok(addresses)
}

/// Without this the first segment would grow, and each sync would have to store its new size.
fn preallocate(node: &Node<Machine>) -> Result<(), Error> {
    let mut preallocator = node.store().preallocator();
    preallocator.begin();
    while preallocator.step()? == Step::Ran {}
    Ok(())
}
