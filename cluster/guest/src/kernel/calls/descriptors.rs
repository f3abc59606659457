//! Keeps the tables of descriptors in step with the real kernel, which hands out the numbers.

use afterimage_syscalls::Call;
use libc::*;
use rustix::io::Errno;

use super::{Handled, SUCCESS};
use crate::kernel::{Kernel, State, Wait};
use crate::memory::Memory;
use crate::objects::{Context, ObjectId, Reply};
use crate::tracee::Tracee;

fn is_open(tracee: Tracee, descriptor: c_int) -> bool {
    descriptor >= 0 && tracee.caller().descriptor(descriptor as u64).is_symlink()
}

fn placeholder_flags(is_cloexec: bool) -> u64 {
    (O_NONBLOCK | if is_cloexec { O_CLOEXEC } else { 0 }) as u64
}

impl Kernel<'_> {
    pub(super) fn close(&mut self, call: Call) -> Handled {
        self.forget_descriptor(call.args[0] as c_int);
        Ok(State::Continues)
    }

    pub(super) fn close_range(&mut self, call: Call) -> Handled {
        if call.args[2] as c_uint & CLOSE_RANGE_UNSHARE != 0 {
            return self.refuse("CLOSE_RANGE_UNSHARE", Errno::INVAL);
        }
        let result = self.real(call.number, call.args);
        self.forget_closed_descriptors();
        result.map(State::Returns)
    }

    /// `fcntl`.
    pub(super) fn control_descriptor(&mut self, call: Call) -> Handled {
        match call.args[1] as c_int {
            F_DUPFD | F_DUPFD_CLOEXEC => self.duplicate(call),
            F_GETFD | F_SETFD => Ok(State::Continues),
            // etcd tries this on its input, to learn whether the kernel has such locks.
            F_GETLK | F_OFD_GETLK => Ok(State::Continues),
            _ => self
                .object_call(call)
                .unwrap_or_else(|| self.control_file(call)),
        }
    }

    /// `ioctl`.
    pub(super) fn control_device(&mut self, call: Call) -> Handled {
        if [FIOCLEX, FIONCLEX].contains(&(call.args[1] as c_int as _)) {
            return Ok(State::Continues);
        }
        self.object_call(call)
            .unwrap_or_else(|| self.file_ioctl(call))
    }

    pub(super) fn read(&mut self, call: Call) -> Handled {
        if matches!(call.number, SYS_read | SYS_readv)
            && let Some(state) = self.read_signals(call)?
        {
            return Ok(state);
        }
        self.object_call(call)
            .unwrap_or_else(|| self.read_file(call))
    }

    pub(super) fn seek(&mut self, call: Call) -> Handled {
        self.object_call(call).unwrap_or(Ok(State::Continues))
    }

    /// For a call that concerns only sockets, pipes and the like.
    pub(super) fn use_objects(&mut self, call: Call) -> Handled {
        self.object_call(call)
            .expect("the table lists only calls that the objects know")
    }

    pub(super) fn duplicate(&mut self, call: Call) -> Handled {
        let (old, new) = (
            call.args[0] as c_int,
            self.real(call.number, call.args)? as c_int,
        );
        if new != old {
            self.forget_descriptor(new);
            let process = self.process();
            if let Some(file) = process.files.get(&old).cloned() {
                process.files.insert(new, file);
            } else if let Some(object) = process.objects.get(&old).copied() {
                process.objects.insert(new, object);
                self.hardware.objects.retain(object);
            }
        }
        Ok(State::Returns(new.into()))
    }

    fn forget_descriptor(&mut self, descriptor: c_int) {
        if let Some(object) = self.process().objects.remove(&descriptor) {
            self.hardware.objects.release(object, self.hardware.now_ns);
        } else {
            self.process().files.remove(&descriptor);
            self.system.wake_waiters(Wait::FileLock);
        }
    }

    pub(in crate::kernel) fn forget_closed_descriptors(&mut self) {
        let (tracee, process) = (self.tracee(), self.process());
        let known = process.objects.keys().chain(process.files.keys()).copied();
        for descriptor in Vec::from_iter(known.filter(|it| !is_open(tracee, *it))) {
            self.forget_descriptor(descriptor);
        }
        self.system.wake_waiters(Wait::FileLock);
    }

    pub(super) fn object(&mut self, descriptor: u64) -> Option<ObjectId> {
        self.process().objects.get(&(descriptor as c_int)).copied()
    }

    /// `None` if the call's descriptor is not a socket, a pipe or the like.
    pub(super) fn object_call(&mut self, call: Call) -> Option<Handled> {
        match self.socket_file(call) {
            Ok(file) => self.ask_objects(call, self.memory(), file),
            Err(error) => Some(Err(error)),
        }
    }

    pub(super) fn ask_objects(
        &mut self,
        call: Call,
        memory: Memory,
        socket_file: Option<Vec<u8>>,
    ) -> Option<Handled> {
        let thread = &mut self.system.threads[self.system.current];
        let tracee = thread.tracee;
        let process = &self.system.processes[&thread.process];
        let [user, group] = process.identity.effective();
        let mut context = Context {
            memory,
            socket_file,
            table: &process.objects,
            is_open: &|descriptor| is_open(tracee, descriptor),
            now_ns: self.hardware.now_ns,
            wall_offset_ns: self.hardware.wall_offset_ns,
            boot_ns: self.hardware.boot.at_ns,
            credentials: [process.id, user, group],
            progress: &mut thread.progress,
        };
        let reply = self.hardware.objects.call(call, &mut context)?;
        if let Ok(Reply::Done(1..)) = reply {
            self.note_transfer(call);
        }
        Some(match reply {
            Err(errno) => Err(errno.into()),
            Ok(Reply::Done(result)) => Ok(State::Returns(result)),
            Ok(Reply::Blocks {
                until_ns,
                restarts,
                mask_at,
            }) => {
                let seen = self.hardware.objects.changes();
                self.wait(
                    Wait::Objects {
                        seen,
                        restarts,
                        mask_at,
                    },
                    until_ns,
                )
            }
            Ok(Reply::Opens { object, is_cloexec }) => self.install(object, is_cloexec),
            Ok(Reply::OpensPair {
                objects,
                is_cloexec,
                at,
            }) => self.install_pair(objects, is_cloexec, at),
            Ok(Reply::BrokenPipe) => {
                tracee.signal_thread(SIGPIPE);
                Err(Errno::PIPE.into())
            }
            Ok(Reply::Refused(what, errno)) => self.refuse(&what, errno),
        })
    }

    /// Gives a reference to the object a descriptor, which the call returns.
    pub(super) fn install(&mut self, object: ObjectId, is_cloexec: bool) -> Handled {
        let made = self.real(SYS_eventfd2, [0, placeholder_flags(is_cloexec), 0, 0, 0, 0]);
        let descriptor = made.inspect_err(|_| self.release(&[object]))?;
        self.process().objects.insert(descriptor as c_int, object);
        Ok(State::Returns(descriptor))
    }

    fn install_pair(&mut self, objects: [ObjectId; 2], is_cloexec: bool, at: u64) -> Handled {
        let made = self.real(SYS_pipe2, [at, placeholder_flags(is_cloexec), 0, 0, 0, 0]);
        made.inspect_err(|_| self.release(&objects))?;
        let descriptors: [c_int; 2] = self.memory().get(at)?;
        self.process()
            .objects
            .extend(descriptors.into_iter().zip(objects));
        SUCCESS
    }

    fn release(&mut self, objects: &[ObjectId]) {
        for object in objects {
            self.hardware.objects.release(*object, self.hardware.now_ns);
        }
    }
}
