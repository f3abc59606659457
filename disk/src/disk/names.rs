//! The directory entries (*names*) of the simulated disk: the durable ones, those that a process
//! sees, and the creates, renames and unlinks that make the difference.
//!
//! These operations are *pending* until a sync makes them durable. A power cut keeps or loses each
//! as a whole, but can keep one only together with those that it *builds on*. With
//! [`NameOrder::Prefix`], an operation builds on all earlier ones of its volume. With `Free`, it
//! builds on
//! - the previous one on each of its names. So the entry that a rename removed can be created again
//!   only after that rename;
//! - if it removes a directory: what was done in that directory. Otherwise a file that was moved
//!   out before would be lost;
//! - if it moves something into another directory: the operations that gave names to that directory
//!   and to those above it. Otherwise a durable file could move into a directory that is lost;
//! - if it moves a directory: the previous move of a directory. So no directory can end up inside
//!   itself.

use std::sync::Arc;

use imbl::{OrdMap, Vector};

use super::OpKind;
use super::hash::Delta;
use super::keep::OpId;
use super::profile::NameOrder;
use super::tree::{Name, Node, Tree};
use super::volumes::Volume;

/// One pending operation.
#[derive(Debug)]
pub(super) struct NameOp {
    pub op: OpId,
    pub change: Change,
    /// Earlier operations without which this one can't persist. Some may be durable by now.
    builds_on: Vec<OpId>,
}

/// What one operation does to names.
#[derive(Debug)]
pub(super) struct Change {
    pub kind: OpKind,
    pub volume: Volume,
    /// For a rename, the old name.
    pub first: Binding,
    /// For a rename, the new name.
    pub second: Option<Binding>,
}

/// What a name leads to before and after an operation.
#[derive(Debug, Clone)]
pub(super) struct Binding {
    pub name: Name,
    pub old: Option<Node>,
    pub new: Option<Node>,
}

impl Binding {
    pub fn new(name: Name, old: Option<Node>, new: Option<Node>) -> Self {
        Binding { name, old, new }
    }

    fn changes(&self) -> bool {
        self.old != self.new
    }
}

impl Change {
    pub fn bindings(&self) -> impl Iterator<Item = &Binding> {
        std::iter::once(&self.first).chain(&self.second)
    }

    pub fn is_in(&self, dir: u64) -> bool {
        self.bindings().any(|binding| binding.name.dir == dir)
    }

    pub fn binds_file(&self, inode: u64) -> bool {
        self.binds(&Node::File(inode))
    }

    /// Whether the operation created one of these directories.
    pub fn creates(&self, dirs: &[u64]) -> bool {
        let created = self.first.new.as_ref().and_then(Node::dir);
        self.kind == OpKind::CreateDir && created.is_some_and(|dir| dirs.contains(&dir))
    }

    /// Whether the operation gave a name to this node.
    pub fn binds(&self, node: &Node) -> bool {
        self.bindings()
            .any(|binding| binding.new.as_ref() == Some(node))
    }

    fn moves_a_directory(&self) -> bool {
        let moved = |binding: &Binding| matches!(binding.new, Some(Node::Dir(_)));
        self.second.is_some() && self.bindings().any(moved)
    }

    /// The directory that lost its name and got no other: it was removed, or a rename replaced it.
    fn removed_dir(&self) -> Option<u64> {
        let mut old = self.bindings().filter_map(|binding| binding.old.as_ref());
        old.find(|node| !self.binds(node))?.dir()
    }

    /// Whether the operation changed this name, or removed the directory that it was in.
    fn affects(&self, name: &Name) -> bool {
        self.bindings().any(|binding| binding.name == *name) || self.removed_dir() == Some(name.dir)
    }

    /// The target directories of a move between directories: two for an exchange, else at most one.
    fn moves_into(&self) -> Vec<u64> {
        match &self.second {
            Some(second) if second.name.dir != self.first.name.dir => {
                let bound = self.bindings().filter(|binding| binding.new.is_some());
                bound.map(|binding| binding.name.dir).collect()
            }
            _ => Vec::new(),
        }
    }
}

