//! Tests how each kind of file operation is recorded. `recorded` runs a closure in an empty
//! recorded directory, and returns text: a line for each event, then the recorder's notes,
//! such as `1 x refused: ...`. `..` marks a later piece of one call. `changes` gives the raw data.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt, chown, symlink};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use crate::machine::{fuse, recorder};
use crate::recorder::support::process::in_child_process;
use crate::recorder::support::{self, changes, recorded};
use afterimage_prerequisites::require;
use afterimage_recorder::recording::{Existing, FileId, Node, Owner};
use afterimage_recorder::{Backend, FuseMount};
use insta::assert_snapshot;
use rustix::fs::{
    AtFlags, CWD, FallocateFlags, FileType, Mode, OFlags, RenameFlags, fallocate, linkat, mkdirat,
    mknodat, openat, renameat_with,
};

fn open(path: &Path) -> File {
    OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)
        .unwrap()
}

#[test]
fn files_are_created_written_cut_and_synced() {
    require!(recorder());
    let text = recorded(|dir| {
        let mut file = open(&dir.join("a"));
        file.write_all(b"hello ").unwrap();
        file.write_all(b"world").unwrap();
        file.write_all_at(b"J", 0).unwrap();
        file.sync_data().unwrap();
        file.set_len(5).unwrap();
        file.set_len(5).unwrap();
        file.sync_all().unwrap();
        File::open(dir).unwrap().sync_all().unwrap();
        assert_eq!(fs::read(dir.join("a")).unwrap(), b"Jello");
        fs::write(dir.join("a"), "new").unwrap();
    });
    assert_snapshot!(text, @r#"
    create file=0 mode=644 path=a
    write "hello " file=0 offset=0
    write "world" file=0 offset=6
    write "J" file=0 offset=0
    sync data_only=true file=0
    set-len file=0 len=5
    sync data_only=false file=0
    sync-dir path=
    set-len file=0 len=0
    write "new" file=0 offset=0
    "#);
}

#[test]
fn names_come_change_and_go() {
    require!(recorder());
    let text = recorded(|dir| {
        fs::create_dir_all(dir.join("d/e")).unwrap();
        fs::write(dir.join("a"), "1").unwrap();
        fs::hard_link(dir.join("a"), dir.join("d/b")).unwrap();
        symlink("d/b", dir.join("s")).unwrap();
        assert_eq!(fs::read_to_string(dir.join("s")).unwrap(), "1");
        fs::rename(dir.join("d"), dir.join("f")).unwrap();
        fs::write(dir.join("f/e/c"), "2").unwrap();
        fs::rename(dir.join("f/e/c"), dir.join("a")).unwrap();
        assert_eq!(fs::read_to_string(dir.join("f/b")).unwrap(), "1");
        fs::remove_file(dir.join("f/b")).unwrap();
        fs::remove_dir(dir.join("f/e")).unwrap();
        File::open(dir.join("f")).unwrap().sync_all().unwrap();
    });
    assert_snapshot!(text, @r#"
    create-dir mode=755 path=d
    create-dir mode=755 path=d/e
    create file=0 mode=644 path=a
    write "1" file=0 offset=0
    link file=0 path=d/b
    symlink path=s target=d/b
    rename from=d to=f
    create file=1 mode=644 path=f/e/c
    write "2" file=1 offset=0
    rename from=f/e/c to=a
    unlink path=f/b
    remove-dir path=f/e
    sync-dir path=f
    "#);
}

#[test]
fn renames_exchange_or_refuse_to_replace() {
    require!(recorder());
    let text = recorded(|dir| {
        let (a, b) = (dir.join("a"), dir.join("b"));
        fs::write(&a, "a").unwrap();
        fs::create_dir(&b).unwrap();
        let rename = |flags| renameat_with(CWD, &a, CWD, &b, flags);
        assert_eq!(
            rename(RenameFlags::NOREPLACE),
            Err(rustix::io::Errno::EXIST)
        );
        rename(RenameFlags::EXCHANGE).unwrap();
        assert_eq!(fs::read(&b).unwrap(), b"a");
        assert!(a.is_dir());
        fs::remove_dir(&a).unwrap();
        renameat_with(CWD, &b, CWD, &a, RenameFlags::NOREPLACE).unwrap();
    });
    assert_snapshot!(text, @r#"
    create file=0 mode=644 path=a
    write "a" file=0 offset=0
    create-dir mode=755 path=b
    exchange a=a b=b
    remove-dir path=a
    rename from=b to=a
    "#);
}

#[test]
fn a_file_without_a_name_gets_one() {
    require!(recorder());
    let text = recorded(|dir| {
        let flags = OFlags::TMPFILE | OFlags::WRONLY;
        let file = File::from(openat(CWD, dir, flags, Mode::from_raw_mode(0o600)).unwrap());
        (&file).write_all(b"all of it").unwrap();
        file.set_permissions(fs::Permissions::from_mode(0o644))
            .unwrap();
        file.sync_all().unwrap();
        let number = std::os::fd::AsRawFd::as_raw_fd(&file);
        let own = format!("/proc/self/fd/{number}");
        linkat(CWD, own, CWD, dir.join("a"), AtFlags::SYMLINK_FOLLOW).unwrap();
        assert_eq!(fs::read(dir.join("a")).unwrap(), b"all of it");
    });
    assert_snapshot!(text, @r#"
    create-unnamed file=0 mode=600
    write "all of it" file=0 offset=0
    sync data_only=false file=0
    link file=0 path=a
    mode mode=644 path=a
    "#);
}

#[test]
fn space_is_reserved_punched_and_zeroed() {
    require!(recorder());
    let text = recorded(|dir| {
        let file = open(&dir.join("a"));
        let allocate = |mode, offset, len| fallocate(&file, mode, offset, len).unwrap();
        allocate(FallocateFlags::empty(), 0, 8192);
        file.write_all_at(&[7; 8192], 0).unwrap();
        allocate(FallocateFlags::KEEP_SIZE, 8192, 4096);
        allocate(
            FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
            100,
            4000,
        );
        allocate(FallocateFlags::ZERO_RANGE, 8000, 1000);
        allocate(
            FallocateFlags::ZERO_RANGE | FallocateFlags::KEEP_SIZE,
            8900,
            1000,
        );
        let bytes = fs::read(dir.join("a")).unwrap();
        assert_eq!(bytes.len(), 9000);
        assert!((0..9000).all(|n| (bytes[n] == 7) == (n < 100 || (4100..8000).contains(&n))));
    });
    assert_snapshot!(text, @r#"
    create file=0 mode=644 path=a
    allocate file=0 how=extend len=8192 offset=0
    write 8192 x '\u{7}' file=0 offset=0
    allocate file=0 how=keep-len len=4096 offset=8192
    allocate file=0 how=punch-hole len=4000 offset=100
    allocate file=0 how={"zero-range":{"keep_len":false}} len=1000 offset=8000
    allocate file=0 how={"zero-range":{"keep_len":true}} len=1000 offset=8900
    "#);
}

#[test]
fn other_kinds_of_files_are_made() {
    require!(recorder());
    let text = recorded(|dir| {
        let _socket = std::os::unix::net::UnixListener::bind(dir.join("socket")).unwrap();
        std::os::unix::net::UnixStream::connect(dir.join("socket")).unwrap();
        let mode = Mode::from_raw_mode(0o600);
        mknodat(CWD, dir.join("fifo"), FileType::Fifo, mode, 0).unwrap();
        let null = rustix::fs::makedev(1, 3); // the device of /dev/null
        let device = mknodat(CWD, dir.join("null"), FileType::CharacterDevice, mode, null);
        assert_eq!(device, Err(rustix::io::Errno::PERM));
    });
    assert_snapshot!(text, @r"
    socket mode=755 path=socket
    fifo mode=600 path=fifo
    1 x refused: a device file
    ");
}

#[test]
fn permissions_are_told_and_owners_are_kept() {
    require!(recorder());
    let text = recorded(|dir| {
        let path = dir.join("a");
        mkdirat(CWD, &path, Mode::from_raw_mode(0o700)).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o750)).unwrap();
        fs::set_permissions(dir, fs::Permissions::from_mode(0o700)).unwrap();
        assert_eq!(
            fs::metadata(&path).unwrap().permissions().mode() & 0o7777,
            0o750
        );
    });
    assert_snapshot!(text, @r"
    create-dir mode=700 path=a
    mode mode=750 path=a
    mode mode=700 path=
    ");
}

#[test]
fn each_write_is_one_event_however_the_kernel_cuts_it() {
    require!(recorder());
    let text = recorded(|dir| {
        let mut file = OpenOptions::new()
            .append(true)
            .create(true)
            .open(dir.join("a"))
            .unwrap();
        // These cross pages that are only partly cached, where the kernel splits a write.
        for byte in b"abc" {
            file.write_all(&[*byte; 3000]).unwrap();
        }
        let mut file = open(&dir.join("b"));
        file.write_all(&[b'd'; 1 << 20]).unwrap();
        file.seek(SeekFrom::Start(100)).unwrap();
        file.write_all(&[b'e'; 3 << 20]).unwrap();
        // Two calls stay two events, although they look like one write split at a page boundary.
        file.write_all_at(b"f", 4095).unwrap();
        file.write_all_at(b"g", 4096).unwrap();
    });
    assert_snapshot!(text, @r#"
    create file=0 mode=644 path=a
    write 3000 x 'a' file=0 offset=0
    write 3000 x 'b' file=0 offset=3000
    write 3000 x 'c' file=0 offset=6000
    create file=1 mode=644 path=b
    write 1048576 x 'd' file=1 offset=0
    write 1048576 x 'e' file=1 offset=100
    .. write 1048576 x 'e' file=1 offset=1048676
    .. write 1048576 x 'e' file=1 offset=2097252
    write "f" file=1 offset=4095
    write "g" file=1 offset=4096
    "#);
}

/// The kernel ends a request at a page of the buffer that is not in memory yet.
#[test]
fn a_write_is_one_event_wherever_its_buffer_begins() {
    require!(recorder());
    let text = recorded(|dir| {
        let mut options = OpenOptions::new();
        let mut file = options
            .append(true)
            .create(true)
            .open(dir.join("a"))
            .unwrap();
        for (in_first_page, len) in [(4096, 12288), (41, 100), (1, 9000), (41, 100), (41, 100)] {
            let mut buffer = memmap2::MmapMut::map_anon(4 * 4096).unwrap();
            buffer[0] = std::hint::black_box(0);
            let bytes = &buffer[4096 - in_first_page..][..len];
            let written = match in_first_page {
                1 => file.write_vectored(&[std::io::IoSlice::new(bytes)]),
                _ => file.write(bytes),
            };
            assert_eq!(written.unwrap(), len);
        }
    });
    let offsets = text
        .lines()
        .filter_map(|line| Some(line.split_once("offset=")?.1));
    assert_eq!(
        Vec::from_iter(offsets),
        ["0", "12288", "12388", "21388", "21488"]
    );
}

#[test]
fn stores_to_a_memory_map_come_before_the_next_operation() {
    require!(recorder());
    let text = recorded(|dir| drop(in_child_process("stores", dir, "")));
    assert_snapshot!(text, @r"
    create file=0 mode=644 path=a
    set-len file=0 len=12288
    write by=map 512 bytes file=0 offset=4608
    write by=map 512 bytes file=0 offset=8192
    create file=1 mode=644 path=b
    write by=map 512 bytes file=0 offset=0
    create file=2 mode=644 path=c
    write by=map 512 bytes file=0 offset=0
    sync data_only=true file=0
    write by=map 512 bytes file=0 offset=11776
    ");
}

/// The child process of the test above: `in_child_process("stores", ..)` runs it.
pub fn store(dir: &Path) {
    let file = open(&dir.join("a"));
    file.set_len(3 * 4096).unwrap();
    let mut map = support::map(&file);
    map[5000..5005].copy_from_slice(b"first"); // recorded as its whole sector, at 4608
    map[8192..8198].copy_from_slice(b"second");
    fs::write(dir.join("b"), "").unwrap();
    map[5000..5005].copy_from_slice(b"first"); // changes nothing, so it is not recorded
    map[0..5].copy_from_slice(b"third");
    // Another process, on another file.
    let touch = Command::new("touch").arg(dir.join("c")).status().unwrap();
    assert!(touch.success());
    map[1..7].copy_from_slice(b"fourth");
    map.flush().unwrap();
    map[3 * 4096 - 4..][..4].copy_from_slice(b"last");
}

#[test]
fn writes_past_the_cache_say_so() {
    require!(recorder());
    let text = recorded(|dir| {
        let direct = OFlags::DIRECT.bits() as i32;
        let path = dir.join("a");
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .custom_flags(direct)
            .open(&path);
        let aligned = Box::leak(Box::new(Page([b'x'; 4096])));
        file.unwrap().write_all(&aligned.0).unwrap();
        let sync = OFlags::SYNC.bits() as i32;
        let mut file = OpenOptions::new()
            .append(true)
            .custom_flags(sync)
            .open(&path)
            .unwrap();
        file.write_all(b"synced").unwrap();
    });
    assert_snapshot!(text, @r#"
    create file=0 mode=644 path=a
    write by=direct 4096 x 'x' file=0 offset=0
    write "synced" file=0 offset=4096
    sync data_only=false file=0
    "#);
}

#[repr(align(4096))]
struct Page([u8; 4096]);

#[test]
fn a_sparse_terabyte_costs_nothing() {
    let backend = require!(recorder());
    let text = recorded(|dir| {
        let file = open(&dir.join("a"));
        file.set_len(1 << 40).unwrap();
        file.write_all_at(b"x", 1 << 39).unwrap();
        if backend == Backend::Ptrace {
            return; // The rest is up to the real filesystem.
        }
        assert_eq!(
            rustix::fs::seek(&file, rustix::fs::SeekFrom::Data(0)),
            Ok(1 << 39)
        );
        assert_eq!(
            rustix::fs::seek(&file, rustix::fs::SeekFrom::Hole(1 << 39)),
            Ok((1 << 39) + 1)
        );
        let metadata = file.metadata().unwrap();
        assert_eq!(metadata.blocks(), 8);
    });
    assert_snapshot!(text, @r#"
    create file=0 mode=644 path=a
    set-len file=0 len=1099511627776
    write "x" file=0 offset=549755813888
    "#);
}

#[test]
fn a_copy_within_the_filesystem_is_a_write() {
    require!(recorder());
    let text = recorded(|dir| {
        fs::write(dir.join("a"), "copy me").unwrap();
        fs::copy(dir.join("a"), dir.join("b")).unwrap();
        assert_eq!(fs::read(dir.join("b")).unwrap(), b"copy me");
    });
    assert_snapshot!(text, @r#"
    create file=0 mode=644 path=a
    write "copy me" file=0 offset=0
    create file=1 mode=644 path=b
    write "copy me" file=1 offset=0
    "#);
}

#[test]
fn what_is_deleted_but_open_goes_on() {
    require!(recorder());
    let text = recorded(|dir| {
        let file = open(&dir.join("a"));
        fs::remove_file(dir.join("a")).unwrap();
        file.write_all_at(b"x", 3).unwrap();
        file.sync_all().unwrap();
        assert_eq!(file.metadata().unwrap().len(), 4);
        assert_eq!(file.metadata().unwrap().nlink(), 0);
    });
    assert_snapshot!(text, @r#"
    create file=0 mode=644 path=a
    unlink path=a
    write "x" file=0 offset=3
    sync data_only=false file=0
    "#);
}

#[test]
fn what_is_refused_is_noted() {
    require!(recorder());
    let text = recorded(|dir| {
        let name = <std::ffi::OsStr as std::os::unix::ffi::OsStrExt>::from_bytes(b"\xff");
        assert!(File::create(dir.join(name)).is_err());
        assert!(!dir.join(name).exists());
        fs::write(dir.join("a"), "").unwrap();
        let flags = rustix::fs::XattrFlags::empty();
        let set = rustix::fs::setxattr(dir.join("a"), "user.colour", b"red", flags);
        assert_eq!(set, Err(rustix::io::Errno::OPNOTSUPP));
        let long = "x".repeat(256);
        assert!(File::create(dir.join(long)).is_err());
    });
    assert_snapshot!(text, @r"
    create file=0 mode=644 path=a
    1 x refused: a name that is not UTF-8
    1 x refused: the extended attribute user.colour
    ");
}

#[test]
fn a_listing_goes_on_while_files_are_deleted() {
    require!(recorder());
    let changes = changes(|dir| {
        for n in 0..3000 {
            File::create(dir.join(format!("{n:04}"))).unwrap();
        }
        let mut seen = Vec::new();
        for entry in fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            fs::remove_file(&path).unwrap();
            seen.push(path);
        }
        seen.sort();
        seen.dedup();
        assert_eq!(seen.len(), 3000);
        assert_eq!(fs::read_dir(dir).unwrap().count(), 0);
    });
    assert_eq!(changes.events.len(), 6000);
}

#[test]
fn events_have_the_stack_of_their_thread() {
    require!(fuse());
    let mount = FuseMount::new().unwrap_or_else(|error| panic!("{error}"));
    mount.set_stack_reader(|thread| Some(thread + 1));
    let dir = mount.put(&[], Arc::default()).unwrap();
    fs::write(dir.path().join("a"), "1").unwrap();
    let own = rustix::thread::gettid().as_raw_nonzero().get() as u32;
    let stacks: Vec<_> = dir.take().events.iter().map(|event| event.stack).collect();
    assert_eq!(stacks, [Some(own + 1); 2]);
}

#[test]
fn a_changed_owner_is_recorded_for_each_path_of_the_file() {
    require!(recorder());
    let is_root = rustix::process::geteuid().is_root();
    let changes = support::changes(|dir| {
        fs::create_dir(dir.join("new")).unwrap();
        fs::write(dir.join("new/mine"), "1").unwrap();
        fs::write(dir.join("new/given"), "1").unwrap();
        let given = chown(dir.join("new/given"), Some(12), Some(34));
        assert_eq!(given.is_ok(), is_root, "only root can do so");
        fs::rename(dir.join("new"), dir.join("old")).unwrap();
    });
    let owner = Owner { uid: 12, gid: 34 };
    let given = ["new/given", "old/given"].map(|path| (path.to_owned(), owner));
    let expected = if is_root {
        BTreeMap::from(given)
    } else {
        BTreeMap::new()
    };
    assert_eq!(changes.owners, expected);
}

#[test]
fn the_last_owner_of_a_path_counts() {
    require!(recorder());
    let is_root = rustix::process::geteuid().is_root();
    let changes = support::changes(|dir| {
        for name in ["swapped", "deleted", "replaced", "linked"] {
            fs::write(dir.join(name), "1").unwrap();
            let given = chown(dir.join(name), Some(12), Some(34));
            assert_eq!(given.is_ok(), is_root, "only root can do so");
        }
        fs::create_dir(dir.join("dir")).unwrap();
        fs::write(dir.join("dir/mine"), "1").unwrap();
        let [swapped, with] = ["swapped", "dir"].map(|name| dir.join(name));
        renameat_with(CWD, swapped, CWD, with, RenameFlags::EXCHANGE).unwrap();
        fs::remove_file(dir.join("deleted")).unwrap();
        fs::write(dir.join("deleted"), "1").unwrap();
        fs::write(dir.join("new"), "1").unwrap();
        fs::rename(dir.join("new"), dir.join("replaced")).unwrap();
        fs::hard_link(dir.join("linked"), dir.join("other")).unwrap();
        let given = chown(dir.join("linked"), Some(56), Some(78));
        assert_eq!(given.is_ok(), is_root);
    });
    let own = Owner {
        uid: rustix::process::geteuid().as_raw(),
        gid: rustix::process::getegid().as_raw(),
    };
    let (first, second) = (Owner { uid: 12, gid: 34 }, Owner { uid: 56, gid: 78 });
    let expected = [
        ("deleted", own),
        ("dir", first),
        ("linked", second),
        ("other", second),
        ("replaced", own),
        ("swapped", own),
    ];
    let expected = expected.map(|(path, owner)| (path.to_owned(), owner));
    let expected = if is_root {
        BTreeMap::from(expected)
    } else {
        BTreeMap::new()
    };
    assert_eq!(changes.owners, expected);
}

#[test]
fn files_are_put_there_side_by_side() {
    require!(fuse());
    let text = "shared and own";
    let file = |file, len, extents| Node::File {
        file: FileId(file),
        len,
        extents,
    };
    let existing = |path: &str, mode, node| Existing {
        path: path.into(),
        mode,
        node,
    };
    let files = [
        existing("d", 0o700, Node::Dir),
        // Two hard links to file 7, of 20 bytes. An extent is (offset, range of `text`).
        existing("d/a", 0o600, file(7, 20, vec![(0, 0..6), (10, 11..14)])),
        existing("b", 0o600, file(7, 20, vec![])),
        existing("s", 0o777, Node::Symlink { target: "b".into() }),
    ];
    let mount = support::mount();
    let data = Arc::new(text.as_bytes().to_vec());
    let dirs = [(); 2].map(|()| mount.put(&files, data.clone()).unwrap());
    for (n, dir) in dirs.iter().enumerate() {
        assert_eq!(
            fs::read(dir.path().join("s")).unwrap(),
            b"shared\0\0\0\0own\0\0\0\0\0\0\0"
        );
        fs::write(dir.path().join(format!("d/{n}")), "new").unwrap();
        File::options()
            .append(true)
            .open(dir.path().join("b"))
            .unwrap()
            .write_all(b"!")
            .unwrap();
    }
    let [first, second] = dirs;
    let path = first.path().to_owned();
    let changes = first.take();
    assert_snapshot!(support::text(&changes.events, &changes.data), @r#"
    create file=8 mode=644 path=d/0
    write "new" file=8 offset=0
    write "!" file=7 offset=20
    "#);
    drop(first);
    // The kernel drops the directory from its cache in the background.
    while path.exists() {
        std::thread::yield_now();
    }
    assert_eq!(fs::read(second.path().join("d/1")).unwrap(), b"new");
    let orphan = [existing("x/y", 0o600, Node::Dir)];
    let error = mount.put(&orphan, Arc::default()).err().unwrap();
    assert_eq!(error.to_string(), "x/y: its directory is missing");
}
