//! Decodes a system call that is about to run: what will it do to the mirrored directory?
//!
//! What FUSE refuses is refused here too, so that a program behaves the same with both back ends.
//! The `u64` arguments are raw registers: a `file` or `dir` is a descriptor, a `name` the address of
//! a path. A `None` means that the call is going to fail, or is about other files.

use std::ffi::{OsStr, OsString};
use std::fs::{self, Metadata};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use afterimage_syscalls::changes::read_real_link;
use afterimage_syscalls::filter::{SYS_FCHMODAT2, SYS_SETXATTRAT};
use afterimage_syscalls::{Call, Caller, HERE, NO_FOLLOW, in_modern_form};
use fuser::RenameFlags;
use libc::c_int;

use super::mirror::{Mirror, Output, identity};
use super::transfers::Write;
use crate::capture::notes::Note;
use crate::capture::tree::New;
use crate::mount::codes::IS_OUTPUT;

pub enum Action {
    /// The call does not run, and has this result. An error is its negated number.
    Answer(i64),
    Run(Operation),
}

/// A file of the directory, and a path under which the tracer finds it.
pub struct Found {
    pub node: u64,
    pub path: PathBuf,
}

/// A name in a directory of the tree. The file need not exist.
pub struct Name {
    pub dir: u64,
    pub name: OsString,
    pub path: PathBuf,
}

pub enum Operation {
    /// It changes nothing, provided that no other operation runs meanwhile.
    Nothing,
    Create(Name, New),
    CreateUnnamed {
        dir: u64,
    },
    Link(u64, Name),
    Rename(Name, Name, RenameFlags),
    Unlink(Name),
    RemoveDir(Name),
    Write(Write),
    Read {
        node: u64,
        offset: u64,
        len: u64,
    },
    SetLen(Found, u64),
    Allocate {
        file: Found,
        offset: u64,
        len: u64,
        mode: u32,
    },
    /// `times`: whether they are chosen by the program, if it sets them.
    Attributes {
        file: Found,
        follows: bool,
        times: Option<bool>,
    },
    Sync {
        node: u64,
        data_only: bool,
    },
    SyncRange {
        node: u64,
        offset: u64,
        len: u64,
    },
    /// `msync`: the bytes of each mapped file.
    SyncMaps(Vec<(u64, Range<u64>)>),
    SyncAll(Option<u64>),
    Map {
        file: Found,
        is_writable: bool,
    },
}

pub struct Decoder<'a> {
    pub caller: &'a Caller,
    pub mirror: &'a mut Mirror,
}

/// Where a path leads.
enum Place {
    Inside(Name),
    /// Next to the recorded directory.
    Around,
    Outside,
}

pub fn refuse(errno: c_int) -> Option<Action> {
    Some(Action::Answer(-i64::from(errno)))
}

