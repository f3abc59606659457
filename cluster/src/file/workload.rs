//! Reads the table `[workload]` of a cluster file, which adjusts what the simulator asks of adapters.

use std::ops::RangeInclusive;

use afterimage_history::DataModel;
use afterimage_sim::plan::FLOOD_MAX;
use serde::Deserialize;
use toml::Spanned;

use super::{Mistake, duration_ms, mistake};
use crate::model::AdapterSetup;

/// Longer than the usual timeout of a client library, whose own error is more precise.
const TIMEOUT_MS: u64 = 5000;
/// Each system call costs CPU time, and three adapters then make about 40 operations a second.
const PAUSE_MS: u64 = 100;
/// The read of a whole set or log is one line, which has a limit of 16 MiB.
const VALUE_BYTES: RangeInclusive<u64> = 32..=1 << 20;

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
pub struct RawWorkload {
    operations: Option<Spanned<Vec<String>>>,
    timeout: Option<Spanned<String>>,
    pause: Option<Spanned<String>>,
    concurrency: Option<Spanned<i64>>,
    value_bytes: Option<Spanned<i64>>,
    #[serde(default)]
    beside_nodes: bool,
}

impl RawWorkload {
    /// `targets` are the nodes that take clients.
    pub(super) fn setup(
        &self,
        model: DataModel,
        targets: Vec<u8>,
    ) -> Result<AdapterSetup, Mistake> {
        let (all, default) = model.operations();
        let operations = match &self.operations {
            None => all[..default].to_vec(),
            Some(named) => operations(named, model)?,
        };
        let time = |text: &Option<Spanned<String>>, default| {
            text.as_ref().map_or(Ok(default), |it| duration_ms(it, 1))
        };
        Ok(AdapterSetup {
            operations,
            timeout_ms: time(&self.timeout, TIMEOUT_MS)?,
            pause_ms: time(&self.pause, PAUSE_MS)?,
            concurrency: count("concurrency", self.concurrency.as_ref(), 1..=FLOOD_MAX)?
                .unwrap_or(1),
            value_bytes: count("value_bytes", self.value_bytes.as_ref(), VALUE_BYTES)?.unwrap_or(0),
            targets,
            is_beside_nodes: self.beside_nodes,
        })
    }
}

fn count(
    key: &str,
    given: Option<&Spanned<i64>>,
    allowed: RangeInclusive<u64>,
) -> Result<Option<u64>, Mistake> {
    let Some(given) = given else {
        return Ok(None);
    };
    match u64::try_from(*given.get_ref()) {
        Ok(count) if allowed.contains(&count) => Ok(Some(count)),
        _ => {
            let (least, most) = allowed.into_inner();
            mistake(given, format!("`{key}` is a count from {least} to {most}"))
        }
    }
}

fn operations(
    named: &Spanned<Vec<String>>,
    model: DataModel,
) -> Result<Vec<&'static str>, Mistake> {
    let ((all, default), names) = (model.operations(), named.get_ref());
    if let Some(unknown) = names.iter().find(|name| !all.contains(&name.as_str())) {
        let known = all.join(", ");
        return mistake(
            named,
            format!("this model has no operation {unknown:?}, but {known}"),
        );
    }
    let chosen = Vec::from_iter(
        all.iter()
            .copied()
            .filter(|f| names.iter().any(|it| it == f)),
    );
    // A key is read between two of its writes, and a log is followed.
    let needed = &all[..if matches!(model, DataModel::Linear(_) | DataModel::Log) {
        default
    } else {
        1
    }];
    if !chosen.starts_with(needed) {
        return mistake(
            named,
            format!("`operations` must have {}", needed.join(" and ")),
        );
    }
    Ok(chosen)
}
