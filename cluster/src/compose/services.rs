//! Turns each service into a table of programs. It takes each key that it uses out of the service, so
//! all that remains is reported as left out.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::Value;

use super::project::{Mapping, Project, elements, entries, text_of};
use super::roles::{self, TableRole};
use super::startup::{dependencies, health_of, restart_of};
use super::volumes::{self, VolumeUse};
use super::{Remarks, words};
use crate::file::interpolation::reference;
use crate::file::{
    NAME_BYTES_MAX, NODES_MAX, SDK_VARIABLES, find_placeholder, replace_addresses, split_words,
};
use crate::model::{GuestRole, REGISTRY};

/// Why some keys are left out. The others are only named.
#[rustfmt::skip]
const REASONS: [(&str, &str); 4] = [
    ("ports", "each machine reaches all ports of the others"),
    ("expose", "each machine reaches all ports of the others"),
    ("extra_hosts", "only the cluster's machines can be reached"),
    ("post_start", "put such commands into `command` or a [[setup]]"),
];

pub struct Table {
    pub service: String,
    pub role: TableRole,
    /// Why it is no node.
    pub reason: Option<String>,
    pub count: u64,
    /// In the order in which they are printed.
    pub keys: Vec<(&'static str, toml::Value)>,
}

struct Translation<'a> {
    name: &'a str,
    project: &'a Project,
    /// The keys that are not used yet.
    rest: Mapping,
    /// The directory of the cluster file.
    dir: &'a Path,
    keys: Vec<(&'static str, toml::Value)>,
    remarks: &'a mut Remarks,
}

fn replicas_of(service: &Mapping) -> Result<u64, String> {
    let replicas = service.get("deploy").map(|deploy| &deploy["replicas"]);
    let given = replicas
        .into_iter()
        .chain(service.get("scale"))
        .filter(|it| !it.is_null());
    let counts = given.map(|value| {
        let count = text_of(value).and_then(|text| text.parse().ok());
        count.ok_or_else(|| format!("{value} is no number of replicas"))
    });
    match counts.collect::<Result<Vec<u64>, _>>()?[..] {
        [] => Ok(1),
        [one, other] if one != other => Err("`scale` and `deploy.replicas` differ".to_owned()),
        [count, ..] => Ok(count),
    }
}

/// [`tables`] has refused a service without a valid count.
fn count_of(service: &Mapping) -> u64 {
    replicas_of(service).expect("the count is valid")
}

/// The least comes first when there are too many nodes: those with data, then those that are one of many
/// with their image, as the members of a cluster are, and then those that most others need.
fn claim_to_faults(name: &str, project: &Project) -> impl Ord + use<> {
    let service = &project.services[name];
    let peers = (project.services.values()).filter(|it| it.get("image") == service.get("image"));
    let peers = peers.map(count_of).fold(0, u64::saturating_add);
    Reverse((
        volumes::keeps_data(service),
        peers,
        roles::dependents(name, project),
    ))
}

/// The service's `hostname`, unless that is also another machine's name.
fn host_name_of(name: &str, project: &Project) -> String {
    let wanted_by = |service: &Mapping| service.get("hostname").and_then(text_of);
    let others = project.services.iter().filter(|(other, _)| *other != name);
    let taken = others.flat_map(|(other, service)| [Some(other.clone()), wanted_by(service)]);
    let mut taken = taken.flatten().chain(["localhost".to_owned()]);
    let wanted = wanted_by(&project.services[name]);
    let free = wanted.filter(|wanted| !taken.any(|it| it.eq_ignore_ascii_case(wanted)));
    free.unwrap_or(name.to_owned())
}

/// The tables in the order of their roles.
pub fn tables(project: &Project, dir: &Path, remarks: &mut Remarks) -> Result<Vec<Table>, String> {
    let (mut tables, mut nodes) = (Vec::new(), 0_u64);
    for (name, service) in &project.services {
        replicas_of(service).map_err(|why| format!("the service {name}: {why}"))?;
    }
    let mut services = Vec::from_iter(&project.services);
    services.sort_by_cached_key(|(name, _)| claim_to_faults(name, project));
    for (name, service) in services {
        let (count, (mut role, mut reason)) = (count_of(service), roles::guess(name, project));
        if count == 0 {
            remarks.leave_out(name, "the services without replicas");
            continue;
        }
        if role == TableRole::Node && nodes.saturating_add(count) > NODES_MAX as u64 {
            (role, reason) = (
                TableRole::Helper,
                Some(format!("a cluster has up to {NODES_MAX} nodes")),
            );
            remarks.note(
                name,
                format!(
                    "a cluster has up to {NODES_MAX} nodes, so further services take no faults"
                ),
            );
        }
        nodes += if role == TableRole::Node { count } else { 0 };
        if role == TableRole::Setup && count > 1 {
            remarks.leave_out(name, "the replicas of a setup step");
        }
        let count = if role == TableRole::Setup { 1 } else { count };
        let translation = Translation {
            name,
            project,
            rest: service.clone(),
            dir,
            keys: Vec::new(),
            remarks,
        };
        let keys = translation
            .run(role, count)
            .map_err(|why| format!("the service {name}: {why}"))?;
        tables.push(Table {
            service: name.clone(),
            role,
            reason,
            count,
            keys,
        });
    }
    tables.sort_by(|a, b| (a.role, &a.service).cmp(&(b.role, &b.service)));
    match tables.first_mut() {
        None => return Err("it has no `services` to run".to_owned()),
        Some(first) => {
            (first.role, first.reason) = (TableRole::Node, None);
            first.keys.retain(|(key, _)| *key != "in_order");
        }
    }
    for table in &mut tables {
        let is_spared = matches!(table.role, TableRole::Helper | TableRole::Client);
        if !is_spared || !table.keys.iter().any(|(key, _)| *key == "data") {
            continue;
        }
        if volumes::keeps_data(&project.services[&table.service]) {
            let what = "no campaign passes while a service with data takes no faults: \
                        exchange it for a node, or set its `takes_faults` to false";
            remarks.note(&table.service, what);
        } else {
            // It only reads the volumes of others.
            table.keys.push(("takes_faults", false.into()));
        }
    }
    note_shared_volumes(project, remarks);
    Ok(tables)
}

impl Translation<'_> {
    fn take(&mut self, key: &str) -> Value {
        self.rest.remove(key).unwrap_or_default()
    }

