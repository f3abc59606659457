//! Rules for the files of any log, such as "sync a file before it gets its final name".
//! `misuse.rs` finds the rule that a failed run broke. This file has the cause and the advice
//! that the explanation of the failure then prints.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    /// Data that is on the disk is not overwritten.
    AppendOnly,
    /// Data whose write failed is written again before the data after it.
    NoHole,
    /// A failed sync is not repeated.
    NoSecondSync,
    /// Nothing is written after a bad record.
    NothingAfterTear,
    /// A file gets its final name only when its bytes are on the disk.
    NamedLast,
    /// A segment stays until a durable snapshot covers it.
    KeptUntilCovered,
    /// The replacement of a segment is there before the segment is removed.
    ReplacedFirst,
    /// A snapshot is replaced only by a rename.
    SnapshotStays,
    /// A file that makes others superfluous is durable before they are removed.
    DurableFirst,
}

impl Rule {
    /// Why breaking the rule loses data.
    pub fn reason(self) -> &'static str {
        match self {
            Rule::AppendOnly => "What stood there had been written over in place.",
            Rule::NoHole => "A write had failed, and the log had gone on behind the hole.",
            Rule::NoSecondSync => {
                "A sync had failed and was tried again. The second one succeeded without the \
                 bytes: the system drops them at the first error."
            }
            Rule::NothingAfterTear => {
                "It had been written behind a torn record, where no reader comes."
            }
            Rule::NamedLast => "The file had been given its name before its bytes were synced.",
            Rule::KeptUntilCovered => "A segment had been deleted that was still needed.",
            Rule::ReplacedFirst => "A segment had been deleted before what replaces it was there.",
            Rule::SnapshotStays => "The only snapshot had been deleted.",
            Rule::DurableFirst => {
                "A segment had been deleted because of a file that the power cut then took."
            }
        }
    }

    pub fn fix(self) -> &'static str {
        match self {
            Rule::AppendOnly => "Only append. What replaces old data goes into a new file.",
            Rule::NoHole => "After a failed write, go on where it began, or in a new file.",
            Rule::NoSecondSync => {
                "After a failed sync, trust nothing that was not synced before: write it again, \
                 into a new file."
            }
            Rule::NothingAfterTear => {
                "After a torn record, cut it off durably, or go on in a new file."
            }
            Rule::NamedLast => {
                "Write under another name, sync the file, rename it, then sync the directory."
            }
            Rule::KeptUntilCovered => {
                "Delete a segment only once a snapshot that is on the disk covers its last entry."
            }
            Rule::ReplacedFirst => "Name the new segment and sync the directory, then delete.",
            Rule::SnapshotStays => "Replace a snapshot by renaming the new one over it.",
            Rule::DurableFirst => {
                "When a store opens, sync the directory before anything is deleted because of what \
                 is in it."
            }
        }
    }
}
