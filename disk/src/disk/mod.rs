//! A simulated disk with its filesystem, whose power can be cut.
//!
//! A test gives a store the `Fs` from [`SimFs::boot`], calls [`SimFs::power_cut`], and boots again.
//! For names and for file contents, the disk tracks what is durable, what a process sees, and the
//! changes between the two: the *pending effects*. [`Fates`] say which of these survive a power
//! cut. These are the rules of the default [`Profile`], which `tests` checks one by one:
//!
//! 1. A sync that returned `Ok` makes its scope durable and nothing else: of a file its data and
//!    length, of a directory its names. It does not persist the name of a new file, nor another
//!    file.
//! 2. After a power cut, each 512-byte sector has any version between the durable one and the
//!    latest, independently of the other sectors.
//! 3. Name operations persist in any order, except that those on the same name keep their order. A
//!    rename changes both names or none. If a directory is lost, all that is in it is lost. But a
//!    rename never loses what it moves.
//! 4. The length persists independently of the data. It may be one that the file had in the middle
//!    of a long write. A newly allocated sector whose data did not persist shows zeros or stale
//!    bytes of older files.
//! 5. Killing the process loses nothing. A power cut keeps or loses every pending effect.
//! 6. A crash may come between two operations or in the middle of one.
//! 7. After a kill or a power cut, the handles of the old incarnation (one run of the process) are
//!    *fenced*: they fail and change nothing.
//! 8. A file lives as long as it has a name or an open handle. After a crash only names count.
//! 9. An operation that removes or moves bytes of a file persists like a truncation.
//!
//! Some things are random: the order of `list`, where a short read ends, which sectors of a torn
//! write landed. They are derived from the disk's seed and the number of the operation, so that
//! they do not depend on earlier faults.

mod allocate;
mod attributes;
mod callers;
mod commit;
mod crash;
mod crash_predictor;
mod decay;
mod entries;
mod error;
mod expiry;
mod failed_sync;
mod fates;
mod files;
mod freed;
mod group;
mod hash;
mod image;
mod image_hash;
mod inode;
mod inode_sync;
mod inserted_sync;
mod keep;
mod list;
mod lost_errors;
mod name_ops;
mod names;
mod op;
mod open_file;
mod operate;
mod ops;
mod page_cache;
mod paging;
mod pending;
mod preexisting;
mod process;
mod profile;
mod range_sync;
mod reach;
mod reach_file;
mod report;
mod resolve;
mod rules;
mod slots;
mod spoil;
mod state;
mod text;
mod tree;
mod trigger;
pub mod unverified;
mod volumes;
mod write_back;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use afterimage_fs::Fs;

pub use allocate::Allocate;
pub use attributes::{Attributes, Stat};
pub use callers::Callers;
pub use crash_predictor::CrashPredictor;
pub use decay::{Damage, DamageKind};
pub use entries::{Entry, Kind};
pub use error::{is_fenced, is_injected, is_power_lost};
pub use expiry::{AgeLimits, FLUSH_EVERY_US};
pub use fates::Fates;
pub use inserted_sync::SyncTarget;
pub(crate) use keep::{Class, write_ranges};
pub use keep::{Keep, OpId, Part, Unit};
pub use op::{CrashPoint, FaultKind, OpKind, OpOutcome, OpRecord};
pub use open_file::OpenFile;
pub(crate) use paging::{Extents, PagedIn, Pager};
pub use process::Process;
pub use profile::{FailedSync, FreshBlock, Growth, MetadataLog, NameOrder, Profile, Tear};
pub use report::{CrashReport, Effect, FateRow};
pub use spoil::{Spoiled, saves_only_names};
pub use text::VERB;
pub(crate) use trigger::can_be_short;
pub use trigger::{CrashTrigger, FailTrigger, Pattern};
pub(crate) use volumes::Volume;

use pending::Pending;
use process::SharedState;
use state::State;
use tree::Tree;

/// A handle of a simulated disk. Its clones share the disk; [`SimFs::fork`] copies it.
#[derive(Debug, Clone)]
pub struct SimFs {
    disk: SharedState,
}

impl SimFs {
    /// The space that the disk's files take.
    pub fn allocated_bytes(&self) -> u64 {
        self.disk.state().allocated() * image::SECTOR as u64
    }

    /// The last names of the deleted files that take space because they are still open.
    pub fn deleted_open_files(&self) -> Vec<String> {
        self.disk.state().deleted_open_files()
    }

    /// An empty disk. `seed` determines the order of `list`, where short reads and writes end, and
    /// the content of garbage.
    pub fn new(seed: u64) -> Self {
        SimFs::with_profile(seed, Profile::default())
    }

    /// An empty disk that follows the crash rules of this filesystem profile.
    pub fn with_profile(seed: u64, profile: Profile) -> Self {
        SimFs::of(State::new(seed, profile))
    }

    fn of(state: State) -> Self {
        SimFs {
            disk: SharedState::new(state),
        }
    }

    /// Turns off ext4's `auto_da_alloc`, whatever the profile.
    pub(crate) fn allocate_late(&self) {
        self.disk.state().allocates_on_rename = false;
    }

