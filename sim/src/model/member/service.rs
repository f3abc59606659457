//! A ready-made key-value state machine for implementations of `Member`. The protocol under test
//! orders the simulated clients' commands, and each member passes them to its `Service::apply`.

use std::collections::BTreeMap;

use afterimage_host::{Index, StateMachine};

use super::{Command, Out, Reply, Request, RequestKind};
use crate::model::kv::Kv;

/// The state machine of a member. It applies each command once, however often its client repeated
/// it, and answers the client.
#[derive(Debug, Default)]
pub struct Service {
    kv: Kv,
    /// For each client, the number of its last request, and the answer.
    answers: BTreeMap<u64, (u64, Vec<u8>)>,
}

impl Service {
    /// Applies the decided command number `index`, counted from 1. Only the member that took the
    /// request should pass `out`: it answers the client.
    pub fn apply<M>(&mut self, index: Index, command: &Command, out: Option<&mut Out<M>>) {
        let Some(request) = command.request() else {
            return;
        };
        let last = self.answers.get(&request.client);
        let is_new = last.is_none_or(|(sequence, _)| *sequence < request.sequence);
        if is_new {
            let answer = match request.kind {
                RequestKind::Command => self.kv.apply(index, &request.body),
                RequestKind::Query => self.kv.query(&request.body),
            };
            let answer = (request.sequence, answer);
            self.answers.insert(request.client, answer);
        }
        if let (Some(out), Some(reply)) = (out, self.answer(command)) {
            out.reply(request.client, request.sequence, reply);
        }
    }

    /// The answer to an applied command, if it is its client's latest one.
    pub fn answer(&self, command: &Command) -> Option<Reply> {
        let request = command.request()?;
        let (last, answer) = self.answers.get(&request.client)?;
        (*last == request.sequence).then(|| Reply::Done(answer.clone()))
    }

    /// Answers a [`RequestKind::Query`] from the state that is applied here. The protocol must make
    /// sure that this state is new enough.
    pub fn read<M>(&self, request: &Request, out: &mut Out<M>) {
        let answer = self.kv.query(&request.body);
        out.reply(request.client, request.sequence, Reply::Done(answer));
    }

    /// A hash that is the same for all members that applied the same commands.
    pub fn digest(&self) -> u64 {
        self.kv.digest()
    }

    /// The whole state, for a snapshot.
    pub fn to_bytes(&self) -> Vec<u8> {
        let answers = serde_json::to_vec(&self.answers).expect("numbers and bytes serialize");
        let mut bytes = (answers.len() as u64).to_le_bytes().to_vec();
        bytes.extend(answers);
        let mut kv = self.kv.snapshot();
        while kv.read(&mut bytes, usize::MAX) {}
        bytes
    }

    /// Restores the state from the result of [`Service::to_bytes`]. Other bytes give an error.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, String> {
        let cut_off = "the bytes are cut off";
        let (len, rest) = bytes.split_first_chunk().ok_or(cut_off)?;
        let answers_len = usize::try_from(u64::from_le_bytes(*len)).map_err(|_| cut_off)?;
        let (answers, state) = rest.split_at_checked(answers_len).ok_or(cut_off)?;
        let mut kv = Kv::new();
        kv.restore(state);
        kv.restored()?;
        Ok(Service {
            kv,
            answers: serde_json::from_slice(answers).map_err(|e| e.to_string())?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::kv::Operation;
    use crate::model::kv::encode;

    #[test]
    fn a_snapshot_has_the_state_and_the_answers() {
        let (kind, body) = encode(&Operation::Put { key: 1, value: 7 }, 30);
        let command = Command::from(&Request {
            client: 3,
            sequence: 9,
            kind,
            body,
        });
        let mut service = Service::default();
        service.apply::<()>(Index(5), &command, None);
        let bytes = service.to_bytes();
        let restored = Service::from_bytes(&bytes).unwrap();
        assert_eq!(restored.digest(), service.digest());
        assert_eq!(restored.answer(&command), service.answer(&command));
        assert!(restored.answer(&command).is_some());
        for cut in 0..bytes.len() {
            assert!(Service::from_bytes(&bytes[..cut]).is_err(), "{cut}");
        }
    }
}
