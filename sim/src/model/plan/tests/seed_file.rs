//! Tests the parser of *seed files* (TOML: a plan and its expected verdicts). The helpers are in

use std::str::FromStr;

use crate::model::plan::seed_file::{Expectation, SeedFile};
use crate::model::verdict::Verdict;

#[track_caller]
fn assert_refused(text: &str, expected: &str) {
    assert_eq!(text.parse::<SeedFile>().unwrap_err().to_string(), expected);
}

#[test]
fn refusals_of_seed_files() {
    let plan = "plan = '''\nplan 1\nscenario raft-3\ns1 evict n1\n'''\n";
    let pass = "about = ''\nexpect = [{ verdict = 'pass' }]\n";
    let whole = format!("{pass}{plan}");
    assert!(SeedFile::from_str(&whole).is_ok());

    // Lines are counted in the file, however the string with the plan is written.
    assert_refused(&whole.replace(" n1", ""), "line 6: target is missing");
    assert_refused(
        &whole.replace("'''\nplan", "'''plan").replace(" n1", ""),
        "line 5: target is missing",
    );
    assert_refused(
        &format!("{pass}plan = \"plan 6\""),
        "line 3: plan version 6, this build knows up to 5",
    );
    assert_refused(
        "# a bare plan\nplan 1\nnet x=1",
        "line 3: unknown key `x`; \
        known: latency_us, loss, duplicate, reorder, reorder_us_max, \
         corrupt, uneven, bandwidth",
    );

    for first in ["scenario raft-3", "net loss=1/9", "Plan 1", "plan1", "plan"] {
        assert_refused(
            &format!("# why\n{first}\ns1 kill n1"),
            &format!("line 2: expected `plan 5`, found `{first}`"),
        );
    }
    assert_refused("", "line 1: expected `plan 5`, found nothing");

    assert_refused(pass, "line 1: missing field `plan`");
    assert_refused(plan, "line 1: missing field `about`");
    assert_refused(
        &whole.replace("about", "abuot"),
        "line 1: unknown field `abuot`, expected one of `about`, `expect`, `reaches`, `plan`, `cluster`",
    );
    assert_refused(
        &whole.replace("verdict", "mutnat = 'x', verdict"),
        "line 2: unknown field `mutnat`, expected `mutant` or `verdict`",
    );
    assert_refused(
        &whole.replace("{ verdict = 'pass' }", ""),
        "line 2: `expect` is empty, so the file would check nothing",
    );
    assert_refused(
        &whole.replace("'pass'", "'fail(x)'"),
        "line 2: unknown invariant `x`; \
         verdicts are pass, fail(INVARIANT), vacuous, nondeterministic",
    );
    assert_refused(
        &whole.replace(
            "[{",
            "[{ mutant = 'm', verdict = 'pass' },\n{ mutant = 'm',",
        ),
        "line 3: a second expectation for mutant `m`",
    );
    assert_refused(
        &whole.replace("[{", "[{ verdict = 'vacuous' },\n{"),
        "line 3: a second expectation for the engine itself",
    );
    assert_refused(
        "about = ",
        "line 1: string values must be quoted, expected literal string",
    );
}

/// The text form that people edit and review.
#[test]
fn a_seed_file_as_text() {
    let text = r#"about = "Renamed into place before its bytes were synced."
expect = [
  { mutant = "snapshot-not-synced", verdict = "fail(acked-durable)" },
  { verdict = "pass" },
]
plan = '''
plan 1
scenario raft-3
seed 0x51f0
s7 @900 crash n1 op=rename:snapshot nth=1 point=after down=500
'''
"#;
    assert_eq!(text.parse::<SeedFile>().unwrap().to_string(), text);
}

#[test]
fn a_bare_plan_is_expected_to_pass() {
    let file = "# why\nplan 1\nscenario raft-3\ns1 evict n1"
        .parse::<SeedFile>()
        .unwrap();
    let pass = Expectation {
        mutant: None,
        verdict: Verdict::Pass,
    };
    assert_eq!(file.expect, [pass]);
    assert_eq!(file.plan.steps.len(), 1);
}

#[test]
fn a_rewritten_file_keeps_its_coverage_points() {
    let text = "about = 'a'\nexpect = [{ verdict = 'pass' }]\nreaches = ['torn-tail']\n\
                plan = \"plan 1\\nscenario store\"";
    let file: SeedFile = text.parse().unwrap();
    assert!(file.to_string().contains("torn-tail"), "{file}");
}

#[test]
fn names_are_taken_as_the_options_take_them() {
    let read = |mutant: &str, scenario: &str, profile: &str| {
        let text = format!(
            "about = 'x'\nexpect = [{{ mutant = '{mutant}', verdict = 'pass' }}]\n\
             plan = '''\nplan 4\nscenario {scenario}\ndisk profile={profile}\n'''"
        );
        let bugs = [crate::model::mutants::MutantInfo::of_member(
            "ack-before-sync",
            "",
        )];
        SeedFile::read(&text, None, &bugs).unwrap().to_string()
    };
    assert_eq!(
        read("Ack-Before-Sync", "Raft-5", "Ext4"),
        read("ack-before-sync", "raft-5", "ext4-ordered")
    );
}
