//! `afterimage log verify`: reads a whole log directory, and names each problem and its remedy.

use std::io::Write;
use std::path::Path;

use afterimage_disk::numbers::plural;
use afterimage_engine::inspect::{
    Effect, Inspector, Member, MemberProblem, MemberStart, Problem, ProblemKind, Verified,
};
use afterimage_engine::repair::{Doubt, Outlook};
use afterimage_engine::{Corruption, Error as EngineError};
use serde::Serialize;

use crate::cli::LogArgs;
use crate::error::Error;
use crate::json::{self, Number};
use crate::out::Out;
use crate::out::style::{GREEN, RED, styled};
use crate::status::Status;

pub fn verify(args: &LogArgs) -> Result<Status, Error> {
    let inspector = super::open_to_read(&args.dir)?;
    let (json, mut out) = args.json.open()?;
    let findings = Findings::of(&inspector)?;
    print(&mut out, inspector.dir(), &findings)?;
    out.flush()?;
    json::write(json, &VerifyReport::new(inspector.dir(), &findings));
    Ok(Status::broken_if(!findings.is_clean()))
}

const MEMBER_REMEDY: &str = "start the member: it sets the damage aside, and gets the rest from its \
                             peers. Restore no backup, and remove no file";

const DIVERGED_REMEDY: &str = "it may have committed entries that its peers never had. To keep those, \
                               recover a cluster from it. Otherwise move the directory and the state \
                               machine's files away, and start the member as one that joins";

const LONE_MEMBER_REMEDY: &str = "the member knows no peer. If its cluster has others, start it. \
                                  Otherwise restore the directory from a backup";

pub struct Findings {
    verified: Verified,
    member: Option<Member>,
    start: Option<Result<MemberStart, EngineError>>,
}

impl Findings {
    pub fn of(inspector: &Inspector) -> Result<Self, Error> {
        Ok(Findings {
            verified: inspector.verify()?,
            member: inspector.member()?,
            start: inspector.verify_member(),
        })
    }

    fn start(&self) -> Option<&MemberStart> {
        self.start.as_ref()?.as_ref().ok()
    }

    pub fn member_problems(&self) -> &[MemberProblem] {
        self.start().map_or(&[], |start| &start.problems)
    }

    pub fn member_items(&self, dir: &Path) -> impl Iterator<Item = ProblemItem> {
        let is_lone = !self.has_peers() && self.start().is_some_and(|it| it.doubt.is_some());
        self.member_problems().iter().map(move |problem| {
            let path = problem.file().map_or(dir.to_owned(), |name| dir.join(name));
            ProblemItem {
                file: path.to_string_lossy().into_owned(),
                offset: 0,
                what: problem.to_string(),
                effect: "heals",
                remedy: if is_lone {
                    LONE_MEMBER_REMEDY
                } else {
                    MEMBER_REMEDY
                },
            }
        })
    }

    /// An open's error names the file at which it stops. If that file is intact, this gives the cause.
    fn refusal(&self, error: &EngineError) -> String {
        let problems = &self.verified.problems;
        if let EngineError::Corrupt { path, .. } = error
            && problems.iter().all(|problem| problem.path != *path)
            && let Some(cause) = problems.iter().find(|it| it.effect == Effect::Refuses)
        {
            return format!("{}: {}", cause.path.display(), cause.what);
        }
        error.to_string()
    }

    pub fn doubt(&self) -> Option<Doubt> {
        self.member.as_ref()?.doubt
    }

    pub fn lacks_consent(&self) -> bool {
        self.member.as_ref().is_some_and(|it| it.lacks_consent)
    }

    pub fn outlook(&self) -> Option<Outlook> {
        self.member.as_ref()?.outlook
    }

    pub fn is_diverged(&self) -> bool {
        self.member
            .as_ref()
            .is_some_and(|member| member.is_diverged)
    }

    pub fn has_peers(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.has_peers)
    }

    pub fn has_clean_files(&self) -> bool {
        // The request for a repair stays until the member starts.
        let is_request = |problem: &MemberProblem| *problem == MemberProblem::RepairRequested;
        self.verified.is_clean() && self.member_problems().iter().all(is_request)
    }

    pub fn is_clean(&self) -> bool {
        let starts_well =
            |start: &Result<MemberStart, _>| start.as_ref().is_ok_and(|it| it.problems.is_empty());
        self.verified.is_clean()
            && self.doubt().is_none()
            && self.start.as_ref().is_none_or(starts_well)
    }

    pub fn remedy(&self, problem: &Problem) -> &'static str {
        match problem.what {
            ProblemKind::Version { .. } | ProblemKind::Corrupt(Corruption::Foreign) => {
                problem.what.remedy()
            }
            _ if self.has_peers() => MEMBER_REMEDY,
            _ => problem.what.remedy(),
        }
    }
}

