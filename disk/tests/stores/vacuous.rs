//! A test that could not have failed does not pass.

#![allow(clippy::disallowed_methods, reason = "these stores use real files")]

use std::io;
use std::path::Path;
use std::sync::Mutex;

use afterimage_disk::explore::{Acks, Explore, Explored, Inconsistent, Outcome};
use afterimage_disk::std_fs as fs;

use super::log::{Log, Variant};
use super::{explore, failure, put_all, unwrapped, verify, workload};

#[track_caller]
pub(super) fn assert_vacuous(explored: Explored, cause: &str) {
    let text = unwrapped(&failure(explored).to_string());
    assert!(
        text.starts_with("vacuous: ") && text.contains(cause),
        "{text}"
    );
    assert!(!text.contains("see it again"), "{text}");
}

fn put_real(dir: &Path, acks: &Acks<u8>) -> Outcome {
    std::fs::write(dir.join("7"), "7")?;
    acks.ack(7);
    Ok(())
}

#[test]
fn a_workload_without_acknowledgements() {
    let run = |explore: Explore| {
        let workload = |_, _: &Acks<u8>| Ok(fs::write("/7", "7")?);
        explore.run(workload, |_, _| Ok(fs::exists("/7").map(drop)?))
    };
    assert_vacuous(run(Explore::new()), "acknowledges nothing");
    run(Explore::new().integrity(true)).assert();
}

#[test]
fn a_store_on_the_real_disk() {
    let dir = tempfile::tempdir().unwrap();
    let explore = Explore::new().allow_real_io(true);
    let workload = |_, acks: &Acks<u8>| put_real(dir.path(), acks);
    let cause = "made 1 acknowledgement, and changed nothing on the simulated disk";
    assert_vacuous(explore.run(workload, |_, _| Ok(())), cause);
    let sampled = explore.run_seeds(9, workload, |_, _| Ok(()));
    assert_vacuous(sampled, "cfg(test)");

    let missing = dir.path().join("missing");
    let explored = explore.run(|_, acks| put_real(&missing, acks), |_, _| Ok(()));
    let what = failure(explored).what;
    assert!(what.contains("not touched the simulated disk"), "{what}");
}

#[test]
#[cfg(target_os = "linux")]
fn a_store_with_some_files_on_the_real_disk() {
    let dir = tempfile::tempdir().unwrap();
    let write = |_, acks: &Acks<u8>| {
        workload(Variant::Correct, acks)?;
        put_real(dir.path(), acks)
    };
    let check = |_, acked: &[u8]| -> Outcome {
        let mut log = Log::open(Variant::Correct)?;
        log.keys
            .insert(std::fs::read_to_string(dir.path().join("7"))?.parse()?);
        verify(&log, acked)
    };
    let explore = Explore::new().depth(1).no_later_saves(true);
    let cause = "tries to change the real file";
    assert_vacuous(explore.run(write, check), cause);
    let recovery = |fs, acked: &[u8], _: &Acks<u8>| check(fs, acked);
    assert_vacuous(explore.run_with_recovery(write, recovery), cause);
    let allowed = explore.allow_real_io(true).run(write, check);
    allowed.assert();
    let fact = "data outside the simulated disk";
    assert!(allowed.to_string().contains(fact), "{allowed}");
}

#[test]
#[cfg(target_os = "linux")]
fn a_recovery_passes_no_damage_on_to_a_real_file() {
    let dir = tempfile::tempdir().unwrap();
    let real = dir.path().join("backup");
    std::fs::write(&real, "real").unwrap();
    let opened = std::fs::File::options().write(true).open(&real).unwrap();
    let explore = |salvage: &(dyn Fn() -> std::io::Result<()> + Sync)| {
        Explore::new().depth(1).no_later_saves(true).run(
            |_, acks| workload(Variant::Correct, acks),
            |_, acked| {
                // Only after a crash halfway, on another thread, and whatever the result.
                if acked.len() == 1 {
                    std::thread::scope(|scope| drop(scope.spawn(salvage)));
                }
                verify(&Log::open(Variant::Correct)?, acked)
            },
        )
    };
    assert_vacuous(explore(&|| std::fs::write(&real, "garbage")), "backup");
    assert_vacuous(explore(&|| std::fs::remove_file(&real)), "backup");
    assert_vacuous(explore(&|| opened.set_len(0)), "backup");
    assert_eq!(std::fs::read(&real).unwrap(), b"real");
    explore(&|| std::fs::read(&real).map(drop)).assert();
}

