//! Validates instance specs and other request bodies before admission. All functions are pure; the limits
//! come from [the API contract](api::SPEC_BOUNDS).

mod container;
pub mod devices;
mod elastic;
mod firewall;
mod hardware;
mod lan_networks;
mod networks;
pub mod windows_setup;

use std::collections::HashSet;

use api::{
    AffinityTarget, ApiError, Bounds, CloudInitSettings, CreateInstance, DISK_SNAPSHOT_NAME_CHARS_MAX,
    DiskSpec, ErrorCode, HypervisorRequest, InstanceSpec, Mib, Mobility, NOTE_CHARS_MAX, POOL_TEXT_CHARS_MAX,
    Placement, SCHEDULED_SNAPSHOTS_MAX, SPEC_BOUNDS, STOP_DEADLINE_MS, ScheduleError, SnapshotPolicy,
    StopInstance, StopMode, TakeSnapshot,
};

pub use self::firewall::check_firewall;
pub use self::lan_networks::{
    check_fixed_address, check_lan_network, check_vlan, is_interface_name, is_unicast,
};

use self::hardware::HardwareViolation;
use crate::state::port_forwards::Transport;
use crate::state::user_data::{self, UserDataError};

/// Maximum length of a hostname label (RFC 1123).
const NAME_BYTES_MAX: usize = 63;
/// Maximum length of a user name that all distributions accept.
const USER_BYTES_MAX: usize = 32;
const SSH_KEY_COUNT_BOUNDS: Bounds = Bounds { min: 0, max: 32 };
/// A 16,384-bit RSA key has about 2,800 characters.
const SSH_KEY_BYTES_MAX: usize = 8_192;
const PORT_BOUNDS: Bounds = Bounds { min: 1, max: 65_535 };

