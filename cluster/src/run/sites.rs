//! Remembers which calls had not been synced at each power cut, and adds the syncs of a rerun that
//! suspects one of them. Only that rerun proves anything, so this need not know the filesystem's rules.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use afterimage_disk::disk::{OpKind, OpOutcome, OpRecord, SyncTarget};
use afterimage_disk::recording::{Frame, Origin};
use afterimage_guest::{Activity, Machine, ObjectId, Site};
use afterimage_host::NodeId;

use super::guest::GuestState;
use super::guests::Guests;
use super::surroundings::{ProgramWorld, hardware};
use crate::model::{CallPlace, ProgramTrace, SendCall, UnsyncedCall};

/// The times of the operations of each site, and the latest operation.
type UnsyncedBySite = BTreeMap<Site, (Vec<u64>, OpRecord)>;
type Stacks = BTreeMap<u64, Vec<Frame>>;

/// A [`SendCall`] before its stack is named.
struct RawSend {
    node: NodeId,
    to: Ipv4Addr,
    time_us: u64,
    asked_us: Option<u64>,
    stack: Option<u64>,
}

#[derive(Default)]
pub(super) struct Sites {
    /// A sync follows each operation of this place.
    synced: Option<CallPlace>,
    /// What each target has got since its last sync. A long run can leave very many targets unsynced.
    pending: BTreeMap<(NodeId, SyncTarget), UnsyncedBySite>,
    /// For each site, the latest sync that has begun after one of its operations.
    later_syncs: BTreeMap<Site, Site>,
    /// When a node last read from each connection on which it has not sent since.
    unanswered: BTreeMap<(NodeId, ObjectId), u64>,
    sends: Vec<RawSend>,
    /// Without their stacks, so each has all operations of its thread's stack as its place.
    at_cuts: Vec<(Site, UnsyncedCall)>,
}

impl Sites {
    /// Only an explanation needs the sites, and unwinding costs time.
    pub fn new(synced: Option<CallPlace>, is_explained: bool, guests: &mut Guests) -> Self {
        if synced.is_some() || is_explained {
            for node in guests.iter_mut().filter(|guest| guest.role.is_node()) {
                node.machine.find_sites(is_explained);
            }
        }
        Sites {
            synced,
            ..Sites::default()
        }
    }

    /// `ops` are those of the node's latest turn.
    pub fn follow_turn(&mut self, world: &ProgramWorld, node: &mut GuestState, ops: &[OpRecord]) {
        // A turn ends with its first use of the disk, so these come first.
        for activity in node.machine.take_activity() {
            self.follow_activity(node.id, world.now_us, activity);
        }
        let is_change = |op: &&OpRecord| op.outcome == OpOutcome::Ok && op.kind.mutates();
        for op in ops.iter().filter(is_change) {
            let site = node.machine.site_of(op.n);
            self.follow(node.id, world.now_us, op, site);
            if let (Some(site), Some(synced)) = (site, &self.synced)
                && is_at(site, synced)
                && let Some(target) = SyncTarget::of(op)
            {
                target.sync(&hardware(world, node.id).disk);
            }
        }
    }

    fn follow_activity(&mut self, node: NodeId, now_us: u64, activity: Activity) {
        match activity {
            Activity::Sync { target, site } => {
                let covered = self.pending.get(&(node, target)).into_iter().flatten();
                (self.later_syncs).extend(covered.map(|(written, _)| (*written, site)));
            }
            Activity::Receive { socket } => _ = self.unanswered.insert((node, socket), now_us),
            Activity::Send { socket, to, stack } => self.sends.push(RawSend {
                node,
                to,
                time_us: now_us,
                asked_us: self.unanswered.remove(&(node, socket)),
                stack,
            }),
        }
    }

    fn follow(&mut self, node: NodeId, now_us: u64, op: &OpRecord, site: Option<Site>) {
        let (pending, target) = (&mut self.pending, SyncTarget::of(op));
        match (op.kind, target, site) {
            (OpKind::SyncAll, ..) => pending.retain(|(id, ..), _| *id != node),
            (OpKind::Sync | OpKind::SyncDir, Some(synced), _) => {
                _ = pending.remove(&(node, synced));
            }
            (_, Some(target), Some(site)) => {
                let by_site = pending.entry((node, target)).or_default();
                let (times_us, latest) = by_site.entry(site).or_insert((Vec::new(), op.clone()));
                times_us.push(now_us);
                latest.clone_from(op);
            }
            _ => {}
        }
    }

    pub fn cut_power(&mut self, node: NodeId, cut_us: u64) {
        let lost = self.pending.extract_if(.., |(id, ..), _| *id == node);
        for (site, (times_us, op)) in lost.flat_map(|(_, by_site)| by_site) {
            let call = UnsyncedCall {
                node,
                times_us,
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

    /// Adds the unsynced calls and the sends to the trace, with their lines.
    pub fn add_named(self, guests: &Guests, trace: &mut ProgramTrace) {
        let nodes = BTreeSet::from_iter(self.at_cuts.iter().map(|(_, call)| call.node));
        let machines = || nodes.iter().map(|node| &guests[*node].machine);
        let stacks = Stacks::from_iter(machines().flat_map(Machine::stacks));
        let requests =
            LazyCell::new(|| Stacks::from_iter(machines().flat_map(Machine::requester_stacks)));
        let request_of = |site: Site| {
            let is_of_pool = Origin(stacks.get(&site.own)?).own_line().is_none();
            let requester = site.requester.filter(|_| is_of_pool)?;
            let request = requests.get(&requester)?;
            Some((request, Origin(request).requesting_line()?))
        };
        let line_of = |site: &Site| {
            let own = Origin(stacks.get(&site.own)?).own_line();
            own.or_else(|| Some(request_of(*site)?.1))
        };
        for (site, mut call) in self.at_cuts {
            call.stack = stacks.get(&site.own).cloned().unwrap_or_default();
            if let Some((request, line)) = request_of(site) {
                let others = requests.iter();
                let others = others.filter(|(_, it)| Origin(it).requesting_line() != Some(line));
                call.place.other_requesters = Some(others.map(|(hash, _)| *hash).collect());
                call.stack.clone_from(request);
            }
            // A function that writes can have several callers, each with a sync of its own.
            let others = self.later_syncs.iter();
            let others = others.filter(|(other, _)| is_at(**other, &call.place));
            let mut syncs = (self.later_syncs.get(&site).into_iter()).chain(others.map(|it| it.1));
            call.later_sync = syncs.find_map(line_of).map(str::to_owned);
            trace.unsynced.push(call);
        }

        let lines = stacks.iter();
        let lines = lines.filter_map(|(hash, it)| Some((*hash, Arc::from(Origin(it).own_line()?))));
        let lines: BTreeMap<u64, Arc<str>> = lines.collect();
        let sends = self.sends.iter().filter(|send| nodes.contains(&send.node));
        trace.sends.extend(sends.filter_map(|send| {
            Some(SendCall {
                node: send.node,
                to: guests.at_address(send.to)?.role,
                time_us: send.time_us,
                asked_us: send.asked_us,
                line: send.stack.and_then(|hash| lines.get(&hash)).cloned(),
            })
        }));
    }
}

fn is_at(site: Site, place: &CallPlace) -> bool {
    let is_of_line =
        |others: &BTreeSet<u64>| site.requester.is_some_and(|it| !others.contains(&it));
    site.own == place.own && place.other_requesters.as_ref().is_none_or(is_of_line)
}
