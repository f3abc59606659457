//! What each filesystem may do at a power cut: a [`Profile`] for ext4, xfs, btrfs and others. The
//! simulated disk applies it in `rules.rs`; `docs/crash-model.md` compares the profiles.
//!
//! A change *persists* if it survives the cut. A *name operation* is a create, rename, link or
//! unlink. *Recorded* marks behaviour that we observed on Linux 6.18; some of the recordings are in
//! `disk/tests/data`, and `afterimage litmus` shows how well the profiles match them.

use std::fmt;
use std::str::FromStr;

/// One filesystem's crash behaviour, one field per mechanism. Default: [`Profile::POSIX_WORST`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Profile {
    pub name: &'static str,
    /// A description in one line.
    pub about: &'static str,
    pub names: NameOrder,
    pub log: MetadataLog,
    pub tear: Tear,
    pub growth: Growth,
    pub fresh: FreshBlock,
    /// Whether a sync of a file or a directory also persists the operation that gave it its name,
    /// and those that created the directories above it. POSIX does not ask for this, but all Linux
    /// filesystems do it (recorded).
    pub sync_persists_name: bool,
    /// Whether `sync_persists_name` also holds for an fdatasync after nothing but overwrites. ext4
    /// then commits no transaction, and the file may still have its old name. xfs and btrfs log the
    /// inode (recorded).
    pub data_sync_persists_rename: bool,
}

impl Profile {
    /// All that POSIX permits.
    pub const POSIX_WORST: Profile = Profile {
        name: "posix-worst",
        about: "all that POSIX permits; the default",
        names: NameOrder::Free,
        log: MetadataLog::None,
        tear: Tear::Sector,
        growth: Growth::Free,
        fresh: FreshBlock::Garbage,
        sync_persists_name: false,
        data_sync_persists_rename: false,
    };

    pub const EXT4_ORDERED: Profile = Profile {
        name: "ext4-ordered",
        about: "ext4 as it is mounted by default",
        names: NameOrder::Prefix,
        log: MetadataLog::Whole,
        tear: Tear::Block,
        growth: Growth::InBlock,
        fresh: FreshBlock::Zeros,
        sync_persists_name: true,
        data_sync_persists_rename: false,
    };

    pub const EXT4_WRITEBACK: Profile = Profile {
        name: "ext4-writeback",
        about: "ext4 with data=writeback",
        fresh: FreshBlock::Stale,
        ..Profile::EXT4_ORDERED
    };

    /// A rename onto an existing name does not allocate the file's blocks, so the file may be empty
    /// after a power cut (recorded).
    pub const EXT4_NOAUTODA: Profile = Profile {
        name: "ext4-noautoda",
        about: "ext4 with noauto_da_alloc",
        ..Profile::EXT4_ORDERED
    };

    /// Data goes through the journal too, so writes and name operations persist in order.
    pub const EXT4_JOURNAL: Profile = Profile {
        name: "ext4-journal",
        about: "ext4 with data=journal",
        tear: Tear::Journal,
        growth: Growth::Journal,
        data_sync_persists_rename: true,
        ..Profile::EXT4_ORDERED
    };

    pub const XFS: Profile = Profile {
        name: "xfs",
        about: "xfs as it is mounted by default",
        growth: Growth::WithData,
        fresh: FreshBlock::Hidden,
        data_sync_persists_rename: true,
        ..Profile::EXT4_ORDERED
    };

    pub const BTRFS: Profile = Profile {
        name: "btrfs",
        about: "btrfs as it is mounted by default",
        names: NameOrder::Free,
        log: MetadataLog::File,
        tear: Tear::Write,
        growth: Growth::WithData,
        fresh: FreshBlock::Hidden,
        sync_persists_name: true,
        data_sync_persists_rename: true,
    };

    /// Every profile, the default first.
    pub const ALL: [Profile; 7] = [
        Profile::POSIX_WORST,
        Profile::EXT4_ORDERED,
        Profile::EXT4_WRITEBACK,
        Profile::EXT4_NOAUTODA,
        Profile::EXT4_JOURNAL,
        Profile::XFS,
        Profile::BTRFS,
    ];

    pub fn by_name(name: &str) -> Option<Profile> {
        Profile::ALL
            .into_iter()
            .find(|profile| profile.name == name)
    }

    /// ext4's `auto_da_alloc`. Before a rename onto an existing name, `ext4_rename` calls
    /// `ext4_alloc_da_blocks`. That allocates the file's blocks and logs its length, and starts to
    /// write the data without waiting for it. So the file may have zeros, but is not short.
    pub(super) fn allocates_on_rename(&self) -> bool {
        self.growth == Growth::InBlock && self.name != Profile::EXT4_NOAUTODA.name
    }

