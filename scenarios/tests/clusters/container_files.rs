//! What kills and power cuts do to the files outside the simulated disk, and the files for assertions.

use afterimage_prerequisites::require;

use super::images::{file, node, with_base_image};
use super::{KILL, REPLAY, cluster_file, toy};
use crate::shell::Shell;

const CUT: &str = "s1 @300 crash n1 keep=none down=50";
const FAILED: &str = r#"{"antithesis_assert":{"assert_type":"always","message":"it holds","hit":true,"must_hit":true,"condition":false}}"#;

/// Writes `new` to the file of its second argument, and syncs that in the way of its first.
const SYNC_C: &str = r#"
#define _GNU_SOURCE
#include <fcntl.h>
#include <sys/mman.h>
#include <sys/uio.h>
#include <unistd.h>
int main(int argc, char **argv) {
    char way = argv[1][0];
    int file = open(argv[2], O_RDWR | O_CREAT | (way == 'o' ? O_DSYNC : 0), 0644);
    if (pwritev2(file, &(struct iovec){"new", 3}, 1, 0, way == 'r' ? RWF_DSYNC : 0) != 3) return 1;
    if (way == 'm') return msync(mmap(0, 3, PROT_WRITE, MAP_SHARED, file, 0), 3, MS_SYNC);
    return way == 'd' ? fdatasync(file) : way == 'f' ? syncfs(file) : 0;
}
"#;

impl Shell {
    /// What `show` prints at the last start of a node that has run `script` at its first.
    #[track_caller]
    fn left_by(&self, image: &str, script: &str, show: &str, steps: &str) -> String {
        let script = format!(
            "if [ -e /data/started ]; then echo '>' $({show}); else touch /data/started; sync; {script}; fi"
        );
        self.printed(&file(&node(image, &script)), steps)
            .pop()
            .expect("it has started again")
    }
}

