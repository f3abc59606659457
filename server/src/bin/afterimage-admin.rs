//! The operator's commands as a program, for any cluster. `docs/operating.md` has the procedures.

use std::process::ExitCode;

use afterimage_server::Admin;
use clap::Parser;

#[derive(Parser)]
#[command(name = "afterimage-admin", version)]
struct Arguments {
    #[command(flatten)]
    admin: Admin,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match Arguments::parse().admin.run(None, std::io::stdout()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("afterimage-admin: {error}");
            ExitCode::FAILURE
        }
    }
}
