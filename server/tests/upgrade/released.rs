//! The program that `build-released` compiles against the released server. Its arguments are the
//! site's directory and addresses, and then `node ID` or `client`.

mod service;

use afterimage_server::{NodeId, Server};

use service::{FOUNDERS, Journal, Site, append};

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let site = Site {
        dir: args[0].clone().into(),
        addresses: args[1].split(',').map(str::to_owned).collect(),
    };
    let parse = |id: &str| NodeId(id.parse().unwrap());
    if args[2] == "node" {
        // The released server founds its cluster from the configuration.
        let mut config = site.config(parse(&args[3]));
        config.joins = config.id.0 as usize > FOUNDERS;
        match Server::start(config, Journal::default()).await {
            Ok(server) => {
                println!("started");
                server.stopped().await.unwrap();
            }
            Err(error) => println!("{error}"),
        }
        return;
    }
    // One answer for each line of input.
    let mut client = site.client();
    for line in std::io::stdin().lines() {
        match line.unwrap().split_once(' ').unwrap() {
            ("append", token) => println!("{}", append(&mut client, token).await),
            ("transfer", id) => println!("{:?}", client.transfer_leadership(parse(id)).await),
            ("status", id) => println!("{:?}", client.status(parse(id)).await.map(|s| s.id.0)),
            other => panic!("{other:?}"),
        }
    }
}
