//! The register of Attiya, Bar-Noy and Dolev, written against `docs/protocol.md`. It has no leader,
//! its own state machine, and its own files, which it writes as with `std::fs`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use afterimage_disk::std_fs as fs;
use afterimage_sim::kv::Operation;
use afterimage_sim::member::*;
use afterimage_sim::verdict::Verdict;
use afterimage_sim::{Campaign, Fault};

const NO_WRITE_BACK: &str = "no-write-back";
const NO_DIR_SYNC: &str = "no-dir-sync";
const WANTS_EQUAL_COPIES: &str = "wants-equal-copies";

/// A counter, and the value, which is unique and breaks ties. `None`: never written.
type Stamped = Option<(u64, u64)>;
/// A client, and the number of its request.
type RequestId = (u64, u64);

#[derive(Debug, Clone)]
pub enum Message {
    Query(RequestId, u32),
    Have(RequestId, Stamped),
    Store(RequestId, u32, Stamped),
    Stored(RequestId, Stamped),
}

impl Wire for Message {}

/// A request that this member coordinates.
struct Round {
    request: Request,
    newest: Stamped,
    is_storing: bool,
    answered: BTreeSet<NodeId>,
}

/// With `CLAIMS_LEADER`, it leaves `HAS_LEADER` at its default.
pub struct Abd<const CLAIMS_LEADER: bool = false> {
    start: Start,
    copies: BTreeMap<u32, Stamped>,
    rounds: BTreeMap<RequestId, Round>,
}

impl<const CLAIMS_LEADER: bool> Member for Abd<CLAIMS_LEADER> {
    const NAME: &'static str = "abd";
    type Message = Message;
    const HAS_LEADER: bool = CLAIMS_LEADER;
    const DEDUPLICATES: bool = false;
    const MUTANTS: &'static [MutantInfo] = &[
        MutantInfo::of_member(NO_WRITE_BACK, "a get answers after its first phase"),
        MutantInfo::of_member(NO_DIR_SYNC, "a rename is not made durable"),
        MutantInfo::of_member(WANTS_EQUAL_COPIES, "it expects what ABD does not promise"),
    ];

    async fn open(start: Start) -> Result<Self, Error> {
        let copies = fs::on(start.host.fs.clone(), || match fs::read("/copies") {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
            read => Ok::<_, io::Error>(serde_json::from_slice(&read?)?),
        })?;
        let abd = Abd {
            start,
            copies,
            rounds: BTreeMap::new(),
        };
        // What was read may be only in the page cache.
        abd.save()?;
        Ok(abd)
    }

    fn handle(&mut self, input: Input<Message>, out: &mut Out<Message>) -> Result<(), Error> {
        match input {
            Input::Tick => {}
            Input::Request(request) => {
                let (Operation::Put { key, .. } | Operation::Get { key }) = operation(&request);
                let id = (request.client, request.sequence);
                let round = Round {
                    request,
                    newest: None,
                    is_storing: false,
                    answered: BTreeSet::new(),
                };
                self.rounds.insert(id, round);
                self.tell_all(&Message::Query(id, key), out);
            }
            Input::Message { from, message } => match message {
                Message::Query(id, key) => out.send(from, Message::Have(id, self.copy(key))),
                Message::Store(id, key, stamped) => {
                    if stamped > self.copy(key) {
                        self.copies.insert(key, stamped);
                        self.save()?;
                    }
                    out.send(from, Message::Stored(id, stamped));
                }
                Message::Have(id, stamped) => self.count(id, from, stamped, false, out),
                Message::Stored(id, stamped) => self.count(id, from, stamped, true, out),
            },
        }
        Ok(())
    }

    fn status(&self) -> Status {
        Status::default()
    }

    fn digest(&self) -> u64 {
        0
    }

    /// A put reaches a majority, but need not reach all.
    fn converged(members: &Members<'_, Self>) -> Result<(), String> {
        let newest = members.values().map(|member| member.copy(0)).max();
        let is_behind = |member: &Self| Some(member.copy(0)) < newest;
        let behind = members.values().filter(|member| is_behind(member)).count();
        if 2 * behind >= members.len() {
            return Err(format!("{behind} members lack the newest value of k0"));
        }
        let copies: BTreeSet<_> = members.values().map(|member| &member.copies).collect();
        if copies.len() > 1 && members[&NodeId(1)].start.has(WANTS_EQUAL_COPIES) {
            return Err("the copies differ".to_owned());
        }
        Ok(())
    }
}

fn operation(request: &Request) -> Operation {
    Operation::of(request).expect("a client has sent it")
}

