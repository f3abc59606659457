//! `Display` and `FromStr` for plans, one item per line. A step is `s<id> [@<time>] <action> ..`;
//! `docs/plans.md` explains the actions. `#` begins a comment.
//!
//! ```text
//! plan 4                                   # the version of this form
//! scenario raft-3
//! seed 0x2a                                # or decimal; 0 if left out
//! cluster nodes=3 duration_ms=20000        # the sections: cluster, net, disk, workload
//! net latency_us=500..2000 loss=1/100
//! disk profile=xfs direct                  # a key without a value is a flag
//! s1 @1200 partition leader for=3000       # at 1.2 s, for 3 s
//! s2 @1500 crash n2 op=sync:log-* nth=3    # at the third sync of a log file from then on
//! s5 @2000 crash leader op=*:?             # `?`: a kind of file that the run chooses
//! s7 @2000 await n2 until=receives:append
//! s3 @2000 lose n2,n3 to=n1 kind=append-accepted
//! s4 @2500 mend 3                          # ends what step s3 began
//! ```
//!
//! A step's id seeds its random choices, and gives no order. Its time is in milliseconds, and 0 if
//! left out. The steps below an `await` wait until it is met, and are delayed by that long.
//!
//! Only `plan` and `scenario` are required. Sections come before steps. A key left out has the
//! default of `sections.rs` or, in a step, of `action_text.rs` or `store_op_text.rs`. Durations are
//! in milliseconds unless the key ends in `_us`. A target is a member (`n2`), the `leader`, or
//! `follower.0` and so on, at the moment when the step is carried out.
//!
//! `plan 2` adds the section `node`, such as `node backlog_max=16 apply_us=2000`, and the steps
//! `wipe`, `roll_back`, `delete` and `rot_entries`.
//!
//! In `plan 3`, the nodes are those of `afterimage-server` unless that section says otherwise.
//! `plan 4` differs from it in two defaults: reads are lent, and a scenario
//! such as `raft-5` has that many members. It adds the sections `limits` and `host`.
//!
//! `plan 5` adds the section `programs`, which only real programs follow.
//!
//! A plan of the scenario `store` drives one store, step by step:
//!
//! ```text
//! plan 1
//! scenario store
//! cluster segment_bytes=1024
//! s1 append 1/1:8 1/2:8                    # term/index:bytes
//! s2 crash op=* nth=2 point=before         # within the next step
//! s3 append 1/3:700
//! s4 restart
//! s5 check
//! ```

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use super::action_text::{cluster_actions, loss_actions};
use super::fault::step_name;
use super::problem::{PlanError, Problem, quote};
use super::store_op_text::store_actions;
use super::words::HOUR_MS;
use super::{Cluster, NodeSetup, STORE, VERSION, fields};
use crate::model::{Action, Plan, Step};

const SCENARIO_BYTES_MAX: usize = 64;
pub(super) const SECTIONS: [&str; 10] = [
    "scenario", "seed", "cluster", "node", "limits", "host", "net", "disk", "workload", "programs",
];

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = &self.node;
        let has_losses = self
            .steps
            .iter()
            .any(|step| matches!(step.action, Action::LoseData { .. }));
        let external = fields::changed(&self.external);
        let has_new_steps = self.steps.iter().any(|step| step.action.needs_version_5());
        let version = if !external.is_empty() || has_new_steps {
            5
        } else if node.needs_version_4() {
            4
        } else if *node != NodeSetup::default() {
            3
        } else if has_losses {
            2
        } else {
            1
        };
        let mut node_fields = match version {
            ..=2 => Vec::new(),
            _ => fields::changed_from(node, &NodeSetup::of_version(version)),
        };
        writeln!(f, "plan {version}")?;
        writeln!(f, "scenario {}", self.scenario)?;
        writeln!(f, "seed {:#x}", self.seed)?;
        let mut cluster = fields::changed(&self.cluster);
        // Version 4 has two defaults of its own.
        let size = format!("nodes={}", self.cluster.nodes);
        let has_other_size = self
            .size_in_name()
            .is_some_and(|it| it != self.cluster.nodes);
        if version >= 4 && has_other_size && !cluster.contains(&size) {
            cluster.insert(0, size);
        }
        if version >= 4 && !node.lends_reads {
            node_fields.push("inline_reads".to_owned());
        }
        write_section(f, "cluster", &cluster)?;
        if !self.is_for_a_store() {
            write_section(f, "node", &node_fields)?;
        }
        write_section(f, "limits", &fields::changed(&node.limits))?;
        write_section(f, "host", &fields::changed(&node.host))?;
        write_section(f, "net", &fields::changed(&self.net))?;
        write_section(f, "disk", &fields::changed(&self.disk))?;
        write_section(f, "workload", &fields::changed(&self.workload))?;
        write_section(f, "programs", &external)?;
        self.steps.iter().try_for_each(|step| writeln!(f, "{step}"))
    }
}

