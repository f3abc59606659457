//! What SQLite needs beyond file calls: the same global state in each run, and memory for the index
//! of its WAL.

use std::cell::Cell;
use std::ffi::{c_char, c_int, c_void};
use std::ptr::null_mut;
use std::sync::{Condvar, Mutex, Once, PoisonError};

use afterimage_disk::rng::hash;

use super::call::Call;
use super::descriptors::Description;
use super::escape::{Answer, errno};
use super::lock;
use super::route::{get_errno, unobserved};

// Weak references, which stable Rust can't declare: null unless the program links SQLite.
std::arch::global_asm!(
    ".weak sqlite3_test_control, sqlite3_open_v2",
    ".pushsection .data.rel.ro.afterimage_sqlite,\"aw\"",
    ".balign 8",
    ".globl afterimage_sqlite3_test_control",
    "afterimage_sqlite3_test_control: .quad sqlite3_test_control",
    ".globl afterimage_sqlite3_open_v2",
    "afterimage_sqlite3_open_v2: .quad sqlite3_open_v2",
    ".popsection",
);

type Open = unsafe extern "C" fn(*const c_char, *mut *mut c_void, c_int, *const c_char) -> c_int;

// SAFETY: each is defined above, never changes, and has the type of SQLite's function.
unsafe extern "C" {
    #[link_name = "afterimage_sqlite3_test_control"]
    safe static TEST_CONTROL: Option<unsafe extern "C" fn(c_int, ...) -> c_int>;
    #[link_name = "afterimage_sqlite3_open_v2"]
    safe static OPEN: Option<Open>;
}

const SQLITE_TESTCTRL_PRNG_SEED: c_int = 28;
const SQLITE_OPEN_READONLY: c_int = 1;

/// The tickets given out, and the one whose turn it is. With a plain mutex, one test could starve
/// the others.
static TICKETS: Mutex<(u64, u64)> = Mutex::new((0, 0));
static NEXT_TURN: Condvar = Condvar::new();

thread_local! {
    /// The number of this thread's [`Seeded`]s.
    static HELD: Cell<u32> = const { Cell::new(0) };
}

/// SQLite writes random numbers into its journals, from one generator for the whole program. So in
/// a program that links it, runs take turns, and each seeds that generator.
pub(super) struct Seeded(std::marker::PhantomData<*const ()>);

impl Seeded {
    pub fn new(seed: u64) -> Option<Self> {
        keep_a_file_open(OPEN?);
        if HELD.replace(HELD.get() + 1) == 0 {
            let mut tickets = lock(&TICKETS);
            let own = tickets.0;
            tickets.0 += 1;
            let turn = NEXT_TURN.wait_while(tickets, |(_, turn)| *turn != own);
            drop(turn.unwrap_or_else(PoisonError::into_inner));
        }
        set_seed(hash(&[seed]) as c_int | 1);
        Some(Seeded(std::marker::PhantomData))
    }
}

impl Drop for Seeded {
    fn drop(&mut self) {
        if HELD.replace(HELD.get() - 1) == 1 {
            set_seed(0);
            lock(&TICKETS).1 += 1;
            NEXT_TURN.notify_all();
        }
    }
}

/// An open makes one more `stat` if the program has any database open, such as one that a failed
/// run has leaked. With this, it always has.
fn keep_a_file_open(open: Open) {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let (path, mut db) = (c"/dev/null".as_ptr(), null_mut());
        // SAFETY: it gets a C string and a place for the connection. Null is the default VFS.
        let code =
            unobserved(|| unsafe { open(path, &raw mut db, SQLITE_OPEN_READONLY, null_mut()) });
        assert_eq!(code, 0, "SQLite can't open /dev/null");
    });
}

/// With 0, SQLite takes a seed from the system again.
fn set_seed(seed: c_int) {
    if let Some(control) = TEST_CONTROL {
        // SAFETY: this operation takes a seed, and a connection or null.
        unsafe { control(SQLITE_TESTCTRL_PRNG_SEED, seed, null_mut::<c_void>()) };
    }
}

pub(super) fn is_wal_index(open: &Description) -> bool {
    TEST_CONTROL.is_some()
        && open
            .opened_as
            .to_str()
            .is_some_and(|path| path.ends_with("-shm"))
}

/// Plain memory will do: the connections of a process share one map, and the first one empties
/// the file. So no byte of it is read after a restart.
pub(super) fn map_wal_index(call: &Call) -> Answer {
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
    // SAFETY: the kernel chooses an address that is not in use.
    match unsafe { libc::mmap(null_mut(), call.size(1), call.int(2), flags, -1, 0) } {
        libc::MAP_FAILED => errno(get_errno()),
        address => Ok(address as usize),
    }
}
