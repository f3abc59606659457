//! `eventfd` and `timerfd`: the objects from which a program reads a count.

use std::mem;

use rustix::io::{Errno, Result};

use super::transfer::Transfer;
use super::{Context, DONE, IN, Kind, OPEN_FLAGS, ObjectId, Objects, Reply, require, when};
use crate::memory::time_words;

const COUNT_BYTES: usize = size_of::<u64>();

pub struct Counter {
    value: u64,
    is_semaphore: bool,
}

impl Counter {
    pub fn readiness(&self) -> u32 {
        (when(self.value > 0, libc::EPOLLIN) | when(self.value < u64::MAX - 1, libc::EPOLLOUT))
            as u32
    }

    pub fn read(&mut self, to: &Transfer) -> Result<usize> {
        require(to.len >= COUNT_BYTES, Errno::INVAL)?;
        require(self.value > 0, Errno::AGAIN)?;
        let count = if self.is_semaphore { 1 } else { self.value };
        self.value -= count;
        to.store(&count.to_ne_bytes())
    }

    pub fn write(&mut self, from: &Transfer) -> Result<usize> {
        require(from.len == COUNT_BYTES, Errno::INVAL)?;
        let count: u64 = bytemuck::pod_read_unaligned(&from.load(COUNT_BYTES)?);
        require(count < u64::MAX, Errno::INVAL)?;
        require(count < u64::MAX - self.value, Errno::AGAIN)?;
        self.value += count;
        Ok(COUNT_BYTES)
    }
}

#[derive(Default)]
pub struct Timer {
    uses_wall_clock: bool,
    /// Whether it was set to a date. Only then does a jump of the wall clock move it.
    awaits_date: bool,
    is_cancelled_by_jump: bool,
    /// Whether the next read fails, to tell of a jump.
    is_cancelled: bool,
    /// The first expiry that has not been read.
    expiry_ns: Option<u64>,
    interval_ns: u64,
}

impl Timer {
    pub fn readiness(&self, now_ns: u64) -> u32 {
        when(
            self.is_cancelled || self.expiries(now_ns).0 > 0,
            libc::EPOLLIN as u32,
        )
    }

    /// The number of unread expiries, and the time of the next one.
    fn expiries(&self, now_ns: u64) -> (u64, Option<u64>) {
        match (
            self.expiry_ns.and_then(|ns| now_ns.checked_sub(ns)),
            self.interval_ns,
        ) {
            (None, _) => (0, self.expiry_ns),
            (Some(_), 0) => (1, None),
            (Some(late), step) => (
                1 + late / step,
                Some(now_ns.saturating_add(step - late % step)),
            ),
        }
    }

    /// An `itimerspec`.
    fn setting(&self, now_ns: u64) -> [[u64; 2]; 2] {
        let left_ns = self.expiries(now_ns).1.map_or(0, |ns| ns - now_ns);
        [self.interval_ns, left_ns].map(|ns| time_words(ns, 1))
    }
}

impl Objects {
    pub(super) fn open_counter(&mut self, value: u32, flags: i32) -> Result<Reply> {
        require(
            flags & !(OPEN_FLAGS | libc::EFD_SEMAPHORE) == 0,
            Errno::INVAL,
        )?;
        let counter = Counter {
            value: value.into(),
            is_semaphore: flags & libc::EFD_SEMAPHORE != 0,
        };
        Ok(Reply::opens(
            self.open(Kind::Counter(counter), flags),
            flags,
        ))
    }

    pub fn is_counter(&self, id: ObjectId) -> bool {
        matches!(self.all[&id].kind, Kind::Counter(_))
    }

    /// Adds 1 to an `eventfd` as the kernel itself does, unless the program has closed it.
    pub fn increment(&mut self, id: ObjectId) {
        if let Some(Kind::Counter(counter)) = self.all.get_mut(&id).map(|object| &mut object.kind) {
            counter.value = counter.value.saturating_add(1).min(u64::MAX - 1);
            self.wake(id, super::IN);
        }
    }

