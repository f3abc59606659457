//! Finds the programs that a cluster file names, and makes the machines that run them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use afterimage_guest::__private::{ASSERTIONS_PATH, Machine, Program, Setup};

use super::readiness::SetupEvent;
use crate::file::{ClusterFile, MachineCommand, search_path};

/// Where adapters find the Python module.
const MODULE_DIR: &str = "/run/afterimage/python";

#[derive(Debug)]
pub struct Machines {
    pub(super) file: Arc<ClusterFile>,
    /// In the order of the file's machines.
    each: Vec<(Setup, Program)>,
    pub(super) runbook: Vec<Program>,
    pub(super) setup_event: OnceLock<SetupEvent>,
}

impl Machines {
    /// `dir` is the programs' working directory.
    pub fn find(file: &Arc<ClusterFile>, dir: &Path) -> Result<Self, String> {
        let hosts = Vec::from_iter(
            file.machines
                .iter()
                .map(|role| (role.to_string(), role.address())),
        );
        let mut each = Vec::new();
        for command in &file.commands {
            let mut files = Vec::new();
            if command.is_adapter {
                let path = Path::new(MODULE_DIR).join("afterimage_adapter.py");
                files.push((path, include_str!("afterimage_adapter.py")));
            }
            let mut visible = command.visible_paths(dir);
            for other in file
                .runbook_commands
                .iter()
                .filter(|it| it.role == command.role)
            {
                visible.extend(other.visible_paths(dir));
            }
            visible.sort();
            visible.dedup();
            let setup = Setup {
                host_name: command.role.to_string(),
                address: command.role.address(),
                hosts: hosts.clone(),
                data_dir: command.data_dir.clone(),
                visible,
                files,
                cpus: 1,
                seed: 0,
                traces_calls: false,
            };
            each.push((setup, program(command, dir)?));
        }
        let runbook = file
            .runbook_commands
            .iter()
            .map(|command| program(command, dir));
        Ok(Machines {
            file: file.clone(),
            each,
            setup_event: OnceLock::new(),
            runbook: runbook.collect::<Result<_, _>>()?,
        })
    }

    /// The machine at `index`, powered on and without a process, and its own program.
    pub(super) fn create(
        &self,
        index: usize,
        seed: u64,
        cpus: u32,
        traces_calls: bool,
    ) -> (Machine, Program) {
        let (setup, program) = self.each[index].clone();
        (
            Machine::new(Setup {
                cpus,
                seed,
                traces_calls,
                ..setup
            }),
            program,
        )
    }
}

fn program(command: &MachineCommand, dir: &Path) -> Result<Program, String> {
    let (line, name) = (command.line, &command.args[0]);
    let place = if name.contains('/') {
        format!("from {}", dir.display())
    } else if let Some(path) = command.env.get("PATH") {
        format!("on the PATH of `env`, {path:?}")
    } else {
        "on the PATH".to_owned()
    };
    let defaults = [
        ("PATH", &*search_path()),
        ("HOME", "/tmp"),
        ("PYTHONUNBUFFERED", "1"),
        ("ANTITHESIS_SDK_LOCAL_OUTPUT", ASSERTIONS_PATH),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()));
    let mut env = BTreeMap::from_iter(defaults.into_iter().chain(command.env.clone()));
    if command.is_adapter {
        let own = env.remove("PYTHONPATH").map(|path| path + ":");
        env.insert(
            "PYTHONPATH".to_owned(),
            own.unwrap_or_default() + MODULE_DIR,
        );
    }
    Ok(Program {
        executable: command
            .executable(name, dir)
            .ok_or_else(|| format!("line {line}: no executable `{name}` is found {place}"))?,
        args: command.args.clone(),
        env: env.into_iter().collect(),
        working_dir: dir.to_owned(),
    })
}
