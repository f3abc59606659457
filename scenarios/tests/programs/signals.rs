//! A run that a test starts by itself signals only its own processes. Each other process that is
//! aimed at here belongs to the test.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Stdio};

use afterimage_prerequisites::{children, program, require};

use super::sandbox::{MODES, SAVE};
use super::{Shell, recorders};
use crate::machine::{namespaces, recorder};

const QUICK: &str = "--profile ext4-ordered --level 1";

/// A process of the user, which has got the ID in a stale pid file. It leads a process group.
struct Bystander(Child);

impl Bystander {
    fn start() -> Self {
        let mut cat = children::command("cat");
        cat.process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        Bystander(cat.spawn().unwrap())
    }

    /// A process with a fatal signal pending does not answer any more.
    fn answers(&mut self) -> bool {
        let mut answer = String::new();
        let asked = self.0.stdin.as_mut().unwrap().write_all(b"\n");
        let mut output = BufReader::new(self.0.stdout.as_mut().unwrap());
        asked.is_ok() && output.read_line(&mut answer).unwrap() == 1
    }
}

impl Drop for Bystander {
    fn drop(&mut self) {
        // This closes its input first, which ends it.
        let _ = self.0.wait();
    }
}

const SIGNALS: &str = "import os, sys, _signal as signal
os.listdir(sys.argv[2])
def by_pidfd(pid, number): signal.pidfd_send_signal(os.pidfd_open(pid), number)
def by_directory(pid, number): signal.pidfd_send_signal(os.open(f'/proc/{pid}', 0), number)
for send in os.kill, os.killpg, by_pidfd, by_directory:
    for number in 0, 15:
        try: send(int(sys.argv[1]), number)
        except (ProcessLookupError, FileNotFoundError): pass
        else: sys.exit('it was sent')
    output, held = os.pipe()
    if os.fork() == 0:
        if os.fork() == 0:
            os.setsid()
            os.write(held, b'%d' % os.getpid())
            while True: signal.pause()
        os._exit(0)
    os.close(held)
    os.wait()
    send(int(os.read(output, 9)), 15)
    assert os.read(output, 1) == b''
";

#[test]
fn a_check_finds_no_other_process_and_can_stop_its_own_daemon() {
    require!(recorder());
    require!(program("python3"));
    let shell = Shell::new();
    let mut bystander = Bystander::start();
    let pid = bystander.0.id();
    shell.script("signals.py", SIGNALS);
    for mode in MODES {
        let check = format!("--check 'python3 -IS signals.py {pid}'");
        shell.run_expecting(
            &format!("{mode} afterimage test {QUICK} --integrity {check} -- touch a"),
            0,
        );
    }
    if namespaces().is_ok() {
        // The check fails in a PID namespace, so it is tried without one.
        let check = format!("--check 'grep -q cat /proc/{pid}/comm && ! kill {pid} && ls'");
        let report = shell.test(&format!("{QUICK} --integrity {check}"), "touch a", 0);
        assert!(report["warnings"].to_string().contains("in namespaces"));
    }
    assert!(bystander.answers());
    let test = format!(
        "{} afterimage test {QUICK} --integrity --no-sandbox",
        MODES[1]
    );
    let check = format!("--check 'kill {pid}; ls'");
    shell.run_expecting(&format!("{test} {check} -- touch a"), 0);
    assert!(!bystander.answers());
}

/// A run with a fault is in the process group of the command, which is a new one here.
#[test]
fn a_run_with_a_fault_signals_only_its_own_part_of_the_process_group() {
    require!(recorder());
    let shell = Shell::new();
    let mut bystander = Bystander::start();
    let pid = bystander.0.id();
    let cleanup = format!(
        "kill {pid} 2>&1 | grep -q 'No such' && echo gone >&3
         trap 'echo own >&3' TERM; kill 0"
    );
    shell.script("cleanup", &cleanup);
    let save = SAVE.replace("> t;", "> t || { trap : TERM; sh $HERE/cleanup; exit 1; };");
    for recorder in recorders() {
        for mode in MODES {
            let options = "--level 1 --faults full --observe 'cat note' --no-later-saves";
            let test = format!("{mode} setsid -w afterimage test --recorder {recorder} {options}");
            shell.run_expecting(&format!("HERE=$PWD {test} -- {save} 3> log"), 0);
            shell.run_expecting("grep -q gone log && grep -q own log", 0);
        }
    }
    assert!(bystander.answers());
}

/// The supervisor needs `open` and `kill` itself, when nobody is left to answer a held call.
#[test]
fn the_processes_of_a_check_end_when_afterimage_is_killed() {
    require!(recorder());
    let shell = Shell::new();
    let check = "exec 9> lock 8<> idle; flock 9; setsid timeout 100 sh -c 'echo > started; read -r _ <&8' & wait";
    shell.script("check", check);
    shell.run_expecting(
        "mkfifo started idle; afterimage record -o a.rec -- touch a",
        0,
    );
    let explore = "afterimage explore a.rec --allow-write . --check 'sh check'";
    let line = format!(
        "TMPDIR=$PWD {} {explore} & read -r _ < started; kill -9 $!",
        MODES[1]
    );
    shell.run_expecting(&line, 0);
    shell.run_expecting("flock -w 60 lock true", 0);
}