    pub(super) fn open_timer(&mut self, clock: i32, flags: i32) -> Result<Reply> {
        let clocks = [
            libc::CLOCK_REALTIME,
            libc::CLOCK_MONOTONIC,
            libc::CLOCK_BOOTTIME,
        ];
        require(
            flags & !OPEN_FLAGS == 0 && clocks.contains(&clock),
            Errno::INVAL,
        )?;
        let timer = Timer {
            uses_wall_clock: clock == libc::CLOCK_REALTIME,
            ..Timer::default()
        };
        Ok(Reply::opens(self.open(Kind::Timer(timer), flags), flags))
    }

    pub(super) fn timer_set(
        &mut self,
        fd: u64,
        flags: i32,
        at: u64,
        old_at: u64,
        cx: &Context,
    ) -> Result<Reply> {
        let interval_ns = cx.memory.duration_ns(at, 1)?.ok_or(Errno::FAULT)?;
        let value_ns = cx.memory.duration_ns(at + 16, 1)?.ok_or(Errno::FAULT)?;
        let known = libc::TFD_TIMER_ABSTIME | libc::TFD_TIMER_CANCEL_ON_SET;
        require(flags & !known == 0, Errno::INVAL)?;
        let id = cx.object(fd, Errno::INVAL)?;
        let timer = self.timer(id)?;
        let old = timer.setting(cx.now_ns);
        let is_absolute = flags & libc::TFD_TIMER_ABSTIME != 0;
        timer.awaits_date = is_absolute && timer.uses_wall_clock;
        timer.is_cancelled_by_jump = timer.awaits_date && flags == known;
        let expiry_ns = (value_ns > 0).then_some(match (is_absolute, timer.uses_wall_clock) {
            (false, _) => value_ns.saturating_add(cx.now_ns),
            (true, false) => value_ns.saturating_add(cx.boot_ns),
            (true, true) => value_ns.saturating_sub(cx.wall_offset_ns),
        });
        // The timer is set even if the call fails to tell of a jump.
        let tells =
            mem::take(&mut timer.is_cancelled) && timer.is_cancelled_by_jump && value_ns > 0;
        (timer.expiry_ns, timer.interval_ns) = (expiry_ns, interval_ns);
        self.set_timer(id, expiry_ns);
        require(!tells, Errno::CANCELED)?;
        cx.memory.put_optional(old_at, old).and(DONE)
    }

    pub(super) fn timer_get(&mut self, fd: u64, at: u64, cx: &Context) -> Result<Reply> {
        let timer = self.timer(cx.object(fd, Errno::INVAL)?)?;
        cx.memory.put(at, timer.setting(cx.now_ns)).and(DONE)
    }

    pub(super) fn timer_read(&mut self, id: ObjectId, to: &Transfer) -> Result<usize> {
        let now_ns = self.now_ns;
        let timer = self.timer(id)?;
        let (count, next_ns) = timer.expiries(now_ns);
        require(to.len >= COUNT_BYTES, Errno::INVAL)?;
        if mem::take(&mut timer.is_cancelled) {
            timer.expiry_ns = timer.expiry_ns.filter(|_| count == 0);
            return Err(Errno::CANCELED);
        }
        require(count > 0, Errno::AGAIN)?;
        timer.expiry_ns = next_ns;
        self.set_timer(id, next_ns);
        to.store(&count.to_ne_bytes())
    }

    /// Moves the timers that were set to a date, after the wall clock has jumped ahead by `jump_ns`.
    pub fn follow_wall_clock(&mut self, jump_ns: i64) {
        let now_ns = self.now_ns;
        for id in Vec::from_iter(self.all.keys().copied()) {
            let Some(timer) = self.timer(id).ok().filter(|timer| timer.awaits_date) else {
                continue;
            };
            timer.is_cancelled |= timer.is_cancelled_by_jump;
            let events = when(timer.is_cancelled, IN);
            // A jump back does not undo an expiry.
            if let Some(old_ns) = timer.expiry_ns.filter(|ns| *ns > now_ns || jump_ns > 0) {
                let new_ns = old_ns.saturating_add_signed(jump_ns.saturating_neg());
                timer.expiry_ns = Some(new_ns);
                self.set_timer(id, (old_ns > now_ns).then_some(new_ns));
            }
            self.wake(id, events);
        }
    }

    fn timer(&mut self, id: ObjectId) -> Result<&mut Timer> {
        match &mut self.object(id).kind {
            Kind::Timer(timer) => Ok(timer),
            _ => Err(Errno::INVAL),
        }
    }
}
