//! A test that could not have seen a loss does not pass. Each blind test has a twin that sees.

use afterimage_prerequisites::require;
use afterimage_recorder::{Test, TestOutcome};
use serde_json::{Value, json};

use super::Shell;
use crate::machine::recorder;

const QUICK: &str = "--jobs 1 --level 1 --profile ext4-ordered";
const SAFE: &str = "./save sync sync";
/// Defines `save TEXT`, which replaces the file `f` safely.
const SAVE: &str = "save() { echo $1 > new; sync new; mv new f; sync .; }";

#[track_caller]
fn assert_blind(shell: &Shell, options: &str, program: &str, why: &str) {
    let report = shell.test(&format!("{QUICK} {options}"), program, 3);
    let blind = report["coverage"]["blind"].to_string();
    assert!(blind.contains(why), "{report}");
}

#[track_caller]
fn assert_sees(shell: &Shell, options: &str, program: &str) -> Value {
    shell.test(&format!("{QUICK} --require-complete {options}"), program, 0)
}

#[test]
fn a_test_without_a_check_passes_only_if_it_asks_for_no_durability() {
    require!(recorder());
    let shell = Shell::new();
    assert_blind(&shell, "", SAFE, "without a check");
    assert_sees(&shell, "--integrity", SAFE);
}

#[test]
fn a_program_must_have_something_to_lose() {
    require!(recorder());
    let shell = Shell::new();
    shell.script(
        "whole",
        "#!/bin/sh\n[ ! -e $1/f ] || grep -q version $1/f\n",
    );
    let silent = format!("sh -c '{SAVE}; save version1'");
    for check in ["--check ./whole", "--observe 'cat f; true'"] {
        assert_blind(&shell, check, &silent, "prints no line");
        assert_sees(&shell, &format!("{check} --integrity"), &silent);
        let beside = format!("{check} --setup 'echo unrelated > config'");
        assert_blind(&shell, &beside, &silent, "prints no line");
    }
    let lenient = "--setup 'echo version0 > f' --check ./whole";
    assert_blind(&shell, lenient, &silent, "are missing");
    let old = "--setup 'echo version0 > f' --check 'grep -q version \"$1/f\"; exit $?; :'";
    assert_sees(&shell, old, &silent);
}

#[test]
fn a_check_must_verify_each_kind_of_line() {
    require!(recorder());
    let shell = Shell::new();
    let program = |word: &str| {
        let save = "save() { echo $2 > t; sync t; mv t $2; sync .; echo $1 $2; }";
        format!("sh -c '{save}; for i in 1 2; do save saved user$i; save {word} order$i; done'")
    };
    let check = |kinds: &str| {
        let each = format!("for name in $(grep -oE '({kinds})[0-9]' $2)");
        shell.script(
            "check",
            &format!("#!/bin/sh\n{each}; do grep -qx $name $1/$name || exit; done\n"),
        );
        "--check ./check"
    };
    assert_blind(&shell, check("user"), &program("saved"), "saved order1");
    assert_sees(&shell, check("user|order"), &program("saved"));
    assert_blind(&shell, check("user"), &program("stored"), "stored order1");
    let observe = |files: &str| format!("--no-later-saves --observe 'cat {files}; true'");
    assert_blind(
        &shell,
        &observe("user*"),
        &program("stored"),
        "stored order1",
    );
    assert_sees(&shell, &observe("user* order*"), &program("stored"));
    let late = program("stored").replace(
        "; for i in 1 2;",
        "; for i in $(seq 16); do echo hello; done; for i in 1 2;",
    );
    assert_blind(&shell, check("user"), &late, "stored order1");
    assert_blind(&shell, &observe("user*"), &late, "stored order1");
}

