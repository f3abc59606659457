//! Small stores with threads. Each keeps its keys as the bytes of `/sim/log`.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::sync::{Condvar, Mutex, mpsc};
use std::thread;

use afterimage_disk::explore::{Acks, Inconsistent, Outcome};

pub fn open_log() -> io::Result<File> {
    let file = File::options().create(true).append(true).open("/sim/log")?;
    File::open("/sim")?.sync_all()?;
    Ok(file)
}

pub fn put(key: u8, acks: &Acks<u8>) -> Outcome {
    let mut file = open_log()?;
    file.write_all(&[key])?;
    file.sync_data()?;
    acks.ack(key);
    Ok(())
}

pub fn require(acked: &[u8]) -> Outcome {
    let found = match fs::read("/sim/log") {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        found => found?,
    };
    match acked.iter().find(|key| !found.contains(key)) {
        Some(key) => Err(Inconsistent::new(format!("{key} is lost")).into()),
        None => Ok(()),
    }
}

/// A worker answers each write, before or after it syncs.
pub fn flusher(answers_first: bool, acks: &Acks<u8>) -> Outcome {
    let ((keys, queue), (answer, answers)) = (mpsc::channel(), mpsc::channel());
    let mut file = open_log()?;
    let worker = thread::spawn(move || {
        queue.iter().try_for_each(|key| {
            file.write_all(&[key])?;
            if !answers_first {
                file.sync_data()?;
            }
            answer.send(()).unwrap();
            file.sync_data()
        })
    });
    for key in 1..=2 {
        keys.send(key)?;
        answers.recv()?;
        acks.ack(key);
    }
    drop(keys);
    Ok(worker.join().unwrap()?)
}

#[derive(Default)]
struct Progress {
    written: u64,
    synced: u64,
    is_syncing: bool,
}

/// Two clients share their syncs. With the race, a sync also counts for writes that came after it.
pub fn group_commit(has_race: bool, acks: &Acks<u8>) -> Outcome {
    let (file, shared, synced) = (open_log()?, Mutex::new(Progress::default()), Condvar::new());
    let commit = |key: u8| {
        let mut progress = shared.lock().unwrap();
        (&file).write_all(&[key]).unwrap();
        progress.written += 1;
        let own = progress.written;
        while progress.synced < own {
            if progress.is_syncing {
                progress = synced.wait(progress).unwrap();
                continue;
            }
            progress.is_syncing = true;
            let covered = progress.written;
            drop(progress);
            file.sync_data().unwrap();
            progress = shared.lock().unwrap();
            progress.synced = if has_race { progress.written } else { covered };
            progress.is_syncing = false;
            synced.notify_all();
        }
        acks.ack(key);
    };
    thread::scope(|scope| {
        for (key, name) in [(1, "first"), (2, "second")] {
            let builder = thread::Builder::new().name(name.into());
            builder.spawn_scoped(scope, move || commit(key))?;
        }
        Ok(())
    })
}
