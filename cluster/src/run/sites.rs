//! Remembers which calls had not been synced at each power cut, and adds the syncs of a rerun that
//! suspects one of them. Only that rerun proves anything, so this need not know the filesystem's rules.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use afterimage_disk::disk::{OpKind, OpOutcome, OpRecord, SyncTarget};
use afterimage_disk::recording::Frame;
use afterimage_guest::{Machine, Site};
use afterimage_host::NodeId;

use super::guest::GuestState;
use super::guests::Guests;
use super::surroundings::{ProgramWorld, hardware};
use crate::model::{CallPlace, UnsyncedCall};

/// The time and the latest operation of each site.
type LatestBySite = BTreeMap<Site, (u64, OpRecord)>;
type Stacks = BTreeMap<u64, Vec<Frame>>;

#[derive(Default)]
pub(super) struct Sites {
    /// A sync follows each operation of this place.
    synced: Option<CallPlace>,
    /// What each target has got since its last sync. A long run can leave very many targets unsynced.
    pending: BTreeMap<(NodeId, SyncTarget), LatestBySite>,
    /// For the sites of a pool: who has asked for the latest sync that has covered one of their operations.
    later_syncs: BTreeMap<Site, u64>,
    /// Without their stacks, so each has all operations of its thread's stack as its place.
    at_cuts: Vec<(Site, UnsyncedCall)>,
}

impl Sites {
    /// Only an explanation needs the sites, and unwinding costs time.
    pub fn new(synced: Option<CallPlace>, is_explained: bool, guests: &mut Guests) -> Self {
        if synced.is_some() || is_explained {
            for node in guests.iter_mut().filter(|guest| guest.role.is_node()) {
                node.machine.find_sites();
            }
        }
        Sites {
            synced,
            ..Sites::default()
        }
    }

    /// `ops` are those of the node's latest turn.
    pub fn follow_turn(&mut self, world: &ProgramWorld, node: &GuestState, ops: &[OpRecord]) {
        let is_change = |op: &&OpRecord| op.outcome == OpOutcome::Ok && op.kind.mutates();
        for op in ops.iter().filter(is_change) {
            let site = node.machine.site_of(op.n);
            self.follow(node, world.now_us, op, site);
            if let (Some(site), Some(synced)) = (site, &self.synced)
                && is_at(site, synced)
                && let Some(target) = SyncTarget::of(op)
            {
                target.sync(&hardware(world, node.id).disk);
            }
        }
    }

    fn follow(&mut self, guest: &GuestState, now_us: u64, op: &OpRecord, site: Option<Site>) {
        let node = guest.id;
        let (pending, target) = (&mut self.pending, SyncTarget::of(op));
        match (op.kind, target, site) {
            (OpKind::SyncAll, ..) => pending.retain(|(id, ..), _| *id != node),
            (OpKind::Sync | OpKind::SyncDir, Some(synced), _) => {
                let covered = pending.remove(&(node, synced)).unwrap_or_default();
                if let Some(requester) = guest.machine.sync_requester() {
                    (self.later_syncs).extend(covered.into_keys().map(|site| (site, requester)));
                }
            }
            (_, Some(target), Some(site)) => {
                let latest = pending.entry((node, target)).or_default();
                latest.insert(site, (now_us, op.clone()));
            }
            _ => {}
        }
    }

    pub fn cut_power(&mut self, node: NodeId, cut_us: u64) {
        let lost = self.pending.extract_if(.., |(id, ..), _| *id == node);
        for (site, (time_us, op)) in lost.flat_map(|(_, latest)| latest) {
            let call = UnsyncedCall {
                node,
                time_us,
                cut_us,
                op,
                place: CallPlace {
                    own: site.own,
                    other_requesters: None,
                },
                stack: Vec::new(),
                later_sync: None,
            };
            self.at_cuts.push((site, call));
        }
    }

    pub fn into_named(self, guests: &Guests) -> Vec<UnsyncedCall> {
        let nodes = BTreeSet::from_iter(self.at_cuts.iter().map(|(_, call)| call.node));
        let machines = || nodes.iter().map(|node| &guests[*node].machine);
        let stacks = Stacks::from_iter(machines().flat_map(Machine::stacks));
        let requests =
            LazyCell::new(|| Stacks::from_iter(machines().flat_map(Machine::requester_stacks)));
        let named = self.at_cuts.into_iter().map(|(site, mut call)| {
            call.stack = stacks.get(&site.own).cloned().unwrap_or_default();
            if own_line(&call.stack).is_none()
                && let Some(request) = site.requester.and_then(|hash| requests.get(&hash))
                && let Some(line) = requesting_line(request)
            {
                let others = (requests.iter()).filter(|(_, it)| requesting_line(it) != Some(line));
                call.place.other_requesters = Some(others.map(|(hash, _)| *hash).collect());
                call.stack.clone_from(request);
                let syncs = self.later_syncs.iter();
                call.later_sync = (syncs.filter(|(other, _)| is_at(**other, &call.place)))
                    .find_map(|(_, sync)| requesting_line(requests.get(sync)?).cloned());
            }
            call
        });
        named.collect()
    }
}

fn is_at(site: Site, place: &CallPlace) -> bool {
    let is_of_line =
        |others: &BTreeSet<u64>| site.requester.is_some_and(|it| !others.contains(&it));
    site.own == place.own && place.other_requesters.as_ref().is_none_or(is_of_line)
}

/// The innermost frame of the program itself, if it has a source line.
fn own_line(stack: &[Frame]) -> Option<&Frame> {
    let own = stack.iter().find(|frame| !frame.library);
    own.filter(|frame| frame.place.contains(':'))
}

/// The program's line, if it gives work to tokio's pool. A frame without a line begins with its function.
fn requesting_line(stack: &[Frame]) -> Option<&Frame> {
    const SPAWNERS: [&str; 3] = ["spawn_task", "spawn_blocking", "spawn_mandatory_blocking"];
    let called = stack.iter().take_while(|frame| frame.library);
    let mut words = called.flat_map(|frame| frame.place.split(' '));
    own_line(stack).filter(|_| words.any(|word| SPAWNERS.contains(&word)))
}
