//! The lines with which a test's *script* talks to the simulator. A script is the only client of its cluster.

use serde::{Deserialize, Serialize};

/// A line of JSON on the script's standard output. The answer is a line that says whether the plan's faults have
/// ended: `true` or `false`. Nodes are given by their numbers.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "kebab-case")]
pub enum ScriptOrder {
    /// Only gets the answer.
    Ask,
    Kill {
        node: u8,
    },
    CutPower {
        node: u8,
    },
    /// It is answered once the node is up.
    Restart {
        node: u8,
    },
    Partition {
        one: Vec<u8>,
        other: Vec<u8>,
    },
    /// Cuts the link between the script and the node.
    Disconnect {
        node: u8,
    },
    Heal,
    /// The script has returned, and gets no answer.
    Succeed,
    Fail {
        place: String,
        message: String,
    },
}

impl ScriptOrder {
    /// How each of these lines begins.
    pub(crate) const START: &str = r#"{"order":"#;
}

/// The verb of a trace's line about a fault of the script. Its text is a sentence of the explanation.
pub const SCRIPT_VERB: &str = "script";