#[test]
fn a_recovery_with_faults_must_tell_a_wrong_answer_from_an_error() {
    let explore = |wrong_answer: fn() -> Outcome| {
        Explore::new()
            .io_faults(true)
            .depth(2)
            .no_later_saves(true)
            .run_with_recovery(
                |_, acks| workload(Variant::Correct, acks),
                |_, acked, _| {
                    let log = Log::open(Variant::Correct).map_err(|_| own_error())?;
                    verify(&log, acked).or_else(|_| wrong_answer())
                },
            )
    };
    assert_vacuous(explore(|| Err("lost".into())), "Return `Inconsistent`");
    assert_vacuous(explore(|| panic!("lost")), "Return `Inconsistent`");
    explore(|| Err(Inconsistent::new("lost").into())).assert();
    explore(|| Err(io::Error::other(Inconsistent::new("lost")).into())).assert();
}

/// It drops the error that has caused it.
fn own_error() -> io::Error {
    io::Error::other("the store's own error")
}

/// The two forms of an assertion that has failed.
const ASSERTIONS: [fn() -> Outcome; 2] = [|| Err("7 is lost".into()), || panic!("7 is lost")];

/// The workload reads each put back before it acknowledges it, so no recovery looks for a lost one.
fn explore_reading_back(variant: Variant, wrong_answer: fn() -> Outcome) -> Explored {
    Explore::new()
        .io_faults(true)
        .depth(1)
        .no_later_saves(true)
        .run(
            |_, acks| {
                Log::open(variant)?.put(7)?;
                if !Log::open(variant)?.keys.contains(&7) {
                    return wrong_answer();
                }
                acks.ack(7);
                Ok(())
            },
            |_, acked| verify(&Log::open(variant)?, acked),
        )
}

#[test]
fn a_workload_s_assertion_is_no_report_of_a_fault() {
    let buggy = Variant::IgnoresWriteError;
    for assertion in ASSERTIONS {
        let cause = "@write1`, the workload ends with what may be a wrong answer";
        assert_vacuous(explore_reading_back(buggy, assertion), cause);
        explore_reading_back(Variant::Correct, assertion).assert();
    }
    let explored = explore_reading_back(buggy, || Err(Inconsistent::new("7 is lost").into()));
    assert_eq!(failure(explored).what, "7 is lost");
}

#[test]
fn a_recovery_s_assertion_is_no_report_of_a_fault_even_without_durability() {
    for assertion in ASSERTIONS {
        for acknowledges in [false, true] {
            let explore = |takes_error_for_absence: bool| {
                let explore = Explore::new().io_faults(true).integrity(true);
                explore.run(
                    |_, acks| {
                        fs::write("data", "")?;
                        if acknowledges {
                            acks.ack(());
                        }
                        Ok(())
                    },
                    |_, _| {
                        let is_listed = fs::read_dir(".")?.count() > 0;
                        let exists = match fs::File::open("data") {
                            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
                            Err(_) if takes_error_for_absence => false,
                            opened => opened.map(|_| true)?,
                        };
                        if is_listed == exists {
                            Ok(())
                        } else {
                            assertion()
                        }
                    },
                )
            };
            assert_vacuous(explore(true), "the check ends with what may be a wrong");
            explore(false).assert();
        }
    }
}

