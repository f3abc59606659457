//! Remembers which calls had not been synced at each power cut, and adds the syncs of a rerun that
//! suspects one of them. Only that rerun proves anything, so this need not know the filesystem's rules.

use std::collections::BTreeMap;

use afterimage_disk::disk::{OpKind, OpOutcome, OpRecord, SyncTarget};
use afterimage_host::NodeId;

use super::guest::GuestState;
use super::guests::Guests;
use super::surroundings::{ProgramWorld, hardware};
use crate::model::UnsyncedCall;

/// The time and the latest operation of each site.
type LatestBySite = BTreeMap<u64, (u64, OpRecord)>;

#[derive(Default)]
pub(super) struct Sites {
    /// A sync follows each operation of this site.
    synced: Option<u64>,
    /// What each target has got since its last sync. A long run can leave very many targets unsynced.
    pending: BTreeMap<(NodeId, SyncTarget), LatestBySite>,
    /// Without their stacks.
    at_cuts: Vec<UnsyncedCall>,
}

impl Sites {
    /// Only an explanation needs the sites, and unwinding costs time.
    pub fn new(synced: Option<u64>, is_explained: bool, guests: &mut Guests) -> Self {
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
            self.follow(node.id, world.now_us, op, site);
            if site.is_some()
                && site == self.synced
                && let Some(target) = SyncTarget::of(op)
            {
                target.sync(&hardware(world, node.id).disk);
            }
        }
    }

    fn follow(&mut self, node: NodeId, now_us: u64, op: &OpRecord, site: Option<u64>) {
        let (pending, target) = (&mut self.pending, SyncTarget::of(op));
        match (op.kind, target, site) {
            (OpKind::SyncAll, ..) => pending.retain(|(id, ..), _| *id != node),
            (OpKind::Sync | OpKind::SyncDir, Some(synced), _) => {
                pending.remove(&(node, synced));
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
        let call = |(site, (time_us, op))| UnsyncedCall {
            node,
            time_us,
            cut_us,
            op,
            site,
            stack: Vec::new(),
        };
        self.at_cuts
            .extend(lost.flat_map(|(_, latest)| latest).map(call));
    }

    pub fn into_named(mut self, guests: &Guests) -> Vec<UnsyncedCall> {
        let mut stacks = BTreeMap::new();
        for call in &mut self.at_cuts {
            let machine = &guests[call.node].machine;
            let of_node = stacks.entry(call.node).or_insert_with(|| machine.stacks());
            call.stack = of_node.get(&call.site).cloned().unwrap_or_default();
        }
        self.at_cuts
    }
}
