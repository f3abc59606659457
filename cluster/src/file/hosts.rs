//! Gives each machine its host names, and orders the first starts.

use toml::Spanned;

use super::program::{FileContext, Placed};
use super::{Host, Mistake, mistake};
use crate::model::{GuestRole, RestartPolicy};

impl Host {
    pub(super) fn plain(role: GuestRole) -> Host {
        Host {
            names: vec![role.to_string()],
            after: Vec::new(),
            health: None,
            restart: RestartPolicy::No,
        }
    }

    /// Host names ignore case.
    pub fn is_named(&self, name: &str) -> bool {
        self.names.iter().any(|it| it.eq_ignore_ascii_case(name))
    }
}

pub fn read(
    context: FileContext,
    machines: &[Placed],
    has_adapters: bool,
) -> Result<Vec<Host>, Mistake> {
    let mut hosts = Vec::new();
    for table in machines.chunk_by(|a, b| std::ptr::eq(a.program, b.program)) {
        for (replica, machine) in (1..).zip(table) {
            hosts.push(unordered_host(context, machine, replica)?);
        }
    }
    check_names(machines, &hosts)?;
    for (index, role) in machines.iter().map(|it| it.role.to_string()).enumerate() {
        if !hosts.iter().any(|host| host.is_named(&role)) {
            hosts[index].names.push(role);
        }
    }
    let always_starts = |machine: &Placed| match machine.role {
        GuestRole::Node(_) => !machine.program.is_spare(),
        GuestRole::Client(_) => !has_adapters,
        role => role.is_helper() || role.is_setup(),
    };
    for (index, machine) in machines.iter().enumerate() {
        if let Some(health) = machine
            .program
            .health
            .as_ref()
            .filter(|_| !always_starts(machine))
        {
            return mistake(health, "adapters and spares have no `health`");
        }
        let Some(after) = &machine.program.after else {
            continue;
        };
        for name in after.get_ref() {
            let name = machine.fill_name(name, after)?;
            let is_meant =
                |other: &usize| hosts[*other].is_named(&name) && always_starts(&machines[*other]);
            let named = Vec::from_iter((0..hosts.len()).filter(is_meant));
            if named.is_empty() {
                return mistake(
                    after,
                    format!("no node, helper, client or setup step is called {name}"),
                );
            }
            if !named
                .into_iter()
                .all(|other| add_wait(&mut hosts, index, other))
            {
                return mistake(
                    after,
                    format!(
                        "{} and {name} would wait for each other",
                        hosts[index].names[0]
                    ),
                );
            }
        }
    }
    for (index, machine) in machines.iter().enumerate() {
        for (other, earlier) in machines.iter().enumerate() {
            if always_starts(earlier) && waits_by_default(machine, earlier) {
                // What the file says goes first.
                add_wait(&mut hosts, index, other);
            }
        }
    }
    Ok(hosts)
}

/// `replica` counts the machines of its table, from 1.
fn unordered_host(context: FileContext, machine: &Placed, replica: u8) -> Result<Host, Mistake> {
    let program = machine.program;
    let mut names = vec![machine.host_name()?];
    if let Some(aliases) = &program.aliases {
        for alias in aliases.get_ref() {
            let alias = alias.replace("{replica}", &replica.to_string());
            names.push(machine.fill_name(&alias, aliases)?);
        }
    }
    names.dedup();
    let health = (program.health.as_ref()).map(|command| {
        let program = &program.running(command);
        Placed {
            program,
            ..*machine
        }
        .command(context)
    });
    Ok(Host {
        names,
        after: Vec::new(),
        health: health.transpose()?,
        restart: program.restart.as_ref().map_or_default(|it| *it.get_ref()),
    })
}

fn waits_by_default(machine: &Placed, other: &Placed) -> bool {
    match (machine.role, other.role) {
        (GuestRole::Setup(own), GuestRole::Setup(earlier)) => {
            earlier < own && machine.program.is_in_order()
        }
        (GuestRole::Setup(_), GuestRole::Node(_) | GuestRole::Helper(_)) => {
            machine.program.after.is_none()
        }
        (GuestRole::Client(_) | GuestRole::Ready, GuestRole::Setup(_)) => true,
        _ => false,
    }
}

/// Returns false, and does nothing, if the wait would close a cycle.
fn add_wait(hosts: &mut [Host], waiter: usize, awaited: usize) -> bool {
    let mut reached = vec![awaited];
    for next in 0.. {
        let Some(&index) = reached.get(next) else {
            break;
        };
        let new = hosts[index].after.iter().filter(|it| !reached.contains(it));
        reached.extend(Vec::from_iter(new));
    }
    let is_cycle = reached.contains(&waiter);
    if !is_cycle && !hosts[waiter].after.contains(&awaited) {
        hosts[waiter].after.push(awaited);
    }
    !is_cycle
}

/// Machines may share an alias, but not their first name.
fn check_names(machines: &[Placed], hosts: &[Host]) -> Result<(), Mistake> {
    for (index, (machine, host)) in machines.iter().zip(hosts).enumerate() {
        let program = machine.program;
        let key = (program.hostname.as_ref().map(Spanned::span))
            .or(program.aliases.as_ref().map(Spanned::span));
        let others = hosts
            .iter()
            .enumerate()
            .filter(|(other, _)| *other != index);
        let mut taken = others
            .map(|(_, other)| &*other.names[0])
            .chain(["localhost"]);
        if let (Some(span), Some(name)) = (key, taken.find(|name| host.is_named(name))) {
            let why = format!(
                "another machine is called {name}; a table with a `count` needs `{{id}}` in its `hostname`"
            );
            return Err(Mistake(span, why));
        }
    }
    Ok(())
}
