//! Says how to repeat a run that aborts the process, as a failed allocation or a stack overflow does.
//! Unlike a panic, an abort cannot be caught and turned into a verdict. A signal handler cannot
//! allocate, so each run prepares its message.

use std::cell::Cell;
use std::io::Write;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI32, Ordering};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use flate2::Compression;
use flate2::write::GzEncoder;

use crate::model::Plan;
use crate::model::mutants::MutantInfo;

/// It is not set in a test.
static PROGRAM_NAME: OnceLock<String> = OnceLock::new();
/// The exit status of the command line if the machine runs out of memory.
static STATUS_WITHOUT_MEMORY: AtomicI32 = AtomicI32::new(2);

thread_local! {
    /// What to print if this thread aborts. It has no destructor, so a signal handler may read it.
    static LAST_WORDS: Cell<Option<*const LastWords>> = const { Cell::new(None) };
}

struct LastWords {
    /// Which run it is.
    subject: String,
    /// How to repeat it.
    advice: String,
}

/// Says that this process is the command line, and how it is called.
pub fn set_program_name(name: String) {
    PROGRAM_NAME.get_or_init(|| name);
}

/// The command has printed a failure. Its exit status must say so, even if memory runs out later.
pub fn note_failure() {
    STATUS_WITHOUT_MEMORY.store(1, Ordering::Relaxed);
}

/// The seed would not do: the plan may be from a file, a search or a shrinker.
fn advice(plan: &Plan, mutant: Option<&MutantInfo>) -> String {
    let Some(program) = PROGRAM_NAME.get() else {
        return format!(
            "To repeat it, give this plan to `Campaign::replay`, with the same settings:\n{plan}"
        );
    };
    let word = URL_SAFE_NO_PAD.encode(gzip(plan.to_string().as_bytes()));
    let mutant = mutant.map_or(String::new(), |it| format!(" --mutant {}", it.name));
    let cluster = (plan.cluster_file.as_ref()).map_or("", |_| " --cluster FILE");
    format!("To repeat it:\n{program} replay plan:{word}{mutant}{cluster}\n")
}

/// A text that fits is stored as one block, because a compressor would slow down every short run.
fn gzip(text: &[u8]) -> Vec<u8> {
    /// The file's header (RFC 1952), and that of a last, stored block (RFC 1951).
    const HEADERS: &[u8] = &[0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff, 1];
    let Ok(len) = u16::try_from(text.len()) else {
        let mut gzip = GzEncoder::new(Vec::new(), Compression::default());
        let bytes = gzip.write_all(text).and_then(|()| gzip.finish());
        return bytes.expect("writing to memory succeeds");
    };
    let lengths = [len, !len].map(u16::to_le_bytes);
    let trailer = [crc32fast::hash(text), len.into()].map(u32::to_le_bytes);
    [
        HEADERS,
        lengths.as_flattened(),
        text,
        trailer.as_flattened(),
    ]
    .concat()
}

/// Does `work`, which carries out `plan`. If it aborts, standard error says how to repeat it.
pub(crate) fn naming_plan<T>(
    plan: &Plan,
    mutant: Option<&MutantInfo>,
    work: impl FnOnce() -> T,
) -> T {
    struct Restore(Option<*const LastWords>);
    impl Drop for Restore {
        fn drop(&mut self) {
            LAST_WORDS.set(self.0);
        }
    }
    #[cfg(unix)]
    handler::install();
    let words = LastWords {
        subject: format!("\n{}, seed {}: ", plan.scenario, plan.seed),
        advice: advice(plan, mutant),
    };
    // Declared after `words`, so the pointer is withdrawn before the text is freed.
    let _restore = Restore(LAST_WORDS.replace(Some(&raw const words)));
    work()
}

#[cfg(unix)]
#[allow(unsafe_code)]
mod handler {
    use std::sync::OnceLock;
    use std::{mem, ptr};

    use super::{LAST_WORDS, Ordering, PROGRAM_NAME, STATUS_WITHOUT_MEMORY};

    /// More than the simulator allocates at once.
    const PROBE_BYTES: usize = 1 << 30;

    static PREVIOUS: OnceLock<libc::sigaction> = OnceLock::new();

    pub fn install() {
        PREVIOUS.get_or_init(|| {
            // SAFETY: all zeros are a valid `sigaction`, both pointers are valid, and the handler
            // calls only functions that are safe in one.
            unsafe {
                let (mut ours, mut previous): (libc::sigaction, _) = (mem::zeroed(), mem::zeroed());
                ours.sa_sigaction = on_abort as extern "C" fn(_) as libc::sighandler_t;
                libc::sigaction(libc::SIGABRT, &ours, &mut previous);
                previous
            }
        });
    }

    /// Whether an allocation has just failed, and one of a reasonable size fails too. An absurd size
    /// is a bug in the code under test.
    fn is_out_of_memory() -> bool {
        let (access, kind) = (
            libc::PROT_READ | libc::PROT_WRITE,
            libc::MAP_PRIVATE | libc::MAP_ANONYMOUS,
        );
        // Printing a backtrace overwrites `errno`. Only a small probe is then evidence enough.
        let bytes = match std::io::Error::last_os_error().raw_os_error() {
            Some(libc::ENOMEM) => PROBE_BYTES,
            _ => PROBE_BYTES / 16,
        };
        // SAFETY: a new mapping changes no other memory, and the process is about to end.
        unsafe { libc::mmap(ptr::null_mut(), bytes, access, kind, -1, 0) == libc::MAP_FAILED }
    }

    fn print(text: &str) {
        // SAFETY: the pointer and the length are those of `text`.
        unsafe { libc::write(libc::STDERR_FILENO, text.as_ptr().cast(), text.len()) };
    }

    /// Runs on the thread that aborts. Afterwards the signal does what it would have done anyway,
    /// unless the command line is out of memory.
    extern "C" fn on_abort(signal: libc::c_int) {
        let is_out_of_memory = is_out_of_memory();
        // SAFETY: `naming_plan` keeps the words alive while the pointer is set.
        let words = LAST_WORDS.get().map(|words| unsafe { &*words });
        print(words.map_or("", |words| &words.subject));
        if is_out_of_memory {
            print(
                "this machine is out of memory, which is no verdict on a plan. Allow more memory, or use fewer jobs.\n",
            );
        } else if words.is_some() {
            print("the run aborted the process.\n");
        }
        print(words.map_or("", |words| &words.advice));
        // SAFETY: `previous` came from `sigaction`, and all three calls are async-signal-safe.
        unsafe {
            if is_out_of_memory && PROGRAM_NAME.get().is_some() {
                libc::_exit(STATUS_WITHOUT_MEMORY.load(Ordering::Relaxed));
            }
            if let Some(previous) = PREVIOUS.get() {
                libc::sigaction(signal, previous, ptr::null_mut());
            }
            libc::raise(signal);
        }
    }
}
