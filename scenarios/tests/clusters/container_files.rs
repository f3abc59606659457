//! What kills and power cuts do to the files outside the simulated disk, and the files for assertions.

use afterimage_prerequisites::require;

use super::assertions::own_workload;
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

/// Changes the first and the third page of `/pages`, and syncs only the third.
const RANGE_C: &str = r#"
#define _GNU_SOURCE
#include <fcntl.h>
#include <sys/mman.h>
#include <sys/uio.h>
#include <unistd.h>
int main(int argc, char **argv) {
    int file = open("/pages", O_RDWR);
    char way = argv[1][0], *map = mmap(0, 8193, PROT_WRITE, MAP_SHARED, file, 0);
    if (way == 'm') return map[0] = map[8192] = 'n', msync(map + 8192, 1, MS_SYNC);
    if (pwrite(file, "n", 1, 0) != 1) return 1;
    if (way == 'o') return pwrite(open("/pages", O_WRONLY | O_DSYNC), "n", 1, 8192) != 1;
    return pwritev2(file, &(struct iovec){"n", 1}, 1, 8192, RWF_DSYNC) != 1;
}
"#;

fn first_and_later(script: &str, show: &str) -> String {
    format!(
        "if [ -e /data/started ]; then echo '>' $({show}); else touch /data/started; sync; {script}; fi"
    )
}

impl Shell {
    /// Like `left_by`, for a power cut that keeps nothing on a disk with this profile.
    #[track_caller]
    fn left_on(&self, profile: &str, script: &str, show: &str) -> String {
        self.put_cluster(&file(&node("app", &first_and_later(script, show))), CUT);
        self.put(
            "a.plan",
            &self.read("a.plan").replace("ext4-ordered", profile),
        );
        let trace = self.runs_to_its_end(&format!("{REPLAY} --trace"));
        let mut lines = trace.lines().filter(|line| line.contains(" log "));
        let shown = lines.find_map(|line| line.split_once('>'));
        shown.expect("it has started again").1.trim().to_owned()
    }

