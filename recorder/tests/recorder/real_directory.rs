//! A property test: random file operations must have the same results on the recorder's FUSE mount
//! as in an ordinary directory, and a replay of the recording must produce the same files.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt, symlink};
use std::path::Path;

use crate::machine::{fuse, ptrace};
use crate::recorder::support::process::{INPUT, in_child_process, program};
use crate::recorder::support::replay::replay;
use crate::recorder::support::tree::tree;
use crate::recorder::support::{map, mount, recorded_program};
use afterimage_prerequisites::require;
use afterimage_recorder::Backend;
use afterimage_recorder::recording::Op;
use proptest::prelude::*;
use rustix::fs::{Advice, AtFlags, CWD, FallocateFlags, OFlags, RenameFlags, fadvise};
use serde::{Deserialize, Serialize};

/// Few paths, so that steps often hit the same one.
const PATHS: [&str; 8] = ["a", "b", "c", "d", "d/a", "d/b", "d/d", "d/d/a"];

/// An index into [`PATHS`].
type Name = usize;

/// One of three places for an open file.
type Slot = usize;

/// A file operation. `act` names the fields. `Store` writes through a memory map.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Step {
    /// The flags are: truncate, create_new, append.
    Open(Slot, Name, [bool; 3]),
    OpenUnnamed(Slot),
    Close(Slot),
    Write(Slot, u64, Vec<u8>),
    Append(Slot, Vec<u8>),
    Read(Slot, u64, usize),
    SetLen(Slot, u64),
    Allocate(Slot, u8, u64, u64),
    Copy(Slot, Slot, u64, u64, usize),
    Store(Slot, usize, u8),
    LinkOpen(Slot, Name),
    Sync(Slot),
    DropCache(Slot),
    CreateDir(Name),
    RemoveDir(Name),
    Unlink(Name),
    Rename(Name, Name, u8),
    Link(Name, Name),
    Symlink(Name, Name),
    Mode(Name, u32),
    Stat(Name),
    List(Name),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let name = || 0..PATHS.len();
    let file = || 0..3usize;
    let at = || prop_oneof![0..30u64, 4000..4200u64, 0..20_000u64];
    let bytes = || {
        prop_oneof![
            prop::collection::vec(any::<u8>(), 0..20),
            (any::<u8>(), 0..9000usize).prop_map(|(byte, len)| vec![byte; len]),
        ]
    };
    let step = prop_oneof![
        6 => (file(), name(), any::<[bool; 3]>()).prop_map(|(f, n, how)| Step::Open(f, n, how)),
        1 => file().prop_map(Step::OpenUnnamed),
        1 => file().prop_map(Step::Close),
        6 => (file(), at(), bytes()).prop_map(|(f, at, bytes)| Step::Write(f, at, bytes)),
        2 => (file(), bytes()).prop_map(|(f, bytes)| Step::Append(f, bytes)),
        3 => (file(), at(), 0..9000usize).prop_map(|(f, at, len)| Step::Read(f, at, len)),
        2 => (file(), at()).prop_map(|(f, len)| Step::SetLen(f, len)),
        2 => (file(), 0..5u8, at(), 1..9000u64).prop_map(|(f, how, at, len)| Step::Allocate(f, how, at, len)),
        1 => (file(), file(), at(), at(), 0..9000usize).prop_map(|(a, b, from, to, len)| Step::Copy(a, b, from, to, len)),
        3 => (file(), 0..20_000usize, any::<u8>()).prop_map(|(f, at, byte)| Step::Store(f, at, byte)),
        1 => (file(), name()).prop_map(|(f, n)| Step::LinkOpen(f, n)),
        1 => file().prop_map(Step::Sync),
        2 => file().prop_map(Step::DropCache),
        3 => name().prop_map(Step::CreateDir),
        2 => name().prop_map(Step::RemoveDir),
        2 => name().prop_map(Step::Unlink),
        4 => (name(), name(), 0..4u8).prop_map(|(a, b, how)| Step::Rename(a, b, how)),
        2 => (name(), name()).prop_map(|(a, b)| Step::Link(a, b)),
        1 => (name(), name()).prop_map(|(a, b)| Step::Symlink(a, b)),
        1 => (name(), 0..0o10000u32).prop_map(|(n, mode)| Step::Mode(n, mode)),
        3 => name().prop_map(Step::Stat),
        2 => name().prop_map(Step::List),
    ];
    prop::collection::vec(step, 1..60)
}

