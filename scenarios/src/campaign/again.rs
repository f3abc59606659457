//! `afterimage again`, which only `--twice` starts (see `twice.rs`): runs one seed, and prints its
//! fingerprint and, with `--trace`, its trace.

use std::io::Write;

use afterimage_sim::run::{Detail, run_fresh};

use super::twice::Fingerprint;
use crate::campaign::{draw, options};
use crate::cli::{self, AgainArgs};
use crate::error::Error;
use crate::out::Out;
use crate::status::Status;

pub fn again(args: &AgainArgs) -> Result<Status, Error> {
    let mutant = cli::mutant(args.mutant.as_deref());
    let plan = draw(
        &args.scenario,
        args.seed,
        cli::profile(args.profile.as_deref()),
        args.unbounded,
    )?;
    let report = run_fresh(
        &plan,
        options(mutant, args.trace.then_some(Detail::Everything)),
    );
    let mut out = Out::stdout();
    writeln!(out, "{}", Fingerprint::from(&report))?;
    if let Some(trace) = &report.trace {
        out.write_all(trace.as_bytes())?;
    }
    out.flush()?;
    // The verdict does not matter here: it is in the fingerprint.
    Ok(Status::Ok)
}
