//! Validation of the VM configuration passed to `microvm run`.
//!
//! The configuration comes from the parent process and is trusted. These checks catch mistakes, and each
//! error names the offending field.

#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;

pub use microvm_api::{
    BalloonConfig, BootConfig, BucketConfig, CpuModel, DiskConfig, DiskFormat, NetworkBackend, NetworkConfig,
    RateLimits, SavedState, VmConfig, VsockConfig,
};

/// Maximum number of vCPUs per VM.
pub const VCPUS_MAX: u8 = 64;
/// Maximum number of disks per VM.
pub const DISKS_MAX: usize = 6;
/// Maximum number of network interfaces per VM.
pub const NETWORKS_MAX: usize = 4;
/// Maximum number of queue pairs per network interface. Each pair uses up to four file descriptors and,
/// with vhost-net, a kernel thread that competes for the host's CPUs.
pub const QUEUE_PAIRS_MAX: usize = 8;

/// An invalid field in the VM configuration.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("{field}: {reason}")]
pub struct ConfigError {
    /// Path of the field, such as `disks[1].id`.
    pub field: String,
    /// The constraint that the value violates.
    pub reason: String,
}

/// Validates the configuration. Files that it names are checked later, when they are opened.
pub fn validate(config: &VmConfig) -> Result<(), ConfigError> {
    let invalid = |field: String, reason: String| Err(ConfigError { field, reason });
    if config.id.chars().count() > 64 || config.id.chars().any(char::is_control) {
        return invalid(
            "id".into(),
            "must be at most 64 characters, with no control characters".into(),
        );
    }
    if !(1..=VCPUS_MAX).contains(&config.cpus.count) {
        return invalid(
            "cpus.count".into(),
            format!("must be 1 to {VCPUS_MAX}, got {}", config.cpus.count),
        );
    }
    if config.cpus.nested && matches!(config.cpus.model, CpuModel::Pool(_)) {
        return invalid(
            "cpus.nested".into(),
            "nested virtualization is not available with the `pool` CPU model; use the `host` model or omit this field"
                .into(),
        );
    }
    if config.disks.len() > DISKS_MAX {
        return invalid(
            "disks".into(),
            format!(
                "at most {DISKS_MAX} disks are supported, got {}",
                config.disks.len()
            ),
        );
    }
    if config.networks.len() > NETWORKS_MAX {
        return invalid(
            "networks".into(),
            format!(
                "at most {NETWORKS_MAX} network interfaces are supported, got {}",
                config.networks.len()
            ),
        );
    }
    for (index, network) in config.networks.iter().enumerate() {
        if let NetworkBackend::Tap {
            queue_pairs: Some(pairs),
            ..
        } = network.backend
            && !(1..=QUEUE_PAIRS_MAX).contains(&pairs.into())
        {
            return invalid(
                format!("networks[{index}].backend.tap.queue_pairs"),
                format!("must be 1 to {QUEUE_PAIRS_MAX}, got {pairs}"),
            );
        }
    }
    let mut used_ids = std::collections::BTreeSet::new();
    let disks = config
        .disks
        .iter()
        .enumerate()
        .map(|(index, disk)| (format!("disks[{index}].id"), &disk.id));
    let networks = (config.networks.iter().enumerate())
        .map(|(index, network)| (format!("networks[{index}].id"), &network.id));
    for (field, id) in disks.chain(networks) {
        if id.is_empty() || id.len() > 20 || !id.chars().all(is_id_char) {
            return invalid(field, "must be 1 to 20 letters, digits, - or _".into());
        }
        if !used_ids.insert(id) {
            return invalid(field, format!("duplicate ID {id}"));
        }
    }
    if let Some(vsock) = &config.vsock
        && (vsock.cid < 3 || vsock.cid == u32::MAX)
    {
        return invalid(
            "vsock.cid".into(),
            "must be 3 or greater; 0 to 2 are reserved".into(),
        );
    }
    if let Some(balloon) = &config.balloon
        && balloon.size_mib >= config.memory.size_mib
    {
        return invalid(
            "balloon.size_mib".into(),
            "must be less than the VM's memory size".into(),
        );
    }
    validate_handshake(config)
}

fn is_id_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '-' || c == '_'
}

fn validate_handshake(config: &VmConfig) -> Result<(), ConfigError> {
    let invalid = |field: &str, reason: &str| {
        Err(ConfigError {
            field: format!("introduction.{field}"),
            reason: reason.to_owned(),
        })
    };
    let Some(handshake) = &config.introduction else {
        return Ok(());
    };
    if !(1..=64).contains(&handshake.name.len()) || !handshake.name.chars().all(is_id_char) {
        return invalid("name", "must be 1 to 64 letters, digits, - or _");
    }
    if handshake.state.is_some() && !config.restore.is_empty() {
        return invalid("state", "cannot be combined with `restore`; omit one of them");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config_with_tap(extra_fields: &str) -> Result<VmConfig, serde_json::Error> {
        serde_json::from_str(&format!(
            r#"{{"id": "m", "cpus": {{"count": 4}}, "memory": {{"size_mib": 64}}, "boot": {{"kernel": "/k"}}, "networks":
                [{{"id": "net", "mac": "52:54:00:12:34:56", "backend": {{"tap": {{"name": "tap0"{extra_fields}}}}}}}]}}"#
        ))
    }

    #[test]
    fn pool_model_rejects_nested_virtualization() {
        let mut config = config_with_tap("").unwrap();
        config.cpus.nested = true;
        assert_eq!(validate(&config), Ok(()));
        config.cpus.model = CpuModel::Pool(microvm_api::FeatureWords(Vec::new()));
        assert_eq!(validate(&config).unwrap_err().field, "cpus.nested");
    }

    #[test]
    fn handshake_rejects_invalid_name_and_conflicting_restore() {
        let invalid_field = |name: &str, restore: &[&str]| {
            let mut config = config_with_tap("").unwrap();
            config.restore = restore.iter().map(Into::into).collect();
            config.introduction = Some(microvm_api::IdentityHandshakeConfig {
                name: name.to_owned(),
                state: Some(SavedState::Restore {
                    path: "/state".into(),
                }),
            });
            validate(&config).err().map(|error| error.field)
        };
        assert_eq!(invalid_field("web-1", &[]), None);
        for name in ["", "web 1", "web\n", &"w".repeat(65)] {
            assert_eq!(invalid_field(name, &[]).unwrap(), "introduction.name");
        }
        assert_eq!(
            invalid_field("web-1", &["/snapshot"]).unwrap(),
            "introduction.state"
        );
    }

    #[test]
    fn queue_pairs_must_be_in_range() {
        assert_eq!(validate(&config_with_tap("").unwrap()), Ok(()));
        for pairs in [1, 8] {
            let config = config_with_tap(&format!(r#", "queue_pairs": {pairs}"#)).unwrap();
            assert_eq!(validate(&config), Ok(()));
        }
        for pairs in [0, 9, 255] {
            let config = config_with_tap(&format!(r#", "queue_pairs": {pairs}"#)).unwrap();
            assert_eq!(
                validate(&config).unwrap_err().to_string(),
                format!("networks[0].backend.tap.queue_pairs: must be 1 to 8, got {pairs}")
            );
        }
        assert!(config_with_tap(r#", "queue_pairs": 256"#).is_err());
    }
}