/// Carries out a step. Returns what it read or counted, as text to be compared.
fn act(dir: &Path, files: &mut [Option<File>; 3], step: &Step) -> io::Result<String> {
    let path = |name: &Name| dir.join(PATHS[*name]);
    let closed = || io::Error::other("not open");
    let file = |slot: &Slot| files[*slot].as_ref().ok_or_else(closed)?.try_clone();
    let mut output = String::new();
    match step {
        Step::Open(slot, name, [truncate, new, append]) => {
            let mut options = OpenOptions::new();
            options.read(true).write(true).create(true).create_new(*new);
            if *append {
                options.custom_flags(libc::O_APPEND);
            }
            files[*slot] = None;
            files[*slot] = Some(options.truncate(*truncate).open(path(name))?);
        }
        Step::OpenUnnamed(slot) => {
            let flags = OFlags::TMPFILE.bits() as i32;
            let options = OpenOptions::new()
                .read(true)
                .write(true)
                .custom_flags(flags)
                .open(dir);
            files[*slot] = Some(options?);
        }
        Step::Close(slot) => output = files[*slot].take().is_some().to_string(),
        Step::Write(slot, at, bytes) => output = file(slot)?.write_at(bytes, *at)?.to_string(),
        Step::Append(slot, bytes) => output = file(slot)?.write(bytes)?.to_string(),
        Step::Read(slot, at, len) => {
            let mut bytes = vec![0; *len];
            let len = file(slot)?.read_at(&mut bytes, *at)?;
            output = format!("{:?}", &bytes[..len]);
        }
        Step::SetLen(slot, len) => file(slot)?.set_len(*len)?,
        Step::Allocate(slot, how, at, len) => {
            let flags = [
                FallocateFlags::empty(),
                FallocateFlags::KEEP_SIZE,
                FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
                FallocateFlags::ZERO_RANGE,
                FallocateFlags::ZERO_RANGE | FallocateFlags::KEEP_SIZE,
            ];
            rustix::fs::fallocate(file(slot)?, flags[*how as usize], *at, *len)?;
        }
        Step::Copy(a, b, from, to, len) => {
            let (mut from, mut to) = (*from, *to);
            let (a, b) = (file(a)?, file(b)?);
            let copied = rustix::fs::copy_file_range(a, Some(&mut from), b, Some(&mut to), *len)?;
            output = copied.to_string();
        }
        Step::Store(slot, at, byte) => {
            let file = file(slot)?;
            let len = file.metadata()?.len() as usize;
            if *at < len {
                map(&file)[*at] = *byte;
            }
        }
        Step::LinkOpen(slot, name) => {
            let file = file(slot)?;
            let own = format!("/proc/self/fd/{}", file.as_raw_fd());
            rustix::fs::linkat(CWD, own, CWD, path(name), AtFlags::SYMLINK_FOLLOW)?;
        }
        Step::Sync(slot) => file(slot)?.sync_all()?,
        Step::DropCache(slot) => fadvise(file(slot)?, 0, None, Advice::DontNeed)?,
        Step::CreateDir(name) => fs::create_dir(path(name))?,
        Step::RemoveDir(name) => fs::remove_dir(path(name))?,
        Step::Unlink(name) => fs::remove_file(path(name))?,
        Step::Rename(from, to, how) => {
            let flags = [
                RenameFlags::empty(),
                RenameFlags::empty(),
                RenameFlags::NOREPLACE,
                RenameFlags::EXCHANGE,
            ];
            rustix::fs::renameat_with(CWD, path(from), CWD, path(to), flags[*how as usize])?;
        }
        Step::Link(from, to) => {
            // The mount refuses a hard link to a symbolic link, unlike a real directory.
            if path(from).is_symlink() {
                return Ok("left out".into());
            }
            fs::hard_link(path(from), path(to))?;
        }
        Step::Symlink(to, name) => symlink(PATHS[*to], path(name))?,
        Step::Mode(name, mode) => fs::set_permissions(path(name), Permissions::from_mode(*mode))?,
        Step::Stat(name) => {
            let found = fs::metadata(path(name))?;
            let size = if found.is_dir() { 0 } else { found.len() };
            output = format!("{:o} {} {size}", found.mode(), found.nlink());
        }
        Step::List(name) => {
            let mut names = Vec::new();
            for entry in fs::read_dir(path(name))? {
                names.push(entry?.file_name());
            }
            names.sort();
            output = format!("{names:?}");
        }
    }
    Ok(output)
}

/// Creates two directories and three open files, so that most steps have something to act on.
fn begin(dir: &Path) -> [Option<File>; 3] {
    fs::create_dir_all(dir.join("d/d")).unwrap();
    ["a", "b", "d/a"].map(|name| {
        let open = OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .open(dir.join(name));
        Some(open.unwrap())
    })
}

