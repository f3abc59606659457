//! The calls of a run, and the proof that they are linearizable without a model.
//!
//! Each answer names the last command before it, which puts all calls in one order. `end` checks that
//! this order agrees with real time. `replay` checks that one state machine, given the calls in that
//! order, answers alike.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::Arc;

use afterimage_madsim::{compute, disk, quietly, step};

use super::checked::{Checked, split_index};
use super::dice::{Dice, Stream};
use super::monitor::Seen;
use super::replicas::{contrast, show};
use super::resources::Resources;
use super::world::{World, pick};
use crate::{DiskMachine, Error, Index};

/// Larger ones stay outside the server: see `Replicas::pack`.
const REQUEST_BYTES_MAX: usize = 256;

/// A command or a linearizable read, as its client saw it.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Call {
    /// Who has made it. The calls of one client do not overlap, unless it crashed.
    pub client: String,
    /// Otherwise it is a query.
    pub is_command: bool,
    /// What the generator has drawn.
    pub request: Vec<u8>,
    /// Its beginning, on a clock that counts the beginnings and ends of all calls.
    pub began: usize,
    /// Its end on that clock, and its result. `None` if its caller crashed or still waits.
    pub ended: Option<(usize, Result<Vec<u8>, Error>)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Command,
    Read,
    ReadAnywhere,
    StaleRead,
}

#[derive(Default)]
pub struct History {
    calls: Vec<Call>,
    clock: usize,
    /// By `Stream`.
    drawn: [u64; 2],
    /// The last command that any linearizable answer has reflected.
    pub floor: Index,
    /// Queries and their answers, by the last command before them.
    reads: BTreeMap<Index, Vec<[Vec<u8>; 2]>>,
    /// The names of the commands that were reported as without effect.
    failed: Vec<String>,
}

pub struct Begun {
    pub kind: Kind,
    /// What is sent.
    pub body: Vec<u8>,
    name: String,
    request: Vec<u8>,
    /// `None` for a stale read, and for a command that shrinking has left out.
    position: Option<usize>,
    floor: Index,
}

pub fn begin(world: &World, client: &str, kind: Kind) -> Begun {
    let is_command = kind == Kind::Command;
    let (stream, generator) = if is_command {
        (Stream::Commands, &world.service.commands)
    } else {
        (Stream::Queries, &world.service.queries)
    };
    let state = &mut *world.monitor.state();
    let history = &mut state.history;
    let number = history.drawn[stream as usize];
    history.drawn[stream as usize] += 1;
    let (request, name) = (
        generator(&mut Dice::new(stream, number)),
        format!("c{number}"),
    );
    crate::call::validate_body(&request).expect("the server would refuse a generated call");
    let is_kept = if is_command {
        step("command", show(&request))
    } else {
        kind != Kind::StaleRead
    };
    let mut body = [
        &b"\n"[..],
        &state.replicas.pack(&request, REQUEST_BYTES_MAX),
    ]
    .concat();
    if is_command {
        // Padding takes the place of one that is left out, so that the run changes little.
        if !is_kept {
            body.fill(b'#');
        }
        body = [
            format!("work 0 {name} {}", "#".repeat(pick(&[0, 0, 100, 1200]))).as_bytes(),
            &body,
        ]
        .concat();
    }
    let position = is_kept.then(|| {
        history.clock += 1;
        history.calls.push(Call {
            client: client.to_owned(),
            is_command,
            request: request.clone(),
            began: history.clock,
            ended: None,
        });
        history.calls.len() - 1
    });
    Begun {
        kind,
        body,
        name,
        request,
        position,
        floor: history.floor,
    }
}

