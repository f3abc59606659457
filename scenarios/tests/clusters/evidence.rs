//! A report names the process and the node of each operation, and quotes the logs where they matter.

use afterimage_prerequisites::require;
use serde_json::{Value, json};

use super::{CUT, KILL, REPLAY, cluster_file, toy};
use crate::machine::browser;
use crate::page::visited;
use crate::shell::Shell;

/// The description of the run, and its events.
fn events(shell: &Shell) -> (Value, Vec<Value>) {
    let text = shell.read("events");
    let mut lines = (text.lines()).map(|line| serde_json::from_str::<Value>(line).unwrap());
    (lines.next().unwrap()["run"].take(), lines.collect())
}

fn opening(shell: &Shell) -> Value {
    let (run, mut events) = events(shell);
    events[run["opens"].as_u64().unwrap() as usize].take()
}

/// The node runs `script` in place of its server when it is started again.
fn restarting_with(script: &str) -> String {
    let command = format!("'''if test -e /data/log; then {script}; fi; exec ./toy server'''");
    cluster_file("set", 1, "").replace(r#"["./toy", "server"]"#, &command)
}

#[test]
fn each_operation_has_its_process_and_the_node_that_answered() {
    let shell = require!(toy());
    // The last read goes to the backup, which has missed some numbers.
    let file = cluster_file("set", 2, "ignores-backup");
    shell.put_cluster(&file, "s1 @300 kill n2 down=500");
    shell.prints(
        &format!("{REPLAY} --trace --events events --html page.html"),
        1,
        &[
            "c1 ok add null 1, answered by n1 (c1/0)",
            ", answered by n1, ends with ok",
            "final/0: read null -> ",
            " elements, answered by n2, ends with ok",
        ],
    );
    let (_, events) = events(&shell);
    let replies = events.iter().filter(|it| it["k"] == "reply");
    let mut actors = Vec::from_iter(replies.map(|it| json!([it["process"], it["by"]])));
    actors.dedup();
    assert_eq!(actors, [json!(["c1/0", 1]), json!(["final/0", 2])]);

    let script = "visit(async (saw) => { const read = E.findLast((e) => e.k === 'reply'); \
                  saw.label = label(E[read.ask], read).replace(/ -. \\d+/, ''); \
                  saw.opens = E[chosen].k; saw.log = $('#disk [aria-pressed=true]').textContent; });";
    let expected = json!({
        "ready": true,
        "label": "final/0: read null elements at n2",
        "opens": "killed",
        "log": "n2",
        "errors": [],
    });
    assert_eq!(visited(&require!(browser()), &shell, script), expected);
}

#[test]
fn a_crash_is_quoted_with_its_reason() {
    let shell = require!(toy());
    let crash = "seq -f 'option %g' 3; echo the magic is wrong; seq -f 'frame %g' 300; exit 1";
    shell.put_cluster(&restarting_with(crash), KILL);
    let expected = [
        "fail(node-restarts)",
        "n1 | the magic is wrong",
        "n1 | frame 300",
    ];
    let text = shell.prints(&format!("{REPLAY} --events events"), 1, &expected);
    assert!(!text.contains("No cause"), "{text}");
    let (run, _) = events(&shell);
    assert!(run["quoted"].to_string().contains("the magic is wrong"));
    assert_eq!(opening(&shell)["k"], "log");
}

#[test]
fn the_logs_open_where_the_service_has_stopped() {
    let shell = require!(toy());
    let wait =
        "echo lost the lease; for i in $(seq 40); do echo waits $i; sleep 0.1; done; exec sleep 99";
    shell.put_cluster(&restarting_with(wait), KILL);
    let expected = [
        "fail(serves-again)",
        "The logs since the last successful write of c1, at ",
        "n1 | lost the lease",
        "n1 | waits 40",
    ];
    shell.prints(&format!("{REPLAY} --events events"), 1, &expected);
    assert_eq!(opening(&shell)["k"], "killed");

    shell.put_cluster(&cluster_file("set", 1, "late-sync"), CUT);
    shell.prints(&format!("{REPLAY} --events events"), 1, &["elements-kept"]);
    assert_eq!(opening(&shell)["k"], "crash");
}
