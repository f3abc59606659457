//! Names the seed of a run that aborts the process, as a failed allocation or a stack overflow does.
//! Unlike a panic, an abort cannot be caught and turned into a verdict.

use std::cell::Cell;

use crate::model::Plan;

thread_local! {
    /// What to print if this thread aborts. It has no destructor, so a signal handler may read it.
    static LAST_WORDS: Cell<Option<*const str>> = const { Cell::new(None) };
}

/// Does `work`, which carries out `plan`. If it aborts, a line on standard error names the seed.
pub(crate) fn naming_seed<T>(plan: &Plan, work: impl FnOnce() -> T) -> T {
    struct Restore(Option<*const str>);
    impl Drop for Restore {
        fn drop(&mut self) {
            LAST_WORDS.set(self.0);
        }
    }
    #[cfg(unix)]
    handler::install();
    let Plan { scenario, seed, .. } = plan;
    let words = format!(
        "\n{scenario}, seed {seed}: the run aborted the process. To repeat it, set \
         AFTERIMAGE_REPLAY={seed} for a test, or use the command `replay {seed} --scenario \
         {scenario}` with the same options.\n"
    );
    // Declared after `words`, so the pointer is withdrawn before the text is freed.
    let _restore = Restore(LAST_WORDS.replace(Some(words.as_str())));
    work()
}

#[cfg(unix)]
#[allow(unsafe_code)]
mod handler {
    use std::sync::OnceLock;
    use std::{mem, ptr};

    use super::LAST_WORDS;

    static PREVIOUS: OnceLock<libc::sigaction> = OnceLock::new();

    pub fn install() {
        PREVIOUS.get_or_init(|| {
            // SAFETY: all zeros are a valid `sigaction`, both pointers are valid, and the handler
            // calls only functions that are safe in one.
            unsafe {
                let (mut ours, mut previous): (libc::sigaction, _) = (mem::zeroed(), mem::zeroed());
                ours.sa_sigaction = on_abort as extern "C" fn(_) as libc::sighandler_t;
                ours.sa_flags = libc::SA_RESETHAND;
                libc::sigaction(libc::SIGABRT, &ours, &mut previous);
                previous
            }
        });
    }

    /// Runs on the thread that aborts. Afterwards the signal does what it would have done anyway.
    extern "C" fn on_abort(signal: libc::c_int) {
        // SAFETY: `naming_seed` keeps the text alive while the pointer is set, and `previous` came
        // from `sigaction`. `write`, `sigaction` and `raise` are async-signal-safe.
        unsafe {
            if let Some(words) = LAST_WORDS.get() {
                let words = &*words;
                libc::write(libc::STDERR_FILENO, words.as_ptr().cast(), words.len());
            }
            if let Some(previous) = PREVIOUS.get() {
                libc::sigaction(signal, previous, ptr::null_mut());
            }
            libc::raise(signal);
        }
    }
}
