//! Opens a server's directory, and starts its threads.

use std::sync::Arc;

use afterimage_engine::fs::Fs;
use afterimage_engine::node::Node;
use afterimage_engine::node::session::Command;
use afterimage_engine::raft::LogView;
use afterimage_engine::{EntryKind, HardState, Host, Step};
use tracing::{info, warn};

use super::{Queues, Thread, Workers};
use crate::core::Core;
use crate::host::ServerEnv;
use crate::identity::Identity;
use crate::machine::{Machine, parse_address};
use crate::net::{Links, Shared};
use crate::{Error, Index, StateMachine, rt};

const SCAN_BYTES: usize = 1 << 20;

pub async fn open(
    shared: Arc<Shared>,
    machine: Box<dyn StateMachine>,
    links: Links,
    queues: Queues,
) -> Result<Vec<Thread<()>>, Error> {
    let open = async move {
        let (fs, for_node) = (rt::disk().await, shared.clone());
        let node = rt::blocking(move || open_node(&for_node, fs, machine)).await?;
        Workers::start(Core::new(node, shared.clone(), links), shared, queues)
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
    let (node, report) =
        Node::open(host, dir, config.for_node(&identity.founders), machine).run()?;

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
    learn_addresses(shared, &node)?;
    preallocate(&node)?;
    Ok(node)
}

/// Reads the addresses in the entries that are not applied yet. The votes of their members may be
/// needed before anything more can be applied.
fn learn_addresses(shared: &Shared, node: &Node<Machine>) -> Result<(), Error> {
    let mut next = node.applied_index().next();
    while next <= node.store().last_index() {
        for entry in node.store().entries(next, SCAN_BYTES)? {
            next = entry.index.next();
            if entry.kind == EntryKind::Command
                && let Some(command) = Command::decode(&entry.data)
                && let Some((id, address)) = parse_address(command.body)
            {
                shared.addresses.set_replicated(id, address);
            }
        }
    }
    Ok(())
}

/// Without this the first segment would grow, and each sync would have to store its new size.
fn preallocate(node: &Node<Machine>) -> Result<(), Error> {
    let mut preallocator = node.store().preallocator();
    preallocator.begin();
    while preallocator.step()? == Step::Ran {}
    Ok(())
}
