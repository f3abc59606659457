//! The gauges and histograms that a server gives to the `metrics` crate. `status.rs` has the
//! counters. The names are public: `docs/operating.md` lists them.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::UNIX_EPOCH;

use metrics::{Gauge, Histogram, Label};

use crate::{Config, MemberStatus, NodeId, Role, Status, Verdict, lock};

/// A gauge's name, description and value.
type Reading<T> = (&'static str, &'static str, fn(&T) -> f64);

#[rustfmt::skip]
const OF_SERVER: [Reading<Status>; 16] = [
    ("is_leader", "1 while it leads, and can work.", |it| {
        (it.role == Role::Leader && it.can_work()).into()
    }),
    ("has_leader", "1 while it knows a leader.", |it| {
        it.leader.is_some_and(|id| id != it.id || it.can_work()).into()
    }),
    ("term", "Its current term.", |it| it.term.0 as f64),
    ("voters", "The number of voters.", |it| it.membership.voters.len() as f64),
    ("last_index", "The last entry of its log.", |it| it.last_index.0 as f64),
    ("commit_index", "The last committed entry.", |it| it.commit_index.0 as f64),
    ("applied_index", "The last applied entry.", |it| it.applied_index.0 as f64),
    ("snapshot_index", "The last entry of its snapshot.", |it| it.snapshot_index.0 as f64),
    ("is_disk_full", "1 while writes wait for space.", |it| it.is_disk_full.into()),
    ("is_disk_stalled", "1 while a write is overdue.", |it| it.is_disk_stalled.into()),
    ("is_stuck", "1 while its state machine or a read is overdue.", |it| it.stuck.is_some().into()),
    ("has_state_alarm", "1 while its state is in question.", |it| it.state_alarm.is_some().into()),
    ("agreed_index", "The last entry at which a majority had its state.", |it| {
        let agreed = it.comparisons.iter().rfind(|it| it.verdict == Verdict::Agreed);
        agreed.map_or(0.0, |it| it.index.0 as f64)
    }),
    ("is_repairing", "1 while it repairs itself.", |it| it.repair.doubt.is_some().into()),
    ("has_certificate_error", "1 while its TLS files can't be reloaded.", |it| {
        it.certificate_error.is_some().into()
    }),
    ("certificate_expiry_seconds", "The Unix time at which its certificate expires.", |it| {
        let expiry = it.certificate_expiry.and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        expiry.map_or(f64::INFINITY, |at| at.as_secs_f64())
    }),
];

#[rustfmt::skip]
const OF_MEMBER: [Reading<MemberStatus>; 2] = [
    ("member_lag", "The committed entries that a member lacks.", |it| it.lag as f64),
    ("member_last_contact_seconds", "The time since a member answered the leader.", |it| {
        it.last_contact.map_or(f64::INFINITY, |since| since.as_secs_f64())
    }),
];

pub struct Telemetry {
    pub labels: Vec<Label>,
    pub command: Histogram,
    pub read: Histogram,
    pub log_sync: Histogram,
    pub machine: Histogram,
    pub snapshot_save: Histogram,
    pub digest: Histogram,
    of_server: Vec<Gauge>,
    of_members: Mutex<BTreeMap<NodeId, Vec<Gauge>>>,
}

impl Telemetry {
    pub fn register(config: &Config) -> Self {
        let labels = vec![
            Label::new("cluster", config.cluster.clone()),
            Label::new("node", config.id.to_string()),
        ];
        let histogram = |name, description: &'static str| {
            let name = format!("afterimage_{name}_seconds");
            metrics::describe_histogram!(name.clone(), description);
            metrics::histogram!(name, labels.clone())
        };
        Telemetry {
            command: histogram("command", "From a command's arrival to its answer."),
            read: histogram("read", "From a read's arrival to its answer."),
            log_sync: histogram("log_sync", "Writing and syncing a group of entries."),
            machine: histogram("machine", "A batch of calls of the state machine."),
            snapshot_save: histogram("snapshot_save", "Saving a snapshot."),
            digest: histogram("digest", "Hashing the state for a comparison."),
            of_server: register(&OF_SERVER, &labels),
            of_members: Mutex::default(),
            labels,
        }
    }

    pub fn publish(&self, status: &Status) {
        set(&self.of_server, &OF_SERVER, Some(status));
        let mut of_members = lock(&self.of_members);
        for member in &status.members {
            of_members.entry(member.id).or_insert_with(|| {
                let label = Label::new("member", member.id.to_string());
                register(&OF_MEMBER, &[&self.labels[..], &[label]].concat())
            });
        }
        // A gauge can't be withdrawn, and that of a former leader or member must raise no alert.
        of_members.retain(|id, gauges| {
            let member = status.members.iter().find(|member| member.id == *id);
            set(gauges, &OF_MEMBER, member);
            member.is_some()
        });
    }

    /// For a server that has stopped or does not answer, in a process that goes on.
    pub fn publish_stop(&self) {
        // `is_leader` and `has_leader`.
        set(&self.of_server[..2], &OF_SERVER, None);
        for gauges in lock(&self.of_members).values() {
            set(gauges, &OF_MEMBER, None);
        }
    }
}

fn register<T>(readings: &[Reading<T>], labels: &[Label]) -> Vec<Gauge> {
    let register = |(name, description, _): &Reading<T>| {
        let name = format!("afterimage_{name}");
        metrics::describe_gauge!(name.clone(), *description);
        metrics::gauge!(name, labels.to_vec())
    };
    readings.iter().map(register).collect()
}

fn set<T>(gauges: &[Gauge], readings: &[Reading<T>], source: Option<&T>) {
    for (gauge, (_, _, read)) in gauges.iter().zip(readings) {
        gauge.set(source.map_or(0.0, read));
    }
}
