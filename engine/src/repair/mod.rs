//! A member whose disk is damaged, wiped or rolled back repairs itself from its peers.
//! `docs/internals/repair.md` has the protocol and why it is safe.
//!
//! | step | where |
//! |---|---|
//! | find damage | any read; `tasks/upkeep.rs` scrubs; `recovery/member.rs` at an open |
//! | doubt an empty directory | `recovery/member.rs` |
//! | notice a rollback | `memory.rs`, with the handshake in `protocol/` |
//! | set the damage aside, and record a [`Doubt`] | `recovery/salvage.rs`, `survey.rs`, `aside.rs` |
//! | vote as if nothing were lost, and end the doubt | `raft/doubt.rs`, `protocol/` |
//! | gather entries and snapshots without a leader | `protocol/`, `holdings.rs` |
//! | notice that two histories have forked | `raft/history.rs`, `outline.rs`, `protocol/` |

pub(crate) mod aside;
pub(crate) mod envelope;
pub(crate) mod file;
pub(crate) mod holdings;
pub(crate) mod memory;
pub(crate) mod outline;
pub(crate) mod protocol;
mod status;
pub(crate) mod survey;
pub(crate) mod wire;

pub use afterimage_host::repair::{Doubt, Outlook, Position, RepairEvent};

pub use self::envelope::Envelope;
pub use self::file::OUTVOTED;
pub use self::holdings::{Holdings, Span};
pub use self::status::RepairStatus;

/// The settings of a member's repair. Begin with the default, and assign fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct RepairOptions {
    /// The scrub reads the log and the snapshot at this rate, and pauses for ten election timeouts
    /// after each pass. 0 switches it off. Default: 256 KiB.
    pub scrub_bytes_per_tick: u64,
    /// How much of the damaged files is kept once the member is repaired. Default: 256 MiB.
    pub aside_bytes_max: u64,
}

impl Default for RepairOptions {
    fn default() -> Self {
        RepairOptions {
            scrub_bytes_per_tick: 256 << 10,
            aside_bytes_max: 256 << 20,
        }
    }
}
