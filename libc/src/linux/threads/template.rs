//! A copy of the test that has stopped at the exploration, and forks a process for each run. The
//! test itself can't be forked: it has other tests' threads, and a heap that differs each time.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::panic::{self, Location};
use std::sync::LazyLock;
use std::{env, fs, io, thread};

use afterimage_disk::explore::ExploredSchedules;
use afterimage_disk::explore::launcher::SavedResult;
use libc::*;
use serde::{Deserialize, Serialize};

use super::channel::{Channel, Frame, Message, Stack};
use super::process::{self, Program};
use super::{atomics, kernel, panics, watchdog};
use crate::linux::task::Task;

/// Has the ID of the test's process. So a program that a template starts is not taken for one.
pub(super) const MARK: &str = "AFTERIMAGE_TEMPLATE_OF";
const CHANNEL: Channel = Channel(STDIN_FILENO);

/// What a template gets first.
#[derive(Serialize, Deserialize)]
pub(super) struct History {
    /// The results of the test's earlier explorations, which the template passes by.
    pub earlier: VecDeque<SavedResult>,
    /// Where the test has called the present one.
    pub place: String,
    /// Whether it is kept from real files.
    pub is_guarded: bool,
}

thread_local! {
    static HISTORY: RefCell<Option<History>> = const { RefCell::new(None) };
}

pub(super) fn is_this_process() -> bool {
    static IS_TEMPLATE: LazyLock<bool> = LazyLock::new(|| {
        let parent = env::var(MARK).ok().and_then(|id| id.parse().ok());
        parent == Some(std::os::unix::process::parent_id())
    });
    *IS_TEMPLATE
}

/// Returns only for an earlier exploration than the template's own.
pub(super) fn reach(place: &Location, program: &Program) -> ExploredSchedules {
    let earlier = HISTORY.with_borrow_mut(|history| {
        let history = history.get_or_insert_with(|| {
            let frame = CHANNEL.receive_frame();
            frame.expect("the test has ended").message
        });
        let (wanted, earlier) = (&history.place, history.earlier.pop_front());
        assert!(
            earlier.is_some() || *wanted == place.to_string(),
            "run again, the test comes to the exploration at {place} instead of that at {wanted}"
        );
        earlier
    });
    if let Some(saved) = earlier {
        return saved.into();
    }
    if let Err(error) = prepare() {
        panic!("threads can't be scheduled: {error}");
    }
    // The heap must be the same at each fork, so this loop does not allocate.
    while CHANNEL.read_exact(&mut [0]).is_ok() {
        let mut status = 0;
        // SAFETY: the only other thread is asleep and holds no lock. `waitpid` gets room for its result.
        unsafe {
            match fork() {
                -1 => panic!("no process can start: {}", io::Error::last_os_error()),
                0 => process::run(CHANNEL, program),
                child => while waitpid(child, &raw mut status, 0) != child {},
            }
        }
        if CHANNEL.send_exit(status).is_err() {
            break;
        }
    }
    // Unlike an exit, this removes the test's temporary files.
    panic::resume_unwind(Box::new("the exploration has ended"))
}

fn prepare() -> io::Result<()> {
    let mut patches = Vec::new();
    while let Frame {
        message: Some(patch),
        bytes,
        ..
    } = CHANNEL.receive_frame()?
    {
        patches.push((patch, bytes));
    }
    // SAFETY: it takes no arguments.
    let harness = Task(unsafe { getpid() });
    let own = 1 + usize::from(harness != Task::current());
    let others = || Ok::<_, io::Error>(fs::read_dir("/proc/self/task")?.count() - own);
    // A thread that was just joined is listed for a moment longer.
    for _ in 0..1000 {
        if others()? > 0 {
            thread::sleep(std::time::Duration::from_millis(1));
        }
    }
    if others()? > 0 {
        return Err(io::Error::other(
            "the test has started threads before the exploration, and they would be missing in its \
             processes. Create each runtime and pool inside the closures",
        ));
    }
    while own > 1 && harness.is_running() {
        thread::yield_now();
    }
    Stack::capture();
    panics::watch();
    watchdog::install()?;
    let patched = atomics::install(patches)?;
    kernel::install()?;
    // SAFETY: this value only asks.
    let has_random_addresses = unsafe { personality(0xFFFF_FFFF) } & ADDR_NO_RANDOMIZE == 0;
    let ready = Message::Ready {
        has_random_addresses,
        patched,
    };
    CHANNEL.send(&ready, &Stack::EMPTY, &[])
}