impl NameOp {
    /// Splits the rename of a file that came into `dir` from another directory. A sync of `dir`
    /// makes the first half durable: the new name. The second half stays pending: the removal of
    /// the old name. So a power cut may leave the file with both names.
    fn split_for_sync_of(&self, dir: u64) -> Option<(NameOp, NameOp)> {
        let (first, to) = (&self.change.first, self.change.second.as_ref()?);
        let moves_file = self.change.kind == OpKind::Rename && !self.change.moves_a_directory();
        if !moves_file || to.name.dir != dir || first.name.dir == dir {
            return None;
        }
        let half = |kind, first, second| NameOp {
            op: self.op,
            change: Change {
                kind,
                volume: self.change.volume,
                first,
                second,
            },
            builds_on: self.builds_on.clone(),
        };
        // A binding from `None` to `None` changes nothing, so the old name stays on the disk.
        let unchanged = Binding::new(first.name.clone(), None, None);
        Some((
            half(OpKind::Rename, unchanged, Some(to.clone())),
            half(OpKind::Unlink, first.clone(), None),
        ))
    }
}

/// All names of a disk.
#[derive(Debug, Clone)]
pub(super) struct Namespace {
    /// The durable names.
    pub disk: Tree,
    /// The names that a process sees.
    pub cache: Tree,
    /// The pending operations, in order.
    pub pending: Vector<Arc<NameOp>>,
    /// The last pending operation on each name. Only used with `NameOrder::Free`.
    latest: OrdMap<Name, OpId>,
}

/// The names that are left after a power cut.
pub(super) struct NamesLeft {
    pub tree: Tree,
    /// The paths gained and lost compared with the durable names, to update the disk's hash.
    pub delta: Delta,
}

/// What a sync of names made durable.
#[derive(Default)]
pub(super) struct SyncedNames {
    pub ops: Vec<Arc<NameOp>>,
    pub delta: Delta,
}

impl Default for Namespace {
    fn default() -> Self {
        Namespace {
            disk: Tree::tracking_paths(),
            cache: Tree::default(),
            pending: Vector::new(),
            latest: OrdMap::new(),
        }
    }
}

impl Namespace {
    /// Changes the cache. The change is pending until it is durable.
    pub fn change(&mut self, order: NameOrder, op: OpId, change: Change) {
        let mut builds_on = Vec::new();
        if order == NameOrder::Free {
            builds_on = self.dependencies_of(&change);
            for binding in change.bindings() {
                self.latest.insert(binding.name.clone(), op);
            }
        }
        apply(&mut self.cache, &change, &mut Delta::default());
        self.pending.push_back(Arc::new(NameOp {
            op,
            change,
            builds_on,
        }));
    }

    /// The pending operations that a new one builds on: see the top of this file.
    fn dependencies_of(&self, change: &Change) -> Vec<OpId> {
        let names = change.bindings().map(|binding| &binding.name);
        let mut needed: Vec<OpId> = names
            .filter_map(|name| self.latest.get(name).copied())
            .collect();
        let removed = change.removed_dir();
        let moves_dir = change.moves_a_directory();
        let mut target_dirs: Vec<Node> = Vec::new();
        for dir in change.moves_into() {
            target_dirs.extend(self.cache.with_ancestors(dir).into_iter().map(Node::Dir));
        }
        if moves_dir || removed.is_some() || !target_dirs.is_empty() {
            let of_directories = self.pending.iter().filter(|earlier| {
                let earlier = &earlier.change;
                moves_dir && earlier.moves_a_directory() && earlier.volume == change.volume
                    || removed.is_some_and(|dir| earlier.is_in(dir))
                    || target_dirs.iter().any(|dir| earlier.binds(dir))
            });
            needed.extend(of_directories.map(|earlier| earlier.op));
        }
        needed
    }

    /// Makes the operations durable for which `chosen` returns true, and those that they build on.
    /// `dir`: the directory that is being synced, if this is a directory sync.
    pub fn sync(
        &mut self,
        order: NameOrder,
        dir: Option<u64>,
        mut chosen: impl FnMut(&NameOp) -> bool,
    ) -> SyncedNames {
        let mut kept: Vec<bool> = self.pending.iter().map(|op| chosen(op)).collect();
        if !kept.contains(&true) {
            return SyncedNames::default();
        }
        match order {
            NameOrder::Prefix => keep_earlier(&self.builds_on(order), &mut kept),
            NameOrder::Free => self.keep_needed(&mut kept),
        }
        let mut durable = SyncedNames::default();
        let mut pending = Vector::new();
        let ops = std::mem::take(&mut self.pending);
        for (index, (next, is_kept)) in ops.iter().zip(&kept).enumerate() {
            let mut op = next.clone();
            if !is_kept {
                pending.push_back(op);
                continue;
            }
            // If a later operation on the old name becomes durable now, too, the old name must be
            // removed first. So the rename is not split.
            let is_old_name_needed = || {
                let mut later = ops.iter().zip(&kept).skip(index + 1);
                let old_name = &next.change.first.name;
                later.any(|(later, kept)| *kept && later.change.affects(old_name))
            };
            if let Some(dir) = dir
                && order == NameOrder::Free
                && let Some((new_name, removal)) = next.split_for_sync_of(dir)
                && !is_old_name_needed()
            {
                pending.push_back(Arc::new(removal));
                op = Arc::new(new_name);
            }
            self.persist(&op, &mut durable.delta);
            durable.ops.push(op);
        }
        self.pending = pending;
        durable
    }

