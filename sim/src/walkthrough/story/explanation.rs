//! What the searches of this module return. `mod.rs` makes the story of a failed run from it.

use afterimage_engine::NodeId;

use super::note::Note;
use crate::trace::names::EntryName;

/// One failure, explained. The fields that [`Story`](super::Story) also has go there unchanged.
#[derive(Default)]
pub(super) struct Explanation {
    /// What broke, in one sentence.
    pub finding: String,
    /// Why it broke. This and `fix`, the advice, may be empty.
    pub reason: String,
    pub fix: &'static str,
    /// Remarks on events, in any order, without the injected faults. An event may have several.
    pub notes: Vec<Note>,
    /// The log entry that the failure is about.
    pub entry: Option<EntryName>,
    /// The failure is about the contents of a disk, so the page shows the disk and not the logs.
    pub on_disk: bool,
    /// If set, the story shows no faults but this node's last two.
    pub only_faults_of: Option<NodeId>,
}

/// Why a node's files have the wrong contents. If that is unknown, only `notes` may be filled.
#[derive(Default)]
pub(super) struct Cause {
    pub reason: String,
    pub fix: &'static str,
    pub notes: Vec<Note>,
}

impl Explanation {
    /// A failure about the contents of a disk. `symptom` is the event in which it showed.
    pub fn on_disk(finding: String, mut cause: Cause, symptom: Note) -> Explanation {
        cause.notes.push(symptom);
        Explanation {
            finding,
            reason: cause.reason,
            fix: cause.fix,
            notes: cause.notes,
            on_disk: true,
            ..Explanation::default()
        }
    }
}

impl Cause {
    /// No cause was found. The notes may help the reader to find it.
    pub fn unknown(notes: Vec<Note>) -> Cause {
        Cause {
            notes,
            ..Cause::default()
        }
    }

    pub fn with_notes(mut self, more: impl IntoIterator<Item = Note>) -> Cause {
        self.notes.extend(more);
        self
    }
}
