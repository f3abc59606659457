//! Checks see the files where the program saw them, do not disturb each other, and leave nothing
//! running.

use std::fs;
use std::net::TcpListener;

use afterimage_prerequisites::{program, require};
use serde_json::{Value, json};

use super::Shell;
use crate::machine::{namespaces, recorder};

const WITHOUT: &str = "AFTERIMAGE_NO_NAMESPACES=1";
/// Few states, for checks that start slowly.
const QUICK: &str = "--profile ext4-ordered --level 1";

/// Stores its own path, and a link by that path. `$1` syncs the link's target. Its length stays
/// the same, so only a check that is seen to open it tells the states apart.
const LINK: &str = "#!/bin/sh
pwd > path; ln -s \"$PWD/v1\" f; echo none > v1; sync path v1 .
echo data | dd of=v1 conv=notrunc status=none; $1 v1; echo saved
";
const READ_LINK: &str = "#!/bin/sh
[ -s \"$2\" ] || exit 0
read -r path < \"$1/path\" && [ -e \"$path/v1\" ] || { echo 'the path is gone'; exit 1; }
grep -qs data \"$1/f\" || { echo \"$path/f is lost\"; exit 1; }
";
const SERVE: &str = "#!/bin/sh
while read -r dir acks; do ./check \"$dir\" \"$acks\" && echo ok; done
";

fn with_links() -> Shell {
    let shell = Shell::new();
    shell.script("link", LINK);
    shell.script("check", READ_LINK);
    shell.script("serve", SERVE);
    shell
}

fn notes(report: &Value) -> String {
    report["notes"].to_string()
}

#[test]
fn absolute_paths_and_links_lead_to_the_state() {
    require!(recorder());
    require!(namespaces());
    let shell = with_links();
    shell.run_expecting("afterimage record -o safe.rec -- ./link sync", 0);
    shell.run_expecting("afterimage record -o unsafe.rec -- ./link :", 0);
    for check in ["--check ./check", "--server ./serve"] {
        let options = format!("{check} {QUICK} --no-later-saves --jobs 2 --json -");
        let safe = shell.json(&format!("afterimage explore safe.rec {options}"), 0);
        assert_eq!(safe["warnings"], json!([]));
        assert!(!notes(&safe).contains("namespace"), "{safe}");
        let found = shell.json(&format!("afterimage explore unsafe.rec {options}"), 1);
        assert_eq!(found["causes"][0]["says"], "DIR/f is lost");
        assert_eq!(found["causes"][0]["missing"]["sync"], "v1");
    }
    let refused = shell.run_expecting(
        &format!("{WITHOUT} afterimage explore safe.rec --check ./check"),
        2,
    );
    assert!(String::from_utf8_lossy(&refused.stderr).contains("symbolic links"));
}

/// The recovery rewrites a file in place, through the stored path.
#[test]
fn a_recovery_through_the_stored_path_gets_a_second_crash() {
    require!(recorder());
    require!(namespaces());
    let shell = with_links();
    let recover = "[ -s \"$2\" ] || exit 0\necho data > \"$path/v1\"\n";
    shell.script("check", &format!("{READ_LINK}{recover}"));
    for check in ["--check ./check", "--server ./serve"] {
        let report = shell.test(&format!("{check} {QUICK} --depth 2"), "./link sync", 1);
        assert_eq!(report["causes"], json!([]));
        assert_eq!(report["second_crash"][0]["says"], "DIR/f is lost");
    }
}

#[test]
fn a_check_finds_nothing_of_the_previous_one() {
    require!(recorder());
    require!(namespaces());
    let shell = Shell::new();
    let check = r#"#!/bin/sh
[ "$(cd "$1" && pwd -P)" = "$(cat "$1/path")" ] || { echo 'another path'; exit 1; }
[ ! -e "$1.log" ] && [ ! -e "$1/new" ] && [ ! -x "$2" ] || { echo 'left over'; exit 1; }
echo | tee "$1.log" "$1/new" >> "$1/path"; echo more >> "$1/path"; chmod +x "$2"
"#;
    shell.script("check", check);
    let options = format!("{QUICK} --integrity --jobs 1 --setup 'pwd -P > path' --check ./check");
    let report = shell.test(&options, "touch a b", 0);
    assert_eq!(report["warnings"], json!([]));
}

/// The directory has enough files to be reused as a whole.
#[test]
fn what_a_check_has_mounted_is_gone_in_the_next() {
    require!(recorder());
    require!(namespaces());
    let shell = Shell::new();
    shell.script(
        "check",
        "#!/bin/sh\n[ -e $1/d/1 ] && mount -t tmpfs none $1/d\n",
    );
    let setup = "--setup 'mkdir d; cd d; touch $(seq 40)'";
    shell.run_expecting(&format!("afterimage record -o a.rec {setup} -- touch a"), 0);
    let explore =
        format!("afterimage explore a.rec {QUICK} --integrity --jobs 1 --check ./check --json -");
    let report = shell.json(&format!("unshare -Urm {explore} --no-sandbox"), 0);
    assert!(!notes(&report).contains("namespace"), "{report}");
}

/// Each daemon holds the lock as long as it lives, so the next check can't get it.
#[test]
fn no_daemon_outlives_its_check() {
    require!(recorder());
    let shell = Shell::new();
    let daemon = "#!/bin/sh\nls $1\nexec 9> lock\nflock -n 9 || { echo 'it lives'; exit 1; }\n\
                  (setsid sh -c 'echo > started; tail -f /dev/null & wait' &)\n\
                  read -r _ < started\n[ -z \"$THEN\" ] || eval \"$THEN\"\n";
    shell.script("daemon", daemon);
    shell.run_expecting("mkfifo started; afterimage record -o a.rec -- touch a", 0);
    let explore = format!(
        "afterimage explore a.rec {QUICK} --integrity --jobs 1 --allow-write . --check ./daemon"
    );
    for mode in ["", WITHOUT] {
        for (then, limit, status) in [
            ("", "20s", 0),
            ("tail -f /dev/null", "100ms", 2),
            ("while kill -INT $PPID; do :; done", "20s", 130),
        ] {
            let line = format!("THEN='{then}' {mode} {explore} --check-limit {limit}");
            let output = shell.run_expecting(&line, status);
            assert!(!format!("{output:?}").contains("it lives"), "{output:?}");
            shell.run_expecting("flock -n lock true", 0);
        }
    }
}

#[test]
fn without_namespaces_the_report_says_so() {
    require!(recorder());
    let shell = Shell::new();
    let check = r#"--check '[ "$AFTERIMAGE_JOB" -lt 2 ] && ls "$1" >&3 #'"#;
    let line = format!(
        "{WITHOUT} afterimage test --integrity --jobs 2 {check} --json - -- touch a 3> seen"
    );
    assert!(notes(&shell.json(&line, 0)).contains("without namespaces"));
    assert!(shell.run("grep -q a seen").status.success());
}

/// Checks name their temporary files after `$$`.
#[test]
fn checks_of_different_jobs_have_different_process_ids() {
    require!(recorder());
    let shell = Shell::new();
    shell.test(
        "--jobs 2 --allow-write . --check 'mkdir tmp.$$ && ./check'",
        "./save sync sync",
        0,
    );
}

#[test]
fn a_check_that_needs_the_processes_of_the_host_runs_without_namespaces() {
    require!(recorder());
    require!(namespaces());
    let shell = Shell::new();
    let check = format!("grep -q . /proc/{}/cmdline", std::process::id());
    let report = shell.test(
        &format!("--integrity --check '{check} && ls'"),
        "touch a",
        0,
    );
    assert!(report["warnings"].to_string().contains("in namespaces"));
}

/// Connects to the port `$2` unless it is 0, and listens on the port `$1`.
const LISTEN: &str = r#"#!/bin/bash
[ "$2" = 0 ] || exec 3<> "/dev/tcp/127.0.0.1/$2" || exit 1
exec python3 -IS -c 'import os, sys, _socket as socket
os.listdir(sys.argv[2])
server = socket.socket()
server.bind(("127.0.0.1", int(sys.argv[1])))
server.listen()' "$1" "$3"
"#;

#[test]
fn the_network_is_that_of_the_host_unless_a_private_one_is_asked_for() {
    require!(recorder());
    require!(namespaces());
    require!(program("python3"));
    let shell = Shell::new();
    shell.script("listen", LISTEN);
    let host = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = host.local_addr().expect("an address").port();
    let options = format!("{QUICK} --integrity --jobs 2 --check");
    let on_host = format!("--allow-network {options} './listen 0 {port}'");
    let report = shell.test(&on_host, "touch a", 0);
    assert_eq!(report["warnings"], json!([]));
    let private = format!("--private-network {options}");
    let report = shell.test(&format!("{private} './listen {port} 0'"), "touch a", 0);
    assert!(!notes(&report).contains("one at a time"), "{report}");
    let line = format!("test {private} './listen 0 {port}' -- touch a");
    shell.refuses(&line, 2, "refused");
}

/// The server keeps its address, so it is certain to be seen.
#[test]
fn checks_with_the_same_address_run_one_at_a_time() {
    require!(recorder());
    require!(namespaces());
    require!(program("python3"));
    let shell = Shell::new();
    let serve = "#!/bin/sh\nexec python3 -IS -c 'import os, sys, _socket as socket\n\
                 server = socket.socket(socket.AF_UNIX)\n\
                 server.bind(\"\\0\" + sys.argv[1])\nserver.listen()\n\
                 for line in sys.stdin: os.listdir(line.split()[0]); print(\"ok\", flush=True)' \"$PWD$1\"\n";
    shell.script("serve", serve);
    let test = |options: &str| {
        notes(&shell.test(&format!("--integrity --jobs 2 {options}"), "touch a b", 0))
    };
    let fixed = test("--server ./serve");
    assert!(
        fixed.contains("one at a time: each listens on @"),
        "{fixed}"
    );
    assert!(fixed.contains("--private-network"), "{fixed}");
    for parallel in [
        "--server ./serve --private-network",
        "--server './serve $AFTERIMAGE_JOB'",
    ] {
        assert!(!test(parallel).contains("one at a time"), "{parallel}");
    }
}

/// The third call is the first of the search.
#[test]
fn a_check_that_finds_its_address_in_use_is_repeated_alone() {
    require!(recorder());
    let shell = Shell::new();
    let check = "#!/bin/sh\nmkdir 1 || mkdir 2 || ! mkdir 3 || \
                 { echo 'bind: Address already in use'; exit 1; }\nls \"$1\"\n";
    shell.script("check", check);
    let report = shell.test(
        "--jobs 2 --integrity --allow-write . --check ./check",
        "touch a b",
        0,
    );
    assert!(notes(&report).contains("one at a time"), "{report}");
}

/// Root tries this as `nobody`, who gets a user namespace.
#[test]
fn an_ordinary_user_stays_who_it_is() {
    require!(recorder());
    require!(namespaces());
    let shell = with_links();
    shell.run_expecting("chmod 777 .; afterimage record -o a.rec -- ./link sync", 0);
    shell.run_expecting("chmod 644 a.rec", 0);
    let as_user = "#!/bin/sh\n[ $(id -u) = 0 ] || exec \"$@\"\nexec 3< \"$1\"; shift\n\
                   exec setpriv --reuid 65534 --regid 65534 --clear-groups /proc/self/fd/3 \"$@\"\n";
    shell.script("as-user", as_user);
    let options = "--private-network --allow-write . --check 'id -u > user; ./check' --json -";
    let options = format!("--trust-recording --no-later-saves {options}");
    let report = shell.json(&format!("./as-user afterimage explore a.rec {options}"), 0);
    assert!(!notes(&report).contains("namespace"), "{report}");
    let own = String::from_utf8(shell.run("id -u").stdout).expect("text");
    let user = fs::read_to_string(shell.path().join("user")).expect("the check has run");
    assert_eq!(user, if own == "0\n" { "65534\n" } else { &own });
}
