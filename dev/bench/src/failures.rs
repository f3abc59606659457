//! The workload `failures`: what each log reports when a sync fails, and which entries it has after
//! a restart. Each step runs in a child process, because a log may panic or hang.
//!
//! `failing_sync.rs` replaces libc's `fsync`. After `arm`, it counts the `syncs` of files that hold
//! a marker, and can fail the first. `Lost::revert` then undoes the writes that this sync lost.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use afterimage_engine::raft::LogView;
use commitlog::message::MessageSet;

use crate::failing_sync::{Lost, arm, syncs};
use crate::log::{Log, Payload, Result, is_unsupported, lock};
use crate::ours::Ours;
use crate::peers::{Commitlog, OkayWal, RaftEngine, Recovered};
use crate::settings::Settings;

const CHILD: &str = "--failure-child";
const PEERS: [&str; 6] = [
    "ours",
    "raft-engine",
    "okaywal",
    "commitlog",
    "walcraft",
    "nano-wal",
];
/// The sync of this entry fails.
const FAILING: u64 = 4;
const LAST: u64 = 6;
/// Long enough that the failing entry crosses a page boundary, so later entries do not rewrite its
/// first page; short enough for walcraft.
const ENTRY_BYTES: usize = 3_500;
/// A child that takes longer is taken to hang.
const CHILD_TIMEOUT: Duration = Duration::from_secs(10);

fn marker(number: u64) -> Vec<u8> {
    format!("<entry {number:04}>").into_bytes()
}

fn payload(number: u64) -> Payload {
    let marker = marker(number);
    marker.iter().copied().cycle().take(ENTRY_BYTES).collect()
}

/// The number of the entry with exactly this data; `None` if the data is damaged.
fn number_of(data: &[u8]) -> Option<u64> {
    (1..=LAST).find(|&number| *data == *payload(number))
}

pub fn run(settings: &Settings) -> Result<()> {
    println!("entry {FAILING}'s sync fails with EIO; the machine starts again after entry {LAST}");
    for peer in PEERS.into_iter().filter(|peer| settings.wants(peer)) {
        let tmp = tempfile::tempdir_in(&settings.dir)?;
        let dir = tmp.path().join("log");
        let output = step_in_child(peer, "write", &dir)?;
        println!("\n{peer}");
        output.lines().for_each(|line| println!("  {line}"));
        let lost = lost_pages_file(&dir);
        if lost.exists() {
            let pages = Lost::read(&lost)?.revert()?;
            println!("  restart: {pages} pages of the failed sync are not on the disk");
        }
        for output in [
            step_in_child(peer, "read", &dir)?,
            step_in_child(peer, "count-syncs", &tmp.path().join("another"))?,
        ] {
            output.lines().for_each(|line| println!("  {line}"));
        }
    }
    Ok(())
}

fn lost_pages_file(dir: &Path) -> PathBuf {
    dir.with_extension("lost")
}

/// Runs one step in a child process. Returns its output, plus a line if it hung or failed.
fn step_in_child(peer: &str, step: &str, dir: &Path) -> Result<String> {
    let mut child = Command::new(std::env::current_exe()?)
        .args([CHILD, peer, step])
        .arg(dir)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let begun = Instant::now();
    let status = loop {
        match child.try_wait()? {
            Some(status) => break Some(status),
            None if begun.elapsed() > CHILD_TIMEOUT => break None,
            None => std::thread::sleep(Duration::from_millis(20)),
        }
    };
    if status.is_none() {
        child.kill()?;
        child.wait()?;
    }
    let mut output = io::read_to_string(child.stdout.ok_or("no output")?)?;
    let stderr = io::read_to_string(child.stderr.ok_or("no output")?)?;
    match status {
        None => output += &format!("hangs: nothing for {} s\n", CHILD_TIMEOUT.as_secs()),
        Some(status) if !status.success() => {
            let lines = stderr.lines().filter(|line| !line.is_empty());
            let first: Vec<_> = lines.take(2).collect();
            output += &format!("process ends, {status}: {}\n", first.join(" "));
        }
        Some(_) => {}
    }
    Ok(output)
}

/// If this process is such a child: its peer, step and directory, for `run_child`.
pub fn child_args() -> Option<[String; 3]> {
    let mut args = std::env::args().skip(1);
    (args.next()? == CHILD).then_some(())?;
    Some([args.next()?, args.next()?, args.next()?])
}

pub fn run_child([peer, step, dir]: [String; 3]) -> Result<()> {
    let dir = Path::new(&dir);
    match step.as_str() {
        "write" => write(&peer, dir),
        "count-syncs" => count_syncs(&peer, dir),
        _ => {
            let found = intact_entries(&peer, dir)?;
            println!("found: {found:?}");
            Ok(())
        }
    }
}

fn say(what: String) -> Result<()> {
    let mut out = io::stdout();
    writeln!(out, "{what}")?;
    Ok(out.flush()?)
}

fn open(peer: &str, dir: &Path) -> Result<Box<dyn Log>> {
    Ok(match peer {
        // Buffered, because the fault is injected into fsync, which direct writes do not call.
        "ours" => Box::new(Ours::buffered(dir)?),
        "raft-engine" => Box::new(RaftEngine::open(dir)?),
        "okaywal" => Box::new(OkayWal::open(dir)?),
        "commitlog" => Box::new(Commitlog::open(dir)?),
        "walcraft" => Box::new(Walcraft::open(dir)?),
        "nano-wal" => Box::new(NanoWal::open(dir)?),
        other => return Err(format!("no peer {other}").into()),
    })
}