fn print_verdict(out: &mut Out, dir: &Path, findings: &Findings) -> Result<(), Error> {
    let count = findings.verified.problems.len() + findings.member_problems().len();
    let verdict = if findings.is_clean() {
        styled(GREEN, "clean")
    } else if findings.is_diverged() {
        styled(RED, "its history has forked, and it starts no more")
    } else if count == 0 && findings.start().is_none() {
        styled(RED, "the member does not start")
    } else if count == 0 {
        styled(RED, "its repair is not finished")
    } else {
        styled(RED, &plural(count as u64, "problem"))
    };
    writeln!(out, "{}: {verdict}", dir.display())?;
    match (&findings.start, &findings.verified.opens) {
        (Some(Ok(start)), opens)
            if start.salvages || !start.problems.is_empty() || opens.is_err() =>
        {
            if start.refuses_if_alone {
                writeln!(
                    out,
                    "  refused   if the member has founded its cluster alone; otherwise it"
                )?;
            }
            let doubt = start
                .doubt
                .map_or(String::new(), |it| format!(", and {it}"));
            writeln!(
                out,
                "  starts    with its log up to {}{doubt}",
                start.last_index
            )?;
        }
        (Some(Err(error)), _) | (_, Err(error)) => {
            writeln!(out, "  refused   {}", findings.refusal(error))?;
        }
        (_, Ok(report)) => {
            let hard_state = report.hard_state;
            let vote = hard_state.vote.map_or("-".to_owned(), |id| id.to_string());
            let snapshot = report.snapshot.as_ref();
            writeln!(
                out,
                "  opens     log {}, snapshot {}, term {}, vote {vote}",
                if report.first_index <= report.last_index {
                    format!("{}..={}", report.first_index, report.last_index)
                } else {
                    "empty".to_owned()
                },
                snapshot.map_or("-".to_owned(), |meta| format!("up to {}", meta.last_index)),
                hard_state.term,
            )?;
        }
    }
    Ok(())
}

/// Prints whether the store opens, how much was read, its problems, and the files that the log itself
/// does not need. A server needs some of those.
pub fn print(out: &mut Out, dir: &Path, findings: &Findings) -> Result<(), Error> {
    let verified = &findings.verified;
    print_verdict(out, dir, findings)?;
    writeln!(
        out,
        "  read      {} in {}, {} bytes",
        plural(verified.records, "record"),
        plural(verified.segments as u64, "segment"),
        verified.bytes,
    )?;
    if let Some(member) = &findings.member {
        let id = member.id.map_or("unknown".to_owned(), |id| id.to_string());
        let doubt = member
            .doubt
            .map_or(String::new(), |it| format!(", which {it}"));
        writeln!(out, "  member    {id} of a cluster{doubt}")?;
        if let Some(outlook) = member.outlook {
            writeln!(out, "  cluster   with the loss accepted, it {outlook}")?;
        }
        if member.accepts_loss {
            writeln!(
                out,
                "  accepted  the member votes again once it hears all others"
            )?;
        }
        if member.is_diverged {
            writeln!(out, "  diverged  {DIVERGED_REMEDY}")?;
        }
    }
    for problem in &verified.problems {
        print_problem(out, problem, findings)?;
    }
    for item in findings.member_items(dir) {
        writeln!(
            out,
            "  {}   {}: {}",
            styled(RED, "problem"),
            item.file,
            item.what
        )?;
        writeln!(out, "            {}", item.remedy)?;
    }
    for (name, why) in &verified.garbage {
        writeln!(out, "  also      {name}: {why}")?;
    }
    Ok(())
}

fn print_problem(out: &mut Out, problem: &Problem, findings: &Findings) -> Result<(), Error> {
    let Problem {
        path,
        offset,
        what,
        effect,
    } = problem;
    let word = styled(RED, "problem");
    writeln!(out, "  {word}   {} @{offset}: {what}", path.display())?;
    // A member's open goes on where a plain store's fails, and doubts a tail that this one cuts.
    let remedy = findings.remedy(problem);
    if findings.start().is_none() {
        writeln!(out, "            the store {}", effect.as_str())?;
    }
    writeln!(out, "            {remedy}")?;
    Ok(())
}

