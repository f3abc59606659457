//! Runs a litmus test, a few file operations whose crash outcomes were recorded on real
//! filesystems, on a simulated disk. The caller checks that those outcomes are possible here too.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use afterimage_fs::{File, FileExt, Fs, SyncMode};

use super::file::{LEN_MAX, START, byte_of};
use super::{LitmusError, LitmusOp, LitmusTest};
use crate::disk::{Allocate, Process, Profile, SimFs};

/// A file with one durable byte that is there in every test. A test writes to it when it needs a
/// write to some other file. It is left out when contents are compared.
pub const OTHER: &str = "other";

/// Maps each step's label to the disks on which the power may fail while that is the last completed
/// step: a copy from its end, and one after each operation of the next step.
pub(super) fn moments(
    test: &LitmusTest,
    profile: Profile,
) -> Result<BTreeMap<String, Vec<SimFs>>, LitmusError> {
    let disk = SimFs::with_profile(1, profile);
    let process = disk.process();
    let run = |op: &LitmusOp| {
        carry_out(&process, op).map_err(|error| test.error(format!("{op:?}: {error}")))
    };
    run(&LitmusOp::Create { file: OTHER.into() })?;
    run(&LitmusOp::Append {
        file: OTHER.into(),
        byte: 'o',
        len: 1,
    })?;
    for op in &test.setup {
        run(op)?;
    }
    disk.sync_all();

    let mut moments = BTreeMap::new();
    let mut label = START;
    for step in &test.steps {
        let mut during = vec![disk.fork()];
        for op in &step.ops {
            run(op)?;
            during.push(disk.fork());
        }
        moments.insert(label.to_owned(), during);
        label = &step.label;
    }
    moments.insert(label.to_owned(), vec![disk.fork()]);
    Ok(moments)
}

fn carry_out(process: &Process, op: &LitmusOp) -> io::Result<()> {
    let open = |name: &str| process.open_file(Path::new(name));
    let allocate =
        |how, file: &str, offset, len| open(file)?.allocate_as(how, offset, bounded(len)?);
    match op {
        LitmusOp::Create { file } => process.create_file(Path::new(file)).map(drop),
        LitmusOp::Append { file, byte, len } => {
            let file = open(file)?;
            let end = file.len()?;
            write(&file, end, *byte, *len)
        }
        LitmusOp::Write {
            file,
            offset,
            byte,
            len,
        } => write(&open(file)?, *offset, *byte, *len),
        LitmusOp::SetLen { file, len } => open(file)?.set_len(bounded(*len)?),
        LitmusOp::Allocate { file, offset, len } => allocate(Allocate::Extend, file, *offset, *len),
        LitmusOp::PunchHole { file, offset, len } => {
            allocate(Allocate::PunchHole, file, *offset, *len)
        }
        LitmusOp::ZeroRange { file, offset, len } => {
            let how = Allocate::ZeroRange { keep_len: false };
            allocate(how, file, *offset, *len)
        }
        LitmusOp::Collapse { file, offset, len } => {
            allocate(Allocate::Collapse, file, *offset, *len)
        }
        LitmusOp::Insert { file, offset, len } => allocate(Allocate::Insert, file, *offset, *len),
        LitmusOp::Fsync { file } => open(file)?.sync(SyncMode::All),
        LitmusOp::Fdatasync { file } => open(file)?.sync(SyncMode::Data),
        LitmusOp::FsyncDir { dir } => process.sync_dir(Path::new(dir)),
        LitmusOp::Sync => process.sync_all(),
        LitmusOp::Rename { from, to } => process.rename(Path::new(from), Path::new(to)),
        LitmusOp::Exchange { a, b } => process.exchange(Path::new(a), Path::new(b)),
        LitmusOp::Link { from, to } => process.link(Path::new(from), Path::new(to)),
        LitmusOp::CreateDir { dir } => process.create_dir(Path::new(dir)),
        LitmusOp::RemoveDir { dir } => process.remove_dir(Path::new(dir)),
        LitmusOp::Unlink { file } => process.unlink(Path::new(file)),
    }
}

fn write(file: &dyn File, offset: u64, letter: char, len: u64) -> io::Result<()> {
    let byte = byte_of(letter).ok_or(io::ErrorKind::InvalidInput)?;
    file.write_all_at(&vec![byte; bounded(len)? as usize], offset)
}

/// Rejects a huge length, so that a typo in a test does not exhaust the memory.
fn bounded(len: u64) -> io::Result<u64> {
    match len {
        0..=LEN_MAX => Ok(len),
        _ => Err(io::ErrorKind::FileTooLarge.into()),
    }
}
