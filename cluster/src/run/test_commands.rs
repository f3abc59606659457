//! Finds the commands of Antithesis's test templates in the images.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

use afterimage_guest::Program;
use afterimage_host::NodeId;

use super::image_files::ImageFiles;
use crate::file::{ClusterFile, MachineCommand};
use crate::model::{Gap, GapKind, GuestRole, RunGaps, excerpt};

const TEST_DIR: &str = "/opt/antithesis/test/v1";
const IGNORED_PREFIX: &str = "helper_";
const NAME_CHARS_MAX: usize = 80;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommandKind {
    First,
    Parallel,
    Serial,
    Singleton,
    Anytime,
    Eventually,
    Finally,
}

const PREFIXES: [(&str, CommandKind); 7] = [
    ("first_", CommandKind::First),
    ("parallel_driver_", CommandKind::Parallel),
    ("serial_driver_", CommandKind::Serial),
    ("singleton_driver_", CommandKind::Singleton),
    ("anytime_", CommandKind::Anytime),
    ("eventually_", CommandKind::Eventually),
    ("finally_", CommandKind::Finally),
];

impl CommandKind {
    pub fn is_driver(self) -> bool {
        matches!(self, Self::Parallel | Self::Serial | Self::Singleton)
    }
}

#[derive(Debug, Clone)]
pub struct TestCommand {
    pub template: String,
    pub name: String,
    pub kind: CommandKind,
    pub machine: NodeId,
    /// Its index among the jobs of that machine.
    pub job: usize,
}

impl TestCommand {
    /// The name of its rule, and of the point that it reaches when it succeeds.
    pub fn rule_name(&self) -> String {
        format!("{self} exits with 0")
    }
}

impl fmt::Display for TestCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.template, self.name)
    }
}

/// Whether the machine stays up for a whole run, unless a fault stops it.
pub fn may_run_on(file: &ClusterFile, command: &MachineCommand) -> bool {
    let is_wanted =
        (file.templates.as_ref()).map_or(file.model.is_none(), |names| !names.is_empty());
    is_wanted
        && match command.role {
            GuestRole::Node(number) => !file.runbook.spares.contains(&NodeId(number.into())),
            GuestRole::Client(_) => !command.is_adapter,
            role => role.is_helper(),
        }
}

/// The entries of a directory that are not to be ignored. The path may have links.
fn names_in(files: &ImageFiles, dir: &Path) -> Result<Vec<String>, String> {
    let paths = files.list(&files.resolve(dir)?)?;
    let names = paths
        .iter()
        .filter_map(|path| Some(path.file_name()?.to_str()?.to_owned()));
    Ok(names
        .filter(|name| !name.starts_with(IGNORED_PREFIX))
        .collect())
}

/// The files in the templates of all machines.
#[derive(Default)]
pub struct TemplateFiles {
    commands: Vec<TestCommand>,
    /// The files that are no commands, each with its template.
    strays: Vec<(String, Gap)>,
}

impl TemplateFiles {
    /// Adds a job for each command. The commands get the variables and the directory of `program`.
    pub fn add(
        &mut self,
        files: &ImageFiles,
        machine: NodeId,
        program: &Program,
        jobs: &mut Vec<Program>,
    ) -> Result<(), String> {
        for template in names_in(files, Path::new(TEST_DIR))? {
            let dir = Path::new(TEST_DIR).join(&template);
            for name in names_in(files, &dir)? {
                let path = dir.join(&name);
                let kind = PREFIXES.iter().find(|(prefix, _)| name.starts_with(prefix));
                let gap = match kind {
                    _ if files.is_dir(&files.resolve(&path)?) => continue,
                    None if files.is_executable(&path) => GapKind::UnprefixedCommand,
                    None => GapKind::IgnoredFile,
                    Some(_) if !files.is_executable(&path) => GapKind::UnexecutableCommand,
                    Some(&(_, kind)) => {
                        self.commands.push(TestCommand {
                            template: excerpt(&template, NAME_CHARS_MAX),
                            name: excerpt(&name, NAME_CHARS_MAX),
                            kind,
                            machine,
                            job: jobs.len(),
                        });
                        jobs.push(Program {
                            args: vec![path.to_string_lossy().into_owned()],
                            executable: path,
                            ..program.clone()
                        });
                        continue;
                    }
                };
                self.strays
                    .push((excerpt(&template, NAME_CHARS_MAX), gap.of(path.display())));
            }
        }
        Ok(())
    }

    /// Keeps the templates that the file asks for, and that can be a workload.
    pub fn select(
        self,
        file: &ClusterFile,
        gaps: &mut RunGaps,
    ) -> Result<Vec<TestCommand>, String> {
        let TemplateFiles {
            mut commands,
            mut strays,
        } = self;
        let drives = |it: &&TestCommand| it.kind.is_driver() || it.kind == CommandKind::Anytime;
        let valid =
            BTreeSet::from_iter(commands.iter().filter(drives).map(|it| it.template.clone()));
        if let Some(wanted) = &file.templates {
            if let Some(name) = wanted.iter().find(|name| !valid.contains(*name)) {
                return Err(format!(
                    "`templates` names {name}, but no image has a driver or an `anytime_` command in {TEST_DIR}/{name}"
                ));
            }
            commands.retain(|it| wanted.contains(&it.template));
            strays.retain(|(template, _)| wanted.contains(template));
        }
        for (_, gap) in strays {
            gaps.open(gap);
        }
        for idle in commands.extract_if(.., |it| !valid.contains(&it.template)) {
            gaps.open(GapKind::TemplateWithoutDriver.of(idle.template));
        }
        Ok(commands)
    }
}
