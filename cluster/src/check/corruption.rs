//! Recognises the reports of allocators and runtimes that have found their memory corrupt.
//!
//! They end the process with `SIGABRT` or an exit code, as a program does that gives up after an I/O
//! error. Only the report tells the two apart.

/// glibc's `malloc_printerr` prints one of these functions, and then one of [`GLIBC_COMPLAINTS`].
const GLIBC_FUNCTIONS: [&str; 9] = [
    "free(): ",
    "malloc(): ",
    "realloc(): ",
    "malloc_consolidate(): ",
    "munmap_chunk(): ",
    "mremap_chunk(): ",
    "tcache_thread_shutdown(): ",
    "int_mallinfo(): ",
    "__malloc_info(): ",
];
/// They tell such a report from that of `perror`, whose texts begin with a capital letter.
const GLIBC_COMPLAINTS: [&str; 10] = [
    "corrupted",
    "double free",
    "invalid",
    "largebin",
    "memory corruption",
    "mismatching",
    "smallbin",
    "too many chunks",
    "unaligned",
    "unsorted",
];
const OTHER_REPORTS: [&str; 18] = [
    // glibc
    "double free or corruption",
    "corrupted size vs. prev_size",
    "corrupted double-linked list",
    "*** stack smashing detected ***",
    "*** buffer overflow detected ***",
    "Fatal glibc error: malloc",
    "sysmalloc: Assertion",
    // The sanitizers
    "ERROR: AddressSanitizer: ",
    "WARNING: MemorySanitizer: ",
    // jemalloc, tcmalloc and mimalloc
    "<jemalloc>: size mismatch detected",
    "Attempt to free invalid pointer",
    "double free detected",
    "corrupted free list entry",
    "mi_free: invalid",
    // Go, and the debug builds of Rust
    "fatal error: found bad pointer in Go heap",
    "fatal error: found pointer to free object",
    "fatal error: concurrent map",
    "unsafe precondition(s) violated",
];

/// The words that make this line such a report. They have no address or process ID, so each run that
/// meets the bug has the same ones.
pub(crate) fn reported_corruption(line: &str) -> Option<&str> {
    let of_glibc = GLIBC_FUNCTIONS.iter().find_map(|function| {
        let report = &line[line.find(function)?..];
        let mut complaints = GLIBC_COMPLAINTS.iter();
        let complaint = complaints.find(|words| report[function.len()..].starts_with(*words))?;
        Some(&report[..function.len() + complaint.len()])
    });
    let other = || OTHER_REPORTS.into_iter().find(|words| line.contains(words));
    of_glibc.or_else(|| other().map(|words| words.trim_end_matches([':', ' '])))
}

#[test]
fn a_report_of_corruption_is_told_from_an_ordinary_error() {
    for (line, words) in [
        (
            "saving...free(): double free detected in tcache 2",
            Some("free(): double free"),
        ),
        ("malloc(): corrupted top size", Some("malloc(): corrupted")),
        (
            "*** stack smashing detected ***: terminated",
            Some("*** stack smashing detected ***"),
        ),
        (
            "==7==ERROR: AddressSanitizer: heap-use-after-free on address 0x60",
            Some("ERROR: AddressSanitizer"),
        ),
        ("malloc(): Cannot allocate memory", None),
        ("realloc(): Invalid argument", None),
        ("PANIC: could not fsync file: Input/output error", None),
        ("fatal: the log is corrupted", None),
    ] {
        assert_eq!(reported_corruption(line), words, "{line}");
    }
}
