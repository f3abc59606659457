//! What a reader gets: one short finding for each cause, the right line, and only verified fixes.

use afterimage_prerequisites::{program, require};
use afterimage_recorder::recording::Recording;
use serde_json::{Value, json};

use super::Shell;
use crate::machine::recorder;

const REPLACE: &str = "= fix: write a temporary file";

/// With the files `a` and `b`, and other versions of them in `new/` and `new.tar`.
fn shell() -> Shell {
    let shell = Shell::new();
    let files = "seq 3 > a; seq 4 > b; mkdir new; seq 200 > new/a; seq 9 > new/b";
    shell.run_expecting(&format!("{files}; tar cf new.tar -C new a b"), 0);
    shell
}

/// The report of a test that fails, as text and as JSON.
#[track_caller]
pub fn failure(shell: &Shell, arguments: &str) -> (String, Value) {
    let output = shell.run_expecting(&format!("afterimage test --json - {arguments}"), 1);
    let text = String::from_utf8(output.stderr).expect("text");
    // Lines of progress may come first.
    let lines = text
        .split_inclusive('\n')
        .skip_while(|line| line.starts_with(' '));
    (
        lines.collect(),
        serde_json::from_slice(&output.stdout).expect("JSON"),
    )
}

/// A part that begins with `!` must be absent.
#[track_caller]
pub fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        let absent = part.strip_prefix('!');
        assert_eq!(
            text.contains(absent.unwrap_or(part)),
            absent.is_none(),
            "{part}:\n{text}"
        );
    }
}

#[test]
fn rewrites_are_one_short_finding_however_many_states_faults_and_files_show_them() {
    require!(recorder());
    for (command, files) in [
        ("tar xf new.tar", json!(["a", "b"])),
        ("cp new/a new/b .", json!(["a", "b"])),
        ("cp -b new/a a", json!(["a"])),
        ("sh -c 'mv a b; cp new/a a'", json!(["a"])),
        ("sh -c '{ mv t a; seq 5; } > t'", json!(["a"])),
        ("sed -i.old s/1/x/ a", json!(["a"])),
        ("dd if=new/a of=a conv=notrunc status=none", json!(["a"])),
    ] {
        let (text, report) = failure(&shell(), &format!("--copy . --faults full -- {command}"));
        assert_has(
            &text,
            &[
                "\n1 finding on",
                REPLACE,
                "= verified: ",
                "!INCOMPLETE",
                "!preload",
            ],
        );
        assert!(text.lines().count() <= 20, "{text}");
        assert_eq!(report["causes"][0]["rewritten"], files, "{text}");
    }
}

#[test]
fn a_real_program_that_follows_the_fix_passes() {
    require!(recorder());
    let (shell, options) = (shell(), "--copy a --observe 'cat a' --faults all");
    let (text, _) = failure(
        &shell,
        &format!("{options} -- sh -ec 'seq 5 > a; echo saved'"),
    );
    assert_has(
        &text,
        &[
            "\n1 finding on",
            REPLACE,
            "= also: a failed write",
            "\n       -1\n",
        ],
    );
    shell.test(
        options,
        "sh -ec 'seq 5 > t; sync t; mv t a; sync .; echo saved'",
        0,
    );
}

#[test]
fn a_program_with_a_temporary_file_is_only_told_to_stop_at_an_error() {
    require!(recorder());
    let program = "sh -c 'seq 5 > t && sync t && mv t a && sync .; echo saved'";
    let (text, _) = failure(
        &shell(),
        &format!("--copy a --observe 'cat a' --faults all -- {program}"),
    );
    assert_has(
        &text,
        &["\n1 finding on", "= fix: stop at the error", "!temporary"],
    );
}

