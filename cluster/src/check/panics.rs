//! Finds the panics of Rust programs in their logs. A runtime such as tokio catches the panic of a task and goes on,
//! so the end of a process does not show them all.

use afterimage_host::NodeId;
use afterimage_sim::report::Finding;
use afterimage_sim::verdict::Invariant;

use crate::model::GuestRole;

const MESSAGE_LINES_MAX: usize = 8;
/// One of these follows the message of a process's first panic.
const AFTER_MESSAGE: [&str; 2] = ["note: run with `RUST_BACKTRACE", "stack backtrace:"];

/// A panic whose message is being printed. A long message takes many writes.
pub(crate) struct Panic {
    pub machine: NodeId,
    role: GuestRole,
    place: String,
    message: Vec<String>,
}

impl Panic {
    /// `Some` for a line such as `thread 'main' (7) panicked at src/lib.rs:3:5:`. Other output may precede it.
    pub fn begun_by(line: &str, machine: NodeId, role: GuestRole) -> Option<Self> {
        let (_, rest) = line.split_once("thread '")?;
        let (_, place) = rest.split_once(" panicked at ")?;
        Some(Panic {
            machine,
            role,
            place: place.strip_suffix(':')?.to_owned(),
            message: Vec::new(),
        })
    }

    /// Takes the machine's next line. Returns whether the message is complete.
    pub fn follow(&mut self, line: &str) -> bool {
        if AFTER_MESSAGE.iter().any(|start| line.starts_with(start)) {
            return true;
        }
        self.message.push(line.trim().to_owned());
        self.message.len() == MESSAGE_LINES_MAX
    }

    pub fn into_violation(self) -> Finding {
        let mut detail = format!("{} has panicked at {}", self.role, self.place);
        if !self.message.is_empty() {
            detail += &format!(": {}", self.message.join(" | "));
        }
        let mut found = Finding::new(Invariant::NoPanic, detail);
        found.about.node = self.role.is_node().then_some(self.machine);
        found
    }
}
