//! surrealkv loses the commit that fills a memtable.

use afterimage_disk::explore::Explore;
use surrealkv::{Durability, TreeBuilder};
use tokio::runtime::Runtime;

#[test]
fn an_immediate_commit_survives() {
    let open = || TreeBuilder::new().with_path("/sim".into()).with_max_memtable_size(8192).build();
    let mount = afterimage_libc::mount("/sim");
    let explored = mount.schedule_threads(Explore::new()).run(
        |_, acks| {
            Runtime::new()?.block_on(async {
                let tree = open()?;
                for key in 0..12_u8 {
                    let mut transaction = tree.begin()?;
                    transaction.set_durability(Durability::Immediate);
                    transaction.set(&[key], &[key; 1000])?;
                    transaction.commit().await?;
                    acks.ack(key);
                }
                Ok(tree.close().await?)
            })
        },
        |_, acked| {
            let Some(last) = acked.last() else { return Ok(()) };
            Runtime::new()?.block_on(async {
                let tree = open()?;
                for key in 0..=*last {
                    assert!(tree.begin()?.get(&[key])?.is_some(), "{key} is lost");
                }
                Ok(())
            })
        },
    );
    explored.assert();
}
