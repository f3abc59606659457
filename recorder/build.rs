//! Builds the `LD_PRELOAD` library that reports the calls which FUSE can't see, such as `syncfs`.
//! If that fails, leaves an empty file: the recorder then works without it, and says so.
#![allow(clippy::disallowed_methods)] // A build script reads and writes files.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

const SOURCE: &str = "preload/preload.rs";

fn main() {
    println!("cargo::rustc-check-cfg=cfg(preload)");
    println!("cargo::rerun-if-changed=preload");
    println!("cargo::rerun-if-changed=src/mount/codes.rs");
    println!("cargo::rerun-if-changed=src/source/tasks/table.rs");
    let directory = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it"));
    let library = directory.join("preload.so");
    if let Err(error) = build(&library) {
        println!("cargo::warning=the preloaded library could not be built: {error}");
        std::fs::write(&library, "").expect("OUT_DIR is writable");
    }
}

fn build(library: &Path) -> Result<(), String> {
    let variable = |name| env::var(name).unwrap_or_default();
    let system = variable("CARGO_CFG_TARGET_OS");
    let processor = variable("CARGO_CFG_TARGET_ARCH");
    if system != "linux" || !["x86_64", "aarch64"].contains(&&*processor) {
        return Err(format!(
            "it does not know the system calls of {system} on {processor}"
        ));
    }
    let mut rustc = Command::new(env::var_os("RUSTC").expect("cargo sets it"));
    rustc.args([
        SOURCE,
        "--edition=2024",
        "--crate-type=cdylib",
        "--cfg=preload",
        "--target",
        &variable("TARGET"),
    ]);
    // Link no libc, so that it loads with any, and with none.
    rustc.args([
        "-Cpanic=abort",
        "-Copt-level=s",
        "-Cstrip=symbols",
        "-Clink-arg=-nostdlib",
    ]);
    if variable("CARGO_CFG_TARGET_ENV") == "musl" {
        rustc.arg("-Ctarget-feature=-crt-static");
    }
    if let Some(linker) = env::var_os("RUSTC_LINKER") {
        let mut option = std::ffi::OsString::from("linker=");
        option.push(linker);
        rustc.arg("-C").arg(option);
    }
    let output = rustc
        .arg("-o")
        .arg(library)
        .output()
        .map_err(|error| error.to_string())?;
    if output.status.success() {
        return Ok(());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    let reason = errors.lines().next().unwrap_or("no reason given");
    Err(reason.to_owned())
}
