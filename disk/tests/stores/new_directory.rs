//! The fix for the files of a new directory gives each file a deadline that follows its writes.

use afterimage_disk::explore::Explore;
use afterimage_disk::std_fs as fs;

use super::{failure, unwrapped};

/// Commits two files with a rename. `finish` then writes the `later` files, before the
/// acknowledgement.
fn explanation(finish: fn() -> std::io::Result<()>, later: &[&str]) -> String {
    let explored = Explore::new().depth(1).run(
        |_, acks| {
            fs::create_dir("db")?;
            fs::write("db/manifest", "data")?;
            fs::write("db/tmp", "data")?;
            fs::rename("db/tmp", "db/current")?;
            finish()?;
            acks.ack(());
            Ok(())
        },
        |_, acked| {
            let has = |path: &str| fs::read(path).is_ok_and(|bytes| bytes == b"data");
            let opens = has("db/current") && has("db/manifest");
            if fs::read("db/current").is_ok() && !opens {
                return Err("it does not open".into());
            }
            if !acked.is_empty() && !(opens && later.iter().all(|path| has(path))) {
                return Err("data is lost".into());
            }
            Ok(())
        },
    );
    unwrapped(&failure(explored).explanation)
}

const FIRST_TWO: &str =
    "fsync db/{manifest, tmp}, each after its last write and before the rename (6)";

#[test]
fn a_file_that_is_created_after_the_first_deadline_has_its_own() {
    let text = explanation(|| fs::write("db/log", "data"), &["db/log"]);
    let fix = format!("{FIRST_TWO}. Also fsync db/log after the write (8), before acknowledging");
    assert!(text.contains(&fix), "{text}");
}

#[test]
fn later_files_share_a_later_deadline() {
    let finish = || {
        fs::write("db/log", "data")?;
        fs::write("db/index", "data")
    };
    let text = explanation(finish, &["db/log", "db/index"]);
    let later = "fsync db/{log, index}, each after its last write and before acknowledging";
    assert!(
        text.contains(&format!("{FIRST_TWO}. Also {later}")),
        "{text}"
    );
}

#[test]
fn a_path_that_is_written_again_is_not_due_after_its_last_write() {
    let text = explanation(|| fs::write("db/tmp", "more"), &[]);
    assert!(
        text.contains("fsync db/tmp after the write (5), before the rename (6)"),
        "{text}"
    );
    assert!(!text.contains("last write"), "{text}");
}
