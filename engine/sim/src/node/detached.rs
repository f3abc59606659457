//! Drives a node as the server's threads do. The writer and the saves run outside the node, which
//! learns of their results later. The host also asks for snapshots and local reads, and steps down.

use std::cell::Cell;
use std::mem;
use std::rc::Rc;

use afterimage_engine::node::{Node, Reply, Request};
use afterimage_engine::repair::RepairStatus;
use afterimage_engine::store::{CommitHintWriter, Upkeep, Writer};
use afterimage_engine::{Job, Result, Step};
use afterimage_sim::kv::{self, Operation};

use super::machine::TimedKv;

/// The client of the local reads, which the simulated world does not know.
pub(super) const LOCAL_CLIENT: u64 = u64::MAX;
const READ_TICKS: u64 = 11;
const STATUS_TICKS: u64 = 13;
const SNAPSHOT_TICKS: u64 = 97;
const STEP_DOWN_TICK: u64 = 60;

pub(super) struct Detached {
    writer: Writer,
    /// The node would finish the upkeep before it writes a hint. The server has a thread for each.
    pub upkeep: Upkeep,
    pub hint_writer: CommitHintWriter,
    /// Batches have become durable, and the node has not been told.
    has_persisted: bool,
    save: Option<Job<Result<bool>>>,
    saved: Option<Result<bool>>,
    ticks: u64,
    /// One leader of a run steps down. More would keep the cluster from serving.
    has_stepped_down: Rc<Cell<bool>>,
    is_reading: bool,
    version_read: Option<u64>,
}

impl Detached {
    pub fn new(node: &Node<TimedKv>, has_stepped_down: Rc<Cell<bool>>) -> Self {
        Detached {
            writer: node.store().writer(),
            upkeep: node.store().upkeep(),
            hint_writer: node.store().hint_writer(),
            has_persisted: false,
            save: None,
            saved: None,
            ticks: 0,
            has_stepped_down,
            is_reading: false,
            version_read: None,
        }
    }

    pub fn is_writing(&self) -> bool {
        self.has_persisted || self.writer.has_work()
    }

    pub fn is_saving(&self) -> bool {
        self.save.is_some() || self.saved.is_some()
    }

    pub fn step_writer(&mut self, node: &mut Node<TimedKv>) -> Result<Step> {
        if mem::take(&mut self.has_persisted) {
            return node.handle_persisted().map(|()| Step::Ran);
        }
        let before = node.store().persisted();
        let step = self.writer.step()?;
        self.has_persisted = node.store().persisted() > before;
        Ok(step)
    }

    pub fn step_save(&mut self, node: &mut Node<TimedKv>) -> Result<Step> {
        if let Some(result) = self.saved.take() {
            return node.end_save(result);
        }
        match self.save.as_mut().map(Job::step) {
            None => self.save = node.begin_save(),
            Some(None) => {}
            Some(result) => (self.save, self.saved) = (None, result),
        }
        Ok(Step::Ran)
    }

    pub fn tick(&mut self, node: &mut Node<TimedKv>) -> Result<()> {
        self.ticks += 1;
        if self.ticks.is_multiple_of(SNAPSHOT_TICKS) && !node.is_snapshot_requested() {
            node.request_snapshot(node.commit_index());
        }
        if self.ticks == STEP_DOWN_TICK && node.is_leader() && !self.has_stepped_down.replace(true)
        {
            node.step_down()?;
        }
        if self.ticks.is_multiple_of(STATUS_TICKS) {
            check_status(node);
        }
        if self.ticks.is_multiple_of(READ_TICKS) && !mem::replace(&mut self.is_reading, true) {
            let (kind, body) = kv::encode(&Operation::Get { key: 0 }, 0);
            node.read_applied(Request {
                client: LOCAL_CLIENT,
                sequence: self.ticks,
                kind,
                body,
            })?;
        }
        Ok(())
    }

    /// A local read may be stale, but it must not see a state that is half restored.
    pub fn take_answer(&mut self, reply: &Reply) {
        self.is_reading = false;
        if let (version @ Some(_), _) = kv::answered_value(reply) {
            assert!(
                version >= self.version_read,
                "a local read is older than the one before it"
            );
            self.version_read = version;
        }
    }
}

/// Asks for what the server shows as a member's status.
fn check_status(node: &Node<TimedKv>) {
    let repair = node.repair_status();
    let decoded = RepairStatus::from_bytes(&repair.to_bytes());
    assert!(
        decoded == Some(repair),
        "the status of the repair changes on the wire"
    );
    for id in &node.membership().voters {
        assert!(
            node.progress(*id).is_none() || node.is_leader(),
            "a member that does not lead reports progress"
        );
    }
}
