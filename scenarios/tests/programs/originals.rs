//! A test never changes the user's own files, and names those that it did not test.

use std::fs;

use afterimage_prerequisites::{program, require};

use super::{Shell, recorders};
use crate::machine::{fuse, recorder};

const REFUSED: &str = "a change of your own files";

/// A shell with the directory `data`, which has the file `f`.
fn with_data() -> Shell {
    let shell = Shell::new();
    shell.run_expecting("mkdir data; echo precious > data/f; ln data/f hard", 0);
    shell
}

fn listing(shell: &Shell) -> Vec<u8> {
    let list = "stat -c '%n %a %y %s' data data/*; cat data/f";
    shell.run_expecting(list, 0).stdout
}

#[test]
fn every_way_to_change_an_original_is_refused() {
    require!(recorder());
    let shell = with_data();
    let before = listing(&shell);
    let script = r#"home=$(dirname "$0"); ln -s "$home/data" link
        for change in 'echo x > data/f' 'echo x >> data/f' 'echo x 1<> data/f' 'echo x > hard' \
            'echo x > "$OLDPWD/link/f"' 'echo x > data/new' 'rm data/f' 'mv data moved' \
            'mv data/f moved' 'mv save data/f' 'mkdir data/d' 'ln -s f data/l' 'chmod 600 data/f' \
            'touch -d @1 data/f' 'truncate -s 1 data/../data/f'
        do (cd "$home" && eval "$change") && exit 1
        done
        cd "$home" && mkdir -p data && rm -f data/none && grep -q precious data/f"#;
    shell.script("tool", script);
    for recorder in recorders() {
        let options = format!("--recorder {recorder} --copy data --observe 'cat data/f'");
        let report = shell.test(&options, "sh tool", 3);
        assert!(report["notes"].to_string().contains(REFUSED), "{report}");
        assert_eq!(report["complete"], false);
        let setup = "--copy data --setup \"rm $PWD/data/f\" -- true";
        shell.refuses(&format!("test --recorder {recorder} {setup}"), 2, REFUSED);
        assert_eq!(listing(&shell), before);
    }
}

#[test]
fn a_copied_link_and_its_target_are_originals() {
    require!(recorder());
    let shell = with_data();
    shell.run_expecting("ln -s data/f link", 0);
    for path in ["link", "data/f"] {
        shell.refuses(&format!("test --copy link -- rm $PWD/{path}"), 2, REFUSED);
    }
}

#[test]
fn a_check_sees_the_originals_read_only() {
    require!(recorder());
    let shell = with_data();
    let before = listing(&shell);
    shell.script("show", "#!/bin/sh\necho x > \"${0%/*}/data/f\"");
    shell.run_expecting("afterimage record -o a.rec --copy data -- touch new", 0);
    for line in [
        "test --copy data --observe ./show -- touch new",
        "test --copy . --check 'touch data/f; test $? = 0 -a -d' -- touch new",
        "explore a.rec --observe ./show",
        "test --setup 'mkdir data; touch data/f' --observe ./show -- touch new",
    ] {
        shell.refuses(line, 3, "read-only");
        assert_eq!(listing(&shell), before, "{line}");
    }
}

#[test]
fn without_protection_a_program_runs_only_if_the_user_accepts_the_risk() {
    require!(fuse());
    let change = "\"echo x >> $PWD/data/f; cat data/f\"";
    let test = format!("afterimage test --copy data --recorder fuse -- sh -c {change}");
    let line = format!("AFTERIMAGE_NO_SECCOMP=1 {test}");
    let shell = with_data();
    let errors = String::from_utf8(shell.run_expecting(&line, 2).stderr).unwrap();
    assert!(errors.contains("pass --no-sandbox"), "{errors}");
    assert_eq!(shell.run("cat data/f").stdout, b"precious\n");
    let line = line.replace("--copy", "--no-sandbox --copy");
    let errors = String::from_utf8(shell.run_expecting(&line, 2).stderr).unwrap();
    assert!(errors.contains("were changed during the test"), "{errors}");
}

