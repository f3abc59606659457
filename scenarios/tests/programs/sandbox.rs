//! No run that a test starts by itself changes a real file, and a refused change is named, and is
//! neither a finding nor a pass.

use std::process::Output;

use afterimage_prerequisites::{program, require};
use afterimage_recorder::{Test, TestError, Trouble};

use super::{Shell, recorders};
use crate::machine::recorder;

pub const MODES: [&str; 2] = ["", "AFTERIMAGE_NO_NAMESPACES=1 AFTERIMAGE_NO_SECCOMP=1"];

/// Only some crash states have the file `t`.
pub const SAVE: &str = "sh -c 'echo 1 > t; sync t; mv t note; sync .; echo saved'";

/// A shell whose directory `real` stands for the user's files.
fn with_real_files() -> Shell {
    let shell = Shell::new();
    shell.run_expecting("mkdir -p real/d; echo precious > real/f", 0);
    shell
}

fn listing(shell: &Shell) -> Vec<u8> {
    let list = "find real -printf '%p %m %T@ %C@ %s %n\n' | sort; cat real/f";
    shell.run_expecting(list, 0).stdout
}

pub fn text(output: Output) -> String {
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    Vec::from_iter(text.split_whitespace()).join(" ")
}

/// The test must be inconclusive, name a file in `real` and the remedy, and have changed nothing.
#[track_caller]
fn assert_refused(shell: &Shell, before: &str, arguments: &str) -> String {
    let files = listing(shell);
    let line = format!("HOME=$PWD/real {before} afterimage test --level 1 {arguments}");
    let said = text(shell.run_expecting(&line, 3));
    assert!(said.contains("tried to change /"), "{line}: {said}");
    assert!(
        said.contains("/real") && said.contains("--allow-write"),
        "{said}"
    );
    assert_eq!(listing(shell), files, "{line}");
    said
}

#[test]
fn every_change_by_an_observer_is_refused_and_named() {
    require!(recorder());
    let shell = with_real_files();
    for change in [
        "cp t ~/f",
        "cp t ~/new",
        "echo x >> ~/f",
        "rm ~/f",
        "rmdir ~/d",
        "mv ~/d ~/e",
        "mv t ~/f",
        "mkdir ~/e",
        "mkfifo ~/e",
        "ln -s f ~/e",
        "chmod 600 ~/f",
        "chown $(id -u) ~/f",
        "touch -c -d @1 ~/d",
        "truncate -s 0 ~/f",
        "ln -s ~/f l; chmod 600 l",
        "ln -s ~ l; echo x > l/f",
        "exec 5< ~/f; echo x > /dev/fd/5",
    ] {
        shell.script("show", &format!("cat note; [ ! -e t ] || {{ {change}; }}"));
        for mode in MODES {
            assert_refused(&shell, mode, &format!("--observe 'sh show' -- {SAVE}"));
        }
    }
}

#[test]
fn calls_that_no_shell_makes_are_refused_too() {
    require!(recorder());
    require!(program("python3"));
    let shell = with_real_files();
    for change in [
        "os.truncate('f', 0)",
        "os.open('f', os.O_RDONLY | os.O_TRUNC)",
        "os.fchmod(os.open('f', os.O_RDONLY), 0o600)",
        "os.setxattr('f', 'user.a', b'1')",
        "os.removexattr('f', 'user.a')",
        "os.open('d', os.O_TMPFILE | os.O_RDWR)",
        "socket.socket(socket.AF_UNIX).bind('s')",
    ] {
        let script = format!("import os, _socket as socket\nos.chdir('real')\n{change}\n");
        shell.script("change.py", &script);
        assert_refused(&shell, "", "--check 'python3 -IS change.py' -- touch a");
    }
}

/// Appends a line to the given file: the error of an `io_uring_setup` with a null pointer.
const SET_UP_RING: &str = "import ctypes, errno, sys
ctypes.CDLL(None, use_errno=True).syscall(425, 1, None)
print(errno.errorcode[ctypes.get_errno()], file=open(sys.argv[1], 'a'))
";

#[test]
fn no_run_in_the_sandbox_gets_io_uring() {
    require!(recorder());
    require!(program("python3"));
    let shell = Shell::new();
    shell.script("ring.py", SET_UP_RING);
    let ring = format!("python3 -IS {0}/ring.py {0}/errors", shell.path().display());
    shell.script(
        "ring-check",
        &format!("#!/bin/sh\n{ring}; ./check \"$@\"\n"),
    );
    let errors_of = |arguments: &str| {
        shell.script("errors", "");
        let line = format!("afterimage test --level 1 --allow-write errors {arguments}");
        shell.run_expecting(&line, 0);
        let errors = std::fs::read_to_string(shell.path().join("errors")).unwrap();
        Vec::from_iter(errors.lines().map(str::to_owned))
    };
    let all_refused =
        |errors: &[String]| !errors.is_empty() && errors.iter().all(|error| error == "ENOSYS");
    let checked = "--check ./ring-check -- ./save sync sync";
    let of_checks = errors_of(checked);
    assert!(all_refused(&of_checks), "{of_checks:?}");
    for recorder in recorders() {
        let program = format!("sh -ec '{ring}; echo > t; sync t; mv t check'");
        let faults = format!("--recorder {recorder} --faults fsync --copy check -- {program}");
        // The first one is of the recorded run, which has no sandbox.
        let of_runs = errors_of(&faults);
        assert!(all_refused(&of_runs[1..]), "{recorder}: {of_runs:?}");
    }
}

