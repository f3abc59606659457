//! Reads a cluster file, which names the programs of the nodes and the clients.

mod description;
pub mod host_files;
mod hosts;
pub mod interpolation;
mod placeholders;
mod program;
mod runbook;
mod variables;
mod workload;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use afterimage_history::{Collection, DataModel, ModelName};
use afterimage_sim::plan::seed_file::line_of;
use serde::Deserialize;
use toml::Spanned;

pub use self::description::{ClusterFile, Host, ImageUse, MachineCommand};
pub use self::host_files::search_path;
pub use self::placeholders::{fill_data_of_image, find as find_placeholder};
pub use self::program::{DEFAULT_DATA_DIR, NAME_BYTES_MAX};
use self::program::{FileContext, OneOrMore, Placed, RawProgram};
use self::runbook::{RawAction, RunbookReader};
pub use self::variables::{VariableSources, VariableValues, replace_addresses, split_words};
use self::workload::RawWorkload;
use crate::known::KnownText;
use crate::model::{AdapterSetup, Fault, GuestRole};

const VERSION: i64 = 1;
pub const NODES_MAX: usize = 7;
/// The variables that tell a program where its assertions go.
pub const SDK_VARIABLES: [&str; 2] = ["ANTITHESIS_SDK_LOCAL_OUTPUT", "ANTITHESIS_OUTPUT_DIR"];
const CLIENTS_MAX: usize = 32;
/// The limit for helpers, and that for setup steps.
const HELPERS_MAX: usize = 16;
/// The default `count` of adapters, unless more nodes take clients.
const ADAPTERS: usize = 3;
/// Long enough for the backoff of TCP and of a client library.
pub const LIMIT_MS: u64 = 60_000;
pub const LIMIT_MS_MAX: u64 = 3_600_000;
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
    faults: Option<Spanned<Vec<Fault>>>,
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
    #[serde(default)]
    images: Vec<String>,
    templates: Option<Vec<String>>,
    #[serde(default)]
    variables: Vec<String>,
    env_file: Option<String>,
    #[serde(default)]
    secrets: Vec<String>,
    #[serde(default)]
    addresses: BTreeMap<String, String>,
    node: Spanned<Vec<RawProgram>>,
    helper: Option<Spanned<Vec<RawProgram>>>,
    setup: Option<OneOrMore>,
    client: Option<Spanned<Vec<RawProgram>>>,
    adapter: Option<Spanned<Vec<RawProgram>>>,
    workload: Option<Spanned<RawWorkload>>,
    r#final: Option<RawProgram>,
    leader: Option<RawProgram>,
    ready: Option<RawProgram>,
    #[serde(default)]
    action: Vec<RawAction>,
}

/// Which nodes may lose power in one run.
#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "kebab-case")]
enum PowerCuts {
    All,
    Minority,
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
    /// The references to variables stay as they are. The error names the line.
    pub fn parse(text: &str) -> Result<Self, String> {
        Self::parse_with(text, &VariableValues::default())
    }

    /// The same file with the values of its variables. `dir` is its directory, and `env` has the user's
    /// variables.
    pub fn resolved(
        &self,
        text: &str,
        dir: &Path,
        env: BTreeMap<String, String>,
    ) -> Result<Self, String> {
        Self::parse_with(text, &self.variable_sources.read(dir, env)?)
    }

    fn parse_with(text: &str, variables: &VariableValues) -> Result<Self, String> {
        read(text, variables)
            .map_err(|Mistake(span, what)| format!("line {}: {what}", line_of(text, span.start)))
    }
}

impl RawFile {
    fn variable_sources(&self) -> VariableSources {
        VariableSources {
            names: self.variables.clone(),
            env_file: self.env_file.clone(),
            addresses: self.addresses.clone(),
        }
    }
}

fn read_raw(text: &str) -> Result<RawFile, Mistake> {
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
    Ok(toml::from_str(text)?)
}