/// What `--json` writes.
#[derive(Serialize)]
pub struct VerifyReport {
    dir: String,
    clean: bool,
    opens: bool,
    /// Why the store does not open.
    refusal: Option<String>,
    first_index: Option<Number>,
    last_index: Option<Number>,
    /// The files alone prove that the log was durable up to here.
    proven_index: Option<Number>,
    term: Option<Number>,
    vote: Option<Number>,
    snapshot_index: Option<Number>,
    segments: usize,
    records: u64,
    bytes: u64,
    problems: Vec<ProblemItem>,
    garbage: Vec<GarbageItem>,
    /// Only for a cluster's member that repairs itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    member: Option<MemberItem>,
    /// What such a member's next start does. `opens` and the fields after it are a plain store's.
    #[serde(skip_serializing_if = "Option::is_none")]
    start: Option<StartItem>,
}

#[derive(Default, Serialize)]
struct StartItem {
    refusal: Option<String>,
    refuses_if_alone: bool,
    salvages: bool,
    last_index: Option<Number>,
    doubt: Option<String>,
}

#[derive(Serialize)]
struct MemberItem {
    id: Option<Number>,
    /// What it may have forgotten.
    doubt: Option<String>,
    outlook: Option<OutlookItem>,
    accepts_loss: bool,
    diverged: bool,
}

#[derive(Serialize)]
pub struct OutlookItem {
    /// The end of the best log that all members together have.
    kept_index: Number,
    /// The last entry of which a member has any trace.
    known_index: Number,
}

impl From<Outlook> for OutlookItem {
    fn from(outlook: Outlook) -> Self {
        OutlookItem {
            kept_index: Number(outlook.kept.0),
            known_index: Number(outlook.known.0),
        }
    }
}

#[derive(Serialize)]
pub struct ProblemItem {
    file: String,
    offset: u64,
    what: String,
    /// `refuses`: the open fails. `lurks`: a later read fails. `heals`: the open repairs it.
    effect: &'static str,
    remedy: &'static str,
}

#[derive(Serialize)]
struct GarbageItem {
    file: String,
    why: &'static str,
}

impl VerifyReport {
    pub fn new(dir: &Path, findings: &Findings) -> Self {
        let verified = &findings.verified;
        let report = verified.opens.as_ref().ok();
        VerifyReport {
            dir: dir.to_string_lossy().into_owned(),
            member: findings.member.as_ref().map(|member| MemberItem {
                id: member.id.map(|id| Number(id.0)),
                doubt: member.doubt.map(|doubt| doubt.to_string()),
                outlook: member.outlook.map(Into::into),
                accepts_loss: member.accepts_loss,
                diverged: member.is_diverged,
            }),
            start: findings.start.as_ref().map(|start| match start {
                Ok(start) => StartItem {
                    refusal: None,
                    refuses_if_alone: start.refuses_if_alone,
                    salvages: start.salvages,
                    last_index: Some(Number(start.last_index.0)),
                    doubt: start.doubt.map(|doubt| doubt.to_string()),
                },
                Err(error) => StartItem {
                    refusal: Some(findings.refusal(error)),
                    ..StartItem::default()
                },
            }),
            clean: findings.is_clean(),
            opens: report.is_some(),
            refusal: verified.opens.as_ref().err().map(|it| findings.refusal(it)),
            first_index: report.map(|report| Number(report.first_index.0)),
            last_index: report.map(|report| Number(report.last_index.0)),
            proven_index: report.map(|report| Number(report.proven_index.0)),
            term: report.map(|report| Number(report.hard_state.term.0)),
            vote: report
                .and_then(|r| r.hard_state.vote)
                .map(|id| Number(id.0)),
            snapshot_index: report
                .and_then(|r| r.snapshot.as_ref())
                .map(|meta| Number(meta.last_index.0)),
            segments: verified.segments,
            records: verified.records,
            bytes: verified.bytes,
            problems: verified
                .problems
                .iter()
                .map(|it| ProblemItem::new(it, findings))
                .chain(findings.member_items(dir))
                .collect(),
            garbage: verified
                .garbage
                .iter()
                .map(|(file, why)| GarbageItem {
                    file: file.clone(),
                    why,
                })
                .collect(),
        }
    }
}

impl ProblemItem {
    pub fn new(problem: &Problem, findings: &Findings) -> Self {
        ProblemItem {
            file: problem.path.to_string_lossy().into_owned(),
            offset: problem.offset,
            what: problem.what.to_string(),
            effect: match problem.effect {
                Effect::Refuses => "refuses",
                Effect::FailsOnRead => "lurks",
                Effect::Heals => "heals",
            },
            remedy: findings.remedy(problem),
        }
    }
}
