//! A failure on `posix-worst` says whether it also occurs on ext4.

use afterimage_disk::disk::Profile;
use afterimage_disk::explore::Explore;

use super::log::Variant;
use super::{explore, failure, unwrapped};

fn explanation(options: Explore, variant: Variant) -> String {
    unwrapped(&failure(explore(options.depth(1), variant)).explanation)
}

#[test]
fn a_failure_says_whether_it_needs_the_worst_profile() {
    let on_ext4 = Explore::new().profile(Profile::EXT4_ORDERED);
    let anywhere = explanation(Explore::new(), Variant::NoSync);
    assert!(
        anywhere.ends_with("also occurs on ext4-ordered."),
        "{anywhere}"
    );
    assert!(!explanation(on_ext4, Variant::NoSync).contains("ext4"));

    // On ext4, the sync of a new file also persists its directory entry.
    explore(on_ext4.depth(1), Variant::NoDirSync).assert();
    let only_posix = explanation(Explore::new(), Variant::NoDirSync);
    assert!(only_posix.contains("needs posix-worst"), "{only_posix}");
    let sampled = explanation(Explore::new().seeds(200), Variant::NoDirSync);
    assert!(sampled.contains("Others may show it there"), "{sampled}");
}