    /// Starts a new incarnation of the process, and returns its handle. All older handles, and
    /// files opened through them, fail from now on: see [`is_fenced`]. Locks of older incarnations
    /// are released.
    ///
    /// # Panics
    ///
    /// If an armed crash fired, and neither `power_cut` nor `kill` was called since.
    pub fn boot(&self) -> Arc<dyn Fs> {
        Arc::new(self.process())
    }

    /// Like [`SimFs::boot`], for a process that needs more file operations than a store asks of
    /// [`Fs`].
    pub fn process(&self) -> Process {
        let epoch = self.disk.state().boot();
        let disk = self.disk.clone();
        Process { disk, epoch }
    }

    /// The process dies, but the machine keeps running: the cache survives. Called after an armed
    /// crash fired, this turns that crash into a kill instead of a power cut.
    pub fn kill(&self) {
        let mut state = self.disk.state();
        state.power_lost = false;
        state.stop();
    }

    /// Cuts the power now, or at the moment when an armed crash fired. Every pending effect becomes
    /// durable or is lost, and the handles are fenced.
    ///
    /// After [`FaultKind::Erofs`], all pending effects are lost, whatever the fates.
    pub fn power_cut(&self, fates: &Fates) -> CrashReport {
        self.disk.state().power_cut(fates, /* with_report */ true)
    }

    /// The same without the report, in about half the time.
    pub fn power_cut_unreported(&self, fates: &Fates) {
        self.disk.state().power_cut(fates, /* with_report */ false);
    }

    /// Everything that is pending, in the order of the operations: the units that
    /// [`Fates::Explicit`] can keep. Superseded versions are included. If several versions of one
    /// sector are kept, the latest counts.
    pub fn pending(&self) -> Vec<Unit> {
        let state = self.disk.state();
        if state.read_only {
            Vec::new()
        } else {
            Pending::of(&state).units(&state.profile)
        }
    }

    /// Makes a sync that shares its number with the previous operation, and is not recorded. Later
    /// operations keep their numbers, and so all that is drawn from those.
    pub(crate) fn unnumbered<T>(&self, sync: impl FnOnce() -> T) -> T {
        let number = self.disk.state().mutations;
        self.disk.state().mutations = number.saturating_sub(1);
        let result = sync();
        self.disk.state().mutations = number;
        self.take_ops();
        result
    }

    /// Makes the whole filesystem durable, except pages that a failed sync marked as clean. Unlike
    /// [`Process::sync_all`], this is not an operation of the process: it has no number and meets
    /// no fault. Use it to prepare a disk before a test.
    pub fn sync_all(&self) {
        self.disk.state().sync_all();
    }
}

/// Faults.
impl SimFs {
    /// Schedules a power cut at a future operation, replacing any earlier one. When it fires, that
    /// operation and all later ones fail (see [`is_power_lost`]), and [`SimFs::crash_fired`] is
    /// true. The caller must then call `power_cut` or `kill`.
    pub fn arm_crash(&self, trigger: CrashTrigger) {
        assert!(trigger.nth > 0, "crash points count from 1");
        self.disk.state().armed.crash = Some(trigger);
    }

    pub fn disarm_crash(&self) {
        self.disk.state().armed.crash = None;
    }

    /// Whether an armed power cut fired, and [`SimFs::power_cut`] is due.
    pub fn crash_fired(&self) -> bool {
        self.disk.state().power_lost
    }

    /// Arms a failure, in addition to those that are already armed.
    pub fn arm_fail(&self, trigger: FailTrigger) {
        assert!(trigger.nth > 0, "failures count from 1");
        self.disk.state().armed.fails.push(trigger);
    }

    /// Disarms all failures. Returns how many of them never fired.
    pub fn disarm_fails(&self) -> usize {
        std::mem::take(&mut self.disk.state().armed.fails).len()
    }

    /// Limits the space to what is allocated now plus `bytes`; `None`: no limit. Space is counted
    /// in sectors of 512 bytes. Names take no space, but no file can be created on a full disk.
    pub fn limit_space(&self, bytes: Option<u64>) {
        self.disk.state().limit_space(bytes);
    }

    /// Reads and writes stop short with this probability.
    pub fn short_io(&self, ratio: crate::rng::Ratio) {
        self.disk.state().short_io = ratio;
    }

    /// Whether files can be written through ([`File::write_through`]), within their length. Such a
    /// write is a write and a sync, with a crash point between them. Off by default, and not
    /// changed by a crash.
    ///
    /// [`File::write_through`]: afterimage_fs::File::write_through
    pub fn direct_io(&self, on: bool) {
        self.disk.state().direct_io = on;
    }

    /// Drops clean pages from the cache, and those that a failed sync marked as clean. So reads
    /// show what the disk has. Returns whether that may differ from what they showed before.
    pub fn evict(&self) -> bool {
        self.disk.state().evict()
    }

    /// Damages a durable sector without changing the cache. The random number `draw` picks whatever
    /// `damage` does not specify. Returns the exact damage, or `None` if no sector matches.
    pub fn damage(&self, damage: &Damage, draw: u64) -> Option<Damage> {
        self.disk.state().damage(damage, draw)
    }

