//! All machines of a run: the nodes, and then the others.

use std::net::Ipv4Addr;
use std::ops::{Deref, DerefMut};

use afterimage_host::NodeId;

use super::guest::GuestState;
use crate::model::{GuestRole, PerNode};

pub(super) struct Guests(PerNode<GuestState>);

impl Guests {
    pub fn new(each: impl Iterator<Item = GuestState>) -> Self {
        Guests(each.collect())
    }

    pub fn ids(&self, is_wanted: impl Fn(GuestRole) -> bool) -> Vec<NodeId> {
        let wanted = self.iter().filter(|guest| is_wanted(guest.role));
        wanted.map(|guest| guest.id).collect()
    }

    /// The machine with this role, if the cluster has one.
    pub fn with_role(&self, role: GuestRole) -> Option<NodeId> {
        self.ids(|other| other == role).pop()
    }

    pub fn at_address(&self, address: Ipv4Addr) -> Option<&GuestState> {
        self.iter().find(|guest| guest.role.address() == address)
    }

    /// The time and the machine of the earliest wake.
    pub fn next_wake(&self) -> Option<(u64, NodeId)> {
        let wakes = self
            .iter()
            .filter_map(|guest| Some((guest.wake_us?, guest.id)));
        wakes.min()
    }

    pub fn first_restart_us(&self) -> Option<u64> {
        self.iter().filter_map(|guest| guest.first_restart_us).min()
    }

    /// Whether a node has written to its data directory.
    pub fn have_written(&self) -> bool {
        self.iter().any(|guest| guest.has_written)
    }
}

impl Deref for Guests {
    type Target = PerNode<GuestState>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Guests {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}
