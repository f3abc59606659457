//! The calls for which a server asks another: those of a client behind a load balancer, and the
//! linearizable reads of a follower. A call is forwarded at most once, so it never goes in circles.

use afterimage_engine::rule::Rule;

use super::handshake::{Access, Purpose};
use super::{Dial, Line, Shared, Working, unless_silent};
use crate::activity::Doing;
use crate::buffers::Held;
use crate::call::{Answer, Call};
use crate::caller::Remote;
use crate::deadline::Deadline;
use crate::wire::WireError;
use crate::{Error, Index, NodeId, Status, lock, rt};

/// How many election timeouts a server waits for another's answer, and for its own state machine.
const ANSWER_TIMEOUTS: u32 = 10;
const CATCH_UP_TIMEOUTS: u32 = 2;
const STATUS_TIMEOUTS: u32 = 2;

/// Serves a client's call, here or at the member that it is for.
pub async fn route(
    shared: &Shared,
    access: Access,
    call: Call,
    deadline: Option<Deadline>,
    working: Option<&Working>,
) -> Result<Held, Error> {
    if call.is_privileged() && !access.may_operate {
        let why = format!(
            "only a certificate for `operator.{}` may do this",
            shared.config.cluster
        );
        return Ok(Held(Answer::Refused(why), None));
    }
    let forwards = access.purpose.is_balanced && call.validate().is_ok();
    let is_for_leader = call.is_command()
        || call.is_change()
        || matches!(call, Call::Read(_) | Call::Compare | Call::Offer(_));
    // Boxed, or every call would move their large states.
    let answer = match call {
        Call::StatusOf(id) | Call::Snapshot { node: Some(id), .. }
            if forwards && id != shared.config.id.0 =>
        {
            Box::pin(ask(shared, NodeId(id), &call, None, None)).await
        }
        _ if forwards && is_for_leader && !shared.is_leader() => {
            Box::pin(forward(shared, &call, deadline, working)).await
        }
        call => {
            let (buffers, is_read) = (&shared.buffers, call.is_read());
            return tokio::select! {
                biased;
                held = shared.call(call, Some(Remote { buffers, deadline })) => held,
                never = report_slow_queries(shared, working), if is_read => never,
                never = report_applying(shared, working), if !is_read => never,
            };
        }
    };
    Ok(match answer {
        Answer::Done(body) => shared.buffers.hold_command_answer(body),
        answer => Held(answer, None),
    })
}

async fn report_slow_queries(shared: &Shared, working: Option<&Working>) -> ! {
    let Some(working) = working.filter(|_| Rule::SlowQueriesRunOnce.is_kept()) else {
        std::future::pending::<!>().await
    };
    loop {
        rt::sleep(shared.config.tick()).await;
        if shared.activities.machine.lasting(0) == Some(Doing::Query) {
            working.report();
        }
    }
}

/// Commands are served in order, so each entry that is applied brings a command closer to its answer.
async fn report_applying(shared: &Shared, working: Option<&Working>) -> ! {
    let Some(working) = working else {
        std::future::pending::<!>().await
    };
    loop {
        let before = *lock(&shared.applied);
        rt::sleep(shared.config.poll_period()).await;
        if *lock(&shared.applied) > before {
            working.report();
        }
    }
}

/// `None` if the peer gives none in time.
pub async fn status_of(shared: &Shared, id: NodeId) -> Option<Status> {
    let limit = STATUS_TIMEOUTS * shared.config.election_timeout;
    match rt::timeout(limit, ask(shared, id, &Call::Status, None, None)).await {
        Ok(Answer::Status(status)) => Some(*status),
        _ => None,
    }
}

/// Waits until this follower has applied every command that was answered before. Returns an index
/// that covers them, or why it can't.
pub async fn catch_up(shared: &Shared) -> Result<u64, String> {
    if !Rule::FollowersCatchUpToRead.is_kept() {
        return Ok(1);
    }
    let index = match ask_leader(shared, &Call::ReadIndex).await {
        Answer::Index(index) => index,
        Answer::Elsewhere(why) | Answer::Unknown(why) | Answer::Busy(why) => return Err(why),
        _ => return Err("the leader has changed".to_owned()),
    };
    let limit = CATCH_UP_TIMEOUTS * shared.config.election_timeout;
    let reached = async {
        loop {
            // Before the look, so that no change is missed.
            let changed = shared.applied_changed.notified();
            if *lock(&shared.applied) >= Index(index) {
                return;
            }
            changed.await;
        }
    };
    match rt::timeout(limit, reached).await {
        Ok(()) => Ok(index),
        _ => Err(format!("it has not applied entry {index}")),
    }
}

/// Makes a call of this server's own.
pub async fn ask_leader(shared: &Shared, call: &Call) -> Answer {
    forward(shared, call, None, None).await
}

async fn forward(
    shared: &Shared,
    call: &Call,
    deadline: Option<Deadline>,
    working: Option<&Working>,
) -> Answer {
    let changed = shared.leadership_changed.notified();
    let Some(leader) = lock(&shared.raft_leadership).leader else {
        return Answer::Elsewhere("it knows no leader".to_owned());
    };
    let is_gone = async {
        changed.await;
        // A former leader still answers the query that it is running.
        if working.is_some() && call.is_read() {
            unless_silent(
                shared.config.election_timeout / 2,
                working,
                std::future::pending::<()>(),
            )
            .await;
        }
    };
    tokio::select! {
        biased;
        answer = ask(shared, leader, call, deadline, working) => answer,
        () = is_gone => lost("the leader has changed".to_owned()),
    }
}

async fn ask(
    shared: &Shared,
    to: NodeId,
    call: &Call,
    deadline: Option<Deadline>,
    working: Option<&Working>,
) -> Answer {
    let mut line = match connect(shared, to).await {
        Ok(line) => line,
        Err(why) => {
            return Answer::Elsewhere(format!(
                "node {} can't ask node {to}: {why}",
                shared.config.id
            ));
        }
    };
    let limit = ANSWER_TIMEOUTS * shared.config.election_timeout;
    match unless_silent(
        limit,
        working,
        line.exchange_reporting(call, deadline, working),
    )
    .await
    {
        Some(Ok(answer)) => answer,
        Some(Err(why)) => lost(format!("node {to} has not answered: {why}")),
        None => lost(format!("node {to} has not answered in {limit:?}")),
    }
}

fn lost(why: String) -> Answer {
    if Rule::LostForwardsAreUnknown.is_kept() {
        Answer::Unknown(why)
    } else {
        Answer::Elsewhere(why)
    }
}

async fn connect(shared: &Shared, to: NodeId) -> Result<Line, WireError> {
    if let Some(line) = shared.lines.get(to) {
        return Ok(line);
    }
    let (config, target) = (&shared.config, shared.addresses.target(to));
    let dial = Dial {
        security: config.security.clone(),
        cluster: config.cluster.clone(),
        to,
        target: target.ok_or_else(|| WireError::Refused("its address is not known".to_owned()))?,
        purpose: Purpose {
            member: Some((config.id, shared.cluster.id())),
            ..Purpose::default()
        },
    };
    let connected = rt::timeout(2 * config.election_timeout, shared.lines.connect(dial)).await;
    connected.unwrap_or(Err(WireError::TimedOut("while connecting")))
}
