//! `replay --cores` writes core files that gdb opens.

use std::fs;

use afterimage_prerequisites::{program, require};

use super::{KILL, REPLAY, cluster_file, toy};
use crate::shell::Shell;

/// The toy server beside two waiting threads. With an argument, one of them crashes after 0.6 s.
const THREADS: &str = r#"
#define main toy_main
#include "toy.c"
#undef main
#include <pthread.h>
static char *heap;
static void *waiter(void *unused) { for (;;) pause(); }
static void *crasher(void *crashes) {
    usleep(600000);
    if (crashes) *(volatile int *)8 = 1;
    for (;;) pause();
}
int main(int argc, char **argv) {
    pthread_t thread;
    heap = mmap(0, 1L << 32, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    strcpy(heap + (3L << 30), "far out");
    pthread_create(&thread, 0, waiter, 0);
    pthread_create(&thread, 0, crasher, argv[1]);
    serve(0);
}
"#;

fn threaded(command: &str, steps: &str) -> Result<Shell, String> {
    program("gdb")?;
    let shell = toy()?;
    shell.put("toy.c", include_str!("toy.c"));
    shell.put("threads.c", THREADS);
    shell.sh("cc -g -pthread -o threads threads.c", 0);
    let file = cluster_file("set", 1, "").replace(r#"["./toy", "server"]"#, command);
    shell.put_cluster(&file, steps);
    Ok(shell)
}

/// Runs each printed command of gdb, and returns the stacks of all threads and the value of `print`.
fn debug(shell: &Shell, output: &str, print: &str) -> Vec<String> {
    let commands = output.lines().filter_map(|it| it.split_once("  gdb "));
    let options = format!("-nx -batch -ex bt -ex 'thread apply all bt' -ex 'print {print}'");
    let run = |(_, files)| shell.sh(&format!("gdb {options} {files}"), 0);
    commands.map(run).collect()
}

#[test]
fn a_stopped_node_has_all_its_threads_and_its_memory() {
    let shell = require!(threaded("['./threads']", ""));
    let line = format!("{REPLAY} --until 0.5s --cores");
    let text = shell.prints(&format!("{line} a"), 3, &["# n1, running"]);
    let [session] = &debug(&shell, &text, "heap + (3L << 30)")[..] else {
        panic!("{text}");
    };
    for part in ["in serve", "in waiter", "in crasher", "\"far out\""] {
        assert!(session.contains(part), "no `{part}` in:\n{session}");
    }
    assert_eq!(shell.sh("du -m a | cut -f1 | grep -cx '[0-9]'", 0), "1\n");
    let file = fs::read_dir(shell.path("a")).unwrap().next().unwrap();
    let len = file.unwrap().metadata().unwrap().len();
    assert!(len < 7 << 29, "the unused end of the heap is left out");
    shell.refuses(&format!("{line} a"), "cannot create");
}

#[test]
fn a_crash_opens_in_the_thread_that_has_crashed() {
    // The shell outlives its child, and then fails too.
    let shell = require!(threaded("'./threads crash; exit 3'", ""));
    let expected = ["node-stays-up", "# n1, signal: 11", "# n1, exit status: 3"];
    let text = shell.prints(&format!("{REPLAY} --cores a"), 1, &expected);
    let session = &debug(&shell, &text, "$rip")[0];
    assert!(
        session.contains("terminated with signal SIGSEGV"),
        "{session}"
    );
    let innermost = session.lines().find(|it| it.starts_with("#0")).unwrap();
    assert!(innermost.contains("crasher"), "{session}");
    assert!(session.contains("in serve"), "{session}");
}

#[test]
fn the_cores_are_of_the_latest_start_and_do_not_change_the_run() {
    let script = r#""test -e /data/log || sh -c 'kill -ABRT $$'; exec ./threads""#;
    let shell = require!(threaded(script, KILL));
    let digest = |text: &str| {
        text.lines()
            .find(|it| it.contains("digest"))
            .map(str::to_owned)
    };
    let early = format!("{REPLAY} --until 0.3s --cores early");
    shell.prints(&early, 3, &["# n1, signal: 6", "# n1, running"]);
    // The early crash is a blind gap.
    let whole = shell.prints(&format!("{REPLAY} --cores late"), 3, &["# n1, running"]);
    assert_eq!(fs::read_dir(shell.path("late")).unwrap().count(), 1);
    assert_eq!(digest(&whole), digest(&shell.prints(REPLAY, 3, &[])));
}

#[test]
fn a_node_that_is_down_has_no_core() {
    let shell = require!(toy());
    shell.put_cluster(&cluster_file("set", 1, ""), "s1 @100 kill n1 down=800");
    let line = format!("{REPLAY} --until 0.6s --cores a");
    shell.prints(&line, 3, &["core none"]);
    shell.refuses("replay 1 --cores b", "for a cluster of programs");
}

#[test]
fn a_core_that_cannot_be_written_is_an_error() {
    let shell = require!(toy());
    shell.put_cluster(&cluster_file("set", 1, ""), "");
    // The directory can be created, but the path of a core in it is longer than `PATH_MAX`.
    let mut dir = shell.path("a").display().to_string();
    while dir.len() < 4090 {
        dir += if dir.len() % 200 == 0 { "/a" } else { "a" };
    }
    let (parent, _) = dir.rsplit_once('/').unwrap();
    fs::create_dir_all(parent).unwrap();
    let line = format!("{REPLAY} --until 0.6s --cores {dir}");
    shell.prints(&line, 2, &["File name too long"]);
    assert!(fs::exists(dir).unwrap());
}