    /// Applies one operation to the durable names.
    fn persist(&mut self, op: &NameOp, delta: &mut Delta) {
        apply(&mut self.disk, &op.change, delta);
        for binding in op.change.bindings().filter(|binding| binding.changes()) {
            if self.latest.get(&binding.name) == Some(&op.op) {
                self.latest.remove(&binding.name);
            }
        }
        if let Some(dir) = op.change.removed_dir() {
            self.disk.drop_dir(dir, &mut |_| ());
        }
    }

    /// Also keeps what the kept operations build on, directly or not. Unlike [`keep_earlier`], it
    /// looks up the dependencies of the kept ones only: a sync may keep few of many.
    fn keep_needed(&self, kept: &mut [bool]) {
        for (index, op) in self.pending.iter().enumerate().rev() {
            if kept[index] {
                for earlier in self.pending_indexes(&op.builds_on) {
                    kept[earlier] = true;
                }
            }
        }
    }

    /// The indexes in `self.pending` of those `ops` that are still pending.
    fn pending_indexes(&self, ops: &[OpId]) -> impl Iterator<Item = usize> {
        let index_of = |id| self.pending.binary_search_by_key(id, |op| op.op).ok();
        ops.iter().filter_map(index_of)
    }

    /// The names that are left if only the operations in `kept` happened. Directories that no path
    /// leads to are still in the tree.
    pub fn outcome(&self, kept: &[bool]) -> NamesLeft {
        let (mut tree, mut delta) = (self.disk.clone(), Delta::default());
        for (pending, kept) in self.pending.iter().zip(kept) {
            if *kept {
                apply(&mut tree, &pending.change, &mut delta);
            }
        }
        NamesLeft { tree, delta }
    }

    /// The names that pending operations change, and what these names lead to.
    pub fn pending_bindings(&self) -> impl Iterator<Item = (&Name, &Node)> {
        let bindings = self.pending.iter().flat_map(|op| op.change.bindings());
        bindings.flat_map(|binding| {
            let nodes = binding.old.iter().chain(&binding.new);
            nodes.map(|node| (&binding.name, node))
        })
    }

    /// To be called after a power cut: only these names are left.
    pub fn replace_with(&mut self, names: Tree) {
        self.pending.clear();
        self.latest.clear();
        self.disk = names;
        self.cache = self.disk.without_tracking();
    }

    /// The dependencies among pending operations, as (later, earlier) indexes, sorted by `later`.
    pub fn builds_on(&self, order: NameOrder) -> Vec<(u32, u32)> {
        match order {
            NameOrder::Prefix => {
                let mut edges = Vec::with_capacity(self.pending.len().saturating_sub(1));
                for (later, op) in (0..).zip(&self.pending) {
                    let is_beside = |earlier: &u32| {
                        self.pending[*earlier as usize].change.volume == op.change.volume
                    };
                    edges.extend((0..later).rfind(is_beside).map(|earlier| (later, earlier)));
                }
                edges
            }
            NameOrder::Free => {
                let pending = (0..).zip(&self.pending);
                let edges = pending.flat_map(|(later, op)| {
                    let earlier = self.pending_indexes(&op.builds_on);
                    earlier.map(move |earlier| (later, earlier as u32))
                });
                edges.collect()
            }
        }
    }
}

/// Also keeps the operations that the kept ones build on. `builds_on`: see
/// [`Namespace::builds_on`].
pub(super) fn keep_earlier(builds_on: &[(u32, u32)], kept: &mut [bool]) {
    for (later, earlier) in builds_on.iter().rev() {
        kept[*earlier as usize] |= kept[*later as usize];
    }
}

fn apply(names: &mut Tree, change: &Change, delta: &mut Delta) {
    for binding in change.bindings().filter(|binding| binding.old.is_some()) {
        names.unbind(&binding.name, delta);
    }
    for Binding { name, new, .. } in change.bindings() {
        if let Some(node) = new {
            names.bind(name, node.clone(), delta);
        }
    }
}
