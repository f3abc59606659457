//! Under FUSE, signals interrupt the calls that they interrupt on a real disk, and no others.
#![cfg(target_arch = "x86_64")]

use std::path::PathBuf;
use std::sync::LazyLock;
use std::sync::atomic::AtomicBool;

use afterimage_prerequisites::require;
use afterimage_recorder::recording::End;
use afterimage_recorder::{Backend, Program, record};

use super::fidelity::compile;
use crate::machine::{fuse, ptrace};

/// It is static, so the preloaded library can't help.
static BINARY: LazyLock<PathBuf> = LazyLock::new(|| compile("signals", &["-static"]));

fn passes(case: &str) {
    require!(fuse());
    require!(ptrace());
    // More calls are held if there is an original.
    let original = tempfile::NamedTempFile::new().unwrap();
    let program = Program::new([BINARY.as_os_str(), case.as_ref()]).copy(original.path());
    let recording = record(&program.recorder(Backend::Fuse), &AtomicBool::new(false));
    assert_eq!(recording.unwrap().end, End::Exit(0));
}

#[test]
fn a_handler_without_sa_restart_fails_no_file_operation() {
    passes("files");
}

#[test]
fn the_open_of_a_fifo_is_interrupted() {
    passes("fifo");
}

#[test]
fn an_ignored_signal_interrupts_no_wait() {
    passes("ignored");
}

#[test]
fn the_program_can_use_ptrace() {
    passes("ptrace");
}
