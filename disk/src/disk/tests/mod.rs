//! Tests of the simulated disk. Each runs a small script, and checks what a power cut may leave.
//!
//! A script has one operation per line, or several separated by `;`:
//!
//! ```text
//! create f | write f A5000 (appends) | write f @2000 B10 | set_len f 6000
//! allocate f 65536 | sync f | rename f g | unlink f | mkdir d | sync_dir [d]
//! rmdir d | link f g | exchange f g | symlink to f | fifo f | socket f
//! tmpfile f A600 (written before it gets the name) | sync_all (an operation)
//! keep_len f @0 4096 | punch f @0 4096 | zero f @0 4096 | collapse f @0 4096
//! insert f @0 4096 | open f | sync | fail_sync f | evict | kill (and boot)
//! sync f @0 4096 (of a range)
//! ```
//! A bare `sync` makes the whole disk durable at once; `sync_all` does so as an operation that can
//! crash. Files are shown as `f=A5000 .10; g=`: 5000 `A` and 10 zeros, and an empty file.

mod allocate;
mod crash_points;
mod decay;
mod entries;
mod expiry;
mod failed_sync;
mod faults;
mod names;
mod profiles;
mod properties;
mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::Path;

use afterimage_fs::{File, FileExt, Fs, SyncMode};

use super::*;

type Files = BTreeMap<String, Vec<u8>>;

/// A disk, and the process that runs on it.
struct Rig {
    disk: SimFs,
    fs: Process,
}

impl Rig {
    fn new() -> Self {
        Rig::on(SimFs::new(1))
    }

    fn on(disk: SimFs) -> Self {
        let fs = disk.process();
        Rig { disk, fs }
    }

    /// A new disk on which the script was run.
    fn after(script: &str) -> Self {
        Rig::after_on(Profile::POSIX_WORST, script)
    }

    fn after_on(profile: Profile, script: &str) -> Self {
        let mut rig = Rig::on(SimFs::with_profile(1, profile));
        rig.run(script);
        rig
    }

    fn cached(&self) -> String {
        show(&self.disk.cached_files())
    }

    fn durable(&self) -> String {
        show(&self.disk.durable_files())
    }

    /// The files that a power cut would leave. `fates` says which unsynced changes survive.
    fn left_by(&self, fates: &Fates) -> String {
        show(&files_after(&self.disk, fates))
    }

    fn can_leave(&self, files: &str) -> bool {
        self.disk.can_leave(&parse_files(files), &[])
    }

    fn error_of(&mut self, line: &str) -> ErrorKind {
        self.step(line).expect_err(line).kind()
    }

    /// Runs `line` with `fault` at the first operation that matches `pattern`. It must fail.
    fn fail(&mut self, line: &str, pattern: &str, fault: FaultKind) {
        self.disk.arm_fail(fail(pattern, 1, fault));
        assert!(is_injected(&self.step(line).unwrap_err()), "{line}");
    }

    fn run(&mut self, script: &str) {
        for line in script.split([';', '\n']) {
            if let Err(error) = self.step(line.trim()) {
                panic!("{line}: {error}");
            }
        }
    }

    fn open(&self, name: &str) -> Box<dyn File> {
        self.fs.open(Path::new(name)).unwrap()
    }

