//! Finds the programs that a cluster file names, and makes the machines that run them.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};

use afterimage_disk::rng::hash;
use afterimage_guest::{ASSERTIONS_PATH, Machine, Program, Setup};
use afterimage_sim::plan::Plan;
use afterimage_sim::run::{Detail, RunOptions};

use super::containers::Prepared;
use super::guest::{GuestState, Software};
use super::guests::Guests;
use super::readiness::SetupEvent;
use super::test_commands::{self, TestCommand};
use crate::file::{ClusterFile, Host, ImageUse, MachineCommand, SDK_VARIABLES, search_path};
use crate::image::ImageFinder;
use crate::model::{Gap, GapKind, ImageOptions, PerNode, RunGaps, id_at, image_key};

/// Where adapters find the Python module.
const MODULE_DIR: &str = "/run/afterimage/python";
/// The index of a machine's `health` among its jobs.
pub(super) const HEALTH_JOB: usize = 0;

pub struct Machines {
    pub(super) file: Arc<ClusterFile>,
    each: PerNode<(Setup, Software)>,
    /// Those of the templates that are the workload.
    pub(super) test_commands: Vec<TestCommand>,
    pub(super) setup_event: OnceLock<SetupEvent>,
    /// Of the images and the mounted files.
    pub hashes: BTreeMap<String, String>,
    /// Those that the file and its images open for each run.
    pub(super) gaps: RunGaps,
}

impl fmt::Debug for Machines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Machines")
            .field("file", &self.file)
            .finish_non_exhaustive()
    }
}

struct ProgramFinder<'a> {
    /// The working directory of the host's programs.
    dir: &'a Path,
    images: ImageFinder<'a>,
    /// By the image's use, and whether it has a disk.
    prepared: BTreeMap<(ImageUse, bool), Rc<Prepared>>,
}

impl ProgramFinder<'_> {
    fn prepare(&mut self, command: &MachineCommand) -> Result<Option<Rc<Prepared>>, String> {
        let Some(usage) = &command.image else {
            return Ok(None);
        };
        let key = (usage.clone(), command.role.is_node());
        if !self.prepared.contains_key(&key) {
            let image = self.images.find(&usage.name);
            let image = image.map_err(|why| format!("line {}: {why}", command.line))?;
            let prepared =
                Prepared::new(image, usage, self.dir, key.1).map_err(about_image(command))?;
            self.prepared.insert(key.clone(), prepared.into());
        }
        Ok(self.prepared.get(&key).cloned())
    }

    fn program(&mut self, command: &MachineCommand, host: &Host) -> Result<Program, String> {
        let prepared = self.prepare(command)?;
        let mut env = match &prepared {
            Some(prepared) => prepared.default_env(&host.names[0]),
            None => [
                ("PATH".into(), search_path()),
                ("HOME".into(), "/tmp".into()),
            ]
            .into(),
        };
        let common = [
            ("PYTHONUNBUFFERED", "1"),
            ("ANTITHESIS_SDK_LOCAL_OUTPUT", ASSERTIONS_PATH),
        ];
        env.extend(common.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let mut program = match prepared {
            Some(prepared) => prepared
                .program(command, env)
                .map_err(about_image(command))?,
            None => host_program(command, env, self.dir)?,
        };
        if command.is_adapter {
            let mut env = BTreeMap::from_iter(program.env);
            let own = env.remove("PYTHONPATH").map(|path| path + ":");
            env.insert(
                "PYTHONPATH".to_owned(),
                own.unwrap_or_default() + MODULE_DIR,
            );
            program.env = env.into_iter().collect();
        }
        Ok(program)
    }

    /// The machine of the file's command at `index`. Its jobs lack the test commands.
    fn setup(&mut self, file: &ClusterFile, index: usize) -> Result<Setup, String> {
        let (command, host) = (&file.commands[index], &file.hosts[index]);
        let mut files = Vec::new();
        if command.is_adapter {
            let path = Path::new(MODULE_DIR).join("afterimage_adapter.py");
            files.push((path, include_str!("afterimage_adapter.py")));
        }
        let own = self.prepare(command)?;
        let mut visible = Vec::new();
        let others = file
            .runbook_commands
            .iter()
            .filter(|it| it.role == command.role);
        for other in others.chain(&host.health).chain([command]) {
            match (&own, self.prepare(other)?) {
                (Some(own), Some(upgraded)) if !upgraded.has_volumes_of(own) => {
                    return Err(about_image(other)(
                        "it has other volumes than the node's".into(),
                    ));
                }
                (_, Some(_)) => {}
                (_, None) => visible.extend(other.visible_paths(self.dir)),
            }
        }
        visible.sort();
        visible.dedup();
        let hosts = file.hosts.iter().zip(&file.machines);
        let health = host.health.iter().map(|health| self.program(health, host));
        Ok(Setup {
            jobs: health.collect::<Result<_, _>>()?,
            host_name: host.names[0].clone(),
            address: command.role.address(),
            hosts: hosts
                .map(|(host, role)| (host.names.join(" "), role.address()))
                .collect(),
            data_dir: own.map_or(command.data_dir.clone(), |it| it.data_dir.clone()),
            visible,
            files,
            cpus: 1,
            seed: 0,
            traces_calls: false,
        })
    }
}

