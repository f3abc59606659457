//! Other projects' crates, unmodified, in each simulator. `.ci/crates` runs these with and without
//! `--cfg madsim`.
#![allow(clippy::disallowed_methods)]

#[cfg(not(madsim))]
mod campaign;
#[cfg(not(madsim))]
mod explore;
#[cfg(not(madsim))]
mod omni;
#[cfg(not(madsim))]
mod turmoil_blocking;
#[cfg(madsim)]
mod under_madsim;
#[cfg(not(madsim))]
mod under_turmoil;

use rusqlite::{Connection, Result};

const EXTRA: &str = "pragma synchronous = extra";
/// SQLite's default. It does not sync the deletion of the journal, which is the commit.
const FULL: &str = "pragma synchronous = full";
const WAL: &str = "pragma journal_mode = wal; pragma synchronous = full";

/// A set of numbers in SQLite.
struct Table(Connection);

impl Table {
    fn open(path: impl AsRef<std::path::Path>, pragmas: &str) -> Result<Table> {
        let db = Connection::open(path)?;
        for pragma in pragmas.split(';') {
            // `execute_batch` stops at the first row, and so misses a failed change to WAL mode.
            db.prepare(pragma)?
                .query_map([], |_| Ok(()))?
                .collect::<Result<()>>()?;
        }
        db.execute_batch("create table if not exists t (k integer primary key)")?;
        Ok(Table(db))
    }

    fn keys(&self) -> Result<Vec<u8>> {
        let mut query = self.0.prepare("select k from t")?;
        query.query_map([], |row| row.get(0))?.collect()
    }

    const PUT_LINE: u32 = line!() + 2;
    fn put(&self, key: u8) -> Result<()> {
        self.0.execute("replace into t values (?)", [key]).map(drop)
    }

    fn put_place() -> String {
        format!("main.rs:{}", Table::PUT_LINE)
    }
}

/// Runs the calling test again in another process, where it must come to the same value.
fn assert_same_in_another_process(value: impl std::fmt::Debug) {
    let line = format!("value: {value:?}\n");
    if std::env::var_os("IS_SECOND_PROCESS").is_some() {
        return print!("{line}");
    }
    let output = std::process::Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            std::thread::current().name().unwrap(),
            "--nocapture",
        ])
        .env("IS_SECOND_PROCESS", "1")
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains(&line),
        "{line}{output:?}"
    );
}
