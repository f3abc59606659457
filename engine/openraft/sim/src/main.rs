//! The `afterimage` command line, with OpenRaft as the protocol of the simulated clusters.

use std::process::ExitCode;

fn main() -> ExitCode {
    afterimage::main_of::<afterimage_openraft_sim::OpenRaft>()
}
