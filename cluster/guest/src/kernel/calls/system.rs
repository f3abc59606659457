//! What a program can ask about its machine. No answer depends on the host.

use afterimage_syscalls::Call;
use libc::*;
use rustix::io::Errno;

use super::{Handled, SUCCESS};
use crate::kernel::{Kernel, State};
use crate::memory::SECOND_NS;

const RANDOM_BYTES_MAX: u64 = 1 << 25;

impl Kernel<'_> {
    pub(super) fn random_bytes(&mut self, call: Call) -> Handled {
        let [at, len, flags, ..] = call.args;
        let sources = flags as c_uint & !GRND_NONBLOCK;
        if ![0, GRND_RANDOM, GRND_INSECURE].contains(&sources) {
            return Err(Errno::INVAL.into());
        }
        let len = len.min(RANDOM_BYTES_MAX);
        let words = Vec::from_iter((0..len.div_ceil(8)).map(|_| self.hardware.rng.next_u64()));
        self.memory()
            .write(at, &bytemuck::cast_slice(&words)[..len as usize])?;
        Ok(State::Returns(len.cast_signed()))
    }

    pub(super) fn affinity(&mut self, call: Call) -> Handled {
        let [_, len, at, ..] = call.args;
        if len < 8 {
            return Err(Errno::INVAL.into());
        }
        self.memory()
            .put(at, u64::MAX >> (64 - self.hardware.setup.cpus))?;
        Ok(State::Returns(8))
    }

    pub(super) fn current_cpu(&mut self, call: Call) -> Handled {
        let [cpu_at, node_at, ..] = call.args;
        let cpu_written = self.memory().put_optional(cpu_at, 0_u32);
        cpu_written.and(self.memory().put_optional(node_at, 0_u32))?;
        SUCCESS
    }

    pub(super) fn system_information(&mut self, call: Call) -> Handled {
        let (uptime, total, free) = (self.uptime_ns() / SECOND_NS, 8 << 30, 4 << 30);
        self.answer(
            call.args[0],
            [uptime, 0, 0, 0, total, free, 0, 0, 0, 0, 1, 0, 0, 1],
        )
    }

    pub(super) fn scheduling_priority(&mut self, call: Call) -> Handled {
        self.answer(call.args[1], 0_u32)
    }
}
