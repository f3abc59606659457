//! A run can signal only its own processes.
//!
//! A recovery may kill whatever a stale pid file names. After a real crash that process would be
//! gone, so any other process looks as if it did not exist, as it does from a PID namespace. That is
//! no refusal, and the run keeps its verdict.

use super::processes::{Process, Processes, Run, all_ids};
use crate::sys::group_of;
use crate::sys::kill_unheld;
use crate::{Call, Caller};

const NO_SUCH_PROCESS: i64 = -libc::ESRCH as i64;

/// Whom a call signals. The IDs are those of the caller's PID namespace.
enum Target {
    /// A process or a thread.
    One(u32),
    Group(u32),
    OwnGroup,
    All,
}

/// The result of a call that must not run.
pub fn answer(processes: &Processes, caller: &Caller, call: Call) -> Option<i64> {
    let target = target(caller, call)?;
    let Some(sender) = Process::find(caller.thread) else {
        return Some(NO_SUCH_PROCESS);
    };
    // Runtimes signal their own threads all the time.
    if matches!(target, Target::One(id) if sender.ids.last() == Some(&id)) {
        return None;
    }
    let run = processes.run_of(&sender);
    let depth = sender.ids.len() - 1;
    let signal = call.args[1] as i32;
    match target {
        // `kill $PPID` stops the search. Landlock would refuse it, so this process sends it.
        Target::One(id)
            if let Some(supervisor) = &run.supervisor
                && supervisor.ids.get(depth) == Some(&id) =>
        {
            (call.number == libc::SYS_kill).then(|| send([supervisor.id], signal))
        }
        // An inherited group may have members outside of a PID namespace.
        Target::OwnGroup => to_group(&run, sender.group, signal),
        _ if depth > 0 => None,
        Target::One(id) => {
            let is_own = Process::find(id).is_some_and(|process| run.has(&process));
            (!is_own).then_some(NO_SUCH_PROCESS)
        }
        Target::Group(group) => to_group(&run, group, signal),
        Target::All => {
            let others = all_ids().filter(|id| *id != sender.id);
            let own = others.filter_map(Process::find).filter(|to| run.has(to));
            Some(send(Vec::from_iter(own.map(|process| process.id)), signal))
        }
    }
}

/// `None` if the call sends no signal, or is invalid.
fn target(caller: &Caller, call: Call) -> Option<Target> {
    let first = call.args[0] as i32;
    match (call.number, first) {
        (libc::SYS_kill, 0) => Some(Target::OwnGroup),
        (libc::SYS_kill, -1) => Some(Target::All),
        (libc::SYS_kill, ..0) => Some(Target::Group(first.unsigned_abs())),
        (
            libc::SYS_kill
            | libc::SYS_tkill
            | libc::SYS_tgkill
            | libc::SYS_rt_sigqueueinfo
            | libc::SYS_rt_tgsigqueueinfo
            | libc::SYS_pidfd_open,
            1..,
        ) => Some(Target::One(first.unsigned_abs())),
        // Besides the result of `pidfd_open`, it takes a process's directory in `/proc`.
        (libc::SYS_pidfd_send_signal, 0..) => {
            let dir = caller.descriptor(call.args[0]).read_link().ok()?;
            let id = dir.strip_prefix("/proc").ok()?.to_str()?.parse().ok()?;
            Some(Target::One(id))
        }
        _ => None,
    }
}

/// A run with a fault is in the process group of the user's shell command.
fn to_group(run: &Run<'_>, group: u32, signal: i32) -> Option<i64> {
    let members = all_ids().filter(|id| group_of(*id) == Some(group));
    let (own, foreign): (Vec<_>, Vec<_>) = members
        .filter_map(Process::find)
        .partition(|member| run.has(member));
    let is_all_own = foreign.is_empty() && !own.is_empty();
    (!is_all_own).then(|| send(own.iter().map(|process| process.id), signal))
}

/// Sends the signal in the caller's place. Like `kill`, it succeeds if any process has got it.
fn send(processes: impl IntoIterator<Item = u32>, signal: i32) -> i64 {
    let results = processes.into_iter().map(|id| {
        let sent = kill_unheld(id as i32, signal);
        sent.map_or_else(|error| -error.raw_os_error().unwrap_or(libc::EIO), |()| 0)
    });
    results.max().map_or(NO_SUCH_PROCESS, i64::from)
}