#[test]
fn each_run_that_a_fault_excuses_is_counted() {
    let explore = |explore: Explore, report: fn(io::Error) -> Outcome| {
        explore.depth(1).no_later_saves(true).run(
            |_, acks| match Log::open(Variant::Correct).and_then(|mut log| log.put(1)) {
                Ok(()) => {
                    acks.ack(1);
                    Ok(())
                }
                Err(error) => report(error),
            },
            |_, acked| verify(&Log::open(Variant::Correct)?, acked),
        )
    };
    let last_line = |explored: Explored| {
        explored.assert();
        explored.to_string().lines().last().unwrap().to_owned()
    };
    let pass_on: fn(io::Error) -> Outcome = |error| Err(error.into());
    assert!(!last_line(explore(Explore::new(), pass_on)).contains("excused"));

    let faults = Explore::new().io_faults(true);
    let runs = explore(faults, pass_on).excused.with_fault;
    let excused = |end| format!("excused after a fault: {runs} runs that ended with {end}");
    for report in [pass_on, |error| panic!("{error:?}")] {
        assert_eq!(
            last_line(explore(faults, report)),
            excused("the injected error")
        );
    }
    assert_eq!(
        last_line(explore(faults, |_| Err(own_error().into()))),
        excused("an error of the store's own, such as \"the store's own error\"")
    );
    let gives_up: fn(io::Error) -> Outcome = |_| panic!("the store gives up");
    assert_vacuous(explore(faults, gives_up), "`Explore::fault_reports`");
    assert_vacuous(
        explore(faults.fault_reports(&["other"]), gives_up),
        "gives up",
    );
    assert_eq!(
        last_line(explore(faults.fault_reports(&["gives up"]), gives_up)),
        excused("one of the `fault_reports`")
    );
    let wrong: fn(io::Error) -> Outcome = |_| Err(Inconsistent::new("gives up").into());
    let explored = explore(faults.fault_reports(&["gives up"]), wrong);
    assert_eq!(failure(explored).what, "gives up");
}

#[test]
fn a_check_that_asks_the_store_in_memory() {
    let store = Mutex::new(None);
    let explored = Explore::new().run(
        |_, acks| {
            let mut log = Log::open(Variant::NoSync)?;
            put_all(&mut log, &[1, 2], acks);
            *store.lock().unwrap() = Some(log);
            Ok(())
        },
        |_, acked| verify(store.lock().unwrap().as_ref().unwrap(), acked),
    );
    assert_vacuous(explored, "the check never touched the simulated disk");
}

#[test]
fn a_check_that_ignores_the_acknowledgements() {
    let write = |_, acks: &Acks<u8>| workload(Variant::NoSync, acks);
    let check = || -> Outcome { verify(&Log::open(Variant::NoSync)?, &[]) };
    let explore = || Explore::new().depth(1);
    let explored = explore().run_with_recovery(write, |_, _, _| check());
    assert_vacuous(explored, "passes on an empty disk");
    assert_vacuous(
        explore().run(write, |_, _| check()),
        "passes on an empty disk",
    );
    assert_vacuous(
        explore().run_seeds(9, write, |_, _| check()),
        "`Explore::integrity`",
    );
    let explored = explore().integrity(true).run(write, |_, _| check());
    explored.assert();
    let fact = "whether acknowledged data survives";
    assert!(explored.to_string().contains(fact), "{explored}");
}

#[test]
fn a_check_of_only_the_first_acknowledgement() {
    let explore = |checked_max: usize| {
        Explore::new().depth(1).no_later_saves(true).run(
            |_, acks| workload(Variant::Correct, acks),
            |_, acked| {
                verify(
                    &Log::open(Variant::Correct)?,
                    &acked[..acked.len().min(checked_max)],
                )
            },
        )
    };
    assert_vacuous(explore(1), "all that follows the first acknowledgement");
    explore(usize::MAX).assert();
}

#[test]
fn an_acknowledgement_before_its_save_is_a_loss() {
    let explored = Explore::new().depth(1).run(
        |_, acks| {
            let mut log = Log::open(Variant::Correct)?;
            acks.ack(1);
            put_all(&mut log, &[1], acks);
            Ok(())
        },
        |_, acked| verify(&Log::open(Variant::Correct)?, acked),
    );
    assert!(!failure(explored).crashes.is_empty());
}

