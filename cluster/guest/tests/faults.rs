//! Which caught signals are crashes.

use afterimage_prerequisites::require;

use crate::support::{Node, compiled, program};

#[test]
fn a_caught_fault_is_a_crash_unless_the_program_goes_on() {
    let binary = require!(compiled("faults"));
    let segmentation = Some(libc::SIGSEGV);
    for (way, crash) in [
        ("returns", None),
        ("jumps_and_waits", None),
        ("jumps_and_saves", None),
        ("jumps_and_succeeds", None),
        ("jumps_and_exits", segmentation),
        ("exits", segmentation),
        ("reports", segmentation),
        ("aborts", segmentation),
        ("kills", segmentation),
        ("executes", segmentation),
        ("tells_a_thread", segmentation),
        ("traps", Some(libc::SIGILL)),
    ] {
        for args in [&[way][..], &[way, "nodefer"], &[way, "alternate"]] {
            let mut node = Node::new(1, 1);
            node.run(&program(&binary, args)).unwrap();
            let expected = Vec::from_iter(crash.map(|signal| format!("caught {signal}")));
            assert!(node.exit.is_some(), "{args:?}");
            assert_eq!(node.stderr, expected, "{args:?}");
        }
    }
}
