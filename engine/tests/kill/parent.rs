//! The parent process. In each round it starts a child, kills it, and checks that the directory
//! holds all that any child has reported as acknowledged (the *promises*).

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;

use afterimage_engine::fs::OsReadOnly;
use afterimage_engine::inspect::{Effect, Inspector};
use afterimage_engine::raft::LogView;
use afterimage_engine::store::Store;
use afterimage_engine::{Error, Index};
use afterimage_testing::StoreExt;

use super::child::{open, snapshot_data};
use super::disk::Disk;
use super::{draw, entry};

#[derive(Default)]
struct Promises {
    /// Terms by index.
    entries: BTreeMap<u64, u64>,
    /// The current child's replacements, as (first index, new term). An entry of an older term may
    /// still be acknowledged afterwards, but is replaced all the same.
    replaced: Vec<(u64, u64)>,
    snapshot: u64,
    /// The highest term of an acknowledged entry. The hard state must have at least this term.
    term: u64,
}

impl Promises {
    /// Records one line of a child's output: `open LAST`, `replace FROM TERM`, `snapshot INDEX` or
    /// `ack FROM TERM COUNT`. Returns how many entries the line acknowledges.
    fn record(&mut self, line: &str) -> u64 {
        let words: Vec<&str> = line.split(' ').collect();
        let number = |at: usize| words[at].parse::<u64>().expect(line);
        match words[0] {
            "open" => self.replaced.clear(),
            "replace" => {
                self.entries.split_off(&number(1));
                self.replaced.push((number(1), number(2)));
            }
            "snapshot" => self.snapshot = self.snapshot.max(number(1)),
            "ack" => {
                let (from, term, count) = (number(1), number(2), number(3));
                let newer = self
                    .replaced
                    .iter()
                    .filter(|&&(_, new_term)| new_term > term);
                let replaced_from = newer.map(|&(first, _)| first).min().unwrap_or(u64::MAX);
                let kept = from..replaced_from.min(from + count);
                self.entries.extend(kept.map(|index| (index, term)));
                self.term = self.term.max(term);
                return count;
            }
            _ => panic!("unexpected output: {line:?}"),
        }
        0
    }
}

/// `shuts_down`: shut down the filesystem under the child, instead of killing the child.
pub fn run(rounds: u64, shuts_down: bool) {
    let root = tempfile::tempdir().expect("a directory");
    let disk = shuts_down.then(|| Disk::create(root.path()));
    let dir = disk.as_ref().map_or(root.path(), Disk::path).join("log");
    let mut promises = Promises::default();
    let mut acknowledged = 0;
    for round in 0..rounds {
        acknowledged += run_child(&dir, round, disk.as_ref(), &mut promises);
        check_dir(&dir, round, &promises);
    }
    // Guards against a test that passes because the children did almost nothing.
    assert!(
        acknowledged > rounds * 10,
        "{acknowledged} in {rounds} rounds"
    );
    println!("{rounds} deaths, {acknowledged} entries acknowledged, none lost");
}

/// Starts a child, and kills it after a drawn amount of output. Returns how many entries it
/// acknowledged.
fn run_child(dir: &Path, round: u64, disk: Option<&Disk>, promises: &mut Promises) -> u64 {
    // Up to some hundreds of acknowledgements, but very few in every fourth round.
    let bytes_max = if round.is_multiple_of(4) { 40 } else { 6000 };
    let kill_after_bytes = draw(round) % bytes_max;
    let exe = std::env::current_exe().expect("this program");
    let mut child = afterimage_prerequisites::children::command(exe)
        .args(["child".as_ref(), dir.as_os_str()])
        .arg(round.to_string())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        // After a shutdown the child fails with an error, which is expected.
        .stderr(disk.map_or_else(Stdio::inherit, |_| Stdio::null()))
        .spawn()
        .expect("it starts");
    let pid = child.id();
    let mut output = BufReader::new(child.stdout.take().expect("piped"));
    let (mut bytes_read, mut acknowledged, mut killed) = (0, 0, false);
    let mut line = String::new();
    loop {
        if !killed && bytes_read >= kill_after_bytes {
            if bytes_read > 0 {
                check_is_locked(dir, pid);
            }
            match disk {
                Some(disk) => disk.shut_down(),
                None => child.kill().expect("SIGKILL"),
            }
            killed = true;
        }
        line.clear();
        // Keep reading after the kill: lines that are still in the pipe are promises too.
        let n = output.read_line(&mut line).expect("text");
        if n == 0 {
            break;
        }
        let whole = line.strip_suffix('\n').expect("a line is one write");
        // During a shutdown a sync may falsely succeed, so ignore new promises. A `replace` still
        // counts: it withdraws promises, and the new entries may have reached the disk.
        if killed && disk.is_some() && !whole.starts_with("replace") {
            continue;
        }
        acknowledged += promises.record(whole);
        bytes_read += n as u64;
    }
    let status = child.wait().expect("it was ours");
    assert!(killed, "round {round}: the child ended by itself: {status}");
    if let Some(disk) = disk {
        disk.remount();
    }
    acknowledged
}

/// While the child lives, the directory is locked, and the error names the child.
fn check_is_locked(dir: &Path, pid: u32) {
    let holder = format!("process {pid}");
    match open(dir) {
        Err(Error::Locked { holder: found, .. }) => assert_eq!(found, holder),
        other => panic!("expected `Locked`: {other:?}"),
    }
    match Inspector::open(Arc::new(OsReadOnly), dir) {
        Err(Error::Locked { holder: found, .. }) => assert_eq!(found, holder),
        other => panic!("expected `Locked`: {other:?}"),
    }
}

fn check_dir(dir: &Path, round: u64, promises: &Promises) {
    // The first open creates this file. The child may have died before that.
    if !dir.join("hardstate").exists() {
        assert!(promises.entries.is_empty(), "round {round}: all is gone");
        return;
    }
    let inspector = Inspector::open(Arc::new(OsReadOnly), dir)
        .unwrap_or_else(|e| panic!("round {round}: can't inspect after the kill: {e}"));
    let verified = inspector.verify().expect("no I/O error");
    let heals = verified.problems.iter().all(|p| p.effect == Effect::Heals);
    assert!(heals, "round {round}: {verified:#?}");
    drop(inspector);

    let opened = open(dir);
    let (store, report) = opened.unwrap_or_else(|e| panic!("round {round}: {e}"));
    let predicted = verified.opens.expect("as verified");
    assert_eq!(predicted.last_index, report.last_index, "round {round}");
    let snapshot = store.snapshot().map_or(0, |s| s.last_index.0);
    assert!(snapshot >= promises.snapshot, "round {round}: {snapshot}");
    assert!(report.hard_state.term.0 >= promises.term, "round {round}");
    check_log(&store, round, snapshot, promises);
    if let Some((_, data)) = store.read_snapshot().expect("every chunk is right") {
        assert_eq!(data, snapshot_data(snapshot));
    }
}

fn check_log(store: &Store, round: u64, snapshot: u64, promises: &Promises) {
    let mut terms = BTreeMap::new();
    for found in store.read_log(1 << 20).expect("every record is right") {
        let (term, index) = (found.term.0, found.index.0);
        assert_eq!(found, entry(term, index), "round {round}: wrong bytes");
        terms.insert(index, term);
    }
    assert!(
        store.first_index() <= Index(snapshot + 1),
        "round {round}: a gap"
    );
    for (index, term) in promises.entries.range(snapshot + 1..) {
        let found = terms.get(index);
        assert_eq!(found, Some(term), "round {round}: {index} was acknowledged");
    }
}