#[test]
fn a_kind_of_line_may_have_any_keys_and_share_a_file() {
    require!(recorder());
    let shell = Shell::new();
    let put = "put() { echo $2 > t; sync t; mv t $1; sync .; }";
    let write = |each: &str| {
        let saves = format!("for key in alice b07e; do {each}; done");
        shell.script("program", &format!("#!/bin/sh\n{put}\n{saves}\n"));
    };
    let save =
        |kind: &str| format!("put latest {kind}$key; put {kind}-$key $key; echo {kind} $key");
    let check = |kinds: &str, verify: &str| {
        let each = format!("grep -E '^({kinds})' $2 | while read kind key");
        shell.script(
            "check",
            &format!("#!/bin/sh\n{each}; do {verify} || exit; done\n"),
        );
        "--check ./check --no-later-saves"
    };
    let own_file = "grep -qx $key $1/$kind-$key";
    write(&format!("{}; {}", save("user"), save("order")));
    assert_blind(&shell, check("user", own_file), "./program", "order alice");
    assert_sees(&shell, check("user|order", own_file), "./program");
    let observe = "--no-later-saves --observe 'cat user*; true'";
    assert_blind(&shell, observe, "./program", "order alice");
    // A compaction adds no data, but its files are needed.
    write("put log $key; echo user $key; put table-$key $key; put log -; echo compacted");
    let anywhere = "cat $1/* | grep -qx $key";
    assert_sees(&shell, check("user", anywhere), "./program");
}

#[test]
fn a_kind_may_stand_after_its_key_occur_once_delete_or_append() {
    require!(recorder());
    let users = "for key in ann bob cy; do echo $key > $key; echo $key >> all; sync $key all .; echo $key user; done";
    let of_users = "for key in $(sed -n 's/ user//p' $2); do grep -qx $key $1/$key || exit; done";
    for (keys, save, verify) in [
        (
            "pen ink",
            "echo $key > $key; sync $key .",
            "grep -qx $key $1/$key",
        ),
        (
            "pen",
            "echo $key > $key; sync $key .",
            "grep -qx $key $1/$key",
        ),
        ("pen ink", "rm $key.old; sync .", "! [ -e $1/$key.old ]"),
        (
            "pen ink",
            "echo $key >> all; sync all",
            "grep -qx $key $1/all",
        ),
    ] {
        let shell = Shell::new();
        let orders = format!("for key in {keys}; do {save}; echo $key order; done");
        shell.script("program", &format!("#!/bin/sh\n{users}; {orders}\n"));
        let options = "--check ./check --no-later-saves --setup 'touch pen.old ink.old'";
        shell.script("check", &format!("#!/bin/sh\n{of_users}\n"));
        assert_blind(&shell, options, "./program", "pen order");
        let of_orders = format!("for key in $(sed -n 's/ order//p' $2); do {verify} || exit; done");
        shell.script("check", &format!("#!/bin/sh\n{of_users}; {of_orders}\n"));
        assert_sees(&shell, options, "./program");
    }
}

#[test]
fn a_compaction_into_a_file_of_its_own_is_no_ignored_kind() {
    require!(recorder());
    let shell = Shell::new();
    let put = "echo $key > $key.rec; sync $key.rec .; echo put $key";
    let compact = "cat snap *.rec > t 2>/dev/null; sync t; mv t snap; sync .; rm *.rec; sync .; echo compacted";
    let rounds =
        format!("for round in 1 2; do for key in a$round b$round; do {put}; done; {compact}; done");
    shell.script("program", &format!("#!/bin/sh\n{rounds}\n"));
    let check =
        "for key in $(sed -n 's/put //p' $2); do grep -qsx $key $1/snap $1/$key.rec || exit; done";
    shell.script("check", &format!("#!/bin/sh\n{check}\n"));
    assert_sees(&shell, "--check ./check --no-later-saves", "./program");
}

#[test]
fn a_check_must_verify_the_last_of_many_kinds() {
    require!(recorder());
    let kinds = "a b c d e f g h i j k l m n o p z";
    let check = "for key in $(grep -v z $2 | sed 's/.*:  *//; s/ //'); do grep -qx $key $1/$key || exit; done";
    for (keys, line, first_ignored) in [
        ("1 2", "$kind$key", "z1"),
        ("x y", "one two three four five six: $kind $key", "six: z x"),
    ] {
        let shell = Shell::new();
        let save = format!("echo $kind$key > t; sync t; mv t $kind$key; sync .; echo {line}");
        let saves = format!("for kind in {kinds}; do for key in {keys}; do {save}; done; done");
        shell.script("program", &format!("#!/bin/sh\n{saves}\n"));
        shell.script("check", &format!("#!/bin/sh\n{check}\n"));
        let options = "--check ./check --no-later-saves";
        assert_blind(&shell, options, "./program", first_ignored);
    }
}

