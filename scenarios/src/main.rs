//! The program `afterimage`. Its commands are in the library beside this file.

mod allocator;

#[global_allocator]
static ALLOCATOR: allocator::Allocator = allocator::Allocator;

fn main() -> std::process::ExitCode {
    afterimage::main()
}
