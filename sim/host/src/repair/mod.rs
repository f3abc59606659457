//! What a member reports when its disk is damaged, and while it repairs itself from its peers.

mod doubt;
mod event;
mod status;

pub use self::doubt::{Doubt, Position};
pub use self::event::{Outlook, RepairEvent};
pub use self::status::Status;
