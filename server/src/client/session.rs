//! Names a client's commands, in a registered session where the cluster has them.

use std::time::Duration;

use crate::call::{Answer, Call, Session};
use crate::deadline::Deadline;
use crate::net::{Line, Working};
use crate::rt;
use crate::wire::WireError;

/// A session that was idle for this long is renewed before its next command. Had it expired
/// unnoticed, one lost answer would leave the outcome of that command unknown for good.
const RENEW_AFTER: Duration = Duration::from_secs(10);

pub struct Sessions {
    /// With the time of its last use.
    registered: Option<(Session, rt::Instant)>,
    /// For a cluster without sessions.
    unregistered: Session,
}

impl Sessions {
    pub fn new() -> Self {
        Sessions {
            registered: None,
            unregistered: Session::new(),
        }
    }

    /// Makes the call for a new command to this server. The inner error is the answer of a server
    /// that can't take commands now. With `offer_until`, the server is first asked whether it would
    /// admit the command.
    pub async fn name(
        &mut self,
        line: &mut Line,
        body: &[u8],
        offer_until: Option<Deadline>,
        working: Option<&Working>,
    ) -> Result<Result<Call, Answer>, WireError> {
        loop {
            let (session, call) = match &mut self.registered {
                Some((session, used)) if used.elapsed() < RENEW_AFTER => {
                    // After the registration, which may take much of the caller's time.
                    if let Some(deadline) = offer_until
                        && let Some(refusal) = offer(line, body.len(), deadline).await?
                    {
                        return Ok(Err(refusal));
                    }
                    *used = rt::now();
                    let session = session.advance();
                    let body = body.to_vec();
                    return Ok(Ok(Call::CommandInSession { session, body }));
                }
                Some((session, _)) => (session.advance(), Call::Renew(*session)),
                // A new ID each time: a late copy of a registration would revive its session.
                None => {
                    let session = Session::new();
                    (session, Call::Register(session.client))
                }
            };
            match line.exchange_reporting(&call, None, working).await? {
                Answer::Registered => self.registered = Some((session, rt::now())),
                Answer::Expired => self.expire(),
                Answer::NoSessions => break,
                // Whatever became of the registration, the command was not sent.
                Answer::Unknown(why) => return Ok(Err(Answer::Busy(why))),
                answer @ (Answer::NotLeader(..)
                | Answer::Busy(_)
                | Answer::Refused(_)
                | Answer::Elsewhere(_)) => {
                    return Ok(Err(answer));
                }
                _ => return Err(WireError::Garbage("it answers another call".to_owned())),
            }
        }
        let session = self.unregistered.advance();
        let body = body.to_vec();
        Ok(Ok(Call::Command { session, body }))
    }

    pub fn expire(&mut self) {
        self.registered = None;
    }
}

/// Returns the answer that stands for the command's own, unless the command is to be sent.
async fn offer(
    line: &mut Line,
    bytes: usize,
    deadline: Deadline,
) -> Result<Option<Answer>, WireError> {
    let call = Call::Offer(bytes.try_into().unwrap_or(u32::MAX));
    Ok(
        match line.exchange_reporting(&call, Some(deadline), None).await? {
            // A member has lost the offer on its way to the leader. The command was not sent.
            Answer::Unknown(why) => Some(Answer::Busy(why)),
            answer @ (Answer::Busy(_) | Answer::NotLeader(..) | Answer::Elsewhere(_)) => {
                Some(answer)
            }
            _ => None,
        },
    )
}
