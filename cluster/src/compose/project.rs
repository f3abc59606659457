//! Reads compose files into one set of services, with variables, `extends` and profiles applied.
//!
//! Each key that may be a list or a mapping becomes a mapping, and each path becomes absolute. Then
//! one rule merges services: mappings are merged, lists other than commands are joined, and anything
//! else is replaced.
//!
//! A variable may be a secret, so what a program gets has only a reference to it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::{Map, Value, json};

use super::{ComposeOptions, Remarks, volumes};
use crate::file::interpolation::{Definition, Definitions, Form, Variables, read_text, reference};

const EXTENDS_MAX: usize = 16;
/// The keys of a file that are used, or mean nothing.
const KNOWN_KEYS: [&str; 7] = [
    "services", "name", "version", "volumes", "networks", "configs", "secrets",
];

/// The keys of a service that consist of names, paths and counts.
#[rustfmt::skip]
const VALUE_KEYS: [&str; 13] = [
    "configs", "container_name", "depends_on", "domainname", "env_file", "extends", "hostname", "image",
    "links", "profiles", "scale", "secrets", "volumes",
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
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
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
            (Some(Value::Object(old)), Value::Object(new)) => merge(old, new),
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

struct Reader<'a> {
    variables: Variables,
    /// The variables of each `env_file`, by their names in the cluster file.
    of_env_files: Definitions,
    /// The directory of the cluster file.
    cluster_dir: &'a Path,
    remarks: &'a mut Remarks,
}

impl Reader<'_> {
    fn document(&mut self, path: &Path) -> Result<Value, String> {
        let options = serde_saphyr::options! {
            strict_booleans: true,
            leading_zero_numbers_as_strings: true,
            reject_unsupported_tags: true,
            with_snippet: false,
        };
        self.remarks.sources.push(path.to_owned());
        let in_file = |why: String| format!("{}: {why}", path.display());
        let parsed = serde_saphyr::from_str_with_options(&read_text(path)?, options);
        let mut document: Value = parsed.map_err(|error| in_file(error.to_string()))?;
        let Some(mapping) = document.as_object_mut() else {
            return Err(in_file(
                "it is no compose file, which is a mapping with `services`".into(),
            ));
        };
        mapping.retain(|key, _| !key.starts_with("x-"));
        self.interpolate(&mut document, &[]).map_err(in_file)?;
        Ok(document)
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
            if name.contains("{$") {
                return Err(format!(
                    "`environment` has a variable in the name {name}; write that name out"
                ));
            }
            if value.is_null() {
                value = self.variables.get(&name).map(|_| reference(&name)).into();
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
        let raw = document["services"][name].as_object();
        let mut own = raw
            .ok_or_else(|| format!("the service {name} is missing, or no mapping"))?
            .clone();
        let extends = own.remove("extends").unwrap_or_default();
        let own = self
            .normalize(name, own, dir)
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

    fn normalize(&mut self, name: &str, service: Mapping, dir: &Path) -> Result<Mapping, String> {
        let mut normal = Mapping::new();
        for (key, value) in service
            .into_iter()
            .filter(|(key, it)| !key.starts_with("x-") && !it.is_null())
        {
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
                "env_file" => self.env_files(name, &value, dir)?,
                "depends_on" | "networks" => as_mapping(value, |it| Ok((text(it)?, json!({}))))?,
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

    fn env_files(&mut self, service: &str, files: &Value, dir: &Path) -> Result<Mapping, String> {
        let mut all = Mapping::new();
        for file in elements(files) {
            let name = text_of(file)
                .or(text_of(&file["path"]))
                .ok_or("`env_file` needs a path")?;
            if !dir.join(&name).exists() {
                self.remarks.leave_out(
                    service,
                    format!("the variables of {name}, which does not exist"),
                );
                continue;
            }
            let read = self.variables.read_file(&read_text(&dir.join(&name))?);
            let path = volumes::relative(&dir.join(&name), self.cluster_dir);
            for (variable, definition) in read.map_err(|why| format!("{name}: {why}"))? {
                let declared = format!("{path}:{variable}");
                all.insert(variable, reference(&declared).into());
                self.of_env_files.insert(declared, definition);
            }
        }
        Ok(all)
    }
}

impl Project {
    pub fn read(options: &ComposeOptions, remarks: &mut Remarks) -> Result<Project, String> {
        let dir = options.files[0].parent().expect("the path is absolute");
        let mut variables = Variables::new(options.env.clone());
        if dir.join(".env").is_file() {
            let read = variables.read_file(&read_text(&dir.join(".env"))?);
            variables.defaults = read.map_err(|why| format!(".env: {why}"))?;
        }
        let mut reader = Reader {
            variables,
            of_env_files: Definitions::new(),
            cluster_dir: options.dir,
            remarks,
        };
        let mut project = Project {
            name: dir
                .file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned(),
            services: BTreeMap::new(),
            files: BTreeMap::new(),
            variables: Definitions::new(),
            env_file: volumes::relative(&dir.join(".env"), options.dir),
        };
        for path in options.files {
            let document = reader.document(path)?;
            for (key, _) in
                entries(&document).filter(|(key, _)| !KNOWN_KEYS.contains(&key.as_str()))
            {
                reader
                    .remarks
                    .leave_out("", format!("the file's key `{key}`"));
            }
            for section in ["volumes", "networks"] {
                for (name, settings) in entries(&document[section]) {
                    for (key, _) in entries(settings) {
                        reader
                            .remarks
                            .leave_out(name, format!("`{section}.*.{key}`"));
                    }
                }
            }
            for (name, _) in entries(&document["services"]) {
                let service = reader.service(name, &document, dir, 0)?;
                merge(project.services.entry(name.clone()).or_default(), service);
            }
            for section in ["configs", "secrets"] {
                for (name, definition) in entries(&document[section]) {
                    let file = text_of(&definition["file"]).map(|file| dir.join(file));
                    project
                        .files
                        .extend(file.map(|file| ((section, name.clone()), file)));
                }
            }
            project.name = text_of(&document["name"]).unwrap_or(project.name);
        }
        project.variables = reader.of_env_files;
        project.finish(options, reader.variables, remarks);
        Ok(project)
    }

    /// Applies the variables that concern the whole project.
    fn finish(
        &mut self,
        options: &ComposeOptions,
        mut variables: Variables,
        remarks: &mut Remarks,
    ) {
        let name = variables
            .get("COMPOSE_PROJECT_NAME")
            .filter(|it| !it.is_empty());
        self.name = as_project_name(name.as_ref().unwrap_or(&self.name));
        let active = match options.profiles {
            [] => (variables.get("COMPOSE_PROFILES").iter())
                .flat_map(|all| all.split(',').map(|it| it.trim().to_owned()))
                .collect(),
            given => given.to_vec(),
        };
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
