//! A value for each machine of a cluster.

use std::ops::{Index, IndexMut};
use std::slice;

use afterimage_host::NodeId;

/// The values are in the order of the IDs, which count from 1.
#[derive(Debug, Clone)]
pub struct PerNode<T>(Vec<T>);

/// The ID of the machine at this index of a cluster file.
pub fn id_at(index: usize) -> NodeId {
    NodeId(index as u64 + 1)
}

/// The inverse of [`id_at`].
pub fn index_of(id: NodeId) -> usize {
    id.0 as usize - 1
}

impl<T> PerNode<T> {
    pub fn iter(&self) -> slice::Iter<'_, T> {
        self.0.iter()
    }

    pub fn iter_mut(&mut self) -> slice::IterMut<'_, T> {
        self.0.iter_mut()
    }

    pub fn entries(&self) -> impl Iterator<Item = (NodeId, &T)> {
        (1..).map(NodeId).zip(&self.0)
    }
}

impl<T> FromIterator<T> for PerNode<T> {
    fn from_iter<I: IntoIterator<Item = T>>(values: I) -> Self {
        PerNode(values.into_iter().collect())
    }
}

impl<T> Index<NodeId> for PerNode<T> {
    type Output = T;

    fn index(&self, id: NodeId) -> &T {
        &self.0[index_of(id)]
    }
}

impl<T> IndexMut<NodeId> for PerNode<T> {
    fn index_mut(&mut self, id: NodeId) -> &mut T {
        &mut self.0[index_of(id)]
    }
}
