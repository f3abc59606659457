//! Serves the calls of one client: each after the answer to the one before, or many at once.

use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::{AbortHandle, Abortable, Aborted};
use futures_util::{TryStreamExt, stream};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};

use super::handshake::Access;
use super::slots::{Slot, Slots, TOO_MANY_CLIENTS};
use super::working::until_report;
use super::{CALLS_MAX, Shared, Stream, Working, forward};
use crate::backup::Outgoing;
use crate::buffers::Held;
use crate::call::{Answer, Call};
use crate::deadline::Deadline;
use crate::wire::{self, Field, Framed, WireError};
use crate::{Role, lock, rt};

/// A client's connection is closed if it takes longer to send a call, or to take an answer.
const IDLE: Duration = Duration::from_mins(1);
/// While memory is short, a large call or answer must advance this much per election timeout.
const PROGRESS_BYTES_MIN: usize = 64 << 10;
/// On a shared connection, a frame of up to this size is read before there is room for another call,
/// because it may withdraw one.
const READ_AHEAD_BYTES_MAX: usize = 1 << 10;

/// A call that has arrived.
struct Received<'a> {
    call: Call,
    /// On a shared connection.
    number: u64,
    deadline: Option<Deadline>,
    memory: Option<SemaphorePermit<'a>>,
}

pub async fn serve(
    shared: &Shared,
    slots: &Slots,
    mut framed: Framed<Stream>,
    mut slot: Slot,
    access: Access,
) -> Result<!, WireError> {
    framed.allow(wire::CALL_BYTES_MAX);
    let (mut share, mut backup) = (None, Outgoing::default());
    loop {
        let replaced = async {
            match slot {
                Slot::Guest { .. } => drop(slots.wait_as_guest().await),
                _ => pending().await,
            }
        };
        let exchange = unless_idle(async {
            send(shared, &mut framed, share.is_some()).await?;
            share = None;
            receive(shared, &mut framed).await
        });
        let Received {
            call,
            deadline,
            memory: _memory,
            ..
        } = tokio::select! {
            biased;
            call = exchange => call?,
            () = replaced => return Err(WireError::Refused(TOO_MANY_CLIENTS.to_owned())),
        };
        let working = working_for(&call);
        let mut held = pin!(answer(
            shared,
            slots,
            &mut slot,
            access,
            &mut backup,
            (call, deadline),
            working.as_ref()
        ));
        let answer = loop {
            let held = tokio::select! {
                biased;
                held = until_report(working.as_ref(), &mut held) => held,
                // Notices a client that has given up, and frees its slot.
                next = framed.next_len() => {
                    next?;
                    return Err(WireError::Refused("a call came before the last answer".to_owned()));
                }
            };
            if let Some(held) = held {
                break held.map_err(|_| WireError::Closed)?;
            }
            framed.push(&Answer::Working);
            unless_idle(framed.flush()).await?;
        };
        framed.push_with(&answer.0, &access.answer_fields(shared, &answer.0));
        share = answer.1;
    }
}

fn working_for(call: &Call) -> Option<Working> {
    (call.is_read() || call.is_command()).then(Working::default)
}

pub async fn serve_shared(
    shared: &Shared,
    slots: &Slots,
    mut framed: Framed<Stream>,
    access: Access,
) -> Result<!, WireError> {
    framed.allow(wire::CALL_BYTES_MAX);
    let (reader, mut writer) = framed.split();
    // A call holds its permits until its answer is sent. One call needs none of the common ones,
    // so that clients which read no answers can't stop the others.
    let (own, first) = (&Semaphore::new(CALLS_MAX), &Semaphore::new(1));
    // Bounds the reports of `Working` that wait for a client which does not read.
    let reports = Semaphore::new(CALLS_MAX);
    let (done, mut answers) = mpsc::unbounded_channel();
    let under_way = &Mutex::new(BTreeMap::<u64, AbortHandle>::new());
    let make_room = move || async move {
        let own = own.acquire().await;
        let common = tokio::select! {
            biased;
            permit = first.acquire() => permit,
            permit = slots.shared_calls.acquire() => permit,
        };
        [own.ok(), common.ok()]
    };
    let calls = stream::try_unfold(reader, |mut reader| async move {
        loop {
            // A client that waits for an answer is not idle.
            while own.available_permits() < CALLS_MAX {
                if let Ok(next) = rt::timeout(IDLE, reader.next_len()).await {
                    next?;
                    break;
                }
            }
            let mut permits = None;
            if unless_idle(reader.next_len()).await? > READ_AHEAD_BYTES_MAX {
                permits = Some(make_room().await);
            }
            let received = unless_idle(receive(shared, &mut reader)).await?;
            let Call::Withdraw(number) = received.call else {
                let permits = match permits {
                    Some(permits) => permits,
                    None => make_room().await,
                };
                return Ok(Some(((received, permits), reader)));
            };
            let withdrawn = lock(under_way).remove(&number);
            match withdrawn {
                Some(call) => call.abort(),
                // It is answered already. No permit bounds a run of these.
                None => rt::yield_now().await,
            }
        }
    });
    let (done, reports) = (&done, &reports);
    let serve = calls.try_for_each_concurrent(None, |(received, permits)| {
        let Received {
            call,
            number,
            deadline,
            memory,
        } = received;
        // Before the next frame is read, which may withdraw the call.
        let (abort, registration) = AbortHandle::new_pair();
        lock(under_way).insert(number, abort);
        async move {
            let working = working_for(&call);
            let mut held = pin!(Abortable::new(
                forward::route(shared, access, call, deadline, working.as_ref()),
                registration
            ));
            let held = loop {
                match until_report(working.as_ref(), &mut held).await {
                    Some(Ok(held)) => break held.map_err(|_| WireError::Closed)?,
                    Some(Err(Aborted)) => {
                        break Held(Answer::Unknown("it was withdrawn".to_owned()), None);
                    }
                    None => {}
                }
                if let Ok(permit) = reports.try_acquire() {
                    let report = (number, Held(Answer::Working, None), [Some(permit), None]);
                    done.send(report).map_err(|_| WireError::Closed)?;
                }
            };
            lock(under_way).remove(&number);
            drop(memory);
            done.send((number, held, permits))
                .map_err(|_| WireError::Closed)
        }
    });
    let reply = async {
        let mut batch = Vec::new();
        while answers.recv_many(&mut batch, CALLS_MAX).await > 0 {
            for (number, Held(answer, _), _) in &mut batch {
                // The buffer takes its place in the memory.
                let answer = std::mem::replace(answer, Answer::Done(Vec::new()));
                let fields = access.answer_fields(shared, &answer);
                writer.push_with(&answer, &fields.with(Field::CallNumber, number));
            }
            // Large answers may be queued behind these.
            unless_idle(send(shared, &mut writer, /* is_large */ true)).await?;
            batch.clear();
        }
        Ok(())
    };
    let ended = tokio::select! {
        biased;
        // tokio's budget would cut a batch of calls into pieces. `CALLS_MAX` bounds one poll.
        ended = rt::unconstrained(serve) => ended,
        ended = reply => ended,
    };
    ended.and(Err(WireError::Closed))
}

