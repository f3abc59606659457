//! The services that libc and language runtimes use without being asked to. A program works the same
//! if they fail, so that is no refusal.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::LazyLock;

use super::Denial;

pub const DNS_PORT: u16 = 53;

/// They only answer who a user is, and a user of LDAP has no name without them.
const USER_DATABASES: [&str; 5] = [
    "/run/systemd/userdb",
    "/run/nslcd",
    "/run/samba/winbindd",
    "/run/winbindd",
    "/var/lib/sss/pipes/nss",
];

/// Logs, a service manager, and caches and resolvers after which libc tries the next source.
const OPTIONAL: [&str; 7] = [
    "/dev/log",
    "/run/systemd/journal",
    "/run/systemd/notify",
    "/run/nscd",
    "/run/avahi-daemon",
    "/run/systemd/machine",
    "/run/systemd/resolve",
];

/// To sort the addresses of a name, a resolver connects a UDP socket to each, and sends nothing.
/// These are the ports of glibc, Go and musl.
const SORTING_PORTS: [u16; 3] = [0, 9, 65535];

/// Many programs look up the host's own name when they start. The name in a query can't be seen, so
/// if that lookup needs a name server, no lookup can count as a refusal.
static NEEDS_NAME_SERVER: LazyLock<bool> = LazyLock::new(|| {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let name = read("/proc/sys/kernel/hostname");
    !is_found_locally(
        name.trim(),
        &read("/etc/hosts"),
        &read("/etc/nsswitch.conf"),
    )
});

/// What becomes of a connection to this Unix socket, if it is a known service.
pub fn at_path(path: &Path) -> Option<Result<(), Denial>> {
    let is_among = |services: &[&str]| services.iter().any(|service| path.starts_with(service));
    if is_among(&USER_DATABASES) {
        return Some(Ok(()));
    }
    is_among(&OPTIONAL).then_some(Err(Denial::Fails(libc::ENOENT)))
}

pub fn is_optional_udp(to: SocketAddr, is_connect: bool) -> bool {
    is_connect && SORTING_PORTS.contains(&to.port()) || to.port() == DNS_PORT && *NEEDS_NAME_SERVER
}

/// Whether libc finds the host's own name before it asks a name server.
fn is_found_locally(name: &str, hosts: &str, nsswitch: &str) -> bool {
    let mut entries = lines(hosts).flat_map(|line| line.split_whitespace().skip(1));
    let is_listed = entries.any(|entry| entry.eq_ignore_ascii_case(name));
    let sources = lines(nsswitch).find_map(|line| line.strip_prefix("hosts:"));
    let sources = sources.unwrap_or("files dns").split_whitespace();
    let mut local = sources.take_while(|source| *source != "dns");
    local.any(|source| source == "myhostname" || source == "files" && is_listed)
}

/// Without comments.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter_map(|line| line.split('#').next())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_listed_sockets_are_services() {
        let ruling = |path: &str| at_path(path.as_ref());
        let users = ruling("/run/systemd/userdb/io.systemd.Multiplexer");
        assert!(matches!(users, Some(Ok(()))));
        for path in [
            "/run/nscd/socket",
            "/dev/log",
            "/run/systemd/journal/dev-log",
        ] {
            assert!(
                matches!(ruling(path), Some(Err(Denial::Fails(_)))),
                "{path}"
            );
        }
        for path in ["/run/docker.sock", "/run/systemd/private", "/dev/logger"] {
            assert!(ruling(path).is_none(), "{path}");
        }
    }

    #[test]
    fn the_own_name_is_found_only_in_a_source_before_dns() {
        let hosts = "127.0.0.1 localhost # old\n127.0.1.1\tbox.example.org Box\n";
        for (name, nsswitch, expected) in [
            ("box", "hosts: files dns", true),
            ("box", "", true),
            ("box", "# hosts: files\nhosts: dns files", false),
            ("old", "hosts: files dns myhostname", false),
            ("old", "hosts: files myhostname dns", true),
        ] {
            let found = is_found_locally(name, hosts, nsswitch);
            assert_eq!(found, expected, "{name}, {nsswitch}");
        }
    }
}