fn write_section(f: &mut fmt::Formatter<'_>, name: &str, changed: &[String]) -> fmt::Result {
    if changed.is_empty() {
        return Ok(());
    }
    writeln!(f, "{name} {}", changed.join(" "))
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s{}", self.id)?;
        if self.at_ms > 0 {
            write!(f, " @{}", self.at_ms)?;
        }
        write!(f, " {}", self.action.name())?;
        let fields = fields::print(&self.action);
        fields.iter().try_for_each(|field| write!(f, " {field}"))
    }
}

impl Plan {
    /// Reads a plan for the user's `protocol` of this name, and refuses what only the engine follows.
    /// Without a name, this is [`str::parse`].
    pub fn read(text: &str, protocol: Option<&'static str>) -> Result<Plan, PlanError> {
        Parser {
            protocol,
            ..Parser::default()
        }
        .read(text)
    }
}

impl FromStr for Plan {
    type Err = PlanError;

    /// Never panics, and uses memory only in proportion to the text.
    fn from_str(text: &str) -> Result<Plan, PlanError> {
        Plan::read(text, None)
    }
}

/// The part of a line before its comment. A `#` inside a word does not begin a comment.
fn without_comment(line: &str) -> &str {
    let mut before = ' ';
    for (at, c) in line.char_indices() {
        if c == '#' && before.is_whitespace() {
            return &line[..at];
        }
        before = c;
    }
    line
}

#[derive(Default)]
struct Parser {
    protocol: Option<&'static str>,
    /// 0 until it is read.
    version: u32,
    /// The plan so far. Sections that were not read have their defaults.
    plan: Plan,
    sections_read: BTreeSet<&'static str>,
    step_ids: BTreeSet<u32>,
    /// Whether the section `cluster` has the key `nodes`.
    has_size: bool,
}

impl Parser {
    fn read(mut self, text: &str) -> Result<Plan, PlanError> {
        let in_line = |line| move |problem| PlanError { line, problem };
        for (number, line) in (1..).zip(text.lines()) {
            self.line(line).map_err(in_line(number))?;
        }
        let last_line = text.lines().count().max(1);
        self.finish().map_err(in_line(last_line))
    }

    fn line(&mut self, line: &str) -> Result<(), Problem> {
        let line = without_comment(line);
        if line.contains(|c: char| c.is_control() && c != '\t') {
            return Err(Problem::Control);
        }
        let tokens: Vec<&str> = line.split_whitespace().collect();
        let Some((&first, rest)) = tokens.split_first() else {
            return Ok(());
        };
        if self.version == 0 {
            self.version = read_version(first, rest)?;
            self.plan.node = NodeSetup::of_version(self.version);
            return Ok(());
        }
        match SECTIONS.into_iter().find(|section| *section == first) {
            Some(section) => self.section(section, rest),
            None => self.step(first, rest),
        }
    }

