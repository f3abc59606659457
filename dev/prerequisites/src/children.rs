//! Keeps a test that fails or is killed from leaving a process behind.

use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::process::{Signal, set_parent_process_death_signal};

/// A command whose process the kernel kills when the thread that has started it ends. Each test has
/// a thread of its own, so this covers a panic, an abort and a kill alike.
pub fn command(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new(program);
    #[expect(unsafe_code, reason = "only the child can make this request")]
    // SAFETY: the closure makes one system call, and neither allocates nor takes a lock.
    unsafe {
        command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?));
    }
    command
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the thread stands for a test")]
fn a_process_ends_with_the_thread_that_has_started_it() {
    use std::os::unix::process::ExitStatusExt;

    let test = std::thread::spawn(|| command("sleep").arg("600").spawn().unwrap());
    let status = test.join().unwrap().wait().unwrap();
    assert_eq!(status.signal(), Some(Signal::KILL.as_raw()));
}
