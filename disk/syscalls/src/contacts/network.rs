//! A run can reach only the sockets that the test's runs have set up.
//!
//! A program that saves and then uploads would upload simulated damage, and the client of a check
//! whose server can't get its port would talk to the user's real server. So each connection and each
//! datagram is looked at, and the kernel's tables show which socket would receive it.
//!
//! | receiver | result |
//! |---|---|
//! | a socket that a run has bound, or anything in a network namespace of the run | permitted |
//! | nobody, on this machine, as when a client polls for its server | fails as usual |
//! | a service that libc uses by itself | see `services` |
//! | anything else, or an address that can't be read | refused |
//!
//! Parallel jobs may use one address, which the executor deals with as a clash. So all sandboxes of
//! this process share their sockets.

mod address;
mod receivers;
mod services;
mod sock_diag;

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use super::Denial;
use super::processes::{Process, Processes, all_ids};
use crate::changes::{ReadLink, resolve};
use crate::lock;
use crate::{Call, Caller, HERE};
use address::{Address, Protocol, destinations};

/// The inode numbers of the sockets that runs have bound, also implicitly by sending a datagram.
static BOUND: Mutex<BTreeSet<u64>> = Mutex::new(BTreeSet::new());
/// The files of those Unix sockets, without symbolic links.
static BOUND_PATHS: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// What the rule needs to know about one call.
pub struct Network<'a> {
    pub caller: &'a Caller,
    pub processes: &'a Processes,
    pub read_link: ReadLink<'a>,
    /// Whether only a run can have created the file at a path.
    pub is_own_file: &'a dyn Fn(&Path) -> bool,
}

impl Network<'_> {
    pub fn check(&self, call: Call) -> Result<(), Denial> {
        let socket = call.args[0];
        if let libc::SYS_bind | libc::SYS_listen = call.number {
            self.note_bound(socket);
            if call.number == libc::SYS_bind {
                self.note_bound_path(call);
            }
            return Ok(());
        }
        let addresses = destinations(self.caller, call);
        if addresses.is_empty() {
            return Ok(());
        }
        let protocol = Protocol::of(self.caller, socket);
        let is_connect = call.number == libc::SYS_connect;
        if protocol.is_stream() && !is_connect && !address::opens_connection(call) {
            return Ok(());
        }
        if protocol == Protocol::Udp {
            self.note_bound(socket);
        }
        addresses.into_iter().try_for_each(|address| match address {
            Address::Netlink => Ok(()),
            // That ends a connection. In a send, UDP would take it for IPv4.
            Address::Other { family } if is_connect && i32::from(family) == libc::AF_UNSPEC => {
                Ok(())
            }
            Address::Path(path) => self.check_path(&path),
            Address::Ip(_) | Address::Abstract(_) if self.has_own_network() => Ok(()),
            Address::Ip(address) => self.check_ip(address, protocol, is_connect),
            Address::Abstract(name) => self.check_abstract(name),
            Address::Other { family } => Err(Denial::Refused(format!(
                "an address of socket family {family}"
            ))),
            Address::Hidden => Err(Denial::Refused(
                "an address in a process that hides its memory".to_owned(),
            )),
        })
    }

    fn note_bound(&self, socket: u64) {
        let inode = self.caller.metadata(socket).map(|socket| socket.ino());
        lock(&BOUND).extend(inode);
    }

    fn note_bound_path(&self, call: Call) {
        if let Some(Address::Path(name)) = Address::read(self.caller, call.args[1], call.args[2])
            && let Some(path) = self.resolve(&name)
            && !(self.is_own_file)(&path)
            // Otherwise the call fails, and the socket there may be anybody's.
            && path.symlink_metadata().is_err()
        {
            lock(&BOUND_PATHS).insert(path);
        }
    }

    fn resolve(&self, name: &Path) -> Option<PathBuf> {
        let path = self.caller.resolve(self.caller.descriptor(HERE), name);
        resolve(self.caller, &path, /* follows */ true, self.read_link)
    }

    fn has_own_network(&self) -> bool {
        let theirs = self.caller.proc("ns/net").read_link();
        let ours = fs::read_link("/proc/thread-self/ns/net");
        matches!((theirs, ours), (Ok(theirs), Ok(ours)) if theirs != ours)
    }

    fn check_path(&self, name: &Path) -> Result<(), Denial> {
        let Some(path) = self.resolve(name) else {
            return Ok(());
        };
        if (self.is_own_file)(&path) || lock(&BOUND_PATHS).contains(&path) {
            return Ok(());
        }
        // The kernel has the exact error for a path without a socket.
        if !path
            .metadata()
            .is_ok_and(|file| file.file_type().is_socket())
        {
            return Ok(());
        }
        if let Some(ruling) = services::at_path(name).or_else(|| services::at_path(&path)) {
            return ruling;
        }
        let receivers = receivers::unix(|bound| {
            let bound = Path::new(bound);
            bound.is_absolute()
                && bound.file_name() == path.file_name()
                && bound.canonicalize().is_ok_and(|bound| bound == path)
        });
        if receivers.into_iter().any(|socket| self.is_own(socket)) {
            return Ok(());
        }
        Err(Denial::Refused(path.display().to_string()))
    }

    fn check_abstract(&self, name: String) -> Result<(), Denial> {
        let receivers = receivers::unix(|bound| bound == name);
        if receivers.is_empty() {
            Err(Denial::Fails(libc::ECONNREFUSED))
        } else if receivers.into_iter().all(|socket| self.is_own(socket)) {
            Ok(())
        } else {
            Err(Denial::Refused(name))
        }
    }

    fn check_ip(&self, to: SocketAddr, protocol: Protocol, is_connect: bool) -> Result<(), Denial> {
        if let Some(receivers) = receivers::ip(to, protocol) {
            // The kernel is not left to find nobody: a firewall may forward the port to a container.
            if receivers.is_empty() && protocol == Protocol::Tcp {
                return Err(Denial::Fails(libc::ECONNREFUSED));
            }
            if receivers.into_iter().all(|socket| self.is_own(socket)) {
                return Ok(());
            }
        }
        match protocol {
            Protocol::Udp if services::is_optional_udp(to, is_connect) => {
                Err(Denial::Fails(libc::ENETUNREACH))
            }
            _ if to.port() == services::DNS_PORT => {
                Err(Denial::Refused(format!("the name server {to}")))
            }
            Protocol::Udp => Err(Denial::Refused(format!("{to} (UDP)"))),
            _ => Err(Denial::Refused(to.to_string())),
        }
    }

    fn is_own(&self, socket: u64) -> bool {
        let is_bound = lock(&BOUND).contains(&socket);
        is_bound || self.processes.is_in_this_process() && self.is_open_in_this_process(socket)
    }

    /// A closure may use a server that the test has started before, where no call was held.
    fn is_open_in_this_process(&self, socket: u64) -> bool {
        let link = PathBuf::from(format!("socket:[{socket}]"));
        let has_socket = |id: u32| {
            let files = fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten();
            let mut targets = files.flatten().flat_map(|file| file.path().read_link());
            targets.any(|target| target == link)
        };
        let run = self.processes.run_in_this_process();
        let is_own = |id: &u32| Process::find(*id).is_some_and(|process| run.has(&process));
        has_socket(std::process::id()) || all_ids().filter(is_own).any(has_socket)
    }
}
