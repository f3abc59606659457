//! Appends to a log, and then notes the log's length in a second file. It lacks one sync.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::thread::sleep;
use std::time::Duration;

use antithesis_sdk::prelude::*;
use antithesis_sdk::serde_json::json;

fn main() -> io::Result<()> {
    antithesis_init();
    let open = |path| OpenOptions::new().create(true).append(true).open(path);
    let (mut log, mut tally) = (open("/data/log")?, open("/data/tally")?);
    File::open("/data")?.sync_all()?;
    let (logged, counted) = (log.metadata()?.len(), tally.metadata()?.len());
    assert_always!(
        logged >= counted,
        "the log has all that was counted",
        &json!({"logged": logged, "counted": counted})
    );
    assert_sometimes!(counted > 0, "a restart finds data");
    loop {
        log.write_all(b"x")?;
        // The fix: log.sync_data()?;
        tally.write_all(b"x")?;
        tally.sync_data()?;
        sleep(Duration::from_millis(100));
    }
}