#[test]
fn a_check_must_read_its_directory() {
    require!(recorder());
    let shell = Shell::new();
    shell.script("here", "#!/bin/sh\n[ ! -e settings ] || [ -s settings ]\n");
    shell.script("serve", "#!/bin/sh\nwhile read -r _; do echo ok; done\n");
    for check in [
        "--check ./here",
        "--check ./here --integrity",
        "--server ./serve",
    ] {
        assert_blind(&shell, check, SAFE, "never opened");
    }
    assert_sees(&shell, "--check ./check", SAFE);
}

#[test]
fn a_check_must_miss_what_was_acknowledged() {
    require!(recorder());
    let shell = Shell::new();
    shell.script(
        "whole",
        "#!/bin/sh\n[ ! -e $1/settings ] || grep -q version $1/settings\n",
    );
    for setup in ["", "--setup 'echo version 0 > settings'"] {
        let options = format!("{setup} --check ./whole");
        assert_blind(
            &shell,
            &options,
            "./save sync :",
            "verify each line of ACKS",
        );
        assert_sees(&shell, &format!("{options} --integrity"), "./save sync :");
    }
    // The initial files are right for the last line, but not for the first.
    shell.script(
        "kept",
        "#!/bin/sh\n[ \"$(tail -n 1 $2)\" != made ] || cat $1/f\n",
    );
    let program = "sh -c 'touch f; sync f .; echo made; echo deleting; rm f'";
    assert_sees(&shell, "--check ./kept", program);
}

#[test]
fn a_check_must_miss_more_than_the_first_save() {
    require!(recorder());
    let shell = Shell::new();
    shell.script(
        "exists",
        "#!/bin/sh\n! grep -q saved $2 || grep -qs '[0-9]' $1/f\n",
    );
    shell.script(
        "counts",
        "#!/bin/sh\n[ \"$(cat $1/f || echo 0)\" -ge $(grep -c saved $2) ]\n",
    );
    let write = |script: &str| shell.script("program", &format!("#!/bin/sh\n{SAVE}\n{script}\n"));
    for (start, end) in [(":", ":"), ("touch g; echo opened", "echo done")] {
        write(&format!(
            "{start}; save 1; echo saved 1; echo 2 > t; sync t; mv t f; echo saved 2; {end}"
        ));
        assert_blind(&shell, "--check ./exists", "./program", "the first save");
        assert_sees(&shell, "--check ./exists --integrity", "./program");
        shell.test(&format!("{QUICK} --check ./counts"), "./program", 1);
    }
    write("save 1; echo saved alice; echo 2 > g; echo saved bob");
    assert_blind(&shell, "--check ./exists", "./program", "the first save");
    write("save 1; echo saved 1; save 2; echo saved 2");
    assert_sees(&shell, "--check ./counts", "./program");
    write("save 1; echo saved 1; save 1; echo saved 1");
    assert_sees(&shell, "--check ./exists", "./program");
    // Only the user knows whether such a line stands for the new file.
    write("save 1; echo saved 1; touch closed; echo done");
    assert_blind(&shell, "--check ./exists", "./program", "--ack");
    assert_sees(&shell, "--check ./exists --ack saved", "./program");
}

#[test]
fn an_acknowledgement_must_follow_its_save() {
    require!(recorder());
    let shell = Shell::new();
    let options = "--setup 'echo 0 > f' --observe 'cat f'";
    let write = |script| shell.script("program", &format!("#!/bin/sh\n{SAVE}\n{script}\n"));
    for early in [
        "echo saved 1; save 1; echo saved 2; save 2",
        "echo saved 1; save 1; echo saved 2; save 2; echo done",
        "save 1; echo saved 1; echo saved 2; save 2",
    ] {
        write(early);
        assert_blind(&shell, options, "./program", "before it saves");
    }
    write("echo starting; save 1; echo saved 1; save 2; echo saved 2; echo done");
    let report = assert_sees(&shell, options, "./program");
    let notes = report["notes"].to_string();
    assert!(notes.contains("nothing new at 2 of 4"), "{report}");
}

#[test]
fn buffered_lines_matter_only_where_they_acknowledge() {
    require!(recorder());
    let shell = Shell::new();
    let buffered = "sh -c 'lines=$(\"$0\" sync sync); echo \"$lines\"' $PWD/save";
    assert_blind(&shell, "--check ./check", buffered, "Flush each line");
    assert_sees(&shell, "--check ./check --integrity", buffered);
    assert_sees(&shell, "--setup 'echo 0 > settings' --old-or-new", buffered);
}

