//! Compares the simulated disk with what power cuts left on real filesystems (`data/*.json`, in the
//! format of `src/litmus/file.rs`). A *profile* is the disk's model of one filesystem, and
//! posix-worst is the most permissive. A `Row` compares one test on one filesystem with a profile.

use afterimage_disk::disk::Profile;
use afterimage_disk::litmus::{Row, Suite, compare};

const WORST: &str = Profile::POSIX_WORST.name;

/// Compares the tests of a file with the profiles, which must permit all that was observed.
fn compared(json: &str) -> Vec<Row> {
    let rows = compare(&json.parse().unwrap(), None).unwrap();
    let unsound: Vec<&Row> = rows.iter().filter(|row| !row.missing.is_empty()).collect();
    assert!(unsound.is_empty(), "{unsound:#?}");
    rows
}

/// Whether a power cut after `ops` may leave `content`.
fn can_leave(profile: Profile, setup: &str, ops: &str, content: &str) -> bool {
    let test = format!(
        r#"{{"name": "t", "setup": [{setup}], "steps": [{{"label": "done", "ops": [{ops}]}}],
             "observed": {{"{profile}": {{"done": [{content}]}}}}}}"#
    );
    let suite: Suite = format!(r#"{{"tests": [{test}]}}"#).parse().unwrap();
    let rows = compare(&suite, Some(profile)).unwrap();
    rows[0].missing.is_empty()
}

#[test]
fn profiles_can_leave_what_became_of_directories_and_links() {
    let rows = compared(include_str!("data/names.json"));
    // 2 profiles for each of 32 tests on 6 filesystems; btrfs can't run the 3 that shift bytes.
    assert_eq!(rows.len(), 2 * (32 * 6 - 3));
}

/// Expectations by hand: every profile can leave the contents in `always`, only posix-worst those
/// in `worst`, and no profile those in `never`.
#[test]
fn a_litmus_file_can_use_directories_links_and_fallocate() {
    #[track_caller]
    fn check(setup: &str, ops: &str, always: &[&str], worst: &[&str], never: &[&str]) {
        for profile in [Profile::POSIX_WORST, Profile::EXT4_ORDERED, Profile::XFS] {
            let can = |content: &&&str| can_leave(profile, setup, ops, content);
            let reached = |contents: &[&str]| contents.iter().filter(can).count();
            assert_eq!(reached(always), always.len(), "{profile}: {ops}");
            let expected = if profile.name == WORST {
                worst.len()
            } else {
                0
            };
            assert_eq!(reached(worst), expected, "{profile}: {ops}");
            assert_eq!(reached(never), 0, "{profile}: {ops}");
        }
    }
    let file = r#"{"op": "create_dir", "dir": "d"}, {"op": "create", "file": "d/f"},
                  {"op": "append", "file": "d/f", "byte": "A", "len": 8192}"#;
    check(
        file,
        r#"{"op": "rename", "from": "d", "to": "e"}, {"op": "link", "from": "e/f", "to": "g"}"#,
        &[
            r#"{"d/f": "A8192"}"#,
            r#"{"e/f": "A8192"}"#,
            r#"{"e/f": "A8192", "g": "A8192"}"#,
        ],
        &[r#"{"d/f": "A8192", "g": "A8192"}"#],
        &["{}", r#"{"g": "A8192"}"#, r#"{"e/f": "A8192", "g": ""}"#],
    );
    check(
        file,
        r#"{"op": "create_dir", "dir": "e"}, {"op": "exchange", "a": "d", "b": "e"},
           {"op": "remove_dir", "dir": "d"}, {"op": "fsync_dir", "dir": "e"}"#,
        &[r#"{"e/f": "A8192"}"#],
        &[],
        &["{}"],
    );
    check(
        file,
        r#"{"op": "punch_hole", "file": "d/f", "offset": 0, "len": 8192}"#,
        &[r#"{"d/f": "A8192"}"#, r#"{"d/f": ".8192"}"#],
        &[r#"{"d/f": ".4096 A4096"}"#],
        &[r#"{"d/f": ""}"#],
    );
    check(
        file,
        r#"{"op": "insert", "file": "d/f", "offset": 0, "len": 4096},
           {"op": "zero_range", "file": "d/f", "offset": 4096, "len": 4096},
           {"op": "collapse", "file": "d/f", "offset": 0, "len": 4096},
           {"op": "fsync", "file": "d/f"}"#,
        &[r#"{"d/f": ".4096 A4096"}"#],
        &[],
        &[r#"{"d/f": "A8192"}"#],
    );
}

fn count(row: &Row) -> String {
    row.reachable.map_or("-".to_owned(), |n| n.to_string())
}

/// A profile must be *sound* (it permits all that was observed) and *tight* (it permits little
/// else). The snapshot lists the numbers of observed and of permitted states.
#[test]
fn profiles_can_leave_what_real_filesystems_left_and_little_else() {
    let rows = compared(include_str!("data/litmus.json"));
    assert_eq!(rows.len(), 12 * 6 * 2); // tests, filesystems, profiles for each

    let mut table = String::new();
    for of_test in rows.chunk_by(|a, b| a.name == b.name) {
        let (worst, own): (Vec<&Row>, Vec<&Row>) =
            of_test.iter().partition(|row| row.profile == WORST);
        let worst = worst[0];
        table += &format!("{:<22} posix-worst {:>8}\n", worst.name, count(worst));
        for row in own {
            let (profile, observed) = (row.profile, row.observed);
            table += &format!("  {profile:<20} {observed:>3} of {:>8}\n", count(row));
            assert_tight(row);
            assert_far_narrower(row, worst);
        }
    }
    insta::assert_snapshot!(table);
}

fn assert_tight(row: &Row) {
    let limit = row.observed * permitted_per_observed(row);
    let is_tight = row.reachable.is_some_and(|reachable| reachable <= limit);
    assert!(is_tight || shows_stale_blocks(row), "{row:?}");
}

/// The limit on permitted states per observed state. It is high for overwrites in place: each of
/// several blocks may be torn anywhere, and only a few of these states were observed.
fn permitted_per_observed(row: &Row) -> usize {
    let in_place = ["inplace_over", "two_files_reorder"].contains(&&*row.name);
    match row.profile {
        "btrfs" | "ext4-journal" => 5,
        _ if in_place => 1250,
        _ => 30,
    }
}

/// Whether old blocks may show: their content can be anything.
fn shows_stale_blocks(row: &Row) -> bool {
    row.profile == "ext4-writeback" && ["trunc_append", "rename_over_nosync"].contains(&&*row.name)
}

/// A profile is worth something only if it leaves less than posix-worst.
fn assert_far_narrower(row: &Row, worst: &Row) {
    // `unlink_order` is only two unlinks, so even posix-worst has few states.
    let times = if row.name == "unlink_order" { 1 } else { 80 };
    // Without a number, posix-worst leaves more than can be counted.
    if let Some(worst) = worst.reachable {
        assert!(worst >= times * row.reachable.unwrap(), "{row:?}");
    }
}
