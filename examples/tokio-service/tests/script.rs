use afterimage_service::{Cluster, Node};
use settings::Connection;

#[test]
fn a_setting_survives_a_blackout() {
    Cluster::new()
        .nodes(3, |node| {
            settings::run(node.dir(), node.all().map(Node::host))
        })
        .faults([])
        .script(async |script| {
            let connect = || Connection::open(script.node(1).host());
            connect().await?.set("mode", "fast").await?;
            script.nodes().for_each(|node| script.cut_power(node));
            script.nodes().for_each(|node| script.restart(node));
            let mode = connect().await?.get("mode").await?;
            assert_eq!(mode.as_deref(), Some("fast"));
            Ok(())
        })
        .run()
        .assert();
}
