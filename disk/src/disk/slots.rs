//! Predicts which paths exist after a power cut, and their share of the disk's hash (`hash.rs`). A
//! [`CrashPredictor`](super::CrashPredictor) calls `Slots::of` once, and then `resolve` for each of
//! thousands of possible outcomes.
//!
//! A directory entry that a power cut may change gets a *slot*. Everything else is folded into one
//! hash, `rest`. Say that `a` and `b` are on the disk, and a rename of `b` to `c` is pending: `b`
//! and `c` get slots, and `a` is in `rest`.

use std::collections::BTreeMap;

use super::hash::{Paths, dir_share, entry_hash, path_hash, special_share};
use super::state::State;
use super::tree::Node;

/// The index in `Slots::dirs` that stands for all directories whose path can't change.
const FIXED_DIRS: u32 = 0;

/// Here a file or directory is known by its index in `files` or `dirs`, not by its number on the
/// disk.
#[derive(Debug, Default)]
pub(super) struct Slots {
    /// The XOR of the hashes of everything without a slot, excluding the files in `files`.
    rest: u64,
    slots: Vec<Slot>,
    /// Slot indexes: of the [`FIXED_DIRS`], then of each directory that may appear, vanish or move.
    dirs: Vec<Vec<u32>>,
    /// The effects of the pending name operations, in order.
    changes: Vec<Change>,
    /// For each file that a power cut may affect, those of its paths that have no slot.
    files: Vec<Paths>,

    // The results of the last `resolve`.
    /// The target of each slot.
    targets: Vec<Target>,
    /// The directories that exist, each with the hash of its path.
    dirs_found: Vec<(u32, u64)>,
    /// The paths of each file.
    paths: Vec<Paths>,
}

#[derive(Debug)]
struct Slot {
    /// The hash of the whole path. If the path may change, the hash of the entry alone.
    name: u64,
    /// The entry's durable target, before any pending operation.
    target: Target,
}

/// If the pending name operation number `op` persists, `slot` points to `target`.
#[derive(Debug)]
struct Change {
    op: u32,
    slot: u32,
    target: Target,
}

#[derive(Debug, Clone, Copy)]
enum Target {
    Nothing,
    Dir(u32),
    File(u32),
    /// A special file, with the hash of its content.
    Special(u64),
}

impl Slots {
    /// Computes the paths that exist if the name operations marked in `kept` persist. Returns the
    /// disk's hash without the files in `files`, which the caller adds using `paths`.
    pub fn resolve(&mut self, kept: &[bool]) -> u64 {
        self.targets.clear();
        self.targets
            .extend(self.slots.iter().map(|slot| slot.target));
        for Change { op, slot, target } in &self.changes {
            if kept[*op as usize] {
                self.targets[*slot as usize] = *target;
            }
        }
        self.paths.clone_from(&self.files);
        self.dirs_found.clear();
        // Walks the directories breadth-first. The first path hash is never used.
        self.dirs_found.push((FIXED_DIRS, 0));
        let mut disk_hash = self.rest;
        let mut next = 0;
        while let Some(&(dir, dir_path)) = self.dirs_found.get(next) {
            next += 1;
            for slot in &self.dirs[dir as usize] {
                let name = self.slots[*slot as usize].name;
                let path = || match dir {
                    FIXED_DIRS => name,
                    _ => path_hash(dir_path, name),
                };
                match self.targets[*slot as usize] {
                    Target::Nothing => (),
                    Target::Dir(dir) => {
                        let path = path();
                        disk_hash ^= dir_share(path);
                        self.dirs_found.push((dir, path));
                    }
                    Target::File(file) => self.paths[file as usize].add(path()),
                    Target::Special(special) => disk_hash ^= special_share(path(), special),
                }
            }
        }
        disk_hash
    }

    /// The paths of a file, as computed by the last `resolve`.
    pub fn paths(&self, file: usize) -> Paths {
        self.paths[file]
    }

