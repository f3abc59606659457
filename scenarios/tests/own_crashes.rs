//! `afterimage test --faults` on our own commands that change a user's files.

use afterimage_prerequisites::require;
use serde_json::Value;

use crate::corpus::{PLAN, STALE};
use crate::machine;
use crate::shell::{Shell, root};

/// Tests the command in a copy of the directory `d`. `check` runs in each state that a power cut or an
/// I/O error leaves. `$old` and `$new` are `d` before and after the command, and `$done` is not empty
/// once the command has succeeded.
fn survives(shell: &Shell, command: &str, check: &str) {
    survives_with("", shell, command, check);
}

fn survives_with(options: &str, shell: &Shell, command: &str, check: &str) {
    let home = shell.path("");
    let home = home.display();
    shell.put(
        "program",
        &format!("cd d; {command} > /dev/null && echo done"),
    );
    let variables = format!("old='{home}/d' new='{home}/new/d' done=$(cat \"$2\")");
    shell.put(
        "check",
        &format!("set -e; {variables}; cd \"$1/d\"\n{check}"),
    );
    shell.sh(
        "mkdir new; cp -r d new; cd new; sh ../program; ! diff -r d ../d",
        0,
    );
    let text = shell.sh(
        &format!(
            "afterimage test --faults all --profile posix-worst --time 30m --json report --copy d \
             {options} --check 'sh {home}/check' -- sh {home}/program"
        ),
        0,
    );
    let report: Value = serde_json::from_str(&shell.read("report")).unwrap();
    assert_eq!(report["complete"], true, "{text}");
    assert!(report["io_faults"]["tried"].as_u64() > Some(5), "{text}");
}

#[test]
fn keep_leaves_a_whole_file_or_none() {
    require!(machine::recorder());
    let shell = Shell::new();
    shell.sh(
        "mkdir d; afterimage shrink 1 --scenario store --mutant ack-before-sync -o d/f",
        0,
    );
    survives(
        &shell,
        "afterimage keep f --mutant ack-before-sync --budget 1 --dir tests/seeds",
        r#"for file in tests/seeds/*; do
               [ ! -e "$file" -a -z "$done" ] || cmp "$file" "$new/$file"
           done"#,
    );
}

#[test]
fn renew_leaves_the_old_file_or_the_new_one() {
    require!(machine::recorder());
    let shell = Shell::new();
    shell.sh("mkdir d", 0);
    shell.put("d/a.toml", STALE);
    survives(
        &shell,
        "afterimage renew a.toml",
        r#"cmp a.toml "$new/a.toml" || { [ -z "$done" ] && cmp a.toml "$old/a.toml"; }"#,
    );
}

#[test]
fn a_corpus_loses_no_plan_and_a_report_is_whole() {
    require!(machine::recorder());
    let shell = Shell::new();
    shell.sh("mkdir -p d/c/dense; echo '}' > d/report", 0);
    // The search replaces this file by one that is named after its contents.
    shell.put(
        "d/c/dense/00000000000000ff.plan",
        &format!("# corpus 1\n{PLAN}"),
    );
    // A second search adds other plans, which the check does not know.
    survives_with(
        "--no-later-saves",
        &shell,
        "afterimage run --corpus c --seeds 1 --out . --json report",
        r#"grep -q '@200 kill n1' c/dense/*
           for file in c/dense/*; do cmp "$file" "$new/$file" || cmp "$file" "$old/$file"; done
           [ "$(tail -n 1 report)" = } ]
           [ -n "$done" ] || exit 0
           grep -q digest report
           for file in "$new"/c/dense/*; do [ -e "c/dense/${file##*/}" ]; done"#,
    );
}

#[test]
fn log_repair_keeps_the_original_and_can_be_run_again() {
    require!(machine::recorder());
    let shell = Shell::new();
    let damaged = root().join("scenarios/tests/golden/v1/logs/damaged");
    shell.sh(
        &format!(
            "mkdir d; cp -r '{}' d/log; rm d/log/notes.txt d/log/*.tmp",
            damaged.display()
        ),
        0,
    );
    survives(
        &shell,
        "[ ! -e log.before-repair ] || { mv log.before-repair moved; sync .; }
         afterimage log repair log --yes",
        r#"for original in moved log.before-repair log; do [ ! -e $original ] || break; done
           diff -r -x LOCK $original "$old/log"
           if [ -z "$done" ]; then
               diff -rq -x LOCK log "$old/log" && exit
               rm -rf log.before-repair
               afterimage log repair log --yes
           fi
           afterimage log verify log --json report
           grep -q '"last_index": 24,' report"#,
    );
}