/// A harness sets these variables to run an SDK outside of Antithesis.
fn diverted_assertions(command: &MachineCommand) -> Option<Gap> {
    let [own_file, own_dir] = SDK_VARIABLES;
    let is_set = |name: &&str| command.env.get(*name).is_some_and(|it| it != "/dev/null");
    // Only an image has a directory for assertions.
    let names = [Some(own_file), command.image.as_ref().map(|_| own_dir)];
    let name = names.into_iter().flatten().find(is_set)?;
    let setting = format!("`env` of line {} sets {name}", command.line);
    Some(GapKind::DivertedAssertions.of(setting))
}

fn about_image(command: &MachineCommand) -> impl Fn(String) -> String {
    let name = command.image.as_ref().map_or("", |it| &it.name);
    move |why| format!("line {}: the image {name}: {why}", command.line)
}

impl Machines {
    /// `dir` is the directory of the cluster file.
    pub fn find(
        file: &Arc<ClusterFile>,
        dir: &Path,
        options: &ImageOptions,
    ) -> Result<Self, String> {
        let mut finder = ProgramFinder {
            dir,
            images: ImageFinder::new(dir, &file.images, options),
            prepared: BTreeMap::new(),
        };
        let mut each = Vec::new();
        let mut found = test_commands::TemplateFiles::default();
        let mut gaps = RunGaps::default();
        for (index, (command, host)) in file.commands.iter().zip(&file.hosts).enumerate() {
            let program = finder.program(command, host)?;
            if let Some(gap) = diverted_assertions(command) {
                gaps.open(gap);
            }
            let mut setup = finder.setup(file, index)?;
            let prepared = finder.prepare(command)?;
            if let Some(prepared) = prepared
                .as_ref()
                .filter(|_| test_commands::may_run_on(file, command))
            {
                let id = id_at(index);
                let added = found.add(&prepared.files, id, &program, &mut setup.jobs);
                added.map_err(about_image(command))?;
            }
            let disk_files = prepared.map(|prepared| prepared.disk_files.clone());
            each.push((setup, program, Arc::new(disk_files.unwrap_or_default())));
        }
        let mut runbook = Vec::new();
        for command in &file.runbook_commands {
            let index = file.machines.iter().position(|role| *role == command.role);
            runbook.push(finder.program(command, &file.hosts[index.expect("it has a machine")])?);
        }
        let runbook_programs = Arc::<[Program]>::from(runbook);
        let each = each.into_iter().map(|(setup, own_program, disk_files)| {
            let software = Software {
                own_program,
                runbook_programs: runbook_programs.clone(),
                disk_files,
            };
            (setup, software)
        });
        let digests = finder.images.found.iter();
        let digests = digests.map(|(name, image)| (image_key(name), image.digest.clone()));
        let of_mounts = finder.prepared.values().flat_map(|it| it.hashes.clone());
        let test_commands = found.select(file, &mut gaps)?;
        Ok(Machines {
            file: file.clone(),
            each: each.collect(),
            test_commands,
            setup_event: OnceLock::new(),
            hashes: digests.chain(of_mounts).collect(),
            gaps,
        })
    }

    /// All machines for a run of this plan, powered on and without a process.
    pub(super) fn create(
        &self,
        plan: &Plan,
        options: &RunOptions,
        is_interrupted: fn() -> bool,
    ) -> Guests {
        let cpus = match plan.external.cpus {
            0 => 1 + (hash(&[plan.seed]) % 2) as u32,
            cpus => cpus,
        };
        let all = self.each.entries().zip(&self.file.machines);
        Guests::new(all.map(|((id, (setup, software)), role)| {
            let mut machine = Machine::new(Setup {
                cpus,
                seed: hash(&[plan.seed, id.0]),
                traces_calls: options.trace == Some(Detail::Everything),
                ..setup.clone()
            });
            machine.renew_container(plan.disk.profile);
            machine.stop_when(is_interrupted);
            GuestState::new(id, *role, machine, software.clone())
        }))
    }
}

fn host_program(
    command: &MachineCommand,
    mut env: BTreeMap<String, String>,
    dir: &Path,
) -> Result<Program, String> {
    let (line, name) = (command.line, &command.args[0]);
    let place = if name.contains('/') {
        format!("from {}", dir.display())
    } else if let Some(path) = command.env.get("PATH") {
        format!("on the PATH of `env`, {path:?}")
    } else {
        "on the PATH".to_owned()
    };
    env.extend(command.env.clone());
    Ok(Program {
        executable: command
            .executable(name, dir)
            .ok_or_else(|| format!("line {line}: no executable `{name}` is found {place}"))?,
        args: command.args.clone(),
        env: env.into_iter().collect(),
        working_dir: dir.to_owned(),
        container: None,
    })
}