fn read(text: &str, variables: &VariableValues) -> Result<ClusterFile, Mistake> {
    let raw = read_raw(text)?;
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
    let mut placed = place(&raw, &nodes, &clients)?;
    let targets = placed.iter().filter(|it| it.role.is_node()).count() as u32;
    let faults = match &raw.faults {
        None => Fault::ALL.into(),
        Some(list) if list.get_ref().is_empty() => Vec::new(),
        Some(list) if list.get_ref().iter().any(|it| it.fits(targets)) => list.get_ref().clone(),
        Some(list) => {
            return mistake(
                list,
                "`faults` has no fault that can happen to this cluster",
            );
        }
    };
    let names = placed[..nodes.len()].iter().map(Placed::host_name);
    let names = names.collect::<Result<Vec<_>, _>>()?.join(",");
    let context = FileContext {
        text,
        nodes: &names,
        variables,
    };
    let mut commands = Vec::new();
    for machine in &placed {
        commands.push(MachineCommand {
            is_adapter: adapters.is_some() && machine.role.is_client(),
            ..machine.command(context)?
        });
    }
    let (runbook, runbook_commands) = RunbookReader::read(context, &nodes, &raw.action)?;
    let mut hosts = hosts::read(context, &placed, adapters.is_some())?;
    if let Some(operator) = runbook_commands.iter().find(|it| !it.role.is_node()) {
        commands.push(operator.clone());
        hosts.push(Host::plain(operator.role));
    }
    let roles_of = |is_wanted: fn(&RawProgram) -> bool| {
        let all = placed.iter().filter(|it| it.role.is_node());
        let wanted = all.filter(|it| it.program.takes_faults() || is_wanted(it.program));
        Vec::from_iter(wanted.map(|it| it.role))
    };
    let exempt_nodes = roles_of(RawProgram::is_exempt);
    let unasked_nodes = roles_of(|node| !node.takes_clients());
    placed.dedup_by_key(|it| it.program.span());
    Ok(ClusterFile {
        call_limit: raw.call_limit.as_ref().map_or(Ok(CALL_LIMIT), call_limit)?,
        restart_limit: raw.restart_limit.as_ref().map(restart_limit).transpose()?,
        cuts_only_minority: minority.is_some(),
        episodes: raw.episodes.as_ref().map_or(Ok(EPISODES), episodes)?,
        known: raw.known.clone(),
        fails_on_panic: false,
        has_script: false,
        exempt_nodes,
        unasked_nodes,
        servers: nodes.len() as u32,
        hosts,
        variable_sources: raw.variable_sources(),
        variables: variables.clone(),
        secrets: raw.secrets.clone(),
        images: raw.images.clone(),
        templates: raw.templates.clone(),
        notes: (placed.iter().flat_map(|it| it.program.spans()))
            .chain(raw.action.iter().flat_map(RawAction::spans))
            .flat_map(|span| placeholders::notes(text, span))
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
        lag_limit_ms: lag_limit_ms(&raw, model)?,
        machines: commands.iter().map(|command| command.role).collect(),
        commands,
        runbook,
        runbook_commands,
    })
}

/// All machines but the operator's, in the order of their IDs.
fn place<'a>(
    raw: &'a RawFile,
    nodes: &[&'a RawProgram],
    clients: &[&'a RawProgram],
) -> Result<Vec<Placed<'a>>, Mistake> {
    let numbered = |programs: &[&'a RawProgram], role: fn(u8) -> GuestRole| {
        let all = (1..).zip(programs.iter().copied());
        Vec::from_iter(all.map(|(id, program)| Placed {
            program,
            role: role(id),
            id,
        }))
    };
    let helpers = (raw.helper.as_ref()).map(|it| repeated(it, 1, HELPERS_MAX, "helpers"));
    let helpers = numbered(&helpers.transpose()?.unwrap_or_default(), GuestRole::Helper);
    let steps = Vec::from_iter(raw.setup.iter().flat_map(|it| &it.0));
    if let Some(step) = steps.get(HELPERS_MAX) {
        return Err(Mistake(
            step.span(),
            format!("a cluster has up to {HELPERS_MAX} setup steps"),
        ));
    }
    let single = [
        (GuestRole::Final, &raw.r#final),
        (GuestRole::Probe, &raw.leader),
        (GuestRole::Ready, &raw.ready),
    ];
    let single = (clients.len() as u8 + 1..)
        .zip(single)
        .filter_map(|(id, (role, program))| {
            Some(Placed {
                program: program.as_ref()?,
                role,
                id,
            })
        });
    let mut all = numbered(nodes, GuestRole::Node);
    all.extend(numbered(clients, GuestRole::Client));
    all.extend(
        single
            .chain(helpers)
            .chain(numbered(&steps, GuestRole::Setup)),
    );
    let mut node_count = nodes.len();
    for machine in &mut all {
        machine.check_keys()?;
        if machine.program.takes_faults() {
            node_count += 1;
            machine.role = GuestRole::Node(node_count as u8);
        }
        if node_count > NODES_MAX {
            let why = format!("up to {NODES_MAX} nodes and helpers together can take faults");
            return Err(Mistake(machine.program.span(), why));
        }
    }
    all.sort_by_key(|machine| !machine.role.is_node());
    Ok(all)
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
                if matches!(model, Some(DataModel::Collection(_) | DataModel::Log))
                    && raw.r#final.is_none() =>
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

fn lag_limit_ms(raw: &RawFile, model: Option<DataModel>) -> Result<Option<u64>, Mistake> {
    match (&raw.lag_limit, model) {
        (Some(limit), Some(DataModel::Collection(Collection::Set) | DataModel::Log)) => {
            limit_ms(limit).map(Some)
        }
        (Some(limit), _) => mistake(limit, "`lag_limit` needs the model set or log"),
        // The followers of any log may lag, and adapters wait only until they have caught up.
        (None, Some(DataModel::Log)) if raw.adapter.is_some() => Ok(Some(LIMIT_MS)),
        (None, _) => Ok(None),
    }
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
            .map_or((program.span(), default_count), |it| {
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
