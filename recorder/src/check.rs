//! The user's check: what it may be, and how it is run on the files that a crash left.
//!
//! [`Checker`] takes the verdict on each state from an `oracle`. `compare` has the two that nobody
//! has to write. An oracle with a command has an [`Executor`], which writes `states` to real files.
//! [`CheckRunner`] runs the command on them, in one of the search's `jobs`. The modules
//! `verdicts`, `state_dir` and `unread` avoid redundant work.

mod budget;
mod changed;
mod checker;
mod compare;
mod executor;
mod jobs;
mod listeners;
mod message;
mod observe;
mod old_or_new;
mod oracle;
mod patch;
mod place;
mod probe;
mod process;
mod runner;
mod server;
mod settings;
mod stale_locks;
mod state_dir;
mod states;
mod unread;
mod verdicts;
mod view;
mod watch;
mod written;

use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) use budget::Budget;
pub(crate) use checker::{Checker, trouble_in};
pub use compare::{Checking, Comparison};
pub(crate) use compare::{Expected, LaterSaves, Reference};
pub(crate) use executor::{Cache, Executor};
pub use jobs::Isolation;
pub(crate) use jobs::{JobRecorder, WITHOUT_NAMESPACES};
pub(crate) use message::Rejection;
pub(crate) use observe::{NextRun, NextRunCheck, first_word};
pub(crate) use oracle::Halt;
pub(crate) use runner::{CheckRunner, ProgramRun};
pub use settings::SearchOptions;
pub(crate) use stale_locks::LockAge;
pub(crate) use states::Acks;
pub(crate) use unread::UnreadWrites;
pub(crate) use view::{View, Viewer};

/// How to check the files that a crash left in `DIR`. `ACKS` is a file with the lines that the
/// program printed before the crash. The check should verify that they are still true.
#[derive(Clone)]
pub enum Check {
    /// Runs as `COMMAND DIR ACKS`, once for each state. Status 0: the files are consistent.
    Command(String),
    /// Runs as `COMMAND`, reads lines `DIR<TAB>ACKS`, and answers each with `ok` or with
    /// what is wrong.
    Server(String),
    /// Runs the program itself again on the files. Usable only if that works without a crash.
    Restart(Vec<OsString>),
    /// Gets the directory, and the lines that the program had printed.
    Function(Arc<Function>),
}

/// The result of a check. The error says what is wrong with the files.
type Verdict = Result<(), message::Rejection>;

/// A check in the same process.
pub type Function = dyn Fn(&Path, &[String]) -> Result<(), String> + Send + Sync;

impl fmt::Debug for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Check::Command(command) => f.debug_tuple("Command").field(command).finish(),
            Check::Server(command) => f.debug_tuple("Server").field(command).finish(),
            Check::Restart(program) => f.debug_tuple("Restart").field(program).finish(),
            Check::Function(_) => f.write_str("Function"),
        }
    }
}

/// An error that stopped the search for crash bugs. It is not itself such a bug.
#[derive(Debug, thiserror::Error)]
pub enum Trouble {
    #[error("{command}: {source}")]
    Start {
        command: String,
        source: std::io::Error,
    },
    #[error("the files of a crash can't be written to {}: {source}", dir.display())]
    LayOut {
        dir: PathBuf,
        source: std::io::Error,
    },
    #[error("the check fails on the files as the program left them: {0}")]
    Refused(String),
    #[error("the program does not start again on its own files, so give a --check: {0}")]
    NoRestart(String),
    #[error(
        "the check's answers differ from run to run: it failed ({0}), and passed on the same \
         files"
    )]
    Flaky(String),
    #[error("the server answers with more than one line; the second is: {0}")]
    Surplus(String),
    #[error("{who} {refusal}")]
    WritesOutside {
        who: &'static str,
        refusal: crate::sandbox::Refusal,
    },
    #[error(transparent)]
    Sandbox(#[from] crate::sandbox::SandboxError),
    #[error("the recording can't be played: {0}")]
    Play(std::io::Error),
    #[error(transparent)]
    Mount(#[from] crate::mount::MountError),
    #[error(transparent)]
    Tree(#[from] crate::capture::tree::TreeError),
}
