//! The process of a member, as a value that the dispatcher gives one command at a time. Dropping it
//! kills the process.

use std::task::{Context, Poll, Waker};

use afterimage_host::{NodeId, Step};

use crate::execute::watchdog::Function;
use crate::model::member::erased::{
    AnyMember, AnyMessage, AnyOut, MemberFactory, Recovery, TASKS_MAX,
};
use crate::model::member::{Answer, Connection, Error, Input, Operate, Output, Start, Status};
use crate::model::trace::Contents;
use crate::panics;

pub(super) enum Command {
    /// Begin to open the store.
    Boot(Box<Start>),
    /// One step of the open.
    BootStep,
    Handle(Input<AnyMessage>),
    Connection(NodeId, Connection),
    /// One step of a background task.
    Step(usize),
    /// An operator's request: to change the membership, or to hand over the leadership.
    Operate(Operate),
    /// Read all contents back.
    Inspect,
    /// Only report the status.
    Status,
}

impl Command {
    /// The member's function that this calls.
    pub fn function(&self) -> Function {
        match self {
            Command::Boot(_) | Command::BootStep => Function::Open,
            Command::Handle(_) => Function::Handle,
            Command::Connection(..) => Function::Connection,
            Command::Step(_) => Function::Step,
            Command::Operate(_) => Function::Operate,
            Command::Inspect => Function::Contents,
            Command::Status => Function::Status,
        }
    }
}

#[derive(Default)]
pub struct CallResult {
    pub error: Option<Error>,
    pub panic: Option<String>,
    pub(super) outputs: Vec<Output<AnyMessage>>,
    /// The background task can't go on for now, for example because the disk is full.
    pub is_stalled: bool,
    /// This and `answer` are boxed, because few calls have them, and every call's result is moved.
    pub contents: Option<Box<Contents>>,
    pub answer: Option<Box<Answer>>,
    /// `None` while the store is still being opened, and after a panic.
    pub status: Option<Status>,
    /// Which background tasks have something to do.
    pub has_work: [bool; TASKS_MAX],
}

pub enum Process {
    Off,
    /// It recovers its store. Each poll does about one file operation.
    Opening(Recovery<Box<dyn AnyMember>>),
    Up(Box<dyn AnyMember>),
}

impl Process {
    /// Carries out a command. A panic is caught and reported in the outcome. `out` is an empty
    /// buffer, which moves into the outcome if the member has outputs.
    pub(super) fn call(
        &mut self,
        factory: &dyn MemberFactory,
        command: Command,
        out: &mut AnyOut,
        outcome: &mut CallResult,
    ) {
        if let Err(panic) = panics::caught(|| self.carry_out(factory, command, out, outcome)) {
            out.0.clear();
            *outcome = CallResult {
                panic: Some(panic),
                ..CallResult::default()
            };
        }
    }

    fn carry_out(
        &mut self,
        factory: &dyn MemberFactory,
        command: Command,
        out: &mut AnyOut,
        outcome: &mut CallResult,
    ) {
        let result = match (command, &mut *self) {
            (Command::Boot(start), _) => {
                *self = Process::Opening(factory.open(*start));
                Ok(())
            }
            (Command::BootStep, Process::Opening(opening)) => {
                let mut context = Context::from_waker(Waker::noop());
                match opening.as_mut().poll(&mut context) {
                    Poll::Pending => Ok(()),
                    Poll::Ready(opened) => opened.map(|member| *self = Process::Up(member)),
                }
            }
            (Command::Handle(input), Process::Up(member)) => member.handle(input, out),
            (Command::Connection(peer, change), Process::Up(member)) => {
                member.connection(peer, change, out)
            }
            (Command::Step(task), Process::Up(member)) => member
                .step(task, out)
                .map(|step| outcome.is_stalled = step == Step::Stalled),
            (Command::Operate(ask), Process::Up(member)) => member
                .operate(ask, out)
                .map(|answer| outcome.answer = answer.map(Box::new)),
            (Command::Inspect, Process::Up(member)) => member
                .contents()
                .map(|contents| outcome.contents = contents.map(Box::new)),
            (Command::Status, Process::Up(_)) => Ok(()),
            _ => unreachable!("the command does not fit the state of the process"),
        };
        outcome.error = result.err();
        if let Process::Up(member) = self {
            if !out.0.is_empty() {
                std::mem::swap(&mut outcome.outputs, &mut out.0);
            }
            outcome.status = Some(member.status());
            outcome.has_work = member.pending_tasks();
        }
    }

    /// A hash of the state of a member that is up.
    pub fn digest(&self) -> Option<u64> {
        match self {
            Process::Up(member) => Some(member.digest()),
            _ => None,
        }
    }
}
