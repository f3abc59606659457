//! Prints the results as tables.

use std::time::Duration;

use crate::load::{Calls, Turn};

/// A contestant's turn in each round.
pub struct Row {
    pub name: String,
    pub turns: Vec<Turn>,
}

fn quantile(values: impl IntoIterator<Item = f64>, q: f64) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    let at = values.len().saturating_sub(1) as f64 * q;
    values.get(at.round() as usize).copied().unwrap_or(f64::NAN)
}

fn ms(time: &Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

fn rate(turn: &Turn) -> f64 {
    turn.latencies.len() as f64 / turn.took.as_secs_f64()
}

/// `base` is the row that the others are compared with, round by round.
pub fn print_calls(kind: Calls, clients: usize, rows: &[Row], base: &Row) {
    println!(
        "\n{kind:?}, {clients} client(s); ratio: to \"{}\"",
        base.name
    );
    println!(
        "  {:<27}{:>9}{:>7}{:>15}{:>8}{:>8}{:>16}{:>11}{:>15}",
        "",
        "calls/s",
        "ratio",
        "min..max",
        "p50 ms",
        "p99 ms",
        "nodes µs/call",
        "generator",
        "switches/call"
    );
    for Row { name, turns } in rows {
        let ratios = || {
            turns
                .iter()
                .zip(&base.turns)
                .map(|(a, b)| rate(a) / rate(b))
        };
        let latencies = || turns.iter().flat_map(|turn| &turn.latencies).map(ms);
        let range = [0.0, 1.0].map(|q| format!("{:.2}", quantile(ratios(), q)));
        print!(
            "  {name:<27}{:>9.0}{:>7.2}{:>15}{:>8.2}{:>8.2}",
            quantile(turns.iter().map(rate), 0.5),
            quantile(ratios(), 0.5),
            range.join(".."),
            quantile(latencies(), 0.5),
            quantile(latencies(), 0.99),
        );
        let nodes: f64 = turns.iter().map(|turn| ms(&turn.nodes_cpu)).sum();
        let generator: f64 = turns.iter().map(|turn| ms(&turn.generator_cpu)).sum();
        if nodes > 0.0 {
            let per_write_us = nodes * 1e3 / latencies().count() as f64;
            let share = 100.0 * generator / (generator + nodes);
            let sleeps: u64 = turns.iter().map(|turn| turn.nodes_sleeps).sum();
            let switches = sleeps as f64 / latencies().count() as f64;
            print!("{per_write_us:>16.1}{share:>10.0}%{switches:>15.2}");
        }
        println!();
    }
}

pub fn print_failovers(name: &str, times: &[Duration]) {
    let [median, min, max] = [0.5, 0.0, 1.0].map(|q| quantile(times.iter().map(ms), q));
    println!("  {name:<22}{median:>9.0}  {min:.0}..{max:.0}");
}
