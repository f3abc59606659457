//! Reads a table of programs, such as `[[node]]`, and makes the command of each of its machines.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::{Component, Path, PathBuf};

use afterimage_sim::plan::seed_file::line_of;
use serde::Deserialize;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{self, Deserializer, MapAccess, SeqAccess, Visitor};
use toml::Spanned;

use super::placeholders::{self, Placeholders};
use super::{ImageUse, MachineCommand, Mistake, VariableValues, mistake, split_words};
use crate::model::{GuestRole, RestartPolicy};

pub const DEFAULT_DATA_DIR: &str = "/data";
/// The limit for a host name.
pub const NAME_BYTES_MAX: usize = 64;

#[derive(Deserialize, Clone)]
#[serde(
    remote = "Self",
    deny_unknown_fields,
    expecting = "a table with a `command`"
)]
pub struct RawProgram {
    pub count: Option<Spanned<usize>>,
    pub command: Option<Spanned<RawCommand>>,
    first_command: Option<Spanned<RawCommand>>,
    pub restart: Option<Spanned<RestartPolicy>>,
    in_order: Option<Spanned<bool>>,
    #[serde(default)]
    pub env: BTreeMap<String, Spanned<Word>>,
    data: Option<Spanned<DataDirs>>,
    serves: Option<Spanned<Serves>>,
    pub upgrade: Option<Spanned<RawUpgrade>>,
    pub spare: Option<Spanned<bool>>,
    takes_faults: Option<Spanned<bool>>,
    pub hostname: Option<Spanned<String>>,
    pub aliases: Option<Spanned<Vec<String>>>,
    pub after: Option<Spanned<Vec<String>>>,
    pub health: Option<Spanned<RawCommand>>,
    pub image: Option<Spanned<String>>,
    pub entrypoint: Option<Spanned<Vec<Element>>>,
    user: Option<Spanned<Word>>,
    workdir: Option<Spanned<String>>,
    #[serde(default)]
    mounts: BTreeMap<String, Spanned<String>>,
}

impl<'de> Deserialize<'de> for RawProgram {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let program = RawProgram::deserialize(deserializer)?;
        if program.command.is_none() && program.image.is_none() {
            return Err(de::Error::missing_field("command"));
        }
        Ok(program)
    }
}

/// A table, or an array of tables. An untagged enum would lose the lines of its keys.
pub struct OneOrMore(pub Vec<RawProgram>);

impl<'de> Deserialize<'de> for OneOrMore {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(OneOrMore(Vec::new()))
    }
}

impl<'de> Visitor<'de> for OneOrMore {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a table with a `command`")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self, A::Error> {
        let only = Deserialize::deserialize(MapAccessDeserializer::new(map))?;
        Ok(OneOrMore(vec![only]))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, tables: A) -> Result<Self, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(tables)).map(OneOrMore)
    }
}

#[derive(Deserialize, Clone)]
#[serde(untagged, expecting = "`data` must be a path or an array of paths")]
enum DataDirs {
    One(String),
    Several(Vec<String>),
}

#[derive(Deserialize, Clone)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "`upgrade` must be a string, an array of strings, or a table with an `image`"
)]
pub enum RawUpgrade {
    Command(RawCommand),
    Image {
        image: String,
        command: Option<RawCommand>,
    },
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
pub enum RawCommand {
    Shell(String),
    Words(Vec<Element>),
}

/// An element of a command's array.
#[derive(Deserialize, Clone)]
#[serde(untagged, deny_unknown_fields, expecting = "this value needs quotes")]
pub enum Element {
    Word(Word),
    /// A line that is split into words once its variables are filled in.
    Line {
        split: String,
    },
}

/// A fraction is refused, because `3.10` would become `3.1`.
#[derive(Deserialize, Clone)]
#[serde(untagged, expecting = "this value needs quotes")]
pub enum Word {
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

fn is_data_dir(path: &str) -> bool {
    let mut parts = Path::new(path).components();
    parts.next() == Some(Component::RootDir)
        && parts.all(|part| matches!(part, Component::Normal(_)))
        && !["/", "/tmp"].map(Path::new).contains(&Path::new(path))
        && !path.contains('\0')
}

fn span_of<T>(key: &Option<Spanned<T>>) -> Option<Range<usize>> {
    key.as_ref().map(Spanned::span)
}

impl RawProgram {
    pub fn span(&self) -> Range<usize> {
        span_of(&self.command)
            .or(span_of(&self.image))
            .unwrap_or_default()
    }

    pub fn takes_clients(&self) -> bool {
        self.serves.as_ref().map(Spanned::get_ref) != Some(&Serves::Never)
    }

    pub fn is_exempt(&self) -> bool {
        (self.serves.as_ref()).is_some_and(|serves| *serves.get_ref() != Serves::Always)
    }

    pub fn is_spare(&self) -> bool {
        self.spare.as_ref().is_some_and(|spare| *spare.get_ref())
    }