    fn add_unless_empty(&mut self, key: &'static str, value: impl Into<toml::Value>) {
        let value = value.into();
        let is_empty = value.as_array().is_some_and(Vec::is_empty)
            || value.as_table().is_some_and(toml::Table::is_empty);
        if !is_empty {
            self.keys.push((key, value));
        }
    }

    fn run(
        mut self,
        role: TableRole,
        count: u64,
    ) -> Result<Vec<(&'static str, toml::Value)>, String> {
        self.names(count);
        self.program()?;
        self.order(role);
        self.restart(role);
        self.files();
        let (from_files, own) = (self.take("env_file"), self.take("environment"));
        // An entry without a value also hides that of a file.
        let variables = BTreeMap::from_iter(entries(&from_files).chain(entries(&own))).into_iter();
        let variables = variables.filter_map(|(name, value)| Some((name.clone(), text_of(value)?)));
        let mut variables = BTreeMap::from_iter(variables);
        for name in SDK_VARIABLES
            .into_iter()
            .filter(|it| variables.remove(*it).is_some())
        {
            let what = format!("{name}: the simulator sets it, to read the assertions");
            self.remarks.leave_out(self.name, what);
        }
        self.add_unless_empty("env", variables);

        let texts = (self.keys.iter()).filter(|(key, _)| !["hostname", "aliases"].contains(key));
        for placeholder in texts.filter_map(|(_, value)| find_placeholder(&value.to_string())) {
            self.remarks.note(
                self.name,
                format!(
                    "a cluster file fills in `{placeholder}`, so write that text in another way"
                ),
            );
        }
        self.take("scale");
        let deploy = self.take("deploy");
        let of_deploy = entries(&deploy).filter(|(key, _)| *key != "replicas");
        for key in self
            .rest
            .keys()
            .cloned()
            .chain(of_deploy.map(|(key, _)| format!("deploy.{key}")))
        {
            let reason = REASONS.iter().find(|(known, _)| *known == key);
            let reason = reason.map_or(String::new(), |(_, why)| format!(": {why}"));
            self.remarks
                .leave_out(self.name, format!("`{key}`{reason}"));
        }
        Ok(self.keys)
    }

