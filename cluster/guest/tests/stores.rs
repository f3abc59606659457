//! What is durable after stores into maps, and after calls that have failed.

use std::path::Path;

use afterimage_disk::disk::{FailTrigger, FaultKind, Profile, SimFs};
use afterimage_disk::fs::FileExt;
use afterimage_prerequisites::require;

use crate::support::{Node, compiled, program};

/// Its disk has a durable `file` that holds `old`. The first operations of this kind fail.
fn node_with_faults(operation: &str, faults: &[FaultKind]) -> Node {
    let mut node = Node::new(1, 1);
    node.disk = SimFs::with_profile(1, Profile::EXT4_ORDERED);
    let file = node.disk.process().create_file(Path::new("file")).unwrap();
    file.write_all_at(b"old", 0).unwrap();
    node.disk.sync_all();
    for (nth, &fault) in (1..).zip(faults) {
        let pattern = operation.parse().unwrap();
        node.disk.arm_fail(FailTrigger {
            pattern,
            nth,
            fault,
        });
    }
    node
}

fn healthy_node() -> Node {
    node_with_faults("*", &[])
}

fn node_whose_sync_fails() -> Node {
    node_with_faults("sync", &[FaultKind::Eio])
}

/// Runs the cases one after the other, each as a new start of the machine.
fn run_cases(mut node: Node, binary: &Path, cases: &[&str]) -> Node {
    for case in cases {
        node.output(&program(binary, &[case]));
    }
    assert_eq!(node.disk.disarm_fails(), 0, "a fault has not fired");
    node
}

fn durable(node: &Node) -> String {
    String::from_utf8(node.disk.durable_files().remove("file").unwrap()).unwrap()
}

fn durable_after(node: Node, binary: &Path, cases: &[&str]) -> String {
    durable(&run_cases(node, binary, cases))
}

/// Fails where the real kernel can't show a store that changes no byte.
fn watched_stores() -> Result<(), &'static str> {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let version = release
        .split(['.', '-'])
        .map_while(|number| number.parse::<u32>().ok());
    let has_userfaultfd = Path::new("/proc/sys/vm/unprivileged_userfaultfd").exists();
    (version.ge([6, 7]) && has_userfaultfd)
        .then_some(())
        .ok_or("`userfaultfd` of Linux 6.7")
}

#[test]
fn a_map_is_synced_as_on_linux() {
    let binary = require!(compiled("stores"));
    for (case, durable) in [
        ("rejected_syncs", "old"),
        ("made_writable", "new"),
        ("read_only_map", "new"),
        ("read_only_descriptor", "old"),
    ] {
        assert_eq!(
            durable_after(healthy_node(), &binary, &[case]),
            durable,
            "{case}"
        );
    }
}

#[test]
fn a_failed_write_has_no_effect() {
    let node = node_with_faults("write", &[FaultKind::Eio, FaultKind::EioDone].repeat(4));
    assert_eq!(
        durable_after(node, &require!(compiled("stores")), &["append_again"]),
        "oldnew"
    );
}

#[test]
fn a_write_whose_sync_fails_leaves_the_position() {
    let binary = require!(compiled("stores"));
    assert_eq!(
        durable_after(node_whose_sync_fails(), &binary, &["synced_write_again"]),
        "new"
    );
}

#[test]
fn the_same_store_saves_a_page_after_a_failed_sync() {
    let binary = require!(compiled("stores"));
    for cases in [
        &["store_again"][..],
        &["store_again_in_child"],
        &["store_again_in_earlier_child"],
        &["only_fail_sync", "store_and_sync"],
        &["fail_sync_and_unmap", "store_and_sync"],
    ] {
        let node = run_cases(node_whose_sync_fails(), &binary, cases);
        assert_eq!(durable(&node), "new", "{cases:?}");
        assert!(
            !node.has_unwatched_stores || watched_stores().is_err(),
            "{cases:?}"
        );
    }
}

#[test]
fn another_sync_alone_does_not_save_that_page() {
    let binary = require!(compiled("stores"));
    require!(watched_stores());
    for cases in [
        &["only_sync_again"][..],
        &["only_sync_again_after_fork"],
        &["only_sync_again_beside_child"],
        &["only_fail_sync", "read_and_sync"],
        &["fail_sync_and_exec", "read_and_sync"],
    ] {
        let node = run_cases(node_whose_sync_fails(), &binary, cases);
        assert_eq!(durable(&node), "old", "{cases:?}");
        assert!(!node.has_unwatched_stores, "{cases:?}");
    }
}

#[test]
fn the_sync_of_a_page_that_has_lost_its_watch_saves_it_and_is_reported() {
    let binary = require!(compiled("stores"));
    for cases in [
        &["fail_sync_and_unmap", "read_and_sync"][..],
        &["fail_sync_and_unmap", "sync_all"],
        &["fail_sync_and_replace_map", "read_and_sync"],
    ] {
        let node = run_cases(node_whose_sync_fails(), &binary, cases);
        assert_eq!(durable(&node), "new", "{cases:?}");
        assert!(node.has_unwatched_stores, "{cases:?}");
    }
}

#[test]
fn the_user_is_told_if_writable_maps_are_too_large_to_follow() {
    let binary = require!(compiled("stores"));
    for (case, is_told) in [("large_writable_map", true), ("large_read_only_map", false)] {
        let mut node = healthy_node();
        node.output(&program(&binary, &[case]));
        assert_eq!(node.has_large_maps, is_told, "{case}");
    }
}

#[test]
fn a_deleted_file_that_was_mapped_frees_its_space() {
    let mut node = healthy_node();
    node.disk.limit_space(Some(1 << 20));
    node.output(&program(&require!(compiled("stores")), &["delete_mapped"]));
}