    fn section(&mut self, name: &'static str, rest: &[&str]) -> Result<(), Problem> {
        let plan = &mut self.plan;
        match name {
            "scenario" => plan.scenario = read_scenario(only_word(name, rest)?, self.protocol)?,
            "seed" => plan.seed = read_seed(only_word(name, rest)?)?,
            "cluster" => plan.cluster = read_cluster(rest)?,
            "node" => {
                NodeSetup::check_keys(self.version, rest)?;
                fields::read(&mut plan.node, rest)?;
            }
            "limits" => fields::read(&mut plan.node.limits, rest)?,
            "host" => fields::read(&mut plan.node.host, rest)?,
            "net" => fields::read(&mut plan.net, rest)?,
            "disk" => fields::read(&mut plan.disk, rest)?,
            "workload" => fields::read(&mut plan.workload, rest)?,
            "programs" => {
                self.check_external("a section", "programs")?;
                fields::read(&mut self.plan.external, rest)?;
            }
            _ => unreachable!("{name} is not one of the sections"),
        }
        let plan = &mut self.plan;
        self.has_size |= name == "cluster" && rest.iter().any(|it| fields::name_of(it) == "nodes");
        if self.version >= 4 && !self.has_size {
            plan.cluster.nodes = plan.size_in_name().unwrap_or(plan.cluster.nodes);
        }
        if !plan.steps.is_empty() {
            return Err(Problem::Misplaced { what: name });
        }
        if !self.sections_read.insert(name) {
            let what = format!("section `{name}`");
            return Err(Problem::Duplicate { what });
        }
        if self.sections_read.contains("node") {
            self.check_version_2("a section", "node")?;
        }
        for name in ["limits", "host"] {
            if self.sections_read.contains(name) {
                self.check_version_4(name)?;
            }
        }
        Ok(())
    }

    fn has_engine_nodes(&self) -> bool {
        !self.plan.is_for_a_store() && self.protocol.is_none()
    }

    /// Refuses a line of version 2 that would have no effect, or that an older version would refuse.
    fn check_version_2(&self, what: &str, name: &str) -> Result<(), Problem> {
        let allowed = if !self.has_engine_nodes() {
            "only for a cluster of the engine"
        } else if self.version < 2 {
            "only after the line `plan 2`"
        } else {
            return Ok(());
        };
        Err(Problem::invalid(what, name, allowed))
    }

    /// Refuses a section of version 4 that would have no effect, or that an older version would refuse.
    fn check_version_4(&self, name: &str) -> Result<(), Problem> {
        let is_cluster = self.sections_read.contains("scenario") && !self.plan.is_for_a_store();
        let allowed = if self.protocol.is_some() {
            "only for the engine"
        } else if name == "host" && is_cluster {
            "only for a single store"
        } else if self.version < 4 {
            "only after the line `plan 4`"
        } else {
            return Ok(());
        };
        Err(Problem::invalid("a section", name, allowed))
    }

    fn check_external(&self, what: &str, name: &str) -> Result<(), Problem> {
        if self.version < 5 {
            return Err(Problem::invalid(what, name, "only after the line `plan 5`"));
        }
        Ok(())
    }

    fn step(&mut self, first: &str, rest: &[&str]) -> Result<(), Problem> {
        let id: u32 = first
            .strip_prefix('s')
            .and_then(|number| number.parse().ok())
            .ok_or_else(|| Problem::Unknown {
                what: "section or step",
                found: quote(first),
                known: SECTIONS.join(", ") + ", and steps such as `s1`",
            })?;
        if !self.sections_read.contains("scenario") {
            let what = "`scenario`, which comes before the first step,";
            return Err(Problem::Missing { what });
        }
        let on_store = self.plan.is_for_a_store();
        let (at_ms, rest) = match rest.split_first() {
            Some((token, rest)) if token.starts_with('@') => (read_time(token, on_store)?, rest),
            _ => (0, rest),
        };
        let Some((&name, fields)) = rest.split_first() else {
            return Err(Problem::Missing { what: "the action" });
        };
        let mut action = match loss_actions().into_iter().find(|it| it.name() == name) {
            Some(loss) => self.check_version_2("an action", name).map(|()| loss)?,
            None => default_action(name, fields, on_store, self.protocol.is_none())?,
        };
        if action.needs_version_5() {
            self.check_external("an action", name)?;
        }
        fields::read(&mut action, fields)?;
        action.check(&self.plan.cluster)?;
        if !self.step_ids.insert(id) {
            return Err(Problem::Duplicate {
                what: format!("step `s{id}`"),
            });
        }
        self.plan.steps.push(Step { id, at_ms, action });
        Ok(())
    }