    /// Runs one operation of a script.
    fn step(&mut self, line: &str) -> io::Result<()> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let open = |name: &str| self.fs.open(Path::new(name));
        match words[..] {
            [] => Ok(()),
            ["open", name] => open(name).map(drop),
            ["create", name] => self.fs.create_new(Path::new(name)).map(drop),
            ["write", name, bytes] => {
                let file = open(name)?;
                let offset = file.len()?;
                file.write_all_at(&parse_bytes(bytes), offset)
            }
            ["write", name, offset, bytes] => {
                let offset = offset.strip_prefix('@').unwrap().parse().unwrap();
                open(name)?.write_all_at(&parse_bytes(bytes), offset)
            }
            ["set_len", name, len] => open(name)?.set_len(len.parse().unwrap()),
            ["allocate", name, len] => open(name)?.allocate(0, len.parse().unwrap()),
            ["sync", name] => open(name)?.sync(SyncMode::Data),
            ["fail_sync", name] => {
                let file = open(name)?;
                self.disk.arm_fail(fail("sync", 1, FaultKind::Eio));
                let error = file.sync(SyncMode::All).unwrap_err();
                assert!(is_injected(&error));
                Ok(())
            }
            ["rename", from, to] => self.fs.rename(Path::new(from), Path::new(to)),
            ["unlink", name] => self.fs.unlink(Path::new(name)),
            ["link", from, to] => self.fs.link(Path::new(from), Path::new(to)),
            ["exchange", a, b] => self.fs.exchange(Path::new(a), Path::new(b)),
            ["symlink", target, path] => self.fs.symlink(target, Path::new(path)),
            ["fifo", path] => self.fs.create_fifo(Path::new(path)),
            ["socket", path] => self.fs.create_socket(Path::new(path)),
            ["tmpfile", name, bytes] => {
                let file = self.fs.create_unnamed()?;
                file.write_all_at(&parse_bytes(bytes), 0)?;
                self.fs.link_file(&file, Path::new(name))
            }
            ["sync_all"] => self.fs.sync_all(),
            ["sync", name, offset, len] => {
                let offset: u64 = offset.strip_prefix('@').unwrap().parse().unwrap();
                let bytes = offset..offset + len.parse::<u64>().unwrap();
                let file = self.fs.open_file(Path::new(name))?;
                file.sync_range(SyncMode::Data, &bytes)
            }
            [how, name, offset, len] => {
                let how = match how {
                    "keep_len" => Allocate::KeepLen,
                    "punch" => Allocate::PunchHole,
                    "zero" => Allocate::ZeroRange { keep_len: false },
                    "collapse" => Allocate::Collapse,
                    "insert" => Allocate::Insert,
                    _ => panic!("not a step: {line}"),
                };
                let offset = offset.strip_prefix('@').unwrap().parse().unwrap();
                let file = self.fs.open_file(Path::new(name))?;
                file.allocate_as(how, offset, len.parse().unwrap())
            }
            ["rmdir", dir] => self.fs.remove_dir(Path::new(dir)),
            ["mkdir", dir] => self.fs.create_dir(Path::new(dir)),
            ["sync_dir"] => self.fs.sync_dir(Path::new(".")),
            ["sync_dir", dir] => self.fs.sync_dir(Path::new(dir)),
            ["sync"] => {
                self.disk.sync_all();
                Ok(())
            }
            ["evict"] => {
                self.disk.evict();
                Ok(())
            }
            ["kill"] => {
                self.disk.kill();
                self.fs = self.disk.process();
                Ok(())
            }
            _ => panic!("not a step: {line}"),
        }
    }
}

fn fail(pattern: &str, nth: u64, fault: FaultKind) -> FailTrigger {
    let pattern = pattern.parse().unwrap();
    FailTrigger {
        pattern,
        nth,
        fault,
    }
}

fn crash(pattern: &str, nth: u64, point: CrashPoint) -> CrashTrigger {
    let pattern = pattern.parse().unwrap();
    CrashTrigger {
        pattern,
        nth,
        point,
    }
}

/// `A3 .2` as bytes.
fn parse_bytes(text: &str) -> Vec<u8> {
    crate::litmus::bytes_of(text).unwrap()
}

fn parse_files(text: &str) -> Files {
    let mut files = Files::new();
    for file in text.split(';').filter(|file| !file.trim().is_empty()) {
        let (name, bytes) = file.split_once('=').unwrap();
        files.insert(name.trim().to_owned(), parse_bytes(bytes));
    }
    files
}

