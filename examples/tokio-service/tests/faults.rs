use afterimage_service::{ClientResult, Cluster, Node, RegisterClient};
use settings::Connection;

struct Client(Connection);

impl RegisterClient for Client {
    async fn write(&mut self, key: &str, value: &str) -> ClientResult<()> {
        Ok(self.0.set(key, value).await?)
    }

    async fn read(&mut self, key: &str) -> ClientResult<Option<String>> {
        Ok(self.0.get(key).await?)
    }
}

#[test]
fn settings_survive() {
    Cluster::new()
        .nodes(3, |node| {
            settings::run(node.dir(), node.all().map(Node::host))
        })
        .register(async |node| Connection::open(node.host()).await.map(Client))
        .run()
        .assert();
}