/// A validation rule that a request violates.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ValidationError {
    /// A name or other text field has an invalid format.
    #[error("{field} {}: {rule}", quote_for_display(given))]
    InvalidName {
        field: &'static str,
        given: String,
        /// Description of the violated rule.
        rule: &'static str,
    },
    /// A number is outside its allowed range.
    #[error("{field} is {value}, but must be between {min} and {max}")]
    OutOfRange {
        field: &'static str,
        value: u32,
        min: u32,
        max: u32,
    },
    /// The spec combines QEMU with a network rate limit.
    #[error(
        "QEMU does not support network rate limits; remove the limit or the explicit choice of hypervisor"
    )]
    NetworkLimitUnsupported,
    /// A NIC's settings or port forwards are invalid, or do not fit the rest of the spec.
    #[error("{field}: {rule}")]
    InvalidNic {
        field: &'static str,
        /// Description of the violated rule.
        rule: &'static str,
    },
    /// An enumerated field has an unknown value.
    #[error("{field} has an unknown value; expected: {expected}")]
    UnknownValue {
        field: &'static str,
        /// Description of the accepted values.
        expected: &'static str,
    },
    /// The cloud-init user data is invalid.
    #[error("first_boot.user_data, {0}")]
    UserData(#[from] UserDataError),
    /// The hardware section is inconsistent.
    #[error(transparent)]
    Hardware(#[from] HardwareViolation),
    /// A schedule is invalid.
    #[error("{field} {0}", field = .0.field())]
    Schedule(ScheduleError),
    /// A firewall rule is invalid.
    #[error("firewall rule {number}, {field}: {reason}")]
    FirewallRule {
        /// Position of the rule, counting from 1.
        number: usize,
        field: &'static str,
        reason: String,
    },
    /// Two port forwards use the same port.
    #[error("{side} port {port} is forwarded twice")]
    DuplicatePort {
        /// `ports` or `udp_ports`.
        field: &'static str,
        /// "guest" or "host".
        side: &'static str,
        port: u16,
    },
}

/// Truncates and escapes user input, because error messages end up in logs and terminals.
fn quote_for_display(given: &str) -> String {
    let truncated: String = given.chars().take(80).collect();
    format!("{truncated:?}")
}

impl ValidationError {
    /// Converts this error to its API representation.
    pub fn to_api(&self) -> ApiError {
        let message = self.to_string();
        match self {
            Self::InvalidName { field, rule, .. } => ApiError::new(ErrorCode::InvalidName, message)
                .with("field", *field)
                .with("rule", *rule),
            Self::OutOfRange {
                field,
                value,
                min,
                max,
            } => ApiError::new(ErrorCode::OutOfRange, message)
                .with("field", *field)
                .with("value", *value)
                .with("min", *min)
                .with("max", *max),
            Self::NetworkLimitUnsupported => {
                ApiError::new(ErrorCode::MalformedRequest, message).with("field", "networks.limit")
            }
            Self::InvalidNic { field, .. }
            | Self::UnknownValue { field, .. }
            | Self::DuplicatePort { field, .. }
            | Self::Hardware(HardwareViolation { field, .. }) => {
                ApiError::new(ErrorCode::MalformedRequest, message).with("field", *field)
            }
            Self::UserData(UserDataError { line, .. }) => ApiError::new(ErrorCode::MalformedRequest, message)
                .with("field", "first_boot.user_data")
                .with("line", *line),
            Self::Schedule(error) => {
                ApiError::new(ErrorCode::MalformedRequest, message).with("field", error.field())
            }
            Self::FirewallRule { field, .. } => {
                ApiError::new(ErrorCode::MalformedRequest, message).with("field", format!("firewall.{field}"))
            }
        }
    }
}

/// Returns whether `given` is a valid instance name.
pub fn is_valid_name(given: &str) -> bool {
    check_name(given).is_ok()
}

/// Checks that `given` is a valid instance name.
pub fn check_name(given: &str) -> Result<(), ValidationError> {
    check_label("name", given)
}

/// Checks the lines of an `authorized_keys` file.
pub fn check_ssh_keys(field: &'static str, keys: &[String]) -> Result<(), ValidationError> {
    check_count(field, keys, SSH_KEY_COUNT_BOUNDS)?;

    for key in keys {
        let words = || key.split([' ', '\t']).filter(|word| !word.is_empty());
        let is_key = |(kind, body): (&str, &str)| {
            ["ssh-", "ecdsa-", "sk-"]
                .iter()
                .any(|start| kind.starts_with(start))
                && body.starts_with("AAAA")
        };
        let is_valid = key.len() <= SSH_KEY_BYTES_MAX
            && !key.contains(|character: char| character.is_control() && character != '\t')
            && words().zip(words().skip(1)).any(is_key);
        let rule = "must be a public key, one line as in authorized_keys, such as `ssh-ed25519 AAAA… ada`";
        if !is_valid {
            let given = key.clone();
            return Err(ValidationError::InvalidName { field, given, rule });
        }
    }
    Ok(())
}

/// Checks that `given`, the value of `field`, has the syntax of an instance name.
pub fn check_label(field: &'static str, given: &str) -> Result<(), ValidationError> {
    let invalid = |rule| {
        Err(ValidationError::InvalidName {
            field,
            given: given.to_owned(),
            rule,
        })
    };
    if given.is_empty() || given.len() > NAME_BYTES_MAX {
        return invalid("must have 1 to 63 characters");
    }
    if !given
        .bytes()
        .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
    {
        return invalid("may have only a-z, 0-9 and -");
    }
    if given.starts_with('-') || given.ends_with('-') {
        return invalid("must start and end with a letter or a digit");
    }
    Ok(())
}

pub fn check_range(field: &'static str, value: u32, bounds: Bounds) -> Result<(), ValidationError> {
    if bounds.contains(value) {
        return Ok(());
    }
    let Bounds { min, max } = bounds;
    Err(ValidationError::OutOfRange {
        field,
        value,
        min,
        max,
    })
}

/// Checks the length of a list.
fn check_count<T>(field: &'static str, list: &[T], bounds: Bounds) -> Result<(), ValidationError> {
    check_range(field, u32::try_from(list.len()).unwrap_or(u32::MAX), bounds)
}

fn check_ports(spec: &InstanceSpec, transport: Transport) -> Result<(), ValidationError> {
    let [field, guest_field, host_field] = match transport {
        Transport::Tcp => ["ports", "ports.guest", "ports.host"],
        Transport::Udp => ["udp_ports", "udp_ports.guest", "udp_ports.host"],
    };
    check_count(field, transport.requests(spec), SPEC_BOUNDS.ports)?;
    let (mut guest_ports, mut host_ports) = (HashSet::new(), HashSet::new());
    for port in transport.requests(spec) {
        check_range(guest_field, u32::from(port.guest), PORT_BOUNDS)?;
        if !guest_ports.insert(port.guest) {
            return Err(ValidationError::DuplicatePort {
                field,
                side: "guest",
                port: port.guest,
            });
        }
        if port.public && !port.open {
            let rule = "a public port must also be open; set `open`, or remove `public`";
            return Err(ValidationError::InvalidNic { field, rule });
        }
        let Some(host) = port.host else { continue };
        check_range(host_field, u32::from(host), PORT_BOUNDS)?;
        if !host_ports.insert(host) {
            return Err(ValidationError::DuplicatePort {
                field,
                side: "host",
                port: host,
            });
        }
    }
    Ok(())
}

fn check_optional_range(
    field: &'static str,
    value: Option<u32>,
    bounds: Bounds,
) -> Result<(), ValidationError> {
    value.map_or(Ok(()), |value| check_range(field, value, bounds))
}

fn check_disks(disks: &[DiskSpec]) -> Result<(), ValidationError> {
    check_count("disks", disks, SPEC_BOUNDS.disks)?;
    for DiskSpec {
        size_mib,
        storage,
        limit,
    } in disks
    {
        check_range("disks.size_mib", size_mib.0, SPEC_BOUNDS.disk_mib)?;
        storage
            .as_deref()
            .map_or(Ok(()), |name| check_label("disks.storage", name))?;
        let (speed, requests) = (limit.mib_per_second, limit.requests_per_second);
        check_optional_range(
            "disks.limit.mib_per_second",
            speed,
            SPEC_BOUNDS.disk_mib_per_second,
        )?;
        check_optional_range(
            "disks.limit.requests_per_second",
            requests,
            SPEC_BOUNDS.disk_requests_per_second,
        )?;
    }
    Ok(())
}

/// Rejects enum values from a newer API version, which deserialize as `Unknown`.
fn check_no_unknown_values(spec: &InstanceSpec) -> Result<(), ValidationError> {
    let placement = &spec.placement;
    let has_unknown_target = placement
        .affinities
        .iter()
        .any(|affinity| affinity.target == AffinityTarget::Unknown);
    let fields = [
        (
            spec.engine == HypervisorRequest::Unknown,
            "engine",
            "auto, qemu, microvm",
        ),
        (
            placement.mobility == Mobility::Unknown,
            "placement.mobility",
            "live, cold, fixed",
        ),
        (
            has_unknown_target,
            "placement.affinities",
            "objects with `kind` (together, apart), `target` (`of`: instance with an `id`; group, tag or site with a `name`) and `hard`",
        ),
    ];
    match fields.into_iter().find(|(is_unknown, ..)| *is_unknown) {
        Some((_, field, expected)) => Err(ValidationError::UnknownValue { field, expected }),
        None => Ok(()),
    }
}

/// Returns whether `name` is a valid site name. Site names are free text on a single line.
pub fn is_valid_site_name(name: &str) -> bool {
    (1..=POOL_TEXT_CHARS_MAX).contains(&name.chars().count()) && !name.contains(char::is_control)
}

fn check_placement(placement: &Placement) -> Result<(), ValidationError> {
    const TARGET_FIELD: &str = "placement.affinities.target.name";
    if let Some(group) = &placement.group {
        check_label("placement.group", group)?;
    }
    check_count(
        "placement.affinities",
        &placement.affinities,
        Placement::AFFINITIES,
    )?;
    for affinity in &placement.affinities {
        match &affinity.target {
            AffinityTarget::Instance { id: _ } | AffinityTarget::Unknown => {}
            AffinityTarget::Group { name } | AffinityTarget::Tag { name } => check_label(TARGET_FIELD, name)?,
            AffinityTarget::Site { name } if is_valid_site_name(name) => {}
            AffinityTarget::Site { name } => {
                return Err(ValidationError::InvalidName {
                    field: TARGET_FIELD,
                    given: name.clone(),
                    rule: "one line, no longer than the name of a pool",
                });
            }
        }
    }
    Ok(())
}

/// Validates the body of a create request.
pub fn check_create(body: &CreateInstance) -> Result<(), ValidationError> {
    check_stored(body)?;
    Ok(container::check(&body.spec)?)
}

/// Validates an instance that already exists: in the database, the recycle bin, a replica or a backup.
///
/// An instance that fails this is out of its user's reach, so these rules must never become stricter. A rule that
/// only decides whether the guest will work belongs in [`check_create`].
pub fn check_stored(body: &CreateInstance) -> Result<(), ValidationError> {
    let positive = Bounds {
        min: 1,
        max: u32::MAX,
    };
    check_range("generation", body.generation, positive)?;
    let spec = &body.spec;
    check_no_unknown_values(spec)?;
    check_label("name", &spec.name)?;
    check_image_names(spec)?;
    check_range("vcpus", spec.vcpus, SPEC_BOUNDS.vcpus)?;
    check_range("memory_mib", spec.memory_mib.0, SPEC_BOUNDS.memory_mib)?;
    check_disks(&spec.disks)?;
    networks::check(spec)?;
    elastic::check(spec)?;
    hardware::check(spec)?;
    devices::check(spec.hardware())?;
    windows_setup::check(spec)?;
    check_ports(spec, Transport::Tcp)?;
    check_ports(spec, Transport::Udp)?;
    check_firewall(spec.firewall())?;
    check_range(
        "autostart.priority",
        spec.autostart.priority,
        SPEC_BOUNDS.autostart_priority,
    )?;
    check_range(
        "autostart.delay_s",
        spec.autostart.delay_s,
        SPEC_BOUNDS.autostart_delay_s,
    )?;
    spec.first_boot.iter().try_for_each(check_first_boot)?;
    spec.note.iter().try_for_each(|text| check_note(text))?;
    check_tags(spec.tags())?;
    spec.description
        .iter()
        .try_for_each(|text| check_description(text))?;
    check_placement(&spec.placement)
}

fn check_image_names(spec: &InstanceSpec) -> Result<(), ValidationError> {
    if spec.is_container() {
        if !container_image::is_valid_reference(&spec.image) {
            return Err(ValidationError::InvalidName {
                field: "image",
                given: spec.image.clone(),
                rule: container_image::REFERENCE_RULE,
            });
        }
    } else if spec.image().is_some() || spec.hardware.is_none() {
        // Without a hardware section, an empty name is more likely an unset variable in a script.
        check_label("image", &spec.image)?;
    }
    let hardware = spec.hardware();
    let mut disk_images = hardware.disks.iter().filter_map(|disk| disk.image.as_deref());
    disk_images.try_for_each(|name| check_label("hardware.disks.image", name))?;
    hardware
        .cd_images()
        .try_for_each(|name| check_label("hardware.cd_drives.image", name))
}

/// Checks that a note is a single line of text, in any script.
fn check_note(text: &str) -> Result<(), ValidationError> {
    let is_line = !text.trim().is_empty() && !text.contains(char::is_control);
    if is_line && text.chars().count() <= NOTE_CHARS_MAX {
        return Ok(());
    }
    Err(ValidationError::InvalidName {
        field: "note",
        given: text.to_owned(),
        rule: "one line of 1 to 100 characters",
    })
}

fn check_tags(tags: &[String]) -> Result<(), ValidationError> {
    for (position, tag) in tags.iter().enumerate() {
        let is_separator = |c: char| c == ',' || c.is_whitespace() || c.is_control();
        let rule = if position == api::TAGS_MAX {
            "at most 16 tags"
        } else if tag.is_empty() || tag.chars().count() > api::TAG_CHARS_MAX || tag.contains(is_separator) {
            "1 to 40 characters, without spaces or commas"
        } else if tags[..position]
            .iter()
            .any(|other| other.to_lowercase() == tag.to_lowercase())
        {
            "each tag only once"
        } else {
            continue;
        };
        return Err(ValidationError::InvalidName {
            field: "tags",
            given: tag.clone(),
            rule,
        });
    }
    Ok(())
}

fn check_description(text: &str) -> Result<(), ValidationError> {
    let is_text = !text.contains(|c: char| c.is_control() && !matches!(c, '\n' | '\t'));
    if is_text && text.chars().count() <= api::DESCRIPTION_CHARS_MAX {
        return Ok(());
    }
    Err(ValidationError::InvalidName {
        field: "description",
        given: text.chars().take(NOTE_CHARS_MAX).collect(),
        rule: "at most 4,000 characters, with no control characters but line feeds and tabs",
    })
}

/// Checks that a snapshot's name is a single line of text.
pub fn check_snapshot(body: &TakeSnapshot) -> Result<(), ValidationError> {
    let length = body.name.chars().count();
    let is_line = !body.name.trim().is_empty() && !body.name.contains(char::is_control);
    if is_line && length <= DISK_SNAPSHOT_NAME_CHARS_MAX {
        return Ok(());
    }
    Err(ValidationError::InvalidName {
        field: "name",
        given: body.name.clone(),
        rule: "one line of 1 to 100 characters",
    })
}

/// Checks a snapshot schedule and its retention.
pub fn check_snapshot_policy(policy: &SnapshotPolicy) -> Result<(), ValidationError> {
    policy.schedule.validate().map_err(ValidationError::Schedule)?;
    if (1..=SCHEDULED_SNAPSHOTS_MAX).contains(&policy.keep) {
        return Ok(());
    }
    Err(ValidationError::OutOfRange {
        field: "keep",
        value: policy.keep,
        min: 1,
        max: SCHEDULED_SNAPSHOTS_MAX,
    })
}

/// Checks the format of the cloud-init settings. Stored specs are validated with this too, so it must never
/// become stricter. Rules that apply only to new requests belong in `first_boot::validate`.
fn check_first_boot(settings: &CloudInitSettings) -> Result<(), ValidationError> {
    let require = |condition: bool, field, given: &str, rule| {
        if condition {
            return Ok(());
        }
        Err(ValidationError::InvalidName {
            field,
            given: given.to_owned(),
            rule,
        })
    };
    let (user, is_letter) = (&settings.user, |byte: u8| byte.is_ascii_lowercase());
    let is_valid = (1..=USER_BYTES_MAX).contains(&user.len())
        && user.bytes().next().is_some_and(is_letter)
        && user
            .bytes()
            .all(|byte| is_letter(byte) || byte.is_ascii_digit() || b"_-".contains(&byte));
    let rule = "must have 1 to 32 of a-z, 0-9, _ and -, and begin with a letter";
    require(is_valid, "first_boot.user", user, rule)?;
    require(
        user != "root",
        "first_boot.user",
        user,
        "must not be root, which this user may become",
    )?;
    check_ssh_keys("first_boot.ssh_keys", &settings.ssh_keys)?;
    settings
        .user_data
        .as_deref()
        .map_or(Ok(()), user_data::check_size)?;
    let zone = settings.time_zone.as_deref().unwrap_or("UTC");
    let is_valid = (1..=64).contains(&zone.len())
        && !zone.starts_with('/')
        && !zone.contains("..")
        && zone
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"_+-/".contains(&byte));
    require(
        is_valid,
        "first_boot.time_zone",
        zone,
        "must be the name of a time zone, such as Europe/Berlin",
    )
}

