//! An adapter for `afterimage cluster`: it performs each operation that it reads, and answers on a line.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use afterimage_server::{Client, ClientConfig, Error, Freshness};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::command::Command;
use crate::options::Options;
use crate::{CLUSTER, Result};

#[derive(Deserialize)]
struct Request {
    node: String,
    key: String,
    #[serde(flatten)]
    operation: Operation,
}

#[derive(Deserialize)]
#[serde(tag = "f", rename_all = "lowercase")]
enum Operation {
    Read,
    Write { value: u64 },
}

pub async fn run(options: &Options, freshness: Freshness) -> Result {
    let mut clients = BTreeMap::new();
    // Waiting for a line blocks the runtime, which has nothing to do between two operations.
    for line in std::io::stdin().lines() {
        let request: Request = serde_json::from_str(&line?)?;
        let client = match clients.entry(request.node.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(connect(options, &request.node)?),
        };
        println!("{}", perform(client, &request, freshness).await?);
    }
    Ok(())
}

/// The client stays with its node, also when that node is cut off from the others.
fn connect(options: &Options, node: &str) -> Result<Client> {
    let mut members = options.members();
    let member = members.find(|(id, _)| node == format!("n{}", id.0));
    let (_, address) = member.ok_or(format!("--nodes has no address for {node}"))?;
    let mut config = ClientConfig::through(CLUSTER, [address]);
    config.security = options.security("client")?;
    config.timeout = Duration::from_secs(1);
    Ok(Client::new(config)?)
}

async fn perform(client: &mut Client, request: &Request, freshness: Freshness) -> Result<Value> {
    let key = &*request.key;
    let (kind, error) = match request.operation {
        Operation::Read => match client.read_any(key, freshness).await {
            Ok(answer) => {
                let text: Option<&str> = postcard::from_bytes(&answer)?;
                let value = text.map(str::parse::<u64>).transpose()?;
                return Ok(json!({"type": "ok", "value": value}));
            }
            Err(error) => ("fail", error),
        },
        Operation::Write { value } => {
            let value = &value.to_string();
            match client.propose(Command::Put { key, value }.encode()).await {
                Ok(_) | Err(Error::AnswerTooLarge(_)) => return Ok(json!({"type": "ok"})),
                Err(error @ Error::Unknown(_)) => ("info", error),
                Err(error) => ("fail", error),
            }
        }
    };
    eprintln!("{key} at {}: {error}", request.node);
    Ok(json!({"type": kind}))
}
