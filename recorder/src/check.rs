//! The user's check: what it may be, and how it is run on the files that a crash left.
//!
//! [`Checker`] writes each state of the simulated disk to real files. [`CheckRunner`] runs the
//! check on them. Both save work where a check would only repeat what is known: see `verdicts` and
//! `unchanged`.

mod checker;
mod process;
mod runner;
mod server;
mod unchanged;
mod verdicts;
mod watch;

use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) use checker::Checker;
pub(crate) use runner::CheckRunner;

/// What checks the files that a crash left. `ACKS` is a file with the lines that the program had
/// printed: what they say must still hold.
#[derive(Clone)]
pub enum Check {
    /// Runs as `COMMAND DIR ACKS`, once for each state. Status 0: the files are sound.
    Command(String),
    /// Runs as `COMMAND`, reads lines `DIR<TAB>ACKS`, and answers each with `ok` or with
    /// what is wrong.
    Server(String),
    /// The program must start again on the files, if it also does so on the undamaged ones.
    Restart(Vec<OsString>),
    /// Gets the directory, and the lines that the program had printed.
    Function(Arc<Function>),
}

/// The answer of a check: nothing is wrong with the files, or what is.
type Verdict = Result<(), String>;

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

/// Why the search had to stop. This says nothing about the files.
#[derive(Debug, thiserror::Error)]
pub enum Trouble {
    #[error("{command}: {source}")]
    Start {
        command: String,
        source: std::io::Error,
    },
    #[error("the files of a crash can't be laid out in {}: {source}", dir.display())]
    LayOut {
        dir: PathBuf,
        source: std::io::Error,
    },
    #[error("the check fails on the files as the program left them: {0}")]
    Refused(String),
    #[error("the program does not start again on its own files, so give a --check: {0}")]
    NoRestart(String),
    #[error(
        "the check's answers differ from run to run: it failed ({0}), and passed on the same files"
    )]
    Fickle(String),
    #[error("the server answers with more than one line; behind the first comes: {0}")]
    Surplus(String),
    #[error("the recording can't be played: {0}")]
    Play(std::io::Error),
    #[error(transparent)]
    Mount(#[from] crate::MountError),
    #[error(transparent)]
    Tree(#[from] crate::TreeError),
}
