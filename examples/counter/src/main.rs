//! A replicated counter.

use afterimage_server::{Client, ClientConfig, Config, NodeId, Server, found};
use afterimage_server::{InMemory, Index, State};
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Counter {
    total: i64,
}

fn decode(bytes: &[u8]) -> Option<i64> {
    str::from_utf8(bytes).ok()?.parse().ok()
}

impl State for Counter {
    fn apply(&mut self, _: Index, command: &[u8]) -> Vec<u8> {
        // Never panic here: the command is in the log, and would stop every node at every start.
        let Some(total) = decode(command).and_then(|n| self.total.checked_add(n)) else {
            return b"not a number, or too large".to_vec();
        };
        self.total = total;
        total.to_string().into_bytes()
    }

    fn query(&self, _: &[u8]) -> Vec<u8> {
        self.total.to_string().into_bytes()
    }

    /// Optional: reads snapshots in an earlier format, here the total as text.
    fn migrate(snapshot: &[u8]) -> Result<Self, String> {
        let total = decode(snapshot).ok_or("not a number")?;
        Ok(Counter { total })
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let addresses = std::env::var("MEMBERS").map_err(|_| "set MEMBERS to ADDRESS,ADDRESS,...")?;
    let members = (1..).map(NodeId).zip(addresses.split(','));
    let mut client = Client::new(ClientConfig::new("counter", members.clone()))?;

    let args: Vec<String> = std::env::args().skip(1).collect();
    let answer = match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["found", id] => {
            let (dir, founders) = (format!("data-{id}"), members.map(|(id, _)| id));
            return Ok(found("counter", NodeId(id.parse()?), dir, founders).await?);
        }
        ["serve", id] => {
            let dir = format!("data-{id}");
            let config = Config::new("counter", NodeId(id.parse()?), dir, members);
            let server = Server::start(config, InMemory::<Counter>::default()).await?;
            return Ok(server.stopped().await?);
        }
        ["add", amount] => client.propose(amount).await?,
        ["get"] => client.read("").await?,
        _ => return Err("usage: counter found ID | serve ID | add AMOUNT | get".into()),
    };
    println!("{}", String::from_utf8(answer)?);
    Ok(())
}

#[cfg(madsim)]
#[test]
fn the_counter_survives_faults() {
    use afterimage_server::simulation::{Simulation, Test};

    Simulation::new(InMemory::<Counter>::default)
        .commands(|dice| dice.pick(&["1", "7", "-3", "9223372036854775807", "many"]))
        .queries(|_| "")
        .with(Test::new().seeds(5))
        .run();
}
