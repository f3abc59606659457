//! Prepares an OpenRaft configuration for this crate's stores.

use std::sync::Arc;

/// Validates a configuration for [`Raft::new`](openraft::Raft::new). The stores are safe with
/// OpenRaft's defaults, so it changes no setting.
///
/// # Errors
/// If OpenRaft rejects the configuration.
pub fn safe(config: openraft::Config) -> Result<Arc<openraft::Config>, openraft::ConfigError> {
    config.validate().map(Arc::new)
}

#[test]
fn an_invalid_configuration_is_refused() {
    let mut config = openraft::Config::default();
    assert!(safe(config.clone()).is_ok());
    config.election_timeout_min = 0;
    assert!(safe(config).is_err());
}