    /// Whether a setup step waits for the earlier ones.
    pub fn is_in_order(&self) -> bool {
        self.in_order.as_ref().is_none_or(|it| *it.get_ref())
    }

    pub fn takes_faults(&self) -> bool {
        self.takes_faults.as_ref().is_some_and(|it| *it.get_ref())
    }

    /// The parts of the file in which placeholders are filled in.
    pub fn spans(&self) -> impl Iterator<Item = Range<usize>> {
        let commands = [
            span_of(&self.command),
            span_of(&self.first_command),
            span_of(&self.upgrade),
            span_of(&self.health),
        ];
        let values = self.env.values().map(Spanned::span);
        let mounts = self.mounts.values().map(Spanned::span);
        let others = [span_of(&self.data), span_of(&self.entrypoint)];
        (commands.into_iter().flatten().chain(values))
            .chain(mounts)
            .chain(others.into_iter().flatten())
    }

    /// The same machine with another command, which no entrypoint precedes.
    pub fn running(&self, command: &Spanned<RawCommand>) -> RawProgram {
        RawProgram {
            command: Some(command.clone()),
            entrypoint: Some(Spanned::new(command.span(), Vec::new())),
            ..self.clone()
        }
    }

    pub fn at_first_start(&self) -> Option<RawProgram> {
        Some(RawProgram {
            command: Some(self.first_command.clone()?),
            ..self.clone()
        })
    }

    pub fn upgraded(&self) -> Option<RawProgram> {
        let upgrade = self.upgrade.as_ref()?;
        let (image, command) = match upgrade.get_ref().clone() {
            RawUpgrade::Command(command) => (None, Some(command)),
            RawUpgrade::Image { image, command } => (Some(image), command),
        };
        Some(RawProgram {
            image: (image.map(|it| Spanned::new(upgrade.span(), it))).or(self.image.clone()),
            command: (command.map(|it| Spanned::new(upgrade.span(), it))).or(self.command.clone()),
            ..self.clone()
        })
    }
}

/// What all commands of a file share.
#[derive(Clone, Copy)]
pub struct FileContext<'a> {
    pub text: &'a str,
    /// The value of `{nodes}`.
    pub nodes: &'a str,
    pub variables: &'a VariableValues,
}

/// One machine of a table.
#[derive(Clone, Copy)]
pub struct Placed<'a> {
    pub program: &'a RawProgram,
    pub role: GuestRole,
    /// Its `{id}`.
    pub id: u8,
}

