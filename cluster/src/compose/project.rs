//! Reads compose files into one set of services, with variables, `include`, `extends` and profiles applied.
//!
//! Each key that may be a list or a mapping becomes a mapping, and each path becomes absolute. Then
//! one rule merges services: mappings are merged, lists other than commands are joined, and anything
//! else is replaced.
//!
//! A variable may be a secret, so what a program gets has only a reference to it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use path_clean::clean;
use serde_json::{Map, Value, json};

use super::env_files::{self, EnvFileReader};
use super::{ComposeOptions, Remarks, sources, volumes};
use crate::file::interpolation::{
    Definition, Definitions, Form, LocalVariable, Variables, read_text, reference,
};

const EXTENDS_MAX: usize = 16;
/// It also ends a cycle.
const INCLUDES_MAX: usize = 64;
const PROJECT_NAME: &str = "COMPOSE_PROJECT_NAME";
/// The keys of a file that are used, or mean nothing.
const KNOWN_KEYS: [&str; 8] = [
    "services", "include", "name", "version", "volumes", "networks", "configs", "secrets",
];

/// The keys of a service that consist of names, paths and counts.
#[rustfmt::skip]
const VALUE_KEYS: [&str; 14] = [
    "configs", "container_name", "depends_on", "domainname", "env_file", "extends", "hostname", "image",
    "links", "profiles", "restart", "scale", "secrets", "volumes",
];

const COMMAND_KEYS: [&str; 3] = ["command", "entrypoint", "test"];

pub type Mapping = Map<String, Value>;

pub struct Project {
    pub name: String,
    pub services: BTreeMap<String, Mapping>,
    /// The file of each config and secret, by its section and its name.
    pub files: BTreeMap<(&'static str, String), PathBuf>,
    /// What the services may refer to, by its name in the cluster file's `variables`.
    pub variables: Definitions,
    /// The project's `.env`, as the cluster file names it.
    pub env_file: String,
}

/// `path` has the keys that lead to a value of a compose file. Only names, paths and counts need the
/// values of their variables. Any other key is for a program, or is left out.
fn form_at(path: &[&str]) -> Form {
    match path {
        ["name"]
        | ["include", ..]
        | [
            "services",
            _,
            "healthcheck",
            "disable" | "interval" | "retries" | "start_period",
        ]
        | ["services", _, "deploy", "restart_policy", _]
        | ["configs" | "secrets", _, "file"]
        | ["services", _, "networks"]
        | ["services", _, "networks", _, "aliases" | "ipv4_address"]
        | ["services", _, "deploy", "replicas"] => Form::Value,
        ["services", _, key, ..] if VALUE_KEYS.contains(key) => Form::Value,
        _ => Form::Reference,
    }
}

/// A scalar as text. Anything else has none.
pub fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) if number.is_f64() => number.as_f64().map(as_go_prints),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        _ => None,
    }
}

/// A program under Compose gets `1` for `1.0`, and `1e+06` for `1000000.0`.
fn as_go_prints(number: f64) -> String {
    let scientific = format!("{number:e}");
    let (digits, exponent) = scientific.split_once('e').expect("the number is finite");
    match exponent.parse::<i32>().expect("Rust has printed it") {
        -4..6 => number.to_string(),
        exponent => format!("{digits}e{exponent:+03}"),
    }
}

/// A flag is text if it comes from a variable.
pub fn flag_of(value: &Value) -> Option<bool> {
    match &*text_of(value)?.to_lowercase() {
        "true" | "y" | "yes" | "on" => Some(true),
        "false" | "n" | "no" | "off" => Some(false),
        _ => None,
    }
}

/// The elements of a list, or a single value.
pub fn elements(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(all) => all,
        single => std::slice::from_ref(single),
    }
}

