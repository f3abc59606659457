//! Keeps a run from other programs: from their sockets, their processes and their System V objects.

mod network;
mod processes;
mod signals;
mod system_v;

use std::path::Path;

use crate::changes::ReadLink;
use crate::filter::CONTACTS;
use crate::{Call, Caller};
use network::Network;
use processes::Processes;
pub use processes::SUPERVISOR_NAME;
pub use system_v::note_foreign_objects;

/// Why a call must not run.
pub enum Denial {
    /// With this error. The run keeps its verdict.
    Fails(i32),
    /// With the address in words.
    Refused(String),
}

/// Few clients try again after this error.
pub const REFUSED: i32 = libc::EACCES;

/// The rules for the runs of one sandbox.
#[derive(Default)]
pub struct Contacts {
    processes: Processes,
}

impl Contacts {
    /// Makes the caller known as a part of the run, even if it becomes a daemon.
    pub fn note(&self, caller: &Caller) {
        self.processes.note(caller.thread);
    }

    /// Whether one of the rules is about this call.
    pub fn concern(call: Call) -> bool {
        let mut held = CONTACTS.iter().map(|(number, _)| *number);
        call.number == libc::SYS_bind || held.any(|number| number == call.number)
    }

    /// The result of a call that must not send its signal.
    pub fn answer_signal(&self, caller: &Caller, call: Call) -> Option<i64> {
        signals::answer(&self.processes, caller, call)
    }

    /// `is_own_file`: whether only a run can have created the file at a path.
    pub fn check_server(
        &self,
        caller: &Caller,
        call: Call,
        read_link: ReadLink<'_>,
        is_own_file: &dyn Fn(&Path) -> bool,
    ) -> Result<(), Denial> {
        system_v::check(call)?;
        let network = Network {
            caller,
            processes: &self.processes,
            read_link,
            is_own_file,
        };
        network.check(call)
    }
}
