//! A store with several bugs, and a pass that is limited.

use std::io::{ErrorKind, Write};
use std::process::Command;

use afterimage_disk::explore::{Acks, Explore, Explored, Inconsistent};
use afterimage_disk::std_fs::{self as fs, File};

use super::failure;

/// Its index is never synced, and it ignores a failed sync of its data.
fn explore(explore: Explore) -> Explored {
    explore.depth(1).run(
        |_, acks| {
            let mut data = File::create("data")?;
            let mut index = File::create("index")?;
            File::open(".")?.sync_all()?;
            data.write_all(b"d")?;
            drop(data.sync_all());
            index.write_all(b"i")?;
            acks.ack(());
            Ok(())
        },
        |_, acked| {
            for name in ["data", "index"] {
                let found = match fs::read(name) {
                    Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
                    found => found?,
                };
                if !acked.is_empty() && found != name.as_bytes()[..1] {
                    return Err(Inconsistent::new(format!("the {name} is lost")).into());
                }
            }
            Ok(())
        },
    )
}

/// What the present test writes to its standard error in a child process, under the harness.
fn shown_by_child() -> String {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args([std::thread::current().name().unwrap(), "--exact"]);
    command
        .env("IS_CHILD", "1")
        .env_remove("RUST_TEST_NOCAPTURE");
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn a_known_failure_does_not_hide_the_next() {
    let faults = Explore::new().io_faults(true);
    assert_eq!(failure(explore(faults)).what, "the index is lost");
    let next = failure(explore(faults.known(&["index is"])));
    assert_eq!(next.what, "the data is lost");
    let text = explore(faults.known(&["index is", "data is"])).to_string();
    assert!(
        text.starts_with("no new failure") && text.contains("ONLY KNOWN"),
        "{text}"
    );
}

#[test]
#[should_panic = "must not be empty"]
fn an_empty_text_is_refused() {
    Explore::new().known(&[""]);
}

#[test]
fn a_failure_is_not_shrunk_into_another() {
    // The fault fails the workload before any crash is tried. Without faults, a crash fails the check.
    let explored = Explore::new().io_faults(true).run(
        |_, acks| {
            fs::write("data", "d").map_err(|_| Inconsistent::new("a wrong answer"))?;
            acks.ack(());
            Ok(())
        },
        |_, acked| Ok(acked.iter().try_for_each(|()| fs::read("data").map(drop))?),
    );
    assert_eq!(failure(explored).what, "a wrong answer");
}

#[test]
fn the_limits_of_a_pass_are_shown_under_the_harness_or_fail_it() {
    let ending_early = |explore: Explore| {
        explore.integrity(true).known(&["gives up"]).run(
            |_, _: &Acks<()>| {
                File::create("data")?;
                Err("the workload gives up".into())
            },
            |_, _| Ok(fs::read_dir(".").map(drop)?),
        )
    };
    if std::env::var_os("IS_CHILD").is_some() {
        explore(Explore::new().known(&["index is", "fixed"])).assert();
        return ending_early(Explore::new()).assert();
    }
    let shown = shown_by_child();
    assert_eq!(
        shown.matches("the search is INCOMPLETE").count(),
        1,
        "{shown}"
    );
    assert!(shown.contains("\"fixed\" occurred in 0 runs"), "{shown}");
    assert!(shown.contains("\"index is\" occurred in") && shown.matches(" 0 runs").count() == 1);
    let demanding = Explore::new().require_complete(true);
    assert!(failure(ending_early(demanding)).what.contains("INCOMPLETE"));
    let demanding = demanding.known(&["index is"]);
    explore(demanding).assert();
    assert!(
        failure(explore(demanding.seeds(9)))
            .what
            .contains("`seeds`")
    );
}
