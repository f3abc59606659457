//! Directories that can't be written to, among the tested files and around them.

use afterimage_prerequisites::{program, require};

use super::Shell;
use crate::machine::ptrace;

#[test]
fn a_finding_has_its_status_where_no_recording_can_be_saved() {
    require!(ptrace());
    let shell = Shell::new();
    shell.script("target", "");
    let options = "--recorder ptrace --level 1 --setup 'echo a > f' --old-or-new --faults full";
    let report = shell.test(options, "sh -c 'seq 2000 > f'", 1);
    assert!(report["recording_file"].is_null());
    assert!(report["io_faults"]["findings"][0]["crash"].is_string());
}

#[test]
fn states_with_a_read_only_directory_are_removed() {
    require!(ptrace());
    require!(program("setpriv"));
    // No mode keeps root out, as long as it has its capabilities.
    let line = r#"mkdir tmp; [ $(id -u) = 0 ] && as='setpriv --bounding-set=-dac_override'
        export TMPDIR=$PWD/tmp AFTERIMAGE_WORKDIR=$PWD/tmp
        $as afterimage test --recorder ptrace --level 1 --check ./check \
            --setup 'mkdir -p a/b; touch a/b/c; chmod 555 a/b a' -- ./save sync sync && rmdir tmp"#;
    Shell::new().run_expecting(line, 0);
}
