//! Correct programs, each with a classic way to survive a crash. Every sync in them is needed:
//! `explain.rs` leaves out one after another, and expects the report to name it.
//!
//! The nth `promise` says that version n is durable. A check gets the number of promises.

use std::io;
use std::path::Path;

use afterimage_disk::disk::SimFs;
use afterimage_disk::fs::{File, FileExt, Fs, FsExt, SyncMode};
use afterimage_disk::recording::{Recording, Tape};

use crate::explain::{Check, ensure};

pub struct Program {
    pub name: &'static str,
    run: fn(&Files) -> io::Result<()>,
    pub check: Check,
}

impl Program {
    pub fn recorded(&self) -> Recording {
        let tape = Tape::new(SimFs::new(1).boot());
        let files = Files { tape };
        (self.run)(&files).unwrap();
        files.tape.take()
    }
}

pub const ALL: &[Program] = &[
    Program {
        name: "appends records to a log",
        run: append,
        check: |fs, promised| at_least(last_record(fs, "log", 1), promised),
    },
    Program {
        name: "replaces a file by a rename",
        run: replace,
        check: |fs, promised| at_least(version(fs, "settings"), promised),
    },
    Program {
        name: "keeps the old page in a journal",
        run: roll_back,
        check: |fs, promised| {
            // Journal n counts only with version n - 1: new blocks may show an older journal.
            let in_journal =
                |n: u8| version(fs, &format!("journal-{n}")).filter(|old| old + 1 == n);
            let rolled_back = (2..=3).find_map(in_journal);
            at_least(rolled_back.or_else(|| version(fs, "db")), promised)
        },
    },
    Program {
        name: "writes each page twice",
        run: write_twice,
        check: |fs, promised| at_least(version(fs, "pages").max(version(fs, "copy")), promised),
    },
    Program {
        name: "has two headers in turns",
        run: two_headers,
        check: |fs, promised| {
            let newest = version(fs, "even").max(version(fs, "odd"));
            let has_data = last_record(fs, "data", 1) >= newest;
            ensure(has_data, "the header is newer than its data")?;
            at_least(newest, promised)
        },
    },
    Program {
        name: "names its newest table in a file",
        run: manifest,
        check: |fs, promised| match version(fs, "CURRENT") {
            Some(table) if version(fs, &format!("table-{table}")) != Some(table) => {
                Err(format!("table {table} is not whole"))
            }
            table => at_least(table, promised),
        },
    },
    Program {
        name: "deletes its log after a checkpoint",
        run: checkpoint,
        check: |fs, promised| {
            let covered = version(fs, "checkpoint").unwrap_or(0);
            let log = last_record(fs, &format!("log-{covered}"), covered + 1);
            at_least(log.or(Some(covered)), promised)
        },
    },
    Program {
        name: "moves messages to another directory",
        run: deliver,
        check: |fs, promised| {
            let has = |dir, message: usize| version(fs, &format!("{dir}/{message}")).is_some();
            match (1..=promised).find(|message| !has("done", *message)) {
                Some(message) => Err(format!("message {message} is gone")),
                None if (1..=promised).any(|message| has("new", message)) => {
                    Err("a message is there again".to_owned())
                }
                None => Ok(()),
            }
        },
    },
    Program {
        name: "makes a directory and names it when it is whole",
        run: publish_dir,
        check: |fs, promised| {
            if fs.list(Path::new("index")).is_err() {
                return ensure(promised == 0, "there is no index");
            }
            let versions = [version(fs, "index/a"), version(fs, "index/b")];
            ensure(versions == [Some(1), Some(2)], "the index is not whole")
        },
    },
];

fn append(files: &Files) -> io::Result<()> {
    files.write("log", 0, &[])?;
    files.sync_dir(".")?;
    for n in 1..=3 {
        files.append("log", n)?;
        files.sync("log")?;
        files.promise();
    }
    Ok(())
}

fn replace(files: &Files) -> io::Result<()> {
    for n in 1..=3 {
        files.publish("settings", n)?;
        files.promise();
    }
    Ok(())
}

fn roll_back(files: &Files) -> io::Result<()> {
    files.publish("db", 1)?;
    files.promise();
    for n in 2..=3 {
        let journal = format!("journal-{n}");
        files.write(&journal, 0, &page(n - 1))?;
        files.sync(&journal)?;
        files.sync_dir(".")?;
        files.write("db", 0, &page(n))?;
        files.sync("db")?;
        files.tape.unlink(Path::new(&journal))?;
        files.sync_dir(".")?;
        files.promise();
    }
    Ok(())
}

/// Each version goes to `copy`, and to `pages` before `copy` is overwritten. One is always intact.
fn write_twice(files: &Files) -> io::Result<()> {
    files.write("copy", 0, &[])?;
    files.write("pages", 0, &[])?;
    files.sync_dir(".")?;
    for n in 1..=3 {
        if n > 1 {
            files.write("pages", 0, &page(n - 1))?;
            files.sync("pages")?;
        }
        files.write("copy", 0, &page(n))?;
        files.sync("copy")?;
        files.promise();
    }
    Ok(())
}

