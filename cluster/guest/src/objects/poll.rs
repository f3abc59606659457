//! `poll` and `select`.

use afterimage_syscalls::Call;
use rustix::io::{Errno, Result};

use super::{Context, ERR, HUP, IN, MILLISECOND_NS, OUT, Objects, Reply, require, when};
use crate::memory::time_words;

const POLLED_MAX: u32 = 1 << 16;
/// The events that count for each of the three sets of `select`.
const SELECTED: [u32; 3] = [IN | HUP | ERR, OUT | ERR, libc::EPOLLPRI as u32];

/// Converts a timeout to nanoseconds. A negative timeout never ends.
pub fn milliseconds(argument: u64) -> Option<u64> {
    u64::try_from(argument as i32)
        .ok()
        .map(|ms| ms * MILLISECOND_NS)
}

pub fn signal_mask(at: u64, len: u64) -> Result<u64> {
    require(at == 0 || len == 8, Errno::INVAL).and(Ok(at))
}

/// Replaces the timeout of a call that has blocked by the time that is left.
fn put_time_left(at: u64, unit_ns: u64, cx: &Context) {
    if let Some(deadline_ns) = cx.progress.deadline_ns {
        let left = time_words(deadline_ns.saturating_sub(cx.now_ns), unit_ns);
        // The kernel, too, accepts a timeout in read-only memory.
        let _ = cx.memory.put_optional(at, left);
    }
}

impl Objects {
    pub(super) fn poll(&mut self, call: Call, cx: &mut Context) -> Result<Reply> {
        let [at, count, timeout, mask_at, mask_len, _] = call.args;
        let (timeout_ns, mask_at) = match call.number {
            libc::SYS_poll => (milliseconds(timeout), 0),
            _ => (
                cx.memory.duration_ns(timeout, 1)?,
                signal_mask(mask_at, mask_len)?,
            ),
        };
        require(count as u32 <= POLLED_MAX, Errno::INVAL)?;
        // The second word of a `pollfd` has the wanted events below those that are returned.
        let mut entries = vec![[0_u32; 2]; count as u32 as usize];
        cx.memory.read(at, bytemuck::cast_slice_mut(&mut entries))?;
        let (mut ready, mut is_changed) = (0, false);
        for [fd, events] in &mut entries {
            let wanted = *events & 0xffff;
            let found = match fd.cast_signed() {
                ..0 => 0,
                fd => self
                    .watch(fd, wanted | ERR | HUP, cx)
                    .unwrap_or(libc::POLLNVAL as u32),
            };
            is_changed |= found != *events >> 16;
            *events = wanted | found << 16;
            ready += i64::from(found != 0);
        }
        if is_changed {
            cx.memory.write(at, bytemuck::cast_slice(&entries))?;
        }
        if ready == 0
            && let Some(blocks) = cx.block(timeout_ns, false, mask_at)
        {
            return Ok(blocks);
        }
        put_time_left(when(call.number == libc::SYS_ppoll, timeout), 1, cx);
        Ok(Reply::Done(ready))
    }

    pub(super) fn select(&mut self, call: Call, cx: &mut Context) -> Result<Reply> {
        let [count, sets_at @ .., timeout_at, mask] = call.args;
        let (unit_ns, [mask_at, mask_len]) = match call.number {
            libc::SYS_select => (1000, [0; 2]),
            _ if mask == 0 => (1, [0; 2]),
            _ => (1, cx.memory.get(mask)?),
        };
        let mask_at = signal_mask(mask_at, mask_len)?;
        let timeout_ns = cx.memory.duration_ns(timeout_at, unit_ns)?;
        // The kernel looks no further than its table of descriptors, whatever the count.
        let table_len = cx.table.keys().next_back().map_or(0, |fd| *fd as usize + 1);
        let count = usize::try_from(count as i32).or(Err(Errno::INVAL))?;
        let count = count.min(table_len.max(libc::FD_SETSIZE).next_power_of_two());
        let (mut ready, mut results) = (0, Vec::new());
        for (at, events) in sets_at.into_iter().zip(SELECTED).filter(|(at, _)| *at != 0) {
            let mut wanted = vec![0_u8; count.div_ceil(64) * 8];
            let mut found = wanted.clone();
            cx.memory.read(at, &mut wanted)?;
            for fd in (0..count).filter(|fd| wanted[fd / 8] >> (fd % 8) & 1 != 0) {
                if self.watch(fd as i32, events, cx).ok_or(Errno::BADF)? != 0 {
                    found[fd / 8] |= 1 << (fd % 8);
                    ready += 1;
                }
            }
            results.push((at, found));
        }
        if ready == 0
            && let Some(blocks) = cx.block(timeout_ns, false, mask_at)
        {
            return Ok(blocks);
        }
        for (at, found) in results {
            cx.memory.write(at, &found)?;
        }
        put_time_left(timeout_at, unit_ns, cx);
        Ok(Reply::Done(ready))
    }

    /// Awaits `events`, and returns those that hold now. `None` for a closed descriptor.
    fn watch(&mut self, fd: i32, events: u32, cx: &Context) -> Option<u32> {
        let Some(&id) = cx.table.get(&fd) else {
            return (cx.is_open)(fd).then_some((IN | OUT) & events);
        };
        self.object(id).awaited |= events;
        Some(self.readiness(id) & events)
    }
}
