//! Reads when a service starts, how long that may take, and when it starts again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;

use super::project::{Mapping, elements, entries, flag_of, text_of};
use crate::file::{LIMIT_MS, LIMIT_MS_MAX};
use crate::model::RestartPolicy;

/// Docker's defaults for a health check.
const INTERVAL: Duration = Duration::from_secs(30);
const RETRIES: u32 = 3;

/// The words of a health check, or its line for a shell.
pub fn health_of(service: &Mapping) -> Option<toml::Value> {
    let check = service
        .get("healthcheck")
        .filter(|it| flag_of(&it["disable"]) != Some(true))?;
    if let Some(line) = check["test"].as_str() {
        return Some(line.into());
    }
    let words = Vec::from_iter(elements(&check["test"]).iter().filter_map(text_of));
    match words.split_first()? {
        (kind, _) if kind == "NONE" => None,
        (kind, words) if kind == "CMD" => Some(words.to_vec().into()),
        (kind, words) if kind == "CMD-SHELL" => Some(words.join(" ").into()),
        _ => Some(words.join(" ").into()),
    }
}

pub fn dependencies(service: &Mapping) -> impl Iterator<Item = (&String, &Value)> {
    service.get("depends_on").into_iter().flat_map(entries)
}

/// The policy as `restart` spells it. That of `deploy` goes first.
pub fn restart_of(service: &Mapping) -> Option<String> {
    let policy = service
        .get("deploy")
        .map(|deploy| &deploy["restart_policy"]);
    let Some(policy) = policy.filter(|policy| policy["condition"].is_string()) else {
        return service
            .get("restart")
            .and_then(text_of)
            .filter(|it| !it.is_empty());
    };
    let condition = text_of(&policy["condition"])?;
    Some(match (&*condition, text_of(&policy["max_attempts"])) {
        ("none", _) => "no".to_owned(),
        ("any", _) => "always".to_owned(),
        ("on-failure", Some(count)) => format!("on-failure:{count}"),
        _ => condition,
    })
}

pub fn always_restarts(service: &Mapping) -> bool {
    restart_of(service).map(RestartPolicy::try_from) == Some(Ok(RestartPolicy::Always))
}

/// The time after which Docker calls the service unhealthy, if each check fails at once.
fn health_time(service: &Mapping) -> Result<Duration, String> {
    let Some(check) = health_of(service).and(service.get("healthcheck")) else {
        return Ok(Duration::ZERO);
    };
    let bad = |key: &str| format!("`healthcheck.{key}` can't be {}", check[key]);
    let time = |key: &str| {
        let parsed = text_of(&check[key]).map(|text| humantime::parse_duration(&text));
        parsed.transpose().map_err(|_| bad(key))
    };
    let retries = text_of(&check["retries"]).map(|text| text.parse::<u32>());
    let retries = retries.transpose().map_err(|_| bad("retries"))?;
    let interval = time("interval")?
        .filter(|it| !it.is_zero())
        .unwrap_or(INTERVAL);
    let checks = interval.saturating_mul(retries.filter(|it| *it > 0).unwrap_or(RETRIES));
    Ok(checks.saturating_add(time("start_period")?.unwrap_or_default()))
}

/// The time that the health checks allow along the longest chain of dependencies, if that is more than the
/// default `start_limit`.
pub fn start_limit(services: &BTreeMap<String, Mapping>) -> Result<Option<Duration>, String> {
    let mut ends = BTreeMap::<&String, Duration>::new();
    let mut pending = BTreeSet::from_iter(services.keys());
    let is_free = |name: &String, pending: &BTreeSet<&String>| {
        !dependencies(&services[name]).any(|(other, _)| pending.contains(other))
    };
    while let Some(&name) = pending.iter().find(|name| is_free(name, &pending)) {
        let service = &services[name];
        let start = dependencies(service)
            .filter_map(|(other, _)| ends.get(other))
            .max();
        let own = health_time(service).map_err(|why| format!("the service {name}: {why}"))?;
        ends.insert(name, start.copied().unwrap_or_default().saturating_add(own));
        pending.remove(name);
    }
    if !pending.is_empty() {
        let names = Vec::from_iter(pending.into_iter().cloned()).join(", ");
        return Err(format!(
            "some of these services would wait for each other: {names}"
        ));
    }
    let longest = ends
        .into_values()
        .max()
        .filter(|time| *time > Duration::from_millis(LIMIT_MS));
    Ok(longest.map(|time| time.min(Duration::from_millis(LIMIT_MS_MAX))))
}
