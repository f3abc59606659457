//! Tells which causes are one mistake of the program.

use std::collections::{BTreeMap, BTreeSet};

use super::cause::{Cause, Reason};
use super::events::{Events, parent};
use super::places::Need;
use super::teller::frame_of;
use crate::disk::Part;
use crate::recording::Origin;
use crate::recording::{FileNames, SyncScope, role};

/// Two causes share it if the program does the same in both places, whatever its files are called.
/// Each path is a [`role`]: `wal-1` becomes `wal-*`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MergeKey {
    /// An unsynced entry of a directory, whichever event makes its loss harmful.
    Entry(String, Site),
    /// An unsynced change of a file, and the fatal event.
    Data(String, Site, Option<Site>),
    /// The same between mapped pages, which takes another call.
    Pages(String, Site, Option<Site>),
    NoSync(String, Reason, Option<Site>),
    /// Files that are rewritten in place.
    Rewrite,
    /// The calls that have made an unsynced change, whatever its file, and those of the fatal event
    /// unless it does not matter. The number tells the two directories of a move apart.
    Calls(Option<usize>, Calls, Option<Calls>),
}

/// The kind of an operation, its place in the source, and its file. Without a place, its directory.
type Site = (&'static str, Option<String>, String);

/// The kind of an operation, and frames of its stack.
type Calls = (&'static str, String);

impl MergeKey {
    /// Causes that share any of their keys are one finding.
    pub fn all_of(events: &Events<'_>, cause: &Cause) -> BTreeSet<Self> {
        let mut keys = BTreeSet::from([Self::by_role(events, cause)]);
        let (Reason::OneSyncMissing, Some((scope, lost))) = (cause.reason, cause.syncs.first())
        else {
            return keys;
        };
        let origin = |event| Origin::of_event(events.recording(), event);
        let site = |event| {
            (
                events.op(event).kind(),
                origin(event).call_site().join("\n"),
            )
        };
        if origin(*lost).calls().is_empty() || matches!(scope, SyncScope::Pages { .. }) {
            return keys;
        }
        let dir = events
            .scopes(*lost, Part::Name)
            .iter()
            .position(|it| it == scope);
        keys.insert(MergeKey::Calls(dir, site(*lost), cause.fatal.map(site)));
        // Without lines, one stack of a shell may stand for any command of its script.
        if origin(*lost).has_line() {
            let stack = (events.op(*lost).kind(), origin(*lost).calls().join("\n"));
            keys.insert(MergeKey::Calls(dir, stack, None));
        }
        keys
    }

    /// Whether two causes that share this key are one. A stack may lack the frames that tell two
    /// steps of a commit apart, and each of those needs its own sync.
    pub fn joins(&self, events: &Events<'_>, one: &Cause, other: &Cause) -> bool {
        let MergeKey::Calls(_, _, None) = self else {
            return true;
        };
        let acks = Vec::from_iter((0..events.len()).filter(|event| events.op(*event).is_print()));
        let commit = |need: &Need| {
            (
                acks.partition_point(|ack| *ack < need.after),
                need.scope.clone(),
            )
        };
        let places = BTreeMap::from_iter(one.needs.iter().map(|it| (commit(it), it.added_before)));
        other.needs.iter().all(|it| {
            places
                .get(&commit(it))
                .is_none_or(|at| *at == it.added_before)
        })
    }

    fn by_role(events: &Events<'_>, cause: &Cause) -> Self {
        let site = |event: usize| {
            let (kind, path) = (events.op(event).kind(), &events.step(event).path);
            match frame_of(events.recording(), event) {
                Some(frame) => (kind, Some(frame.place.clone()), role(path)),
                None => (kind, None, role(parent(path))),
            }
        };
        // A half-changed file is one finding, whichever operation was interrupted.
        let is_half_done = matches!(cause.reason, Reason::Torn | Reason::InPlace);
        let fatal = cause.fatal.filter(|_| !is_half_done).map(site);
        match cause.syncs.first() {
            Some((SyncScope::Dir(dir), event)) => MergeKey::Entry(role(dir), site(*event)),
            Some((scope @ (SyncScope::File(file) | SyncScope::Pages { file, .. }), event)) => {
                // The name that the file has by then: a temporary one may be random letters.
                let path = FileNames::at(events.recording(), cause.smallest.crash.at).last(*file);
                match scope {
                    SyncScope::File(_) => MergeKey::Data(role(&path), site(*event), fatal),
                    _ => MergeKey::Pages(role(&path), site(*event), fatal),
                }
            }
            None => MergeKey::NoSync(role(&cause.path(events)), cause.reason, fatal),
        }
    }
}