    /// Builds the slots. Also returns the inode numbers of `files`, in order. The inodes in
    /// `pending`, which have unsynced changes, come first.
    pub fn of(state: &State, pending: impl Iterator<Item = u64>) -> (Self, Vec<u64>) {
        let mut builder = Builder {
            state,
            indexes: BTreeMap::new(),
            inodes: Vec::new(),
            known: BTreeMap::new(),
            slots: Slots {
                rest: state.durable_hash,
                dirs: vec![Vec::new()],
                ..Slots::default()
            },
        };
        for inode in pending {
            builder.register_file(inode);
        }
        // Directories that may move come first: `Slot::name` differs for the slots inside them.
        for (_, node) in state.names.pending_bindings() {
            if let Node::Dir(dir) = node {
                builder.register_dir(*dir);
            }
        }
        for (op, pending) in (0..).zip(&state.names.pending) {
            for binding in pending.change.bindings() {
                let slot = builder.register_slot(binding.name.dir, &binding.name.entry);
                let new = binding.new.as_ref();
                let target = new.map_or(Target::Nothing, |node| builder.target(node));
                builder.slots.changes.push(Change { op, slot, target });
            }
        }
        (builder.slots, builder.inodes)
    }
}

struct Builder<'a> {
    state: &'a State,
    /// The indexes of files and directories, by their numbers on the disk.
    indexes: BTreeMap<u64, u32>,
    inodes: Vec<u64>,
    /// The slots by directory and entry.
    known: BTreeMap<(u64, &'a str), u32>,
    slots: Slots,
}

impl<'a> Builder<'a> {
    /// Registers a directory that may appear, vanish or move, with a slot for each of its entries.
    fn register_dir(&mut self, dir: u64) -> u32 {
        if let Some(index) = self.indexes.get(&dir) {
            return *index;
        }
        let index = self.slots.dirs.len() as u32;
        self.indexes.insert(dir, index);
        self.slots.dirs.push(Vec::new());
        for (entry, _) in self.state.names.disk.entries(dir) {
            self.register_slot(dir, entry);
        }
        index
    }

    /// Moves a file from `rest` to `files`, unless it is there already. Returns its index.
    fn register_file(&mut self, inode: u64) -> u32 {
        if let Some(index) = self.indexes.get(&inode) {
            return *index;
        }
        let index = self.inodes.len() as u32;
        self.indexes.insert(inode, index);
        self.inodes.push(inode);
        let file = self.state.file(inode);
        self.slots.rest ^= file.hash_share;
        self.slots.files.push(file.paths);
        index
    }

    fn register_slot(&mut self, dir: u64, entry: &'a str) -> u32 {
        if let Some(slot) = self.known.get(&(dir, entry)) {
            return *slot;
        }
        let disk = &self.state.names.disk;
        let hash = entry_hash(entry);
        // The path on the disk. `None` if `dir` itself has no durable path.
        let path = disk.dir_path(dir).map(|path| path_hash(path, hash));
        let movable_dir = self.indexes.get(&dir).copied();
        let name = match movable_dir {
            Some(_) => hash,
            None => path.expect("a directory that stays has a path"),
        };
        let slot = self.slots.slots.len() as u32;
        self.known.insert((dir, entry), slot);
        self.slots.dirs[movable_dir.unwrap_or(FIXED_DIRS) as usize].push(slot);
        // A placeholder claims the index first: `self.target` may add the slots of a subdirectory.
        let target = Target::Nothing;
        self.slots.slots.push(Slot { name, target });
        if let Some(node) = disk.get(dir, entry) {
            let target = self.target(node);
            self.slots.slots[slot as usize].target = target;
            if let Some(path) = path {
                self.take_out(path, target);
            }
        }
        slot
    }

    /// Takes an entry out of `rest`: it has a slot now, and would be counted twice.
    fn take_out(&mut self, path: u64, target: Target) {
        match target {
            Target::Nothing => (),
            Target::Dir(_) => self.slots.rest ^= dir_share(path),
            Target::File(file) => self.slots.files[file as usize].remove(path),
            Target::Special(special) => self.slots.rest ^= special_share(path, special),
        }
    }

    fn target(&mut self, node: &Node) -> Target {
        match node {
            Node::File(inode) => Target::File(self.register_file(*inode)),
            Node::Dir(dir) => Target::Dir(self.register_dir(*dir)),
            Node::Special(_, special) => Target::Special(special.hash()),
        }
    }
}