/// Checks that the instance has at least the memory that its image needs to boot.
pub fn check_memory_for_image(spec: &InstanceSpec, memory_min: Mib) -> Result<(), ValidationError> {
    if let Some(range) = spec.hardware().hotplug {
        check_at_least(
            "hardware.hotplug.memory_min_mib",
            range.memory_min_mib,
            memory_min,
            SPEC_BOUNDS.memory_mib,
        )?;
    }
    check_at_least("memory_mib", spec.memory_mib, memory_min, SPEC_BOUNDS.memory_mib)
}

/// Checks that the first disk is large enough for the image's disk, unless it is initialized from another.
pub fn check_disk_for_image(spec: &InstanceSpec, disk_min: Mib) -> Result<(), ValidationError> {
    match spec.hardware().disk(0).image {
        Some(_) => Ok(()),
        None => check_disk_size(spec, 0, disk_min),
    }
}

/// Checks that the disk at `index` exists and has at least the given size.
pub fn check_disk_size(spec: &InstanceSpec, index: usize, disk_min: Mib) -> Result<(), ValidationError> {
    let size = spec.disks.get(index).map_or(Mib::ZERO, |disk| disk.size_mib);
    check_at_least("disks.size_mib", size, disk_min, SPEC_BOUNDS.disk_mib)
}

