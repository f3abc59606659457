//! [`safe`] must be applied to an OpenRaft configuration for use with this crate's stores.

use std::sync::Arc;

/// Why a configuration can't be used with these stores.
#[derive(Debug, thiserror::Error)]
pub enum Unsafe {
    #[error(
        "enable_leader_restore lets a restarted leader keep leading in its term; if a power cut has \
         taken the end of its log, it gives one log id to two entries, and replicas apply different \
         ones"
    )]
    LeaderRestore,
    #[error(transparent)]
    Invalid(#[from] openraft::ConfigError),
}

/// Validates a configuration for [`Raft::new`](openraft::Raft::new), and turns off
/// `enable_leader_restore`. That is on by default, but unsafe here: see the crate's documentation.
///
/// # Errors
/// If `enable_leader_restore` is explicitly on, or if OpenRaft rejects the configuration.
pub fn safe(mut config: openraft::Config) -> Result<Arc<openraft::Config>, Unsafe> {
    if config.enable_leader_restore == Some(true) {
        return Err(Unsafe::LeaderRestore);
    }
    config.enable_leader_restore = Some(false);
    Ok(Arc::new(config.validate()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_restore_is_off_and_refused() {
        let config = openraft::Config::default();
        assert_eq!(
            config.enable_leader_restore, None,
            "OpenRaft's default is on"
        );
        let safe = |config| safe(config).map(|config| config.enable_leader_restore);
        assert!(matches!(safe(config.clone()), Ok(Some(false))));
        let asked = openraft::Config {
            enable_leader_restore: Some(true),
            ..config.clone()
        };
        assert!(matches!(safe(asked), Err(Unsafe::LeaderRestore)));
        let invalid = openraft::Config {
            election_timeout_min: 0,
            ..config
        };
        assert!(matches!(safe(invalid), Err(Unsafe::Invalid(_))));
    }
}
