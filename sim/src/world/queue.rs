//! The simulation's event queue, ordered by simulated time. Ties go by order of insertion, which
//! keeps runs deterministic.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

#[derive(Debug)]
pub(super) struct Queue<T> {
    /// Time, order of insertion, and index in `slots`. The entries are small because a heap moves
    /// them often.
    heap: BinaryHeap<Reverse<(u64, u64, usize)>>,
    slots: Vec<Option<T>>,
    free_slots: Vec<usize>,
    inserted: u64,
}

impl<T> Queue<T> {
    pub fn new() -> Self {
        Queue {
            heap: BinaryHeap::new(),
            slots: Vec::new(),
            free_slots: Vec::new(),
            inserted: 0,
        }
    }

    pub fn push(&mut self, time_us: u64, event: T) {
        self.inserted += 1;
        let slot = if let Some(slot) = self.free_slots.pop() {
            self.slots[slot] = Some(event);
            slot
        } else {
            self.slots.push(Some(event));
            self.slots.len() - 1
        };
        self.heap.push(Reverse((time_us, self.inserted, slot)));
    }

    pub fn len(&self) -> usize {
        self.heap.len()
    }

    pub fn pop(&mut self) -> Option<(u64, T)> {
        let Reverse((time_us, _, slot)) = self.heap.pop()?;
        self.free_slots.push(slot);
        let event = self.slots[slot].take();
        Some((time_us, event.expect("each entry of the heap has a slot")))
    }
}