#[test]
fn each_kind_of_check_is_confined_unless_the_user_permits_the_change() {
    require!(recorder());
    let shell = with_real_files();
    shell.script("log", "#!/bin/sh\necho x >> ~/f; ./check \"$@\"\n");
    let serve = "#!/bin/sh\nwhile read -r state; do ./log $state && echo ok; done\n";
    shell.script("serve", serve);
    for check in ["--check ./log", "--server ./serve"] {
        let said = assert_refused(&shell, "", &format!("{check} -- ./save sync sync"));
        assert!(said.contains("--home"), "{said}");
        for option in ["--allow-write real/f", "--allow-write real", "--no-sandbox"] {
            let before = listing(&shell);
            let line =
                format!("HOME=$PWD/real afterimage test {check} {option} -- ./save sync sync");
            let said = text(shell.run_expecting(&line, 0));
            assert_eq!(said.contains("--no-sandbox"), option == "--no-sandbox");
            assert_ne!(listing(&shell), before, "{line}");
        }
    }
    let restart = "-- sh -c '[ ! -e a ] || rm ~/f; touch a'";
    assert!(assert_refused(&shell, "", restart).contains("the restarted program"));
    assert_refused(&shell, "", &format!("--allow-write real/f {restart}"));
    shell.refuses(
        "test --allow-write none -- touch a",
        2,
        "--allow-write none",
    );
}

#[test]
fn a_test_in_rust_has_the_same_sandbox() {
    require!(recorder());
    let shell = with_real_files();
    let real = shell.path().join("real");
    let check = format!("ls \"$1\" > {}/f; :", real.display());
    let test = Test::new(["touch", "a"]).check_command(check);
    let before = listing(&shell);
    let error = test.report().unwrap_err();
    assert!(
        matches!(error, TestError::Trouble(Trouble::WritesOutside { .. })),
        "{error}"
    );
    assert_eq!(listing(&shell), before);
    let _ = test.allow_write(real).report().unwrap();
    assert_ne!(listing(&shell), before);
}

/// Only the run after a torn append takes the branch, in which it also loses all records.
#[test]
fn a_later_save_is_confined_and_its_refusal_is_no_loss() {
    require!(recorder());
    let shell = with_real_files();
    shell.script("show", "grep -aE '^<[0-9]+ *>$' log | tr -d ' '");
    for recorder in recorders() {
        for change in ["mv ~/d ~/e", "ln -s ~/f l; chmod 600 l"] {
            let add = format!(
                "if grep -avqE '^<[0-9]+ *>$' log; then {change} || : > log; fi
                 printf '<%s%900s>\\n' $(wc -l < log) '' >> log && sync log && echo saved"
            );
            shell.script("add", &add);
            let options = format!("--recorder {recorder} --require-complete --observe 'sh show'");
            let arguments = format!("{options} --setup 'echo \"<0>\" > log' -- sh add");
            let said = assert_refused(&shell, "", &arguments);
            assert!(said.contains("saving after some crashes"), "{said}");
        }
    }
}

#[test]
fn a_run_with_a_fault_and_its_setup_are_confined() {
    require!(recorder());
    let shell = with_real_files();
    for recorder in recorders() {
        let options = format!("--recorder {recorder} --require-complete --faults full");
        let options = format!("{options} --observe 'cat note' --no-later-saves");
        for change in ["rm ~/f", "ln -s ~/f l; chmod 600 l"] {
            let program = SAVE.replace("> t;", &format!("> t || {{ {change}; }};"));
            for mode in MODES {
                let said = assert_refused(&shell, mode, &format!("{options} -- {program}"));
                assert!(said.contains("some I/O faults"), "{said}");
            }
        }
        let setup = "--setup 'mkdir $SEEN || rm ~/f'";
        let seen = format!("SEEN=$PWD/{recorder}");
        assert_refused(&shell, &seen, &format!("{options} {setup} -- {SAVE}"));
    }
}

