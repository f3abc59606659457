//! A mount on a user's own wrapper of the simulated disk.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, OpenOptionsExt};

use afterimage_disk::explore::Explore;
use afterimage_disk::std_fs;
use afterimage_testing::hooked;

#[test]
fn a_synchronous_write_makes_only_its_own_page_durable() {
    let mount = afterimage_libc::mount("/sim");
    for (offset, is_durable) in [(0, true), (8192, false)] {
        macro_rules! explored {
            ($explore:expr) => {
                $explore.run(
                    |disk, acks| {
                        std_fs::on(std::sync::Arc::new(hooked(disk, |_| Ok(()))), || {
                            let file = File::create("/sim/f")?;
                            file.set_len(9000)?;
                            file.sync_all()?;
                            File::open("/sim")?.sync_all()?;
                            file.write_all_at(&[1], 8192)?;
                            let mut options = File::options();
                            options.write(true).custom_flags(libc::O_DSYNC);
                            options.open("/sim/f")?.write_all_at(&[1], 0)
                        })?;
                        acks.ack(());
                        Ok(())
                    },
                    |_, acked| {
                        assert!(acked.is_empty() || fs::read("/sim/f")?[offset] == 1, "lost");
                        Ok(())
                    },
                )
            };
        }
        assert_eq!(explored!(Explore::new()).failure.is_none(), is_durable);
        #[cfg(target_arch = "x86_64")]
        assert_eq!(
            explored!(mount.schedule_threads(Explore::new()).schedules(1))
                .explored
                .failure
                .is_none(),
            is_durable
        );
    }
}