#[test]
fn the_class_of_a_gap_survives_a_merge() {
    require!(recorder());
    let shell = Shell::new();
    let fill = "head -c 4K /dev/zero >> junk";
    shell.script(
        "large",
        &format!("#!/bin/sh\n{fill}; {fill}; echo > b\nexec ${{0%/*}}/save sync sync\n"),
    );
    for (options, status, start, label) in [
        (
            "--check true",
            3,
            "BLIND: ",
            "\nNot tested (blind): all crash states",
        ),
        (
            "--check ./check --max-unsynced 4K",
            0,
            "INCOMPLETE: ",
            "\nNot tested: some losses",
        ),
    ] {
        let test = format!("afterimage test {QUICK} {options} --shard 0/1 --json 0.json");
        for line in [
            format!("{test} --junit j -- ./large"),
            "afterimage merge 0.json --junit j".to_owned(),
        ] {
            let text = String::from_utf8(shell.run_expecting(&line, status).stdout).unwrap();
            assert!(text.starts_with(start) && text.contains(label), "{text}");
            shell.run_expecting("grep -q '<error' j", (status == 0).into());
        }
        shell.run_expecting("afterimage merge 0.json --require-complete", 3);
    }
}

/// Scripts read this field, and no released report has it.
#[test]
fn coverage_blind_lists_the_texts_of_left_out_that_are_blind() {
    require!(recorder());
    let shell = Shell::new();
    let texts = |report: &Value, field: &str| -> Vec<String> {
        serde_json::from_value(report["coverage"][field].clone()).expect("an array of strings")
    };
    let passed = assert_sees(&shell, "--check ./check", SAFE);
    assert_eq!(passed["coverage"]["blind"], json!([]));
    let fill = "head -c 4K /dev/zero >> junk";
    let program = format!("sh -c '{fill}; {fill}; echo > b; echo saved'");
    let options = format!("{QUICK} --check true --max-unsynced 4K --shard 0/1");
    let report = shell.test(&options, &program, 3);
    shell.script("0.json", &report.to_string());
    let merged = shell.json("afterimage merge 0.json --json -", 3);
    for report in [report, merged] {
        let blind = texts(&report, "blind");
        let (both, sampled): (Vec<_>, Vec<_>) =
            (texts(&report, "left_out").into_iter()).partition(|text| blind.contains(text));
        assert_eq!((both.len(), blind.len()), (1, 1), "{report}");
        assert!(blind[0].contains("never opened"), "{report}");
        assert!(sampled[0].contains("--max-unsynced"), "{report}");
    }
}

#[test]
fn a_report_without_classes_passes_only_if_it_has_no_gap() {
    require!(recorder());
    let shell = Shell::new();
    shell.run_expecting(&format!("afterimage record -o a.rec -- {SAFE}"), 0);
    let explore = format!("afterimage explore a.rec {QUICK} --check ./check");
    shell.run_expecting(&format!("{explore} --shard 1/2 --json 1.json"), 0);
    let mut old = shell.json(&format!("{explore} --shard 0/2 --json -"), 0);
    old["coverage"].as_object_mut().unwrap().remove("blind");
    for (field, value, status) in [
        ("complete", json!(true), 0),
        ("complete", json!(false), 3),
        ("warnings", json!(["a doubt"]), 3),
        ("restarts", json!(true), 3),
    ] {
        let mut report = old.clone();
        report[field] = value;
        shell.script("0.json", &report.to_string());
        for files in ["0.json 1.json", "1.json 0.json"] {
            let merged = shell.json(&format!("afterimage merge {files} --json -"), status);
            let blind = merged["coverage"]["blind"].to_string();
            assert_eq!(
                blind.contains("Run that shard again"),
                status == 3,
                "{merged}"
            );
        }
    }
}

#[test]
fn a_blind_closure_fails_its_test() {
    require!(recorder());
    let test = Test::new(["sh", "-c", "echo 1 1<> f; sync f .; echo saved"]);
    let (report, text) = test.clone().check(|_, _| Ok(())).report().unwrap();
    assert_eq!(report.outcome(false), TestOutcome::Inconclusive, "{text}");
    assert!(
        report.is_blind() && text.contains("the directory that it is given"),
        "{text}"
    );
    let sees = test.check(|dir, printed| match std::fs::read(dir.join("f")) {
        Ok(bytes) if bytes == b"1\n" => Ok(()),
        _ if printed.is_empty() => Ok(()),
        _ => Err("it is lost".to_owned()),
    });
    sees.assert();
}