    fn names(&mut self, count: u64) {
        let own = host_name_of(self.name, self.project);
        let mut aliases = BTreeSet::from([self.name.to_owned()]);
        if let Some(wanted) = text_of(&self.take("hostname")) {
            if wanted != own {
                let what = format!("the `hostname` {wanted}: it is not this machine's alone");
                self.remarks.leave_out(self.name, what);
            }
            aliases.insert(wanted);
        }
        let container_name = text_of(&self.take("container_name"));
        aliases.extend(container_name.or_else(|| self.container_name(count)));
        aliases.extend(text_of(&self.take("domainname")).map(|domain| format!("{own}.{domain}")));
        let networks = self.take("networks");
        for (_, network) in entries(&networks) {
            aliases.extend(elements(&network["aliases"]).iter().filter_map(text_of));
            for (key, _) in entries(network)
                .filter(|(key, _)| !["aliases", "ipv4_address"].contains(&key.as_str()))
            {
                self.remarks
                    .leave_out(self.name, format!("`networks.*.{key}`"));
            }
        }
        if entries(&networks).count() > 1 {
            self.remarks.leave_out(
                self.name,
                "the borders between networks: all machines share one",
            );
        }
        self.take("links");
        let links = self
            .project
            .services
            .values()
            .filter_map(|it| it.get("links"));
        let links = links
            .flat_map(elements)
            .filter_map(|link| link.as_str()?.split_once(':'));
        aliases.extend(
            links
                .filter(|(service, _)| *service == self.name)
                .map(|(_, alias)| alias.to_owned()),
        );
        let host_name = if count > 1 {
            format!("{own}-{{id}}")
        } else {
            own
        };
        aliases.remove(&host_name);
        let others = self.project.services.keys().filter(|it| *it != self.name);
        let taken = others.map(|other| host_name_of(other, self.project));
        for name in taken.chain(["localhost".to_owned()]) {
            for alias in aliases.extract_if(.., |it| it.eq_ignore_ascii_case(&name)) {
                let what = format!("the alias {alias}: it means another machine");
                self.remarks.leave_out(self.name, what);
            }
        }
        self.keys.push(("hostname", host_name.into()));
        self.add_unless_empty("aliases", Vec::from_iter(aliases));
    }

    /// The name that Compose gives a container without a `container_name`.
    fn container_name(&mut self, count: u64) -> Option<String> {
        let prefix = format!("{}-{}-", self.project.name, self.name);
        if prefix.len() + count.to_string().len() > NAME_BYTES_MAX {
            let what = format!("the names {prefix}N: they are too long for a host");
            self.remarks.leave_out(self.name, what);
            return None;
        }
        Some(prefix + if count > 1 { "{replica}" } else { "1" })
    }

    /// The array for a `command` or an `entrypoint` that is one string.
    fn split(&mut self, key: &str, line: &str) -> Result<Vec<toml::Value>, String> {
        let variables = self.project.variables.iter();
        let filled = variables.fold(line.to_owned(), |line, (name, definition)| {
            line.replace(&reference(name), &definition.value)
        });
        let split = words::split(&filled);
        let split = split.ok_or_else(|| {
            format!("a quote of `{key}` is not closed, or it has a stray parenthesis")
        })?;
        if filled != line && !split.words.is_empty() {
            // A variable may stand for several words, or have quotes, so each run splits the line.
            if split_words(&filled).is_none_or(|words| words != split.words) {
                return Err(format!(
                    "Compose splits its `{key}` in another way than a shell; write it as a list"
                ));
            }
            return Ok(vec![BTreeMap::from([("split", line)]).into()]);
        }
        if let Some(operator) = split.ends_at {
            let what = format!("`{key}` from its `{operator}` on: Compose ignores that too");
            self.remarks.leave_out(self.name, what);
        }
        Ok(split.words.into_iter().map(toml::Value::from).collect())
    }

