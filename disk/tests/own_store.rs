//! Shows how a user tests a store with `Explore`, which cuts the power at every point of a workload
//! (`fill`) and runs `check` on each resulting disk. The store keeps one file for each key. It
//! needs two syncs, and the report must name each one that is left out.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use afterimage_disk::explore::{Acks, Explore, Explored, Level, Outcome};
use afterimage_disk::fs::{FileExt, Fs, FsExt, SyncMode};

use crate::lines::unnumbered;

/// Keeps each value in a file, which is replaced by renaming a new one over it.
struct Kv {
    fs: Arc<dyn Fs>,
    syncs: Syncs,
}

/// Which syncs `put` makes.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Syncs {
    None,
    /// The file's, before the rename.
    File,
    /// The directory's as well, after it.
    FileAndName,
}

impl Kv {
    fn put(&self, key: &str, value: &str) -> io::Result<()> {
        let tmp = PathBuf::from(format!("{key}.tmp"));
        let file = match self.fs.create_new(&tmp) {
            // A crash left the temporary file of an earlier `put`.
            Err(e) if e.kind() == ErrorKind::AlreadyExists => {
                self.fs.unlink(&tmp)?;
                self.fs.create_new(&tmp)?
            }
            file => file?,
        };
        file.write_all_at(value.as_bytes(), 0)?;
        if self.syncs >= Syncs::File {
            file.sync(SyncMode::Data)?;
        }
        self.fs.rename(&tmp, Path::new(key))?;
        if self.syncs >= Syncs::FileAndName {
            self.fs.sync_dir(Path::new("."))?;
        }
        Ok(())
    }

    fn get(&self, key: &str) -> io::Result<Option<String>> {
        match self.fs.read(Path::new(key)) {
            Ok(value) => Ok(Some(String::from_utf8_lossy(&value).into_owned())),
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e),
        }
    }
}

const VALUES: [&str; 3] = ["one", "two", "three"];

fn fill(fs: Arc<dyn Fs>, syncs: Syncs, acks: &Acks<&'static str>) -> Outcome {
    let kv = Kv { fs, syncs };
    for value in VALUES {
        kv.put("key", value)?;
        acks.ack(value);
    }
    Ok(())
}

/// After a crash, the key must have the last acknowledged value or a newer one.
fn check(fs: Arc<dyn Fs>, acked: &[&str]) -> Outcome {
    let syncs = Syncs::FileAndName;
    let kv = Kv { fs, syncs };
    let found = kv.get("key")?;
    let possible = &VALUES[acked.len().saturating_sub(1)..];
    let nothing_acked = acked.is_empty() && found.is_none();
    if !nothing_acked && !possible.iter().any(|v| found.as_deref() == Some(*v)) {
        return Err(format!("acknowledged {:?}, found {found:?}", acked.last()).into());
    }
    // The store must also accept new writes.
    kv.put("key", VALUES[2])?;
    if kv.get("key")?.as_deref() == Some(VALUES[2]) {
        Ok(())
    } else {
        Err("what was put after the crash is not there".into())
    }
}

fn explore(syncs: Syncs) -> Explored {
    Explore::new()
        .level(Level::All)
        .run(|fs, acks| fill(fs, syncs, acks), check)
}

#[track_caller]
fn failure(explored: Explored) -> String {
    unnumbered(&explored.failure.expect("it forgets a sync").to_string())
}

#[test]
fn a_rename_without_syncs_loses_what_was_acknowledged() {
    insta::assert_snapshot!(failure(explore(Syncs::None)));
}

#[test]
fn a_rename_is_not_durable_by_itself() {
    insta::assert_snapshot!(failure(explore(Syncs::File)));
}

#[test]
fn with_both_syncs_nothing_is_lost() {
    let explored = explore(Syncs::FileAndName);
    explored.assert();
    // The pass is not vacuous: the power was cut throughout the workload and the recoveries.
    assert!(explored.counts.recoveries > 100, "{:?}", explored.counts);
}

#[test]
fn random_crashes_find_the_missing_syncs_too() {
    let run = |syncs| {
        let workload = move |fs: Arc<dyn Fs>, acks: &Acks<_>| fill(fs, syncs, acks);
        Explore::new().run_seeds(500, workload, check)
    };
    assert!(run(Syncs::None).failure.is_some());
    assert!(run(Syncs::File).failure.is_some());
    run(Syncs::FileAndName).assert();
}

#[test]
fn a_failed_workload_and_a_panicking_check_are_reported() {
    let explored = Explore::new().run(
        |fs, _: &Acks<u8>| {
            fs.open(Path::new("nothing"))?;
            Ok(())
        },
        |_, _| Ok(()),
    );
    let failure = explored.failure.expect("it fails");
    assert!(failure.what.contains("before any crash"), "{failure}");

    let explored = Explore::new().run(
        |fs, _: &Acks<u8>| {
            fs.create_new(Path::new("file"))?;
            Ok(())
        },
        |fs, _| match fs.open(Path::new("file")) {
            Ok(_) => panic!("it is there"),
            Err(_) => Ok(()),
        },
    );
    let failure = explored.failure.expect("the check panics");
    assert!(failure.what.contains("it is there"), "{failure}");
}

/// The counts and the failure are the same for any number of threads.
#[test]
fn threads_change_nothing() {
    let run = |jobs| {
        let explored = Explore::new()
            .jobs(jobs)
            .run(|fs, acks| fill(fs, Syncs::File, acks), check);
        (explored.counts, failure(explored))
    };
    assert_eq!(run(1), run(3));
}