#[test]
fn the_repository_of_a_worktree_is_an_original() {
    require!(recorder());
    require!(program("git"));
    let shell = Shell::new();
    let git = "git -c user.name=t -c user.email=t@example.org";
    let make = format!(
        "export HOME=$PWD; git init -q repo && cd repo && {git} commit -q --allow-empty -m 1 &&
         git worktree add -q ../tree && cd ../tree"
    );
    let test = format!("afterimage test --copy . -- {git} commit --allow-empty -m 2");
    let errors = shell.run_expecting(&format!("{make} && {test}"), 2).stderr;
    assert!(String::from_utf8_lossy(&errors).contains(REFUSED));
    let commits = shell.run_expecting("git -C tree rev-list --count HEAD", 0);
    assert_eq!(commits.stdout, b"1\n");
}

#[test]
fn a_file_with_the_name_of_a_tested_one_is_an_original() {
    require!(recorder());
    require!(program("perl"));
    let shell = Shell::new();
    shell.script("f", "precious\n");
    let setup = "--setup 'echo precious > f' --max-findings 1";
    shell.refuses(&format!("test {setup} -- sh -c 'echo {{}} > f'"), 2, "{{}}");
    let escaped = "sh -c 'echo {{}} > f; test $(wc -c < f) = 3'";
    shell.test(&format!("{setup} --old-or-new"), escaped, 1);
    // The check is a restart.
    shell.test(
        &format!("{setup} --level 1 --integrity"),
        "perl -i -pes/p/x/ f",
        0,
    );
    assert_eq!(fs::read(shell.path().join("f")).unwrap(), b"precious\n");
}

#[test]
fn changes_elsewhere_are_named() {
    require!(recorder());
    let shell = Shell::new();
    let script = "sh -c 'cd $0; echo $$ > t; mv t saved; echo > gone; rm gone; cd -; $1' $PWD";
    for recorder in recorders() {
        let options = format!("--recorder {recorder} --level 1 --integrity --allow-write .");
        let notes = shell.test(&options, &format!("{script} 'touch f'"), 0)["notes"].to_string();
        assert!(
            notes.contains("not tested") && notes.contains("/saved\""),
            "{notes}"
        );
        assert!(!notes.contains("gone"), "{notes}");
        let nothing = shell.run_expecting(&format!("afterimage test {options} -- {script}"), 3);
        assert!(String::from_utf8_lossy(&nothing.stderr).contains("/saved"));
    }
}

#[test]
fn the_directory_looks_like_ext4_and_a_refused_rename_is_explained() {
    require!(recorder());
    let shell = Shell::new();
    let script = "sh -ec '[ $(stat -f -c %t .) = ef53 ]; ! stat -f none || exit 1
        [ $(stat -f -c %T /proc) = proc ]; echo 1 > $0/t; mv $0/t f' $PWD";
    for recorder in recorders() {
        let report = shell.test(
            &format!("--recorder {recorder} --check ls --allow-write ."),
            script,
            3,
        );
        assert!(report["notes"].to_string().contains("EXDEV"), "{report}");
        assert_eq!(report["complete"], false);
    }
}

#[test]
fn the_parent_can_be_synced_and_a_copy_keeps_its_time_of_access() {
    require!(recorder());
    let shell = Shell::new();
    shell.run_expecting("touch -d @1500000000 save", 0);
    let script = "sh -ec 'sync ..; [ $(stat -c %X save) = 1500000000 ]; touch f'";
    for recorder in recorders() {
        let options = format!("--recorder {recorder} -o a.rec --copy save");
        shell.run_expecting(&format!("afterimage record {options} -- {script}"), 0);
    }
}

#[test]
fn a_signal_does_not_interrupt_a_rename() {
    require!(fuse());
    require!(program("python3"));
    let shell = Shell::new();
    let script = "import os, signal
open('0', 'w')
signal.signal(signal.SIGALRM, lambda *_: None)
signal.setitimer(signal.ITIMER_REAL, 2e-4, 2e-4)
for n in range(300): os.rename(str(n), str(n + 1))
signal.setitimer(signal.ITIMER_REAL, 0)";
    shell.script("p.py", script);
    shell.run_expecting(
        "afterimage record --recorder fuse -o a.rec -- python3 p.py",
        0,
    );
}

#[test]
fn earlier_recordings_are_not_copied() {
    require!(recorder());
    let shell = Shell::new();
    fs::create_dir_all(shell.path().join("target/afterimage")).unwrap();
    shell.script("target/b", "");
    let script = "sh -c 'test ! -e target/afterimage && rm target/b'";
    shell.run_expecting(
        &format!("afterimage record -o a.rec --copy . -- {script}"),
        0,
    );
}
