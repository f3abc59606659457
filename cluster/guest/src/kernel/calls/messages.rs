//! `sendmsg` and `recvmsg`, as far as they pass descriptors. The objects move the data.

use std::io::{self, IoSlice};
use std::mem::{self, MaybeUninit, offset_of};
use std::os::fd::{AsFd, BorrowedFd};
use std::rc::Rc;

use afterimage_syscalls::Call;
use libc::*;
use rustix::io::Errno;
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags};

use super::{CallError, Handled};
use crate::kernel::{Kernel, State};
use crate::memory::Buffer;
use crate::objects::{Passed, PassedFile};
use crate::vdso;

/// The kernel's `SCM_MAX_FD`.
const PASSED_MAX: usize = 253;
/// The kernel's `optmem_max`.
const CONTROL_BYTES_MAX: u64 = 128 << 10;
const HEADER_BYTES: usize = size_of::<cmsghdr>();
const CONTROL_OFFSET: u64 = offset_of!(msghdr, msg_control) as u64;

impl Kernel<'_> {
    pub(super) fn send_message(&mut self, call: Call) -> Handled {
        let [socket, at, ..] = call.args;
        let socket = self.object(socket);
        // The descriptors travel with the first byte.
        if let Some(socket) = socket.filter(|id| self.hardware.objects.mode(*id) == S_IFSOCK)
            && self.thread().progress.transferred == 0
        {
            let descriptors =
                self.descriptors_in(self.memory().get(at.wrapping_add(CONTROL_OFFSET))?)?;
            // Other sockets ignore them.
            if self.hardware.objects.is_unix(socket) {
                let passed = descriptors
                    .into_iter()
                    .map(|descriptor| self.capture(descriptor));
                self.thread().progress.passed = passed.collect::<Handled<_>>()?;
            }
        }
        let handled = self.use_objects(call);
        self.thread().progress.passed.clear();
        handled
    }

    /// The descriptors that these control messages name.
    fn descriptors_in(&mut self, [at, len]: Buffer) -> Handled<Vec<c_int>> {
        if len > CONTROL_BYTES_MAX {
            return Err(Errno::NOBUFS.into());
        }
        let mut control = vec![0; len as usize];
        self.memory().read(at, &mut control)?;
        let mut rest = &control[..];
        let mut descriptors = Vec::new();
        while let Some(header) = rest.get(..HEADER_BYTES) {
            let len: usize = bytemuck::pod_read_unaligned(&header[..8]);
            let body = rest.get(HEADER_BYTES..len).ok_or(Errno::INVAL)?;
            match bytemuck::pod_read_unaligned::<[c_int; 2]>(&header[8..]) {
                [SOL_SOCKET, SCM_RIGHTS] => {
                    let (numbers, _) = body.as_chunks();
                    descriptors.extend(numbers.iter().copied().map(c_int::from_ne_bytes));
                }
                // A reply names the address at which its request has arrived, and the route has that one.
                // The network clears the type of service.
                [SOL_IP, IP_PKTINFO | IP_TOS] => {}
                [level, kind] => {
                    let what = format!("control message {kind} of level {level}");
                    return self.refuse(&what, Errno::OPNOTSUPP);
                }
            }
            rest = rest.get(len.next_multiple_of(8)..).unwrap_or_default();
        }
        if descriptors.len() > PASSED_MAX {
            return Err(Errno::INVAL.into());
        }
        Ok(descriptors)
    }

    fn capture(&mut self, descriptor: c_int) -> Handled<Passed> {
        if let Some(object) = self.process().objects.get(&descriptor) {
            return Ok(Passed::Object(*object));
        }
        let real = match self.thread().process.copy_descriptor(descriptor) {
            Err(Errno::BADF) => return Err(Errno::BADF.into()),
            real => real.map_err(io::Error::from)?,
        };
        let on_disk = self.process().files.get(&descriptor).cloned();
        Ok(Passed::File(Rc::new(PassedFile { real, on_disk })))
    }

    pub(super) fn receive_message(&mut self, call: Call) -> Handled {
        let [_, at, flags, ..] = call.args;
        // The objects overwrite the length. They also report a bad address, in Linux's order.
        let control = self.memory().get(at.wrapping_add(CONTROL_OFFSET));
        let handled = self.use_objects(call);
        let mut passed = mem::take(&mut self.thread().progress.passed).into_iter();
        let delivered = match (&handled, control) {
            (Ok(State::Returns(_)), Ok(control)) if passed.len() > 0 => self.deliver(
                &mut passed,
                at,
                control,
                flags as c_int & MSG_CMSG_CLOEXEC != 0,
            ),
            _ => Ok(()),
        };
        self.hardware.objects.discard(passed);
        delivered.and(handled)
    }

    /// Gives the process the descriptors for which it has room, and completes the `msghdr` at `at`.
    fn deliver(
        &mut self,
        passed: &mut impl ExactSizeIterator<Item = Passed>,
        at: u64,
        [control_at, room]: Buffer,
        is_cloexec: bool,
    ) -> Handled<()> {
        let room = if control_at == 0 { 0 } else { room as usize };
        let sent = passed.len();
        // Further calls can be injected only at the end of a call.
        self.real(SYS_getpid, [0; 6])?;
        let mut descriptors = Vec::new();
        for descriptor in passed.take(room.saturating_sub(HEADER_BYTES) / size_of::<c_int>()) {
            match self.adopt(descriptor, is_cloexec) {
                Err(error) if error.raw_os_error() == Some(EMFILE) => break,
                number => descriptors.push(number.map_err(CallError::from)?),
            }
        }
        let memory = self.memory();
        if !descriptors.is_empty() {
            let len = HEADER_BYTES + size_of_val(&descriptors[..]);
            let header = [len as c_int, 0, SOL_SOCKET, SCM_RIGHTS];
            memory.write(
                control_at,
                bytemuck::cast_slice(&[&header, &descriptors[..]].concat()),
            )?;
            let len_at = at + offset_of!(msghdr, msg_controllen) as u64;
            memory.put(len_at, len.next_multiple_of(8).min(room))?;
        }
        if descriptors.len() < sent {
            let flags_at = at + offset_of!(msghdr, msg_flags) as u64;
            memory.put(flags_at, memory.get::<c_int>(flags_at)? | MSG_CTRUNC)?;
        }
        Ok(())
    }

    /// Gives a received descriptor its number in the current process.
    fn adopt(&mut self, passed: Passed, is_cloexec: bool) -> io::Result<c_int> {
        match passed {
            Passed::Object(object) => {
                let flags = O_NONBLOCK | if is_cloexec { O_CLOEXEC } else { 0 };
                let placeholder = self
                    .tracee()
                    .inject(SYS_eventfd2, [0, flags as u64, 0, 0, 0, 0]);
                let number =
                    placeholder.inspect_err(|_| self.hardware.objects.discard([passed]))? as c_int;
                self.process().objects.insert(number, object);
                Ok(number)
            }
            Passed::File(file) => {
                let number = self.hand_over(file.real.as_fd(), is_cloexec)?;
                let on_disk = file.on_disk.clone();
                self.process()
                    .files
                    .extend(on_disk.map(|file| (number, file)));
                Ok(number)
            }
        }
    }

    /// Passes a descriptor of the tracer to the current process, over a real pair of sockets.
    fn hand_over(&mut self, real: BorrowedFd, is_cloexec: bool) -> io::Result<c_int> {
        let tracee = self.tracee();
        let memory = tracee.memory();
        let mut auxv = self.process().auxv.iter();
        let [_, vdso_at] = *auxv
            .find(|[key, _]| *key == AT_SYSINFO_EHDR)
            .ok_or_else(|| io::Error::other("the program has no vDSO"))?;
        let at = vdso_at + vdso::SCRATCH_OFFSET;
        tracee.inject(
            SYS_socketpair,
            [AF_UNIX as u64, SOCK_DGRAM as u64, 0, at, 0, 0],
        )?;
        let [sender, receiver]: [c_int; 2] = memory.get(at)?;
        let socket = self.thread().process.copy_descriptor(sender)?;
        // This frees the lowest number, which is the one that Linux would give.
        tracee.inject(SYS_close, [sender as u64, 0, 0, 0, 0, 0])?;

        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        let rights = [real];
        assert!(control.push(SendAncillaryMessage::ScmRights(&rights)));
        rustix::net::sendmsg(
            socket,
            &[IoSlice::new(&[])],
            &mut control,
            SendFlags::DONTWAIT,
        )?;

        let control_at = at + size_of::<msghdr>() as u64;
        let control_len = (HEADER_BYTES + size_of::<c_int>()) as u64;
        memory.put(at, [0, 0, 0, 0, control_at, control_len, 0])?;
        let flags = MSG_DONTWAIT | if is_cloexec { MSG_CMSG_CLOEXEC } else { 0 };
        tracee.inject(SYS_recvmsg, [receiver as u64, at, flags as u64, 0, 0, 0])?;
        tracee.inject(SYS_close, [receiver as u64, 0, 0, 0, 0, 0])?;
        if memory.get::<c_int>(at + offset_of!(msghdr, msg_flags) as u64)? & MSG_CTRUNC != 0 {
            return Err(io::Error::other("the host does not let a descriptor pass"));
        }
        Ok(memory.get(control_at + HEADER_BYTES as u64)?)
    }
}
