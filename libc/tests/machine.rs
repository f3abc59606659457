//! Runs the calling test once more, on a simulated machine of `afterimage cluster`.

use std::net::Ipv4Addr;
use std::{env, thread};

use afterimage_disk::disk::SimFs;
use afterimage_guest::{Conditions, Event, GuestError, Machine, Program, Setup};

/// The test gets this variable, and starts in the data directory. Fails where machines can't run.
pub fn run_on_machine(disk: &SimFs, (name, value): (&str, &str)) -> Result<Vec<Event>, GuestError> {
    use_own_stack_for_signals();
    let mut machine = Machine::new(Setup {
        host_name: "n1".into(),
        address: Ipv4Addr::new(10, 0, 0, 1),
        hosts: Vec::new(),
        data_dir: "/data".into(),
        visible: vec![env::current_exe().unwrap()],
        files: Vec::new(),
        jobs: Vec::new(),
        cpus: 1,
        seed: 1,
        traces_calls: false,
    });
    let (binary, test) = (env::current_exe().unwrap(), thread::current());
    let script = r#"cd /data && exec "$0" --exact "$1" --nocapture"#;
    let args = [
        "sh",
        "-c",
        script,
        binary.to_str().unwrap(),
        test.name().unwrap(),
    ];
    let program = Program {
        executable: "/bin/sh".into(),
        args: args.map(String::from).into(),
        env: vec![(name.into(), value.into())],
        working_dir: "/".into(),
        container: None,
    };
    match machine.start(0, &program, disk) {
        Err(error @ (GuestError::Namespaces { .. } | GuestError::Ptrace(_))) => return Err(error),
        started => started.unwrap(),
    }
    let mut events = Vec::new();
    while let Some(now_us) = machine.next_wake_us(false) {
        let mut conditions = Conditions {
            is_paused: false,
            clock_ahead_ms: 0,
            disk_us: &mut |_| 20,
        };
        events.extend(machine.run(now_us, &mut conditions).unwrap());
    }
    let has_succeeded = |event: &Event| matches!(event, Event::Exited(status) if status.success());
    assert!(events.iter().any(has_succeeded), "{events:#?}");
    Ok(events)
}

/// A machine's handler of `SIGSEGV` calls `syscall`. In this executable that is a hook, which needs
/// more room than the signal stack of a Rust thread has.
fn use_own_stack_for_signals() {
    let none = libc::stack_t {
        ss_sp: std::ptr::null_mut(),
        ss_flags: libc::SS_DISABLE,
        ss_size: 0,
    };
    // SAFETY: the kernel only reads `none`, and no handler is running.
    assert_eq!(
        unsafe { libc::sigaltstack(&raw const none, std::ptr::null_mut()) },
        0
    );
}
