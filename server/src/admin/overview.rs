//! The status of all members, as a table or as JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::iter::once;
use std::time::{Duration, SystemTime};

use afterimage_engine::repair::RepairStatus;
use futures_util::future::join_all;
use serde::Serialize;
use tabwriter::TabWriter;

use crate::backup::date;
use crate::call::Call;
use crate::{Client, ClientConfig, Error, MemberStatus, NodeId, Role, Status};

/// The names of the fields are those of the JSON, and are only added to.
#[derive(Serialize)]
pub struct Overview {
    cluster: String,
    cluster_id: Option<String>,
    leader: Option<u64>,
    members: Vec<Row>,
    #[serde(skip)]
    pub answers: Answers,
}

#[derive(Serialize)]
struct Row {
    id: u64,
    address: Option<String>,
    is_voter: bool,
    is_member: bool,
    role: &'static str,
    term: Option<u64>,
    applied_index: Option<u64>,
    snapshot_index: Option<u64>,
    match_index: Option<u64>,
    lag: Option<u64>,
    apply_lag_ms: Option<u64>,
    last_contact_ms: Option<u64>,
    certificate_expiry: Option<String>,
    problems: Vec<String>,
    counters: BTreeMap<&'static str, u64>,
}

pub type Answers = BTreeMap<NodeId, Result<Status, Error>>;

fn ids(status: &Status) -> BTreeSet<NodeId> {
    let members = &status.membership;
    members
        .voters
        .iter()
        .chain(&members.learners)
        .copied()
        .collect()
}

/// The status that knows most: that of the newest leader, if there is one.
fn best(answers: &Answers) -> Option<&Status> {
    answers
        .values()
        .flatten()
        .max_by_key(|it| (it.role == Role::Leader, it.term, it.last_index))
}

/// Asks at each configured address, and keeps the settings that have led to each server.
/// Fails if they are of several clusters: a command would go to whichever answers first.
pub async fn ask_each(
    config: &ClientConfig,
) -> Result<BTreeMap<NodeId, (Status, ClientConfig)>, Error> {
    let ask = |id: &NodeId| {
        let mut config = config.clone();
        config.members.retain(|other, _| other == id);
        let id = *id;
        async move {
            let status = Client::new(config.clone())
                .ok()?
                .ask_status(id, Call::Status)
                .await
                .ok()?;
            Some((status.id, (status, config)))
        }
    };
    let reached = join_all(config.members.keys().map(ask)).await;
    let mut clusters = BTreeMap::<u64, Vec<&str>>::new();
    for (_, (status, via)) in reached.iter().flatten() {
        if let Some(id) = status.cluster_id {
            clusters
                .entry(id)
                .or_default()
                .extend(via.members.values().map(String::as_str));
        }
    }
    if clusters.len() > 1 {
        let each = clusters
            .iter()
            .map(|(id, at)| format!("; {id:016x} is at {}", at.join(",")));
        return Err(Error::Refused(format!(
            "the servers are of different clusters with one name{}",
            String::from_iter(each)
        )));
    }
    Ok(reached.into_iter().flatten().collect())
}

impl Overview {
    pub async fn gather(config: ClientConfig) -> Result<Self, Error> {
        // This one retries, and explains a refusal.
        let first = Client::new(config.clone())?.any_status().await?;
        let reached = ask_each(&config).await?;
        let mut answers = Answers::from([(first.id, Ok(first))]);
        answers.extend(
            reached
                .iter()
                .map(|(id, (status, _))| (*id, Ok(status.clone()))),
        );
        let view = loop {
            let view = best(&answers).expect("the first").clone();
            // A server that is behind may not know the addresses of all members.
            let via = reached.get(&view.id).filter(|_| config.is_balanced);
            let mut via = via.map_or(&config, |(_, via)| via).clone();
            for member in view.members.iter().filter(|_| !config.is_balanced) {
                if let Some(address) = member.address.clone() {
                    via.members.entry(member.id).or_insert(address);
                }
            }
            let mut missing = ids(&view);
            missing.extend(view.leader);
            missing.retain(|id| !answers.contains_key(id));
            if missing.is_empty() {
                break view;
            }
            let ask = |&id: &NodeId| {
                let client = Client::new(via.clone());
                async move { client?.status(id).await }
            };
            let asked = join_all(missing.iter().map(ask)).await;
            answers.extend(missing.into_iter().zip(asked));
        };
        // A server that waits for its cluster may be nobody's member.
        let mut shown = ids(&view);
        let is_waiting = |status: &&Status| status.waiting.is_some();
        let waiting = answers.values().flatten().filter(is_waiting);
        shown.extend(waiting.map(|status| status.id));
        let rows = shown.into_iter().map(|id| {
            // Only a leader reports addresses.
            let asked_at = reached
                .get(&id)
                .and_then(|(_, via)| via.members.values().next());
            Row::new(id, &view, &answers[&id], asked_at)
        });
        Ok(Overview {
            cluster: config.cluster,
            cluster_id: view.cluster_id.map(|id| format!("{id:016x}")),
            leader: (view.role == Role::Leader).then_some(view.id.0),
            members: rows.collect(),
            answers: {
                answers.retain(|id, _| ids(&view).contains(id));
                answers
            },
        })
    }