fn two_headers(files: &Files) -> io::Result<()> {
    for file in ["data", "even", "odd"] {
        files.write(file, 0, &[])?;
    }
    files.sync_dir(".")?;
    for n in 1..=3 {
        files.append("data", n)?;
        files.sync("data")?;
        let header = ["even", "odd"][usize::from(n % 2)];
        files.write(header, 0, &page(n))?;
        files.sync(header)?;
        files.promise();
    }
    Ok(())
}

fn manifest(files: &Files) -> io::Result<()> {
    for n in 1..=3 {
        let table = format!("table-{n}");
        files.write(&table, 0, &page(n))?;
        files.sync(&table)?;
        files.sync_dir(".")?;
        files.publish("CURRENT", n)?;
        files.promise();
        if n > 1 {
            let old = format!("table-{}", n - 1);
            files.tape.unlink(Path::new(&old))?;
        }
    }
    Ok(())
}

fn checkpoint(files: &Files) -> io::Result<()> {
    for start in [0, 2] {
        let log = format!("log-{start}");
        files.write(&log, 0, &[])?;
        files.sync_dir(".")?;
        for n in start + 1..=start + 2 {
            files.append(&log, n)?;
            files.sync(&log)?;
            files.promise();
        }
        files.publish("checkpoint", start + 2)?;
        files.tape.unlink(Path::new(&log))?;
    }
    Ok(())
}

fn deliver(files: &Files) -> io::Result<()> {
    for dir in ["new", "done"] {
        files.tape.create_dir(Path::new(dir))?;
    }
    for n in 1..=3 {
        let [new, done] = ["new", "done"].map(|dir| format!("{dir}/{n}"));
        files.write(&new, 0, &page(n))?;
        files.sync(&new)?;
        files.tape.rename(Path::new(&new), Path::new(&done))?;
        // This persists the whole rename. After a sync of `done`, a crash could leave both names.
        files.sync_dir("new")?;
        files.promise();
    }
    Ok(())
}

fn publish_dir(files: &Files) -> io::Result<()> {
    files.tape.create_dir(Path::new("tmp"))?;
    for (n, file) in [(1, "tmp/a"), (2, "tmp/b")] {
        files.write(file, 0, &page(n))?;
        files.sync(file)?;
    }
    files.sync_dir("tmp")?;
    files.tape.rename(Path::new("tmp"), Path::new("index"))?;
    files.sync_dir(".")?;
    files.promise();
    Ok(())
}

/// The data of version `n`. It is longer than a sector, so a crash can tear it.
fn page(n: u8) -> [u8; 700] {
    [n; 700]
}

/// `Some(n)` if the file holds exactly `page(n)`.
fn version(fs: &dyn Fs, path: &str) -> Option<u8> {
    let found = fs.read(Path::new(path)).ok()?;
    let n = *found.first()?;
    (n > 0 && found == page(n)).then_some(n)
}

/// The last `n` of the intact sequence `page(first)`, `page(first + 1)`, ... at the file's start.
fn last_record(fs: &dyn Fs, path: &str, first: u8) -> Option<u8> {
    let found = fs.read(Path::new(path)).ok()?;
    let pages = (first..).zip(found.chunks(700));
    let whole = pages.take_while(|(n, found)| **found == page(*n));
    whole.last().map(|(n, _)| n)
}

fn at_least(found: Option<u8>, promised: usize) -> Result<(), String> {
    match found.map_or(0, usize::from) {
        found if found < promised => Err(format!("{promised} was promised")),
        _ => Ok(()),
    }
}

/// Short forms of the file operations that the programs use.
struct Files {
    tape: Tape,
}

impl Files {
    fn file(&self, path: &str) -> io::Result<Box<dyn File>> {
        let path = Path::new(path);
        self.tape.open(path).or_else(|_| self.tape.create_new(path))
    }

    fn write(&self, path: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file(path)?.write_all_at(bytes, offset)
    }

    fn append(&self, path: &str, n: u8) -> io::Result<()> {
        let end = self.file(path)?.len()?;
        self.write(path, end, &page(n))
    }

    fn sync(&self, path: &str) -> io::Result<()> {
        self.file(path)?.sync(SyncMode::All)
    }

    fn sync_dir(&self, path: &str) -> io::Result<()> {
        self.tape.sync_dir(Path::new(path))
    }

    /// Atomically and durably replaces the file's content with `page(n)`.
    fn publish(&self, path: &str, n: u8) -> io::Result<()> {
        self.write("new.tmp", 0, &page(n))?;
        self.sync("new.tmp")?;
        self.tape.rename(Path::new("new.tmp"), Path::new(path))?;
        self.sync_dir(".")
    }

    fn promise(&self) {
        self.tape.print("done".to_owned());
    }
}
