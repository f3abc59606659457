//! The status in a [`RepairEvent::Waiting`](super::RepairEvent::Waiting).

use std::any::Any;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::panic::RefUnwindSafe;
use std::sync::Arc;

/// What a repair waits for. Only the protocol that repairs knows what it means, so an observer can
/// only show, compare and hash it.
#[derive(Clone)]
pub struct Status(Arc<dyn Value>);

impl Status {
    pub fn new<T>(value: T) -> Self
    where
        T: Any + fmt::Display + fmt::Debug + Eq + Hash + Send + Sync + RefUnwindSafe,
    {
        Status(Arc::new(value))
    }
}

trait Value: Any + fmt::Display + fmt::Debug + Send + Sync + RefUnwindSafe {
    fn equals(&self, other: &dyn Any) -> bool;
    fn feed(&self, hasher: &mut dyn Hasher);
}

impl<T> Value for T
where
    T: Any + fmt::Display + fmt::Debug + Eq + Hash + Send + Sync + RefUnwindSafe,
{
    fn equals(&self, other: &dyn Any) -> bool {
        other.downcast_ref() == Some(self)
    }

    fn feed(&self, mut hasher: &mut dyn Hasher) {
        self.hash(&mut hasher);
    }
}

impl PartialEq for Status {
    fn eq(&self, other: &Self) -> bool {
        (*self.0).equals(&*other.0 as &dyn Any)
    }
}

impl Eq for Status {}

impl Hash for Status {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (*self.0).feed(hasher);
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

    use super::*;

    #[test]
    fn a_status_is_shown_compared_and_hashed_as_its_value() {
        let status = Status::new("waits");
        assert_eq!(format!("{status} {status:?}"), r#"waits "waits""#);
        assert_eq!(status, Status::new("waits"));
        assert_ne!(status, Status::new("goes on"));
        assert_ne!(status, Status::new(1));
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        assert_eq!(hasher.hash_one(&status), hasher.hash_one("waits"));
    }
}
