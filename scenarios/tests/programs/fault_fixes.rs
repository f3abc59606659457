//! The fix of a finding of `--faults`, applied to the program as it is printed.

use afterimage_prerequisites::require;
use serde_json::Value;

use super::reports::assert_has;
use super::restarts::{ADD_JSON, JSONL, OBSERVE, shell, test, twice};
use crate::machine::recorder;

const FILES: [&str; 3] = ["root.crt", "leaf.crt", "a"];

/// Saves each of `FILES`, in the `fixed` way if it is among these files.
fn program(wrong: &str, fixed: &str, files: &[&str]) -> String {
    let save = |file| if files.contains(&file) { fixed } else { wrong }.replace("FILE", file);
    FILES.map(save).join("\n")
}

/// The files that a fix which begins like this names.
#[track_caller]
fn named_in<'t>(text: &'t str, fix: &str) -> Vec<&'t str> {
    let notes = text
        .split("error handling: ")
        .nth(1)
        .expect(text)
        .split(" = ");
    let mut fixes = notes.filter_map(|note| note.strip_prefix("fix: ")?.strip_prefix(fix));
    let files = fixes.next().and_then(|it| it.split_once("Do this for: "));
    files.expect(text).1.split(", ").collect()
}

#[test]
fn a_stop_is_needed_for_each_file_that_the_fix_names_and_for_no_other() {
    require!(recorder());
    let wrong = "echo new > t || :; sync t; mv t FILE; sync .";
    let fixed = wrong.replace(" || :", "");
    let options = format!("--setup 'echo old | tee {}' --faults full", FILES.join(" "));
    let run =
        |files: &[&str], status| test(&shell("", &program(wrong, &fixed, files)), &options, status);
    let (text, _) = run(&[], 1);
    let files = named_in(&text, "stop at the error, and skip the rename");
    run(&files, 0);
    run(&files[1..], 1);
}

#[test]
fn a_replacement_names_each_file_even_if_shards_have_found_them() {
    require!(recorder());
    let (wrong, fixed) = ("echo new > FILE", "echo new > t; sync t; mv t FILE; sync .");
    // No fix is verified for the crashes, because a kill also leaves the lock.
    let show = "cd \"$1\"; for f in *.crt a; do [ ! -e $f ] || grep -q new $f || exit; done; [ ! -e lock ]";
    let with = |files: &[&str]| {
        shell(
            show,
            &(program(wrong, fixed, files) + "; mkdir lock; rmdir lock"),
        )
    };
    let options = "--check ./show --faults full@write1,full@write2,full@write3";
    let (text, report) = test(&with(&[]), options, 1);
    let files = named_in(&text, "write a temporary file");
    let fix = report["io_faults"]["findings"][0]["fix"].to_string();
    assert_has(&fix, &[&files.join(", ")]);
    for (files, findings) in [(&files[..], 0), (&files[1..], 1)] {
        let (text, report) = test(&with(files), options, 1);
        assert_eq!(report["io_faults"]["tried"], 3);
        assert_eq!(text.matches("error handling: ").count(), findings, "{text}");
    }
    let shell = with(&[]);
    shell.run_expecting("afterimage record -o r.rec -- ./program", 0);
    for n in 0..3 {
        shell.run(&format!(
            "afterimage explore r.rec {options} --level 1 --shard {n}/3 --json {n}.json"
        ));
    }
    let merged = shell.json("afterimage merge 0.json 1.json 2.json --json -", 1);
    let fix = merged["io_faults"]["findings"][0]["fix"].to_string();
    assert_has(&fix, &FILES);
}

#[test]
fn a_fix_that_fails_when_it_is_followed_is_not_stated() {
    require!(recorder());
    for (show, program, options) in [
        // After a stop, the restart would append to half a line.
        (JSONL, twice(&format!("{ADD_JSON} || :")), ""),
        // After a rename, the link would keep the old data.
        (
            "cat link",
            "seq 3000 > log".to_owned(),
            "--setup 'ln log link'",
        ),
    ] {
        let options = format!("{options} {OBSERVE} --faults full");
        let (text, report) = test(&shell(show, &program), &options, 1);
        let fix = report["io_faults"]["findings"][0].get("fix");
        assert_eq!(fix, Some(&Value::Null), "{text}");
    }
}