#[test]
fn a_stale_lock_in_tmp_or_shm_outlasts_a_kill_and_no_power_cut() {
    let shell = require!(toy());
    for dir in ["/tmp", "/dev/shm"] {
        let locking = format!("'mkdir {dir}/lock && exec ./toy server'");
        let file = cluster_file("register", 1, "").replace(r#"["./toy", "server"]"#, &locking);
        shell.replays(&file, KILL, 1, &["does not start again", "File exists"]);
        shell.replays(&file, CUT, 0, &[]);
    }
}

#[test]
fn a_kill_keeps_the_files_of_a_container_but_not_its_shm() {
    let shell = require!(with_base_image());
    let script = "echo tmp >/tmp/a; echo shm >/dev/shm/a";
    assert_eq!(
        shell.left_by("base", script, "cat /tmp/a /dev/shm/a", KILL),
        "tmp"
    );
}

#[test]
fn a_power_cut_loses_what_a_container_has_not_synced_outside_its_volumes() {
    let shell = require!(with_base_image());
    shell.put("sync.c", SYNC_C);
    shell.add_layer(
        "base",
        "app",
        "cc -static -o put ../sync.c; printf old >old",
        "put old",
    );
    let after_kill = "s1 @100 kill n1 down=50\ns2 @500 crash n1 keep=none down=50";
    for (script, steps, expected) in [
        ("printf new >/f", CUT, "old"),
        ("printf new >/f", after_kill, "old"),
        ("printf new >/f; sync /", CUT, "old"),
        ("printf new >/f; touch /other; sync /other", CUT, "old"),
        ("printf new >/f; sync /data/started", CUT, "old"),
        ("printf new >>/old; sync /", CUT, "old"),
        ("printf new >/t; mv /t /old; sync /", CUT, ""),
        ("printf new >/old; sync /", CUT, ""),
        (
            "mv /old /f; chmod 0 /f; sync /; chmod 644 /f; sync /",
            CUT,
            "old",
        ),
        (
            "printf new >/f; sync /f; printf er >>/f",
            after_kill,
            "newold",
        ),
        ("printf new >/t; sync /t; mv /t /old; sync /", CUT, "new"),
        ("printf new >/f; sync", CUT, "newold"),
        ("/put unsynced /f", CUT, "old"),
        ("/put datasync /f", CUT, "newold"),
        ("/put fs /f", CUT, "newold"),
        ("/put osync /f", CUT, "newold"),
        ("/put osync /f; printf er >>/f", CUT, "newold"),
        ("/put rwf /f", CUT, "newold"),
        ("/put rwf /f; printf er >>/f", CUT, "newold"),
        ("/put msync /f", CUT, "newold"),
        ("/put msync /old", CUT, "new"),
    ] {
        assert_eq!(
            shell.left_by("app", script, "cat /f /old", steps),
            expected,
            "{script}"
        );
    }
}

#[test]
fn a_power_cut_may_or_may_not_keep_an_unsynced_directory_entry_of_a_container() {
    let shell = require!(with_base_image());
    let script = "echo '>' [$(ls /tmp)]; rm -f /tmp/a; sync; touch /tmp/a";
    let cuts = (1..=9).map(|number| format!("s{number} @{number}00 crash n1 keep=none down=20\n"));
    let left = shell.printed(&file(&node("base", script)), &String::from_iter(cuts));
    assert!(
        left[1..].contains(&"[]".to_owned()) && left.contains(&"[a]".to_owned()),
        "{left:?}"
    );
    let trace = shell.runs_to_its_end(&format!("{REPLAY} --trace"));
    assert!(
        trace.contains("lost unsynced changes outside its volumes: `/tmp/a`"),
        "{trace}"
    );
}

#[test]
fn a_loss_outside_the_volumes_is_proved_as_the_cause_of_a_failure() {
    let shell = require!(with_base_image());
    let server = |sync: &str| {
        let script = format!(
            "if [ -e /data/saved ]; then grep x /state || exit 1; else echo x >/state; {sync} touch /data/saved; sync /data; fi"
        );
        file(&node("base", &script))
    };
    let expected = [
        "Lost outside its volumes: unsynced changes of /state",
        "the plan passes if its power cuts keep them",
    ];
    let text = shell.replays(&server(""), CUT, 1, &expected);
    assert!(!text.contains("lost nothing"), "{text}");
    shell.put_cluster(&server("sync /state;"), CUT);
    shell.runs_to_its_end(REPLAY);
}

#[test]
fn the_kernels_timers_write_the_files_of_a_container() {
    let shell = require!(with_base_image());
    let script = "echo '>' $(cat /plain /replaced); touch /replaced; echo plain >/plain; echo replaced >/t; mv /t /replaced";
    shell.put("toy.toml", &file(&node("base", script)));
    for (settings, cut_s, expected) in [
        ("write_back", 6, "> replaced\n"),
        ("write_back", 28, "> replaced\n"),
        ("write_back", 41, "> plain replaced\n"),
        ("synced_start", 1, "> plain replaced\n"),
    ] {
        let plan = format!(
            "plan 5\nscenario toy\ncluster nodes=1 duration_ms={cut_s}500\ndisk profile=ext4-ordered\n\
             programs {settings}\ns1 @{cut_s}000 crash n1 keep=none down=50"
        );
        shell.put("a.plan", &plan);
        let trace = shell.runs_to_its_end(&format!("{REPLAY} --trace"));
        assert!(trace.contains(expected), "{settings}, {cut_s}: {trace}");
    }
}

#[test]
fn assertions_are_read_however_they_get_into_the_directory() {
    let shell = require!(with_base_image());
    let replays = |way: &str, content: &str, status, expected: &[&str]| {
        shell.put("line", content);
        let script = format!("D=$ANTITHESIS_OUTPUT_DIR; sleep 1; {way}");
        let tables = node("base", &script) + "mounts.'/line' = 'line'";
        shell.replays(&file(&tables), "", status, expected);
    };
    let renamed = "cp /line $D/a.tmp; mv $D/a.tmp $D/a.jsonl";
    let exclusive = "set -C; cat /line >$D/a.jsonl";
    for way in [
        renamed,
        exclusive,
        "set -C; cat /line >$D/a.jsonl; rm $D/a.jsonl",
        "ln -s $D /out; cat /line >>/out/a.jsonl",
        "cd /tmp; cat /line >>..$D/../afterimage/./a.jsonl",
        "touch /log; ln /log $D/a.jsonl; cat /line >>/log",
        "ln -s /data/log $D/a.jsonl; cat /line >/data/log",
        "ln -s /dev/stdout $D/a.jsonl; cat /line >>$D/a.jsonl",
    ] {
        replays(way, &format!("{FAILED}\n"), 1, &["it holds"]);
        replays(
            way,
            &format!("{}\n", FAILED.replace("false", "true")),
            0,
            &["reached 1 of"],
        );
    }
    replays(renamed, FAILED, 1, &["it holds"]);
    replays(
        exclusive,
        &FAILED[..40],
        3,
        &["has written a bad assertion"],
    );
}