#[test]
fn no_seeds() {
    let explored = explore(Explore::new().seeds(0), Variant::NoSync);
    assert_vacuous(explored, "no crash was tried");
}

/// Its first acknowledgement comes before any operation, and its last one holds on an empty disk.
#[test]
fn a_workload_that_announces_and_deletes_is_not_vacuous() {
    let explored = Explore::new().run(
        |_, acks| {
            acks.ack("begun");
            fs::write("file", "")?;
            fs::File::open(".")?.sync_all()?;
            acks.ack("created");
            fs::write("other", "")?;
            acks.ack("deleting");
            Ok(fs::remove_file("file")?)
        },
        |_, acked| match (acked.last(), fs::exists("file")?) {
            (Some(&"created"), false) => Err("it is gone".into()),
            _ => Ok(()),
        },
    );
    explored.assert();
    assert!(!explored.to_string().contains("INCOMPLETE"), "{explored}");
}

#[test]
fn a_check_of_only_one_kind_of_acknowledgement() {
    // The orders begin after the first acknowledgements, which are examined whatever their kind.
    let write = |_, acks: &Acks<String>| -> Outcome {
        let users = (1..=17).map(|user| format!("user{user}"));
        for name in users.chain(["order1", "order2"].map(str::to_owned)) {
            fs::write("new", &name)?;
            fs::File::open("new")?.sync_all()?;
            fs::rename("new", &name)?;
            fs::File::open(".")?.sync_all()?;
            acks.ack(name);
        }
        Ok(())
    };
    let explore = |prefix: &str| {
        Explore::new().depth(1).run(write, |_, acked| {
            fs::read_dir(".")?;
            for name in acked.iter().filter(|name| name.starts_with(prefix)) {
                if fs::read(name)? != name.as_bytes() {
                    return Err("it is damaged".into());
                }
            }
            Ok(())
        })
    };
    assert_vacuous(explore("user"), "order1");
    explore("").assert();
}

#[test]
fn a_check_that_only_reads_a_log() {
    let explore = Explore::new().depth(1);
    let write = |_, acks: &Acks<u8>| workload(Variant::NoRepair, acks);
    let reads = |_, acked: &[u8]| verify(&Log::open(Variant::NoRepair)?, acked);
    assert_vacuous(explore.run(write, reads), "a crash can tear the end of log");
    let excused = explore.no_later_saves(true).run(write, reads);
    assert!(
        excused.failure.is_none() && excused.to_string().contains("`no_later_saves`"),
        "{excused}"
    );
    let forgets = |_, acked: &[u8]| -> Outcome {
        let mut log = Log::open(Variant::NoRepair)?;
        verify(&log, acked)?;
        Ok(log.put(9)?)
    };
    assert_vacuous(explore.run(write, forgets), "that is looked for");
    let saves = |variant| {
        move |_, acked: &[u8]| {
            Log::open(variant)?.put(9)?;
            verify(&Log::open(variant)?, &[acked, &[9]].concat())
        }
    };
    assert!(
        !failure(explore.run(write, saves(Variant::NoRepair)))
            .what
            .contains("vacuous")
    );
    explore.run(write, saves(Variant::Correct)).assert();
}

#[test]
fn a_check_that_verifies_no_contents() {
    let write = |_, acks: &Acks<u8>| -> Outcome {
        fs::write("new", "whole")?;
        fs::File::open("new")?.sync_all()?;
        fs::rename("new", "file")?;
        fs::File::open(".")?.sync_all()?;
        acks.ack(1);
        Ok(())
    };
    let check = |verifies: bool| {
        move |_, acked: &[u8]| -> Outcome {
            match fs::read("file") {
                Ok(found) if verifies && found != b"whole" => Err("it is damaged".into()),
                Err(_) if !acked.is_empty() => Err("it is lost".into()),
                _ => Ok(()),
            }
        }
    };
    assert_vacuous(Explore::new().run(write, check(false)), "only zeros");
    Explore::new()
        .integrity(true)
        .run(write, check(false))
        .assert();
    Explore::new().run(write, check(true)).assert();
}
