//! Tests that a campaign diagnoses two common mistakes. It reruns a failure with one hazard turned
//! off (a `Safeguard`), and gives that hazard's hint if the run then passes.
//!
//! The protocol has two members. The *front* passes the clients' requests on to the *vault*, which
//! stores them in a file, and passes the answers back. A *life* of a member lasts from one start to
//! the next.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use afterimage_sim::Campaign;
use afterimage_sim::fs::{File, FileExt, FsExt, SyncMode};
use afterimage_sim::member::*;
use afterimage_sim::run::Safeguard;

const FRONT: NodeId = NodeId(1);
const VAULT: NodeId = NodeId(2);

#[derive(Debug, Clone)]
enum Message {
    Do { number: u64, command: Command },
    Done { number: u64, reply: Reply },
}

impl Wire for Message {}

struct Server {
    start: Start,
    file: Box<dyn File>,
    end: u64,
    commands: u64,
    service: Service,
    /// The number of the last request that the front passed on.
    number: u64,
    /// The client and sequence number to reply to, for each forwarded request's `number`.
    waiting: BTreeMap<u64, (u64, u64)>,
}

const REUSES_NUMBERS: &str = "numbers-again";
const IGNORES_ERROR: &str = "ignores-sync-error";
const TRUSTS_CACHE: &str = "trusts-cache";

impl Member for Server {
    const NAME: &'static str = "vault";
    type Message = Message;
    const MUTANTS: &'static [MutantInfo] = &[
        MutantInfo::of_member(REUSES_NUMBERS, "each life numbers its requests from 1"),
        MutantInfo::of_member(IGNORES_ERROR, "the result of a sync is not looked at"),
        MutantInfo::of_member(TRUSTS_CACHE, "what a start reads is taken for durable"),
    ];

    async fn open(start: Start) -> Result<Self, Error> {
        let fs = start.host.fs.clone();
        let (path, new) = (Path::new("/vault"), Path::new("/vault.new"));
        let old = match fs.read(path) {
            Err(e) if e.kind() == ErrorKind::NotFound => None,
            old => Some(old?),
        };
        // Replay the file: one command a line, up to the first torn one.
        let mut service = Service::default();
        let (mut end, mut commands) = (0, 0);
        let bytes = old.clone().unwrap_or_default();
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            let Some(Ok(command)) = line.strip_suffix(b"\n").map(serde_json::from_slice) else {
                break;
            };
            commands += 1;
            service.apply(Index(commands), &command, None::<&mut Out<Message>>);
            end += line.len();
        }
        let file = if old.is_some() && start.has(TRUSTS_CACHE) {
            fs.open(path)?
        } else {
            // After a failed sync, the bytes just read may be only in the cache: write a new file.
            match fs.unlink(new) {
                Err(e) if e.kind() == ErrorKind::NotFound => {}
                gone => gone?,
            }
            let file = fs.create_new(new)?;
            file.write_all_at(&bytes[..end], 0)?;
            file.sync(SyncMode::All)?;
            fs.rename(new, path)?;
            fs.sync_dir(Path::new("/"))?;
            file
        };
        Ok(Server {
            number: if start.has(REUSES_NUMBERS) {
                0
            } else {
                // A random start, so that late answers to an earlier life match no new request.
                start.host.env.random() >> 8 // leaves room to count up
            },
            file,
            end: end as u64,
            commands,
            service,
            waiting: BTreeMap::new(),
            start,
        })
    }

    fn handle(&mut self, input: Input<Message>, out: &mut Out<Message>) -> Result<(), Error> {
        match input {
            Input::Tick => {}
            Input::Request(request) if self.start.id != FRONT => out.refuse(&request, Some(FRONT)),
            Input::Request(request) => {
                self.number += 1;
                let client = (request.client, request.sequence);
                self.waiting.insert(self.number, client);
                let (number, command) = (self.number, Command::from(&request));
                out.send(VAULT, Message::Do { number, command });
            }
            Input::Message { from, message } => match message {
                Message::Do { number, command } => {
                    let repeats_last_command = self.service.answer(&command).is_some();
                    if !repeats_last_command {
                        let mut line = serde_json::to_vec(&command)?;
                        line.push(b'\n');
                        self.file.write_all_at(&line, self.end)?;
                        let synced = self.file.sync(SyncMode::Data);
                        if !self.start.has(IGNORES_ERROR) {
                            synced?;
                        }
                        self.end += line.len() as u64;
                        self.commands += 1;
                        let no_reply = None::<&mut Out<Message>>;
                        self.service.apply(Index(self.commands), &command, no_reply);
                    }
                    if let Some(reply) = self.service.answer(&command) {
                        out.send(from, Message::Done { number, reply });
                    }
                }
                Message::Done { number, reply } => {
                    if let Some((client, sequence)) = self.waiting.remove(&number) {
                        out.reply(client, sequence, reply);
                    }
                }
            },
        }
        Ok(())
    }

    fn status(&self) -> Status {
        Status {
            leader: self.start.id == FRONT,
            ..Status::default()
        }
    }

    /// Nothing is replicated.
    fn digest(&self) -> u64 {
        0
    }
}

#[test]
fn without_mistakes_nothing_is_lost() {
    let campaign = Campaign::new().members(2).seeds(30);
    campaign.run::<Server>().assert();
}

#[test]
fn trust_in_the_cache_after_a_failed_sync_is_named() {
    let campaign = Campaign::new().members(2).seeds(1000);
    let failure = campaign.mutant(TRUSTS_CACHE).run::<Server>().failure;
    let failure = failure.expect("the bug is found");
    assert_eq!(
        failure.hint,
        Some(Safeguard::HonestCache.hint()),
        "{failure}"
    );
}

#[test]
fn an_ignored_sync_error_is_not_taken_for_a_missing_sync() {
    let campaign = Campaign::new().members(2).seeds(1000);
    let failure = campaign.mutant(IGNORES_ERROR).run::<Server>().failure;
    let failure = failure.expect("the bug is found");
    assert!(
        failure
            .hint
            .is_some_and(|hint| hint.ends_with("has failed.")),
        "{failure}"
    );
    assert!(!failure.to_string().contains("Fix:"), "{failure}");
}

/// The front is killed so often that each life is about as long as one round trip.
#[test]
fn an_answer_to_an_earlier_life_is_named() {
    let kills = (0..60).map(|n| format!("s{} @{} kill n1 down=5\n", n + 1, 120 + 70 * n));
    let kills: String = kills.collect();
    let plan = |seed| {
        format!(
            "plan 1\nscenario vault-2\nseed {seed}\ncluster nodes=2 duration_ms=5000\n\
             net latency_us=20000..30000\nworkload clients=4 timeout_ms=50 think_ms_max=5\n{kills}"
        )
    };
    let campaign = Campaign::new();
    (1..=5).for_each(|seed| campaign.replay::<Server>(&plan(seed)).assert());
    let campaign = campaign.mutant(REUSES_NUMBERS);
    let mut failures = (1..=5).filter_map(|seed| campaign.replay::<Server>(&plan(seed)).failure);
    let failure = failures.next().expect("the bug is found");
    assert_eq!(
        failure.hint,
        Some(Safeguard::NoOldAnswers.hint()),
        "{failure}"
    );
}
