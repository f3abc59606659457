//! Without `--trust-recording`, nothing in a stranger's recording runs or reaches a real file.

use afterimage_prerequisites::require;

use super::Shell;
use crate::machine::recorder;

const SAVE: &str = "echo 1 > t; sync t; mv t note; sync .; echo saved";

/// Makes `their.rec` with the marker of its author in another place.
fn record(shell: &Shell, setup: &str, first: &str) {
    let record = format!("record -o their.rec --setup '{setup}' -- sh -c '{first}{SAVE}'");
    shell.run_expecting(
        &format!("XDG_STATE_HOME=$PWD/theirs afterimage {record}"),
        0,
    );
}

#[test]
fn a_recording_with_more_than_data_needs_trust() {
    require!(recorder());
    for (files, named) in [
        ("echo > cat; chmod +x cat", "\"cat\" is executable"),
        (
            "mkdir d; rmdir d; echo > d; chmod +x d",
            "\"d\" is executable",
        ),
        ("echo > json.py", "\"json.py\" for code"),
        ("echo > a.pkl", "\"a.pkl\" for code"),
        (r#"printf "\200\004." > a"#, "\"a\" may be a pickle"),
        (
            r#"printf "\200" > a; printf "\002" >> a"#,
            "may be a pickle",
        ),
        ("mkdir .git", "\".git\" for code"),
        ("echo > a; mv a Makefile", "\"Makefile\" for code"),
        ("ln -s /etc/passwd l", "link \"l\""),
        ("mkdir d; ln -s ../../x d/l", "link \"d/l\""),
        ("mkdir d; ln -s .. d/up; ln -s d/up/.. l", "link \"l\""),
        ("mkdir d; ln -s ../x d/l; mv d/l l", "l\" may lead"),
        ("echo > filter", "would run its file \"filter\""),
    ] {
        let shell = Shell::new();
        let command = "'echo ran >&3; cat note; false && sh filter; :'";
        for (setup, first) in [(files, String::new()), (":", format!("{files}; "))] {
            record(&shell, setup, &first);
            for option in ["--observe", "--check", "--server"] {
                let explore = format!("explore their.rec {option} {command} 3> ran");
                shell.refuses(&explore, 2, named);
                shell.run_expecting("test ! -s ran", 0);
            }
        }
        let trusted = "explore their.rec --trust-recording --no-later-saves --level 1";
        shell.run_expecting(
            &format!("afterimage {trusted} --observe {command} 3> ran"),
            0,
        );
        shell.run_expecting("test -s ran", 0);
    }
}

#[test]
fn plain_data_and_own_recordings_need_no_trust() {
    require!(recorder());
    let shell = Shell::new();
    record(&shell, "mkdir d; chmod 700 d; ln -s ../note d/l", "");
    shell.script("show", "cat d/l");
    shell.run_expecting("afterimage explore their.rec --observe 'sh show'", 0);
    record(
        &shell,
        r#"mkdir d; ln -s ../note d/l; printf "\200\001\200\004" > a"#,
        "",
    );
    shell.run_expecting("afterimage explore their.rec --observe 'sh show'", 0);
    record(&shell, "echo 0 > note; echo > a.py", "");
    // No command runs on the files.
    shell.run_expecting("afterimage explore their.rec --old-or-new", 0);
    let own = "afterimage explore their.rec --observe 'cat note' --no-later-saves";
    shell.run_expecting(&format!("XDG_STATE_HOME=$PWD/theirs {own}"), 0);
}

#[test]
fn a_checkpoint_does_not_bring_in_a_strangers_files() {
    require!(recorder());
    let shell = Shell::new();
    let options = "--setup 'echo > json.py' --integrity --check ./stops --json -";
    let test = |more: &str| format!("test {options} {more} -- sh -c '{SAVE}'");
    shell.script(
        "stops",
        "#!/bin/sh\n[ -z \"$STOP\" ] || [ -s \"$2\" ] || kill -INT $PPID\ncat \"$1/json.py\"\n",
    );
    let theirs = "STOP=1 XDG_STATE_HOME=$PWD/theirs afterimage";
    let report = shell.json(&format!("{theirs} {}", test("--jobs 1")), 130);
    let resume = format!("--resume {}", report["resume_file"].as_str().unwrap());
    shell.refuses(&test(&resume), 2, "--trust-recording");
    let trusted = test(&format!("{resume} --trust-recording"));
    shell.run_expecting(&format!("afterimage {trusted}"), 0);
}