impl Decoder<'_> {
    pub fn decode(&mut self, call: Call) -> Option<Action> {
        let outside = self.mirror.outside.as_ref();
        if let Some(result) = outside.and_then(|it| it.answer(self.caller, call, &read_real_link)) {
            return Some(Action::Answer(result));
        }
        let Call { number, args } = in_modern_form(call);
        let operation = match (number, args) {
            (libc::SYS_ftruncate, [file, len, ..]) => Operation::SetLen(self.file(file)?, len),
            (libc::SYS_truncate, [name, len, ..]) => {
                Operation::SetLen(self.at(HERE, name, 0)?, len)
            }
            (libc::SYS_fallocate, [_, _, _, 0, ..]) => return None,
            (libc::SYS_fallocate, [file, mode, offset, len, ..]) => {
                let (file, mode) = (self.file(file)?, mode as u32);
                Operation::Allocate {
                    file,
                    offset,
                    len,
                    mode,
                }
            }
            (libc::SYS_fsync | libc::SYS_fdatasync, [file, ..]) => {
                let (node, data_only) = (self.synced(file)?, number == libc::SYS_fdatasync);
                Operation::Sync { node, data_only }
            }
            (libc::SYS_sync_file_range, [file, offset, len, ..]) => {
                let node = self.file(file)?.node;
                self.mirror.tree.file_id(node).ok()?;
                Operation::SyncRange { node, offset, len }
            }
            (libc::SYS_syncfs, [file, ..]) if self.is_around(file) => Operation::SyncAll(None),
            (libc::SYS_syncfs, [file, ..]) => Operation::SyncAll(Some(self.synced(file)?)),
            (libc::SYS_sync, _) => Operation::SyncAll(None),
            (
                libc::SYS_mmap | libc::SYS_msync | libc::SYS_mprotect | libc::SYS_pkey_mprotect,
                _,
            ) => self.memory(number, args)?,
            (libc::SYS_openat, [dir, name, flags, ..]) => return self.open(dir, name, flags),
            (libc::SYS_openat2, [dir, name, how, ..]) => {
                return self.open(dir, name, self.caller.word(how)?);
            }
            (libc::SYS_ioctl, [file, request, ..]) => return self.ioctl(file, request as u32),
            // Their requests would bypass the tracer. Programs fall back to ordinary calls.
            (libc::SYS_io_uring_setup, _) => return self.noted(Note::IoUring, libc::ENOSYS),
            (libc::SYS_io_setup, _) => return self.noted(Note::Libaio, libc::ENOSYS),
            _ => {
                let action = self.transfer(number, args);
                let action = action.or_else(|| self.names(number, args));
                return action.or_else(|| self.attributes(number, args));
            }
        };
        Some(Action::Run(operation))
    }

    fn noted(&mut self, note: impl ToString, errno: c_int) -> Option<Action> {
        self.mirror.tree.log.note(note);
        refuse(errno)
    }

    fn found(&mut self, path: PathBuf, metadata: &Metadata) -> Option<Found> {
        let node = self.mirror.node(&path, metadata)?;
        Some(Found { node, path })
    }

    fn file(&mut self, file: u64) -> Option<Found> {
        self.found(self.caller.descriptor(file), &self.caller.metadata(file)?)
    }

    /// The file of a call like `fchownat`. A null `name` stands for `dir` itself.
    fn at(&mut self, dir: u64, name: u64, flags: u64) -> Option<Found> {
        if name == 0 || self.caller.string(name)?.as_os_str().is_empty() {
            return self.file(dir);
        }
        let path = self.caller.path(dir, name)?;
        if flags & NO_FOLLOW != 0 && path.is_symlink() {
            let node = self.mirror.known(&path.symlink_metadata().ok()?)?;
            return Some(Found { node, path });
        }
        let metadata = path.metadata().ok()?;
        self.found(path, &metadata)
    }

    fn is_around(&self, file: u64) -> bool {
        let metadata = self.caller.metadata(file);
        metadata.is_some_and(|of| self.mirror.around == Some(identity(&of)))
    }

    /// The node of a descriptor that can be synced.
    fn synced(&mut self, file: u64) -> Option<u64> {
        let node = self.file(file)?.node;
        let tree = &self.mirror.tree;
        let has_data = tree.file_id(node).is_ok() || tree.dir(node).is_ok();
        (has_data && self.caller.opened(file)?.flags & libc::O_PATH == 0).then_some(node)
    }

    fn place(&mut self, path: PathBuf) -> Option<Place> {
        let (parent, name) = (path.parent()?, path.file_name()?.to_owned());
        let metadata = parent.metadata().ok().filter(Metadata::is_dir)?;
        let Some(dir) = self.mirror.node(parent, &metadata) else {
            let is_around = self.mirror.around == Some(identity(&metadata));
            return Some(if is_around {
                Place::Around
            } else {
                Place::Outside
            });
        };
        if self.mirror.is_users {
            // A file that can't be adopted is one that a recording can't have.
            let node = self.mirror.tree.lookup(dir, &name).ok();
            let node = node.or_else(|| self.mirror.adopt(dir, &name, &path).ok());
            // The tree must know whether a directory is empty.
            if let Some(node) = node
                && self.mirror.tree.dir(node).is_ok_and(|dir| dir.is_empty())
                && let Some(Ok(first)) = fs::read_dir(&path).ok().and_then(|mut all| all.next())
            {
                let _ = self.mirror.adopt(node, &first.file_name(), &first.path());
            }
        }
        Some(Place::Inside(Name { dir, name, path }))
    }

    fn place_at(&mut self, dir: u64, name: u64) -> Option<Place> {
        self.place(self.caller.path(dir, name)?)
    }

    /// For a call that adds or removes a name.
    fn change(
        &mut self,
        place: Place,
        operation: impl FnOnce(Name) -> Operation,
    ) -> Option<Action> {
        match place {
            Place::Outside => None,
            Place::Inside(name) if name.name.to_str().is_none() => {
                let operation = operation(name);
                let removes = matches!(operation, Operation::Unlink(_) | Operation::RemoveDir(_));
                (!removes).then(|| self.noted(Note::NameNotUtf8, libc::EILSEQ))?
            }
            Place::Inside(name) => Some(Action::Run(operation(name))),
            Place::Around => self.noted(Note::Outside, libc::EACCES),
        }
    }

    fn create(&mut self, path: PathBuf, new: New) -> Option<Action> {
        let place = self.place(path.clone())?;
        // `mkdir -p` tries each directory of a path.
        if matches!(place, Place::Around) && path.exists() {
            return None;
        }
        self.change(place, |name| Operation::Create(name, new))
    }

    fn open(&mut self, dir: u64, name: u64, flags: u64) -> Option<Action> {
        let has = |flag: c_int| flags as c_int & flag == flag;
        let mut path = self.caller.path(dir, name).filter(|_| !has(libc::O_PATH))?;
        let metadata = path.metadata();
        if has(libc::O_TMPFILE) {
            let dir = self.found(path, &metadata.ok()?)?.node;
            return Some(Action::Run(Operation::CreateUnnamed { dir }));
        }
        let is_exclusive = has(libc::O_CREAT | libc::O_EXCL);
        if let Ok(metadata) = metadata {
            // Opening a FIFO waits for another process.
            let file = self.found(path, &metadata);
            let file = file.filter(|_| !metadata.file_type().is_fifo())?;
            let truncates = has(libc::O_TRUNC) && !is_exclusive && metadata.is_file();
            return Some(Action::Run(if truncates {
                Operation::SetLen(file, 0)
            } else {
                Operation::Nothing
            }));
        }
        // The file is created where a dangling link points to.
        for _ in 0..if is_exclusive || has(libc::O_NOFOLLOW) {
            0
        } else {
            40
        } {
            let Ok(target) = fs::read_link(&path) else {
                break;
            };
            path = self.caller.resolve(path.parent()?.to_owned(), &target);
        }
        if has(libc::O_CREAT) {
            return self.create(path, New::File);
        }
        let is_inside = matches!(self.place(path)?, Place::Inside(_));
        is_inside.then_some(Action::Run(Operation::Nothing))
    }

    fn names(&mut self, number: i64, args: [u64; 6]) -> Option<Action> {
        let caller = self.caller;
        match (number, args) {
            (libc::SYS_mkdirat, [dir, name, ..]) => self.create(caller.path(dir, name)?, New::Dir),
            (libc::SYS_symlinkat, [target, dir, name, ..]) => {
                let place = self.place_at(dir, name)?;
                match (caller.string(target)?.into_os_string().into_string(), place) {
                    (Ok(to), place) => {
                        self.change(place, |name| Operation::Create(name, New::Symlink(to)))
                    }
                    (Err(_), Place::Outside) => None,
                    (Err(_), _) => self.noted(Note::TargetNotUtf8, libc::EILSEQ),
                }
            }
            (libc::SYS_mknodat, [dir, name, mode, ..]) => {
                let new = match mode as libc::mode_t & libc::S_IFMT {
                    0 | libc::S_IFREG => New::File,
                    libc::S_IFIFO => New::Fifo,
                    libc::S_IFSOCK => New::Socket,
                    _ if matches!(self.place_at(dir, name)?, Place::Outside) => return None,
                    _ => return self.noted(Note::Device, libc::EPERM),
                };
                self.create(caller.path(dir, name)?, new)
            }
            (libc::SYS_bind, [_, address, len, ..]) => self.bind(address, len),
            (libc::SYS_unlinkat, [dir, name, flags, ..]) => {
                let place = self.place_at(dir, name)?;
                let is_dir = flags as c_int & libc::AT_REMOVEDIR != 0;
                self.change(
                    place,
                    if is_dir {
                        Operation::RemoveDir
                    } else {
                        Operation::Unlink
                    },
                )
            }
            (libc::SYS_renameat2, [from_dir, from, to_dir, to, flags, _]) => {
                let flags = RenameFlags::from_bits_retain(flags as u32);
                match (self.place_at(from_dir, from)?, self.place_at(to_dir, to)?) {
                    (Place::Outside, Place::Outside) => None,
                    _ if flags.contains(RenameFlags::RENAME_WHITEOUT) => {
                        self.noted(Note::Whiteout, libc::EINVAL)
                    }
                    (Place::Inside(from), to @ Place::Inside(_)) => {
                        self.change(to, |to| Operation::Rename(from, to, flags))
                    }
                    // With FUSE, the directory is a filesystem of its own.
                    _ => refuse(libc::EXDEV),
                }
            }
            (libc::SYS_linkat, [from_dir, from, to_dir, to, flags, _]) => {
                let follows = flags as c_int & libc::AT_SYMLINK_FOLLOW != 0;
                let source = self.at(from_dir, from, if follows { 0 } else { NO_FOLLOW });
                match (source, self.place_at(to_dir, to)?) {
                    (None, Place::Outside) => None,
                    // The kernel has the exact error.
                    (None, _) if !is_there(&caller.path(from_dir, from)?, follows) => {
                        Some(Action::Run(Operation::Nothing))
                    }
                    (_, Place::Inside(to)) if to.path.symlink_metadata().is_ok() => {
                        refuse(libc::EEXIST)
                    }
                    (Some(from), to @ Place::Inside(_)) => {
                        match self.mirror.tree.file_id(from.node) {
                            Ok(_) => self.change(to, |to| Operation::Link(from.node, to)),
                            Err(_) => self.noted(Note::LinkToSpecial, libc::EPERM),
                        }
                    }
                    _ => refuse(libc::EXDEV),
                }
            }
            _ => None,
        }
    }

    /// Binding a Unix socket creates a file. `address`: two bytes of family, then the path.
    fn bind(&mut self, address: u64, len: u64) -> Option<Action> {
        let mut bytes = vec![0; (len as u32 as usize).min(size_of::<libc::sockaddr_un>())];
        self.caller.read(address, &mut bytes)?;
        let (kind, path) = bytes.split_first_chunk()?;
        let path = path.split(|byte| *byte == 0).next()?;
        if u16::from_ne_bytes(*kind) != libc::AF_UNIX as u16 || path.is_empty() {
            return None;
        }
        let path = Path::new(OsStr::from_bytes(path));
        self.create(
            self.caller.resolve(self.caller.descriptor(HERE), path),
            New::Socket,
        )
    }

    fn attributes(&mut self, number: i64, args: [u64; 6]) -> Option<Action> {
        let (dir, name, flags, times) = match (number, args) {
            (libc::SYS_fchmod | libc::SYS_fchown, [file, ..]) => (file, 0, 0, None),
            (libc::SYS_fchmodat, [dir, name, ..]) => (dir, name, 0, None),
            (SYS_FCHMODAT2, [dir, name, _, flags, ..])
            | (libc::SYS_fchownat, [dir, name, _, _, flags, _]) => (dir, name, flags, None),
            (libc::SYS_utimensat, [dir, name, 0, flags, ..]) => (dir, name, flags, Some(false)),
            (libc::SYS_utimensat, [dir, name, times, flags, ..]) => {
                let times = self.caller.words(times, 4)?;
                let is_chosen =
                    |nanos: u64| ![libc::UTIME_NOW, libc::UTIME_OMIT].contains(&(nanos as i64));
                (
                    dir,
                    name,
                    flags,
                    Some(is_chosen(times[1]) || is_chosen(times[3])),
                )
            }
            #[cfg(target_arch = "x86_64")]
            (libc::SYS_futimesat, [dir, name, times, ..]) => (dir, name, 0, Some(times != 0)),
            (libc::SYS_fsetxattr, [file, key, ..]) => return self.set_extended((file, 0, 0), key),
            (SYS_SETXATTRAT, [dir, name, flags, key, ..]) => {
                return self.set_extended((dir, name, flags), key);
            }
            _ => return None,
        };
        let file = self.at(dir, name, flags)?;
        let follows = self.mirror.tree.read_link(file.node).is_err();
        Some(Action::Run(Operation::Attributes {
            file,
            follows,
            times,
        }))
    }

    fn set_extended(&mut self, (dir, name, flags): (u64, u64, u64), key: u64) -> Option<Action> {
        self.at(dir, name, flags)?;
        let note = format!(
            "{} {}",
            Note::ExtendedAttribute,
            self.caller.string(key)?.display()
        );
        self.noted(note, libc::EOPNOTSUPP)
    }

    fn memory(&mut self, number: i64, args: [u64; 6]) -> Option<Operation> {
        if let (libc::SYS_mmap, [_, _, protection, flags, file, _]) = (number, args) {
            let is_of_file = flags as c_int & libc::MAP_ANONYMOUS == 0;
            let found = is_of_file.then(|| self.file(file))??;
            let is_writable = protection as c_int & libc::PROT_WRITE != 0;
            let may_store = self.caller.opened(file)?.flags & libc::O_ACCMODE == libc::O_RDWR;
            return may_store.then_some(Operation::Map {
                file: found,
                is_writable,
            });
        }
        let [address, len, flags, ..] = args;
        let is_sync = number == libc::SYS_msync;
        let mut mapped = self
            .mirror
            .pins
            .values()
            .filter(|pin| pin.mapped_as.is_some());
        if is_sync && flags as c_int & libc::MS_SYNC == 0
            || !mapped.any(|pin| is_sync || !pin.is_writable)
        {
            return None;
        }
        let mut synced = Vec::new();
        for map in self.caller.shared_maps(address, len)? {
            let Some(node) = self.mirror.mapped(&map.file) else {
                continue;
            };
            synced.push((node, map.bytes()));
            self.mirror.pins.get_mut(&node)?.is_writable |= !is_sync;
        }
        (is_sync && !synced.is_empty()).then_some(Operation::SyncMaps(synced))
    }

    fn ioctl(&mut self, file: u64, request: u32) -> Option<Action> {
        // Two requests that clone a file's blocks, and two that read a terminal's settings.
        const FICLONE: u32 = 0x4004_9409;
        const FICLONERANGE: u32 = 0x4020_940d;
        const TCGETS: u32 = 0x5401;
        const TCGETS2: u32 = 0x802c_542a;
        match (request, &self.mirror.output) {
            (FICLONE | FICLONERANGE, _) => self.file(file).and(refuse(libc::EOPNOTSUPP)),
            // The program asks whether its output is a terminal. If the answer were yes, many
            // programs would print in colours.
            (TCGETS | TCGETS2, &Output::Terminal(device)) => refuse(libc::ENOTTY).filter(|_| {
                self.caller
                    .metadata(file)
                    .is_some_and(|of| of.rdev() == device)
            }),
            // The preloaded library asks whether to make the output line-buffered.
            (IS_OUTPUT, _) => self
                .is_output(&self.caller.metadata(file)?)
                .then_some(Action::Answer(0)),
            _ => None,
        }
    }

    pub fn is_output(&self, metadata: &Metadata) -> bool {
        matches!(self.mirror.output, Output::Recorded { identity: of, .. } if of == identity(metadata))
    }
}

fn is_there(path: &Path, follows: bool) -> bool {
    path.exists() || !follows && path.is_symlink()
}