    /// A hash of which pending sectors a failed sync has marked as clean, if there are any.
    pub(crate) fn failed_syncs_hash(&self) -> Option<u64> {
        let state = self.disk.state();
        let files = state.touched().filter(|(_, file)| file.has_failed_versions);
        let versions = files.flat_map(|(_, file)| file.pending.iter());
        let failed = versions.filter(|version| version.sync_failed);
        let ids = failed.flat_map(|version| [version.op.boot, version.op.n, version.sector]);
        let ids: Vec<u64> = ids.map(u64::from).collect();
        (!ids.is_empty()).then(|| crate::rng::hash(&ids))
    }

    /// Whether an error made the filesystem read-only.
    pub fn is_read_only(&self) -> bool {
        self.disk.state().refuses_changes()
    }
}

/// Observation.
impl SimFs {
    /// The operations since the last call.
    pub fn take_ops(&self) -> Vec<OpRecord> {
        std::mem::take(&mut self.disk.state().records)
    }

    /// The operations since the last call, swapped into a buffer that can be reused. The buffer
    /// must be empty.
    pub fn swap_ops(&self, empty: &mut Vec<OpRecord>) {
        assert!(empty.is_empty(), "the buffer must be empty");
        std::mem::swap(&mut self.disk.state().records, empty);
    }

    /// Whether to record operations for `take_ops` (off by default).
    pub fn record_ops(&self, on: bool) {
        self.disk.state().recording = on;
    }

    /// Whether to keep a copy of the disk from before each mutating operation
    /// (off by default), for [`SimFs::take_captures`].
    pub fn capture(&self, on: bool) {
        self.disk.state().capturing = on;
    }

    /// Copies of the disk from before the mutating operations since the last call.
    pub fn take_captures(&self) -> Vec<Capture> {
        std::mem::take(&mut self.disk.state().captures)
    }

    /// Sets the mark of all later captures: any number that tells the caller when each was taken.
    pub fn mark(&self, mark: u64) {
        self.disk.state().mark = mark;
    }

    /// The number of operations so far, of all incarnations. Operations that were fenced, or that
    /// came after the power was cut, do not count.
    pub fn op_count(&self) -> u64 {
        self.disk.state().calls
    }

    /// Whether a write at this offset of a file needs a new block.
    pub(crate) fn is_hole(&self, file: u64, offset: u64) -> bool {
        let (state, start) = (self.disk.state(), offset / image::BLOCK * image::BLOCK);
        let mut sectors = image::pieces(start, image::BLOCK as usize);
        (state.inodes.get(&file))
            .is_some_and(|file| sectors.all(|piece| file.is_hole(piece.sector)))
    }

    /// An independent copy, with pending effects and cache. It shares all that neither has changed.
    /// What belongs to the process or to the plan is not copied: handles, armed faults, limits,
    /// recorded operations.
    pub fn fork(&self) -> SimFs {
        SimFs::of(self.disk.state().fork())
    }

    /// What would be left of each file if all pending effects were lost.
    ///
    /// # Panics
    ///
    /// If [`SimFs::verify_bytes`] fails.
    pub fn durable_files(&self) -> BTreeMap<String, Vec<u8>> {
        let state = self.disk.state();
        files(&state, &state.names.disk, |file| {
            let (image, len) = file.durable();
            image.content(len)
        })
    }

    /// What a process reads now.
    ///
    /// # Panics
    ///
    /// If [`SimFs::verify_bytes`] fails.
    pub fn cached_files(&self) -> BTreeMap<String, Vec<u8>> {
        let state = self.disk.state();
        files(&state, &state.names.cache, |file| {
            file.cache.content(file.cache_len)
        })
    }

    /// A hash of what [`SimFs::durable_files`] and [`SimFs::cached_files`] show, and of the
    /// directories and the [`Attributes`]. It costs little, because each write updates the hashes
    /// of the contents. Unreadable sectors count like readable ones.
    pub fn image_hash(&self) -> u64 {
        self.disk.state().image_hash()
    }
}

/// The disk right before a mutating operation. Cutting its power covers a cut between this
/// operation and the previous one. It also covers a cut in the middle of the previous one, unless
/// that was a sync: what such a cut leaves is a subset of what is pending here.
#[derive(Debug, Clone)]
pub struct Capture {
    pub disk: SimFs,
    pub kind: OpKind,
    pub path: Arc<str>,
    /// The new name of a rename or a link, or the second name of an exchange.
    pub to: Option<Arc<str>>,
    /// See [`SimFs::mark`].
    pub mark: u64,
}

/// The content of each file in this tree, by its path.
fn files(
    state: &State,
    names: &Tree,
    content: impl Fn(&inode::Inode) -> Vec<u8>,
) -> BTreeMap<String, Vec<u8>> {
    let with_content = |(path, inode)| (path, content(state.file(inode)));
    let files = names.files().into_iter().map(with_content).collect();
    state.verify_bytes().expect("the contents are unknown");
    files
}