/// Under Landlock, a process can't look into one that is not.
#[test]
fn the_kernel_confines_each_kind_of_run() {
    require!(recorder());
    let shell = Shell::new();
    let probe = format!("readlink /proc/{}/cwd >&3", std::process::id());
    shell.script(
        "tool",
        &format!("{probe}; echo 1 >> log; sync log .; echo saved"),
    );
    for recorder in recorders() {
        let test = format!("{} afterimage test --recorder {recorder}", MODES[1]);
        let options = format!("--level 1 --depth 2 --faults eio --observe '{probe}; cat log'");
        let runs = |more: &str| {
            shell.run(&format!("{test} {options} {more} -- sh tool 3> free"));
            text(shell.run_expecting("wc -l < free", 0))
        };
        assert_eq!(runs(""), "1", "only the recorded run");
        assert_ne!(runs("--no-sandbox"), "1");
    }
}

#[test]
fn scratch_files_and_devices_are_writable_and_nothing_of_them_stays() {
    require!(recorder());
    let shell = with_real_files();
    let shared = require!(tempfile::tempdir_in("/dev/shm"));
    let (old, new) = (shared.path(), shared.path().with_extension("new"));
    let show = format!(
        "set -e; [ -z \"$(ls $TMPDIR)\" ]; echo x > $(mktemp); mkdir -p ~/d {0}; rm -f ~/none
         echo x > {0}/f; echo x > /dev/null; echo x > /dev/stderr; echo sh > /proc/self/comm
         ! ln ~/f hard; ! mkdir ~/__pycache__; cat note > /dev/stdout || :",
        new.display()
    );
    shell.script("show", &show);
    let before = listing(&shell);
    for mode in MODES {
        let test = format!("mkdir -p tmp; TMPDIR=$PWD/tmp HOME=$PWD/real {mode} afterimage test");
        let options = "--observe 'sh show 2>&1 | grep -x 1 || :' --faults full --level 1";
        shell.run_expecting(
            &format!("{test} {options} -- sh -ec '{}'", &SAVE[7..SAVE.len() - 1]),
            0,
        );
        shell.run_expecting("rmdir tmp", 0);
        assert!(!new.exists());
    }
    assert_eq!(listing(&shell), before);
    let line = format!("test --check 'rmdir {} #' -- touch a", old.display());
    shell.refuses(&line, 3, "tried to change /dev/shm/");
    assert!(old.exists());
}

/// Runs its arguments under a filter with which `landlock_create_ruleset` fails with `ENOSYS`.
const WITHOUT_LANDLOCK: &str = "import ctypes, os, struct, sys
steps = [(0x20, 0, 0, 0), (0x15, 0, 1, 444), (6, 0, 0, 0x50026), (6, 0, 0, 0x7fff0000)]
code = ctypes.create_string_buffer(b''.join(struct.pack('HBBI', *step) for step in steps))
prctl = ctypes.CDLL(None).prctl
assert prctl(38, 1, 0, 0, 0) == 0
assert prctl(22, 2, struct.pack('HP', len(steps), ctypes.addressof(code))) == 0
os.execv(sys.argv[1], sys.argv[1:])
";

#[test]
fn without_landlock_no_command_runs_until_the_user_accepts_the_risk() {
    require!(recorder());
    require!(program("python3"));
    let shell = Shell::new();
    shell.script("old.py", WITHOUT_LANDLOCK);
    shell.script("marks", "#!/bin/sh\ntouch ran; ./check \"$@\"\n");
    let test = |options: &str, status| {
        let line = format!("python3 old.py afterimage test {options}");
        text(shell.run_expecting(&line, status))
    };
    let said = test("--check ./marks -- ./save sync sync", 2);
    assert!(said.contains("Landlock") && said.contains("--no-sandbox"));
    assert!(!shell.path().join("ran").exists());
    let rewrite = "--copy check -- sh -c 'echo > t; sync t; mv t check'";
    test(rewrite, 0);
    assert!(test(&format!("--faults full {rewrite}"), 2).contains("--no-sandbox"));
    test("--no-sandbox --check ./marks -- ./save sync sync", 0);
    assert!(shell.path().join("ran").exists());
}

#[test]
fn a_check_of_root_can_not_change_the_machine() {
    require!(recorder());
    require!(crate::machine::namespaces());
    let shell = Shell::new();
    shell.script(
        "rename",
        "#!/bin/sh\nhostname changed\nexec ./check \"$@\"\n",
    );
    // In these namespaces, any user is root of a machine whose name does not matter.
    let name_after = |options: &str| {
        let test = format!(
            "afterimage test --level 1 --recorder ptrace {options} --check ./rename -- ./save sync sync"
        );
        let line = format!("unshare -Uru sh -ec 'hostname kept; {test} >&2; hostname'");
        shell.run_expecting(&line, 0).stdout
    };
    assert_eq!(name_after(""), b"kept\n");
    assert_eq!(name_after("--no-sandbox"), b"changed\n");
}
