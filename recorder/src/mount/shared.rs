//! The state that the threads of a FUSE mount share. The handlers in `requests.rs` call it to carry
//! out the kernel's requests in the order in which their events must be recorded.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use fuser::{
    FileAttr, FileHandle, FopenFlags, Generation, INodeNo, OpenAccMode, OpenFlags, ReplyCreate,
    ReplyOpen, Request,
};

use super::aio::{Completions, NextStep};
use super::inode::Inode;
use super::keeper::{Answer, Job, Keeper};
use super::order::Order;
use super::pieces::{Completion, Piece, Pieces, Role};
use super::processes::Processes;
use super::sync_ranges::SyncRanges;
use super::threads::{Activity, Threads};
use super::trees::Trees;
use super::turns::Turns;
use crate::capture::affinity::Affinity;
use crate::capture::log::{Caller, Stack, StackReader};
use crate::capture::notes::Note;
use crate::capture::tree::Result;

pub struct Shared {
    pub trees: Mutex<Trees>,
    /// Holds requests back until earlier stores to memory maps are recorded.
    pub order: Order,
    /// Lets one thread answer requests, while others stand by in case it blocks.
    pub turns: Turns,
    /// Pins a busy caller and the answering thread to one processor, for speed.
    pub affinity: Affinity,
    /// Recognizes the requests into which the kernel has split one `write` call.
    pub pieces: Pieces,
    completions: Completions,
    threads: Threads,
    pub sync_ranges: SyncRanges,
    pub processes: Processes,
    /// A helper thread that accesses the mount's files. An answering thread would deadlock on that.
    pub keeper: Keeper,
    pub stack_reader: OnceLock<StackReader>,
    /// Whether the kernel can map a file whose reads bypass its cache. Linux 6.6 can.
    pub can_bypass_cache: AtomicBool,
}

impl Shared {
    pub fn new(preloaded_library: Option<PathBuf>) -> Shared {
        Shared {
            trees: Mutex::new(Trees::default()),
            order: Order::default(),
            turns: Turns::default(),
            affinity: Affinity::default(),
            pieces: Pieces::default(),
            completions: Completions::default(),
            threads: Threads::new("/proc"),
            sync_ranges: SyncRanges::default(),
            processes: Processes::new(preloaded_library),
            keeper: Keeper::default(),
            stack_reader: OnceLock::new(),
            can_bypass_cache: AtomicBool::new(false),
        }
    }

