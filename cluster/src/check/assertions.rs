//! Follows the programs' own assertions, which the Antithesis SDKs write as lines of JSON.

use std::collections::{BTreeMap, BTreeSet};

use afterimage_host::NodeId;
use afterimage_sim::plan::interned;
use afterimage_sim::report::Finding;
use afterimage_sim::verdict::RuleId;
use serde::Deserialize;
use serde_json::Value;

use super::assertion_fields;
use crate::model::{GuestRole, excerpt};

const NAME_CHARS_MAX: usize = 200;
const DETAIL_CHARS_MAX: usize = 600;
/// A program that puts values into its messages would have no end of them.
const POINTS_MAX: usize = 10_000;

#[derive(Deserialize)]
struct Line {
    antithesis_assert: Option<Assertion>,
    #[serde(default)]
    antithesis_setup: Value,
}

#[derive(Deserialize)]
struct Assertion {
    assert_type: AssertType,
    message: String,
    /// False if the line only declares the assertion.
    hit: bool,
    must_hit: bool,
    condition: bool,
    #[serde(default)]
    location: Value,
    #[serde(default)]
    details: Value,
}

#[derive(Deserialize, PartialEq, Clone, Copy)]
#[serde(rename_all = "lowercase")]
enum AssertType {
    Always,
    Sometimes,
    Reachability,
}

pub(crate) enum Heard {
    /// A declaration, or another event of the SDK.
    Other,
    SetupComplete,
    Evaluated {
        name: String,
        is_always: bool,
    },
    Broken(Finding),
}

#[derive(Default)]
pub(crate) struct Assertions {
    /// What the programs expect to reach at some time, and whether they have.
    pub points: BTreeMap<String, bool>,
    pub has_dropped_points: bool,
    /// An assertion or a test command that can fail was evaluated.
    pub can_fail: bool,
    /// The latest time of which an evaluated `always` or a test command can have known the nodes' data.
    pub checked_us: Option<u64>,
    /// Such a declaration checks something only if a workload drives the program.
    pub has_declared_unreachable: bool,
    /// The points that are an `always`. One that is never evaluated has checked nothing.
    pub always: BTreeSet<String>,
    /// The machines that have written an assertion.
    pub writers: BTreeSet<GuestRole>,
}

impl Assertions {
    /// The points are to be reached, whether or not a program declares them.
    pub fn expecting(points: impl Iterator<Item = String>) -> Self {
        Assertions {
            points: points.map(|name| (name, false)).collect(),
            ..Assertions::default()
        }
    }

    /// The error says why the line can't be read. It may have been a failure. `mask` hides secrets in
    /// the name and the details.
    pub fn follow(
        &mut self,
        role: GuestRole,
        line: &str,
        mask: impl Fn(&str) -> String,
    ) -> Result<Heard, String> {
        let salvaged = |error| {
            let fields = assertion_fields::salvage(line).map(Value::Object);
            let assertion = fields.and_then(|it| serde_json::from_value(it).ok());
            assertion.map(Some).ok_or(error)
        };
        let parsed = serde_json::from_str::<Line>(line);
        if (parsed.as_ref()).is_ok_and(|it| it.antithesis_setup["status"] == "complete") {
            return Ok(Heard::SetupComplete);
        }
        let parsed = parsed.map(|it| it.antithesis_assert);
        let Some(it) = parsed.or_else(salvaged).map_err(|it| it.to_string())? else {
            return Ok(Heard::Other);
        };
        self.writers.insert(role);
        let name = excerpt(&mask(&it.message), NAME_CHARS_MAX);
        let is_unreachable = it.assert_type == AssertType::Reachability && !it.must_hit;
        let is_always = it.assert_type == AssertType::Always;
        self.can_fail |= (is_unreachable || is_always) && it.hit;
        self.has_declared_unreachable |= is_unreachable;
        if it.must_hit {
            let is_reached = it.hit && (it.condition || it.assert_type != AssertType::Sometimes);
            if self.points.len() < POINTS_MAX || self.points.contains_key(&name) {
                *self.points.entry(name.clone()).or_default() |= is_reached;
                self.always.extend(is_always.then(|| name.clone()));
            } else {
                self.has_dropped_points = true;
            }
        }
        Ok(if !it.hit {
            Heard::Other
        } else if is_unreachable {
            Heard::Broken(it.violation(&name, role, "has reached what is unreachable", mask))
        } else if is_always && !it.condition {
            Heard::Broken(it.violation(&name, role, "has failed its assertion", mask))
        } else {
            Heard::Evaluated { name, is_always }
        })
    }
}

