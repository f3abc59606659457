//! Finds the stack of each call that changes the disk, with the recorder's unwinder.

use std::collections::BTreeMap;
use std::path::Path;

use afterimage_disk::recording::Frame;
use afterimage_recorder::source::Sampler;

use crate::interface::Container;
use crate::tracee::Tracee;

/// A *site* is the hash of a stack, and is the same in each run of a program.
pub struct CallSites {
    sampler: Sampler,
    /// The number and the site of the latest operation that has one.
    pub latest: Option<(u64, u64)>,
}

impl CallSites {
    pub fn new(data_dir: &Path) -> Self {
        CallSites {
            sampler: Sampler::new(data_dir),
            latest: None,
        }
    }

    /// The binaries of later calls are those of this container, or else the host's.
    pub fn look_in(&mut self, container: Option<&Container>) {
        let paths = container.map(Container::host_paths);
        self.sampler.translate_paths(paths.unwrap_or_default());
    }

    /// The thread, whose own ID is `id`, is stopped in the call that makes the operation with this number.
    pub fn note(&mut self, thread: Tracee, id: u64, operation: u64) {
        let stack = self
            .sampler
            .sample_in_namespace(thread.0.cast_unsigned(), id as u32);
        self.latest = stack.map(|stack| (operation, self.sampler.site(stack)));
    }

    /// By site. This reads the binaries' debug information, which is slow.
    pub fn stacks(&self) -> BTreeMap<u64, Vec<Frame>> {
        let sites = (0..).map(|stack| self.sampler.site(stack));
        let stacks = self.sampler.frames().into_iter().zip(sites);
        stacks.map(|(frames, site)| (site, frames)).collect()
    }
}
