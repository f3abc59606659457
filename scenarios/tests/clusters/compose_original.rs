//! Compares `afterimage compose` with `docker compose config`, on generated projects.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use afterimage_cluster::ClusterFile;
use serde_json::{Value, json};

use super::compose_projects::{GeneratedProject, generate};
use crate::shell::Shell;

/// What we may refuse although Compose takes it.
const REFUSALS: [&str; 2] = [
    "which is neither in your environment nor in .env",
    "in another way than a shell",
];

fn run(command: &mut Command, dir: &Path, project: &GeneratedProject) -> Output {
    // Without a `PATH`, neither program can find a container engine.
    let command = command.env_clear().env("HOME", dir).envs(&project.env);
    command.current_dir(dir).output().unwrap()
}

fn text_or_null(value: &Value) -> Value {
    value.as_str().filter(|text| !text.is_empty()).into()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn their_health(service: &Value) -> Value {
    match list(&service["healthcheck"]["test"]) {
        _ if service["healthcheck"]["disable"] == true => Value::Null,
        [kind, words @ ..] if kind == "CMD" => words.into(),
        [kind, line] if kind == "CMD-SHELL" => json!(["/bin/sh", "-c", line]),
        _ => Value::Null,
    }
}

/// The services for whose health or port this one waits.
fn their_waits(config: &Value, name: &str) -> BTreeSet<String> {
    let waits = entries(&config["services"][name]["depends_on"]).flat_map(|(other, how)| {
        let has_health = !their_health(&config["services"][other]).is_null();
        if has_health && how["condition"] == "service_started" {
            their_waits(config, other)
        } else {
            [other.clone()].into()
        }
    });
    waits.collect()
}

/// What the cluster file must say about a service.
fn theirs(config: &Value, name: &str) -> Value {
    let service = &config["services"][name];
    let count = service["deploy"]["replicas"].as_u64().unwrap_or(1);
    let host = service["hostname"].as_str().unwrap_or(name);
    let mut names = BTreeSet::from([name.to_owned(), host.to_owned()]);
    names.extend(
        (1..=count).map(|number| format!("{}-{name}-{number}", config["name"].as_str().unwrap())),
    );
    let aliases = list(&service["networks"]["default"]["aliases"]).iter();
    names.extend(aliases.map(|alias| alias.as_str().unwrap().to_owned()));
    let links = entries(&config["services"]).flat_map(|(_, other)| list(&other["links"]));
    let links = links.filter_map(|link| link.as_str()?.strip_prefix(name)?.strip_prefix(':'));
    names.extend(links.map(str::to_owned));
    let volumes = list(&service["volumes"]).iter().map(|volume| {
        let source = volume["source"]
            .as_str()
            .filter(|_| volume["type"] == "bind");
        (volume["target"].as_str().unwrap(), source)
    });
    let policy = &service["deploy"]["restart_policy"];
    let restart = match policy["condition"].as_str() {
        Some(condition) => json!(format!("{condition}:{}", policy["max_attempts"])),
        None => service["restart"].as_str().filter(|it| *it != "no").into(),
    };
    json!({
        "count": count,
        "names": names,
        "image": service["image"],
        "entrypoint": service["entrypoint"],
        "command": list(&service["command"]),
        "env": BTreeMap::from_iter(entries(&service["environment"]).filter(|(_, value)| !value.is_null())),
        "user": text_or_null(&service["user"]),
        "workdir": text_or_null(&service["working_dir"]),
        "health": their_health(service),
        "after": their_waits(config, name),
        "volumes": BTreeMap::from_iter(volumes),
        "restart": restart,
    })
}

/// What the machines of each service get, once the variables are filled in.
fn ours(dir: &Path, project: &GeneratedProject) -> BTreeMap<String, Value> {
    let text = fs::read_to_string(dir.join("cluster.toml")).unwrap();
    let file = ClusterFile::parse(&text).unwrap();
    let file = file.resolved(&text, dir, project.env.clone()).unwrap();
    // Only the generated services have names of one letter.
    let service_of = |index: usize| {
        file.hosts[index]
            .names
            .iter()
            .find(|name| name.len() == 1)
            .unwrap()
    };
    let mut all = BTreeMap::new();
    for (index, (host, command)) in file.hosts.iter().zip(&file.commands).enumerate() {
        let machines =
            (0..file.hosts.len()).filter(|other| service_of(*other) == service_of(index));
        let count = machines.clone().count();
        let names = machines.flat_map(|other| {
            let role = file.machines[other].to_string();
            // The first name of a replica is ours.
            let names = file.hosts[other].names.iter().skip(usize::from(count > 1));
            names.filter(move |name| **name != role)
        });
        let image = command.image.as_ref().unwrap();
        let mounts = (image.mounts.iter()).map(|(to, from)| (to.into(), Some(dir.join(from))));
        let data = image.data_dirs.iter().map(|target| (target.clone(), None));
        let tables = text.split("\n[[").skip(1);
        let mut tables = tables.map(|table| {
            table
                .split_once('\n')
                .unwrap()
                .1
                .parse::<toml::Table>()
                .unwrap()
        });
        let table = tables.find(|table| {
            table["hostname"]
                .as_str()
                .unwrap()
                .starts_with(service_of(index))
        });
        let awaited = host
            .after
            .iter()
            .filter(|other| !file.machines[**other].is_setup());
        let summary = json!({
            "count": count,
            "names": BTreeSet::from_iter(names),
            "image": image.name,
            "entrypoint": command.entrypoint,
            "command": command.args,
            "env": command.env,
            "user": image.user,
            "workdir": image.workdir,
            "health": host.health.as_ref().map(|health| &health.args),
            "after": BTreeSet::from_iter(awaited.map(|other| service_of(*other))),
            "volumes": BTreeMap::from_iter(mounts.chain(data)),
            "restart": table.unwrap().get("restart"),
            "is_setup": command.role.is_setup(),
        });
        all.insert(service_of(index).clone(), summary);
    }
    all
}

/// Returns whether both programs have taken the project.
fn compare(original: &str, project: &GeneratedProject) -> Result<bool, String> {
    let shell = Shell::new();
    fs::create_dir_all(shell.path("My.App/sub")).unwrap();
    let dir = shell.path("My.App").canonicalize().unwrap();
    for (path, text) in &project.files {
        fs::write(dir.join(path), text).unwrap();
    }
    let config = run(
        Command::new(original).args(["config", "--format", "json"]),
        &dir,
        project,
    );
    let converted = run(&mut shell.command("compose"), &dir, project);
    let refusal = String::from_utf8_lossy(&converted.stderr);
    match (config.status.success(), converted.status.code()) {
        (true, Some(0)) => {}
        (false, Some(2)) => return Ok(false),
        (true, Some(2)) if REFUSALS.iter().any(|it| refusal.contains(it)) => return Ok(false),
        (true, _) => return Err(format!("only we refuse it: {refusal}")),
        (false, _) => {
            return Err(format!(
                "only Compose refuses it: {}",
                String::from_utf8_lossy(&config.stderr)
            ));
        }
    }
    // Compose prints a file that it could read again.
    let config = String::from_utf8(config.stdout).unwrap().replace("$$", "$");
    let config: Value = serde_json::from_str(&config).unwrap();
    let found = ours(&dir, project);
    if !found
        .keys()
        .eq(BTreeMap::from_iter(entries(&config["services"])).into_keys())
    {
        return Err(format!("we have the services {:?}", found.keys()));
    }
    for (name, ours) in &found {
        for (key, expected) in entries(&theirs(&config, name)) {
            // A setup step runs once, until it succeeds.
            let is_exempt =
                ours["is_setup"] == true && ["count", "names", "restart"].contains(&&**key);
            if ours[key] != *expected && !is_exempt {
                return Err(format!(
                    "the {key} of {name} is {}, and not {expected}",
                    ours[key]
                ));
            }
        }
    }
    Ok(true)
}

/// `DOCKER_COMPOSE` is the path of the program, and `COMPOSE_SEEDS` the number of projects.
#[test]
#[ignore = "needs docker-compose, which .ci/long installs"]
fn a_project_is_read_as_compose_reads_it_or_is_refused_by_name() {
    let original = std::env::var("DOCKER_COMPOSE").expect("DOCKER_COMPOSE is set");
    let count: u64 = std::env::var("COMPOSE_SEEDS").map_or(1000, |count| count.parse().unwrap());
    let mut agreed = 0;
    let mut differences = Vec::new();
    for seed in 0..count {
        match compare(&original, &generate(seed)) {
            Ok(is_taken) => agreed += u64::from(is_taken),
            Err(difference) => differences.push((seed, difference)),
        }
    }
    println!("{agreed} of {count} projects are read alike");
    if let Some((seed, _)) = differences.first() {
        let project = generate(*seed);
        for (path, text) in &project.files {
            println!("== {path}\n{text}");
        }
        panic!(
            "seed {seed} is above, with {:?}: {differences:#?}",
            project.env
        );
    }
    assert!(2 * agreed > count, "most projects are refused");
}