#[test]
fn a_history_without_a_read_is_blind() {
    let shell = Shell::new();
    let write = "0 :invoke :write 1\n0 :ok :write 1\n0 :invoke :read nil\n";
    for (end, status) in [("0 :fail :read nil\n", 3), ("0 :ok :read 1\n", 0)] {
        shell.script("history", &format!("{write}{end}"));
        let report = shell.json("afterimage check history --model register --json -", status);
        assert_eq!(report["conclusive"], status == 0);
    }
}

#[test]
fn a_program_must_save_its_data_in_the_tested_directory() {
    require!(recorder());
    for recorder in super::recorders() {
        for (change, blind_for) in [
            ("echo new > ~/blob", Some("--home")),
            ("rm ~/blob", Some("--home")),
            ("mkdir ~/t; echo > ~/t/f; mv ~/t ~/d", Some("--home")),
            ("echo > ~/../other", Some("Have it save")),
            ("echo > ~/t; rm ~/t; echo > /dev/null", None),
            ("mkdir ~/hsperfdata_u; echo > ~/hsperfdata_u/1", None),
        ] {
            for options in ["", "--allow-write ."] {
                let shell = Shell::new();
                let script = format!("#!/bin/sh\n{change}\n$(dirname $0)/{SAFE}");
                shell.script("program", &script);
                let line = format!(
                    "mkdir home; echo old > home/blob; HOME=$PWD/home afterimage test {QUICK} \
                     --recorder {recorder} --check ./check --no-later-saves {options} --json - -- ./program"
                );
                let remedy = blind_for.filter(|_| options.is_empty());
                let report = shell.json(&line, if remedy.is_some() { 3 } else { 0 });
                let blind = report["coverage"]["blind"].to_string();
                assert!(remedy.is_none_or(|it| blind.contains(it)), "{report}");
                let is_named = report["notes"].to_string().contains("outside of");
                assert_eq!(is_named, blind_for.is_some(), "{report}");
            }
        }
    }
}

#[test]
fn old_or_new_must_be_asked_for_if_it_ignores_a_line_or_a_new_file() {
    require!(recorder());
    let shell = Shell::new();
    shell.script("f", "old\n");
    let program = |more| format!("sh -c '{SAVE}; echo starting; save 1; {more}'");
    for (more, why) in [
        ("echo saved", "prints a line"),
        ("echo > g", "new files survive: g"),
    ] {
        assert_blind(&shell, "--copy f", &program(more), why);
        assert_sees(&shell, "--copy f --old-or-new", &program(more));
        let record = format!("afterimage record -o a.rec --copy f -- {}", program(more));
        shell.run_expecting(&record, 0);
        shell.run_expecting(&format!("afterimage explore a.rec {QUICK}"), 3);
        let test = Test::new(["sh", "-c", &format!("{SAVE}; save 1; {more}")]);
        let test = test.copy(shell.path().join("f"));
        assert!(!test.run().unwrap().0);
        assert!(test.old_or_new().run().unwrap().0);
    }
    assert_sees(&shell, "--copy f", &program("echo saved >&2"));
    assert_sees(&shell, "--copy f --caches g", &program("echo > g"));
}

#[test]
fn a_check_that_rejects_the_initial_files_must_not_hide_their_loss() {
    require!(recorder());
    let shell = Shell::new();
    shell.script("migrated", "#!/bin/sh\ngrep -q data $1/f\n");
    let options = "--setup 'echo data > old' --check ./migrated";
    let write = |script| shell.script("program", &format!("#!/bin/sh\n{SAVE}\n{script}\n"));
    for early in [
        "rm old; save data; echo done",
        ": > old; save data; rm old; sync .; echo done",
    ] {
        write(early);
        assert_blind(&shell, options, "./program", "before the start");
    }
    write("save data; rm old; sync .; echo done");
    assert_sees(&shell, options, "./program");
}

