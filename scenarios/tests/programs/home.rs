//! `--home`, and programs that are started through `env`. The "real" home is a scratch directory.

use afterimage_prerequisites::require;

use super::Shell;
use super::reports::assert_has;
use crate::machine::recorder;

const AS_USER: &str = "HOME=$PWD/real XDG_CONFIG_HOME=$PWD/real/conf";
const SETTINGS: &str = "real/conf/tool";
/// Replaces its settings safely, and counts its runs in its home.
const TOOL: &str = r#"#!/bin/sh
set -e; cd "$XDG_CONFIG_HOME"
{ cat tool; echo new; } > t; sync t; mv t tool; sync .; echo saved
echo > ~/.history
"#;

fn shell() -> Shell {
    let shell = Shell::new();
    shell.script("tool", TOOL);
    shell.run_expecting(&format!("mkdir -p real/conf; echo old > {SETTINGS}"), 0);
    shell
}

#[track_caller]
fn run(shell: &Shell, arguments: &str, status: i32) -> String {
    let output = shell.run_expecting(&format!("{AS_USER} afterimage {arguments}"), status);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    Vec::from_iter(text.split_whitespace()).join(" ")
}

#[test]
fn the_report_suggests_the_option_only_if_the_real_home_has_changed() {
    require!(recorder());
    let (shell, advice) = (shell(), "With --home, it gets a home on the tested disk");
    assert_has(&run(&shell, "test -- ./tool", 3), &[advice]);
    let fails = "test -- sh -c 'echo > ~/a; false'";
    assert_has(&run(&shell, fails, 2), &[advice]);
    let passes = "test --integrity --allow-write . -- sh -c 'echo > f; echo > ~/b'";
    assert_has(&run(&shell, passes, 0), &[advice]);
    let elsewhere = "test --integrity --allow-write . -- sh -c \"echo > f; echo > $PWD/c\"";
    assert_has(&run(&shell, elsewhere, 0), &["outside of", "!--home"]);
}

#[test]
fn the_program_the_setup_and_each_check_share_the_recorded_home() {
    require!(recorder());
    let shell = shell();
    shell.script(
        "check",
        "#!/bin/sh\necho > ~/.c; grep -q old ~/.config/tool",
    );
    shell.script(
        "server",
        "#!/bin/sh\nwhile read state; do ./check && echo ok || echo no; done",
    );
    let options = format!("--home --copy $PWD/{SETTINGS} --setup 'echo > ~/.setup' --level 1");
    let observe = "--observe 'cat \"$XDG_CONFIG_HOME/tool\" ~/.setup'";
    // These two look only for the old data.
    let server = "--integrity --server ./server";
    for check in [observe, "--integrity --check ./check", server] {
        let text = run(
            &shell,
            &format!("test {options} {check} --require-complete -- ./tool"),
            0,
        );
        assert_has(&text, &["!outside of", "!--home"]);
    }
    let server = format!("afterimage test {options} {server} -- ./tool");
    shell.run_expecting(&format!("{AS_USER} AFTERIMAGE_NO_NAMESPACES=1 {server}"), 0);
    // A recording remembers its home, also for the runs with a fault.
    let record = options.replace("--level 1", "-o r.rec");
    run(&shell, &format!("record {record} -- ./tool"), 0);
    run(
        &shell,
        &format!("explore r.rec {observe} --level 1 --faults eio@rename1"),
        0,
    );
    let rewrites = "sh -c 'echo new > $XDG_CONFIG_HOME/tool'";
    let text = run(&shell, &format!("test {options} -- {rewrites}"), 1);
    assert_has(&text, &[".config/tool is rewritten in place"]);
    let real = shell.run_expecting(&format!("find real -type f; cat {SETTINGS}"), 0);
    assert_eq!(
        String::from_utf8_lossy(&real.stdout),
        format!("{SETTINGS}\nold\n")
    );
}

#[test]
fn a_program_or_a_script_behind_a_wrapper_is_found() {
    require!(recorder());
    let shell = Shell::new();
    for program in ["env A=1 sh save", "timeout 60 nice -n 1 ./save"] {
        let observe = "--observe 'env A=1 sh show' --level 1 --no-later-saves";
        shell.script("show", "cat settings");
        shell.test(observe, &format!("{program} sync sync"), 0);
    }
}