async fn unless_idle<T>(work: impl Future<Output = Result<T, WireError>>) -> Result<T, WireError> {
    rt::timeout(IDLE, work)
        .await
        .map_err(|_| io::Error::other("the client is idle"))?
}

async fn answer(
    shared: &Shared,
    slots: &Slots,
    slot: &mut Slot,
    access: Access,
    backup: &mut Outgoing,
    (call, deadline): (Call, Option<Deadline>),
    working: Option<&Working>,
) -> Result<Held, crate::Error> {
    let mut _guest_call = None;
    if let Slot::Guest { is_reserved } = *slot {
        if !is_reserved && let Some(freed) = slots.client() {
            *slot = freed;
        } else {
            _guest_call = slots.guest_call().filter(|_| call.is_of_operator());
            if _guest_call.is_none() {
                return Ok(Held(Box::pin(turn_away(shared)).await?, None));
            }
        }
    }
    match call {
        Call::BeginBackup if access.may_operate => {
            Ok(Held(Box::pin(backup.begin(shared)).await?, None))
        }
        Call::NextPiece if access.may_operate => Ok(Held(backup.next().await, None)),
        Call::Snapshot { node: None, .. } if access.may_operate => {
            Ok(Held(Box::pin(backup.prepare(shared, call)).await?, None))
        }
        call => forward::route(shared, access, call, deadline, working).await,
    }
}

/// A client stays with a server that is busy, so only the leader says that it is.
async fn turn_away(shared: &Shared) -> Result<Answer, crate::Error> {
    let status = shared.status().await?;
    if status.role == Role::Leader {
        return Ok(Answer::Busy(TOO_MANY_CLIENTS.to_owned()));
    }
    Ok(shared.redirect(status.leader))
}

async fn send(
    shared: &Shared,
    framed: &mut Framed<impl AsyncWrite + Unpin>,
    is_large: bool,
) -> Result<(), WireError> {
    if is_large {
        let mut moved = framed.bytes_moved();
        while !is_done_in_time(shared, framed.flush()).await? {
            check_progress(shared, &mut moved, framed.bytes_moved())?;
        }
    } else if framed.unflushed_bytes() > 0 {
        framed.flush().await?;
    }
    framed.shrink();
    Ok(())
}

async fn receive<'a>(
    shared: &'a Shared,
    framed: &mut Framed<impl AsyncRead + Unpin>,
) -> Result<Received<'a>, WireError> {
    let bytes = framed.next_len().await?;
    // A large call may spend most of its caller's time in its socket.
    let arrived = rt::now();
    let memory = shared.buffers.reserve_call(bytes).await;
    let mut moved = framed.bytes_moved();
    while memory.is_some() && !is_done_in_time(shared, framed.fill()).await? {
        check_progress(shared, &mut moved, framed.bytes_moved())?;
    }
    let (call, fields) = framed.receive::<Call>().await?;
    Ok(Received {
        call: call.complete(&fields)?,
        number: fields.get(Field::CallNumber)?,
        deadline: Deadline::from_fields(&fields, arrived)?,
        memory,
    })
}

async fn is_done_in_time(
    shared: &Shared,
    transfer: impl Future<Output = Result<(), WireError>>,
) -> Result<bool, WireError> {
    let result = rt::timeout(shared.config.election_timeout, transfer).await;
    result.map_or(Ok(false), |result| result.map(|()| true))
}

/// Fails if a large transfer stands still while others need its memory.
fn check_progress(shared: &Shared, before: &mut u64, now: u64) -> Result<(), WireError> {
    if now - std::mem::replace(before, now) < PROGRESS_BYTES_MIN as u64
        && shared.buffers.are_short()
    {
        return Err(WireError::TimedOut(
            "on a large call or answer, while memory is short",
        ));
    }
    Ok(())
}
