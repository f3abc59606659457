//! Reads a cluster file, which names the programs of the nodes and the clients.

mod description;
mod host_files;
mod placeholders;
mod runbook;
mod workload;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Component, Path};

use afterimage_history::__private::{Collection, DataModel, ModelName};
use afterimage_sim::__private::line_of;
use serde::Deserialize;
use toml::Spanned;

pub use self::description::{ClusterFile, MachineCommand};
pub use self::host_files::search_path;
use self::runbook::{RawAction, RunbookReader};
use self::workload::RawWorkload;
use crate::known::KnownText;
use crate::model::{AdapterSetup, FaultClass, GuestRole};

const VERSION: i64 = 1;
const NODES_MAX: usize = 7;
const CLIENTS_MAX: usize = 32;
/// The default `count` of adapters, unless more nodes take clients.
const ADAPTERS: usize = 3;
/// Long enough for the backoff of TCP and of a client library.
const LIMIT_MS: u64 = 60_000;
const LIMIT_MS_MAX: u64 = 3_600_000;
/// The start of a JVM or of RabbitMQ must fit, and a loop must not go on for long.
const CALL_LIMIT: u64 = 1_000_000;
const CALL_LIMIT_MIN: u64 = 1000;
/// The default and the minimum.
const EPISODES: u32 = 6;
const EPISODES_MAX: u32 = 50;

/// Read first, because a newer file may have any other keys.
#[derive(Deserialize)]
struct Header {
    version: Spanned<i64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawFile {
    #[serde(rename = "version")]
    _version: i64,
    model: Option<Spanned<String>>,
    isolation: Option<Spanned<String>>,
    faults: Option<Spanned<Vec<FaultClass>>>,
    start_limit: Option<Spanned<String>>,
    recovery_limit: Option<Spanned<String>>,
    available_within: Option<Spanned<String>>,
    lag_limit: Option<Spanned<String>>,
    power_cuts: Option<Spanned<PowerCuts>>,
    call_limit: Option<Spanned<u64>>,
    restart_limit: Option<Spanned<i64>>,
    episodes: Option<Spanned<i64>>,
    #[serde(default)]
    known: Vec<KnownText>,
    node: Spanned<Vec<RawProgram>>,
    client: Option<Spanned<Vec<RawProgram>>>,
    adapter: Option<Spanned<Vec<RawProgram>>>,
    workload: Option<Spanned<RawWorkload>>,
    r#final: Option<RawProgram>,
    leader: Option<RawProgram>,
    ready: Option<RawProgram>,
    #[serde(default)]
    action: Vec<RawAction>,
}

#[derive(Deserialize, Clone)]
#[serde(deny_unknown_fields, expecting = "a table with a `command`")]
struct RawProgram {
    count: Option<Spanned<usize>>,
    command: Spanned<RawCommand>,
    #[serde(default)]
    env: BTreeMap<String, Spanned<Word>>,
    data: Option<Spanned<String>>,
    serves: Option<Spanned<Serves>>,
    upgrade: Option<Spanned<RawCommand>>,
    spare: Option<Spanned<bool>>,
}

/// Which nodes may lose power in one run.
#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "kebab-case")]
enum PowerCuts {
    All,
    Minority,
}

/// When a node takes clients.
#[derive(Deserialize, Clone, PartialEq)]
#[serde(rename_all = "kebab-case")]
enum Serves {
    Always,
    AsLeader,
    Never,
}

#[derive(Deserialize, Clone)]
#[serde(
    untagged,
    expecting = "`command` must be a string or an array of strings"
)]
enum RawCommand {
    Shell(String),
    Words(Vec<Word>),
}

/// A fraction is refused, because `3.10` would become `3.1`.
#[derive(Deserialize, Clone)]
#[serde(untagged, expecting = "this value needs quotes")]
enum Word {
    Text(String),
    Number(i64),
    Flag(bool),
}

impl Word {
    fn text(&self) -> String {
        match self {
            Word::Text(text) => text.clone(),
            Word::Number(number) => number.to_string(),
            Word::Flag(flag) => flag.to_string(),
        }
    }
}

/// What is wrong, and with which bytes of the file.
pub(super) struct Mistake(Range<usize>, String);

pub(super) fn mistake<T, U>(at: &Spanned<T>, what: impl Into<String>) -> Result<U, Mistake> {
    Err(Mistake(at.span(), what.into()))
}

impl From<toml::de::Error> for Mistake {
    fn from(error: toml::de::Error) -> Self {
        Mistake(error.span().unwrap_or_default(), error.message().to_owned())
    }
}

