//! The command line: options, then a command.

use std::path::PathBuf;
use std::time::Duration;

use afterimage_server::NodeId;

use crate::Result;

pub const USAGE: &str = "\
usage: kv [OPTIONS] COMMAND

commands:
  cluster            run all nodes, each in its own process, until Ctrl-C
  node ID            run one node
  put KEY VALUE      set a value
  append KEY VALUE   add to the end of a value
  get KEY            print a value
  status             print each node's role and progress

options:
  --nodes LIST       the addresses of node 1, 2, ...
                     [default: 127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403]
  --dir DIR          node ID keeps its data in DIR/ID [default: kv-data]
  --election-ms N    the election timeout [default: 1000]
  --small            use small segments and frequent snapshots
  --supervised       stop the node when its standard input closes";

pub struct Options {
    pub members: Vec<(NodeId, String)>,
    pub dir: PathBuf,
    pub election_timeout: Duration,
    pub is_small: bool,
    pub is_supervised: bool,
}

impl Options {
    /// Takes the options from the front of `args`.
    pub fn take(args: &mut &[&str]) -> Result<Self> {
        let mut options = Options {
            members: members("127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403"),
            dir: "kv-data".into(),
            election_timeout: Duration::from_secs(1),
            is_small: false,
            is_supervised: false,
        };
        loop {
            let taken = match **args {
                ["--nodes", list, ..] => {
                    options.members = members(list);
                    2
                }
                ["--dir", dir, ..] => {
                    options.dir = dir.into();
                    2
                }
                ["--election-ms", ms, ..] => {
                    let parsed = ms.parse().map_err(|e| format!("--election-ms {ms}: {e}"))?;
                    options.election_timeout = Duration::from_millis(parsed);
                    2
                }
                ["--small", ..] => {
                    options.is_small = true;
                    1
                }
                ["--supervised", ..] => {
                    options.is_supervised = true;
                    1
                }
                _ => return Ok(options),
            };
            *args = &args[taken..];
        }
    }
}

fn members(list: &str) -> Vec<(NodeId, String)> {
    let addresses = list.split(',').map(str::to_owned);
    (1..).map(NodeId).zip(addresses).collect()
}
