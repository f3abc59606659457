//! A recording or a checkpoint is private, and a report is as private as the files that it holds.

use afterimage_prerequisites::require;

use super::Shell;
use crate::machine::recorder;

const OUTPUTS: &str = "--out out --json out/a.json --junit out/a.xml --html out/a.html";

/// The distinct modes of the reports in `out`, which is then removed. Its other files must be private.
fn modes(shell: &Shell) -> String {
    let public = shell.run_expecting("find out -type f ! -name 'a.*' ! -perm 600", 0);
    assert_eq!(String::from_utf8_lossy(&public.stdout), "");
    let list = "find out -name 'a.*' -printf '%m\n' | sort -u; rm -r out";
    let modes = shell.run_expecting(list, 0).stdout;
    String::from_utf8_lossy(&modes).trim().to_owned()
}

#[test]
fn the_reports_of_a_test_are_private_only_if_a_tested_file_is() {
    require!(recorder());
    for (prepare, first, mode) in [
        (":", ":", "644"),
        ("chmod 600 d/f", ":", "600"),
        ("chmod 700 d", ":", "600"),
        (":", "(umask 077; echo > key)", "600"),
    ] {
        let shell = Shell::new();
        // An earlier report has been public.
        let files = "umask 022; mkdir -p d out; echo old > d/f; touch out/a.json";
        let program = format!("--copy d/f -- sh -c '{first}; echo new > d/f'");
        let test = format!("{files}; {prepare}; afterimage test {OUTPUTS}");
        shell.run_expecting(&format!("{test} {program}"), 1);
        assert_eq!(modes(&shell), mode, "{prepare} {first}");
        let record = format!("{files}; afterimage record -o out/a.json {program}");
        shell.run_expecting(&record, 0);
        assert_eq!(modes(&shell), "600", "{prepare} {first}");
    }
}

#[test]
fn what_is_made_of_a_private_recording_or_report_is_private() {
    require!(recorder());
    for mode in ["644", "600"] {
        let shell = Shell::new();
        let run = |line: &str, status| shell.run_expecting(&format!("umask 022; {line}"), status);
        run("afterimage record -o a.rec -- ./save : :", 0);
        run(&format!("chmod {mode} a.rec"), 0);
        let explore = "afterimage explore a.rec --check ./check";
        run(&format!("{explore} {OUTPUTS} --max-memory 64K"), 3);
        run("ls out/*.resume", 0);
        assert_eq!(modes(&shell), mode);
        run(&format!("{explore} --shard 0/1 --json shard.json"), 1);
        run(
            "afterimage merge shard.json --json out/a.json --junit out/a.xml",
            1,
        );
        assert_eq!(modes(&shell), mode);
        let report = shell.json(&format!("{explore} --json -"), 1);
        let crash = report["causes"][0]["crash"].as_str().unwrap();
        run(
            &format!("afterimage replay a.rec --crash '{crash}' --into files"),
            0,
        );
        let found = run("stat -c %a files files.acks", 0).stdout;
        let expected = if mode == "600" {
            "700\n600\n"
        } else {
            "755\n644\n"
        };
        assert_eq!(String::from_utf8_lossy(&found), expected);
    }
}
