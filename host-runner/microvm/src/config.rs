//! Whether a machine's configuration makes sense: the document that `microvm run` is given.
//!
//! Trusted: it comes from who starts the process. It is checked for sense, with errors that name the field.

#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;

pub use microvm_api::{
    BalloonConfig, BootConfig, BucketConfig, CpuModel, DiskConfig, DiskFormat, MachineConfig, NetworkBackend,
    NetworkConfig, RateLimits, SavedState, VsockConfig,
};

use crate::devices::virtio::net::PAIRS_MAX;

/// The most vCPUs of a machine.
pub const VCPUS_MAX: u8 = 64;
/// The most disks of a machine.
pub const DISKS_MAX: usize = 6;
/// The most network interfaces of a machine.
pub const NETWORKS_MAX: usize = 4;

/// What is wrong with a machine's configuration.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("{field}: {reason}")]
pub struct ConfigError {
    /// The field, as `disks[1].id`.
    pub field: String,
    /// What is wrong, and what would be right.
    pub reason: String,
}

/// Whether the document makes sense; the files that it names are looked at later.
pub fn check(config: &MachineConfig) -> Result<(), ConfigError> {
    let refuse = |field: String, reason: String| Err(ConfigError { field, reason });
    if config.id.chars().count() > 64 || config.id.chars().any(char::is_control) {
        return refuse(
            "id".into(),
            "at most 64 characters, none of them a control character".into(),
        );
    }
    if !(1..=VCPUS_MAX).contains(&config.cpus.count) {
        return refuse(
            "cpus.count".into(),
            format!("1 to {VCPUS_MAX} vCPUs, not {}", config.cpus.count),
        );
    }
    if config.cpus.nested && matches!(config.cpus.model, CpuModel::Pool(_)) {
        return refuse(
            "cpus.nested".into(),
            "no guest of the `pool` model has guests of its own; take the `host` model, or leave it out"
                .into(),
        );
    }
    if config.disks.len() > DISKS_MAX {
        return refuse(
            "disks".into(),
            format!("at most {DISKS_MAX}, not {}", config.disks.len()),
        );
    }
    if config.networks.len() > NETWORKS_MAX {
        return refuse(
            "networks".into(),
            format!("at most {NETWORKS_MAX}, not {}", config.networks.len()),
        );
    }
    for (at, network) in config.networks.iter().enumerate() {
        if let NetworkBackend::Tap {
            queue_pairs: Some(pairs),
            ..
        } = network.backend
            && !(1..=PAIRS_MAX).contains(&pairs.into())
        {
            return refuse(
                format!("networks[{at}].backend.tap.queue_pairs"),
                format!("1 to {PAIRS_MAX} pairs, not {pairs}"),
            );
        }
    }
    let mut seen = std::collections::BTreeSet::new();
    let disks = config
        .disks
        .iter()
        .enumerate()
        .map(|(at, disk)| (format!("disks[{at}].id"), &disk.id));
    let networks =
        (config.networks.iter().enumerate()).map(|(at, network)| (format!("networks[{at}].id"), &network.id));
    for (field, id) in disks.chain(networks) {
        if id.is_empty() || id.len() > 20 || !id.chars().all(is_plain) {
            return refuse(field, "1 to 20 letters, digits, - or _".into());
        }
        if !seen.insert(id) {
            return refuse(field, format!("{id} is there twice"));
        }
    }
    if let Some(vsock) = &config.vsock
        && (vsock.cid < 3 || vsock.cid == u32::MAX)
    {
        return refuse(
            "vsock.cid".into(),
            "3 or more; 0 to 2 have meanings of their own".into(),
        );
    }
    if let Some(balloon) = &config.balloon
        && balloon.size_mib >= config.memory.size_mib
    {
        return refuse("balloon.size_mib".into(), "less than the machine's memory".into());
    }
    check_introduction(config)
}

fn is_plain(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '-' || c == '_'
}

fn check_introduction(config: &MachineConfig) -> Result<(), ConfigError> {
    let refuse = |field: &str, reason: &str| {
        Err(ConfigError {
            field: format!("introduction.{field}"),
            reason: reason.to_owned(),
        })
    };
    let Some(introduction) = &config.introduction else {
        return Ok(());
    };
    if !(1..=64).contains(&introduction.name.len()) || !introduction.name.chars().all(is_plain) {
        return refuse("name", "1 to 64 letters, digits, - or _");
    }
    if introduction.state.is_some() && !config.restore.is_empty() {
        return refuse(
            "state",
            "a machine that goes on from a snapshot has none; leave out one of the two",
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_tap(more: &str) -> Result<MachineConfig, serde_json::Error> {
        serde_json::from_str(&format!(
            r#"{{"id": "m", "cpus": {{"count": 4}}, "memory": {{"size_mib": 64}}, "boot": {{"kernel": "/k"}}, "networks":
                [{{"id": "net", "mac": "52:54:00:12:34:56", "backend": {{"tap": {{"name": "tap0"{more}}}}}}}]}}"#
        ))
    }

    #[test]
    fn a_guest_that_is_at_home_on_several_machines_has_no_guests_of_its_own() {
        let mut config = with_tap("").unwrap();
        config.cpus.nested = true;
        assert_eq!(check(&config), Ok(()));
        config.cpus.model = CpuModel::Pool(microvm_api::FeatureWords(Vec::new()));
        assert_eq!(check(&config).unwrap_err().field, "cpus.nested");
    }

    #[test]
    fn a_guest_is_told_a_name_of_one_word_and_begins_with_one_state() {
        let refused = |name: &str, restore: &[&str]| {
            let mut config = with_tap("").unwrap();
            config.restore = restore.iter().map(Into::into).collect();
            config.introduction = Some(microvm_api::IntroductionConfig {
                name: name.to_owned(),
                state: Some(SavedState::Restore {
                    path: "/state".into(),
                }),
            });
            check(&config).err().map(|error| error.field)
        };
        assert_eq!(refused("web-1", &[]), None);
        for name in ["", "web 1", "web\n", &"w".repeat(65)] {
            assert_eq!(refused(name, &[]).unwrap(), "introduction.name");
        }
        assert_eq!(refused("web-1", &["/snapshot"]).unwrap(), "introduction.state");
    }

    #[test]
    fn an_interface_has_queue_pairs_as_far_as_there_can_be() {
        assert_eq!(check(&with_tap("").unwrap()), Ok(()));
        for pairs in [1, 8] {
            let config = with_tap(&format!(r#", "queue_pairs": {pairs}"#)).unwrap();
            assert_eq!(check(&config), Ok(()));
        }
        for pairs in [0, 9, 255] {
            let config = with_tap(&format!(r#", "queue_pairs": {pairs}"#)).unwrap();
            assert_eq!(
                check(&config).unwrap_err().to_string(),
                format!("networks[0].backend.tap.queue_pairs: 1 to 8 pairs, not {pairs}")
            );
        }
        assert!(with_tap(r#", "queue_pairs": 256"#).is_err());
    }
}