    fn program(&mut self) -> Result<(), String> {
        let is_built = !self.take("build").is_null();
        let built = is_built.then(|| format!("{}-{}", self.project.name, self.name));
        let image = text_of(&self.take("image"))
            .or(built)
            .ok_or("it has no `image` and no `build`")?;
        // Compose refuses such a name too. In a cluster file it would be a request for a download.
        if image.starts_with(REGISTRY) {
            return Err(format!("the name of its image can't begin with {REGISTRY}"));
        }
        if is_built {
            self.remarks.leave_out(
                self.name,
                "`build`: build the image first, as with `docker compose build`",
            );
        }
        self.keys.push(("image", image.into()));
        for key in ["entrypoint", "command"] {
            let words = match self.take(key) {
                Value::Null => continue,
                Value::String(line) => self.split(key, &line)?,
                list => Vec::from_iter(elements(&list).iter().filter_map(text_of).map(Into::into)),
            };
            if key == "entrypoint" || !words.is_empty() {
                self.keys.push((key, words.into()));
            } else {
                self.remarks
                    .leave_out(self.name, "an empty `command`: the image's command runs");
            }
        }
        for (from, to) in [("user", "user"), ("working_dir", "workdir")] {
            let value = text_of(&self.take(from));
            self.keys.extend(value.map(|it| (to, it.into())));
        }
        Ok(())
    }

    /// The services for which the machine's first start waits.
    fn awaited(&mut self) -> BTreeSet<String> {
        let project = self.project;
        let mut after = BTreeSet::new();
        let mut starting = vec![self.name];
        let mut seen = BTreeSet::new();
        while let Some(name) = starting.pop() {
            for (other, how) in dependencies(&project.services[name]) {
                let Some(service) = project.services.get(other).filter(|it| count_of(it) > 0)
                else {
                    let what = format!("the wait for {other}, which does not run");
                    self.remarks.leave_out(name, what);
                    continue;
                };
                let is_mere_start = how["condition"]
                    .as_str()
                    .is_none_or(|it| it == "service_started");
                let is_setup = roles::guess(other, project).0 == TableRole::Setup;
                // `after` waits for the health or the end of a machine, which may need the very machine that
                // waits. Two machines start together if they wait for the same ones.
                if !is_mere_start || health_of(service).is_none() && !is_setup {
                    after.insert(other.clone());
                } else if seen.insert(other) {
                    starting.push(other);
                }
            }
        }
        after
    }

    /// A setup step is tried until it succeeds, whatever its policy.
    fn restart(&mut self, role: TableRole) {
        let policy = restart_of(&self.rest).filter(|policy| policy != "no");
        self.take("restart");
        if let Some(Value::Object(deploy)) = self.rest.get_mut("deploy")
            && let Some(settings) = deploy.remove("restart_policy")
        {
            let unread = entries(&settings)
                .filter(|(key, _)| !["condition", "max_attempts"].contains(&key.as_str()));
            for (key, _) in unread {
                self.remarks
                    .leave_out(self.name, format!("`deploy.restart_policy.{key}`"));
            }
        }
        match (policy, role) {
            (Some(policy), TableRole::Node | TableRole::Helper) => {
                self.keys.push(("restart", policy.into()));
            }
            (Some(_), TableRole::Client) => self
                .remarks
                .leave_out(self.name, "`restart`: a client must keep running"),
            (None, _) | (_, TableRole::Setup) => {}
        }
    }

    fn order(&mut self, role: TableRole) {
        self.take("depends_on");
        let after = Vec::from_iter(self.awaited());
        if role == TableRole::Setup || !after.is_empty() {
            self.keys.push(("after", after.into()));
        }
        if role == TableRole::Setup {
            self.keys.push(("in_order", false.into()));
        }
        if let Some(health) = health_of(&self.rest).filter(|_| role != TableRole::Setup) {
            self.keys.push(("health", health));
            if entries(&self.take("healthcheck")).count() > 1 {
                let what = "the times of `healthcheck`: it is tried each second until it succeeds";
                self.remarks.leave_out(self.name, what);
            }
        }
    }