fn show(files: &Files) -> String {
    let files = files.iter().map(|(name, bytes)| {
        let runs = bytes.chunk_by(|a, b| a == b).map(|run| match run[0] {
            0 => format!(".{}", run.len()),
            byte => format!("{}{}", byte as char, run.len()),
        });
        format!("{name}={}", runs.collect::<Vec<_>>().join(" "))
    });
    files.collect::<Vec<_>>().join("; ")
}

/// The weight of one byte of length in [`distance`]: more than the number of bytes in any test.
const LENGTH_WEIGHT: usize = 1 << 20;

/// How far two contents are apart: names weigh most, then lengths, then bytes.
fn distance(a: &Files, b: &Files) -> usize {
    let names = a.keys().chain(b.keys());
    names
        .map(|name| match (a.get(name), b.get(name)) {
            (Some(a), Some(b)) => {
                let wrong = a.iter().zip(b).filter(|(a, b)| a != b).count();
                wrong + a.len().abs_diff(b.len()) * LENGTH_WEIGHT
            }
            _ => LENGTH_WEIGHT * LENGTH_WEIGHT,
        })
        .sum()
}

fn files_after(disk: &SimFs, fates: &Fates) -> Files {
    after_cut(disk, fates).durable_files()
}

fn after_cut(disk: &SimFs, fates: &Fates) -> SimFs {
    let fork = disk.fork();
    fork.power_cut_unreported(fates);
    fork
}

/// The different results of `test` on disks with this many seeds, sorted.
fn over_seeds(seeds: u64, test: impl Fn(&mut Rig) -> String) -> Vec<String> {
    let results = (0..seeds).map(|seed| test(&mut Rig::on(SimFs::new(seed))));
    Vec::from_iter(results.collect::<BTreeSet<_>>())
}

fn subsets(units: &[Unit]) -> impl Iterator<Item = Keep> {
    assert!(units.len() < 12, "too many subsets: {units:?}");
    (0..1u32 << units.len()).map(|subset| {
        let chosen = (0..units.len()).filter(|bit| subset & 1 << bit != 0);
        chosen.map(|bit| units[bit]).collect()
    })
}

/// The fates that leave exactly these files, if there are any. All subsets of the name operations
/// and lengths are tried. Then each sector is tried by itself, because the sectors are independent.
fn fates_leaving(disk: &SimFs, wanted: &Files) -> Option<Keep> {
    let pending = disk.pending();
    let is_sector = |unit: &Unit| matches!(unit.part, Part::Sector(_) | Part::Garbage(_));
    let (sectors, others): (Vec<Unit>, Vec<Unit>) = pending.into_iter().partition(is_sector);
    for mut keep in subsets(&others) {
        let distance_of =
            |keep: &Keep| distance(&files_after(disk, &Fates::Explicit(keep.clone())), wanted);
        let mut best = distance_of(&keep);
        if best >= LENGTH_WEIGHT {
            continue; // a name or a length is wrong, which no sector can change
        }
        for unit in &sectors {
            keep.insert(*unit);
            match distance_of(&keep) {
                closer if closer < best => best = closer,
                _ => keep.remove(*unit),
            }
        }
        if best == 0 {
            return Some(keep);
        }
    }
    None
}

/// After the script, a power cut may leave each content of `possible`, and none of `impossible`.
fn check(script: &str, possible: &[&str], impossible: &[&str]) {
    let rig = Rig::after(script);
    for content in possible {
        let reached = fates_leaving(&rig.disk, &parse_files(content));
        assert!(reached.is_some(), "{script}\ncannot leave {content}");
    }
    for content in impossible {
        let reached = fates_leaving(&rig.disk, &parse_files(content));
        assert!(
            reached.is_none(),
            "{script}\ncan leave {content}: {reached:?}"
        );
    }
    // Random fates must not leave an impossible content either.
    for seed in 0..200 {
        let left = rig.left_by(&Fates::Random(seed));
        assert!(
            !impossible.contains(&left.as_str()),
            "{script}\n{seed}: {left}"
        );
    }
}
