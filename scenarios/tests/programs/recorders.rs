//! The choice of the recorder's back end, and its diagnostics.

use std::process::Output;

use afterimage_prerequisites::{children, require};

use crate::machine::{fuse, ptrace};

fn test(variables: &[(&str, &str)], options: &[&str]) -> (Output, String) {
    let dir = tempfile::tempdir().unwrap();
    let mut command = children::command(env!("CARGO_BIN_EXE_afterimage"));
    command.current_dir(&dir).envs(variables.iter().copied());
    command
        .args(["test", "--jobs=1", "--time=30m"])
        .args(options)
        .args(["touch", "a"]);
    let output = command.output().unwrap();
    let text = String::from_utf8([&*output.stdout, &*output.stderr].concat()).unwrap();
    (output, text)
}

#[test]
fn the_option_beats_the_variable_and_the_report_names_the_back_end() {
    require!(ptrace());
    let variables = [("AFTERIMAGE_RECORDER", "fuse"), ("AFTERIMAGE_LOG", "trace")];
    let (output, text) = test(
        &variables,
        &["--recorder=ptrace", "--verbose", "--integrity"],
    );
    assert!(
        output.status.success() && text.contains("recorded with ptrace"),
        "{text}"
    );
    assert!(text.contains(r#"op=Create { path: "a""#), "{text}");
}

#[test]
fn fuse_is_preferred() {
    require!(fuse());
    let (_, text) = test(&[("AFTERIMAGE_RECORDER", "auto")], &["--json=-"]);
    assert!(text.contains(r#""recorder": "fuse""#), "{text}");
}

#[test]
fn wrong_names_are_errors() {
    for (variables, options, expected) in [
        (&[][..], &["--recorder=x"][..], r#""x" is not a recorder"#),
        (
            &[("AFTERIMAGE_RECORDER", "x")],
            &[],
            r#"AFTERIMAGE_RECORDER: "x" is not"#,
        ),
        (
            &[("AFTERIMAGE_LOG", "x")],
            &[],
            r#"AFTERIMAGE_LOG: "x" is not a level"#,
        ),
    ] {
        let (output, text) = test(variables, options);
        assert!(
            output.status.code() == Some(2) && text.contains(expected),
            "{text}"
        );
    }
}
