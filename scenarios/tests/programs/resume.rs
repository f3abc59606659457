//! `--max-findings` and `--resume`.

use std::fs;

use afterimage_prerequisites::require;
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

use super::Shell;
use super::checked_runs::COUNTS;
use super::reports::assert_has;
use super::restarts::REPLACE;
use crate::machine::recorder;

/// Counts its runs, and interrupts the command at the seventh, which is past the probes. It reads the command's messages from
/// descriptor 3, because a file that it opens would be an input that changes.
const INTERRUPTS: &str = "#!/bin/sh
echo >> \"$RUNS\"
[ \"$(wc -l < \"$RUNS\")\" != 7 ] || { kill -INT $PPID; until grep -q stopping <&3; do :; done; }
exec ./check \"$@\"
";

#[test]
fn a_stopped_search_is_resumed_without_its_passed_checks() {
    require!(recorder());
    let shell = Shell::new();
    shell.script("it interrupts", INTERRUPTS);
    let command = |options: &str, program: &str| {
        format!(
            "export RUNS=$PWD/runs AFTERIMAGE_NO_NAMESPACES=1; exec afterimage test \
             --jobs 1 --allow-write . --no-later-saves --check \"exec './it interrupts'\" --json - {options} -- {program}"
        )
    };
    let runs = || fs::read(shell.path().join("runs")).unwrap().len();
    let stopped = shell.json(&command("", "./save sync sync 2> log 3< log"), 130);
    assert_eq!(stopped["complete"], false);
    assert!(
        shell
            .path()
            .join(stopped["recording_file"].as_str().unwrap())
            .exists()
    );
    let resume = format!("--resume {}", stopped["resume_file"].as_str().unwrap());

    let before = runs();
    let resumed = shell.json(&command(&resume, "./save sync sync"), 0);
    let (resumed_runs, before) = (runs() - before, runs());
    let whole = shell.json(&command("", "./save sync sync"), 0);
    assert_eq!(resumed["recording"], stopped["recording"]);
    assert_eq!(resumed["coverage"], whole["coverage"]);
    assert_eq!(
        (&resumed["complete"], &resumed["checks"]),
        (&true.into(), &whole["checks"])
    );
    assert!(resumed_runs < runs() - before);
    assert!(whole.get("resume_file").is_none());

    let refuses = |options: &str, program: &str, why: &str| {
        let said = shell.run_expecting(&command(options, program), 2).stderr;
        assert!(String::from_utf8_lossy(&said).contains(why), "{said:?}");
    };
    refuses(&resume, "./save : :", "another program");
    refuses(
        &format!("{resume} --integrity"),
        "./save sync sync",
        "other options",
    );
    refuses(
        "--resume check",
        "./save sync sync",
        "not a file for --resume",
    );
    shell.script("it interrupts", "#!/bin/sh\nexit 1\n");
    refuses(&resume, "./save sync sync", "./it interrupts has changed");
}

/// Checks the files with the module `rule`, and interrupts the command at its eighth run.
const IMPORTS: &str = "import os, signal, sys, rule
for line in sys.stdin:
    with open('runs/n', 'a') as runs:
        runs.write('.')
    if os.path.getsize('runs/n') == 8:
        if 'EDITS' in os.environ:
            print('ready', file=open('runs/ready', 'w'), flush=True)
            open('runs/edited').read()
        os.kill(os.getppid(), signal.SIGINT)
    print(rule.verdict(*line.rstrip().split('\\t')), flush=True)
";
const RULE: &str = "import subprocess
def verdict(*files): return 'lost' if subprocess.call(['./check', *files], stdout=2) else 'ok'
";

#[test]
fn a_search_starts_over_if_anything_that_its_check_has_read_has_changed() {
    require!(recorder());
    require!(afterimage_prerequisites::program("python3"));
    let edit = "echo '# edited' >> lib/rule.py";
    let during = format!(
        "export EDITS=1; mkfifo runs/ready runs/edited; (cat runs/ready; {edit}; : > runs/edited) >&2 &"
    );
    for (first, then, changed) in [
        ("", "touch lib/rule.py;", None),
        ("", "export SSH_TTY=other;", None),
        // Python does not open the source of a compiled module.
        ("", &*format!("{edit};"), Some("lib/rule.py")),
        ("", "echo >> check;", Some("/check")),
        ("", "cp lib/rule.py .;", Some("rule.py")),
        ("", "export STRICT=1;", Some("the variable STRICT")),
        (&during, "export EDITS=1;", Some("lib/rule.py")),
    ] {
        let shell = Shell::new();
        shell.run_expecting("mkdir lib runs state", 0);
        shell.script("serve.py", IMPORTS);
        shell.script("lib/rule.py", RULE);
        shell.run_expecting("python3 -m compileall -q lib", 0);
        let report = |before: &str, options: &str, name: &str, status| {
            let line = format!(
                "{before} export PYTHONPATH=$PWD/lib AFTERIMAGE_NO_NAMESPACES=1; \
                 exec afterimage test --jobs 1 --level 1 --allow-write runs --json {name} {options} \
                 --server 'python3 serve.py' -- ./save sync sync"
            );
            shell.run_expecting(&line, status);
            serde_json::from_slice::<Value>(&fs::read(shell.path().join(name)).unwrap()).unwrap()
        };
        let stopped = report(first, "", "1.json", 130);
        let resume = format!("--resume {}", stopped["resume_file"].as_str().unwrap());
        let notes = report(then, &resume, "2.json", 0)["notes"].to_string();
        match changed {
            None => assert_has(&notes, &["resumed with", "!started over"]),
            Some(what) => assert_has(&notes, &["!resumed with", &format!("{what} has changed")]),
        }
    }
}

#[test]
fn no_verdict_is_kept_without_the_files_that_its_check_has_read() {
    require!(recorder());
    let shell = Shell::new();
    shell.run_expecting("afterimage record -o a.rec -- ./save sync sync", 0);
    let explore = |more: &str| format!("afterimage explore a.rec --check ./check --json - {more}");
    let unwatched = shell.json(&explore("--max-memory 64K --no-sandbox"), 3);
    assert!(unwatched.get("resume_file").is_none());
    let stopped = shell.json(&explore("--max-memory 64K"), 3);
    let path = shell.path().join(stopped["resume_file"].as_str().unwrap());
    let mut file: Value = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
    file.as_object_mut()
        .unwrap()
        .remove("dependencies")
        .unwrap();
    shell.script("released", &file.to_string());
    let report = shell.json(&explore("--resume released"), 0);
    assert_has(&report["notes"].to_string(), &["started over"]);
}

#[test]
fn a_search_ends_after_max_findings() {
    require!(recorder());
    let shell = Shell::new();
    let all = shell.test("--check ./check", "./save : :", 1);
    let first = shell.test("--check ./check --max-findings 1", "./save : :", 1);
    assert_eq!(all["causes"].as_array().unwrap().len(), 2);
    assert_eq!(first["causes"].as_array().unwrap().len(), 1);
    assert_eq!(first["causes"][0]["kind"], "missing-sync");
    assert_eq!(first["complete"], false);
}

#[test]
fn an_old_or_new_search_of_a_release_resumes_under_its_own_rule() {
    /// What 0.1.0 hashes for `explore --old-or-new`. Its rule allowed backups, without an option.
    const RELEASED: &str = "CrashCheckArgs { check: None, server: None, compare: CompareArgs { \
        observe: None, in_between: false, old_or_new: true }, integrity: false, check_limit: 20s, \
        private_network: false, known: [] }";
    require!(recorder());
    let shell = Shell::new();
    let program = "sh -c 'mv save backup; sync; echo new > save; sync; rm backup'";
    let record = format!("afterimage record -o a.rec --copy save -- {program}");
    shell.run_expecting(&record, 0);
    let explore = |more: &str| format!("afterimage explore a.rec --old-or-new --json - {more}");
    let stop = |more: &str| {
        let report = shell.json(&explore(&format!("--max-memory 64K {more}")), 3);
        report["resume_file"].as_str().unwrap().to_owned()
    };
    shell.json(&explore(""), 1);

    let ours = stop("--allow-backups");
    shell.run_expecting(&explore(&format!("--resume {ours}")), 2);
    let text = fs::read(shell.path().join(ours)).unwrap();
    let mut file: Value = serde_json::from_slice(&text).unwrap();
    file["options"] = format!("{:#018x}", xxh3_64(RELEASED.as_bytes())).into();
    shell.script("released", &file.to_string());
    let stopped_again = stop("--resume released");
    for resume in ["released", "released --allow-backups", &stopped_again] {
        let report = shell.json(&explore(&format!("--resume {resume}")), 0);
        assert_eq!(report["complete"], true);
        assert!(report["notes"].to_string().contains("--allow-backups"));
    }
}

#[test]
fn a_search_that_is_stopped_among_the_next_runs_goes_on_with_the_rest() {
    require!(recorder());
    stop_among_next_runs("--observe ./show", 2);
    // Two restarts come first.
    stop_among_next_runs("--check ./counts", 4);
}

fn stop_among_next_runs(check: &str, last_run: u32) {
    // Counts the runs beside the temporary file, and interrupts the command at the last.
    let count = format!(
        "echo >> \"$RUNS\"; [ \"$(wc -l < \"$RUNS\")\" != {last_run} ] || {{ kill -INT $PPID; until grep -q stopping <&3; do :; done; }}"
    );
    let shell = super::restarts::shell(
        "cat log",
        &format!("if [ -e t ]; then {count}; fi; {REPLACE}; echo saved"),
    );
    shell.script("counts", &format!("#!/bin/sh\n{COUNTS}\n"));
    shell.run_expecting("mkdir runs state", 0);
    let run = |options: &str, status| {
        let command = format!(
            "export RUNS=$PWD/runs/n AFTERIMAGE_NO_NAMESPACES=1; exec afterimage test --jobs 1 --allow-write runs \
             --copy log {check} --json - {options} -- ./program 2> runs/log 3< runs/log"
        );
        let report = shell.json(&command, status);
        (report, fs::read(shell.path().join("runs/n")).unwrap().len())
    };
    let (stopped, first) = run("", 130);
    let (resumed, second) = run(&format!("--resume {}", stopped["resume_file"]), 0);
    let (whole, third) = run("", 0);
    assert_has(
        &resumed["notes"].to_string(),
        &["after a crash from an earlier search"],
    );
    assert_eq!(resumed["later_saves"], whole["later_saves"]);
    assert_eq!(resumed["complete"], true);
    assert!(second - first < third - second);
}