    fn files(&mut self) {
        let (mut data, mut mounts) = (Vec::new(), BTreeMap::new());
        for (target, volume) in entries(&self.take("volumes")) {
            for key in volumes::unused_keys(volume) {
                self.remarks
                    .leave_out(self.name, format!("`{key}` of a volume"));
            }
            match volumes::use_of(target, volume) {
                VolumeUse::Data => data.push(target.clone()),
                VolumeUse::DataWithoutFiles => {
                    self.remarks.leave_out(
                        self.name,
                        format!("the host's files for {target}, which is taken for a disk"),
                    );
                    data.push(target.clone());
                }
                VolumeUse::Mount(source) => _ = mounts.insert(target.clone(), source),
                VolumeUse::LeftOut(why) => self
                    .remarks
                    .leave_out(self.name, format!("the volume at {target}: {why}")),
            }
        }
        for (section, default_dir) in [("configs", "/"), ("secrets", "/run/secrets")] {
            for entry in elements(&self.take(section)) {
                let name = text_of(entry)
                    .or(text_of(&entry["source"]))
                    .unwrap_or_default();
                let target =
                    Path::new(default_dir).join(text_of(&entry["target"]).unwrap_or(name.clone()));
                match self.project.files.get(&(section, name.clone())) {
                    Some(source) => {
                        _ = mounts.insert(target.to_string_lossy().into_owned(), source.clone());
                    }
                    None => self.remarks.leave_out(
                        self.name,
                        format!("{name} of `{section}`, which has no `file`"),
                    ),
                }
            }
        }
        for source in mounts.values().filter(|source| !source.exists()) {
            let source = volumes::relative(source, self.dir);
            self.remarks.note(
                self.name,
                format!("{source} is mounted, but does not exist yet"),
            );
        }
        self.add_unless_empty("data", data);
        let mounts = mounts
            .into_iter()
            .map(|(target, source)| (target, volumes::relative(&source, self.dir)));
        self.add_unless_empty("mounts", BTreeMap::from_iter(mounts));
    }
}

/// Lists each volume or bound path that one machine could change and another could see.
fn note_shared_volumes(project: &Project, remarks: &mut Remarks) {
    struct Use<'a> {
        service: &'a str,
        source: &'a Path,
        is_writable: bool,
    }
    let mut uses = Vec::new();
    for (name, service) in &project.services {
        for (target, volume) in service.get("volumes").into_iter().flat_map(entries) {
            let is_kept = !matches!(volumes::use_of(target, volume), VolumeUse::LeftOut(_));
            let source = volume["source"]
                .as_str()
                .filter(|it| is_kept && !it.is_empty());
            uses.extend(source.filter(|_| count_of(service) > 0).map(|source| Use {
                service: name,
                source: Path::new(source),
                is_writable: volume["read_only"] != true,
            }));
        }
    }
    for (outer, inner) in uses
        .iter()
        .flat_map(|outer| uses.iter().map(move |inner| (outer, inner)))
    {
        let are_two =
            outer.service != inner.service || count_of(&project.services[outer.service]) > 1;
        if are_two
            && inner.source.starts_with(outer.source)
            && (outer.is_writable || inner.is_writable)
        {
            let name = inner.source.file_name().unwrap_or_default().display();
            for service in [outer.service, inner.service] {
                remarks.leave_out(
                    service,
                    format!("the sharing of {name}: each machine has its own files"),
                );
            }
        }
    }
}

/// The simulator chooses the addresses, so the fixed ones are replaced wherever a table has them.
/// Returns the new address for each.
pub fn move_addresses(
    project: &Project,
    tables: &mut [Table],
    remarks: &mut Remarks,
) -> BTreeMap<String, String> {
    let (mut new, mut numbers) = (BTreeMap::new(), BTreeMap::<TableRole, u64>::new());
    for table in tables.iter() {
        let last = numbers.entry(table.role).or_default();
        let number = u8::try_from(*last).map_or(u8::MAX, |last| last.saturating_add(1));
        *last = last.saturating_add(table.count);
        let role = match table.role {
            TableRole::Node => GuestRole::Node(number),
            TableRole::Helper => GuestRole::Helper(number),
            TableRole::Setup => GuestRole::Setup(number),
            TableRole::Client => GuestRole::Client(number),
        };
        let networks = project.services[&table.service].get("networks");
        for old in networks
            .into_iter()
            .flat_map(entries)
            .filter_map(|(_, it)| text_of(&it["ipv4_address"]))
        {
            let what = "`ipv4_address`: commands and variables get the simulator's address, but files do not";
            remarks.leave_out(&table.service, what);
            new.insert(old, role.address().to_string());
        }
    }
    for (_, value) in tables.iter_mut().flat_map(|table| &mut table.keys) {
        replace_in(value, &new);
    }
    new
}

fn replace_in(value: &mut toml::Value, new: &BTreeMap<String, String>) {
    match value {
        toml::Value::String(text) => *text = replace_addresses(text, new),
        toml::Value::Array(all) => all.iter_mut().for_each(|it| replace_in(it, new)),
        toml::Value::Table(all) => all.iter_mut().for_each(|(_, it)| replace_in(it, new)),
        _ => {}
    }
}
