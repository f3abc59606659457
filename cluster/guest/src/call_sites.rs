//! Finds the stack of each call that changes the disk, with the recorder's unwinder.

mod pool;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::Path;

use afterimage_disk::disk::SyncTarget;
use afterimage_disk::recording::Frame;
use afterimage_recorder::source::Sampler;

use self::pool::PoolJobs;
use crate::interface::{Activity, Container, Site};
use crate::objects::ObjectId;
use crate::tracee::Tracee;

/// A thread, and the ID under which it knows itself.
#[derive(Clone, Copy)]
pub struct Caller {
    pub tracee: Tracee,
    pub id: u64,
}

pub struct CallSites {
    sampler: Sampler,
    /// A sampler keeps what it first learns of a process, and a runtime such as Java's starts threads before its
    /// frames can be read. So the calls that start or wake threads have a sampler of their own.
    requests: Sampler,
    pub pool: PoolJobs,
    /// The number and the site of the latest operation that has one.
    pub latest: Option<(u64, Site)>,
    /// What the simulator has not taken yet. `None` if it has not asked for that.
    pub activity: Option<Vec<Activity>>,
}

impl CallSites {
    pub fn new(data_dir: &Path, notes_activity: bool) -> Self {
        CallSites {
            sampler: Sampler::new(data_dir),
            requests: Sampler::new(data_dir),
            pool: PoolJobs::default(),
            latest: None,
            activity: notes_activity.then(Vec::new),
        }
    }

    /// A program starts. The binaries of later calls are those of this container, or else the host's.
    pub fn look_in(&mut self, container: Option<&Container>) {
        let paths = container.map(Container::host_paths).unwrap_or_default();
        self.sampler.translate_paths(paths.clone());
        self.requests.translate_paths(paths);
        self.pool = PoolJobs::default();
    }

    /// The caller is stopped in the call that makes the operation with this number.
    pub fn note(&mut self, caller: Caller, operation: u64) {
        let requester = self.pool.work(caller.id);
        let site = stack_hash(&self.sampler, caller).map(|own| Site { own, requester });
        self.latest = site.map(|site| (operation, site));
    }

    /// The caller is stopped in a sync.
    pub fn note_sync(&mut self, caller: Caller, target: SyncTarget) {
        if let Some(activity) = &mut self.activity
            && let Some(own) = stack_hash(&self.sampler, caller)
        {
            let requester = self.pool.work(caller.id);
            let site = Site { own, requester };
            activity.push(Activity::Sync { target, site });
        }
    }

    /// The caller is stopped in the call that sends.
    pub fn note_send(&mut self, caller: Caller, socket: ObjectId, to: Ipv4Addr) {
        if let Some(activity) = &mut self.activity {
            let stack = stack_hash(&self.sampler, caller);
            activity.push(Activity::Send { socket, to, stack });
        }
    }

    pub fn note_receive(&mut self, socket: ObjectId) {
        if let Some(activity) = &mut self.activity {
            activity.push(Activity::Receive { socket });
        }
    }

    /// The caller is stopped in the call that starts or wakes the thread `helper`.
    pub fn note_hand_off(&mut self, caller: Caller, helper: u64) {
        if let Some(requester) = stack_hash(&self.requests, caller) {
            self.pool.offer(helper, requester);
        }
    }

    pub fn stacks(&self) -> BTreeMap<u64, Vec<Frame>> {
        stacks_by_hash(&self.sampler)
    }

    pub fn requester_stacks(&self) -> BTreeMap<u64, Vec<Frame>> {
        stacks_by_hash(&self.requests)
    }
}

fn stack_hash(sampler: &Sampler, caller: Caller) -> Option<u64> {
    let (tracee, id) = (caller.tracee.0.cast_unsigned(), caller.id as u32);
    Some(sampler.site(sampler.sample_in_namespace(tracee, id)?))
}

/// This reads the binaries' debug information, which is slow.
fn stacks_by_hash(sampler: &Sampler) -> BTreeMap<u64, Vec<Frame>> {
    let hashes = (0..).map(|stack| sampler.site(stack));
    let stacks = sampler.frames().into_iter().zip(hashes);
    stacks.map(|(frames, hash)| (hash, frames)).collect()
}
