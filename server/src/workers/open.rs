//! Opens a server's directory, and starts its threads.

use std::io::ErrorKind;
use std::sync::{Arc, Mutex};

use afterimage_engine::fs::Fs;
use afterimage_engine::node::Node;
use afterimage_engine::raft::LogView;
use afterimage_engine::repair::Doubt;
use afterimage_engine::store::Report;
use afterimage_engine::{HardState, Host, Step};
use tokio::sync::oneshot;
use tracing::{info, warn};

use super::identity::store_id;
use super::marks::{self, MarkFiles};
use super::{Queues, Running, Thread, Workers, outvoted};
use crate::core::Core;
use crate::host::ServerEnv;
use crate::identity::Identity;
use crate::machine::{Command, Machine, User};
use crate::net::{Links, Shared};
use crate::{Error, Index, NodeId, lock, rt};

const SCAN_BYTES: usize = 1 << 20;

/// A server that takes part in its cluster, but still restores its snapshot.
pub struct Starting {
    addresses: Vec<(NodeId, String)>,
    pub(super) restored: Option<oneshot::Sender<()>>,
}

impl Starting {
    pub fn end_if_restored(starting: &Mutex<Option<Self>>, shared: &Shared, node: &Node<Machine>) {
        if let Some(starting) = lock(starting).take_if(|_| node.applied_index() > Index(0)) {
            // Again: they are newer than those of the snapshot.
            starting.set_addresses(shared);
            starting.end();
        }
    }

    fn end(self) {
        if let Some(restored) = self.restored {
            let _ = restored.send(());
        }
    }

    fn set_addresses(&self, shared: &Shared) {
        for (id, address) in &self.addresses {
            shared.addresses.set_replicated(*id, address.clone());
        }
    }
}

/// What a server keeps when its node is opened again.
pub struct Parts {
    pub shared: Arc<Shared>,
    pub machine: User,
    /// The machine has had a state, which only a restore is sure to replace. Without a snapshot,
    /// the server stops with this damage, and its next start goes on with the repair.
    pub needs_snapshot: Option<afterimage_engine::Error>,
    pub links: Links,
    pub queues: Queues,
    /// It is told once the state machine has the state of the snapshot, if there is one.
    pub restored: Option<oneshot::Sender<()>>,
}

