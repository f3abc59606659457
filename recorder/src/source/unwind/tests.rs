//! Tests that unwinding a stack of garbage terminates, without a panic.

use std::path::PathBuf;

use proptest::prelude::*;

use super::*;

/// A stack word as (kind, random number). Kinds 0 and 1 become code addresses, 2 a pointer into the
/// stack, and 3 stays random.
fn word() -> impl Strategy<Value = (u8, u64)> {
    (0_u8..4, any::<u64>())
}

proptest! {
    /// The stack is a vector in this process, and the code is this program's own.
    #[test]
    fn every_stack_ends(words in prop::collection::vec(word(), 1..500), pc in any::<u64>()) {
        let process = Process::open(std::process::id()).unwrap();
        let modules = Modules::new(PathBuf::from("/nowhere"));
        let here = word as fn() -> _ as usize as u64;
        let maps = process.read_maps(&modules);
        let code = maps.at(here).unwrap();
        prop_assert!(matches!(code.holds, Holds::Code(..)));
        let in_code = |n: u64| code.from + 1 + n % (code.to - code.from - 1);

        let mut stack = vec![0_u64; words.len()];
        let sp = stack.as_ptr() as u64;
        for (to, (kind, n)) in stack.iter_mut().zip(&words) {
            *to = match kind {
                0 | 1 => in_code(*n),
                2 => sp + n % (8 * words.len() as u64),
                _ => *n,
            };
        }
        let pc = in_code(pc);
        let sites = super::stack(&process, &modules, Registers { sp, pc }).unwrap().sites;
        prop_assert!((1..=FRAMES_MAX).contains(&sites.len()));
    }
}