impl Assertion {
    fn violation(
        &self,
        name: &str,
        role: GuestRole,
        what: &str,
        mask: impl Fn(&str) -> String,
    ) -> Finding {
        let mut detail = format!("{role} {what}");
        if let Some(file) = self.location["file"].as_str() {
            detail += &format!(" at {file}:{}", self.location["begin_line"]);
        }
        if !self.details.is_null() && self.details != serde_json::json!({}) {
            detail += &format!(", with {}", self.details);
        }
        let (rule, detail) = (
            RuleId::Own(interned(name)),
            excerpt(&mask(&detail), DETAIL_CHARS_MAX),
        );
        match role {
            GuestRole::Node(number) => Finding::of_node(NodeId(number.into()), rule, detail),
            _ => Finding::new(rule, detail),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether the line is a failure, and what it says of its coverage point.
    fn read(kind: &str, must_hit: bool, hit: bool, condition: bool) -> (bool, Option<bool>) {
        let line = format!(
            r#"{{"antithesis_assert": {{"assert_type": "{kind}", "must_hit": {must_hit}, "hit": {hit},
                "condition": {condition}, "message": "m", "details": {{"ratio": NaN}}}}}}"#
        );
        let mut assertions = Assertions::default();
        let heard = assertions
            .follow(GuestRole::Node(1), &line, str::to_owned)
            .unwrap();
        (
            matches!(heard, Heard::Broken(_)),
            assertions.points.remove("m"),
        )
    }

    #[test]
    fn each_kind_of_assertion_has_its_documented_meaning() {
        // The results are those of a declaration, of a false condition and of a true one.
        let (yes, no) = (Some(true), Some(false));
        for (kind, must_hit, expected) in [
            ("always", true, [(false, no), (true, yes), (false, yes)]),
            (
                "always",
                false,
                [(false, None), (true, None), (false, None)],
            ),
            ("sometimes", true, [(false, no), (false, no), (false, yes)]),
            (
                "reachability",
                true,
                [(false, no), (false, yes), (false, yes)],
            ),
            (
                "reachability",
                false,
                [(false, None), (true, None), (true, None)],
            ),
        ] {
            let found = [(false, false), (true, false), (true, true)]
                .map(|(hit, condition)| read(kind, must_hit, hit, condition));
            assert_eq!(found, expected, "{kind}, {must_hit}");
        }
    }

    #[test]
    fn a_failure_counts_whatever_its_details_are() {
        let fields = r#""assert_type":"always","must_hit":true,"hit":true,"message":"a, b""#;
        let deep = "[".repeat(500) + &"]".repeat(500);
        let decoy = r#"{"x": nan, "y": "},\"", "condition": true}"#;
        for details in [r#""\ud800""#, "1e999", "{'x': None}", &deep, decoy] {
            for condition in [true, false] {
                let first = format!(r#""details":{details},{fields},"condition":{condition}}}}}"#);
                let cut = format!(r#"{fields},"condition":{condition},"details":[{details},"#);
                for rest in [first, cut] {
                    let line = format!(r#"{{"antithesis_assert": {{{rest}"#);
                    let heard =
                        Assertions::default().follow(GuestRole::Node(1), &line, str::to_owned);
                    let is_broken = matches!(heard.unwrap(), Heard::Broken(_));
                    assert_eq!(is_broken, !condition, "{line}");
                }
            }
        }
    }

    #[test]
    fn an_assertion_that_cannot_be_read_is_an_error() {
        let follow = |line| Assertions::default().follow(GuestRole::Final, line, str::to_owned);
        assert!(follow(r#"{"antithesis_assert": {"hit": true}}"#).is_err());
        assert!(follow("half a line").is_err());
        let setup = follow(r#"{"antithesis_setup": {"status": "complete"}}"#);
        assert!(matches!(setup, Ok(Heard::SetupComplete)));
    }

    #[test]
    fn a_name_is_masked() {
        let line = r#"{"antithesis_assert": {"assert_type": "always", "must_hit": true, "hit": true,
            "condition": false, "message": "login with secret"}}"#;
        let mut assertions = Assertions::default();
        let heard = assertions.follow(GuestRole::Final, line, |text| {
            text.replace("secret", "{$PW}")
        });
        assert!(
            matches!(heard, Ok(Heard::Broken(finding)) if finding.rule.to_string() == "login with {$PW}")
        );
        assert!(assertions.points.contains_key("login with {$PW}"));
    }
}
