//! Programs that were written against the preview release still compile and run.
#![allow(deprecated)]

use std::io;
use std::path::Path;
use std::sync::Arc;

use afterimage_engine::host::CountingEnv;
use afterimage_engine::store::{Hinter, Options, Preparer, Store};
use afterimage_engine::{Host, NodeId, entry};
use afterimage_sim::disk::SimFs;
use afterimage_sim::explore::{Acks, Explore, Failure, Outcome};
use afterimage_sim::fs::Fs;
use afterimage_sim::litmus;

/// The example of its README, word for word.
#[test]
#[allow(clippy::match_bool)]
fn the_example_of_the_readme() {
    use std::io;
    use std::path::Path;

    use afterimage_sim::explore::Explore;
    use afterimage_sim::fs::{FileExt, Fs, FsExt, SyncMode};

    /// Replaces the settings: after a crash there are the old or the new ones.
    fn save(fs: &dyn Fs, text: &[u8]) -> io::Result<()> {
        let (unfinished, settings) = (Path::new("settings.tmp"), Path::new("settings"));
        match fs.unlink(unfinished) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let file = fs.create_new(unfinished)?;
        file.write_all_at(text, 0)?;
        file.sync(SyncMode::All)?; // Leave this out, and see what it says.
        fs.rename(unfinished, settings)?;
        fs.sync_dir(Path::new("."))
    }

    Explore::new()
        .run(
            |fs, acks| {
                for number in 1..=3u8 {
                    save(&*fs, &[number])?;
                    acks.ack(number);
                }
                Ok(())
            },
            |fs, acked| {
                let Some(last) = acked.last() else {
                    return Ok(());
                };
                let found = fs.read(Path::new("settings"))?;
                let possible = [last.to_le_bytes(), [last + 1], *b"9"];
                match possible.iter().any(|text| found == text) {
                    // It goes on from there, and is crashed in, too.
                    true => Ok(save(&*fs, b"9")?),
                    false => Err(format!("acknowledged {last}, found {found:?}").into()),
                }
            },
        )
        .assert();
}

/// The example of its page `explore.md`, word for word, with the store that it leaves to the reader.
#[allow(unused_mut)]
mod the_example_of_the_manual {
    use super::MyStore;
    use afterimage_sim::explore::Explore;

    #[test]
    fn survives_every_crash() {
        Explore::new()
            .run(
                |fs, acks| {
                    let mut store = MyStore::open(fs)?;
                    for key in 0..3 {
                        store.put(key)?;
                        acks.ack(key); // from here on no crash may lose it
                    }
                    Ok(())
                },
                |fs, acked| {
                    let mut store = MyStore::open(fs)?;
                    for key in acked {
                        store.get(*key)?.ok_or(format!("{key} was acknowledged"))?;
                    }
                    store.put(99)?; // it goes on from there, and is crashed in, too
                    Ok(())
                },
            )
            .assert();
    }
}

/// A set of numbers, each of which is an empty file.
struct MyStore(Arc<dyn Fs>);

impl MyStore {
    fn open(fs: Arc<dyn Fs>) -> io::Result<Self> {
        Ok(MyStore(fs))
    }

    fn put(&mut self, key: u32) -> io::Result<()> {
        if self.get(key)?.is_none() {
            self.0.create_new(Path::new(&key.to_string()))?;
        }
        self.0.sync_dir(Path::new("."))
    }

    fn get(&self, key: u32) -> io::Result<Option<u32>> {
        let names = self.0.list(Path::new("."))?;
        Ok(names.contains(&key.to_string().into()).then_some(key))
    }
}

#[test]
fn a_failure_is_found_under_the_old_names() {
    fn workload(fs: Arc<dyn Fs>, acks: &Acks<u32>) -> Outcome {
        fs.create_new(Path::new("1"))?;
        acks.ack(1);
        Ok(())
    }
    let explored = Explore::new().run(workload, |fs, acked| {
        let store = MyStore::open(fs)?;
        for key in acked {
            store.get(*key)?.ok_or("it is gone")?;
        }
        Ok(())
    });
    let failure: Failure = explored.failure.expect("the directory was not synced");
    assert!(failure.what.contains("it is gone"), "{failure}");
}

#[test]
fn litmus_tests_are_judged_under_the_old_names() {
    let suite = r#"{"tests": [{"name": "nothing", "setup": [{"op": "create", "file": "f"}],
        "steps": [], "observed": {"xfs": {"start": [{"f": "A512"}]}}}]}"#;
    let suite: litmus::Suite = serde_json::from_str(suite).unwrap();
    let rows: Vec<litmus::Row> = litmus::judge(&suite, None).unwrap();
    let missing: &litmus::Outcome = &rows[0].missing[0];
    assert_eq!(missing.content["f"], "A512");
}

#[test]
fn the_engine_has_its_old_names() {
    let host = Host {
        fs: SimFs::new(1).boot(),
        env: Arc::new(CountingEnv::default()),
    };
    let (store, _) = Store::open(host, Path::new("/log"), Options::default())
        .run()
        .unwrap();
    let (preparer, hinter): (Preparer, Hinter) = (store.preparer(), store.hinter());
    assert_eq!(preparer.has_work(), store.preallocator().has_work());
    assert!(!hinter.has_work());
    let members = entry::Membership {
        voters: vec![NodeId(1)],
        learners: Vec::new(),
    };
    assert_eq!(members, afterimage_engine::Membership::of([NodeId(1)]));
}
