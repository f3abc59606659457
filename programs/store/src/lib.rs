//! The shared workload and check for crash-testing key-value stores: implement [`Store`], and call
//! `main`. A transaction's content is derived from its number. `store.py` is the same for Python.
//!
//! `BINARY run COUNT` commits transactions 1 to COUNT in the current directory, and prints each
//! number once it is durable. `BINARY check` reads lines `DIR<TAB>ACKS`: the files after a crash,
//! and a file with the output until then. The store must hold the state after the last printed
//! transaction or the next one, and must still accept writes.

use std::collections::BTreeMap;
use std::io::BufRead;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::ExitCode;

pub type Error = Box<dyn std::error::Error + Send + Sync>;
pub type Result<T> = std::result::Result<T, Error>;
pub type State = BTreeMap<u64, Vec<u8>>;
/// Puts and deletes (`None`).
pub type Changes = BTreeMap<u64, Option<Vec<u8>>>;

/// An adapter for the store under test.
pub trait Store: Sized {
    /// Opens the store, or creates it.
    fn open(dir: &Path) -> Result<Self>;
    /// Applies the changes in one transaction, which must be durable on return.
    fn commit(&mut self, changes: &Changes) -> Result<()>;
    fn all(&mut self) -> Result<State>;
    /// Periodic maintenance, such as a checkpoint or a compaction.
    fn compact(&mut self) -> Result<()> {
        Ok(())
    }
    fn close(self) -> Result<()> {
        Ok(())
    }
}

/// Keys are drawn from this range, so that transactions replace and delete earlier values.
const KEYS: u64 = 12;
const REOPEN_EVERY: u64 = 5;
const COMPACT_EVERY: u64 = 4;

/// What transaction `number` does: 1 to 3 puts or deletes, some over several pages long.
fn transaction(number: u64) -> Changes {
    let mut draw = fastrand::Rng::with_seed(number);
    let change = |_| {
        let size = match draw.u8(..4) {
            0 => draw.usize(2000..20_000),
            _ => draw.usize(10..300),
        };
        let value = (0..size).map(|_| draw.u8(..)).collect();
        (draw.u64(..KEYS), (draw.u8(..5) > 0).then_some(value))
    };
    (0..=number % 3).map(change).collect()
}

fn apply(state: &mut State, changes: &Changes) {
    for (key, value) in changes {
        match value {
            Some(value) => state.insert(*key, value.clone()),
            None => state.remove(key),
        };
    }
}

fn state_after(number: u64) -> State {
    let mut state = State::new();
    (1..=number).for_each(|earlier| apply(&mut state, &transaction(earlier)));
    state
}

fn run<S: Store>(count: u64) -> Result<()> {
    let mut store = S::open(Path::new("."))?;
    for number in 1..=count {
        store.commit(&transaction(number))?;
        println!("{number}");
        if number % COMPACT_EVERY == 0 {
            store.compact()?;
        }
        if number % REOPEN_EVERY == 0 {
            store.close()?;
            store = S::open(Path::new("."))?;
        }
    }
    store.close()
}

/// Checks the files in `dir`. `promised` is the last transaction that was reported as durable.
fn judge<S: Store>(dir: &Path, promised: u64) -> Result<()> {
    let mut store = S::open(dir).map_err(|error| format!("opening: {error}"))?;
    let mut state = store.all().map_err(|error| format!("reading: {error}"))?;
    if state != state_after(promised) && state != state_after(promised + 1) {
        return Err(describe_mismatch(&state, promised).into());
    }
    let changes = Changes::from([
        (0, Some(b"after the crash".to_vec())),
        (KEYS, Some(vec![b'x'; 5000])),
    ]);
    store
        .commit(&changes)
        .map_err(|error| format!("writing: {error}"))?;
    store.close().map_err(|error| format!("closing: {error}"))?;
    apply(&mut state, &changes);
    let mut store = S::open(dir).map_err(|error| format!("opening again: {error}"))?;
    if store.all()? != state {
        return Err("what was written after the crash is not there at the next start".into());
    }
    store.close()
}

fn describe_mismatch(found: &State, promised: u64) -> String {
    let mut earlier = (0..promised).rev();
    match earlier.find(|number| state_after(*number) == *found) {
        Some(last_kept) => {
            let lost = last_kept + 1;
            format!("transaction {lost} was reported as committed, and is gone")
        }
        None => "the data is a mixture that never was".into(),
    }
}

/// The check's reply, which must be one line: `ok`, or what is wrong.
fn answer<S: Store>(dir: &Path, promised: u64) -> String {
    let judged = catch_unwind(AssertUnwindSafe(|| judge::<S>(dir, promised)));
    let says = match judged {
        Ok(Ok(())) => return "ok".into(),
        Ok(Err(error)) => error.to_string(),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or(panic.downcast_ref::<&str>().copied());
            format!("panic: {}", text.unwrap_or("no text"))
        }
    };
    says.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn serve<S: Store>() -> Result<()> {
    std::panic::set_hook(Box::new(|_| ())); // The panic's text is the answer.
    for line in std::io::stdin().lock().lines() {
        let line = line?;
        let (dir, acks) = line.split_once('\t').ok_or("expected DIR<TAB>ACKS")?;
        let printed = std::fs::read_to_string(acks)?;
        let promised = printed.lines().filter_map(|line| line.parse().ok()).max();
        println!("{}", answer::<S>(Path::new(dir), promised.unwrap_or(0)));
    }
    Ok(())
}

pub fn main<S: Store>() -> Result<ExitCode> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["run", count] => run::<S>(count.parse()?)?,
        ["check"] => serve::<S>()?,
        ["check", dir, promised] => {
            let answer = answer::<S>(Path::new(dir), promised.parse()?);
            println!("{answer}");
            return Ok(ExitCode::from(u8::from(answer != "ok")));
        }
        _ => return Err("run COUNT | check [DIR PROMISED]".into()),
    }
    Ok(ExitCode::SUCCESS)
}
