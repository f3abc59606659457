//! The machines of a cluster. Each program runs on a *guest*, a simulated Linux machine.

use std::fmt;
use std::net::Ipv4Addr;

/// What a machine is for. Its text is one of its host names, and numbers count from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum GuestRole {
    Node(u8),
    Client(u8),
    /// A service that takes no faults. One that does is a node.
    Helper(u8),
    /// Runs until it has succeeded once, before the clients start.
    Setup(u8),
    /// Makes the last reads.
    Final,
    /// Prints which node leads.
    Probe,
    /// Exits with 0 once the faults may begin.
    Ready,
    /// Runs the commands of actions.
    Operator,
}

impl GuestRole {
    pub fn address(self) -> Ipv4Addr {
        let (network, host) = match self {
            Self::Node(number) => (0, number),
            Self::Client(number) => (1, number),
            Self::Helper(number) => (3, number),
            Self::Setup(number) => (4, number),
            Self::Final => (2, 1),
            Self::Probe => (2, 2),
            Self::Ready => (2, 3),
            Self::Operator => (2, 4),
        };
        Ipv4Addr::new(10, 0, network, host)
    }

    pub fn is_node(self) -> bool {
        matches!(self, Self::Node(_))
    }

    pub fn is_helper(self) -> bool {
        matches!(self, Self::Helper(_))
    }

    pub fn is_setup(self) -> bool {
        matches!(self, Self::Setup(_))
    }

    pub fn is_client(self) -> bool {
        matches!(self, Self::Client(_))
    }

    /// It is no part of the workload, so no plan aims at its packets.
    pub fn is_observer(self) -> bool {
        !matches!(self, Self::Node(_) | Self::Client(_) | Self::Final)
    }
}

impl fmt::Display for GuestRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(number) => write!(f, "n{number}"),
            Self::Client(number) => write!(f, "c{number}"),
            Self::Helper(number) => write!(f, "h{number}"),
            Self::Setup(1) => f.write_str("setup"),
            Self::Setup(number) => write!(f, "setup{number}"),
            Self::Final => f.write_str("final"),
            Self::Probe => f.write_str("leader"),
            Self::Ready => f.write_str("ready"),
            Self::Operator => f.write_str("operator"),
        }
    }
}
