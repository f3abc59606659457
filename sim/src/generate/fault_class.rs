//! The kinds of faults that a script can be allowed to draw, by their names in a cluster file.

use serde::Deserialize;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultClass {
    Partition,
    Delay,
    Reset,
    Kill,
    Pause,
    #[serde(rename = "clock-jump", alias = "clock")]
    Clock,
    PowerCut,
    SlowDisk,
    IoError,
    FullDisk,
    Wipe,
    BitFlip,
}

impl FaultClass {
    /// The default, which has all but damage.
    pub const ALL: [Self; 10] = [
        Self::Partition,
        Self::Delay,
        Self::Reset,
        Self::Kill,
        Self::Pause,
        Self::Clock,
        Self::PowerCut,
        Self::SlowDisk,
        Self::IoError,
        Self::FullDisk,
    ];

    /// Whether the fault can happen to so many nodes.
    pub fn fits(self, nodes: u32) -> bool {
        match self {
            Self::Partition | Self::Delay => nodes > 1,
            _ => nodes > 2 || !self.is_damage(),
        }
    }

    /// Whether the fault may end a node's process. A program may exit on an error.
    pub(crate) fn may_restart(self) -> bool {
        self.is_damage()
            || matches!(
                self,
                Self::Kill | Self::PowerCut | Self::IoError | Self::FullDisk
            )
    }

    pub fn is_damage(self) -> bool {
        matches!(self, Self::Wipe | Self::BitFlip)
    }
}