impl ClusterFile {
    /// The error names the line.
    pub fn parse(text: &str) -> Result<Self, String> {
        read(text)
            .map_err(|Mistake(span, what)| format!("line {}: {what}", line_of(text, span.start)))
    }
}

fn read(text: &str) -> Result<ClusterFile, Mistake> {
    let Header { version } = toml::from_str(text)?;
    if *version.get_ref() != VERSION {
        return mistake(
            &version,
            format!(
                "version {}, this build knows only {VERSION}",
                version.get_ref()
            ),
        );
    }
    let raw: RawFile = toml::from_str(text)?;
    let model = data_model(&raw)?;
    let nodes = repeated(&raw.node, 1, NODES_MAX, "nodes")?;
    let (clients, adapters) = clients(&raw, model, &nodes)?;
    let founders = nodes.iter().filter(|it| !it.is_spare()).count();
    if let Some(list) = &raw.faults {
        runbook::check_damage(list, founders)?;
    }
    let minority = (raw.power_cuts.as_ref()).filter(|it| *it.get_ref() == PowerCuts::Minority);
    if let Some(key) = minority.filter(|_| founders < 3) {
        return mistake(key, "a minority needs three nodes or more");
    }
    let faults = match &raw.faults {
        None => FaultClass::ALL.into(),
        Some(list) if list.get_ref().is_empty() => Vec::new(),
        Some(list) if list.get_ref().iter().any(|it| it.fits(nodes.len() as u32)) => {
            list.get_ref().clone()
        }
        Some(list) => {
            return mistake(
                list,
                "`faults` has no fault that can happen to this cluster",
            );
        }
    };
    let names = Vec::from_iter((1..=nodes.len()).map(|number| format!("n{number}"))).join(",");
    let mut commands = Vec::new();
    for (id, program) in (1..).zip(&nodes) {
        commands.push(program.for_machine(text, GuestRole::Node(id), id, &names)?);
    }
    for (id, program) in (1..).zip(&clients) {
        commands.push(MachineCommand {
            is_adapter: adapters.is_some(),
            ..program.for_machine(text, GuestRole::Client(id), id, &names)?
        });
    }
    let single = [
        (GuestRole::Final, &raw.r#final),
        (GuestRole::Probe, &raw.leader),
        (GuestRole::Ready, &raw.ready),
    ];
    for (id, (role, program)) in (clients.len() as u8 + 1..).zip(single) {
        let Some(program) = program else { continue };
        if let Some(count) = &program.count {
            return mistake(count, "only nodes and clients have a `count`");
        }
        commands.push(program.for_machine(text, role, id, &names)?);
    }
    let (runbook, runbook_commands) = RunbookReader::read(text, &nodes, &names, &raw.action)?;
    let mut operators = runbook_commands.iter().filter(|it| !it.role.is_node());
    commands.extend(operators.next().cloned());
    let exempt = (1..).zip(&nodes).filter(|(_, node)| node.is_exempt());
    let unasked = (1..).zip(&nodes).filter(|(_, node)| !node.takes_clients());
    let clients = (raw.client.iter().chain(&raw.adapter)).flat_map(Spanned::get_ref);
    let tables = (raw.node.get_ref().iter().chain(clients))
        .chain(single.into_iter().flat_map(|(_, program)| program));
    Ok(ClusterFile {
        call_limit: raw.call_limit.as_ref().map_or(Ok(CALL_LIMIT), call_limit)?,
        restart_limit: raw.restart_limit.as_ref().map(restart_limit).transpose()?,
        cuts_only_minority: minority.is_some(),
        episodes: raw.episodes.as_ref().map_or(Ok(EPISODES), episodes)?,
        known: raw.known.clone(),
        exempt_nodes: exempt.map(|(id, _)| GuestRole::Node(id)).collect(),
        unasked_nodes: unasked.map(|(id, _)| GuestRole::Node(id)).collect(),
        warnings: (tables.flat_map(RawProgram::spans))
            .chain(raw.action.iter().flat_map(RawAction::spans))
            .flat_map(|span| placeholders::warnings(text, span))
            .collect(),
        model,
        adapters,
        faults,
        start_limit_ms: raw.start_limit.as_ref().map_or(Ok(LIMIT_MS), limit_ms)?,
        recovery_limit_ms: raw.recovery_limit.as_ref().map_or(Ok(LIMIT_MS), limit_ms)?,
        available_within_ms: match &raw.available_within {
            Some(limit) if model.is_none() => {
                return mistake(limit, "`available_within` needs a `model`");
            }
            limit => limit.as_ref().map(limit_ms).transpose()?,
        },
        lag_limit_ms: match &raw.lag_limit {
            Some(limit) if model != Some(DataModel::Collection(Collection::Set)) => {
                return mistake(limit, "`lag_limit` needs the model set");
            }
            limit => limit.as_ref().map(limit_ms).transpose()?,
        },
        machines: commands.iter().map(|command| command.role).collect(),
        commands,
        runbook,
        runbook_commands,
    })
}

/// The clients or the adapters, each as often as its `count` says.
fn clients<'a>(
    raw: &'a RawFile,
    model: Option<DataModel>,
    nodes: &[&RawProgram],
) -> Result<(Vec<&'a RawProgram>, Option<AdapterSetup>), Mistake> {
    let Some(adapters) = &raw.adapter else {
        let clients = (raw.client.as_ref()).map(|it| repeated(it, 1, CLIENTS_MAX, "clients"));
        return match (&raw.workload, &raw.model) {
            (Some(workload), _) => mistake(workload, "[workload] is for [[adapter]]"),
            (_, Some(name)) if clients.is_none() => {
                mistake(name, "a model needs an [[adapter]] or a [[client]]")
            }
            (_, Some(name))
                if matches!(model, Some(DataModel::Collection(_))) && raw.r#final.is_none() =>
            {
                mistake(
                    name,
                    "this model needs [final], a command that reads all elements",
                )
            }
            _ => Ok((clients.transpose()?.unwrap_or_default(), None)),
        };
    };
    let Some(model) = model else {
        return mistake(adapters, "an [[adapter]] needs a `model`");
    };
    if raw.client.is_some() || raw.r#final.is_some() {
        return mistake(
            adapters,
            "an [[adapter]] takes the place of [[client]] and [final]",
        );
    }
    let targets = (1..)
        .zip(nodes)
        .filter_map(|(id, node)| node.takes_clients().then_some(id));
    let targets = Vec::from_iter(targets);
    if targets.is_empty() {
        return mistake(
            adapters,
            r#"each node has `serves = "never"`, so an adapter has none to ask"#,
        );
    }
    let count = if adapters.get_ref().len() == 1 {
        ADAPTERS.max(targets.len())
    } else {
        1
    };
    let default = RawWorkload::default();
    let workload = raw.workload.as_ref().map_or(&default, Spanned::get_ref);
    let all = repeated(adapters, count, CLIENTS_MAX, "adapters")?;
    Ok((all, Some(workload.setup(model, targets)?)))
}

