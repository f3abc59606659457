//! A failure on `posix-worst` says whether it also occurs on ext4.

use afterimage_disk::disk::Profile;
use afterimage_disk::explore::Explore;
use afterimage_disk::std_fs as fs;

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
    assert!(sampled.contains("It is not known whether"), "{sampled}");
}

#[test]
fn a_bug_with_another_message_on_ext4_does_not_need_the_worst_profile() {
    let explored = Explore::new().depth(1).run(
        |_, acks| {
            fs::create_dir("first")?;
            fs::create_dir("second")?;
            fs::create_dir("third")?;
            acks.ack(());
            Ok(())
        },
        |_, acked| match ["first", "second"].map(|path| fs::metadata(path).is_ok()) {
            // ext4 persists directory entries in order.
            [false, true] => Err("it is corrupt".into()),
            [_, false] if !acked.is_empty() => Err("it is lost".into()),
            _ => Ok(()),
        },
    );
    let failure = failure(explored);
    assert!(failure.what.contains("corrupt"), "{failure}");
    let text = unwrapped(&failure.explanation);
    assert!(text.contains("also fails on ext4-ordered"), "{text}");
}
