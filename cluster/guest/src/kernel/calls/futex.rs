//! Futexes, on which all locks and condition variables wait.

use afterimage_syscalls::Call;
use libc::*;
use rustix::io::Errno;
use xxhash_rust::xxh3::xxh3_64;

use super::{Handled, SUCCESS};
use crate::kernel::{Kernel, State, Wait};
use crate::tracee::Tracee;

/// On a harsh machine, one wait in this many returns although nobody has woken it.
const SPURIOUS_EVERY: u64 = 64;
/// There, one wake-up in this many does not prefer the threads that have waited longest.
const UNFAIR_EVERY: u64 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FutexKey {
    Private { process: Tracee, address: u64 },
    Shared { file: u64, offset: u64 },
}

impl Kernel<'_> {
    pub(super) fn futex(&mut self, call: Call) -> Handled {
        let [address, flags, value, timeout, other, third] = call.args;
        let (flags, value, third) = (flags as c_int, value as u32, third as u32);
        let operation = flags & !(FUTEX_PRIVATE_FLAG | FUTEX_CLOCK_REALTIME);
        let (key, since_ns) = (self.futex_key(address, flags), self.now_ns());
        let bits = if matches!(operation, FUTEX_WAIT_BITSET | FUTEX_WAKE_BITSET) {
            third
        } else {
            u32::MAX
        };
        match operation {
            _ if flags & FUTEX_CLOCK_REALTIME != 0 && operation != FUTEX_WAIT_BITSET => {
                Err(Errno::NOSYS.into())
            }
            FUTEX_REQUEUE | FUTEX_CMP_REQUEUE if (value | timeout as u32).cast_signed() < 0 => {
                Err(Errno::INVAL.into())
            }
            _ if bits == 0 || address % 4 != 0 => Err(Errno::INVAL.into()),
            FUTEX_WAIT | FUTEX_WAIT_BITSET => {
                let until_ns = self
                    .memory()
                    .duration_ns(timeout, 1)?
                    .map(|ns| match operation {
                        FUTEX_WAIT => ns.saturating_add(since_ns),
                        _ => self.await_time(ns, flags & FUTEX_CLOCK_REALTIME != 0),
                    });
                if self.memory().get::<u32>(address)? != value {
                    return Err(Errno::AGAIN.into());
                }
                if self.strikes(SPURIOUS_EVERY) {
                    return SUCCESS;
                }
                self.wait(
                    Wait::Futex {
                        key,
                        bits,
                        since_ns,
                    },
                    until_ns,
                )
            }
            FUTEX_WAKE | FUTEX_WAKE_BITSET => {
                let woken = self.wake_futex(key, bits, value.max(1));
                if let [only] = woken[..] {
                    self.note_wake_up(only);
                }
                Ok(State::Returns(woken.len() as i64))
            }
            FUTEX_CMP_REQUEUE if self.memory().get::<u32>(address)? != third => {
                Err(Errno::AGAIN.into())
            }
            FUTEX_REQUEUE | FUTEX_CMP_REQUEUE => {
                let woken = self.wake_futex(key, bits, value);
                let moved = self.futex_waiters(key, bits, timeout as u32);
                let key = self.futex_key(other, flags);
                for index in &moved {
                    self.system.threads[*index].state = State::Waits(Wait::Futex {
                        key,
                        bits,
                        since_ns,
                    });
                }
                Ok(State::Returns((woken.len() + moved.len()) as i64))
            }
            _ => self.refuse(&format!("futex operation {operation}"), Errno::NOSYS),
        }
    }

    pub(super) fn futex_key(&mut self, address: u64, flags: c_int) -> FutexKey {
        if flags & FUTEX_PRIVATE_FLAG == 0
            && self.process().has_shared_maps
            && let Some([map]) = self.tracee().caller().shared_maps(address, 1).as_deref()
        {
            return FutexKey::Shared {
                file: xxh3_64(map.file.as_bytes()),
                offset: map.offset,
            };
        }
        FutexKey::Private {
            process: self.thread().process,
            address,
        }
    }

    /// Returns the indexes of the threads that it has woken.
    pub(super) fn wake_futex(&mut self, key: FutexKey, bits: u32, count_max: u32) -> Vec<usize> {
        let waiters = self.futex_waiters(key, bits, count_max);
        for index in &waiters {
            self.system.threads[*index].wake(State::Returns(0));
        }
        waiters
    }

    fn strikes(&mut self, every: u64) -> bool {
        let hardware = &mut *self.hardware;
        hardware
            .harshness
            .strikes(every, || hardware.rng.next_u64())
    }

    /// Usually the threads that have waited longest, although Linux promises no order.
    fn futex_waiters(&mut self, futex: FutexKey, wanted: u32, count_max: u32) -> Vec<usize> {
        let mut waiters = Vec::new();
        for (index, thread) in self.system.threads.iter().enumerate() {
            if let State::Waits(Wait::Futex {
                key,
                bits,
                since_ns,
            }) = thread.state
                && key == futex
                && bits & wanted != 0
            {
                waiters.push((since_ns, index));
            }
        }
        waiters.sort_unstable();
        if waiters.len() > count_max as usize && self.strikes(UNFAIR_EVERY) {
            self.hardware.rng.shuffle(&mut waiters);
        }
        waiters
            .into_iter()
            .take(count_max as usize)
            .map(|(_, index)| index)
            .collect()
    }
}
