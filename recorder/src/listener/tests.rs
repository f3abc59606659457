//! The rules for a run in this process, which has no supervisor.

use std::io::{BufRead, BufReader};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixListener;
use std::process::{ChildStdin, Stdio};

use afterimage_prerequisites::{program, require};
use rustix::io::Errno;
use rustix::process::test_kill_process;

use super::*;
use crate::sandbox::SandboxOptions;

/// A server that is no descendant of this process. It ends when this is dropped.
struct Daemon {
    process: Pid,
    port: u16,
    _input: ChildStdin,
}

impl Daemon {
    fn start() -> Daemon {
        let script = "import os, _socket as socket
if os.fork() == 0:
    server = socket.socket()
    server.bind(('127.0.0.1', 0))
    server.listen()
    print(os.getpid(), server.getsockname()[1], flush=True)
    os.read(0, 1)";
        let mut python = Command::new("python3");
        python
            .args(["-ISc", script])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut parent = python.spawn().unwrap();
        let input = parent.stdin.take().unwrap();
        let mut line = String::new();
        BufReader::new(parent.stdout.take().unwrap())
            .read_line(&mut line)
            .unwrap();
        parent.wait().unwrap();
        let (process, port) = line.trim().split_once(' ').unwrap();
        Daemon {
            process: Pid::from_raw(process.parse().unwrap()).unwrap(),
            port: port.parse().unwrap(),
            _input: input,
        }
    }

    fn connect(&self) -> io::Result<TcpStream> {
        TcpStream::connect(("127.0.0.1", self.port))
    }
}

#[test]
fn a_closure_reaches_this_process_and_its_own_daemons_only() {
    require!(program("python3"));
    let sandbox = require!(SandboxOptions::default().sandbox(&[])).unwrap();
    let watch = |work: &(dyn Fn() + Sync)| {
        call_in_sandbox(&sandbox, work).unwrap();
    };
    let dir = tempfile::tempdir().unwrap();
    let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
    let _unix = UnixListener::bind(dir.path().join("socket")).unwrap();
    let foreign = Daemon::start();
    watch(&|| {
        TcpStream::connect(tcp.local_addr().unwrap()).unwrap();
        UnixStream::connect(dir.path().join("socket")).unwrap();
        let own = Daemon::start();
        own.connect().unwrap();
        test_kill_process(own.process).unwrap();
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!(test_kill_process(foreign.process), Err(Errno::SRCH));
    });
    assert!(sandbox.refusal().is_none());
    watch(&|| drop(foreign.connect().unwrap_err()));
    let refusal = sandbox.refusal().unwrap().to_string();
    assert!(
        refusal.contains(&format!("127.0.0.1:{}", foreign.port)),
        "{refusal}"
    );
}
