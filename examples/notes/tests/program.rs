//! Crash-tests the unmodified binary.

use afterimage_recorder::Test;

#[test]
fn printed_notes_survive() {
    Test::new([env!("CARGO_BIN_EXE_notes"), "1", "2", "3"])
        .check(|dir, printed| {
            let Some(last) = printed.last() else {
                return Ok(());
            };
            let found = notes::read(dir).unwrap_or_default();
            if found >= *last {
                Ok(())
            } else {
                Err(format!("{last} was saved, and there is {found:?}"))
            }
        })
        .assert();
}