fn check_at_least(field: &'static str, value: Mib, min: Mib, bounds: Bounds) -> Result<(), ValidationError> {
    check_range(field, value.0, Bounds { min: min.0, ..bounds })
}

/// Validates the body of a stop or restart request. The deadline of a forced stop is ignored.
pub fn check_stop(body: StopInstance) -> Result<(), ValidationError> {
    match body.mode {
        StopMode::Force => Ok(()),
        StopMode::Graceful => check_range("deadline_ms", body.deadline_ms, STOP_DEADLINE_MS),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::{Affinity, AffinityKind, DiskLimit, NetworkLimit, PortForwardSpec};
    use proptest::prelude::*;

    fn body() -> CreateInstance {
        CreateInstance {
            generation: 1,
            spec: InstanceSpec {
                ports: vec![PortForwardSpec {
                    guest: 80,
                    host: None,
                    open: false,
                    public: false,
                }],
                placement: Placement::default(),
                ..InstanceSpec::new("tiny-1", "tiny-linux", 1, Mib(128))
            },
            start: true,
        }
    }

    fn error_code_after(change: impl FnOnce(&mut CreateInstance)) -> ErrorCode {
        let mut body = body();
        change(&mut body);
        check_create(&body).unwrap_err().to_api().code
    }

    #[test]
    fn first_boot_validates_user_keys_and_time_zone() {
        let with = |change: &dyn Fn(&mut CloudInitSettings)| {
            let mut first_boot = CloudInitSettings {
                user: "ada".into(),
                ssh_keys: vec!["ssh-ed25519 AAAAC3Nz ada@laptop".into()],
                time_zone: Some("America/Argentina/Buenos_Aires".into()),
                user_data: None,
            };
            change(&mut first_boot);
            let mut body = body();
            body.spec.first_boot = Some(first_boot);
            check_create(&body)
        };
        assert_eq!(with(&|_| {}), Ok(()));
        for user in ["", "root", "Ada", "1st", "a b", "a:b", &"a".repeat(33)] {
            assert!(
                with(&|settings| user.clone_into(&mut settings.user)).is_err(),
                "{user:?}"
            );
        }
        for key in [
            "",
            "AAAAC3Nz",
            "ssh-ed25519",
            "ssh-rsa AAAA\nssh-rsa AAAA",
            "-----BEGIN OPENSSH PRIVATE KEY-----",
        ] {
            assert!(
                with(&|settings| settings.ssh_keys = vec![key.into()]).is_err(),
                "{key:?}"
            );
        }
        for zone in ["", "/etc/passwd", "../UTC", "a b"] {
            assert!(
                with(&|settings| settings.time_zone = Some(zone.into())).is_err(),
                "{zone:?}"
            );
        }
    }

    #[test]
    fn valid_request_passes() {
        assert_eq!(check_create(&body()), Ok(()));
    }

    #[test]
    fn disk_limits_must_be_in_range() {
        let limited = |mib, requests| {
            let mut body = body();
            body.spec.disks = vec![DiskSpec {
                limit: DiskLimit {
                    mib_per_second: mib,
                    requests_per_second: requests,
                },
                ..DiskSpec::new(Mib(1))
            }];
            check_create(&body).map_err(|error| error.to_api().code)
        };
        for (mib, requests) in [
            (Some(1), None),
            (None, Some(1)),
            (Some(1 << 20), Some(10_000_000)),
        ] {
            assert_eq!(limited(mib, requests), Ok(()));
        }
        for (mib, requests) in [
            (Some(0), None),
            (None, Some(0)),
            (Some((1 << 20) + 1), None),
            (None, Some(10_000_001)),
        ] {
            assert_eq!(
                limited(mib, requests),
                Err(ErrorCode::OutOfRange),
                "{mib:?} {requests:?}"
            );
        }
    }

    #[test]
    fn network_limits_must_be_in_range_and_exclude_qemu() {
        let limited = |hypervisor, mbit, frames| {
            let mut body = body();
            body.spec.engine = hypervisor;
            body.spec.networks[0].limit = NetworkLimit {
                mbit_per_second: mbit,
                frames_per_second: frames,
            };
            check_create(&body).map_err(|error| error.to_api().code)
        };
        for hypervisor in [HypervisorRequest::Auto, HypervisorRequest::Microvm] {
            assert_eq!(limited(hypervisor, Some(1), None), Ok(()));
            assert_eq!(limited(hypervisor, Some(1_000_000), Some(100_000_000)), Ok(()));
            for (mbit, frames) in [
                (Some(0), None),
                (None, Some(0)),
                (Some(1_000_001), None),
                (None, Some(100_000_001)),
            ] {
                let refused = limited(hypervisor, mbit, frames);
                assert_eq!(refused, Err(ErrorCode::OutOfRange), "{mbit:?} {frames:?}");
            }
        }
        assert_eq!(limited(HypervisorRequest::Qemu, None, None), Ok(()));
        assert_eq!(
            limited(HypervisorRequest::Qemu, Some(10), None),
            Err(ErrorCode::MalformedRequest)
        );
    }

    #[test]
    fn names_with_path_or_control_characters_are_rejected() {
        for name in [
            "",
            ".",
            "..",
            "../x",
            "a/../b",
            "a\nb",
            "a\0b",
            "\u{1b}[2J",
            "A",
            "ä",
            "-a",
            "a-",
            "a.b",
            " a",
            "a,b",
        ] {
            assert_eq!(
                error_code_after(|body| body.spec.name = name.into()),
                ErrorCode::InvalidName,
                "{name:?}"
            );
            assert_eq!(
                error_code_after(|body| body.spec.image = name.into()),
                ErrorCode::InvalidName,
                "{name:?}"
            );
        }
        assert_eq!(
            error_code_after(|body| body.spec.name = "a".repeat(64)),
            ErrorCode::InvalidName
        );
    }

    #[test]
    fn unknown_enum_value_is_rejected_with_field_name() {
        let (mut hypervisor, mut mobility, mut affinities) = (body(), body(), body());
        hypervisor.spec.engine = HypervisorRequest::Unknown;
        mobility.spec.placement.mobility = Mobility::Unknown;
        affinities.spec.placement.affinities = vec![anti_affinity(AffinityTarget::Unknown)];
        for (field, body) in [
            ("engine", hypervisor),
            ("placement.mobility", mobility),
            ("placement.affinities", affinities),
        ] {
            let error = check_create(&body).unwrap_err().to_api();
            assert_eq!(
                (error.code, &error.details["field"]),
                (ErrorCode::MalformedRequest, &field.into())
            );
        }
    }

    #[test]
    fn out_of_range_numbers_are_rejected() {
        let changes: [fn(&mut CreateInstance); 13] = [
            |body| body.generation = 0,
            |body| body.spec.vcpus = 0,
            |body| body.spec.vcpus = 65,
            |body| body.spec.memory_mib = Mib(15),
            |body| body.spec.memory_mib = Mib(16_777_217),
            |body| body.spec.disks = vec![DiskSpec::new(Mib(67_108_865))],
            |body| body.spec.disks = vec![DiskSpec::new(Mib(0))],
            |body| body.spec.disks = vec![DiskSpec::new(Mib(1)); 9],
            |body| body.spec.networks = Vec::new(),
            |body| body.spec.networks = vec![api::NetworkSpec::default(); 9],
            |body| body.spec.ports[0].guest = 0,
            |body| body.spec.ports[0].host = Some(0),
            |body| {
                body.spec.ports = (1..=129)
                    .map(|guest| PortForwardSpec {
                        guest,
                        host: None,
                        open: false,
                        public: false,
                    })
                    .collect();
            },
        ];
        for change in changes {
            assert_eq!(error_code_after(change), ErrorCode::OutOfRange);
        }
    }

    #[test]
    fn duplicate_port_forwards_are_rejected() {
        let twice = |guest, host| {
            move |body: &mut CreateInstance| {
                body.spec.ports = vec![
                    PortForwardSpec {
                        guest: 80,
                        host: Some(8080),
                        open: false,
                        public: false,
                    },
                    PortForwardSpec {
                        guest,
                        host,
                        open: false,
                        public: false,
                    },
                ];
            }
        };
        assert_eq!(error_code_after(twice(80, None)), ErrorCode::MalformedRequest);
        assert_eq!(
            error_code_after(twice(81, Some(8080))),
            ErrorCode::MalformedRequest
        );
    }

    fn anti_affinity(target: AffinityTarget) -> Affinity {
        Affinity {
            kind: AffinityKind::Apart,
            target,
            hard: true,
        }
    }

    #[test]
    fn placement_rules_are_bounded_and_need_valid_names() {
        let mut request = body();
        request.spec.placement = Placement {
            group: Some("web".into()),
            affinities: vec![
                anti_affinity(AffinityTarget::Group { name: "web".into() });
                Placement::AFFINITIES.max as usize
            ],
            priority: i32::MIN,
            ..Placement::default()
        };
        assert_eq!(check_create(&request), Ok(()));
        let bad = || "two words".to_owned();
        for target in [
            AffinityTarget::Group { name: bad() },
            AffinityTarget::Tag { name: bad() },
            AffinityTarget::Site {
                name: "two\nlines".to_owned(),
            },
        ] {
            let code = error_code_after(|body| body.spec.placement.affinities = vec![anti_affinity(target)]);
            assert_eq!(code, ErrorCode::InvalidName);
        }
        assert_eq!(
            error_code_after(|body| body.spec.placement.group = Some(bad())),
            ErrorCode::InvalidName
        );
        request
            .spec
            .placement
            .affinities
            .push(anti_affinity(AffinityTarget::Instance {
                id: uuid::Uuid::now_v7(),
            }));
        assert_eq!(
            check_create(&request).unwrap_err().to_api().code,
            ErrorCode::OutOfRange
        );
    }

    #[test]
    fn only_graceful_stop_validates_deadline() {
        let too_short = StopInstance {
            mode: StopMode::Graceful,
            deadline_ms: 999,
        };
        assert!(check_stop(too_short).is_err());
        assert_eq!(
            check_stop(StopInstance {
                mode: StopMode::Force,
                ..too_short
            }),
            Ok(())
        );
    }

    proptest! {
        #[test]
        fn name_is_accepted_only_if_valid_label(name in "\\PC{0,70}|[a-z0-9-]{0,70}") {
            let mut body = body();
            body.spec.name = name.clone();
            let is_label = (1..=63).contains(&name.len())
                && name.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '-'))
                && !name.starts_with('-') && !name.ends_with('-');
            prop_assert_eq!(check_create(&body).is_ok(), is_label);
        }
    }
}
