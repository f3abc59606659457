//! A member that keeps its keys in SQLite.

use afterimage_libc::mount;
use afterimage_sim::Campaign;
use afterimage_sim::disk::Profile;
use afterimage_sim::kv::Operation;
use afterimage_sim::member::*;
use rusqlite::{Connection, OptionalExtension};

use crate::{EXTRA, FULL};

#[derive(Debug, Clone)]
enum Never {}

impl Wire for Never {}

struct Single(Connection);

impl Member for Single {
    const NAME: &'static str = "sqlite";
    const HAS_LEADER: bool = false;
    const DEDUPLICATES: bool = false;
    const MUTANTS: &'static [MutantInfo] = &[
        MutantInfo::of_member("full", "SQLite's default"),
        MutantInfo::of_member("chdir", "makes a call that is not simulated"),
    ];
    type Message = Never;

    async fn open(start: Start) -> Result<Self, Error> {
        if start.has("chdir") {
            let _ignored = std::env::set_current_dir("/sim");
        }
        let db = Connection::open("/sim/db")?;
        db.execute_batch(if start.has("full") { FULL } else { EXTRA })?;
        db.execute_batch("create table if not exists t (k integer primary key, v)")?;
        // A killed process may have left a commit that can be read, and is not durable yet.
        std::fs::File::open("/sim")?.sync_all()?;
        Ok(Single(db))
    }

    fn handle(&mut self, input: Input<Never>, out: &mut Out<Never>) -> Result<(), Error> {
        let Input::Request(request) = input else {
            return Ok(());
        };
        match Operation::of(&request).ok_or("not an operation")? {
            Operation::Put { key, value } => {
                self.0
                    .execute("replace into t values (?, ?)", [key as i64, value as i64])?;
                out.reply_put(&request);
            }
            Operation::Get { key } => {
                let row = self
                    .0
                    .query_row("select v from t where k = ?", [key as i64], |row| {
                        row.get(0)
                    });
                out.reply_get(&request, row.optional()?.map(i64::cast_unsigned));
            }
        }
        Ok(())
    }

    fn status(&self) -> Status {
        Status::default()
    }

    fn digest(&self) -> u64 {
        0
    }
}

fn campaign() -> Campaign {
    Campaign::new()
        .members(1)
        .seeds(12)
        .profile(Profile::EXT4_ORDERED)
}

#[test]
fn sqlite_passes_with_extra_although_its_errors_hide_the_injected_ones() {
    let _mount = mount("/sim");
    campaign().run::<Single>().assert();
}

#[test]
fn sqlite_loses_a_commit_by_default() {
    let _mount = mount("/sim");
    let mut plan = "plan 1\nscenario sqlite-1\ncluster nodes=1 duration_ms=4200".to_owned();
    plan += "\nworkload clients=1 readers=1 reads=7/10 think_ms_max=5 timeout_ms=30";
    for step in 1..=20 {
        plan += &format!(
            "\ns{step} @{} crash n1 op=create point=before keep=none down=10",
            200 * step
        );
    }
    campaign().replay::<Single>(&plan).assert();
    let failure = campaign()
        .mutant("full")
        .replay::<Single>(&plan)
        .failure
        .unwrap();
    let is_the_loss = |line: &str| {
        ["lost", "unlink", "db-journal"]
            .iter()
            .all(|it| line.contains(it))
    };
    assert!(failure.trace.lines().any(is_the_loss), "{failure}");
    let mut source = include_str!("campaign.rs").lines();
    let line = 1 + source.position(|it| it.contains("replace into")).unwrap();
    assert!(
        failure
            .to_string()
            .contains(&format!("--> tests/campaign.rs:{line}")),
        "{failure}"
    );
}

#[test]
fn an_ignored_escape_fails_the_campaign() {
    let mount = mount("/sim");
    let failure = campaign().mutant("chdir").run::<Single>().failure.unwrap();
    assert!(
        failure
            .what
            .contains("chdir(\"/sim\") at tests/campaign.rs"),
        "{failure}"
    );
    assert_eq!(mount.take_escapes().len(), 1);
}
