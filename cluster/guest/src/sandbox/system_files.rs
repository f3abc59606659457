//! The files in `/etc` and `/sys` that describe a machine.

use crate::interface::Setup;

pub const CGROUP_DIR: &str = "/sys/fs/cgroup";

pub fn in_etc(setup: &Setup) -> [(&'static str, String); 3] {
    let hosts = setup
        .hosts
        .iter()
        .map(|(name, address)| format!("{address} {name}\n"));
    [
        (
            "/etc/hosts",
            format!("127.0.0.1 localhost\n{}", String::from_iter(hosts)),
        ),
        ("/etc/hostname", format!("{}\n", setup.host_name)),
        (
            "/etc/nsswitch.conf",
            "passwd: files\ngroup: files\nhosts: files\n".to_owned(),
        ),
    ]
}

pub fn cpu_list(setup: &Setup) -> String {
    format!("0-{}\n", setup.cpus - 1)
}

/// A group of cgroup v2 without limits, as a container sees its own.
pub fn in_cgroup(setup: &Setup) -> impl Iterator<Item = (&'static str, String)> {
    let constant = [
        ("cgroup.controllers", "cpuset cpu memory pids\n"),
        ("cpu.max", "max 100000\n"),
        ("cpu.stat", "usage_usec 0\nuser_usec 0\nsystem_usec 0\n"),
        ("cpu.weight", "100\n"),
        ("memory.current", "16777216\n"),
        ("memory.high", "max\n"),
        ("memory.max", "max\n"),
        (
            "memory.stat",
            "anon 16777216\nfile 0\nactive_file 0\ninactive_file 0\n",
        ),
        ("memory.swap.max", "max\n"),
        ("pids.max", "max\n"),
    ];
    let constant = constant.map(|(name, content)| (name, content.to_owned()));
    (constant.into_iter()).chain([("cpuset.cpus.effective", cpu_list(setup))])
}
