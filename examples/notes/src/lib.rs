//! One note in a directory: after a crash, the last one saved is intact.

use std::io::{self, Write};
use std::path::Path;

#[cfg(test)]
use afterimage_disk::std_fs::{self as fs, File};
#[cfg(not(test))]
use std::fs::{self, File};

/// Replaces the note. It is durable when this returns.
pub fn save(dir: &Path, note: &str) -> io::Result<()> {
    let mut file = File::create(dir.join("note.tmp"))?;
    file.write_all(note.as_bytes())?;
    file.sync_all()?;
    fs::rename(dir.join("note.tmp"), dir.join("note"))?;
    File::open(dir)?.sync_all()
}

pub fn read(dir: &Path) -> io::Result<String> {
    fs::read_to_string(dir.join("note"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use afterimage_disk::explore::{Explore, Explored, Inconsistent};

    fn explore(save: fn(&Path, &str) -> io::Result<()>) -> Explored {
        let dir = Path::new(".");
        Explore::new().io_faults(true).run_with_recovery(
            |_, acks| {
                for number in 1..=3 {
                    save(dir, &number.to_string())?;
                    acks.ack(number); // From here on no crash may lose it.
                }
                Ok(())
            },
            |_, acked, acks| {
                let note = match read(dir) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => "0".to_owned(),
                    note => note?,
                };
                // A save that was under way may be there too.
                let last = acked.last().copied().unwrap_or(0);
                let Some(found) = note.parse::<u32>().ok().filter(|found| *found >= last) else {
                    return Err(Inconsistent::new(format!("saved {last}, found {note:?}")).into());
                };
                save(dir, &(found + 1).to_string())?;
                acks.ack(found + 1); // The next recovery looks for it.
                Ok(())
            },
        )
    }

    #[test]
    fn no_crash_loses_a_note() {
        explore(save).assert();
    }

    /// Without the syncs, the test must fail.
    #[test]
    fn a_missing_sync_is_named() {
        let explored = explore(|dir, note| {
            fs::write(dir.join("note.tmp"), note)?;
            fs::rename(dir.join("note.tmp"), dir.join("note"))
        });
        println!("{}", explored.failure.expect("it loses notes"));
    }

    /// And so it must if the error of a sync is ignored.
    #[test]
    fn an_ignored_error_is_named() {
        let explored = explore(|dir, note| {
            let mut file = File::create(dir.join("note.tmp"))?;
            file.write_all(note.as_bytes())?;
            let _ = file.sync_all();
            fs::rename(dir.join("note.tmp"), dir.join("note"))?;
            File::open(dir)?.sync_all()
        });
        println!("{}", explored.failure.expect("it loses notes"));
    }
}
