//! A run that a test starts by itself reaches only its own servers. Each other server here belongs to
//! the test, and each other address is used only in a network namespace without a route.

use std::io::ErrorKind;
use std::net::{TcpListener, UdpSocket};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram, UnixListener};

use afterimage_prerequisites::{program, require};
use afterimage_recorder::{Test, TestError, Trouble};

use super::sandbox::{MODES, SAVE, text};
use super::{Shell, recorders};
use crate::machine::{namespaces, recorder};

/// Few states, for checks that start slowly.
const QUICK: &str = "--profile ext4-ordered --level 1";

/// The beginning of a check in Python.
const PYTHON: &str = "import os, sys\nfrom _socket import *\nos.listdir(sys.argv[1])\n";
const CHECK: &str = "--check 'python3 -IS check.py'";

/// A server of the user, and a command of bash that connects to it.
fn real_server() -> (TcpListener, String) {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    server.set_nonblocking(true).unwrap();
    let port = server.local_addr().unwrap().port();
    (server, format!("echo > /dev/tcp/127.0.0.1/{port}"))
}

fn has_arrived<T>(received: std::io::Result<T>) -> bool {
    !received.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

#[track_caller]
fn assert_refused(shell: &Shell, line: &str, address: &str) -> String {
    let said = text(shell.run_expecting(line, 3));
    let names_address = said.contains(&format!("tried to reach {address}"));
    assert!(
        names_address && said.contains("--allow-network"),
        "{line}: {said}"
    );
    said
}

#[test]
fn no_kind_of_socket_reaches_a_real_server_unless_the_user_permits_it() {
    require!(recorder());
    require!(program("python3"));
    let shell = Shell::new();
    let dir = shell.path().canonicalize().unwrap().display().to_string();
    let (tcp, _) = real_server();
    let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
    let stream = UnixListener::bind(shell.path().join("stream")).unwrap();
    let datagrams = UnixDatagram::bind(shell.path().join("datagrams")).unwrap();
    let named = UnixListener::bind_addr(&SocketAddr::from_abstract_name(&dir).unwrap()).unwrap();
    udp.set_nonblocking(true).unwrap();
    stream.set_nonblocking(true).unwrap();
    datagrams.set_nonblocking(true).unwrap();
    named.set_nonblocking(true).unwrap();
    let arrivals = || {
        let streams = [
            has_arrived(tcp.accept()),
            has_arrived(stream.accept()),
            has_arrived(named.accept()),
        ];
        (
            streams,
            [
                has_arrived(udp.recv(&mut [0])),
                has_arrived(datagrams.recv(&mut [0])),
            ],
        )
    };
    let [port, udp_port] = [tcp.local_addr(), udp.local_addr()].map(|at| at.unwrap().port());
    let (at_tcp, at_udp) = (
        format!("127.0.0.1:{port}"),
        format!("127.0.0.1:{udp_port} (UDP)"),
    );
    let calls = [
        ("socket().connect(TCP)", at_tcp.clone()),
        (
            "socket().connect(('0.0.0.0', TCP[1]))",
            format!("0.0.0.0:{port}"),
        ),
        ("socket().sendto(b'x', MSG_FASTOPEN, TCP)", at_tcp),
        ("udp.sendto(b'x', UDP)", at_udp.clone()),
        ("udp.sendmsg([b'x'], [], 0, UDP)", at_udp.clone()),
        ("udp.connect(UDP); udp.send(b'x')", at_udp),
        ("socket(AF_UNIX).connect('stream')", format!("{dir}/stream")),
        (
            "link = sys.argv[1] + '/l'; os.symlink(os.getcwd() + '/stream', link); socket(AF_UNIX).connect(link)",
            format!("{dir}/stream"),
        ),
        (
            "socket(AF_UNIX, SOCK_DGRAM).sendto(b'x', 'datagrams')",
            format!("{dir}/datagrams"),
        ),
        (
            "socket(AF_UNIX).connect('\\0' + os.getcwd())",
            format!("@{dir}"),
        ),
    ];
    // The check ignores each error, and has first tried to take the server's address.
    let write_check = |calls: &[&str]| {
        let binds = ["socket().bind(TCP)", "socket(AF_UNIX).bind('stream')"];
        let tried = binds.iter().chain(calls);
        let tried =
            String::from_iter(tried.map(|call| format!("try: {call}\nexcept OSError: pass\n")));
        let names = format!(
            "TCP, UDP = ('127.0.0.1', {port}), ('127.0.0.1', {udp_port})\nudp = socket(type=SOCK_DGRAM)\n"
        );
        shell.script("check.py", &format!("{PYTHON}{names}{tried}"));
    };
    shell.run_expecting("afterimage record -o a.rec -- touch a", 0);
    let explore = format!("afterimage explore a.rec {QUICK} --integrity --allow-write . {CHECK}");
    for (call, address) in &calls {
        write_check(&[*call]);
        for mode in MODES {
            assert_refused(&shell, &format!("{mode} {explore}"), address);
        }
    }
    assert_eq!(arrivals(), ([false; 3], [false; 2]));
    write_check(&calls.each_ref().map(|(call, _)| *call));
    let said = text(shell.run_expecting(&format!("{explore} --allow-network"), 0));
    assert!(said.contains("real servers (--allow-network)"), "{said}");
    assert_eq!(arrivals(), ([true; 3], [true; 2]));
}

/// The server is a daemon, and starts only after the client has found nobody at any address.
const OWN_SERVERS: &str = "
def unused(kind):
    probe = socket(type=kind)
    probe.bind(('127.0.0.1', 0))
    return probe
held = unused(SOCK_STREAM)
job = os.environ['AFTERIMAGE_JOB']
paths = [sys.argv[1] + '/s', os.environ['TMPDIR'] + '/s', 's' + job, '\\0' + os.getcwd() + job]
addresses = [(AF_INET, held.getsockname())] + [(AF_UNIX, path) for path in paths]
for family, address in addresses:
    assert socket(family).connect_ex(address) in (2, 111), address
ready, tell = os.pipe()
if os.fork() == 0:
    os.setsid()
    if os.fork() == 0:
        servers = [held] + [socket(AF_UNIX) for _ in paths]
        for server, path in zip(servers[1:], paths): server.bind(path)
        for server in servers: server.listen()
        echo = unused(SOCK_DGRAM)
        os.write(tell, b'%d' % echo.getsockname()[1])
        while True: echo.sendto(*echo.recvfrom(1))
    os._exit(0)
os.close(tell)
os.wait()
port = int(os.read(ready, 9))
for family, address in addresses:
    client = socket(family)
    client.connect(address)
    client.sendmsg([b'x'])
udp = socket(type=SOCK_DGRAM)
udp.sendto(b'x', ('127.0.0.1', port))
assert udp.recv(1) == b'x'
os.remove('s' + job)
";

#[test]
fn a_check_reaches_the_servers_that_it_starts() {
    require!(recorder());
    require!(program("python3"));
    let shell = Shell::new();
    shell.script("check.py", &format!("{PYTHON}{OWN_SERVERS}"));
    for mode in MODES {
        let options = format!("{QUICK} --integrity --jobs 2 --allow-write . {CHECK}");
        shell.run_expecting(&format!("{mode} afterimage test {options} -- touch a"), 0);
    }
}

/// The recorded run takes neither branch.
#[test]
fn a_later_save_and_a_run_with_a_fault_upload_nothing() {
    require!(recorder());
    let shell = Shell::new();
    let (server, upload) = real_server();
    let address = server.local_addr().unwrap().to_string();
    shell.script("show", "grep -aE '^<[0-9]+ *>$' log | tr -d ' '");
    let add = format!(
        "if grep -avqE '^<[0-9]+ *>$' log; then {upload} || : > log; fi
         printf '<%s%900s>\\n' $(wc -l < log) '' >> log && sync log && echo saved"
    );
    shell.script("add", &add);
    let save = SAVE
        .replace("sh -c", "bash -c")
        .replace("> t;", &format!("> t || {upload};"));
    for recorder in recorders() {
        for mode in MODES {
            let test = format!("{mode} afterimage test --level 1 --recorder {recorder}");
            let line =
                format!("{test} --observe 'sh show' --setup 'echo \"<0>\" > log' -- bash add");
            let said = assert_refused(&shell, &line, &address);
            assert!(said.contains("saving after some crashes"), "{said}");
            let line =
                format!("{test} --faults full --observe 'cat note' --no-later-saves -- {save}");
            let said = assert_refused(&shell, &line, &address);
            assert!(said.contains("some I/O faults"), "{said}");
        }
    }
    assert!(!has_arrived(server.accept()));
}

#[test]
fn a_test_in_rust_has_the_same_rule() {
    require!(recorder());
    let (server, upload) = real_server();
    let test = Test::new(["touch", "a"]).check_command(format!("bash -c '{upload}'; ls"));
    let error = test.report().unwrap_err();
    assert!(
        matches!(error, TestError::Trouble(Trouble::WritesOutside { .. })),
        "{error}"
    );
    assert!(!has_arrived(server.accept()));
    let _ = test.allow_network().report().unwrap();
    assert!(has_arrived(server.accept()));
}

/// Runs its arguments on a machine that has no route, the name `$NAME`, and two services of libc.
const MACHINE: &str = "#!/bin/sh -e
echo '127.0.0.1 listed' > hosts
printf '192.0.2.1 two\\n192.0.2.2 two\\n' >> hosts
echo 'multi on' > host.conf
echo 'hosts: files dns' > nsswitch.conf
echo 'nameserver 192.0.2.53' > resolv.conf
for file in hosts host.conf nsswitch.conf resolv.conf; do
    [ ! -e /etc/$file ] || mount --bind $file /etc/$file
done
mount -t tmpfs none /run
mkdir -p /run/nscd /run/systemd/userdb
exec python3 -IS -c 'import os, sys, _socket as socket
socket.sethostname(os.environ[\"NAME\"])
for path in \"/run/nscd/socket\", \"/run/systemd/userdb/users\":
    server = socket.socket(socket.AF_UNIX)
    server.bind(path)
    server.listen(999)
    os.set_inheritable(server.detach(), True)
os.execv(sys.argv[1], sys.argv[1:])' \"$@\"
";

#[test]
fn what_libc_does_by_itself_is_no_refusal_but_another_machine_is() {
    require!(recorder());
    require!(namespaces());
    require!(program("python3"));
    let shell = Shell::new();
    shell.script("machine", MACHINE);
    shell.run_expecting("afterimage record -o a.rec -- touch a", 0);
    let explore = |name: &str, mode: &str, check: &str| {
        shell.script("check.py", &format!("{PYTHON}{check}"));
        format!(
            "NAME={name} {mode} unshare -Urmnu ./machine afterimage explore a.rec {QUICK} --integrity {CHECK}"
        )
    };
    let quiet = "assert socket(AF_UNIX).connect_ex('/run/nscd/socket') == 2
socket(AF_UNIX).connect('/run/systemd/userdb/users')
socket(AF_NETLINK, SOCK_RAW).connect((0, 0))
getaddrinfo(b'two', None)
try: getaddrinfo(gethostname().encode(), None)
except gaierror: assert gethostname() == 'unlisted'
";
    for mode in MODES {
        for name in ["listed", "unlisted"] {
            shell.run_expecting(&explore(name, mode, quiet), 0);
        }
        for (check, address) in [
            ("socket().connect(('192.0.2.1', 80))", "192.0.2.1:80"),
            (
                "getaddrinfo(b'backup.example', 80)",
                "the name server 192.0.2.53:53",
            ),
        ] {
            assert_refused(&shell, &explore("listed", mode, check), address);
        }
    }
}

#[test]
fn a_run_uses_only_its_own_shared_memory() {
    require!(recorder());
    require!(afterimage_prerequisites::program("ipcmk"));
    let shell = Shell::new();
    let create = "ipcmk -M 4096 | tr -cd 0-9";
    let real = String::from_utf8(shell.run_expecting(create, 0).stdout).unwrap();
    let test = |id: &str| {
        let observe = format!("--observe '[ ! -e t ] || ipcrm -m {id}; cat note'");
        let line = format!("afterimage test --level 1 {observe} -- {SAVE}; echo status $?");
        text(shell.run_expecting(&line, 0))
    };
    let (refused, own) = (test(&real), test(&format!("$({create})")));
    // That fails if the run has removed it.
    shell.run_expecting(&format!("ipcrm -m {real}"), 0);
    assert!(
        refused.contains(&format!("System V shared memory {real}")),
        "{refused}"
    );
    assert!(
        refused.contains("status 3") && own.contains("status 0"),
        "{own}"
    );
}
