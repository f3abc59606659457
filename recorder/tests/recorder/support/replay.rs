//! Test helper: replays a recording with real system calls in an ordinary directory. If the
//! recording is complete, the result equals the files that the program left.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, PermissionsExt, symlink};
use std::path::Path;

use afterimage_recorder::recording::{Allocate, Event, FileId, Op};
use rustix::fs::{
    AtFlags, CWD, FallocateFlags, FileType, Mode, OFlags, RenameFlags, fallocate, linkat, mknodat,
    openat, renameat_with,
};

/// Applies `events` to the empty `dir`. They refer to written bytes by ranges of `data`.
pub fn replay(events: &[Event], data: &[u8], dir: &Path) {
    let mut files = BTreeMap::new();
    for event in events {
        apply(&event.op, data, dir, &mut files);
    }
}

fn apply(op: &Op, data: &[u8], dir: &Path, files: &mut BTreeMap<FileId, File>) {
    match op {
        Op::Create { path, file, mode } => {
            let new = create(&dir.join(path));
            set_mode(&dir.join(path), *mode);
            assert!(files.insert(*file, new).is_none(), "a number is used again");
        }
        Op::CreateUnnamed { file, mode } => {
            let flags = OFlags::TMPFILE | OFlags::RDWR;
            let new = File::from(openat(CWD, dir, flags, Mode::empty()).unwrap());
            new.set_permissions(Permissions::from_mode(*mode)).unwrap();
            assert!(files.insert(*file, new).is_none(), "a number is used again");
        }
        Op::CreateDir { path, mode } => {
            fs::create_dir(dir.join(path)).unwrap();
            set_mode(&dir.join(path), *mode);
        }
        Op::Symlink { path, target } => symlink(target, dir.join(path)).unwrap(),
        Op::Fifo { path, mode } => make_special_file(&dir.join(path), FileType::Fifo, *mode),
        Op::Socket { path, mode } => make_special_file(&dir.join(path), FileType::Socket, *mode),
        Op::Link { file, path } => link(&files[file], &dir.join(path)),
        Op::Rename { from, to } => fs::rename(dir.join(from), dir.join(to)).unwrap(),
        Op::Exchange { a, b } => {
            renameat_with(CWD, dir.join(a), CWD, dir.join(b), RenameFlags::EXCHANGE).unwrap();
        }
        Op::Unlink { path } => fs::remove_file(dir.join(path)).unwrap(),
        Op::RemoveDir { path } => fs::remove_dir(dir.join(path)).unwrap(),
        Op::Write {
            file,
            offset,
            data: range,
            ..
        } => {
            files[file]
                .write_all_at(&data[range.clone()], *offset)
                .unwrap();
        }
        Op::SetLen { file, len } => files[file].set_len(*len).unwrap(),
        Op::Allocate {
            file,
            offset,
            len,
            how,
        } => {
            fallocate(&files[file], flags(*how), *offset, *len).unwrap();
        }
        Op::Mode { path, mode } => set_mode(&dir.join(path), *mode),
        Op::Sync { file, .. } | Op::SyncFailed { file } | Op::SyncRange { file, .. } => {
            assert!(files.contains_key(file));
        }
        Op::SyncDir { path } => assert!(dir.join(path).is_dir()),
        Op::SyncAll | Op::Print { .. } => (),
    }
}

fn create(path: &Path) -> File {
    File::options()
        .read(true)
        .write(true)
        .create_new(true)
        .open(path)
        .unwrap()
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

fn make_special_file(path: &Path, kind: FileType, mode: u32) {
    mknodat(CWD, path, kind, Mode::from_raw_mode(mode), 0).unwrap();
    set_mode(path, mode);
}

fn link(file: &File, path: &Path) {
    let own = format!("/proc/self/fd/{}", file.as_raw_fd());
    linkat(CWD, own, CWD, path, AtFlags::SYMLINK_FOLLOW).unwrap();
}

fn flags(how: Allocate) -> FallocateFlags {
    match how {
        Allocate::Extend => FallocateFlags::empty(),
        Allocate::KeepLen => FallocateFlags::KEEP_SIZE,
        Allocate::PunchHole => FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
        Allocate::ZeroRange { keep_len: false } => FallocateFlags::ZERO_RANGE,
        Allocate::ZeroRange { keep_len: true } => {
            FallocateFlags::ZERO_RANGE | FallocateFlags::KEEP_SIZE
        }
        Allocate::Collapse => FallocateFlags::COLLAPSE_RANGE,
        Allocate::Insert => FallocateFlags::INSERT_RANGE,
    }
}
