//! The simulation's event queue, ordered by simulated time. Ties go by order of insertion, which
//! keeps runs deterministic.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Events within this time, such as ticks, messages and disk steps, are nearly all that is ever
/// queued. They have a heap of their own, so that they need not pass all the faults of the plan.
const SOON_US: u64 = 30_000;

/// From the highest bits down: the time (64), the order of insertion (32), and the index in `slots`
/// (32). A heap moves and compares its entries often, and one number needs no branch.
type Entry = Reverse<u128>;

#[derive(Debug)]
pub(super) struct Queue<T> {
    soon: BinaryHeap<Entry>,
    later: BinaryHeap<Entry>,
    /// The time of the event that was taken last.
    now_us: u64,
    slots: Vec<Option<T>>,
    free_slots: Vec<usize>,
    inserted: u32,
}

impl<T> Queue<T> {
    pub fn new() -> Self {
        Queue {
            soon: BinaryHeap::new(),
            later: BinaryHeap::new(),
            now_us: 0,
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
        let is_soon = time_us.saturating_sub(self.now_us) <= SOON_US;
        let heap = if is_soon {
            &mut self.soon
        } else {
            &mut self.later
        };
        heap.push(Reverse(entry));
    }

    pub fn len(&self) -> usize {
        self.soon.len() + self.later.len()
    }

    pub fn pop(&mut self) -> Option<(u64, T)> {
        // The earlier entry is the greater one, and any is greater than `None`.
        let is_soon = self.soon.peek() > self.later.peek();
        let heap = if is_soon {
            &mut self.soon
        } else {
            &mut self.later
        };
        let Reverse(entry) = heap.pop()?;
        let (time_us, slot) = ((entry >> 64) as u64, entry as u32 as usize);
        self.now_us = time_us;
        self.free_slots.push(slot);
        let event = self.slots[slot].take();
        Some((time_us, event.expect("each entry of the heap has a slot")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_leave_by_time_and_then_by_insertion_from_both_heaps() {
        let far_us = 2 * SOON_US;
        let mut queue = Queue::new();
        queue.push(u64::MAX, "last");
        queue.push(far_us, "queued early");
        queue.push(SOON_US, "first");
        assert_eq!(queue.pop(), Some((SOON_US, "first")));
        queue.push(far_us, "queued late");
        queue.push(far_us - 1, "second");
        assert_eq!(queue.len(), 4);
        let rest: Vec<_> = std::iter::from_fn(|| Some(queue.pop()?.1)).collect();
        assert_eq!(rest, ["second", "queued early", "queued late", "last"]);
    }
}