pub async fn open(parts: Parts) -> Result<Running, Error> {
    let Parts {
        shared,
        machine,
        needs_snapshot,
        mut links,
        queues,
        restored,
    } = parts;
    let open = async move {
        let (fs, for_node) = (rt::disk().await, shared.clone());
        let (addresses, node, identity, marks) = rt::blocking(move || {
            let (node, identity, marks) = open_node(&for_node, fs, machine, needs_snapshot)?;
            Ok::<_, Error>((scan_log(&for_node, &node)?, node, identity, marks))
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
            starting.end();
            None
        };
        if shared.cluster.is_used() {
            // A peer may ask before the first tick.
            shared.cluster.set_members(node.membership());
        } else {
            // The handshakes show a mismatch before this server can vote or campaign.
            let founders = identity.founders().into_iter();
            for id in founders.filter(|id| *id != shared.config.id) {
                links.open(id);
            }
        }
        let store = node.store().clone();
        let core = Core::new(node, shared.clone(), links);
        let mut running = Workers::start(core, shared.clone(), queues, starting, marks)?;
        if identity.origin.cluster_id.is_none() {
            let store_id = store_id(shared, running.workers.stop.clone(), store, identity);
            running
                .threads
                .push(Thread::spawn("raft-identity", store_id)?);
        }
        Ok(running)
    };
    Thread::spawn("raft-open", open)?.join().await
}

fn server_env(shared: &Shared) -> ServerEnv {
    ServerEnv {
        id: shared.config.id,
        counters: shared.counters.clone(),
        observer: shared.config.observer.clone(),
        is_out_of_space: false.into(),
    }
}

pub fn host(shared: &Shared, fs: Arc<dyn Fs>) -> Host {
    let env = Arc::new(server_env(shared));
    Host { fs, env }
}

fn is_new(report: &Report) -> bool {
    report.hard_state == HardState::default() && report.last_index == Index(0)
}

fn open_node(
    shared: &Shared,
    fs: Arc<dyn Fs>,
    machine: User,
    needs_snapshot: Option<afterimage_engine::Error>,
) -> Result<(Node<Machine>, Identity, MarkFiles), Error> {
    let (config, dir) = (&shared.config, &shared.config.dir);
    let refuse = |why: &str| Error::Identity {
        dir: dir.clone(),
        why: why.to_owned(),
    };
    // Before the store is opened, so that another server's directory is not even recovered.
    let identity = Identity::read(&*fs, config)?.unwrap_or_else(|| Identity::blank(config));
    (shared.cluster).set_stored(identity.origin.clone(), identity.ticket);
    let (addresses, cluster) = (shared.addresses.clone(), shared.cluster.clone());
    let mut machine = Machine::new(machine, addresses, cluster);
    (machine.activities, machine.comparisons) =
        (shared.activities.clone(), shared.comparisons.clone());
    machine.has_state = needs_snapshot.is_some();
    if config.compare_every.is_some() {
        machine.remember_initial_state()?;
    }
    rt::create_private_dir(dir).map_err(Error::io(format!("create {}", dir.display())))?;
    let names = outvoted::keep_state(&*fs, config)?;
    let (mut node, report) = config
        .for_node(&identity.founders())
        .may_found(identity.may_found(&names))
        .open(host(shared, fs.clone()), dir, machine)
        .run()?;
    if outvoted::is_among(&names) {
        node.machine_mut().discard_state()?;
        outvoted::unmark(&*fs, config)?;
        shared.comparisons.set_rebuilt();
        shared.counters.state_rebuilds.add(1);
    } else if let (Some(damage), None) = (needs_snapshot, &report.snapshot) {
        return Err(damage.into());
    }
    let marks = marks::among(&names);
    shared.comparisons.open(marks, report.snapshot.is_some());

    // Again, now that the directory is locked.
    let env = server_env(shared);
    let created = match Identity::read(&*fs, config)? {
        Some(found) if found == identity => identity.mend(&*fs, dir, |path| env.damaged(path)),
        Some(_) => return Err(refuse("another process has just set it up")),
        None if is_new(&report) => identity.create(&*fs, dir),
        None => {
            return Err(refuse(
                "it has a log, but no file `identity`. If it was this server's, move it away: the \
                 server then fetches the log from its peers",
            ));
        }
    };
    // Also if the file was there: the process that renamed it may have died before this sync.
    let what = format!("write the identity of {}", dir.display());
    created
        .and_then(|()| match Identity::mark_opened(&*fs, dir) {
            // An older release made this store. A full disk must not keep it from serving, and the
            // next start tries again.
            Err(error) if error.kind() == ErrorKind::StorageFull && !is_new(&report) => Ok(()),
            marked => marked,
        })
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
    // A member whose whole log was set aside still belongs to its cluster.
    if report.last_index > Index(0) || matches!(node.doubt(), Some(Doubt::Entries(_))) {
        shared.cluster.set_used();
    }
    let is_empty = report.last_index == Index(0) && node.doubt().is_none();
    let founds_alone = is_empty && identity.founders() == [config.id];
    Machine::resume(&mut node, config, founds_alone)?;
    preallocate(&node)?;
    Ok((node, identity, MarkFiles::new(marks)))
}

/// Reads the addresses in the entries after the snapshot. The votes of their members may be
/// needed before anything more can be applied.
fn scan_log(shared: &Shared, node: &Node<Machine>) -> Result<Vec<(NodeId, String)>, Error> {
    let mut addresses = Vec::new();
    let mut next = node.store().status().snapshot_index.next();
    while next <= node.store().last_index() {
        for entry in node.store().entries(next, SCAN_BYTES)? {
            next = entry.index.next();
            match Command::of_entry(&entry) {
                Some(Command::Address(id, address)) => addresses.push((id, address.to_owned())),
                Some(Command::Compare(_)) => shared.comparisons.skip_marker(entry.index),
                _ => {}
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
