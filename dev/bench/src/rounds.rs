//! Times the log implementations being compared (*contestants*): `interleave` measures, and `print`
//! shows the table. Contestants take turns in short rounds, so that a change in the disk's speed
//! affects all alike, and are compared within each round.

use std::time::{Duration, Instant};

use crate::log::{Result, is_unsupported};

/// One contestant's time in each round. `took` is `None` if it does not support the workload.
pub struct Row {
    pub name: &'static str,
    pub took: Option<Vec<Duration>>,
}

pub fn timed(work: impl FnOnce() -> Result<()>) -> Result<Duration> {
    let start = Instant::now();
    work()?;
    Ok(start.elapsed())
}

/// Runs `round(contestant)` for each in turn, `rounds` times, after `unmeasured` rounds to warm up.
/// The order rotates, so that no contestant always pays for work left over from the last round.
pub fn interleave(
    names: &[&'static str],
    unmeasured: usize,
    rounds: usize,
    mut round: impl FnMut(usize) -> Result<Duration>,
) -> Result<Vec<Row>> {
    let mut rows: Vec<Row> = names
        .iter()
        .map(|name| Row {
            name,
            took: Some(Vec::new()),
        })
        .collect();
    for n in 0..unmeasured + rounds {
        for turn in 0..names.len() {
            let contestant = (n + turn) % names.len();
            let Some(took) = &mut rows[contestant].took else {
                continue;
            };
            match round(contestant) {
                Ok(time) if n >= unmeasured => took.push(time),
                Ok(_) => {}
                Err(e) if is_unsupported(&e) => rows[contestant].took = None,
                Err(e) => return Err(format!("{}: {e}", names[contestant]).into()),
            }
        }
    }
    Ok(rows)
}

/// Prints a line per contestant: its median throughput (`amount` is the work per round), and its
/// speed relative to the first contestant (above 1 is faster), as median and quartiles.
pub fn print(title: &str, unit: &str, amount: f64, rows: &[Row]) {
    println!("\n{title}");
    println!(
        "  {:<26} {:>12} {:>10} {:>7}  quartiles",
        "", unit, "ms/round", "ratio"
    );
    let base = rows[0].took.as_deref().unwrap_or_default();
    for row in rows {
        let Some(took) = &row.took else {
            println!("  {:<26} {:>12}", row.name, "-");
            continue;
        };
        let seconds: Vec<f64> = took.iter().map(Duration::as_secs_f64).collect();
        let ratios: Vec<f64> = base
            .iter()
            .zip(&seconds)
            .map(|(base, mine)| base.as_secs_f64() / mine)
            .collect();
        let median = quantile(&seconds, 0.5);
        println!(
            "  {:<26} {:>12.0} {:>10.2} {:>7.2}  {:.2}..{:.2}",
            row.name,
            amount / median,
            median * 1e3,
            quantile(&ratios, 0.5),
            quantile(&ratios, 0.25),
            quantile(&ratios, 0.75),
        );
    }
}

/// The `q`-quantile (0.5 is the median), or 0 if there are no values.
pub fn quantile(values: &[f64], q: f64) -> f64 {
    let mut values = values.to_vec();
    values.sort_by(f64::total_cmp);
    let at = (values.len().saturating_sub(1)) as f64 * q;
    values.get(at.round() as usize).copied().unwrap_or(0.0)
}
