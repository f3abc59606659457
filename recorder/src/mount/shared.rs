//! Carries out the requests of the kernel, in an order in which the events can be recorded.
//! [`Shared`] is what the threads of a mount share.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use fuser::{
    FileAttr, FileHandle, FopenFlags, Generation, INodeNo, OpenAccMode, OpenFlags, ReplyCreate,
    ReplyOpen, Request,
};

use super::affinity::Affinity;
use super::inode::Inode;
use super::keeper::{Answer, Job, Keeper};
use super::log::Caller;
use super::order::Order;
use super::pieces::Pieces;
use super::processes::Processes;
use super::tree::Result;
use super::trees::Trees;
use super::turns::Turns;

/// Takes the stack of a thread that waits for the answer to its request. Returns its number.
pub type TakeStack = Box<dyn Fn(u32) -> Option<u32> + Send + Sync>;

pub struct Shared {
    pub trees: Mutex<Trees>,
    /// Holds requests back until earlier stores to memory maps are recorded.
    pub order: Order,
    /// Which thread answers.
    pub turns: Turns,
    pub affinity: Affinity,
    /// Which requests belong to one write.
    pub pieces: Pieces,
    pub processes: Processes,
    /// The thread that may use the mount itself, which an answering thread must not.
    pub keeper: Keeper,
    pub take_stack: OnceLock<TakeStack>,
}

impl Shared {
    pub fn new(library: Option<PathBuf>) -> Shared {
        Shared {
            trees: Mutex::new(Trees::new()),
            order: Order::default(),
            turns: Turns::default(),
            affinity: Affinity::default(),
            pieces: Pieces::default(),
            processes: Processes::new(library),
            keeper: Keeper::default(),
            take_stack: OnceLock::new(),
        }
    }

    pub fn trees(&self) -> MutexGuard<'_, Trees> {
        crate::lock(&self.trees)
    }

    /// Carries out a request that leaves an event.
    pub fn change(
        self: &Arc<Self>,
        request: &Request,
        action: impl FnOnce(&mut Trees) + Send + 'static,
    ) {
        let caller = self.caller(request, self.stack_of(request));
        self.change_with(request, caller, &[], |trees, _| action(trees));
    }

    /// The same for a request with data, which is copied only if the request must wait.
    pub fn change_with(
        self: &Arc<Self>,
        request: &Request,
        caller: Caller,
        data: &[u8],
        action: impl FnOnce(&mut Trees, &[u8]) + Send + 'static,
    ) {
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

    /// Who makes the request, as its events will say.
    pub fn caller(&self, request: &Request, stack: Option<u32>) -> Caller {
        let process = self.processes.name(request.pid(), &self.turns);
        Caller { stack, process }
    }

    /// The same for a request that may leave no event. To find its caller would be wasted time.
    pub fn caller_if(&self, leaves_event: bool, request: &Request) -> Caller {
        if leaves_event {
            self.caller(request, self.stack_of(request))
        } else {
            Caller::default()
        }
    }

    /// The stack of the caller, which waits until its request is answered.
    fn stack_of(&self, request: &Request) -> Option<u32> {
        let take = self.take_stack.get()?;
        self.turns.may_block(|| take(request.pid()))
    }

    /// To be called after each request. Returns when it is this thread's turn to take the next.
    pub fn done(&self, request: &Request) {
        // The kernel's own requests come from no thread.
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
            return reply.opened(OWN, open_flags(ino));
        }
        self.trees().opened(Inode::of(ino));
        let answer = move || reply.opened(OTHER, open_flags(ino));
        if matches!(Inode::of(ino), Inode::Node(..)) && self.may_map(request, flags) {
            self.map(ino, answer);
        } else {
            answer();
        }
    }

    /// Answers the request to create and open a file, once it is created.
    pub fn answer_created(
        self: &Arc<Self>,
        request: &Request,
        flags: OpenFlags,
        reply: ReplyCreate,
    ) -> impl FnOnce(Result<FileAttr>) + Send + 'static {
        let may_map = self.may_map(request, flags);
        let shared = self.clone();
        move |created| match created {
            Ok(attributes) => {
                let ino = attributes.ino;
                let flags = open_flags(ino);
                let answer = move || reply.created(&TTL, &attributes, Generation(0), OTHER, flags);
                if may_map {
                    shared.map(ino, answer);
                } else {
                    answer();
                }
            }
            Err(error) => reply.error(error),
        }
    }

    /// Whether the caller may map the file that it opens without reporting it.
    fn may_map(&self, request: &Request, flags: OpenFlags) -> bool {
        let may_map = flags.acc_mode() == OpenAccMode::O_RDWR
            && !self.processes.has_library(request.pid(), &self.turns);
        if flags.acc_mode() != OpenAccMode::O_RDONLY {
            self.processes.mark_stale(request.pid());
        }
        may_map
    }

    /// Starts to track stores to a file's memory maps, and then answers.
    pub fn map(&self, ino: INodeNo, answer: impl FnOnce() + Send + 'static) {
        if self.order.is_mapped(ino.0) {
            return answer();
        }
        self.keeper.ask(Job::Map {
            ino: ino.0,
            then: Box::new(answer),
        });
    }

    /// Carries out a `fallocate` in a mode that the kernel does not support here.
    pub fn allocate(
        self: &Arc<Self>,
        request: &Request,
        ino: INodeNo,
        (mode, offset, len): (u32, u64, u64),
        answer: impl FnOnce(Result<()>) + Send + 'static,
    ) {
        let shared = self.clone();
        self.change(request, move |trees| {
            let allocated = trees
                .at(ino)
                .and_then(|(tree, node)| tree.allocate(node, offset, len, mode));
            let then: Answer = Box::new(move || answer(allocated));
            shared.keeper.ask(Job::Reload { ino: ino.0, then });
        });
    }

    /// The stack of a write, and whether the request belongs to the same call as the previous one.
    pub fn write_call(
        &self,
        request: &Request,
        ino: INodeNo,
        offset: u64,
        len: u64,
    ) -> (Option<u32>, bool) {
        let thread = request.pid();
        let continued = || self.pieces.continued(thread, ino.0, offset, len);
        if let Some(stack) = self.turns.may_block(continued) {
            return (stack, true);
        }
        let stack = self.stack_of(request);
        self.pieces.called_at(thread, stack);
        (stack, false)
    }

    /// The name of the program that makes the request, if it should have the preloaded library but
    /// does not.
    pub fn without_library(&self, request: &Request) -> Option<String> {
        self.processes.without_library(request.pid(), &self.turns)
    }

    pub fn release(&self, ino: INodeNo, handle: FileHandle) {
        if handle != OWN
            && self.trees().closed(Inode::of(ino))
            && let Some(file) = self.order.remove_mapped(ino.0)
        {
            // This thread must not close the file: see `remove_mapped`. If no other thread can be
            // started, the file is closed here after all.
            let _ = std::thread::Builder::new().spawn(move || drop(file));
        }
    }
}

/// The handle of a file that the recorder itself has open.
const OWN: FileHandle = FileHandle(1);
const OTHER: FileHandle = FileHandle(0);

/// How long the kernel may rely on what it was told: all changes go through the kernel.
pub const TTL: Duration = Duration::from_hours(8760);

/// The kernel's cache stays valid, and closing needs no request.
fn open_flags(ino: INodeNo) -> FopenFlags {
    match Inode::of(ino) {
        Inode::Output(_) => FopenFlags::FOPEN_DIRECT_IO,
        _ => FopenFlags::FOPEN_KEEP_CACHE | FopenFlags::FOPEN_NOFLUSH,
    }
}
