//! Members and messages without their types. The simulated cluster works only with these, so it is
//! compiled once, and a protocol adds just the adapters in this file.

use std::any::Any;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;

use super::{
    Answer, Connection, Contents, Error, Input, Member, Members, NodeId, Operate, Out, Output,
    Start, Status, Step, Wire,
};

pub const TASKS_MAX: usize = 9;

pub trait AnyWire: Wire + Any {}

impl<W: Wire + Any> AnyWire for W {}

pub type AnyMessage = Arc<dyn AnyWire>;
pub type AnyOut = Out<AnyMessage>;
pub type AnyMembers<'a> = BTreeMap<NodeId, &'a dyn AnyMember>;
pub type AnyInvariant = Box<dyn FnMut(&AnyMembers) -> Result<(), String>>;
pub type Recovery<T> = Pin<Box<dyn Future<Output = Result<T, Error>>>>;

/// The methods of [`Member`], as a trait object.
pub trait AnyMember: Any {
    fn handle(&mut self, input: Input<AnyMessage>, out: &mut AnyOut) -> Result<(), Error>;
    fn connection(&mut self, _: NodeId, _: Connection, _: &mut AnyOut) -> Result<(), Error> {
        Ok(())
    }
    fn step(&mut self, task: usize, out: &mut AnyOut) -> Result<Step, Error>;
    fn operate(&mut self, ask: Operate, out: &mut AnyOut) -> Result<Option<Answer>, Error>;
    fn status(&self) -> Status;
    /// For each background task, whether it has something to do.
    fn pending_tasks(&self) -> [bool; TASKS_MAX];
    fn digest(&self) -> u64;
    fn fingerprint(&self) -> u64;
    fn contents(&self) -> Result<Option<Contents>, Error>;
}

/// The associated functions of [`Member`], with any state that outlives a process.
pub trait MemberFactory {
    fn open(&self, start: Start) -> Recovery<Box<dyn AnyMember>>;
    fn recover(&self, start: Start) -> Recovery<Contents>;
    fn invariant(&self) -> Option<AnyInvariant> {
        None
    }
    fn converged(&self, _: &AnyMembers) -> Result<(), String> {
        Ok(())
    }
}

impl Input<AnyMessage> {
    pub fn downcast<W: AnyWire + Clone>(self) -> Input<W> {
        match self {
            Input::Tick => Input::Tick,
            Input::Request(request) => Input::Request(request),
            Input::Message { from, message } => {
                let message: Arc<dyn Any + Send + Sync> = message;
                let message = message.downcast().expect("a run has one protocol");
                let message = Arc::unwrap_or_clone(message);
                Input::Message { from, message }
            }
        }
    }
}

pub(crate) struct FactoryOf<M>(pub PhantomData<M>);

impl<M: Member> MemberFactory for FactoryOf<M> {
    fn open(&self, start: Start) -> Recovery<Box<dyn AnyMember>> {
        let opening = M::open(start);
        Box::pin(async {
            let (member, out) = (opening.await?, Out::default());
            Ok(Box::new(Adapter { member, out }) as Box<dyn AnyMember>)
        })
    }

    fn recover(&self, start: Start) -> Recovery<Contents> {
        Box::pin(M::recover(start))
    }

    fn invariant(&self) -> Option<AnyInvariant> {
        let mut check = M::invariant()?;
        Some(Box::new(move |members| check(&downcast(members))))
    }

    fn converged(&self, members: &AnyMembers) -> Result<(), String> {
        M::converged(&downcast(members))
    }
}

fn downcast<'a, M: Member>(members: &AnyMembers<'a>) -> Members<'a, M> {
    // `collect` would compile a sort for each protocol.
    let mut typed = Members::new();
    for (&id, &member) in members {
        let adapter: Option<&Adapter<M>> = (member as &dyn Any).downcast_ref();
        typed.insert(id, &adapter.expect("a run has one protocol").member);
    }
    typed
}

struct Adapter<M: Member> {
    member: M,
    /// Empty between calls, and reused.
    out: Out<M::Message>,
}

impl<M: Member> Adapter<M> {
    fn pass_on(&mut self, out: &mut AnyOut) {
        for output in self.out.0.drain(..) {
            match output {
                Output::Uses { to, connection } => out.0.push(Output::Uses { to, connection }),
                Output::Send { to, message } => out.send(to, Arc::new(message)),
                Output::Reply {
                    client,
                    sequence,
                    reply,
                } => out.reply(client, sequence, reply),
            }
        }
    }
}

impl<M: Member> AnyMember for Adapter<M> {
    fn handle(&mut self, input: Input<AnyMessage>, out: &mut AnyOut) -> Result<(), Error> {
        let result = self.member.handle(input.downcast(), &mut self.out);
        self.pass_on(out);
        result
    }

    fn connection(
        &mut self,
        peer: NodeId,
        change: Connection,
        out: &mut AnyOut,
    ) -> Result<(), Error> {
        let result = self.member.connection(peer, change, &mut self.out);
        self.pass_on(out);
        result
    }

    fn step(&mut self, task: usize, out: &mut AnyOut) -> Result<Step, Error> {
        let result = self.member.step(task, &mut self.out);
        self.pass_on(out);
        result
    }

    fn operate(&mut self, ask: Operate, out: &mut AnyOut) -> Result<Option<Answer>, Error> {
        let result = self.member.operate(ask, &mut self.out);
        self.pass_on(out);
        result
    }

    fn status(&self) -> Status {
        self.member.status()
    }

    fn pending_tasks(&self) -> [bool; TASKS_MAX] {
        const { assert!(M::TASKS <= 8, "Member::TASKS must be at most 8") };
        std::array::from_fn(|task| task < M::TASKS && self.member.has_work(task))
    }

    fn digest(&self) -> u64 {
        self.member.digest()
    }

    fn fingerprint(&self) -> u64 {
        self.member.fingerprint()
    }

    fn contents(&self) -> Result<Option<Contents>, Error> {
        self.member.contents()
    }
}