    fn finish(mut self) -> Result<Plan, Problem> {
        if self.version == 0 {
            return Err(Problem::Header {
                found: "nothing".to_string(),
            });
        }
        if !self.sections_read.contains("scenario") {
            let what = "section `scenario`";
            return Err(Problem::Missing { what });
        }
        if !self.has_engine_nodes() {
            let NodeSetup { limits, host, .. } = self.plan.node;
            let node = NodeSetup {
                limits,
                host,
                ..NodeSetup::default()
            };
            return Ok(Plan { node, ..self.plan });
        }
        self.plan.node.migrate(self.version);

        Ok(self.plan)
    }
}

/// The action of this name, with the defaults of its fields.
fn default_action(
    name: &str,
    fields: &[&str],
    on_store: bool,
    takes_losses: bool,
) -> Result<Action, Problem> {
    let known = if on_store {
        store_actions()
    } else {
        cluster_actions()
    };
    let mut names: Vec<&str> = known.iter().map(Action::name).collect();
    if !on_store && takes_losses {
        names.extend(loss_actions().map(|action| action.name()));
    }
    let step = step_name(name, fields, on_store);
    let action = known.into_iter().find(|action| action.name() == step);
    action.ok_or_else(|| Problem::Unknown {
        what: "action",
        found: quote(name),
        known: names.join(", "),
    })
}

fn read_version(first: &str, rest: &[&str]) -> Result<u32, Problem> {
    let version = match rest {
        [version] if first == "plan" => version.parse().ok(),
        _ => None,
    };
    match version {
        Some(found) if found > VERSION => Err(Problem::Version { found }),
        Some(found @ 1..) => Ok(found),
        _ => Err(Problem::Header {
            found: quote(&[&[first], rest].concat().join(" ")),
        }),
    }
}

fn only_word<'a>(what: &'static str, rest: &[&'a str]) -> Result<&'a str, Problem> {
    match rest {
        [] => Err(Problem::Missing { what }),
        [word] => Ok(word),
        more => Err(Problem::invalid(what, &more.join(" "), "one word")),
    }
}

fn read_scenario(text: &str, protocol: Option<&str>) -> Result<String, Problem> {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
    if text.len() > SCENARIO_BYTES_MAX || !text.chars().all(is_valid) {
        let allowed = format!("up to {SCENARIO_BYTES_MAX} of a-z, 0-9, - and _");
        return Err(Problem::invalid("scenario", text, allowed));
    }
    // As in `--scenario`, the case does not matter. Only a user's protocol can have capitals.
    let (text, protocol) = (text.to_ascii_lowercase(), protocol.unwrap_or_default());
    Ok(match text.strip_prefix(&protocol.to_ascii_lowercase()) {
        Some(rest) => format!("{protocol}{rest}"),
        None => text,
    })
}

fn read_seed(text: &str) -> Result<u64, Problem> {
    let number = match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => text.parse(),
    };
    number.map_err(|_| Problem::invalid("seed", text, "a decimal or 0x number of 64 bits"))
}

fn read_cluster(tokens: &[&str]) -> Result<Cluster, Problem> {
    let mut cluster = Cluster::default();
    fields::read(&mut cluster, tokens)?;
    if cluster.heartbeat_ticks < cluster.election_ticks {
        return Ok(cluster);
    }
    let found = cluster.heartbeat_ticks.to_string();
    let allowed = format!("fewer than election_ticks, {}", cluster.election_ticks);
    Err(Problem::invalid("heartbeat_ticks", &found, allowed))
}

fn read_time(token: &str, on_store: bool) -> Result<u64, Problem> {
    let invalid = |allowed: String| Problem::invalid("time", token, allowed);
    if on_store {
        let allowed = format!("none, the steps of `{STORE}` just follow one another");
        return Err(invalid(allowed));
    }
    token
        .strip_prefix('@')
        .and_then(|number| number.parse().ok())
        .filter(|at| *at <= HOUR_MS)
        .ok_or_else(|| invalid(format!("@0 to @{HOUR_MS}, in milliseconds")))
}