pub fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn merge(base: &mut Mapping, over: Mapping) {
    for (key, value) in over {
        match (base.get_mut(&key), value) {
            (Some(Value::Object(old)), Value::Object(new)) if key == "environment" => {
                old.extend(new);
            }
            (Some(Value::Object(old)), Value::Object(new)) if key == "volumes" => old.extend(new),
            (Some(Value::Object(old)), Value::Object(new)) => merge(old, new),
            (Some(Value::Array(old)), Value::Array(new)) if key == "env_file" => old.extend(new),
            (Some(_), Value::Null) if !COMMAND_KEYS.contains(&&*key) => {}
            (Some(Value::Array(old)), Value::Array(new)) if !COMMAND_KEYS.contains(&&*key) => {
                old.retain(|it| !new.contains(it));
                old.extend(new);
            }
            (_, value) => _ = base.insert(key, value),
        }
    }
}

/// As Compose spells it in the names of the images that it builds.
fn as_project_name(text: &str) -> String {
    let mut name = text.to_lowercase();
    name.retain(|c| c.is_ascii_alphanumeric() || "_-".contains(c));
    name.trim_start_matches(['_', '-']).to_owned()
}

/// A list becomes a mapping, with `entry` for each of its elements.
fn as_mapping(
    value: Value,
    entry: impl Fn(&Value) -> Result<(String, Value), String>,
) -> Result<Mapping, String> {
    match value {
        Value::Object(mapping) => Ok(mapping),
        other => elements(&other).iter().map(entry).collect(),
    }
}

fn parse(path: &Path) -> Result<Value, String> {
    let text = read_text(path)?;
    let parse_with = |has_octals| {
        // Other limits bound what the aliases expand to.
        let options = serde_saphyr::options! {
            strict_booleans: true,
            legacy_octal_numbers: has_octals,
            allow_numeric_underscores: true,
            reject_unsupported_tags: true,
            with_snippet: false,
            budget: serde_saphyr::budget! { enforce_alias_anchor_ratio: false },
        };
        let parsed = serde_saphyr::from_str_with_options::<Value>(&text, options);
        parsed.map_err(|error| format!("{}: {error}", path.display()))
    };
    let mut document = parse_with(true)?;
    take_numbers(&mut document, &parse_with(false)?);
    match document {
        Value::Null => Ok(json!({})),
        Value::Object(mut mapping) => {
            mapping.retain(|key, _| !key.starts_with("x-"));
            Ok(mapping.into())
        }
        _ => Err(format!(
            "{}: it is no compose file, which is a mapping with `services`",
            path.display()
        )),
    }
}

/// Compose reads `010` as 8 and `09` as 9. Our parser takes `09` for a number only if it knows no octals.
fn take_numbers(value: &mut Value, decimal: &Value) {
    match value {
        Value::String(_) if decimal.is_number() => *value = decimal.clone(),
        Value::Object(all) => {
            for (key, inner) in all {
                take_numbers(inner, &decimal[key]);
            }
        }
        _ => {}
    }
}

/// What some files define together.
#[derive(Default)]
struct Model {
    services: BTreeMap<String, Mapping>,
    files: BTreeMap<(&'static str, String), PathBuf>,
}

impl Model {
    fn merge(&mut self, over: Model) {
        for (name, service) in over.services {
            merge(self.services.entry(name).or_default(), service);
        }
        self.files.extend(over.files);
    }
}

struct Reader<'a> {
    variables: Variables,
    /// The variables of other files than the project's `.env`, by their names in the cluster file.
    of_env_files: Definitions,
    /// Each name that `variables.local` has ever had.
    local_names: BTreeSet<String>,
    includes: usize,
    /// The directory of the cluster file.
    cluster_dir: &'a Path,
    remarks: &'a mut Remarks,
}