impl Placed<'_> {
    /// Refuses the keys that its kind of table lacks.
    pub fn check_keys(&self) -> Result<(), Mistake> {
        let (program, role) = (self.program, self.role);
        let (is_node, has_image) = (role.is_node(), program.image.is_some());
        let is_service = is_node || role.is_helper();
        let first_mount = program.mounts.values().next().map(Spanned::span);
        let is_upgraded_to_image = (program.upgraded()).is_some_and(|it| it.image.is_some());
        #[rustfmt::skip]
        let rules = [
            (span_of(&program.count), is_service || role.is_client(), "only nodes and clients have a `count`, and so do helpers"),
            (span_of(&program.serves), is_node, "only nodes have `serves`"),
            (span_of(&program.upgrade), is_node, "only nodes have `upgrade`"),
            (span_of(&program.upgrade), has_image || !is_upgraded_to_image, "only a node with an `image` can be upgraded to another"),
            (span_of(&program.first_command), is_node, "only nodes have `first_command`"),
            (span_of(&program.restart), is_service, "only nodes and helpers have `restart`"),
            (span_of(&program.in_order), role.is_setup(), "only setup steps have `in_order`"),
            (span_of(&program.spare), is_node, "only nodes have `spare`"),
            (span_of(&program.data), is_service || has_image, "only nodes have `data`, and so do helpers and programs with an `image`"),
            (span_of(&program.takes_faults), role.is_helper() || role.is_client() && !program.takes_faults(), "only helpers have `takes_faults`, and a client may set it to false"),
            (span_of(&program.health), is_service || role.is_client(), "only nodes, helpers and clients have `health`"),
            (span_of(&program.after), role != GuestRole::Final, "[final] has no `after`"),
            (span_of(&program.entrypoint), has_image, "`entrypoint` needs an `image`"),
            (span_of(&program.user), has_image, "`user` needs an `image`"),
            (span_of(&program.workdir), has_image, "`workdir` needs an `image`"),
            (first_mount, has_image, "`mounts` needs an `image`"),
        ];
        for (span, is_allowed, why) in rules {
            if let Some(span) = span.filter(|_| !is_allowed) {
                return Err(Mistake(span, why.to_owned()));
            }
        }
        Ok(())
    }

    /// Fills in a name, in which only `{id}` has a use.
    pub fn fill_name<T>(&self, name: &str, key: &Spanned<T>) -> Result<String, Mistake> {
        let name = name.replace("{id}", &self.id.to_string());
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.chars().all(is_allowed) {
            let allowed = "letters, digits, `.`, `_` and `-`, and may have `{id}`";
            return mistake(
                key,
                format!("a host name has 1 to {NAME_BYTES_MAX} {allowed}"),
            );
        }
        Ok(name)
    }

    pub fn host_name(&self) -> Result<String, Mistake> {
        match &self.program.hostname {
            Some(name) => self.fill_name(name.get_ref(), name),
            None => Ok(self.role.to_string()),
        }
    }

    fn data_dirs(&self, values: Placeholders) -> Result<Vec<String>, Mistake> {
        let Some(data) = &self.program.data else {
            return Ok(Vec::new());
        };
        let dirs = match data.get_ref() {
            DataDirs::One(dir) => std::slice::from_ref(dir),
            DataDirs::Several(dirs) if self.program.image.is_some() => dirs,
            DataDirs::Several(_) => {
                return mistake(data, "several `data` directories need an `image`");
            }
        };
        if !dirs.iter().all(|dir| is_data_dir(dir)) {
            return mistake(
                data,
                "`data` must be an absolute path without `..`, other than / and /tmp",
            );
        }
        Ok(dirs.iter().map(|dir| values.fill(dir)).collect())
    }

    fn words(
        &self,
        elements: &[Element],
        fill: impl Fn(&str) -> String,
    ) -> Result<Vec<String>, Mistake> {
        let mut words = Vec::new();
        for element in elements {
            match element {
                Element::Word(word) => words.push(fill(&word.text())),
                Element::Line { split } => {
                    words.extend(split_words(&fill(split)).ok_or_else(|| {
                        let why = "a quote of `split`, or of a variable in it, is not closed";
                        Mistake(self.program.span(), why.to_owned())
                    })?);
                }
            }
        }
        Ok(words)
    }

    pub fn command(&self, context: FileContext) -> Result<MachineCommand, Mistake> {
        let (program, name) = (self.program, self.host_name()?);
        let mut values = Placeholders {
            role: self.role,
            name: &name,
            id: self.id,
            data: placeholders::DATA,
            nodes: context.nodes,
            spares_variables: program.image.is_some(),
        };
        let data_dirs = self.data_dirs(values)?;
        let data_dir = data_dirs.first().map_or(DEFAULT_DATA_DIR, String::as_str);
        if program.image.is_none() || !data_dirs.is_empty() {
            values.data = data_dir;
        }
        // The variables come last, so that braces in a value stay as they are.
        let fill = |text: &str| context.variables.fill(&values.fill(text));
        let entrypoint =
            (program.entrypoint.as_ref()).map(|words| self.words(words.get_ref(), fill));
        let mut entrypoint = entrypoint.transpose()?;
        let args = match program.command.as_ref().map(Spanned::get_ref) {
            None => Vec::new(),
            Some(RawCommand::Shell(line)) if line.trim().is_empty() => Vec::new(),
            Some(RawCommand::Shell(line)) => {
                entrypoint.get_or_insert_default();
                vec!["/bin/sh".to_owned(), "-c".to_owned(), fill(line)]
            }
            Some(RawCommand::Words(words)) => self.words(words, fill)?,
        };
        let is_empty = args.is_empty() && program.command.is_some();
        if is_empty
            || args
                .iter()
                .chain(entrypoint.iter().flatten())
                .any(|it| it.contains('\0'))
        {
            let why = "`command` is empty, or has a zero byte";
            return Err(Mistake(program.span(), why.to_owned()));
        }
        let mut env = BTreeMap::new();
        for (name, value) in &program.env {
            let filled = fill(&value.get_ref().text());
            if name.is_empty() || name.contains(['=', '\0']) || filled.contains('\0') {
                return mistake(
                    value,
                    "a variable needs a name without `=`, and can have no zero byte",
                );
            }
            env.insert(name.clone(), filled);
        }
        if let Some((_, source)) = program.mounts.iter().find(|(to, _)| !to.starts_with('/')) {
            return mistake(
                source,
                "a key of `mounts` is an absolute path in the machine",
            );
        }
        let mounts = program.mounts.iter();
        let mounts = mounts.map(|(to, from)| (values.fill(to), values.fill(from.get_ref())));
        // As in Docker, an empty value leaves the image's.
        let is_given = |value: &String| !value.is_empty();
        let image = program.image.as_ref().map(|name| ImageUse {
            name: values.fill(name.get_ref()),
            user: program
                .user
                .as_ref()
                .map(|it| context.variables.fill(&it.get_ref().text()))
                .filter(is_given),
            workdir: program
                .workdir
                .as_ref()
                .map(|it| fill(it.get_ref()))
                .filter(is_given),
            mounts: mounts.collect(),
            data_dirs: data_dirs.iter().map(PathBuf::from).collect(),
        });
        Ok(MachineCommand {
            role: self.role,
            line: line_of(context.text, program.span().start),
            image,
            entrypoint,
            args,
            env,
            data_dir: data_dir.into(),
            is_adapter: false,
            declines_faults: program.takes_faults.is_some() && !program.takes_faults(),
        })
    }
}
