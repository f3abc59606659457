//! `main_of`, the command line for a user's protocol.
//!
//! It reads the arguments of its process, which the test harness would refuse. A program of its own
//! would have to be linked, so a child of this test program calls it before the harness starts.
#![allow(clippy::disallowed_methods, reason = "the member uses a real file")]

use std::process::ExitCode;
use std::{env, fs, process};

use afterimage_prerequisites::children;
use afterimage_sim::member::*;

use crate::shell::Shell;

const MEMBER: &str = "TEST_MEMBER";

#[used]
#[allow(unsafe_code, reason = "nothing else runs before the harness")]
// SAFETY: the section holds functions without a result, and std has run its own before this one.
#[unsafe(link_section = ".init_array")]
static BEFORE_HARNESS: extern "C" fn() = become_command_line;

extern "C" fn become_command_line() {
    let code = match env::var(MEMBER).as_deref() {
        Ok("bypassing") => afterimage::main_of::<Single<false>>(),
        Ok("allowed") => afterimage::main_of::<Single<true>>(),
        _ => return,
    };
    let status = (0..=u8::MAX).find(|status| ExitCode::from(*status) == code);
    process::exit(status.unwrap().into());
}

/// A correct store of one member, which also writes a real file.
struct Single<const IS_ALLOWED: bool> {
    journal: Journal<Command>,
    service: Service,
    applied: Index,
}

impl<const IS_ALLOWED: bool> Member for Single<IS_ALLOWED> {
    const NAME: &'static str = "single";
    const ALLOWS_REAL_IO: bool = IS_ALLOWED;
    type Message = afterimage_engine::raft::Message;

    async fn open(start: Start) -> Result<Self, Error> {
        fs::write("real", "changed")?;
        let (journal, commands) = Journal::open(&start.host.fs, "/commands")?;
        let mut member = Single {
            journal,
            service: Service::default(),
            applied: Index(0),
        };
        for command in &commands {
            member.applied.0 += 1;
            let out = None::<&mut Out<Self::Message>>;
            member.service.apply(member.applied, command, out);
        }
        Ok(member)
    }

    fn handle(
        &mut self,
        input: Input<Self::Message>,
        out: &mut Out<Self::Message>,
    ) -> Result<(), Error> {
        if let Input::Request(request) = input {
            let command = Command::from(&request);
            self.journal.append(&command)?;
            self.journal.sync()?;
            self.applied.0 += 1;
            self.service.apply(self.applied, &command, Some(out));
        }
        Ok(())
    }

    fn status(&self) -> Status {
        Status {
            leader: true,
            term: Term(1),
            commit: self.applied,
            applied: self.applied,
        }
    }

    fn digest(&self) -> u64 {
        self.service.digest()
    }
}

/// Returns the output of a campaign, and what it has left in the real file.
#[track_caller]
fn campaign(member: &str, status: i32) -> (String, String) {
    let shell = Shell::new();
    shell.put("real", "precious");
    let output = children::command(env::current_exe().unwrap())
        .args(["run", "--scenario", "single-1", "--seeds", "1"])
        .env(MEMBER, member)
        .current_dir(shell.path(""))
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(status), "{text}");
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    (text, shell.read("real"))
}

#[test]
fn a_member_that_changes_a_real_file_is_refused() {
    let (text, real) = campaign("bypassing", 3);
    assert!(text.contains("tries to change the real file"), "{text}");
    assert!(text.contains("set `Member::ALLOWS_REAL_IO`"), "{text}");
    assert!(!text.contains("untested"), "{text}");
    assert_eq!(real, "precious");
}

#[test]
fn the_summary_says_that_real_files_are_untested_if_they_are_allowed() {
    let (text, real) = campaign("allowed", 0);
    assert!(text.contains("untested data in real files"), "{text}");
    assert_eq!(real, "changed");
}