impl<const CLAIMS_LEADER: bool> Abd<CLAIMS_LEADER> {
    /// Counts an answer of either phase.
    fn count(
        &mut self,
        id: RequestId,
        from: NodeId,
        stamped: Stamped,
        is_stored: bool,
        out: &mut Out<Message>,
    ) {
        let Some(round) = self.rounds.get_mut(&id) else {
            return;
        };
        if round.is_storing != is_stored || (is_stored && stamped != round.newest) {
            return;
        }
        round.newest = round.newest.max(stamped);
        round.answered.insert(from);
        if 2 * round.answered.len() <= self.start.members.len() {
            return;
        }
        let key = match operation(&round.request) {
            Operation::Put { .. } if is_stored => {
                out.reply_put(&round.request);
                return drop(self.rounds.remove(&id));
            }
            Operation::Get { .. } if is_stored || self.start.has(NO_WRITE_BACK) => {
                out.reply_get(&round.request, round.newest.map(|(_, value)| value));
                return drop(self.rounds.remove(&id));
            }
            Operation::Put { key, value } => {
                let (counter, _) = round.newest.unwrap_or_default();
                round.newest = Some((counter + 1, value));
                key
            }
            Operation::Get { key } => key,
        };
        round.is_storing = true;
        round.answered.clear();
        let store = Message::Store(id, key, round.newest);
        self.tell_all(&store, out);
    }

    fn copy(&self, key: u32) -> Stamped {
        self.copies.get(&key).copied().flatten()
    }

    fn save(&self) -> io::Result<()> {
        fs::on(self.start.host.fs.clone(), || {
            let mut file = fs::File::create("/copies.new")?;
            file.write_all(&serde_json::to_vec(&self.copies)?)?;
            file.sync_all()?;
            fs::rename("/copies.new", "/copies")?;
            if !self.start.has(NO_DIR_SYNC) {
                fs::File::open("/")?.sync_all()?;
            }
            Ok(())
        })
    }

    fn tell_all(&self, message: &Message, out: &mut Out<Message>) {
        for id in &self.start.members {
            out.send(*id, message.clone());
        }
    }
}

#[test]
fn it_survives() {
    Campaign::new().seeds(4).run::<Abd>().assert();
}

#[test]
fn a_campaign_without_faults_does_not_pass() {
    let campaign = Campaign::new().members(1).seeds(1);
    let failure = campaign.faults([Fault::Partition]).run::<Abd>().failure;
    assert_eq!(failure.unwrap().verdict, Verdict::Vacuous);
}

#[test]
fn the_unmet_condition_of_convergence_is_named() {
    let alone = "plan 1\nscenario abd-1\ncluster nodes=1 duration_ms=200 converge_ms=300";
    Campaign::new().replay::<Abd>(alone).assert();
    let what = Campaign::new()
        .replay::<Abd<true>>(alone)
        .failure
        .unwrap()
        .what;
    assert!(
        what.contains("no member leads") && what.contains("HAS_LEADER"),
        "{what}"
    );

    let apart = "plan 1\nscenario abd-3\ncluster duration_ms=400 converge_ms=2000\n\
                 s1 partition n3 for=400";
    Campaign::new().replay::<Abd>(apart).assert();
    let failure = Campaign::new()
        .mutant(WANTS_EQUAL_COPIES)
        .replay::<Abd>(apart)
        .failure;
    let expected = "the cluster did not converge within 2000 ms: the copies differ";
    assert_eq!(failure.unwrap().what, expected);
}

#[test]
fn a_stale_read_is_found_without_versions() {
    let plan = "plan 1\nscenario abd-3\ncluster duration_ms=1500\n\
                net reorder=1/2 reorder_us_max=50000\n\
                workload clients=1 readers=3 keys=1 think_ms_max=0";
    Campaign::new().replay::<Abd>(plan).assert();
    let failure = Campaign::new()
        .mutant(NO_WRITE_BACK)
        .replay::<Abd>(plan)
        .failure
        .unwrap();
    assert_eq!(failure.verdict.to_string(), "fail(linearizable)");
    let what = &failure.what;
    assert!(
        what.starts_with("on k0, these cannot be ordered: c"),
        "{what}"
    );
    assert!(what.ends_with(" ms") && !what.contains("line"), "{what}");
    let explanation = failure.explanation().unwrap();
    assert!(explanation.contains("had been acknowledged"), "{failure}");
    assert_eq!(failure.hint, None, "{failure}");
}

#[test]
fn an_answer_before_the_directory_is_synced_is_named() {
    let plan = "plan 1\nscenario abd-1\ncluster nodes=1 duration_ms=500\nworkload readers=2 timeout_ms=20 keys=20\n\
                s1 @300 crash n1 op=* nth=0 down=5 keep=none";
    let failure = Campaign::new()
        .mutant(NO_DIR_SYNC)
        .replay::<Abd>(plan)
        .failure
        .unwrap();
    assert!(failure.hint.is_some(), "{failure}");
    assert!(failure.to_string().contains("its rename of"), "{failure}");
}
