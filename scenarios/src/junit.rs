//! What `--junit` writes. CI systems look only at the test cases, so each command adds a failure for
//! what gives it status 1, and an error for what makes it inconclusive.

use std::collections::BTreeMap;
use std::time::Duration;

use quick_junit::{NonSuccessKind, Report, TestCase, TestCaseStatus, TestSuite};

use crate::out::Sink;

/// How the report's root element begins, without white space.
pub const ROOT: &str = r#"<testsuitesname="afterimage""#;

pub struct Junit {
    sink: Sink,
    suites: BTreeMap<String, Vec<TestCase>>,
}

impl Junit {
    pub fn new(sink: Sink) -> Self {
        Junit {
            sink,
            suites: BTreeMap::new(),
        }
    }

    pub fn add(&mut self, suite: &str, name: &str, status: TestCaseStatus) -> &mut TestCase {
        let cases = self.suites.entry(suite.to_owned()).or_default();
        cases.push(TestCase::new(name, status));
        cases.last_mut().expect("it was added").set_classname(suite)
    }

    /// Adds a reason for which the command proves less than it was meant to.
    pub fn add_gap(&mut self, suite: &str, what: &str) {
        self.add(suite, what, error(what));
    }

    pub fn write(self, wall_s: f64) {
        let mut report = Report::new("afterimage");
        report.set_time(Duration::try_from_secs_f64(wall_s).unwrap_or_default());
        for (name, cases) in self.suites {
            let mut suite = TestSuite::new(name);
            suite.add_test_cases(cases);
            report.add_test_suite(suite);
        }
        let xml = report.to_string().expect("UTF-8 is all it needs");
        // XML forbids these two, but the library removes only control characters.
        let xml = xml.replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}");
        self.sink.write(xml.as_bytes());
    }
}

pub fn passed() -> TestCaseStatus {
    TestCaseStatus::success()
}

pub fn failure(kind: &str, message: &str, description: &str) -> TestCaseStatus {
    let mut status = TestCaseStatus::non_success(NonSuccessKind::Failure);
    status
        .set_type(kind)
        .set_message(message)
        .set_description(description);
    status
}

pub fn error(message: &str) -> TestCaseStatus {
    let mut status = TestCaseStatus::non_success(NonSuccessKind::Error);
    status.set_message(message);
    status
}

pub fn skipped(message: &str) -> TestCaseStatus {
    let mut status = TestCaseStatus::skipped();
    status.set_message(message);
    status
}
