//! Names a client's commands, in a registered session where the cluster has them.

use std::time::Duration;

use crate::call::{Answer, Call, Session};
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
    /// that can't take commands now.
    pub async fn name(
        &mut self,
        line: &mut Line,
        body: &[u8],
        working: Option<&Working>,
    ) -> Result<Result<Call, Answer>, WireError> {
        let body = body.to_vec();
        loop {
            let (session, call) = match &mut self.registered {
                Some((session, used)) if used.elapsed() < RENEW_AFTER => {
                    *used = rt::now();
                    let session = session.advance();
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
        Ok(Ok(Call::Command { session, body }))
    }

    pub fn expire(&mut self) {
        self.registered = None;
    }
}
