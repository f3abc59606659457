//! The program `afterimage`. Its commands are in the library beside this file.

// Disks are forked and dropped by the million: half of an exploration's time
// would go into the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    afterimage::main()
}
