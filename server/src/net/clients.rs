//! Serves the calls of one client, each after the answer to the one before.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use tokio::sync::SemaphorePermit;

use super::slots::{Slot, Slots, TOO_MANY_CLIENTS};
use super::{Shared, Stream};
use crate::buffers::{Held, Share};
use crate::call::{Answer, Call};
use crate::wire::{self, Framed, Version, WireError};
use crate::{Role, rt};

/// A client's connection is closed if it takes longer to send a call, or to take an answer.
const IDLE: Duration = Duration::from_mins(1);
/// While memory is short, a large call or answer must advance this much per election timeout.
const PROGRESS_BYTES_MIN: usize = 64 << 10;

pub async fn serve(
    shared: &Shared,
    slots: &Slots,
    mut framed: Framed<Stream>,
    mut slot: Slot,
) -> Result<Infallible, WireError> {
    framed.allow(wire::CALL_BYTES_MAX);
    let mut share = None;
    loop {
        let replaced = async {
            match slot {
                Slot::Guest(party) => drop(slots.wait_as_guest(party).await),
                _ => pending().await,
            }
        };
        let exchange = rt::timeout(IDLE, exchange(shared, &mut framed, share.take()));
        let (call, _memory) = tokio::select! {
            biased;
            call = exchange => call.map_err(|_| std::io::Error::other("the client is idle"))??,
            () = replaced => return Err(WireError::Refused(TOO_MANY_CLIENTS.to_owned())),
        };
        let answer = tokio::select! {
            biased;
            held = answer(shared, slots, &mut slot, call) => held.map_err(|_| WireError::Closed)?,
            // Notices a client that has given up, and frees its slot.
            next = framed.next_len() => {
                next?;
                return Err(WireError::Refused("a call came before the last answer".to_owned()));
            }
        };
        framed.push_with(&answer.0, &answer.0.fields());
        share = answer.1;
    }
}

async fn answer(
    shared: &Shared,
    slots: &Slots,
    slot: &mut Slot,
    call: Call,
) -> Result<Held, crate::Error> {
    let mut _guest_call = None;
    if let Slot::Guest(_) = slot {
        if let Some(freed) = slots.client() {
            *slot = freed;
        } else {
            _guest_call = slots.guest_call().filter(|_| call.is_of_operator());
            if _guest_call.is_none() {
                return Ok(Held(turn_away(shared).await?, None));
            }
        }
    }
    shared.call(call, Some(&shared.buffers)).await
}

/// A client stays with a server that is busy, so only the leader says that it is.
async fn turn_away(shared: &Shared) -> Result<Answer, crate::Error> {
    let status = shared.status().await?;
    if status.role == Role::Leader {
        return Ok(Answer::Busy(TOO_MANY_CLIENTS.to_owned()));
    }
    let address = status.leader.and_then(|id| shared.addresses.get(id));
    Ok(Answer::NotLeader(status.leader.map(|id| id.0), address))
}

/// Sends the last answer, which holds `share`, and reads the next call.
async fn exchange<'a>(
    shared: &'a Shared,
    framed: &mut Framed<Stream>,
    share: Option<Share>,
) -> Result<(Call, Option<SemaphorePermit<'a>>), WireError> {
    if share.is_some() {
        while_moving(shared, framed, Transfer::Answer).await?;
    } else if framed.unflushed_bytes() > 0 {
        framed.flush().await?;
    }
    framed.shrink();
    drop(share);
    let memory = shared.buffers.reserve_call(framed.next_len().await?).await;
    if memory.is_some() {
        while_moving(shared, framed, Transfer::Call).await?;
    }
    let (call, _) = framed.receive::<Call>().await?;
    if call.needs_sessions() && framed.version == Version::V1 {
        let why = "version 1 has no such call".to_owned();
        return Err(WireError::Garbage(why));
    }
    Ok((call, memory))
}

enum Transfer {
    Call,
    Answer,
}

/// Completes a large transfer, unless it stands still while others need its memory.
async fn while_moving(
    shared: &Shared,
    framed: &mut Framed<Stream>,
    transfer: Transfer,
) -> Result<(), WireError> {
    loop {
        let before = framed.bytes_moved();
        let rest = async {
            match transfer {
                Transfer::Call => framed.fill().await,
                Transfer::Answer => framed.flush().await,
            }
        };
        if let Ok(result) = rt::timeout(shared.config.election_timeout, rest).await {
            return result;
        }
        if framed.bytes_moved() - before < PROGRESS_BYTES_MIN as u64 && shared.buffers.are_short() {
            return Err(WireError::TimedOut(
                "on a large call or answer, while memory is short",
            ));
        }
    }
}
