#![cfg(madsim)]

use afterimage_madsim::step;
use madsim::{runtime::Handle, time::Duration, time::sleep};
use tokio::{io::AsyncReadExt, net::TcpStream};

const ADDRESS: &str = "10.0.0.1:80";

#[test]
fn no_ticket_is_given_twice() {
    let _mount = afterimage_libc::mount("/data-sim");
    afterimage_madsim::test(|| async {
        let handle = Handle::current();
        let node = |last| handle.create_node().ip([10, 0, 0, last].into());
        let serve = || async { tickets::serve(ADDRESS, "/data-sim/db").await.unwrap() };
        let (server, client) = (node(1).init(serve).build().id(), node(2).build());

        let mut last = 0;
        for _ in 0..5 {
            sleep(Duration::from_secs(1)).await;
            if step("ask", "for a ticket") {
                let ask = async { TcpStream::connect(ADDRESS).await?.read_i64().await };
                let ticket = client.spawn(ask).await.unwrap().unwrap();
                assert!(ticket > last, "ticket {ticket} after ticket {last}");
                last = ticket;
            }
            if step("kill", "the server") {
                handle.kill(server);
                handle.restart(server);
            }
        }
    });
}
