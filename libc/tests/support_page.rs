//! Makes each probe under each tool, and compares the results with the table in the manual.

use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::{env, fs};

use afterimage_disk::disk::SimFs;
use afterimage_guest::{Event, GuestError};
use afterimage_prerequisites::require;
use afterimage_recorder::{Backend, Program, RecordError, record};
use libc::*;

use crate::machine::run_on_machine;
use crate::pages::create;
use crate::probes::{PROBES, Probe, SETS_ATTRIBUTE};

const PAGE_PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/support.md");
const TABLE_HEAD: &str =
    "| Call | Linux | FUSE | ptrace | `cluster` | `libc` |\n|---|---|---|---|---|---|\n";
const IS_PROBING: (&str, &str) = ("PROBING", "1");
const RESULT_PREFIX: &str = "probe gives ";

/// Returns the error, or 0.
fn make(probe: &Probe, number: usize, dir: &Path) -> c_int {
    let path = dir.join(format!("file{number}"));
    create(&path);
    (probe.call)(&path).map_or_else(|error| error.raw_os_error().unwrap(), |()| 0)
}

fn printed_errno(line: &str) -> Option<c_int> {
    Some(line.split_once(RESULT_PREFIX)?.1.parse().unwrap())
}

fn errno_name(errno: c_int) -> &'static str {
    match errno {
        0 => "succeeds",
        EBADF => "`EBADF`",
        EINVAL => "`EINVAL`",
        ENOENT => "`ENOENT`",
        ENOSYS => "`ENOSYS`",
        ENOTDIR => "`ENOTDIR`",
        EOPNOTSUPP => "`EOPNOTSUPP`",
        EPERM => "`EPERM`",
        EXDEV => "`EXDEV`",
        _ => panic!("the error {errno} needs a name"),
    }
}

fn cell(probe: &Probe, errno: c_int) -> String {
    match errno {
        _ if errno == probe.errno => "as Linux".to_owned(),
        0 => "**succeeds**".to_owned(),
        _ => errno_name(errno).to_owned(),
    }
}

fn recorded(backend: Backend, command: &[String]) -> Result<Vec<String>, RecordError> {
    let program = Program::new(command)
        .recorder(backend)
        .env(IS_PROBING.0, IS_PROBING.1);
    let stop = AtomicBool::new(false);
    record(&Program::new(["true"]).recorder(backend), &stop)?;
    let recording = record(&program, &stop).unwrap();
    let results = PROBES
        .iter()
        .zip(recording.printed().filter_map(printed_errno));
    let cells = results.map(|(probe, errno)| match backend {
        // The directory of this recorder is on whatever filesystem the host has.
        Backend::Ptrace if probe.needs_ext4 && probe.name != SETS_ATTRIBUTE => {
            "as the real filesystem".to_owned()
        }
        _ => cell(probe, errno),
    });
    Ok(cells.collect())
}

fn on_machine() -> Result<Vec<String>, GuestError> {
    let (mut cells, mut is_reported) = (Vec::new(), false);
    for event in run_on_machine(&SimFs::new(1), IS_PROBING)? {
        match event {
            Event::Refused(_) => is_reported = true,
            Event::Line(_, line) if let Some(errno) = printed_errno(&line) => {
                let probe = &PROBES[cells.len()];
                let differs = errno != probe.errno;
                assert!(
                    !differs || is_reported,
                    "{}: error {errno}, and no report",
                    probe.name
                );
                cells.push(cell(probe, errno) + if differs { ", reported" } else { "" });
                is_reported = false;
            }
            _ => {}
        }
    }
    Ok(cells)
}

fn in_mount() -> Vec<String> {
    let mount = afterimage_libc::mount("/sim");
    let cells = PROBES.iter().enumerate().map(|(number, probe)| {
        let disk = SimFs::new(1);
        let errno =
            afterimage_disk::std_fs::on(disk.boot(), || make(probe, number, Path::new("/sim")));
        if mount.take_escapes().is_empty() {
            cell(probe, errno)
        } else {
            "fails the test".to_owned()
        }
    });
    cells.collect()
}

#[test]
fn the_probes_expect_what_the_real_kernel_does() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let is_ext4 = rustix::fs::statfs(dir.path()).unwrap().f_type == EXT4_SUPER_MAGIC;
    for (number, probe) in PROBES
        .iter()
        .enumerate()
        .filter(|(_, probe)| is_ext4 || !probe.needs_ext4)
    {
        assert_eq!(
            make(probe, number, dir.path()),
            probe.errno,
            "{}",
            probe.name
        );
    }
}

#[test]
fn the_manual_shows_what_each_tool_does() {
    if env::var_os(IS_PROBING.0).is_some() {
        for (number, probe) in PROBES.iter().enumerate() {
            println!("{RESULT_PREFIX}{}", make(probe, number, Path::new(".")));
        }
        return;
    }
    let (_dir, command) = require!(crate::calling_test());
    let columns = [
        require!(recorded(Backend::Fuse, &command)),
        require!(recorded(Backend::Ptrace, &command)),
        require!(on_machine()),
        in_mount(),
    ];
    let mut table = TABLE_HEAD.to_owned();
    for (number, probe) in PROBES.iter().enumerate() {
        let cells = columns
            .each_ref()
            .map(|column| &*column[number])
            .join(" | ");
        table += &format!(
            "| {} | {} | {cells} |\n",
            probe.name,
            errno_name(probe.errno)
        );
    }
    let page = fs::read_to_string(PAGE_PATH).unwrap();
    let start = page.find(TABLE_HEAD).unwrap();
    let end = start + page[start..].find("\n\n").unwrap() + 1;
    if env::var("AFTERIMAGE_GOLDEN").is_ok_and(|value| value == "write") {
        return fs::write(PAGE_PATH, [&page[..start], &table, &page[end..]].concat()).unwrap();
    }
    assert!(
        page[start..end] == table,
        "docs/support.md is stale. Run this test with AFTERIMAGE_GOLDEN=write, which gives:\n{table}"
    );
}
