//! One run of a workload or a recovery, in a process that a template has forked.

use std::sync::{Arc, Mutex, OnceLock};
use std::{io, thread};

use afterimage_disk::explore::Outcome;
use afterimage_disk::explore::launcher::{Deed, EncodedAck, Launched, StopKind};
use afterimage_disk::fs::Fs;
use afterimage_disk::interposer::{begin_run, write_back_maps};
use afterimage_disk::panics;
use afterimage_disk::std_fs::{self, Disk};
use serde::de::DeserializeOwned;

use super::channel::{Channel, Frame, Message, Order, Sender, Stack};
use super::remote::{RemoteFs, Request};
use super::scheduler::Id;
use super::stuck::{Halt, Waiter};
use super::{baton, calls, kernel, watchdog};
use crate::linux::{lock, maps};

/// That of a main thread.
const STACK_BYTES: usize = 8 << 20;

/// One of the user's closures, with its acknowledgements.
pub(super) type Closure<'a> = Box<dyn Fn(Arc<dyn Fs>) -> Outcome + Sync + 'a>;
/// Gets the acknowledgements for a recovery, or `None` for the workload.
pub(super) type Program<'a> = dyn Fn(Option<&[EncodedAck]>) -> Result<Closure<'a>, String> + 'a;

struct Process {
    channel: Channel,
    /// Held from a request to its answer. A thread may have to wait for the allocator in between.
    exchange: Mutex<()>,
    disk: Disk,
    wants_stacks: bool,
}

static PROCESS: OnceLock<Process> = OnceLock::new();

/// All that depends on the order's schedule or flags is allocated here, by a thread that the store
/// never sees. The closure gets a new one, whose heap and random state owe nothing to the test.
pub(super) fn run(channel: Channel, program: &Program) -> ! {
    let Ok(Frame::<Order> { message, .. }) = channel.receive_frame() else {
        exit();
    };
    let (may_have_symlinks, launch) = (message.launch.has_symlinks.into(), message.launch);
    let fs: Arc<dyn Fs> = Arc::new(RemoteFs { may_have_symlinks });
    let process = PROCESS.get_or_init(|| Process {
        channel,
        exchange: Mutex::new(()),
        disk: fs.clone().into(),
        wants_stacks: launch.wants_stacks,
    });
    baton::prepare(&launch, message.patience_ms, &message.watched);
    calls::prepare(launch.seed, launch.age_ns);
    let closure = program(launch.acked.as_deref())
        .unwrap_or_else(|it| end(Some(it), StopKind::Failure, None));
    let first = || {
        baton::begin();
        let _run = begin_run(|| launch.seed);
        let result = std_fs::on(process.disk.clone(), || panics::caught(|| closure(fs)));
        if matches!(result, Ok(Ok(()))) {
            baton::linger();
        }
        super::panics::await_catches();
        baton::inside(|| {
            write_back_maps();
            match result {
                Ok(Ok(())) => {
                    baton::report_blocked();
                    end(None, StopKind::Text, None)
                }
                Ok(Err(error)) => end(Some(error.to_string()), StopKind::of(&*error), None),
                Err(panic) => end(Some(panic), StopKind::Text, None),
            }
        });
    };
    thread::scope(|scope| {
        let builder = thread::Builder::new().stack_size(STACK_BYTES);
        match builder.spawn_scoped(scope, first) {
            Ok(_handle) => watchdog::watch(message.patience_ms),
            Err(error) => end(
                Some(format!("no thread can start: {error}")),
                StopKind::Failure,
                None,
            ),
        }
    })
}

/// The disk, if the caller is scheduled.
pub(in crate::linux) fn disk() -> Option<&'static Disk> {
    baton::me().and(PROCESS.get()).map(|process| &process.disk)
}

impl Process {
    fn stack(&self, is_change: bool) -> Stack {
        if is_change && self.wants_stacks {
            Stack::capture()
        } else {
            Stack::EMPTY
        }
    }

    /// Without the test, there is nobody to tell of an error.
    fn tell(&self, message: &Message, stack: &Stack) {
        if self.channel.send(message, stack, &[]).is_err() {
            exit();
        }
    }
}

fn sender() -> Sender {
    let now_ns = baton::table().scheduler.now_ns();
    Sender {
        thread: baton::own_name(),
        now_ns,
    }
}

/// Fails if the request can't be encoded.
pub(super) fn ask<T: DeserializeOwned>(request: Request, bytes: &[u8]) -> io::Result<Frame<T>> {
    let process = PROCESS.wait();
    let is_sync = matches!(
        request,
        Request::SyncAll(_)
            | Request::SyncData(_)
            | Request::SyncDir(_)
            | Request::SyncPages { .. }
    );
    // It is a step of its own if the store uses the `Fs` or `std_fs`.
    baton::file_call(is_sync, || {
        let (stack, _turn) = (
            process.stack(request.changes() || matches!(request, Request::Open(_))),
            lock(&process.exchange),
        );
        let message = Message::File(sender(), request);
        process.channel.send(&message, &stack, bytes)?;
        Ok(process.channel.receive_frame().unwrap_or_else(|_| exit()))
    })
}

pub(super) fn acknowledge(encode: &dyn Fn() -> Result<EncodedAck, String>) {
    let (process, ack) = (PROCESS.wait(), encode());
    baton::inside(|| {
        let ack = ack.unwrap_or_else(|why| end(Some(why), StopKind::Failure, None));
        baton::table().scheduler.acknowledge();
        process.tell(&Message::Ack(sender(), ack), &process.stack(true));
    });
}

pub(super) fn report_wait(waiter: Waiter) {
    report(&Message::Waits(baton::own_name(), waiter));
}

/// Sends a message with the caller's stack.
pub(super) fn report(message: &Message) {
    baton::inside(|| PROCESS.wait().tell(message, &Stack::capture()));
}

/// Tells a trace what the scheduler does to this thread. It does not allocate.
pub(super) fn note(thread: Id, deed: Deed) {
    let process = PROCESS.wait();
    let stack = process.stack(baton::me() == Some(thread) && deed != Deed::Lingers);
    if process.wants_stacks
        && process
            .channel
            .send_short(&Message::Note(thread, deed), &stack)
            .is_err()
    {
        exit();
    }
}

/// Must follow the reports of the waits.
pub(super) fn halt(halt: Halt) -> ! {
    end(None, StopKind::Failure, Some(halt))
}

/// Fails the run at once, if the caller is scheduled.
pub(in crate::linux) fn end_with(text: &str) {
    if baton::me().is_some() {
        let text = format!("{text} ({})", baton::own_name());
        baton::inside(|| end(Some(text), StopKind::Failure, None));
    }
}

fn end(error: Option<String>, error_kind: StopKind, halt: Option<Halt>) -> ! {
    let process = PROCESS.wait();
    let table = baton::table();
    let launched = Launched {
        error,
        error_kind,
        threads: table.threads(),
        cpu_ms: kernel::cpu_time_ms(),
        has_read_date: calls::has_read_date(),
        refused_stores: maps::refused_stores(&process.disk),
        ..table.scheduler.report()
    };
    let (message, points) = (
        Message::End(Box::new(launched), halt),
        table.scheduler.record.encoded_points(),
    );
    // Without the test, there is nobody to tell of an error.
    drop(process.channel.send(&message, &Stack::EMPTY, points));
    exit()
}

/// As a kill would: no destructor runs, and no buffer is flushed.
fn exit() -> ! {
    // SAFETY: nothing of this process is used afterwards.
    unsafe { libc::_exit(0) }
}