#[test]
fn a_check_of_a_log_that_a_crash_can_tear_must_save() {
    require!(recorder());
    let shell = Shell::new();
    let reads = "#!/bin/sh\n[ $(grep -ac '>$' $1/log) -ge $(wc -l < $2) ] || exit";
    shell.script("reads", reads);
    shell.script("opens", &format!("{reads}\n: >> $1/log"));
    shell.script("saves", &format!("{reads}\necho '<new>' >> $1/log"));
    let write = |add: &str| {
        let script = format!("for i in 1 2; do {add}; sync log; echo saved; done");
        shell.script("program", &format!("#!/bin/sh\n{script}\n"));
    };
    let options = |more| format!("--setup ': > log' --check ./{more}");
    for add in [
        "printf '<' >> log; echo '>' >> log",
        "printf '<%900s>\\n' x >> log",
    ] {
        write(add);
        assert_blind(
            &shell,
            &options("reads"),
            "./program",
            "tears the end of log",
        );
    }
    assert_blind(&shell, &options("opens"), "./program", "never writes");
    let others = ["echo $$ > $1/pid", "[ -s $1/log ] || echo header > $1/log"];
    for other in others {
        shell.script("writes", &format!("{reads}\n{other}"));
        assert_blind(&shell, &options("writes"), "./program", "never writes");
    }
    for seeing in ["saves", "reads --no-later-saves", "reads --integrity"] {
        assert_sees(&shell, &options(seeing), "./program");
    }
    // btrfs writes a small record whole, and the check does not read the messages.
    write("echo '<>' >> log; printf %900s >> messages");
    shell.test(&options("reads --level 1 --profile btrfs"), "./program", 0);
    assert_blind(&shell, &options("reads"), "./program", "the end of log:");
}

#[test]
fn a_log_may_have_its_full_length_from_the_start() {
    require!(recorder());
    let shell = Shell::new();
    let reads = "#!/bin/sh\n[ $(grep -ac '>$' $1/log) -ge $(wc -l < $2) ]";
    shell.script("reads", reads);
    let add = "printf '<%897s>\\n' x | dd of=log bs=900 seek=$i conv=notrunc,fsync status=none";
    let save = format!("i=$(grep -ac '>$' log); {add}; echo saved");
    let script = format!("#!/bin/sh\nfor _ in 1 2; do {save}; done\n");
    shell.script("program", &script);
    let options = |setup| format!("--setup '{setup}' --check ./reads");
    let (empty, with_slots) = (
        options("truncate -s 4000 log"),
        options("printf %4000s > log"),
    );
    assert_blind(&shell, &empty, "./program", "tears the end of log");
    shell.test(&format!("{with_slots} --level 1"), "./program", 0);
}

#[test]
fn a_check_may_save_to_a_new_segment() {
    require!(recorder());
    let shell = Shell::new();
    let reads = "#!/bin/sh\n[ $(cat $1/log-* | grep -ac '>$') -ge $(wc -l < $2) ] || exit";
    shell.script("reads", reads);
    shell.script("saves", &format!("{reads}\necho '<new>' > $1/log-2"));
    let program =
        "sh -c 'for i in 1 2; do printf \"<%900s>\\n\" x >> log-1; sync log-1; echo saved; done'";
    assert_blind(
        &shell,
        "--setup ': > log-1' --check ./reads",
        program,
        "end of log-1",
    );
    assert_sees(&shell, "--setup ': > log-1' --check ./saves", program);
}

#[test]
fn an_observer_must_show_each_kind_of_save() {
    require!(recorder());
    let shell = Shell::new();
    let options = "--setup 'echo 0 > f' --observe 'cat f' --no-later-saves";
    let saves = "for i in 1 2 3; do save $i; echo >> log; echo saved $i; done";
    let write =
        |last: &str| shell.script("program", &format!("#!/bin/sh\n{SAVE}\n{saves}\n{last}\n"));
    write("echo 4 > g; echo saved bob");
    assert_blind(
        &shell,
        options,
        "./program",
        "reads like an acknowledgement",
    );
    for no_data in ["save 3; echo >> log; echo saved 3", "touch g; echo closed"] {
        write(no_data);
        assert_sees(&shell, options, "./program");
    }
}

