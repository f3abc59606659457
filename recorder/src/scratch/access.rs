//! Lets the user into a scratch directory as whom a command of root continues, as PostgreSQL must.
//! An access control list names that user, so all others stay out.

#![allow(clippy::disallowed_methods)] // The directories are real.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::sync::Mutex;

use afterimage_syscalls::Call;
use rustix::fs::{XattrFlags, getxattr, setxattr};
use rustix::io::Errno;

use crate::lock;

/// What an admitted user may do in a directory, as the bits of a mode.
#[derive(Clone, Copy)]
pub enum Right {
    Enter = 0o5,
    Write = 0o7,
}

// The attribute's format is in the kernel's `posix_acl_xattr.h`: a version, and entries that are
// sorted by tag and ID. An entry has a tag and rights of 16 bits each, and an ID of 32.
const ACL: &str = "system.posix_acl_access";
const VERSION: [u8; 4] = 2_u32.to_le_bytes();
const OWNER: u16 = 0x01;
const USER: u16 = 0x02;
const GROUP: u16 = 0x04;
const MASK: u16 = 0x10;
const OTHERS: u16 = 0x20;
/// The ID of an entry without one, and the argument of `setresuid` that changes nothing.
const NO_ID: u32 = u32::MAX;

/// Parallel jobs share a directory.
static CHANGING: Mutex<()> = Mutex::new(());

pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Admits the users that this call switches to. Call this before the call runs.
pub fn follow_switch(call: Call, dir: &Path, right: Right) {
    let count = match call.number {
        libc::SYS_setuid | libc::SYS_setfsuid => 1,
        libc::SYS_setreuid => 2,
        libc::SYS_setresuid => 3,
        _ => return,
    };
    for user in call.args[..count].iter().map(|user| *user as u32) {
        // The command then fails with the path and "Permission denied".
        if let Err(error) = admit(dir, user, right) {
            tracing::warn!(%error, user, ?dir, "a user can't be admitted");
        }
    }
}

pub fn admit(dir: &Path, user: u32, right: Right) -> io::Result<()> {
    let _alone = lock(&CHANGING);
    let is_open = |mode: u32| mode & 0o001 != 0;
    if !is_root() || user == 0 || user == NO_ID || is_open(fs::metadata(dir)?.mode()) {
        return Ok(());
    }
    let mut old = [0; 4096];
    let len = match getxattr(dir, ACL, &mut old) {
        Ok(len) => len,
        Err(Errno::NODATA) => VERSION.len(),
        Err(Errno::NOTSUP) => return admit_all(dir, right),
        Err(error) => return Err(error.into()),
    };
    let (entries, _) = old[VERSION.len()..len].as_chunks::<8>();
    let named = entries
        .iter()
        .filter(|entry| entry[..2] == USER.to_le_bytes());
    let users = named.map(|[.., a, b, c, d]| u32::from_le_bytes([*a, *b, *c, *d]));
    let users = BTreeSet::from_iter(users.chain([user]));
    let entries = std::iter::once((OWNER, 0o7, NO_ID))
        .chain(users.into_iter().map(|user| (USER, right as u16, user)))
        .chain([
            (GROUP, 0, NO_ID),
            (MASK, right as u16, NO_ID),
            (OTHERS, 0, NO_ID),
        ]);
    let mut acl = VERSION.to_vec();
    for (tag, rights, id) in entries {
        acl.extend(tag.to_le_bytes().into_iter().chain(rights.to_le_bytes()));
        acl.extend(id.to_le_bytes());
    }
    Ok(setxattr(dir, ACL, &acl, XattrFlags::empty())?)
}

/// For commands whose switch of the user nothing sees, and a filesystem without such lists.
pub fn admit_all(dir: &Path, right: Right) -> io::Result<()> {
    if !is_root() {
        return Ok(());
    }
    let mode = match right {
        Right::Enter => fs::metadata(dir)?.mode() | 0o011,
        Right::Write => 0o1777,
    };
    fs::set_permissions(dir, Permissions::from_mode(mode))
}
