//! The calls that get and set the user and the group, in a container.

use std::path::Path;

use afterimage_syscalls::Call;
use libc::*;
use rustix::io::Errno;

use super::{Handled, SUCCESS, require};
use crate::identity::{IdKind, UNCHANGED};
use crate::kernel::{Kernel, State};

fn kind_of(number: c_long) -> IdKind {
    match number {
        SYS_getuid | SYS_geteuid | SYS_getresuid | SYS_setuid | SYS_setreuid | SYS_setresuid => {
            IdKind::User
        }
        _ => IdKind::Group,
    }
}

impl Kernel<'_> {
    pub(super) fn get_ids(&mut self, Call { number, args }: Call) -> Handled {
        let ids @ [real, effective, _] = self.process().identity.ids(kind_of(number));
        match number {
            SYS_getuid | SYS_getgid => Ok(State::Returns(real.into())),
            SYS_geteuid | SYS_getegid => Ok(State::Returns(effective.into())),
            _ => {
                for (at, id) in args.into_iter().zip(ids) {
                    self.memory().put(at, id)?;
                }
                SUCCESS
            }
        }
    }

    pub(super) fn set_ids(&mut self, Call { number, args }: Call) -> Handled {
        let [first, second, third, ..] = args.map(|argument| argument as u32);
        let (kind, identity) = (kind_of(number), &mut self.process().identity);
        let [real, effective, _] = identity.ids(kind);
        let new = match number {
            SYS_setgroups => {
                return Ok(require(identity.may_choose(kind), Errno::PERM)?).and(SUCCESS);
            }
            SYS_setuid | SYS_setgid if first == UNCHANGED => return Err(Errno::INVAL.into()),
            SYS_setuid | SYS_setgid if identity.may_choose(kind) => [first; 3],
            SYS_setuid | SYS_setgid => [UNCHANGED, first, UNCHANGED],
            SYS_setreuid | SYS_setregid
                if first == UNCHANGED && [UNCHANGED, real].contains(&second) =>
            {
                [first, second, UNCHANGED]
            }
            SYS_setreuid | SYS_setregid if second == UNCHANGED => [first, second, effective],
            SYS_setreuid | SYS_setregid => [first, second, second],
            _ => [first, second, third],
        };
        identity.set(kind, new)?;
        SUCCESS
    }

    /// Entrypoints change their user with `chroot --userspec USER /`.
    pub(super) fn change_root(&mut self, call: Call) -> Handled {
        if self.memory().path(call.args[0])? != Path::new("/") {
            return self.refuse("chroot to another directory than /", Errno::PERM);
        }
        require(
            self.process().identity.may_choose(IdKind::User),
            Errno::PERM,
        )?;
        SUCCESS
    }
}