#[test]
fn a_fix_that_was_not_shown_to_work_is_not_stated() {
    require!(recorder());
    for (arguments, why) in [
        // A database is written in pages, and is no longer written as a whole once it has grown.
        (
            "--setup 'printf %1024s > a' -- dd if=/dev/zero of=a count=2 conv=notrunc",
            "in-place",
        ),
        // The two files must change together.
        (
            "--observe 'cat a b' -- cp new/a new/b .",
            "the check still fails",
        ),
        (
            "--observe 'ls -A; cat a' -- cp new/a a",
            "the check still fails",
        ),
        ("--setup 'ln a link' -- cp new/a a", "hard links"),
        (
            "--max-findings 1 -- cp new/a a",
            "ended before a fix was verified",
        ),
        ("--max-findings 1 -- sed -i s/1/x/ a", "not verified"),
        ("--observe 'cat a' -- sh -c 'seq 900 >> a'", "#torn-writes"),
    ] {
        let (text, _) = failure(&shell(), &format!("--copy . {arguments}"));
        assert_has(
            &text,
            &[why, "= see: docs/causes.md#", "!= fix", "!= verified"],
        );
    }
    let arguments = "--copy . --observe 'cat a b' --faults full@write2 -- cp new/a new/b .";
    let (text, report) = failure(&shell(), arguments);
    assert_eq!(
        report["io_faults"]["findings"][0].get("fix"),
        Some(&Value::Null),
        "{text}"
    );
}

#[test]
fn another_bug_beside_a_rewrite_stays_a_finding_and_the_worse_comes_first() {
    require!(recorder());
    let program = "sh -c 'mv b c; echo moved; seq 5 > a; echo saved'";
    let (text, _) = failure(
        &shell(),
        &format!("--copy . --observe 'ls; cat a' -- {program}"),
    );
    let sync = "= fix: fsync the directory";
    assert_has(
        &text,
        &["\n2 findings on", REPLACE, sync, "and the other fix, all"],
    );
    assert!(text.find(REPLACE) < text.find(sync), "{text}");
}

#[test]
fn merged_shards_show_their_findings_in_full() {
    require!(recorder());
    let shell = shell();
    shell.run_expecting("afterimage record -o r.rec --copy . -- tar xf new.tar", 0);
    for shard in 0..2 {
        shell.run(&format!(
            "afterimage explore r.rec --shard {shard}/2 --json {shard}.json"
        ));
    }
    let text = shell
        .run_expecting("afterimage merge 0.json 1.json", 1)
        .stdout;
    let parts = ["\n1 finding on", REPLACE, "of one shard", "--crash"];
    assert_has(&String::from_utf8_lossy(&text), &parts);
}

#[test]
fn the_evidence_has_only_the_files_concerned() {
    require!(recorder());
    let program = "sh -c 'seq 5 > a2; mv b other; rm a'";
    let observe = "--observe 'cat a 2> /dev/null || cat a2'";
    let (text, _) = failure(&shell(), &format!("--copy . {observe} -- {program}"));
    assert_has(&text, &["write    a2", "delete   a\n", "!other"]);
    let program = "sh -ec 'rm b; cp new/a a'";
    let (_, report) = failure(&shell(), &format!("--copy . --faults full -- {program}"));
    assert_eq!(
        report["io_faults"]["findings"][0]["lost"],
        json!(["a has 0 bytes instead of 692"])
    );
}

const LIBRARY: &str = "import os
def put(n):
    with open('items', 'a') as f: f.write('x')
    with open('t' + 'xyz'[n], 'w') as f: f.write(str(n + 1))
    os.rename('t' + 'xyz'[n], 'size')
def main():
    for n in range(3):
        put(n)
        print(n)
if __name__ == '__main__': main()
";