/// Records the outcome exactly as the API has stated it.
pub fn end(world: &World, begun: &Begun, result: Result<Vec<u8>, Error>) {
    let count = |seen| world.monitor.count(seen);
    match (&result, begun.kind) {
        (Ok(_), Kind::Command) => count(Seen::WriteDone),
        (Ok(_), Kind::Read) => count(Seen::ReadDone),
        (Ok(_), Kind::ReadAnywhere) => count(Seen::ReadAnywhereDone),
        (Ok(_), Kind::StaleRead) => count(Seen::StaleReadDone),
        (Err(Error::Unknown(_)), Kind::Command) => count(Seen::WriteUnknown),
        (Err(Error::Unavailable(_) | Error::NotLeader { .. } | Error::Stopped), kind) => {
            if kind == Kind::Command {
                count(Seen::WriteWithoutEffect);
                world
                    .monitor
                    .state()
                    .history
                    .failed
                    .push(begun.name.clone());
            }
        }
        (Err(error), _) => panic!("an unexpected error: {error}"),
    }
    if begun.kind == Kind::Command && begun.position.is_none() {
        return;
    }
    let result = result.map(|answer| place(world, begun, &answer));
    if let Some(position) = begun.position {
        let history = &mut world.monitor.state().history;
        history.clock += 1;
        history.calls[position].ended = Some((history.clock, result));
    }
}

/// Gives the call its place in the order, and returns the user's answer.
fn place(world: &World, begun: &Begun, answer: &[u8]) -> Vec<u8> {
    let state = &mut *world.monitor.state();
    let (at, packed) = split_index(answer).expect("another call's answer");
    let (answer, history) = (state.replicas.unpack(packed), &mut state.history);
    let earliest = if begun.kind == Kind::Command {
        let is_own = state.writes.get(&begun.name) == Some(&at)
            && state.replicas.answer(at) == Some(&answer);
        assert!(is_own, "another call's answer");
        begun.floor.next()
    } else {
        history
            .reads
            .entry(at)
            .or_default()
            .push([begun.request.clone(), answer.clone()]);
        begun.floor
    };
    if begun.kind != Kind::StaleRead {
        assert!(
            at >= earliest,
            "not linearizable: entry {} was answered before {} began, whose answer is as of entry {at}",
            begun.floor,
            show(&begun.request)
        );
        history.floor = history.floor.max(at);
    }
    answer
}

pub async fn check(world: &Arc<World>) {
    let calls = {
        let state = world.monitor.state();
        // A later command can hide such a one from every read.
        if let Some(at) = state
            .history
            .failed
            .iter()
            .find_map(|name| state.writes.get(name))
        {
            panic!("entry {at} was reported as without effect");
        }
        state.history.calls.clone()
    };
    for restores in [false, true] {
        let in_world = world.clone();
        let replay = world.add_client_machine().spawn(quietly(async move {
            let (fs, name) = (disk().await, "a serial replay".to_owned());
            let open = || Checked::open(&in_world, name, Resources::default(), fs);
            compute(|| replay(&in_world, open()?, restores)).await
        }));
        replay.await.unwrap().expect("its disk has no faults");
    }
    for check in &world.service.history_checks {
        check(&calls);
    }
    if world.monitor.state().replicas.has_changed() {
        world.monitor.count(Seen::StateChanged);
    }
    // The digest covers the disks, and so now the history.
    afterimage_madsim::fs::write("history", format!("{calls:?}"))
        .await
        .unwrap();
}

/// The servers restore only a few of a run's states. With `restores`, this does so for each.
fn replay(world: &World, mut machine: Checked, restores: bool) -> io::Result<()> {
    let commands = world.monitor.state().replicas.commands.clone();
    if world.service.is_durable {
        machine.applied()?;
        machine.reset()?;
    }
    check_reads(world, &machine, Index(0))?;
    for (index, command) in commands {
        if restores {
            let (mut frozen, mut bytes) = (machine.snapshot()?, Vec::new());
            machine.execute(index, &command)?;
            frozen.read_to_end(&mut bytes)?;
            drop(frozen);
            machine.reset()?;
            machine.restore(&bytes)?;
            machine.restored()?;
        }
        machine.execute(index, &command)?;
        check_reads(world, &machine, index)?;
    }
    Ok(())
}

fn check_reads(world: &World, machine: &Checked, at: Index) -> io::Result<()> {
    let reads = world.monitor.state().history.reads.get(&at).cloned();
    for [query, answer] in reads.iter().flatten() {
        let serial = machine.ask(query)?;
        if serial != *answer {
            let ([answer, serial], place) = (
                contrast(answer, &serial),
                world.monitor.state().replicas.place(at),
            );
            panic!(
                "the order of the log does not explain an answer {place}: the query {} got {answer}, but {serial} on {}",
                show(query),
                machine.label
            );
        }
    }
    Ok(())
}
