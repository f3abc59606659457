//! What an exploration needs of `afterimage-libc` to run each process of a store as a real one, with
//! scheduled threads.

use std::fmt;
use std::sync::Arc;

use afterimage_fs::Fs;
use serde::{Deserialize, Serialize};

use super::schedule::{Schedule, Switch};
use crate::recording::origin::Origin;
use crate::recording::stacks::Stacks;

pub trait Launcher: Sync {
    /// Runs one process to its end, and carries out its file operations on `fs`.
    fn run(&self, launch: &Launch, fs: Arc<dyn Fs>, report: &mut dyn FnMut(Report)) -> Launched;

    fn has_random_addresses(&self) -> bool;
}

/// All that decides what a process does, besides its disk.
#[derive(Serialize, Deserialize)]
pub struct Launch {
    /// `None` for the workload.
    pub acked: Option<Vec<EncodedAck>>,
    pub schedule: Schedule,
    /// For its random numbers.
    pub seed: u64,
    /// For how long its machine has existed.
    pub age_s: u64,
    /// These ask for more reports, and do not change what it does.
    pub wants_stacks: bool,
    pub wants_calls: bool,
    pub wants_output: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct EncodedAck {
    /// As `Debug` shows the value.
    pub text: String,
    pub json: String,
}

impl fmt::Debug for EncodedAck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// What a process does, at the moment when it does so.
pub enum Report {
    /// The next change or acknowledgement is another thread's than the last one.
    Turn(Caller),
    Ack(EncodedAck),
    /// A file operation or an acknowledgement in words, with its thread and a hash of its data.
    Call(String),
}

#[derive(Debug, Clone)]
pub struct Caller {
    /// Such as `thread 2 "flusher"`.
    pub thread: String,
    pub stack: Vec<usize>,
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.thread)?;
        match Origin(&Stacks::resolve(&self.stack)).describe() {
            Some(place) => write!(f, " at {place}"),
            None => Ok(()),
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
pub struct Launched {
    pub error: Option<String>,
    /// No injected fault excuses the error.
    pub is_inconsistent: bool,
    pub threads: u32,
    /// Where it departed from the plain schedule. `None`: too often to be listed.
    pub switches: Option<Vec<Switch>>,
}
