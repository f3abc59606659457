//! Builds the regression tests into the program, so that its search starts from them in any directory.
#![allow(clippy::disallowed_methods)] // A build script reads real files.

use std::error::Error;
use std::path::Path;
use std::{env, fs};

// Only its features are wanted: see `Cargo.toml`.
use syn as _;

fn main() -> Result<(), Box<dyn Error>> {
    // A link, which `cargo package` follows.
    println!("cargo::rerun-if-changed=seeds");
    let mut texts = Vec::new();
    for entry in fs::read_dir("seeds")? {
        let path = entry?.path();
        if path
            .extension()
            .is_some_and(|extension| extension == "toml")
        {
            texts.push(String::from_utf8_lossy(&fs::read(path)?).into_owned());
        }
    }
    texts.sort();
    let listing = Path::new(&env::var("OUT_DIR")?).join("regressions.rs");
    Ok(fs::write(listing, format!("&{texts:?}"))?)
}
