//! System V shared memory, which the real kernel keeps.

use std::mem::offset_of;

use afterimage_syscalls::Call;
use libc::*;
use rustix::io::Errno;

use super::Handled;
use crate::kernel::{Kernel, State};
use crate::sandbox::Segments;

impl Kernel<'_> {
    /// `None` in a container, to which Docker gives a new IPC namespace at each start.
    fn kept_segments(&mut self) -> Handled<Option<&mut Segments>> {
        if self.system.sandbox.container.is_some() {
            return Ok(None);
        }
        let process = self.thread().process;
        let segments = &mut self.hardware.changes.segments;
        if segments.is_none() {
            *segments = Some(Segments::of(process)?);
        }
        Ok(segments.as_mut())
    }

    pub(super) fn get_segment(&mut self, call: Call) -> Handled {
        if call.args[2] as c_int & SHM_HUGETLB != 0 {
            return Err(Errno::NOMEM.into());
        }
        self.process().has_shared_maps = true;
        self.tracee().run_to_call_boundary()?;
        let segment = self.tracee().registers()?.rax as c_int;
        let process = self.tracee().inner_ids()?.process;
        if let Some(segments) = self.kept_segments()?.filter(|_| segment >= 0) {
            segments.creators.entry(segment).or_insert(process as pid_t);
        }
        Ok(State::Continues)
    }

    pub(super) fn attach_segment(&mut self, _: Call) -> Handled {
        self.process().has_shared_maps = true;
        Ok(State::Continues)
    }

    pub(super) fn control_segment(&mut self, Call { number, args }: Call) -> Handled {
        match args[1] as c_int {
            IPC_RMID => Ok(State::Continues),
            IPC_STAT => {
                self.real(number, args)?;
                self.name_earlier_creator(args[0] as c_int, args[2])?;
                let real_times_at = args[2] + offset_of!(shmid_ds, shm_atime) as u64;
                self.answer(real_times_at, [0_u64; 3])
            }
            _ => self.refuse("shmctl", Errno::NOSYS),
        }
    }

    /// The real kernel gives 0 for a process of an earlier start, and `kill` would find that one alive.
    /// The creator also stands for the last user.
    fn name_earlier_creator(&mut self, segment: c_int, status_at: u64) -> Handled<()> {
        let ids_at = status_at + offset_of!(shmid_ds, shm_cpid) as u64;
        if let [0, last_user] = self.memory().get::<[pid_t; 2]>(ids_at)?
            && let Some(segments) = self.kept_segments()?
            && let Some(&creator) = segments.creators.get(&segment)
        {
            let last_user = if last_user == 0 { creator } else { last_user };
            self.memory().put(ids_at, [creator, last_user])?;
        }
        Ok(())
    }
}
