//! Modes, owners and times. They are durable at once, and belong to the inode, whichever of its
//! names a power cut leaves. Only a disk on which a recording is played has any.

use imbl::OrdMap;

use super::SimFs;
use super::state::State;
use crate::rng::hash;

/// What `stat` shows of a file, besides its type and length. `None`: not known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attributes {
    /// The permission bits.
    pub mode: Option<u32>,
    pub stat: Option<Stat>,
}

/// The owner and the times of a file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct Stat {
    /// User and group, unless they are those of the recorder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<(u32, u32)>,
    /// Seconds since 1970, and nanoseconds after that second.
    pub atime: (i64, u32),
    pub mtime: (i64, u32),
    /// The program chose the times, as with `utimensat`, and has not changed the file since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub explicit: bool,
}

impl Attributes {
    /// Leaves out times that come from the clock. They change with every write, so no crash state
    /// would equal an earlier one.
    fn hash(&self) -> u64 {
        let stat = self.stat.unwrap_or_default();
        let owner = stat.owner.map(|(uid, gid)| hash(&[uid.into(), gid.into()]));
        let time = |(seconds, nanos): (i64, u32)| hash(&[seconds as u64, nanos.into()]);
        let times = stat
            .explicit
            .then(|| hash(&[time(stat.atime), time(stat.mtime)]));
        match [self.mode.map(u64::from), owner, times] {
            [None, None, None] => 0,
            parts => hash(&parts.map(|part| part.unwrap_or(u64::MAX))),
        }
    }
}

/// The attributes of all inodes of a disk.
#[derive(Debug, Clone, Default)]
pub(super) struct AttributeTable {
    by_id: OrdMap<u64, Attributes>,
    /// What directories and special files add to the hash of the disk. That of a regular file is in
    /// its own share, and so counts only while the file has a name.
    pub non_files_hash: u64,
    /// The hash of the first non-file that had any attributes. Others like it add nothing, so that
    /// a state that has lost a `mkdir` equals the state before it.
    usual: Option<u64>,
}

impl AttributeTable {
    fn share(&mut self, id: u64, attributes: Attributes) -> u64 {
        match attributes.hash() {
            0 => 0,
            own if own == *self.usual.get_or_insert(own) => 0,
            own => hash(&[id, own]),
        }
    }
}

impl State {
    fn change_attributes(&mut self, id: u64, change: impl FnOnce(&mut Attributes)) {
        let table = &mut self.attributes;
        let attributes = table.by_id.entry(id).or_default();
        let old = *attributes;
        change(attributes);
        let new = *attributes;
        if old.hash() == new.hash() {
            return;
        }
        if self.inodes.contains_key(&id) {
            self.file_mut(id).attributes_hash = new.hash();
            self.update_hash(id);
        } else {
            // The first mode of the root is a change, from the mode that it is not known to have.
            let is_root = id == super::tree::ROOT;
            let mut share = |of: Attributes| {
                if is_root {
                    of.hash()
                } else {
                    table.share(id, of)
                }
            };
            let change = share(old) ^ share(new);
            table.non_files_hash ^= change;
        }
    }
}

impl SimFs {
    /// The attributes of what has this [`Entry::id`](super::Entry::id).
    pub fn attributes(&self, id: u64) -> Attributes {
        let state = self.disk.state();
        state.attributes.by_id.get(&id).copied().unwrap_or_default()
    }

    /// The attributes of the root directory, which is not among the [`SimFs::entries`].
    pub fn root_attributes(&self) -> Attributes {
        self.attributes(super::tree::ROOT)
    }

    /// A hash of the attributes of all that a process sees, except times that come from the clock.
    pub fn attributes_hash(&self) -> u64 {
        let state = self.disk.state();
        let of = |id| state.attributes.by_id.get(&id).map_or(0, Attributes::hash);
        let mut all = of(super::tree::ROOT);
        let names = &state.names.cache;
        names.walk(&mut |_, node| all = hash(&[all, of(node.id())]));
        all
    }

    pub(crate) fn change_attributes(&self, id: u64, change: impl FnOnce(&mut Attributes)) {
        self.disk.state().change_attributes(id, change);
    }

    /// Moves back the modification time of what has this [`Entry::id`](super::Entry::id), if that time is known.
    pub fn backdate(&self, id: u64, seconds: i64) {
        self.change_attributes(id, |attributes| {
            if let Some(stat) = &mut attributes.stat {
                stat.mtime.0 = stat.mtime.0.saturating_sub(seconds);
            }
        });
    }
}
