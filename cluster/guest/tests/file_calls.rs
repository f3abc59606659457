//! A file call has the result and the effect that it has on the real kernel, also if it is invalid.

use std::collections::BTreeSet;

use afterimage_disk::disk::Fates;
use afterimage_prerequisites::require;

use crate::support::{Node, assert_as_on_linux, compiled, ext4, machines, shell};

fn compare(case: &str) {
    assert_as_on_linux(&require!(compiled("file_calls")), case);
}

#[test]
fn syncs_check_their_arguments() {
    compare("syncs");
}

#[test]
fn writes_check_their_arguments() {
    compare("writes");
}

#[test]
fn a_call_beyond_a_resource_limit_has_no_effect() {
    compare("limits");
}

#[test]
fn direct_transfers_must_be_aligned() {
    require!(ext4());
    compare("direct");
}

#[test]
fn changes_of_names_check_their_arguments() {
    compare("names");
}

#[test]
fn each_call_that_sets_times_is_simulated() {
    compare("times");
}

#[test]
fn a_file_without_a_name_can_get_one() {
    compare("unnamed");
}

#[test]
fn copies_between_files_are_simulated() {
    compare("copies");
}

#[test]
fn a_listing_has_each_entry_once() {
    compare("listing");
}

#[test]
fn the_seed_chooses_the_order_of_a_listing() {
    require!(machines());
    for dir in ["/data", "/tmp"] {
        let list = shell(&format!("cd {dir}; : >a; : >b; : >c; : >d; : >e; ls -U"));
        let orders = [1, 2, 3, 1].map(|seed| Node::new(1, seed).output(&list));
        assert_eq!(orders[0], orders[3]);
        assert_eq!(BTreeSet::from(orders).len(), 3);
    }
}

#[test]
fn a_file_keeps_its_inode_device_and_mode_at_a_restart() {
    require!(machines());
    let status = "stat -c '%n %d %i %a' . z a dir dir/b; ls -i";
    let mut node = Node::new(1, 1);
    let before = node.output(&shell(&format!(
        "cd /data; : >gone; : >z; mkdir dir; : >dir/b; : >a; rm gone; chmod 640 z; chmod 750 .; sync; {status}; rm z"
    )));
    node.disk.power_cut(&Fates::Lose);
    let after = node.output(&shell(&format!(
        "test -d /tmp -a -d /dev/shm; cd /data; {status}"
    )));
    assert_eq!(before, after);
}