impl Reader<'_> {
    fn document(&mut self, path: &Path) -> Result<Value, String> {
        self.remarks.sources.push(path.to_owned());
        let mut document = parse(path)?;
        (self.interpolate(&mut document, &[]))
            .map_err(|why| format!("{}: {why}", path.display()))?;
        Ok(document)
    }

    /// The files may use the name as a variable, so this comes first.
    fn project_name(&mut self, options: &ComposeOptions) -> Result<String, String> {
        let mut name = self.variables.get(PROJECT_NAME).unwrap_or_default();
        if name.is_empty() {
            self.variables.own.remove(PROJECT_NAME);
            self.variables.defaults.remove(PROJECT_NAME);
        }
        for path in options.files.iter().rev() {
            if name.is_empty()
                && let Some(text) = text_of(&parse(path)?["name"])
            {
                name = self.variables.interpolate(&text, Form::Value)?;
            }
        }
        if name.is_empty() {
            let dir = options.project_dir();
            name = dir
                .file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned();
        }
        let name = as_project_name(&name);
        self.add_local(PROJECT_NAME, name.clone(), name.clone());
        Ok(name)
    }

    /// The variables of an including project go first.
    fn add_local(&mut self, name: &str, value: String, written: String) {
        self.local_names.insert(name.to_owned());
        let entry = self.variables.local.entry(name.to_owned());
        entry.or_insert(LocalVariable { value, written });
    }

    /// Later files override earlier ones, and the relative paths of all begin at `dir`.
    fn model(&mut self, paths: &[PathBuf], dir: &Path) -> Result<Model, String> {
        let mut model = Model::default();
        for path in paths {
            let document = self.document(path)?;
            self.list_unread_keys(&document);
            let mut whole = Model::default();
            for entry in elements(&document["include"]) {
                let mut included = self.include(entry, dir)?;
                included.merge(whole);
                whole = included;
            }
            let mut own = Model::default();
            for (name, _) in entries(&document["services"]) {
                own.services
                    .insert(name.clone(), self.service(name, &document, dir, 0)?);
            }
            for section in ["configs", "secrets"] {
                for (name, definition) in entries(&document[section]) {
                    let file = text_of(&definition["file"]).map(|file| dir.join(file));
                    own.files
                        .extend(file.map(|file| ((section, name.clone()), file)));
                }
            }
            whole.merge(own);
            model.merge(whole);
        }
        Ok(model)
    }

    fn list_unread_keys(&mut self, document: &Value) {
        for (key, _) in entries(document).filter(|(key, _)| !KNOWN_KEYS.contains(&key.as_str())) {
            self.remarks
                .leave_out("", format!("the file's key `{key}`"));
        }
        for section in ["volumes", "networks"] {
            for (name, settings) in entries(&document[section]) {
                for (key, _) in entries(settings) {
                    self.remarks.leave_out(name, format!("`{section}.*.{key}`"));
                }
            }
        }
    }

    /// An included project has its own directory, and its own file of variables.
    fn include(&mut self, entry: &Value, dir: &Path) -> Result<Model, String> {
        self.includes += 1;
        if self.includes > INCLUDES_MAX {
            return Err(format!(
                "`include` has a cycle, or more than {INCLUDES_MAX} files"
            ));
        }
        let paths_of = |value| {
            let names = elements(value).iter().filter_map(text_of);
            Vec::from_iter(names.map(|name| clean(dir.join(name))))
        };
        let paths = paths_of(entry.get("path").unwrap_or(entry));
        let beside = clean(paths.first().ok_or("`include` needs a path")?.join(".."));
        let own_dir = paths_of(&entry["project_directory"])
            .pop()
            .unwrap_or(beside);
        let env_file = match &paths_of(&entry["env_file"])[..] {
            [] => Some(own_dir.join(".env")).filter(|path| path.is_file()),
            [only] => Some(only.clone()).filter(|path| path != "/dev/null"),
            _ => {
                return Err(
                    "an `include` with several of `env_file` is not read; join them".to_owned(),
                );
            }
        };
        let outer = self.variables.local.clone();
        if let Some(path) = env_file {
            let shown = volumes::relative(&path, self.cluster_dir);
            self.variables.sought.clear();
            let read = self.variables.read_file(&read_text(&path)?);
            let read = read.map_err(|why| format!("{shown}: {why}"))?;
            // A run reads the file with only the variables of the whole project.
            if let Some(name) = self
                .variables
                .sought
                .keys()
                .find(|name| outer.contains_key(*name))
            {
                return Err(env_files::unavailable(&shown, name));
            }
            for (name, definition) in read {
                let declared = format!("{shown}:{name}");
                self.add_local(&name, definition.value.clone(), reference(&declared));
                self.of_env_files.insert(declared, definition);
            }
        }
        let model = self.model(&paths, &own_dir);
        self.variables.local = outer;
        model
    }

    fn interpolate(&mut self, value: &mut Value, path: &[&str]) -> Result<(), String> {
        match value {
            Value::String(text) => *text = self.variables.interpolate(text, form_at(path))?,
            Value::Array(all) => all
                .iter_mut()
                .try_for_each(|it| self.interpolate(it, path))?,
            Value::Object(all) => {
                for (key, inner) in all {
                    self.interpolate(inner, &[path, &[key.as_str()]].concat())?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// An entry of `environment` without a value passes on the user's variable of that name.
    fn environment(&mut self, entries: Mapping) -> Result<Mapping, String> {
        let mut all = Mapping::new();
        for (name, mut value) in entries {
            if name.is_empty() {
                return Err("`environment` has a variable without a name".to_owned());
            }
            if name.contains("{$") {
                return Err(format!(
                    "`environment` has a variable in the name {name}; write that name out"
                ));
            }
            if value.is_null() {
                value = (self
                    .variables
                    .get(&name)
                    .map(|_| self.variables.written(&name)))
                .into();
            }
            all.insert(name, value);
        }
        Ok(all)
    }

    /// The service of the document at `path`, whose relative paths begin at `dir`.
    fn service(
        &mut self,
        name: &str,
        document: &Value,
        dir: &Path,
        depth: usize,
    ) -> Result<Mapping, String> {
        let mut own = match document["services"].get(name) {
            Some(Value::Object(keys)) => keys.clone(),
            Some(Value::Null) => Mapping::new(),
            _ => return Err(format!("the service {name} is missing, or no mapping")),
        };
        let extends = own.remove("extends").unwrap_or_default();
        let own = self
            .normalize(own, dir)
            .map_err(|why| format!("the service {name}: {why}"))?;
        let Some(base_name) = text_of(&extends).or(text_of(&extends["service"])) else {
            return Ok(own);
        };
        if depth == EXTENDS_MAX {
            return Err(format!("the service {name} extends itself"));
        }
        let mut base = match text_of(&extends["file"]).map(|file| dir.join(file)) {
            Some(path) => {
                let document = self.document(&path)?;
                self.service(
                    &base_name,
                    &document,
                    path.parent().unwrap_or(dir),
                    depth + 1,
                )?
            }
            None => self.service(&base_name, document, dir, depth + 1)?,
        };
        merge(&mut base, own);
        Ok(base)
    }

    fn normalize(&mut self, service: Mapping, dir: &Path) -> Result<Mapping, String> {
        let mut normal = Mapping::new();
        for (key, value) in service.into_iter().filter(|(key, it)| {
            !key.starts_with("x-") && (!it.is_null() || COMMAND_KEYS.contains(&&**key))
        }) {
            let text = |it: &Value| {
                text_of(it).ok_or_else(|| format!("`{key}` has {it}, which is no string"))
            };
            let mapping = match key.as_str() {
                "environment" => {
                    let all = as_mapping(value, |it| {
                        let text = text(it)?;
                        let pair = text
                            .split_once('=')
                            .map(|(name, value)| (name.to_owned(), value.into()));
                        Ok(pair.unwrap_or((text, Value::Null)))
                    })?;
                    self.environment(all)?
                }
                "env_file" => {
                    normal.insert(key, env_files::normalize(&value, dir)?);
                    continue;
                }
                "depends_on" => as_mapping(value, |it| Ok((text(it)?, mere_start())))?,
                "networks" => as_mapping(value, |it| Ok((text(it)?, json!({}))))?,
                "volumes" => as_mapping(value, |it| volumes::normalize(it, dir))?,
                _ => {
                    normal.insert(key, value);
                    continue;
                }
            };
            normal.insert(key, mapping.into());
        }
        Ok(normal)
    }
}

fn mere_start() -> Value {
    json!({"condition": "service_started"})
}

/// For a service that is merged: an empty name is none, and a link is a dependency.
fn complete(service: &mut Mapping) {
    service.retain(|key, value| *value != "" || COMMAND_KEYS.contains(&&**key));
    let links = service.get("links").map_or(&[][..], elements).iter();
    let linked = links.filter_map(|link| Some(link.as_str()?.split(':').next()?.to_owned()));
    for name in Vec::from_iter(linked) {
        let awaited = &mut service.entry("depends_on").or_insert(json!({}))[name];
        if awaited.is_null() {
            *awaited = mere_start();
        }
    }
}

impl Project {
    pub fn read(options: &ComposeOptions, remarks: &mut Remarks) -> Result<Project, String> {
        let env_file = options.env_file()?;
        let mut reader = Reader {
            variables: sources::variables(&env_file, &options.env)?,
            of_env_files: Definitions::new(),
            local_names: BTreeSet::new(),
            includes: 0,
            cluster_dir: options.dir,
            remarks,
        };
        let name = reader.project_name(options)?;
        let Model { services, files } = reader.model(options.files, &options.project_dir())?;
        let Reader {
            mut variables,
            local_names,
            of_env_files,
            ..
        } = reader;
        variables.local.clear();
        let mut project = Project {
            name,
            services,
            files,
            variables: of_env_files,
            env_file: volumes::relative(&env_file, options.dir),
        };
        project.apply_profiles(options, &mut variables, remarks);
        let mut env_files = EnvFileReader {
            variables: &mut variables,
            local_names: &local_names,
            cluster_dir: options.dir,
            declared: &mut project.variables,
        };
        for (name, service) in &mut project.services {
            complete(service);
            let read = env_files
                .read(service)
                .map_err(|why| format!("the service {name}: {why}"))?;
            service.insert("env_file".to_owned(), read.into());
        }
        project.take_variables(variables, remarks);
        Ok(project)
    }

    fn take_variables(&mut self, variables: Variables, remarks: &mut Remarks) {
        for (names, what) in [
            (
                variables.copied,
                "in names, paths and counts, these variables are written with their values",
            ),
            (
                variables.unset,
                "these variables are not set, and so are empty",
            ),
        ] {
            if !names.is_empty() {
                remarks.note("", format!("{what}: {}", Vec::from_iter(names).join(", ")));
            }
        }
        self.variables.extend(variables.defaults);
        for (name, value) in variables.own {
            let needs = BTreeSet::new();
            self.variables.insert(name, Definition { value, needs });
        }
    }

    fn apply_profiles(
        &mut self,
        options: &ComposeOptions,
        variables: &mut Variables,
        remarks: &mut Remarks,
    ) {
        let active = match options.profiles {
            [] => (variables.get("COMPOSE_PROFILES").iter())
                .flat_map(|all| all.split(',').map(|it| it.trim().to_owned()))
                .collect(),
            given => given.to_vec(),
        };
        self.services.retain(|name, service| {
            let profiles = service.remove("profiles").unwrap_or_default();
            let profiles = Vec::from_iter(elements(&profiles).iter().filter_map(text_of));
            let is_chosen = |it: &String| it == "*" || profiles.contains(it);
            let is_active = profiles.is_empty() || active.iter().any(is_chosen);
            if !is_active {
                remarks.leave_out(
                    name,
                    format!("the services that need --profile {}", profiles[0]),
                );
            }
            is_active
        });
    }
}
