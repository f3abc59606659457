//! Brings each panic into its machine's log, where the simulator finds it.
//!
//! The standard panic hook prints a panic, but a service may have a hook of its own. Three cases differ:
//!
//! | The service | What happens |
//! |---|---|
//! | is a closure, and replaces the hook | Our hook is dropped, and its destructor installs it again. |
//! | is a closure, and keeps our hook without calling it | The unwinding shows the panic, without its message. |
//! | is a binary with a hook | None of our code runs there, so the test can't pass unless it trusts the hook. |

use std::io::{self, ErrorKind, Read};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::panic::{self, PanicHookInfo};
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, mem, thread};

/// The linker keeps this text of the standard library only in a program that can change the hook. Unlike a
/// symbol, it survives inlining and `strip`.
const SIGN_OF_HOOK: &[u8] = b"cannot modify the panic hook from a panicking thread";
const ELF_MAGIC: [u8; 4] = *b"\x7fELF";

type Hook = dyn Fn(&PanicHookInfo) + Send + Sync;

/// The standard error with which a node or a client began. It is unset in the process that simulates.
static LOG: OnceLock<OwnedFd> = OnceLock::new();
/// The first panic ends the run.
static IS_REPORTED: AtomicBool = AtomicBool::new(false);

/// From now on, this process prints each panic.
pub fn report_all() {
    let duplicate = || io::stderr().as_fd().try_clone_to_owned();
    LOG.get_or_init(|| duplicate().expect("the machine has a standard error"));
    // Only once any other hook is gone does `take_hook` return the standard one.
    mem::forget(panic::take_hook());
    HookGuard(Box::leak(panic::take_hook())).install();
}

/// A service may have sent its standard error to a file.
#[allow(unsafe_code)]
fn begin_report() {
    IS_REPORTED.store(true, Ordering::Relaxed);
    if let Some(log) = LOG.get() {
        // SAFETY: no pointer is passed, and both descriptors stay open.
        unsafe { libc::dup2(log.as_raw_fd(), libc::STDERR_FILENO) };
    }
}

/// Our hook owns this, and so notices when it is replaced.
struct HookGuard(&'static Hook);

impl HookGuard {
    fn install(self) {
        // The service's hook may own something that must stay alive, such as the guard of a logger.
        mem::forget(panic::take_hook());
        panic::set_hook(Box::new(move |info| self.report(info)));
    }

    fn report(&self, info: &PanicHookInfo) {
        begin_report();
        (self.0)(info);
    }
}

impl Drop for HookGuard {
    fn drop(&mut self) {
        // A thread that panics may not change the hook.
        if !thread::panicking() {
            HookGuard(self.0).install();
        }
    }
}

/// Takes the place of the unwinder's entry point. A static binary can't have two functions of that name.
#[cfg(all(target_os = "linux", not(target_feature = "crt-static")))]
#[allow(unsafe_code)]
mod unwinding {
    use std::backtrace::Backtrace;
    use std::ffi::{c_int, c_void};
    use std::sync::LazyLock;
    use std::sync::atomic::Ordering;
    use std::{mem, thread};

    use super::{IS_REPORTED, LOG, begin_report};

    type Raise = unsafe extern "C-unwind" fn(*mut c_void) -> c_int;

    /// These unwind without a panic, and so without the hook. Some libraries cancel work that way.
    const RESUMING: [&str; 2] = ["std::panic::resume_unwind", "std::panicking::resume_unwind"];

    // SAFETY: it has the signature of the function that it replaces, and passes each call on.
    #[unsafe(export_name = "_Unwind_RaiseException")]
    unsafe extern "C-unwind" fn raise(exception: *mut c_void) -> c_int {
        // SAFETY: the name ends with a zero, and the next function of that name is the unwinder's.
        static NEXT: LazyLock<Option<Raise>> = LazyLock::new(|| unsafe {
            let address = libc::dlsym(libc::RTLD_NEXT, c"_Unwind_RaiseException".as_ptr());
            mem::transmute::<*mut c_void, Option<Raise>>(address)
        });
        // Exceptions of C++ come here too.
        if LOG.get().is_some() && thread::panicking() && !IS_REPORTED.load(Ordering::Relaxed) {
            report_unless_resumed();
        }
        // SAFETY: the caller has made the exception for this function.
        unsafe { NEXT.expect("the standard library links an unwinder")(exception) }
    }

    /// In the form of the standard hook.
    fn report_unless_resumed() {
        let stack = Backtrace::force_capture().to_string();
        if RESUMING.iter().any(|name| stack.contains(name)) {
            return;
        }
        let is_of_std = |place: &&str| place.starts_with("/rustc/") || place.contains("/rustlib/");
        let places = stack
            .lines()
            .filter_map(|line| line.trim().strip_prefix("at "));
        let place = (places.skip_while(|place| !is_of_std(place))).find(|place| !is_of_std(place));
        let place = place.map_or("an unknown line".to_owned(), |place| {
            format!("or below {}", place.trim_start_matches("./"))
        });
        begin_report();
        eprintln!(
            "thread '{}' panicked at {place}:\n(only the service's panic hook has got the message)\nstack backtrace:",
            thread::current().name().unwrap_or("<unnamed>")
        );
    }
}

/// Whether the file is a Rust program that can have a panic hook of its own.
#[allow(unsafe_code)]
#[allow(clippy::disallowed_methods)] // A program of the host.
pub fn may_set_hook(path: &Path) -> io::Result<bool> {
    let mut file = fs::File::open(path)?;
    let mut magic = [0; ELF_MAGIC.len()];
    match file.read_exact(&mut magic) {
        Ok(()) if magic == ELF_MAGIC => {}
        Err(error) if error.kind() != ErrorKind::UnexpectedEof => return Err(error),
        _ => return Ok(false),
    }
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    // A search in Rust takes seconds in a debug build.
    // SAFETY: both pointers come with the lengths of their slices.
    let found = unsafe {
        libc::memmem(
            bytes.as_ptr().cast(),
            bytes.len(),
            SIGN_OF_HOOK.as_ptr().cast(),
            SIGN_OF_HOOK.len(),
        )
    };
    Ok(!found.is_null())
}
