//! Runs the inspector on a directory whose files may hold any bytes.

use std::path::Path;
use std::sync::Arc;

use afterimage_engine::Error;
use afterimage_engine::inspect::Inspector;

use crate::memory::Memory;

/// Runs `dump`, `verify` and `propose`. None of them may fail, or change a file.
pub fn inspect(disk: &Memory, dir: &str) {
    let before = disk.contents();
    if let Ok(inspector) = Inspector::open(Arc::new(disk.clone()), Path::new(dir)) {
        let mut items = 0;
        let dumped = inspector.dump(|_| {
            items += 1;
            Ok::<_, Error>(())
        });
        dumped.expect("memory does not fail");
        // A loose bound: a damaged file must not make the dump far larger than the files.
        let bytes: usize = before.values().map(Vec::len).sum();
        assert!(items <= 100 + 3 * bytes, "{items} items in {bytes} bytes");
        let is_clean = inspector.verify().expect("memory does not fail").is_clean();
        match inspector.propose() {
            Ok(repair) if is_clean => {
                let is_empty = repair.actions.is_empty() && repair.unmended.is_empty();
                assert!(is_empty, "a repair of a clean directory: {repair:?}");
            }
            // `Misuse`: a repair needs a new segment generation, and the damage used the highest.
            Ok(_) | Err(Error::Misuse(_)) => {}
            Err(e) => panic!("memory does not fail: {e}"),
        }
    }
    assert_eq!(disk.contents(), before);
}