fn data_model(raw: &RawFile) -> Result<Option<DataModel>, Mistake> {
    let Some(model) = &raw.model else {
        let stray = |level| mistake(level, "`isolation` is for the model list-append");
        return raw.isolation.as_ref().map_or(Ok(None), stray);
    };
    let name: ModelName = (model.get_ref().parse()).or_else(|why| mistake(model, why))?;
    let level = (raw.isolation.as_ref())
        .map(|level| level.get_ref().parse().or_else(|why| mistake(level, why)));
    name.with(level.transpose()?, "`isolation`")
        .map(Some)
        .or_else(|why| mistake(raw.isolation.as_ref().unwrap_or(model), why))
}

fn limit_ms(text: &Spanned<String>) -> Result<u64, Mistake> {
    duration_ms(text, 1000).or_else(|_| mistake(text, r#"a limit is a duration from "1s" to "1h""#))
}

pub(super) fn duration_ms(text: &Spanned<String>, least_ms: u64) -> Result<u64, Mistake> {
    match humantime::parse_duration(text.get_ref()).map(|time| u64::try_from(time.as_millis())) {
        Ok(Ok(ms)) if (least_ms..=LIMIT_MS_MAX).contains(&ms) => Ok(ms),
        _ => mistake(
            text,
            format!(r#"this is a duration from "{least_ms}ms" to "1h""#),
        ),
    }
}

fn call_limit(count: &Spanned<u64>) -> Result<u64, Mistake> {
    match *count.get_ref() {
        calls @ CALL_LIMIT_MIN.. => Ok(calls),
        _ => mistake(count, format!("`call_limit` is at least {CALL_LIMIT_MIN}")),
    }
}

fn episodes(count: &Spanned<i64>) -> Result<u32, Mistake> {
    match u32::try_from(*count.get_ref()) {
        Ok(episodes @ EPISODES..=EPISODES_MAX) => Ok(episodes),
        _ => mistake(
            count,
            format!("`episodes` is a count from {EPISODES} to {EPISODES_MAX}"),
        ),
    }
}

fn restart_limit(count: &Spanned<i64>) -> Result<u32, Mistake> {
    match u32::try_from(*count.get_ref()) {
        Ok(restarts @ 1..) => Ok(restarts),
        _ => mistake(
            count,
            "`restart_limit` is a count from 1 on; for no restarts, list the other kinds in `faults`",
        ),
    }
}

/// Each program as often as its `count` says.
fn repeated<'a>(
    tables: &'a Spanned<Vec<RawProgram>>,
    default_count: usize,
    max: usize,
    what: &str,
) -> Result<Vec<&'a RawProgram>, Mistake> {
    let allowed = format!("a cluster has 1 to {max} {what}, and each `count` is at least 1");
    let mut all = Vec::new();
    for program in tables.get_ref() {
        let (span, count) = (program.count.as_ref())
            .map_or((program.command.span(), default_count), |it| {
                (it.span(), *it.get_ref())
            });
        if !(1..=max - all.len()).contains(&count) {
            return Err(Mistake(span, allowed));
        }
        all.extend(std::iter::repeat_n(program, count));
    }
    if all.is_empty() {
        mistake(tables, allowed)
    } else {
        Ok(all)
    }
}

fn is_data_dir(path: &str) -> bool {
    let mut parts = Path::new(path).components();
    parts.next() == Some(Component::RootDir)
        && parts.all(|part| matches!(part, Component::Normal(_)))
        && !["/", "/tmp"].map(Path::new).contains(&Path::new(path))
        && !path.contains('\0')
}

impl RawProgram {
    fn takes_clients(&self) -> bool {
        self.serves.as_ref().map(Spanned::get_ref) != Some(&Serves::Never)
    }

    fn is_exempt(&self) -> bool {
        (self.serves.as_ref()).is_some_and(|serves| *serves.get_ref() != Serves::Always)
    }

    fn is_spare(&self) -> bool {
        self.spare.as_ref().is_some_and(|spare| *spare.get_ref())
    }

    /// The parts of the file in which placeholders are filled in.
    fn spans(&self) -> impl Iterator<Item = Range<usize>> {
        let values = self.env.values().map(Spanned::span);
        let data = self.data.as_ref().map(Spanned::span);
        let commands = [&self.command].into_iter().chain(&self.upgrade);
        commands.map(Spanned::span).chain(values).chain(data)
    }

    fn for_machine(
        &self,
        text: &str,
        role: GuestRole,
        id: u8,
        nodes: &str,
    ) -> Result<MachineCommand, Mistake> {
        if let Some(serves) = self.serves.as_ref().filter(|_| !role.is_node()) {
            return mistake(serves, "only nodes have `serves`");
        }
        if let Some(upgrade) = self.upgrade.as_ref().filter(|_| !role.is_node()) {
            return mistake(upgrade, "only nodes have `upgrade`");
        }
        if let Some(spare) = self.spare.as_ref().filter(|_| !role.is_node()) {
            return mistake(spare, "only nodes have `spare`");
        }
        let fill_with = |word: &str, data: &str| placeholders::fill(word, role, id, data, nodes);
        let data = match &self.data {
            None => "/data".to_owned(),
            Some(data) if !role.is_node() => return mistake(data, "only nodes have `data`"),
            Some(data) if is_data_dir(data.get_ref()) => fill_with(data.get_ref(), "{data}"),
            Some(data) => {
                return mistake(
                    data,
                    "`data` must be an absolute path without `..`, other than / and /tmp",
                );
            }
        };
        let fill = |word: &String| fill_with(word, &data);
        let args = match self.command.get_ref() {
            RawCommand::Shell(line) if line.trim().is_empty() => Vec::new(),
            RawCommand::Shell(line) => vec!["/bin/sh".to_owned(), "-c".to_owned(), fill(line)],
            RawCommand::Words(words) => words.iter().map(|it| fill(&it.text())).collect(),
        };
        if args.is_empty() || args.iter().any(|word| word.contains('\0')) {
            return mistake(&self.command, "`command` is empty, or has a zero byte");
        }
        let mut env = BTreeMap::new();
        for (name, value) in &self.env {
            let filled = fill(&value.get_ref().text());
            if name.is_empty() || name.contains(['=', '\0']) || filled.contains('\0') {
                return mistake(
                    value,
                    "a variable needs a name without `=`, and can have no zero byte",
                );
            }
            env.insert(name.clone(), filled);
        }
        Ok(MachineCommand {
            role,
            line: line_of(text, self.command.span().start),
            args,
            env,
            data_dir: data.into(),
            is_adapter: false,
        })
    }
}