    pub fn trees(&self) -> MutexGuard<'_, Trees> {
        crate::lock(&self.trees)
    }

    /// Runs `action` for a request that records an event, now or deferred. Then calls `done`.
    pub fn change(
        self: &Arc<Self>,
        request: &Request,
        action: impl FnOnce(&mut Trees) + Send + 'static,
    ) {
        let caller = self.begin_event(request);
        self.change_with(request, caller, &[], |trees, _| action(trees));
    }

    /// Like `change`, for a request with data. The data is copied only if the request is deferred.
    pub fn change_with(
        self: &Arc<Self>,
        request: &Request,
        caller: Caller,
        data: &[u8],
        action: impl FnOnce(&mut Trees, &[u8]) + Send + 'static,
    ) {
        // `must_wait` starts the write-back of mapped files. Those writes must be recorded first.
        if self.order.must_wait() {
            let (shared, data) = (self.clone(), data.to_vec());
            self.order.defer(Box::new(move || {
                let mut trees = shared.trees();
                trees.caller = caller;
                action(&mut trees, &data);
            }));
        } else {
            let mut trees = self.trees();
            trees.caller = caller;
            action(&mut trees, data);
        }
        self.done(request);
    }

    /// The process and stack to record with the request's events.
    pub fn caller(&self, request: &Request, stack: Option<Stack>) -> Caller {
        let process = self.processes.name(request.pid(), &self.turns);
        Caller::new(request.pid(), stack, process)
    }

    /// Returns the caller of an event other than a write, and notes the writes that it overtakes.
    fn begin_event(&self, request: &Request) -> Caller {
        self.turns
            .may_block(|| self.note_overtaken(request.pid(), NextStep::Other));
        self.caller(request, self.stack_of(request))
    }

    /// This reads the program's memory, and so may block.
    pub fn note_overtaken(&self, thread: u32, step: NextStep) {
        for ino in self.completions.overtaken_by(thread, step) {
            self.trees().note(ino, Note::Uncollected.to_string());
        }
    }

    /// Like `begin_event`, but skips the costly lookup if the request records no event.
    pub fn caller_if(&self, leaves_event: bool, request: &Request) -> Caller {
        if leaves_event {
            self.begin_event(request)
        } else {
            Caller::default()
        }
    }

    /// The stack of the caller, which waits until its request is answered.
    fn stack_of(&self, request: &Request) -> Option<Stack> {
        let read_stack = self.stack_reader.get()?;
        self.turns.may_block(|| read_stack(request.pid()))
    }

    /// To be called after each request, without the lock on `trees`: deferred requests run here if
    /// the kernel's queue is empty. Returns when it is this thread's turn to take the next request.
    pub fn done(&self, request: &Request) {
        // PID 0 marks a request from the kernel itself.
        if request.pid() != 0 && !self.keeper.is(request.pid()) {
            self.affinity.count_request(request.pid());
        }
        self.order.settle();
        self.turns.wait();
    }

    /// Answers the request to open a file.
    pub fn open(
        self: &Arc<Self>,
        request: &Request,
        ino: INodeNo,
        flags: OpenFlags,
        reply: ReplyOpen,
    ) {
        if self.keeper.is(request.pid()) {
            return reply.opened(KEEPER, open_flags(ino, KEEPER));
        }
        self.trees().opened(Inode::of(ino));
        let handle = self.handle(ino, flags);
        let answer = move || reply.opened(handle, open_flags(ino, handle));
        if matches!(Inode::of(ino), Inode::Node(..)) && self.may_map(request, flags) {
            self.map(ino, answer);
        } else {
            answer();
        }
    }

    /// Returns the callback that answers a create-and-open request once the file is created.
    pub fn answer_created(
        self: &Arc<Self>,
        request: &Request,
        parent: INodeNo,
        flags: OpenFlags,
        reply: ReplyCreate,
    ) -> impl FnOnce(Result<FileAttr>) + Send + 'static {
        let may_map = self.may_map(request, flags);
        let (shared, handle) = (self.clone(), self.handle(parent, flags));
        move |created| match created {
            Ok(attributes) => {
                let ino = attributes.ino;
                let flags = open_flags(ino, handle);
                let answer = move || reply.created(&TTL, &attributes, Generation(0), handle, flags);
                if may_map {
                    shared.map(ino, answer);
                } else {
                    answer();
                }
            }
            Err(error) => reply.error(error),
        }
    }

    /// The handle of a program's file has its flags `O_SYNC` and `O_DSYNC`, which can't change
    /// later, because a request to copy bytes has only the handle. See also [`UNCACHED`].
    fn handle(&self, ino: INodeNo, flags: OpenFlags) -> FileHandle {
        let is_uncached = self.can_bypass_cache.load(Ordering::Relaxed)
            && matches!(Inode::of(ino), Inode::Node(dir, _)
                if self.trees().peek(dir).is_some_and(|tree| tree.faults.with_reads));
        FileHandle((flags.0 & libc::O_SYNC) as u64 | if is_uncached { UNCACHED } else { 0 })
    }

    /// Whether the caller could store to the file through `mmap` unnoticed: it opens the file
    /// read-write, and lacks the preloaded library, which reports such maps.
    fn may_map(&self, request: &Request, flags: OpenFlags) -> bool {
        let may_map = flags.acc_mode() == OpenAccMode::O_RDWR
            && !self.processes.has_library(request.pid(), &self.turns);
        if flags.acc_mode() != OpenAccMode::O_RDONLY {
            // A shell opens a redirection just before an `exec`, so look up the program again.
            self.processes.mark_stale(request.pid());
        }
        may_map
    }

    /// Starts to track stores to a file's memory maps, and then answers. The keeper opens the file,
    /// because `order` needs a descriptor to start its write-back.
    pub fn map(&self, ino: INodeNo, answer: impl FnOnce() + Send + 'static) {
        if self.order.is_mapped(ino.0) {
            return answer();
        }
        self.keeper.ask(Job::Map {
            ino: ino.0,
            then: Box::new(answer),
        });
    }

    /// Carries out a `fallocate` in a mode that FUSE does not pass on. The preloaded library sends
    /// it as an `ioctl`, so the kernel's cache of the file must be refreshed afterwards.
    pub fn allocate(
        self: &Arc<Self>,
        request: &Request,
        ino: INodeNo,
        (mode, offset, len): (u32, u64, u64),
        answer: impl FnOnce(Result<()>) + Send + 'static,
    ) {
        let shared = self.clone();
        self.change(request, move |trees| {
            let allocated = trees.allocate(ino, offset, len, mode);
            let then: Answer = Box::new(move || answer(allocated));
            shared.keeper.ask(Job::Reload { ino: ino.0, then });
        });
    }

    /// Returns a write's stack number, and whether the piece continues the thread's previous one.
    pub fn write_call(&self, request: &Request, piece: Piece) -> (Option<Stack>, bool) {
        let Piece { thread, ino, .. } = piece;
        let completion = match self
            .turns
            .may_block(|| self.pieces.add(&self.threads, piece))
        {
            Role::Continues { stack } => return (stack, true),
            Role::Begins(completion) => completion,
        };
        let is_completion_seen = self.turns.may_block(|| {
            self.note_overtaken(thread, NextStep::Write);
            match completion {
                Completion::CallReturns => true,
                Completion::Aio { context, iocb } => {
                    let is_dsync = piece.flags & libc::O_DSYNC != 0;
                    self.completions
                        .follow(context, iocb, thread, ino, is_dsync)
                }
                Completion::Unseen => false,
            }
        });
        if !is_completion_seen {
            self.trees().note(ino, Note::UnseenCompletion.to_string());
        }
        let stack = self.stack_of(request);
        self.pieces.set_stack(thread, stack);
        (stack, false)
    }

    /// The name of the program that makes the request, if it should have the preloaded library but
    /// does not.
    pub fn without_library(&self, request: &Request) -> Option<String> {
        self.processes.without_library(request.pid(), &self.turns)
    }

    /// Waits until stores to memory maps are recorded, too. The mount sees them only when the
    /// kernel writes the pages back. So this starts the write-back, and queues a barrier behind it.
    /// Not for the threads that answer requests.
    pub fn flush_memory_maps(&self) {
        if self.order.is_idle() {
            return; // no file is mapped
        }
        self.order.begin_write_back();
        let (answer, settled) = std::sync::mpsc::channel();
        self.keeper.ask(Job::Barrier(answer));
        // If the keeper has ended, so has the mount.
        let _ = settled.recv();
    }

    /// Returns what the thread behind a sync request is doing, and notes an asynchronous sync.
    pub fn inspect_sync(&self, request: &Request, ino: INodeNo) -> Activity {
        let activity = self
            .turns
            .may_block(|| self.threads.activity(request.pid()));
        if matches!(activity, Activity::Worker) {
            self.trees().note(ino, Note::UnseenCompletion.to_string());
        }
        activity
    }

    /// Carries out the request to sync a file, or a part of it.
    pub fn sync(
        self: &Arc<Self>,
        request: &Request,
        ino: INodeNo,
        data_only: bool,
        answer: impl FnOnce(Result<()>) + Send + 'static,
    ) {
        let activity = self.inspect_sync(request, ino);
        let is_mapped = self.order.is_mapped(ino.0);
        let coverage = self.turns.may_block(|| {
            self.sync_ranges
                .of_sync(request.pid(), activity, ino.0, data_only, is_mapped)
        });
        let caller = if coverage.ends_write {
            self.caller(request, self.stack_of(request))
        } else {
            self.begin_event(request)
        };
        self.change_with(request, caller, &[], move |trees, _| {
            if let Some(note) = coverage.note {
                trees.note(ino, note);
            }
            answer(trees.sync(ino, data_only, coverage.ranges));
        });
    }

    /// Ends the tracking of a file's maps at its last close. The keeper's handle is not counted.
    pub fn release(&self, ino: INodeNo, handle: FileHandle) {
        if handle != KEEPER
            && self.trees().closed(Inode::of(ino))
            && let Some(file) = self.order.remove_mapped(ino.0)
        {
            // Closing may make a FUSE request, which this thread has to answer. So a new thread
            // closes the file. If none can be started, it is closed here after all.
            let _ = std::thread::Builder::new().spawn(move || drop(file));
        }
    }
}

/// The handle of the files that the keeper thread opens.
const KEEPER: FileHandle = FileHandle(1);

/// Set in the handle of a file whose reads and writes bypass the kernel's cache, so that the fault
/// hook sees each read.
pub const UNCACHED: u64 = 2;

/// How long the kernel may cache names and attributes: a year, since all changes go through it.
pub const TTL: Duration = Duration::from_hours(8760);

/// Program output bypasses the page cache. Other files keep their cache, and need no flush request.
fn open_flags(ino: INodeNo, handle: FileHandle) -> FopenFlags {
    match Inode::of(ino) {
        _ if handle.0 & UNCACHED != 0 => FopenFlags::FOPEN_DIRECT_IO | FopenFlags::FOPEN_NOFLUSH,
        Inode::Output(_) => FopenFlags::FOPEN_DIRECT_IO,
        _ => FopenFlags::FOPEN_KEEP_CACHE | FopenFlags::FOPEN_NOFLUSH,
    }
}