    pub fn check_has_leader(&self) -> Result<(), Error> {
        self.leader
            .map(drop)
            .ok_or_else(|| Error::Unavailable("no member in reach leads".to_owned()))
    }

    pub fn json(&self) -> String {
        serde_json::to_string_pretty(self).expect("strings and numbers can be encoded")
    }

    pub fn table(&self) -> String {
        let titles = [
            "ID", "ADDRESS", "ROLE", "TERM", "APPLIED", "LAG", "CONTACT", "PROBLEMS",
        ];
        self.align(titles, |row| {
            [
                row.id.to_string(),
                cell(row.address.as_ref()),
                row.role.to_owned(),
                cell(row.term),
                cell(row.applied_index),
                cell(row.lag),
                cell(row.last_contact_ms.map(|ms| format!("{ms}ms"))),
                row.problems.join("; "),
            ]
        })
    }

    pub fn members(&self) -> String {
        self.align(["ID", "ADDRESS", "KIND"], |row| {
            let kind = match (row.is_voter, row.is_member) {
                (true, _) => "voter",
                (false, true) => "learner",
                (false, false) => "no member",
            };
            [
                row.id.to_string(),
                cell(row.address.as_ref()),
                kind.to_owned(),
            ]
        })
    }

    fn align<const N: usize>(
        &self,
        titles: [&str; N],
        cells: impl Fn(&Row) -> [String; N],
    ) -> String {
        let mut table = TabWriter::new(Vec::new()).minwidth(0).padding(2);
        for row in once(titles.map(str::to_owned)).chain(self.members.iter().map(cells)) {
            let row = row.map(|cell| cell.replace(char::is_control, " "));
            writeln!(table, "{}", row.join("\t")).expect("a vector takes any bytes");
        }
        let bytes = table.into_inner().expect("a vector takes any bytes");
        let text = String::from_utf8_lossy(&bytes);
        Vec::from_iter(text.lines().map(str::trim_end)).join("\n")
    }
}

fn cell(value: Option<impl ToString>) -> String {
    value.map_or("-".to_owned(), |value| value.to_string())
}

impl Row {
    fn new(
        id: NodeId,
        view: &Status,
        answer: &Result<Status, Error>,
        asked_at: Option<&String>,
    ) -> Self {
        let (seen, own) = (
            view.members.iter().find(|member| member.id == id),
            answer.as_ref().ok(),
        );
        let is_voter = view.membership.voters.contains(&id);
        Row {
            id: id.0,
            address: seen
                .and_then(|it| it.address.as_ref())
                .or(asked_at)
                .cloned(),
            is_voter,
            is_member: ids(view).contains(&id),
            role: match own.map(|it| it.role) {
                None => "unknown",
                Some(Role::Leader) => "leader",
                Some(Role::Follower) if is_voter => "follower",
                Some(Role::Follower) if ids(view).contains(&id) => "learner",
                Some(Role::Follower) => "waiting",
                Some(Role::PreCandidate | Role::Candidate) => "candidate",
            },
            term: own.map(|it| it.term.0),
            applied_index: own.map(|it| it.applied_index.0),
            snapshot_index: own.map(|it| it.snapshot_index.0),
            match_index: seen.map(|it| it.match_index.0),
            lag: seen.map(|it| it.lag),
            apply_lag_ms: own.and_then(|it| Some(it.apply_lag?.as_millis() as u64)),
            last_contact_ms: seen.and_then(|it| Some(it.last_contact?.as_millis() as u64)),
            certificate_expiry: own.and_then(|it| Some(date(it.certificate_expiry?).to_string())),
            problems: match answer {
                Ok(own) => problems(own, seen, view),
                Err(error) => vec![error.to_string()],
            },
            counters: own.iter().flat_map(|it| it.metrics.iter()).collect(),
        }
    }
}

#[allow(
    clippy::disallowed_methods,
    reason = "certificates expire in real time"
)]
fn problems(own: &Status, seen: Option<&MemberStatus>, view: &Status) -> Vec<String> {
    let soon = SystemTime::now() + Duration::from_hours(30 * 24);
    let expiry = own.certificate_expiry.filter(|expiry| *expiry < soon);
    let flags = [
        (
            own.cluster_id
                .zip(view.cluster_id)
                .is_some_and(|(own, other)| own != other),
            "it has another cluster ID",
        ),
        (own.leader.is_none(), "it knows no leader"),
        (own.is_disk_full, "its disk is full"),
        (own.is_disk_stalled, "a write is overdue"),
        (
            seen.is_some_and(|it| it.needs_snapshot),
            "it needs a snapshot",
        ),
    ];
    let flags = flags
        .into_iter()
        .filter(|(is_set, _)| *is_set)
        .map(|(_, text)| text.to_owned());
    (own.waiting.clone().into_iter())
        .chain(flags)
        .chain((own.repair != RepairStatus::default()).then(|| own.repair.to_string()))
        .chain(own.stuck.clone())
        .chain(own.describe_lag())
        .chain(own.state_alarm.clone())
        .chain(own.certificate_error.clone())
        .chain(expiry.map(|expiry| format!("its certificate is valid until {}", date(expiry))))
        .collect()
}
