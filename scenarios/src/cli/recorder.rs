//! The argument that chooses the recorder's back end.

use afterimage_recorder::Backend;
use clap::Args;

#[derive(Debug, Args)]
pub struct RecorderArgs {
    /// How to record: fuse, ptrace (needs no privileges), or auto for FUSE where it works
    /// [default: $AFTERIMAGE_RECORDER, or auto]
    #[arg(long = "recorder", value_name = "R")]
    pub backend: Option<Backend>,
}
