//! The engine's clock and entropy. Its events become log lines and counters.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{SystemTime, UNIX_EPOCH};

use afterimage_engine::repair::RepairEvent;
use afterimage_engine::{Env, Event, Role};
use tracing::{debug, info, warn};

use crate::status::Counters;
use crate::{NodeId, Observer, rt};

pub struct ServerEnv {
    pub id: NodeId,
    pub counters: Arc<Counters>,
    pub observer: Option<Observer>,
    /// No write has succeeded since the last warning of that.
    pub is_out_of_space: AtomicBool,
}

impl ServerEnv {
    /// For a file of the server's own, which was restored from its copy.
    pub fn damaged(&self, kept_as: &Path) {
        self.counters.damaged_files.add(1);
        warn!(
            node = self.id.0,
            "a damaged file is replaced, and kept as {}",
            kept_as.display()
        );
    }

    fn observe_repair(&self, event: &RepairEvent) {
        let (node, counters) = (self.id.0, &self.counters);
        match *event {
            RepairEvent::Scrubbed { bytes, .. } => return counters.scrubbed_bytes.add(bytes),
            RepairEvent::SetAside { .. } => counters.damaged_files.add(1),
            RepairEvent::InDoubt { .. } => counters.repairs_begun.add(1),
            RepairEvent::Repaired => counters.repairs_done.add(1),
            RepairEvent::Fetched { first, last, .. } => {
                counters.entries_fetched.add(last - first + 1);
            }
            _ => {}
        }
        match event {
            RepairEvent::Repaired
            | RepairEvent::Fetched { .. }
            | RepairEvent::BeganEmpty
            | RepairEvent::CaughtUp => info!(node, "{event}"),
            _ => warn!(node, "{event}"),
        }
    }
}

impl Env for ServerEnv {
    #[allow(clippy::disallowed_methods, reason = "madsim simulates it")]
    fn now_ms(&self) -> i64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        since.map_or(0, |since| since.as_millis() as i64)
    }

    fn random(&self) -> u64 {
        rt::random()
    }

    fn observe(&self, event: Event) {
        if let Some(observer) = &self.observer {
            (observer.0)(&event);
        }
        let node = self.id.0;
        match event {
            Event::RoleChanged {
                term, role, leader, ..
            } => {
                self.counters
                    .elections_won
                    .add((role == Role::Leader).into());
                info!(node, %term, ?role, ?leader, "role changed");
            }
            Event::MembershipChanged { index, membership } => {
                info!(node, %index, ?membership, "membership changed");
            }
            Event::SnapshotSaved { meta } => {
                self.counters.snapshots_saved.add(1);
                debug!(node, index = %meta.last_index, "saved a snapshot");
            }
            Event::SnapshotInstalled { meta, .. } => {
                self.counters.snapshots_installed.add(1);
                info!(node, index = %meta.last_index, "installed a snapshot");
            }
            Event::Decided { what } => debug!(node, "recovery: {what}"),
            // The writer tries again at each tick.
            Event::Stalled if !self.is_out_of_space.swap(true, Relaxed) => {
                warn!(node, "writes wait for disk space or a file descriptor");
            }
            Event::Durable { .. } => self.is_out_of_space.store(false, Relaxed),
            Event::Repair(event) => self.observe_repair(&event),
            Event::PutOff { why } => warn!(node, "background work is deferred: {why}"),
            _ => {}
        }
    }

    fn wants_entries(&self) -> bool {
        false
    }
}