    /// What a failed sync leaves behind. It follows from how the filesystem writes data.
    pub fn failed_sync(&self) -> FailedSync {
        match self.tear {
            Tear::Sector => FailedSync::KeepsSectors,
            Tear::Block => FailedSync::KeepsPages,
            Tear::Write => FailedSync::RevertsPages,
            Tear::Journal => FailedSync::AbortsJournal,
        }
    }

    /// The names of all profiles, as an error message lists them.
    pub fn names() -> String {
        Profile::ALL.map(|profile| profile.name).join(", ")
    }
}

impl Default for Profile {
    fn default() -> Self {
        Profile::POSIX_WORST
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name)
    }
}

impl FromStr for Profile {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let unknown = || format!("no profile {text:?}; there are {}", Profile::names());
        match text.to_ascii_lowercase().as_str() {
            "ext4" => Ok(Profile::EXT4_ORDERED),
            name => Profile::by_name(name).ok_or_else(unknown),
        }
    }
}

/// What becomes of a file's unsynced writes when its sync fails. A second sync never writes them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailedSync {
    /// Reads show them until they are evicted. A later write makes its whole page dirty again.
    KeepsPages,
    /// The same, but a later write saves only its own sectors: POSIX has no page size.
    KeepsSectors,
    /// They are undone in the page cache too. The file keeps its length.
    RevertsPages,
    /// After an I/O error of any sync, the filesystem is read-only until the power is cut. A lack
    /// of space is like `KeepsPages`.
    AbortsJournal,
}

/// In which order name operations persist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameOrder {
    /// Independently, except that operations on one name persist in order. btrfs does this when its
    /// log tree is replayed (according to the ALICE paper; not seen in our recordings).
    Free,
    /// A prefix of all operations persists: ext4's journal and xfs' log write them in order
    /// (recorded; jbd2 merges all operations that run at the same time into one transaction).
    Prefix,
}

/// Which changes the filesystem's journal (its *log*) makes persist in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetadataLog {
    /// None: each length and sector persists by itself.
    None,
    /// Within each file, a `set_len` or the like persists before data that is written after it.
    /// btrfs inserts an extent when its data is written, after the earlier changes to the file.
    File,
    /// Name operations, `set_len` and the like, and the freeing and adding of blocks all share one
    /// log. Syncing a file that has such a change persists all earlier ones too, even of other
    /// files (recorded on ext4 and xfs: a sync of a file that grew persists earlier renames).
    Whole,
}

/// Which parts of an overwritten range can persist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tear {
    /// Any of its sectors.
    Sector,
    /// Any of its 4096-byte blocks, each completely or as a prefix of its sectors. A block is
    /// overwritten in place by one disk command, which starts at the first sector (recorded on ext4
    /// and xfs: in every torn block, the first sectors are new).
    Block,
    /// All that one write wrote, or nothing: the data goes to a new place, and one change of a tree
    /// makes it visible (recorded on btrfs).
    Write,
    /// Like `Write`, but in order with all other operations (recorded on ext4 with data=journal). A
    /// long write may end after any block, because each has its own journal handle (not recorded).
    Journal,
}

/// When the length persists after a write that extends a file. For `set_len`, see [`MetadataLog`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Growth {
    /// At any time, block by block.
    Free,
    /// Growth within the file's last block is logged at once, like a name operation, while the data
    /// is still in the cache. So if 50 bytes are appended to 100, a cut may leave 150, of which the
    /// last 50 are zeros (recorded; `ext4_da_do_write_end` updates the size on disk if the block is
    /// already mapped). Beyond that block, the length persists when the new blocks are allocated,
    /// which delayed allocation does at write-back.
    InBlock,
    /// With the data: xfs and btrfs update the size on disk when the write has
    /// completed (recorded: no zeros in the tail).
    WithData,
    /// With the data, in the journal, block by block.
    Journal,
}

/// What a newly allocated sector shows if its data did not persist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FreshBlock {
    /// Nothing: the sector is not part of the file yet. When the data is written, xfs converts the
    /// unwritten extent, and btrfs inserts the extent.
    Hidden,
    /// Zeros: with `dioread_nolock`, its default since 5.6, ext4 adds new blocks
    /// as unwritten extents, and the length may be durable before these are
    /// converted.
    Zeros,
    /// Zeros, or bytes of older files, if the blocks were added as written ones
    /// and nothing orders the data before the journal (ext4's documentation of
    /// data=writeback).
    Stale,
    /// Zeros, or bytes of older files, or anything.
    Garbage,
}

impl FreshBlock {
    /// Whether it may show bytes of other files.
    pub(super) fn shows_foreign_bytes(self) -> bool {
        matches!(self, FreshBlock::Stale | FreshBlock::Garbage)
    }
}
