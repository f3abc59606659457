//! A machine's `/proc` shows its own processes and sockets to the usual tools, and nothing else.

use afterimage_guest::Setup;
use afterimage_prerequisites::require;

use crate::support::{Node, compiled, machines, setup, shell};

/// The lines of a script, which must repeat and need no call that is refused. The tools do without some
/// files of `/proc`.
fn output(script: &str) -> Vec<String> {
    let script = shell(script);
    let [first, again] = [(); 2].map(|()| {
        let mut node = Node::with(Setup {
            visible: vec![env!("CARGO_TARGET_TMPDIR").into()],
            ..setup(1, 1)
        });
        let lines = node.output(&script);
        node.refused.retain(|name| !name.starts_with("/proc/"));
        assert_eq!((node.refused, node.stderr), (vec![], vec![]));
        (lines, node.machine.digest())
    });
    assert_eq!(first, again);
    first.0
}

#[test]
fn a_process_is_there_from_its_start_to_its_end() {
    require!(machines());
    let lines = output(
        "sleep 9 & sleep 1; cd /proc
         echo [0-9]* | tr ' ' '\\n' | wc -l
         cat $!/comm; readlink $!/exe | grep -c /; ls $!/task | grep -cx $!; grep -cx PPid:.$$ $!/status
         wait; test -e $! || test -e $!/stat || echo gone",
    );
    // The listing has process 1, the shell, `sleep`, and the pipeline as far as it has started.
    assert!((4..=6).contains(&lines[0].parse::<u8>().unwrap()));
    assert_eq!(lines[1..], ["sleep", "1", "1", "1", "gone"]);
}

#[test]
fn each_uuid_is_new_and_the_output_of_process_1_is_the_log() {
    require!(machines());
    let lines = output(
        "cd /proc/sys/kernel/random; cat uuid uuid boot_id; (echo logged >/proc/1/fd/1) >/dev/null",
    );
    let [first, second, boot, logged] = &lines[..] else {
        panic!("{lines:?}");
    };
    assert!(first != second && first != boot && first.len() == boot.len());
    assert_eq!(logged, "logged");
}

#[test]
fn a_file_that_is_not_simulated_is_named_unless_linux_lacks_it_too() {
    require!(machines());
    let mut node = Node::new(1, 1);
    node.output(&shell(
        "cd /proc; for name in vmstat self/smaps self/net/dev 1/environ 9/stat self/fd/77 self/stat uptime
         do true 2>/dev/null <$name || true; done",
    ));
    let expected = ["vmstat", "PID/smaps", "net/dev", "1/environ"];
    assert_eq!(node.refused, expected.map(|name| format!("/proc/{name}")));
}

#[test]
fn the_status_of_a_process_has_its_signals() {
    require!(machines());
    let lines = output("trap '' HUP; exec grep -E 'Sig(Blk|Ign)' /proc/self/status");
    assert_eq!(
        lines,
        ["SigBlk:\t0000000000000000", "SigIgn:\t0000000000000001"]
    );
}

#[test]
fn ps_and_pgrep_see_the_processes_of_the_machine() {
    require!(machines());
    require!(afterimage_prerequisites::program("ps"));
    require!(afterimage_prerequisites::program("pgrep"));
    let lines = output(
        "sleep 100 & sleep 7; ps -e -o comm= >/tmp/all; sort /tmp/all | xargs
         ps -p $! -o state=,etimes=,args= | xargs; test $(pgrep -P $$ -x sleep) = $! && echo found
         kill -PIPE $!; wait; ps -p $! -o pid= || echo gone",
    );
    assert_eq!(
        lines,
        ["init ps sh sleep", "S 7 sleep 100", "found", "gone"]
    );
}

/// Runs a tool while a child of the shell listens on port 7000, and is connected to itself.
fn socket_listing(tool: &str, arguments: &str) -> Result<String, String> {
    let tool = afterimage_prerequisites::program(tool)?;
    let script = format!(
        "cp {} /tmp/tcp; /tmp/tcp listen connect accept sleep=9 & sleep 1
         {} {arguments} >/tmp/list; sed \"s/\\b$!\\b/CHILD/\" /tmp/list | tr -s ' '",
        compiled("tcp")?.display(),
        tool.display()
    );
    Ok(output(&script).join("\n"))
}

#[test]
fn ss_names_the_process_that_listens() {
    let listing = require!(socket_listing("ss", "-nlptH"));
    assert_eq!(
        listing.trim(),
        "LISTEN 0 0 10.0.0.1:7000 0.0.0.0:* users:((\"tcp\",pid=CHILD,fd=3))"
    );
}

#[test]
fn netstat_lists_listeners_and_connections() {
    let listing = require!(socket_listing("netstat", "-4antp"));
    assert!(
        listing.contains("10.0.0.1:7000 0.0.0.0:* LISTEN CHILD/tcp"),
        "{listing}"
    );
    assert_eq!(
        listing.matches("ESTABLISHED CHILD/tcp").count(),
        2,
        "{listing}"
    );
}

#[test]
fn lsof_finds_a_process_by_its_port() {
    assert_eq!(require!(socket_listing("lsof", "-t -i :7000")), "CHILD");
}