fn append(log: &dyn Log, number: u64) -> Result<()> {
    let entry = [payload(number)];
    match log.append_durable(0, &entry) {
        Err(e) if is_unsupported(&e) => {
            log.append(&entry)?;
            log.sync()
        }
        result => result,
    }
}

fn write(peer: &str, dir: &Path) -> Result<()> {
    arm(&marker(FAILING), Some(&lost_pages_file(dir)));
    let log = open(peer, dir)?;
    for number in 1..=LAST {
        say(match append(&*log, number) {
            Ok(()) => format!("{number}: ok"),
            Err(e) => format!("{number}: error: {e}"),
        })?;
    }
    if syncs() == 0 {
        say(format!("entry {FAILING} was never synced"))?;
    }
    // Exit without destructors, like a kill.
    std::process::exit(0);
}

/// Asks the log to make one entry durable, and prints how often it really synced that file.
fn count_syncs(peer: &str, dir: &Path) -> Result<()> {
    arm(&marker(1), None);
    // Count before the log is dropped: some logs sync on close.
    let n = match peer {
        "raft-engine" => {
            // Tests `Engine::sync` itself, which does nothing in 0.4.2. Our `Log::sync` avoids it.
            let log = RaftEngine::open(dir)?;
            log.append(&[payload(1)])?;
            log.engine().sync()?;
            syncs()
        }
        _ => {
            let log = open(peer, dir)?;
            append(&*log, 1)?;
            syncs()
        }
    };
    say(format!(
        "asked for a sync: ok, after {n} of the entry's file"
    ))?;
    std::process::exit(0);
}

/// Reopens the log, and returns the numbers of its intact entries.
fn intact_entries(peer: &str, dir: &Path) -> Result<BTreeSet<u64>> {
    let mut numbers = BTreeSet::new();
    match peer {
        "ours" => {
            let (store, _) = Ours::recover(dir)?;
            let mut next = store.first_index();
            while next <= store.last_index() {
                for entry in store.entries(next, 1 << 20)? {
                    numbers.extend(number_of(&entry.data));
                    next = next.next();
                }
            }
        }
        "raft-engine" => {
            let log = RaftEngine::open(dir)?;
            for number in 1..=LAST {
                // A missing entry is an error, which is expected here.
                let _ = log.read(number, &mut |data| numbers.extend(number_of(data)));
            }
        }
        "okaywal" => {
            let found = Recovered::default();
            okaywal::Configuration::default_for(dir).open(found.clone())?;
            let all = lock(&found.0);
            numbers.extend(all.iter().filter_map(|data| number_of(data)));
        }
        "walcraft" => {
            let log = Walcraft::open(dir)?;
            for entry in log.0.iter().map_err(|e| format!("{e:?}"))? {
                numbers.extend(number_of(entry.data()));
            }
        }
        "nano-wal" => {
            // nano-wal reads by positions that only the writer knew, so search the raw files.
            for file in std::fs::read_dir(dir)? {
                let bytes = std::fs::read(file?.path())?;
                let is_there = |n: &u64| bytes.windows(ENTRY_BYTES).any(|w| *w == *payload(*n));
                numbers.extend((1..=LAST).filter(is_there));
            }
        }
        _ => {
            let log = commitlog::CommitLog::new(commitlog::LogOptions::new(dir))?;
            let mut next = 0;
            while next < log.next_offset() {
                let read = log.read(next, commitlog::ReadLimit::max_bytes(1 << 20))?;
                for message in read.iter() {
                    numbers.extend(number_of(message.payload()));
                    next += 1;
                }
            }
        }
    }
    Ok(numbers)
}

/// walcraft, told to sync.
struct Walcraft(walcraft::Wal);

impl Walcraft {
    fn open(dir: &Path) -> Result<Self> {
        let builder = walcraft::WalBuilder::new().location(dir).enable_fsync();
        let log = builder.sync_interval(10_000).build();
        Ok(Walcraft(log.map_err(|e| format!("{e:?}"))?))
    }
}

impl Log for Walcraft {
    fn append_durable(&self, _writer: usize, entries: &[Payload]) -> Result<()> {
        for entry in entries {
            self.0.append(entry).map_err(|e| format!("{e:?}"))?;
        }
        Ok(self.0.flush().map_err(|e| format!("{e:?}"))?)
    }
}

/// nano-wal, whose appends can be asked to be durable.
struct NanoWal {
    log: nano_wal::Wal,
    now_ms: i64,
}

impl NanoWal {
    fn open(dir: &Path) -> Result<Self> {
        let day = Duration::from_secs(86_400);
        let options = nano_wal::WalOptions {
            retention: day,
            segment_duration: day,
        };
        let log = nano_wal::Wal::new(dir, "log", options).map_err(|e| format!("{e:?}"))?;
        let now = std::time::UNIX_EPOCH.elapsed()?.as_millis();
        Ok(NanoWal {
            log,
            now_ms: i64::try_from(now)?,
        })
    }
}

impl Log for NanoWal {
    fn append_durable(&self, _writer: usize, entries: &[Payload]) -> Result<()> {
        for entry in entries {
            let placed = self.log.append(None, entry, self.now_ms, true);
            placed.map_err(|e| format!("{e:?}"))?;
        }
        Ok(())
    }
}