    /// What `show` prints at the last start of a node that has run `script` at its first.
    #[track_caller]
    fn left_by(&self, image: &str, script: &str, show: &str, steps: &str) -> String {
        let script = first_and_later(script, show);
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
fn a_stale_pid_file_names_the_restarted_program_only_in_a_container() {
    let shell = require!(with_base_image());
    let guard = "if kill -0 $(cat /data/pid); then exit 1; fi; echo $$ >/data/pid";
    let expected = ["has exited by itself", "does not start again"];
    let text = shell.replays(&file(&node("base", guard)), KILL, 1, &[]);
    assert!(expected.iter().any(|words| text.contains(words)), "{text}");
    let guarded = format!("'{guard}; exec ./toy server'");
    let plain = cluster_file("register", 1, "").replace(r#"["./toy", "server"]"#, &guarded);
    shell.replays(&plain, KILL, 0, &[]);
}

#[test]
fn a_segment_of_shared_memory_outlasts_a_kill_except_in_a_container() {
    let shell = require!(with_base_image());
    shell.put(
        "lock.c",
        "#include <sys/shm.h>\nint main() { return shmget(7, 1, IPC_CREAT | IPC_EXCL | 0600) < 0; }",
    );
    shell.add_layer(
        "base",
        "app",
        "cc -static -o lock ../lock.c; cp lock ..",
        "lock",
    );
    let locking = "'./lock && exec ./toy server'";
    let file = cluster_file("register", 1, "").replace(r#"["./toy", "server"]"#, locking);
    shell.replays(&file, KILL, 1, &["does not start again"]);
    shell.replays(&file, CUT, 0, &[]);
    assert_eq!(shell.left_by("app", "/lock", "/lock; echo $?", KILL), "0");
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
        ("printf new >/old; sync /", CUT, "old"),
        ("printf new >/old; touch /other; sync /", CUT, ""),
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
fn a_sync_of_a_range_leaves_the_other_pages_of_a_containers_file_unsynced() {
    let shell = require!(with_base_image());
    shell.put("range.c", RANGE_C);
    let build = "cc -static -o range ../range.c; printf 'o%8191so' '' >pages";
    shell.add_layer("base", "app", build, "range pages");
    for (profile, script, expected) in [
        ("ext4-ordered", "/range msync", "o n"),
        ("ext4-ordered", "/range osync", "o n"),
        ("ext4-ordered", "/range rwf", "o n"),
        ("ext4-ordered", "/range msync; sync /pages", "n n"),
        ("btrfs", "/range msync", "n n"),
    ] {
        let left = shell.left_on(profile, script, "cat /pages");
        assert_eq!(left, expected, "{profile}: {script}");
    }
}

#[test]
fn the_profile_decides_which_directory_entries_of_a_container_are_durable() {
    let shell = require!(with_base_image());
    shell.add_layer("base", "app", "mkdir -p a/b; printf old >a/b/old", "a");
    let only_file = "printf new >/a/b/new; sync /a/b/new";
    for (profile, script, expected) in [
        ("ext4-ordered", only_file, "newold"),
        ("posix-worst", only_file, "old"),
        // What the image has needs no sync.
        ("posix-worst", &format!("{only_file} /a/b"), "newold"),
        (
            "posix-worst",
            "printf er >>/a/b/old; sync /a/b/old",
            "older",
        ),
        ("posix-worst", "rm /a/b/old; sync /a", "old"),
        ("posix-worst", "rm /a/b/old; sync /a/b", ""),
        // The first change of an image's file commits nothing else.
        ("ext4-ordered", "ln -s old /a/b/link; : >>/a/b/old", "old"),
    ] {
        let left = shell.left_on(profile, script, "cat /a/b/*");
        assert_eq!(left, expected, "{profile}: {script}");
    }
}

#[test]
fn a_container_starts_again_with_each_kind_of_change() {
    let shell = require!(with_base_image());
    let build = "mkdir -p t/gone t/renewed; touch t/gone/a t/renewed/a t/mode; echo 12 >t/short";
    shell.add_layer("base", "app", build, "t");
    let script = "cd /t; rm -r gone renewed; mkdir renewed; touch renewed/b; chmod 400 mode
        truncate -s 1 short; cp short copy; ln copy hard; ln -s copy soft; fallocate -l 3 long
        mkdir d; echo 2 >d/$(printf '\\377'); mv d e; sync";
    let show =
        "cd /t; echo 3 >>hard; ls . renewed; cat short soft e/*; stat -c %a mode; wc -c <long";
    let expected = ".: copy e hard long mode renewed short soft renewed: b 113 2 400 3";
    for steps in [KILL, CUT] {
        assert_eq!(shell.left_by("app", script, show, steps), expected);
    }
}

#[test]
fn a_power_cut_may_keep_a_part_of_a_containers_changes_and_the_plan_says_which() {
    let shell = require!(with_base_image());
    let script = "echo '>' [$(ls /tmp)]; rm -f /tmp/*; sync; touch /tmp/a /tmp/b";
    let cuts = (1..=18).map(|number| format!("s{number} @{} crash n1 down=20\n", number * 50));
    let left = shell.printed(&file(&node("base", script)), &String::from_iter(cuts));
    for possible in ["[]", "[a]", "[a b]"] {
        assert!(left[1..].contains(&possible.to_owned()), "{left:?}");
    }
    let trace = shell.runs_to_its_end(&format!("{REPLAY} --trace"));
    let lost = "lost unsynced changes outside its volumes: `/tmp/b`";
    assert!(trace.contains(lost), "{trace}");

    let first_kept = "s1 @300 crash n1 keep=1000.3 down=50";
    let left = shell.printed(&file(&node("base", script)), first_kept);
    assert_eq!(left, ["[]", "[a]"]);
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
fn data_that_is_synced_outside_the_volumes_is_blind_to_the_faults_of_a_disk() {
    let shell = require!(with_base_image());
    shell.add_layer("base", "app", "mkdir -p var/db", "var");
    let replays = |script: &str, keys: &str, steps: &str, status| {
        let script = format!("echo x >/data/pid; {script}; {}", own_workload());
        let text = shell.replays(&file(&(node("app", &script) + keys)), steps, status, &[]);
        let gap = "blind     a node syncs files in /var/db, outside its volumes";
        assert_eq!(text.contains(gap), status == 3, "{text}");
    };
    let later = |sync: &str| format!("(sleep 2; echo x >>/var/db/log; {sync}) & true");
    let fail = "s1 @0 fail n1 op=write:pid\ns2 @100 kill n1 down=50";
    for sync in ["sync /var/db/log", "sync /var/db", "sync"] {
        replays(&later(sync), "", fail, 3);
    }
    let synced = later("sync /var/db/log");
    replays(&synced, "", CUT, 3);
    replays(&synced, "data = ['/data', '/var/db']", CUT, 0);
    replays(&synced, "", KILL, 0);
    replays(&later("true"), "", fail, 0);
}

#[test]
fn a_service_with_data_takes_faults_unless_the_file_says_otherwise() {
    let shell = require!(with_base_image());
    let user = node("base", &format!("nc store 80; {}", own_workload())) + "after = ['store']\n";
    let storing = "sh -c 'echo x >>/log; sync /log'";
    for (header, server, keys, status) in [
        ("[[helper]]", "true", "", 0),
        ("[[helper]]", "true", "data = '/v'", 3),
        ("[[client]]", "true", "data = '/v'", 3),
        ("[[client]]", "true", "data = '/v'\ntakes_faults = false", 0),
        ("[[helper]]", storing, "", 3),
        ("[[helper]]", "sh -c 'echo x >>/unsynced'", "", 3),
        ("[[helper]]", "sh -c 'echo x >>/tmp/log'", "", 0),
        ("[[helper]]", storing, "takes_faults = false", 0),
    ] {
        let store = node("base", &format!("exec nc -ll -p 80 -e {server} "));
        let store = store.replace("[[node]]", header) + "hostname = 'store'\n" + keys;
        let text = shell.replays(&file(&(user.clone() + &store)), KILL, status, &[]);
        let gap = "blind     store keeps data, but takes no faults";
        assert_eq!(text.contains(gap), status == 3, "{text}");
    }
}

#[test]
fn the_kernels_timers_write_the_files_of_a_container() {
    let shell = require!(with_base_image());
    let script = "echo '>' $(cat /plain /replaced); touch /replaced; echo plain >/plain; echo replaced >/t; mv /t /replaced";
    shell.put("toy.toml", &file(&node("base", script)));
    for (settings, cut_s, expected) in [
        ("write_back", 7, "> replaced\n"),
        ("write_back", 28, "> replaced\n"),
        ("write_back", 42, "> plain replaced\n"),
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
