//! A vector that is cheap to clone. It holds a file's unsynced changes, which are cloned with the
//! disk at each crash point. Items are stored in fixed-size *parts*; clones share all but the last.

use std::ops::Index;
use std::sync::Arc;

const PART_LEN: usize = 64;

#[derive(Debug, Clone)]
pub(super) struct List<T> {
    /// Parts of exactly `PART_LEN` items each.
    parts: Vec<Arc<[T]>>,
    /// The last 1 to `PART_LEN` items. Empty only if the list is.
    last: Vec<T>,
}

impl<T> Default for List<T> {
    fn default() -> Self {
        List {
            parts: Vec::new(),
            last: Vec::new(),
        }
    }
}

impl<T> List<T> {
    pub fn len(&self) -> usize {
        self.parts.len() * PART_LEN + self.last.len()
    }

    pub fn is_empty(&self) -> bool {
        self.last.is_empty()
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &T> + Clone {
        let parts = self.parts.iter().flat_map(|part| part.iter());
        parts.chain(&self.last)
    }

    pub fn last(&self) -> Option<&T> {
        self.last.last()
    }

    pub fn last_mut(&mut self) -> Option<&mut T> {
        self.last.last_mut()
    }

    pub fn push(&mut self, item: T) {
        if self.last.len() == PART_LEN {
            let full = std::mem::take(&mut self.last);
            self.parts.push(full.into());
        }
        self.last.push(item);
    }

    pub fn clear(&mut self) {
        *self = List::default();
    }

    /// The index of the first item for which `before` returns false. All items for which it returns
    /// true must come first.
    pub fn partition_point(&self, mut before: impl FnMut(&T) -> bool) -> usize {
        let parts = &self.parts;
        let skipped = parts.partition_point(|part| before(&part[PART_LEN - 1]));
        let within: &[T] = self.parts.get(skipped).map_or(&self.last, |part| part);
        skipped * PART_LEN + within.partition_point(before)
    }
}

impl<T: Clone> List<T> {
    pub fn take(&mut self) -> Vec<T> {
        let List { parts, mut last } = std::mem::take(self);
        if parts.is_empty() {
            return last;
        }
        let mut all = Vec::with_capacity(parts.len() * PART_LEN + last.len());
        for part in &parts {
            all.extend_from_slice(part);
        }
        all.append(&mut last);
        all
    }

    pub fn retain(&mut self, kept: impl FnMut(&T) -> bool) {
        let mut all = self.take();
        all.retain(kept);
        self.extend(all);
    }
}

impl<T> Index<usize> for List<T> {
    type Output = T;

    fn index(&self, index: usize) -> &T {
        match self.parts.get(index / PART_LEN) {
            Some(part) => &part[index % PART_LEN],
            None => &self.last[index - self.parts.len() * PART_LEN],
        }
    }
}

impl<T> Extend<T> for List<T> {
    fn extend<I: IntoIterator<Item = T>>(&mut self, items: I) {
        items.into_iter().for_each(|item| self.push(item));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_behaves_like_a_vector() {
        for len in [0, 1, 63, 64, 65, 128, 300] {
            let mut list = List::default();
            list.extend(0..len);
            let copy = list.clone();
            let all: Vec<usize> = (0..len).collect();
            assert!(list.iter().copied().eq(0..len));
            assert!(list.iter().rev().copied().eq((0..len).rev()));
            assert!((0..len).all(|index| list[index] == index));
            assert_eq!((list.len(), list.is_empty()), (len, len == 0));
            assert_eq!(list.last(), all.last());
            for border in 0..=len {
                assert_eq!(list.partition_point(|item| *item < border), border);
            }
            list.retain(|item| item % 3 == 0);
            assert!(list.iter().copied().eq((0..len).step_by(3)));
            assert_eq!(copy.clone().take(), all);
        }
    }
}