/// Runs the steps, and returns each with its result. Omits those that the filesystem can't do.
fn act_all(dir: &Path, steps: Vec<Step>) -> Vec<(Step, Result<String, String>)> {
    let mut files = begin(dir);
    let mut outcomes = Vec::new();
    for step in steps {
        let outcome = act(dir, &mut files, &step).map_err(|error| error.to_string());
        let is_unsupported = matches!(&outcome, Err(error) if error.contains("not supported"));
        if !is_unsupported {
            outcomes.push((step, outcome));
        }
    }
    outcomes
}

/// The child process for `in_child_process("steps", ..)`: `act_all` with JSON as input and output.
/// A child is needed because `Store` could deadlock in the process that serves the mount.
pub fn act_in(dir: &Path, steps: &str) -> String {
    let steps = serde_json::from_str(steps).unwrap();
    serde_json::to_string(&act_all(dir, steps)).unwrap()
}

fn check(steps: Vec<Step>) -> Result<(), TestCaseError> {
    let (real, replayed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let expected = act_all(real.path(), steps);
    let steps: Vec<_> = expected.iter().map(|(step, _)| step).collect();
    let steps = serde_json::to_string(&steps).unwrap();
    let mounted = mount().put(&[], Default::default()).unwrap();
    let got = in_child_process("steps", mounted.path(), &steps);
    let mounted_tree = tree(mounted.path());
    let recorded = mounted.take();
    let got: Vec<(Step, Result<String, String>)> = serde_json::from_str(&got).unwrap();
    for ((step, got), (_, expected)) in got.iter().zip(&expected) {
        prop_assert_eq!(
            got,
            expected,
            "of {:?}, on the mount and in a real directory",
            step
        );
    }
    prop_assert_eq!(got.len(), expected.len());
    prop_assert_eq!(&mounted_tree, &tree(real.path()));
    replay(&recorded.events, &recorded.data, replayed.path());
    prop_assert_eq!(&mounted_tree, &tree(replayed.path()));
    Ok(())
}

/// With ptrace the directory is real, and `record` compares it with the recording.
fn check_traced(steps: Vec<Step>, has_filter: bool) -> Result<(), TestCaseError> {
    let (real, replayed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let expected = act_all(real.path(), steps);
    let steps: Vec<_> = expected.iter().map(|(step, _)| step).collect();
    let input = tempfile::NamedTempFile::new().unwrap();
    fs::write(&input, serde_json::to_string(&steps).unwrap()).unwrap();
    let program = program("steps")
        .recorder(Backend::Ptrace)
        .env(INPUT, input.path());
    let recorded =
        recorded_program(&program.env("AFTERIMAGE_NO_SECCOMP", if has_filter { "" } else { "1" }));
    let Op::Print { line } = &recorded.events.last().unwrap().op else {
        panic!("the results are printed last");
    };
    let got: Vec<(Step, Result<String, String>)> = serde_json::from_str(line).unwrap();
    for ((step, got), (_, expected)) in got.iter().zip(&expected) {
        prop_assert_eq!(got, expected, "of {:?}, traced and not", step);
    }
    prop_assert_eq!(got.len(), expected.len());
    replay(&recorded.events, &recorded.data, replayed.path());
    prop_assert_eq!(&tree(real.path()), &tree(replayed.path()));
    Ok(())
}

#[test]
fn a_traced_program_behaves_as_usual_and_its_recording_gives_its_files() {
    require!(ptrace());
    let cases = std::env::var("PROPTEST_CASES").map_or(12, |cases| cases.parse().unwrap());
    let config = ProptestConfig::with_cases(cases);
    proptest!(config, |(steps in steps(), has_filter: bool)| check_traced(steps, has_filter)?);
}

#[test]
fn a_traced_store_into_a_short_hole_at_the_end_is_recorded() {
    require!(ptrace());
    for (len, at) in [(8, 2), (4000, 3999), ((64 << 10) + 8, 64 << 10)] {
        let steps = vec![
            Step::SetLen(0, len),
            Step::Store(0, 0, 1),
            Step::Store(0, at, 45),
        ];
        check_traced(steps, /* has_filter */ true).unwrap();
    }
}

#[test]
fn a_mount_behaves_like_a_real_directory() {
    require!(fuse());
    let config = ProptestConfig {
        cases: 300,
        ..ProptestConfig::default()
    };
    proptest!(config, |(steps in steps())| check(steps)?);
}
