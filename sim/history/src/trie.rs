//! Numbers every prefix of the values that clients read: for "ab", these are "", "a" and "ab". If
//! clients append, the linearizability search keeps a key's value as such a number. Other values
//! need not be told apart, because no append can turn them into one that is read.

use std::collections::BTreeMap;
use std::ops::Range;

/// Node 0 is the empty string. A child always comes after its parent.
#[derive(Debug)]
pub(super) struct Trie {
    children: BTreeMap<(u32, u8), u32>,
    parents: Vec<u32>,
}

impl Trie {
    pub fn new() -> Self {
        Trie {
            children: BTreeMap::new(),
            parents: vec![0],
        }
    }

    pub fn insert(&mut self, text: &str) -> u32 {
        let mut node = 0;
        for byte in text.bytes() {
            let next = self.parents.len() as u32;
            let child = *self.children.entry((node, byte)).or_insert(next);
            if child == next {
                self.parents.push(node);
            }
            node = child;
        }
        node
    }

    /// The node for the string of `node` followed by `text`. `None` if that is not a known prefix.
    pub fn walk(&self, node: u32, text: &str) -> Option<u32> {
        text.bytes()
            .try_fold(node, |node, byte| self.children.get(&(node, byte)).copied())
    }

    pub fn len(&self) -> usize {
        self.parents.len()
    }

    pub fn parent(&self, node: u32) -> u32 {
        self.parents[node as usize]
    }

    /// For each node, its subtree as a half-open range of depth-first numbers. So `a` is a prefix
    /// of `b` if `a.contains(&b.start)`. For example: "" 0..4, "a" 1..3, "ab" 2..3, "b" 3..4.
    pub fn ranges(&self) -> Vec<Range<u32>> {
        let mut size = vec![1u32; self.len()];
        for node in (1..self.len()).rev() {
            size[self.parents[node] as usize] += size[node];
        }
        let mut next_child_at = vec![1u32; self.len()];
        let mut ranges = vec![0..size[0]; self.len()];
        for node in 1..self.len() {
            let parent = self.parents[node] as usize;
            let begin = next_child_at[parent];
            next_child_at[parent] += size[node];
            next_child_at[node] = begin + 1;
            ranges[node] = begin..begin + size[node];
        }
        ranges
    }
}
