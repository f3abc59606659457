//! The explanation names the call that lacks a sync, if a rerun with that sync passes.

use afterimage_prerequisites::require;

use super::{CUT, cluster_file, toy};
use crate::shell::Shell;

/// Builds the toy with its lines, after these replacements. Returns its source.
fn rebuild(shell: &Shell, changes: &[(&str, &str)]) -> String {
    let mut source = include_str!("toy.c").to_owned();
    for (from, to) in changes {
        assert!(source.contains(from), "{from}");
        source = source.replace(from, to);
    }
    shell.put("toy.c", &source);
    shell.sh("cc -g -o toy toy.c", 0);
    source
}

fn place(source: &str, text: &str) -> String {
    let line = source.lines().position(|it| it.contains(text)).unwrap();
    format!("toy.c:{} in", line + 1)
}

const APPEND: &str = "must(write(log, &request, 4) >=";
const KEEP: &str = "numbers[count++] = request;";

#[test]
fn a_later_write_that_nothing_needs_is_not_blamed() {
    let shell = require!(toy());
    let noted = format!(
        r#"{KEEP} dprintf(open("/data/notes", O_WRONLY | O_CREAT | O_APPEND, 0600), "x");"#
    );
    let source = rebuild(&shell, &[(KEEP, &noted)]);
    let expected = [
        &format!("--> {} serve: the write of log", place(&source, APPEND)),
        &format!("from {} main", place(&source, "serve(argc > 2")),
        "passes if the file is synced after each write",
    ];
    let file = cluster_file("set", 1, "late-sync");
    // The numbers of the operations begin again with the second process.
    shell.put_cluster(&file, &format!("s9 @10 kill n1 down=20\n{CUT}"));
    // On ext4, the sync of one file can save another.
    let line = "replay a.plan --cluster toy.toml --profile posix-worst";
    shell.prints(line, 1, &expected);
}

#[test]
fn a_late_sync_is_told_from_a_missing_one() {
    let shell = require!(toy());
    shell.put_cluster(&cluster_file("set", 1, "late-sync"), CUT);
    for is_missing in [false, true] {
        let removal = ("!usleep(10000) && !fsync(log)", "1");
        let source = rebuild(&shell, is_missing.then_some(removal).as_slice());
        let sync = if is_missing {
            "any sync".to_owned()
        } else {
            format!("the sync at {} serve", place(&source, "cannot sync"))
        };
        let order = format!(
            "n1 replied at {} serve, before {sync} of the write at {} serve.",
            place(&source, r#""done\n""#),
            place(&source, APPEND)
        );
        shell.prints(super::REPLAY, 1, &[&order]);
    }
}

#[test]
fn a_pass_names_the_profile_that_tests_an_unsynced_directory() {
    let shell = require!(toy());
    let file = format!("faults = ['power-cut']\n{}", cluster_file("set", 1, ""));
    shell.put("toy.toml", &file);
    let campaign = "cluster toy.toml --seeds 1";
    let text = shell.prints(campaign, 0, &[]);
    assert!(!text.contains("posix-worst"), "{text}");

    rebuild(&shell, &[(r#"&& !fsync(open("/data", O_RDONLY))"#, "")]);
    let row = [
        "profile only the profile kept `log`",
        "`--profile posix-worst`",
    ];
    shell.prints(&format!("{campaign} --deny-warnings"), 0, &row);
    let harsher = format!("{campaign} --profile posix-worst --no-shrink");
    shell.prints(&harsher, 1, &["The final read lacks"]);
}

#[test]
fn a_rename_needs_the_sync_of_its_directory() {
    let shell = require!(toy());
    let source = rebuild(&shell, &[(r#"&& !fsync(open("/data", O_RDONLY))"#, "")]);
    shell.put_cluster(&cluster_file("set", 1, ""), CUT);
    let expected = [
        &format!(
            "--> {} recover: the rename",
            place(&source, "cannot rename")
        ),
        "passes if the directory is synced after each rename",
    ];
    let line = "replay a.plan --cluster toy.toml --profile posix-worst";
    shell.prints(line, 1, &expected);
}

#[test]
fn no_call_is_named_if_one_sync_is_not_enough() {
    let shell = require!(toy());
    rebuild(&shell, &[(r#"&& !fsync(open("/data", O_RDONLY))"#, "")]);
    shell.put_cluster(&cluster_file("set", 1, "late-sync"), CUT);
    let line = "replay a.plan --cluster toy.toml --profile posix-worst";
    let text = shell.prints(line, 1, &["passes if its power cuts keep them"]);
    assert!(!text.contains("-->"), "{text}");
}