#[test]
fn the_check_of_a_silent_program_must_notice_damage() {
    require!(recorder());
    let shell = Shell::new();
    shell.script("program", &format!("#!/bin/sh\n{SAVE}\nsave 1\n"));
    shell.script("reads", "#!/bin/sh\ncat $1/f\n");
    shell.script("verifies", "#!/bin/sh\ngrep -qx '[01]' $1/f\n");
    let with = |check: &str| format!("--setup 'echo 0 > f' --check {check}");
    assert_blind(&shell, &with("./reads"), "./program", "only zeros");
    assert_sees(&shell, &with("./reads --integrity"), "./program");
    assert_sees(&shell, &with("./verifies"), "./program");
}

#[test]
fn only_the_complaint_about_the_initial_files_is_suppressed() {
    require!(recorder());
    let shell = Shell::new();
    let check = "[ -e $1/index ] || { echo $(date +%N) no index; exit 1; }; grep -q 1 $1/f || { echo no data; exit 1; }";
    shell.script("check", &format!("#!/bin/sh\n{check}\n"));
    let index = "touch index; sync .";
    let write = |script: &str| shell.script("program", &format!("#!/bin/sh\n{SAVE}\n{script}\n"));
    write(&format!("{index}; save 1"));
    let check = "--integrity --check ./check";
    assert_blind(&shell, check, "./program", "before the start");
    write(&format!("save 1; {index}"));
    assert_sees(&shell, check, "./program");
}

#[test]
fn a_run_after_a_crash_that_saves_other_data_is_no_pass() {
    require!(recorder());
    let shell = Shell::new();
    let options = "--setup 'echo 100 > f' --observe 'cat f'";
    let write = |reset: &str| {
        let script = format!("n=$(cat f); {reset}; save $((n + 1)); echo saved");
        shell.script("program", &format!("#!/bin/sh\n{SAVE}\n{script}\n"));
    };
    write("[ ! -s new ] || n=0");
    assert_blind(&shell, options, "./program", "saves other data");
    for harmless in [":", "[ ! -s new ] || n=$((n + 1))"] {
        write(harmless);
        assert_sees(&shell, options, "./program");
    }
}

#[test]
fn the_work_that_outlives_the_program_is_recorded_or_named() {
    require!(recorder());
    let shell = Shell::new();
    let write = |later: &str| {
        shell.script(
            "program",
            &format!("#!/bin/sh\n{SAVE}\nsave 1\n({later}) &\n"),
        );
    };
    for recorder in super::recorders() {
        let options = format!(
            "{QUICK} --recorder {recorder} --setup 'echo 0 > f' --old-or-new --no-later-saves"
        );
        write("while kill -0 $$; do :; done 2>&-; echo 2 > f");
        shell.test(&options, "./program", 1);
        write("exec tail -f /dev/null");
        let left_out = shell.test(&options, "./program", 0)["coverage"]["left_out"].to_string();
        assert!(left_out.contains("background work"), "{left_out}");
    }
}

#[test]
fn a_check_must_verify_more_than_that_each_file_exists() {
    require!(recorder());
    let shell = Shell::new();
    let program = "sh -c 'for key in a b; do echo $key > $key; sync $key .; echo $key; done'";
    let write = |test: &str| {
        shell.script(
            "check",
            &format!("#!/bin/sh\nfor key in $(cat $2); do {test} $1/$key || exit; done\n"),
        );
    };
    for shallow in ["test -s", "cat"] {
        write(shallow);
        assert_blind(&shell, "--check ./check", program, "only zeros");
    }
    // This data is in names, and the check has no use for the other file.
    let marks =
        "sh -c 'echo 1 > version; for key in a b; do : > $key; sync $key .; echo $key; done'";
    assert_sees(&shell, "--check ./check", marks);
    let in_dirs = "sh -c 'for key in a b; do mkdir -p $key; echo $key > $key/f; sync $key/f $key .; echo $key; done'";
    write("ls");
    assert_blind(&shell, "--check ./check", in_dirs, "only zeros");
    let options = |observer| format!("--no-later-saves --observe '{observer}'");
    let replaces =
        "sh -c 'for key in a b; do echo $key > .t; sync .t; mv .t $key; sync .; echo $key; done'";
    assert_blind(&shell, &options("ls"), replaces, "only zeros");
    assert_sees(&shell, &options("cat a b 2>&-; :"), replaces);
    assert_sees(&shell, &options("ls a b 2>&-; :"), marks);
    write("grep $key");
    assert_sees(&shell, "--check ./check --no-later-saves", program);
}
