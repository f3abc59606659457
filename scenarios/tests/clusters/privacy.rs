//! A seed file and a report are as private as the files that the cluster's description has read.

use afterimage_prerequisites::require;

use super::{cluster_file, toy};

#[test]
fn the_files_of_a_failure_are_private_only_if_a_source_is() {
    let shell = require!(toy());
    let variables = "variables = ['KEY']\nenv_file = '.env'\n";
    let file = cluster_file("set", 1, "late-sync");
    shell.put(
        "toy.toml",
        &format!("faults = ['power-cut']\n{variables}{file}"),
    );
    shell.put("unrelated", "");
    shell.put(".env", "KEY=abc${SUFFIX:-}\n");
    for (private, variable, mode) in [
        ("unrelated", "UNRELATED", "644"),
        (".env", "UNRELATED", "600"),
        ("toy.toml", "UNRELATED", "600"),
        ("unrelated", "KEY", "600"),
        ("unrelated", "SUFFIX", "600"),
    ] {
        let script = format!(
            "umask 022; chmod 644 .env toy.toml; chmod 600 {private}; rm -rf out; mkdir out
             {variable}=x afterimage cluster toy.toml --no-shrink --jobs 1 --out out --json out/a.json"
        );
        shell.sh(&script, 1);
        let modes = shell.sh("stat -c %a out/*.toml out/*.html out/a.json | sort -u", 0);
        assert_eq!(modes.trim(), mode, "{private}, {variable}");
    }
}

#[test]
fn a_listed_secret_is_masked_without_a_mount() {
    let shell = require!(toy());
    shell.put("pw.txt", "made-up-password\n");
    let node = "[[node]]\ncommand = 'echo got $(cat pw.txt); exit 1'";
    for (secrets, shown) in [
        ("['pw.txt']", "got {pw.txt}"),
        ("[]", "got made-up-password"),
    ] {
        shell.put(
            "a.toml",
            &format!("version = 1\nsecrets = {secrets}\n{node}\n"),
        );
        let output = shell.sh("afterimage cluster a.toml --seeds 1 --no-shrink", 3);
        assert!(output.contains(shown), "{output}");
    }
    for line in [
        "DB_PASSWORD=made?up-password",
        "password = made?up$password",
    ] {
        shell.put("credentials", &format!("{line}\n"));
        let prints = "[[node]]\ncommand = 'echo got $(cut -d = -f 2 credentials); exit 1'";
        shell.put(
            "a.toml",
            &format!("version = 1\nsecrets = ['credentials']\n{prints}\n"),
        );
        let output = shell.sh("afterimage cluster a.toml --seeds 1 --no-shrink", 3);
        assert!(
            output.contains("got {") && !output.contains("made?") && !output.contains("$password"),
            "{output}"
        );
    }
    shell.put(
        "a.toml",
        &format!("version = 1\nsecrets = ['pw']\n{node}\n"),
    );
    let output = shell.sh("afterimage cluster a.toml --seeds 1 --no-shrink", 2);
    assert!(output.contains("`secrets` names \"pw\""), "{output}");
}
