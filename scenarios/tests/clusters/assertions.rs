//! The programs' own assertions, in the format of the Antithesis SDKs.

use afterimage_prerequisites::require;

use super::{KILL, REPLAY, cluster_file, toy};
use crate::shell::root;

const CUT: &str = "s1 @300 crash n1 keep=none down=50";

fn without_model(command: &str) -> String {
    format!("version = 1\nstart_limit = '2s'\n[[node]]\ncommand = '''{command}'''\n")
}

/// A shell command that reports an `always`.
pub fn always(condition: bool) -> String {
    let fields = r#""assert_type":"always","hit":true,"must_hit":true,"message":"it\u001b holds""#;
    let place = r#""location":{"file":"a.c","begin_line":7}"#;
    let line = format!(r#"{{"antithesis_assert":{{{fields},"condition":{condition},{place}}}}}"#);
    format!("printf '%s\\n' '{line}' > $ANTITHESIS_SDK_LOCAL_OUTPUT")
}

/// A shell command that keeps evaluating an `always` for long enough to be a workload.
pub fn own_workload() -> String {
    format!("for _ in 1 2 3; do {}; sleep 1; done", always(true))
}

#[test]
fn the_sdk_for_python_checks_a_file_without_a_model() {
    let shell = require!(toy());
    let sdk = root().join("target/clusters/antithesis");
    let hint = "run programs/clusters/install antithesis";
    require!(sdk.exists().then_some(()).ok_or(hint));
    shell.put("counter.py", include_str!("counter.py"));
    let file = |bug| {
        let env = format!(
            "env = {{ BUG = '{bug}', PYTHONPATH = '{}' }}",
            sdk.display()
        );
        without_model("exec /usr/bin/python3 counter.py") + &env
    };
    let points = [
        "reached 2 of the programs' 3 assertions",
        "unreached a gets long",
    ];
    shell.replays(
        &file(""),
        "s1 @300 await any until=commits\ns2 @300 kill any down=50",
        0,
        &points,
    );
    let expected = [
        "fail(a is not behind b)",
        "n1 has failed its assertion at",
        "counter.py:11",
        "sizes",
    ];
    shell.replays(&file("no-sync"), CUT, 1, &expected);

    shell.put("toy.toml", &format!("faults = ['kill']\n{}", file("")));
    shell.prints("cluster toy.toml --seeds 2 --json r", 0, &points);
    let report: serde_json::Value = shell.read("r").parse().unwrap();
    let runs = &report["programs"]["assertions"];
    assert_eq!(
        [&runs["a restart finds data"], &runs["a gets long"]],
        [2, 0]
    );
    shell.put(
        "toy.toml",
        &format!("faults = ['power-cut']\n{}", file("no-sync")),
    );
    shell.prints(
        "cluster toy.toml --seeds 2 --no-shrink --out o",
        1,
        &expected[1..],
    );
    shell.sh("grep -q 'a is not behind b' o/*.html", 0);
}

#[test]
fn an_assertion_of_a_client_counts_beside_the_model() {
    let shell = require!(toy());
    let file = |before: String| {
        let client = format!("'''{before}; exec ./toy client add'''");
        cluster_file("set", 1, "").replace(r#"["./toy", "client", "add"]"#, &client)
    };
    let greeting = "echo 'Assertion output will be sent to: \"x\"'";
    shell.replays(
        &file(format!("{greeting}; {}", always(true))),
        KILL,
        0,
        &["reached 1 of"],
    );
    let text = shell.replays(
        &file(always(false)),
        KILL,
        1,
        &["ms c1 has failed its assertion at a.c:7"],
    );
    assert!(!text.contains('\u{1b}'), "{text}");
    let torn = "echo '{\"antithesis_assert\"' > $ANTITHESIS_SDK_LOCAL_OUTPUT".to_owned();
    shell.replays(&file(torn), KILL, 3, &["c1 has written a bad assertion"]);
    let elsewhere = format!("ANTITHESIS_SDK_LOCAL_OUTPUT=/dev/null; {}", always(false));
    shell.replays(&file(elsewhere), KILL, 0, &[]);
}

#[test]
fn a_file_without_a_model_proves_nothing_without_assertions() {
    let shell = require!(toy());
    let expected = "the file has no `model`, and no assertion was evaluated within 2000 ms";
    shell.replays(
        &without_model("BUG= exec ./toy server"),
        KILL,
        3,
        &[expected],
    );
    let gap = "no assertion that can fail was evaluated";
    for (kind, status) in [("always", 0), ("sometimes", 3)] {
        let command = own_workload().replace("always", kind) + "; sleep 100";
        let text = shell.replays(&without_model(&command), KILL, status, &[]);
        assert_eq!(text.contains(gap), status == 3, "{text}");
    }
}

#[test]
fn an_assertion_at_each_start_checks_only_a_node_that_goes_on_working() {
    let shell = require!(toy());
    let write = "echo x >> /data/log";
    let writes = format!("for _ in 1 2 3; do {write}; sleep 1; done");
    let check = always(true);
    let reader = "[final]\ncommand = 'BUG= ./toy final read 10.0.0.1 >&2'";
    for (script, tables, status) in [
        (format!("{check}; {write}"), "", 3),
        (format!("{check}; {write}; sleep 2; {write}"), "", 3),
        (format!("{writes}; {check}"), "", 3),
        (format!("{check}; {write}"), "[final]\ncommand = 'true'", 3),
        (format!("{check}; {write}"), reader, 0),
        (format!("{check}; {writes}"), "", 0),
        (format!("{write}; {}", own_workload()), "", 0),
    ] {
        let file = without_model(&format!("{script}; BUG= exec ./toy server")) + tables;
        // Restarts repeat the assertion, and are no workload either.
        let steps = "s1 @100 kill n1 down=50\ns2 @1300 kill n1 down=50\ns3 @2500 kill n1 down=50";
        shell.put_cluster(&file.replace("'2s'", "'5s'"), steps);
        shell.sh("sed -i s/ms=1000/ms=2600/ a.plan", 0);
        let text = shell.prints(REPLAY, status, &[]);
        assert_eq!(text.contains("under a workload"), status == 3, "{text}");
    }
}

#[test]
fn a_declaration_alone_checks_nothing() {
    let shell = require!(toy());
    let declared = always(true).replace(r#""hit":true"#, r#""hit":false"#);
    let unreachable = (declared.replace("always", "reachability"))
        .replace(r#""must_hit":true"#, r#""must_hit":false"#);
    let started = always(true)
        .replace("always", "sometimes")
        .replace("holds", "starts");
    let server = |script: &str| without_model(&format!("{script}; {started}; sleep 100"));
    let client = "[[client]]\ncommand = ['sleep', '100']";
    shell.replays(
        &server(&unreachable),
        KILL,
        3,
        &["blind the file has no `model`"],
    );
    shell.replays(
        &(server(&unreachable) + client),
        KILL,
        3,
        &["under a workload"],
    );
    let serves = without_model(&format!("{unreachable}; {started}; BUG= exec ./toy server"));
    let asks = "[[client]]\ncommand = 'BUG= exec ./toy client add >&2'";
    shell.replays(&(serves + asks), KILL, 0, &[]);

    let other = own_workload().replace("holds", "is another");
    let gap = "holds` was declared, but not evaluated";
    shell.replays(&server(&format!("{declared}; {other}")), KILL, 3, &[gap]);
    shell.replays(
        &server(&format!("{declared}; {}", own_workload())),
        KILL,
        0,
        &[],
    );
    let optional = declared.replace(r#""must_hit":true"#, r#""must_hit":false"#);
    shell.replays(&server(&format!("{optional}; {other}")), KILL, 0, &[]);
}

/// The SDKs for Go and Java do that, and write nothing if it fails.
#[test]
fn the_file_for_assertions_can_be_truncated() {
    let shell = require!(toy());
    let truncate = "dd if=/dev/null of=$ANTITHESIS_SDK_LOCAL_OUTPUT seek=1 && truncate -s 0 $ANTITHESIS_SDK_LOCAL_OUTPUT";
    let command = format!("{truncate} && {}; sleep 100", own_workload());
    shell.replays(&without_model(&command), KILL, 0, &[]);
}

/// The file may have lost its line `model`, and the history would then go unchecked.
#[test]
fn a_file_without_a_model_refuses_a_history() {
    let shell = require!(toy());
    let file = |rest: &str| {
        let client = format!("[[client]]\ncommand = '''{} & {rest}'''", own_workload());
        without_model("BUG=late-sync exec ./toy server") + &client
    };
    let expected = "c1 has printed an operation, but the file has no `model` to check it against";
    shell.replays(&file("BUG= exec ./toy client add"), CUT, 3, &[expected]);
    let log = r#"echo '{"type":"info","text":"started"}'; echo invoke; BUG= ./toy client add >&2"#;
    shell.replays(&file(log), KILL, 0, &[]);
}

#[test]
fn a_program_that_buffers_its_assertions_is_a_blind_gap() {
    let shell = require!(toy());
    let open = "exec 3> $ANTITHESIS_SDK_LOCAL_OUTPUT";
    for (written, status) in [("", 3), ("{}\\n{", 3), ("{}\\n", 0)] {
        let command = format!(
            "{}; {open}; printf '{written}' >&3; sleep 999",
            always(true)
        );
        let text = shell.replays(&without_model(&command), "", status, &[]);
        assert_eq!(
            text.contains("flushed its assertions"),
            status == 3,
            "{text}"
        );
    }
}
