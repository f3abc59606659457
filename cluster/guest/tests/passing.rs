//! Descriptors pass through Unix sockets as on the real kernel.

use afterimage_prerequisites::require;

use crate::descriptors::real;
use crate::support::{Node, compiled, program};

fn holds_on_both_kernels(case: &str) -> Result<Node, String> {
    let executable = compiled("passing")?;
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(
        real(&executable, &[case, dir.path().to_str().unwrap()]),
        ["ok"]
    );
    let mut node = Node::new(1, 1);
    for dir in ["/tmp", "/data"] {
        assert_eq!(node.output(&program(&executable, &[case, dir])), ["ok"]);
    }
    Ok(node)
}

#[test]
fn another_process_shares_a_pipe_a_device_and_a_file_of_the_disk() {
    let node = require!(holds_on_both_kernels("kinds"));
    assert_eq!(node.disk.cached_files()["file"], b"parent child");
}

#[test]
fn descriptors_come_with_their_data_and_end_a_read() {
    require!(holds_on_both_kernels("boundaries"));
}

#[test]
fn descriptors_that_nobody_takes_are_closed() {
    require!(holds_on_both_kernels("losses"));
}

#[test]
fn sockets_that_hold_each_other_end_with_the_program() {
    let cycle = program(&require!(compiled("passing")), &["cycle", "/tmp"]);
    let mut node = Node::new(1, 1);
    for _ in 0..2 {
        assert_eq!(node.output(&cycle), ["ok"]);
    }
}
