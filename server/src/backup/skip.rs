//! Leaves commands that no member can apply out of a recovery. The new cluster's members all get their
//! log from its founder, so none of them can take another way past such an entry.

use std::collections::BTreeMap;
use std::sync::Arc;

use afterimage_engine::node::session;
use afterimage_engine::{Entry, EntryKind};

use crate::call::{READ_CLIENT, Session};
use crate::machine::Command;
use crate::{Error, Index};

/// By their names, because a client that gets no answer puts its command into the log again.
#[derive(Debug, Default)]
pub struct Skipped(BTreeMap<Session, Index>);

/// The command's name, and the user's bytes.
pub fn user_command(entry: &Entry) -> Result<(Session, &[u8]), Error> {
    match (
        Command::of_entry(entry),
        session::Command::decode(&entry.data),
    ) {
        (
            Some(Command::User(body) | Command::InSession(_, body)),
            Some(session::Command {
                client, sequence, ..
            }),
        ) => Ok((Session { client, sequence }, body)),
        _ => Err(Error::Refused(format!(
            "entry {} is the server's own, and no command of a client",
            entry.index
        ))),
    }
}

impl Skipped {
    pub fn add(&mut self, entry: &Entry) -> Result<(), Error> {
        self.0.entry(user_command(entry)?.0).or_insert(entry.index);
        Ok(())
    }

    pub fn indexes(&self) -> impl Iterator<Item = &Index> {
        self.0.values()
    }

    pub fn leave_out(&self, mut entries: Vec<Entry>) -> Vec<Entry> {
        for entry in &mut entries {
            if !user_command(entry).is_ok_and(|(name, _)| self.0.contains_key(&name)) {
                continue;
            }
            if let Some(Command::InSession(Session { client, sequence }, _)) =
                Command::of_entry(entry)
            {
                // That session never exists, so a later retry finds the stored answer `Expired`.
                let body = &Command::Renew(READ_CLIENT).encode();
                entry.data = session::Command {
                    client,
                    sequence,
                    body,
                }
                .encode();
            } else {
                (entry.kind, entry.data) = (EntryKind::Blank, Arc::default());
            }
        }
        entries
    }
}

#[test]
fn the_retries_of_a_command_are_left_out_too() {
    let entry = |index, sequence| {
        let body = &Command::User(b"x").encode();
        let data = session::Command {
            client: 7,
            sequence,
            body,
        }
        .encode();
        Entry::command(Index(index), crate::Term(1), data)
    };
    let (log, mut skipped) = (
        vec![entry(1, 1), entry(2, 2), entry(3, 1)],
        Skipped::default(),
    );
    skipped.add(&log[0]).unwrap();
    let kinds = Vec::from_iter(skipped.leave_out(log).iter().map(|entry| entry.kind));
    assert_eq!(
        kinds,
        [EntryKind::Blank, EntryKind::Command, EntryKind::Blank]
    );
}
