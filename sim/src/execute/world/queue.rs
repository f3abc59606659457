//! The simulation's event queue, ordered by simulated time. Ties go by order of insertion, which
//! keeps runs deterministic.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

#[derive(Debug)]
pub struct Queue<T> {
    /// From the highest bits down: the time (64), the order of insertion (32), and the index in
    /// `slots` (32). A heap moves and compares its entries often, and one number needs no branch.
    heap: BinaryHeap<Reverse<u128>>,
    slots: Vec<Option<T>>,
    free_slots: Vec<usize>,
    inserted: u32,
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
        self.inserted = self.inserted.strict_add(1); // a run is stopped long before
        let slot = if let Some(slot) = self.free_slots.pop() {
            self.slots[slot] = Some(event);
            slot
        } else {
            self.slots.push(Some(event));
            self.slots.len() - 1
        };
        let entry = u128::from(time_us) << 64 | u128::from(self.inserted) << 32 | slot as u128;
        self.heap.push(Reverse(entry));
    }

    /// Gives each event a new time. Ties still go by the order of insertion.
    pub fn reschedule(&mut self, mut new_time_us: impl FnMut(u64, &T) -> u64) {
        let entries = std::mem::take(&mut self.heap).into_iter();
        let moved = entries.map(|Reverse(entry)| {
            let event = self.slots[entry as u32 as usize].as_ref();
            let event = event.expect("each entry of the heap has a slot");
            let time_us = new_time_us((entry >> 64) as u64, event);
            Reverse(u128::from(time_us) << 64 | u128::from(entry as u64))
        });
        self.heap = moved.collect();
    }

    pub fn len(&self) -> usize {
        self.heap.len()
    }

    pub fn next_time_us(&self) -> Option<u64> {
        self.heap.peek().map(|Reverse(entry)| (entry >> 64) as u64)
    }

    pub fn pop(&mut self) -> Option<(u64, T)> {
        let Reverse(entry) = self.heap.pop()?;
        let (time_us, slot) = ((entry >> 64) as u64, entry as u32 as usize);
        self.free_slots.push(slot);
        let event = self.slots[slot].take();
        Some((time_us, event.expect("each entry of the heap has a slot")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_leave_by_time_and_then_by_insertion() {
        let mut queue = Queue::new();
        queue.push(1, "first");
        queue.push(u64::MAX, "last");
        queue.push(5, "queued early");
        assert_eq!(queue.pop(), Some((1, "first")));
        queue.push(5, "queued late"); // into the lowest slot
        let rest: Vec<_> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!(
            rest,
            [(5, "queued early"), (5, "queued late"), (u64::MAX, "last")]
        );
    }
}