#[test]
fn a_missing_sync_is_one_finding_for_each_call_site_at_the_users_line_or_the_librarys() {
    require!(recorder());
    require!(program("python3"));
    require!(afterimage_prerequisites::stacks());
    let shell = shell();
    shell.run_expecting("mkdir site-packages", 0);
    shell.script("site-packages/box.py", LIBRARY);
    shell.script("new/app.py", "import box\nbox.main()\n");
    // The library also loses a later save, which would be one more finding at its append.
    let python = "--observe 'cat size && head -c $(cat size) items' --no-later-saves -- \
                  env PYTHONPATH=$PWD/site-packages python3 -B";
    let own = |dir: &str| format!("{dir}new/app.py:2 in <module>, through ");
    let absolute = format!("{}/", shell.path().display());
    for (arguments, caller) in [
        (format!("{python} -m box"), String::new()),
        (format!("--copy new {python} new/app.py"), own("")),
        (
            format!("--copy {absolute}new/app.py {python} app.py"),
            own(&absolute),
        ),
    ] {
        let (text, _) = failure(&shell, &format!("--level 1 --profile ext4 {arguments}"));
        for line in [3, 4] {
            let place = format!("--> {caller}box.py:{line} in put\n");
            assert_eq!(text.matches(&place).count(), 1, "{text}");
        }
    }
    let setup = "--setup 'for f in c d e f g h; do echo $f > $f; done' --profile ext4";
    let (text, _) = failure(&shell, &format!("{setup} --old-or-new -- gzip -r ."));
    assert_has(&text, &["\n1 finding on", "= verified"]);
    assert_has(&text, &["c.gz", "d.gz", "e.gz", "f.gz", "g.gz", "h.gz"]);
}

#[test]
fn what_only_posix_permits_is_one_line_unless_the_report_is_verbose() {
    require!(recorder());
    let text = |options| {
        let program = "sh -c 'gzip -k a; sync a.gz; rm a'";
        let output = shell().run_expecting(
            &format!("afterimage test --copy a --old-or-new {options} -- {program}"),
            0,
        );
        String::from_utf8(output.stdout).expect("text")
    };
    assert_has(
        &text(""),
        &["--verbose shows 1 finding that only POSIX", "!fsync"],
    );
    assert_has(
        &text("--verbose"),
        &["POSIX only", "fsync the directory", "!--verbose"],
    );
}

#[test]
fn a_terminal_gets_colours_unless_no_color_is_set() {
    require!(recorder());
    require!(program("script"));
    for (variable, has_colours) in [("", true), ("NO_COLOR=1", false)] {
        let test = "afterimage test --copy . -- cp b a";
        let line =
            format!("env -u NO_COLOR TERM=xterm {variable} script -qec \"{test}\" /dev/null");
        let text = String::from_utf8(shell().run_expecting(&line, 1).stdout).expect("text");
        assert_eq!(text.contains("\x1b[31mdata loss"), has_colours, "{text}");
    }
}

#[test]
fn a_program_that_needs_a_terminal_is_told_so_and_no_given_option_is_suggested() {
    require!(recorder());
    require!(program("script"));
    let shell = shell();
    let said = |arguments: &str, status| {
        let output = shell.run_expecting(&format!("afterimage test --copy a {arguments}"), status);
        String::from_utf8([output.stdout, output.stderr].concat()).expect("text")
    };
    let program = "'stty sane && seq 5 > a'";
    assert_has(
        &said(&format!("-- sh -c {program}"), 2),
        &["stty: ", "needs a terminal"],
    );
    assert_has(
        &said(&format!("-- script -qec {program} /dev/null"), 1),
        &[REPLACE],
    );
    assert_has(&said(r"-- printf '\033[?1049h'", 3), &["needs a terminal"]);
    assert_has(&said("-- false", 2), &["!terminal", "!--copy"]);
    assert_has(&said("-- touch c", 3), &["--observe", "!--copy"]);
}

#[test]
fn the_stacks_of_the_setup_are_not_named() {
    require!(recorder());
    let shell = Shell::new();
    shell.run_expecting(
        "afterimage record -o a.rec --copy save -- sh -c 'echo 1 > a'",
        0,
    );
    let recording = Recording::load(&shell.path().join("a.rec")).unwrap();
    let frames = format!("{:?}", recording.stacks);
    assert!(
        frames.contains("write") && !frames.contains("afterimage"),
        "{frames}"
    );
}

#[test]
fn known_still_takes_a_difference_in_one_line() {
    require!(recorder());
    let options =
        "--setup 'echo 1 > a' --observe 'cat a' --known 'at the start: -[1]' --no-later-saves";
    assert_ne!(
        shell().test(options, "sh -c 'echo 2 > a'", 0)["set_aside"],
        0
    );
}
