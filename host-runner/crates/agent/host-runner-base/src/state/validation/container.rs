//! Validates the settings of an instance that runs a container image.

use api::{DiskBus, InstanceSpec, Mib, RestartPolicy};

use super::hardware::{HardwareViolation, require};

/// The smallest ext4 file system with a journal, and some room in it.
const DISK_MIN: Mib = Mib(16);
/// Leaves a microVM room for the image and the seed disk.
const DISKS_MAX: usize = 4;

pub fn check(spec: &InstanceSpec) -> Result<(), HardwareViolation> {
    let ensure = |condition, field, problem: &str| require(condition, field, || problem.to_owned());
    if !spec.is_container() {
        return ensure(
            spec.container.is_none(),
            "container",
            "these settings need a container image, whose name has a tag, as in nginx:latest",
        );
    }
    ensure(
        spec.first_boot.is_none(),
        "first_boot",
        "a container image has no cloud-init; set variables or a command instead",
    )?;
    check_disk_sizes(spec)?;
    let disks = &spec.hardware().disks;
    let is_virtio = disks
        .iter()
        .all(|disk| matches!(disk.bus, None | Some(DiskBus::Virtio)));
    ensure(
        is_virtio && !spec.hardware().disk(0).detached,
        "hardware.disks",
        "a container's disks must be on the VirtIO bus, and the first must stay attached",
    )?;
    let Some(settings) = &spec.container else {
        return Ok(());
    };
    ensure(
        settings.fits_size_limit(),
        "container",
        "the settings exceed 32 KiB; copy large values into a volume as files",
    )?;
    let words = settings
        .entrypoint
        .iter()
        .chain(&settings.command)
        .chain(settings.health_check.iter().map(|check| &check.command));
    let mut texts = words
        .flatten()
        .chain(settings.environment.values())
        .chain(&settings.user)
        .chain(&settings.directory);
    ensure(
        !texts.any(|text| text.contains('\0')),
        "container",
        "a value contains a NUL character",
    )?;
    let is_name = |name: &String| {
        !name.is_empty() && !name.contains(|c: char| c == '=' || c.is_control() || c.is_whitespace())
    };
    ensure(
        settings.environment.keys().all(is_name),
        "container.environment",
        "a variable's name must not be empty, or contain spaces or =",
    )?;
    ensure(
        settings.directory.iter().all(|path| path.starts_with('/')),
        "container.directory",
        "the path must start with /",
    )?;
    ensure(
        settings.stop_signal_number().is_some(),
        "container.stop_signal",
        "use a name such as SIGTERM, or a number from 1 to 64",
    )?;
    ensure(
        settings.restart != Some(RestartPolicy::Unknown),
        "container.restart",
        "use always, on_failure or never",
    )?;
    let is_positive = settings
        .health_check
        .iter()
        .all(|check| ![check.interval_s, check.timeout_s, check.retries].contains(&0));
    ensure(
        is_positive,
        "container.health_check",
        "the interval, the timeout and the retries must be at least 1",
    )?;
    settings.volumes.iter().try_for_each(|(path, disk)| {
        let is_plain = |name| !matches!(name, "" | "." | "..");
        let is_path = path
            .strip_prefix('/')
            .is_some_and(|rest| rest.split('/').all(is_plain))
            && !path.contains([':', '\0']);
        require(is_path, "container.volumes", || {
            format!("{path:?} is not a directory in the container, such as /data")
        })?;
        let has_disk =
            usize::from(*disk) < spec.disks.len() && !spec.hardware().disk(usize::from(*disk)).detached;
        require(has_disk, "container.volumes", || {
            format!("{path:?} needs disk {disk}; add or attach that disk")
        })
    })
}

fn check_disk_sizes(spec: &InstanceSpec) -> Result<(), HardwareViolation> {
    // The guest never formats a detached disk, such as the placeholder of a deleted one.
    let mut disks = spec.disks.iter().enumerate();
    let are_usable =
        disks.all(|(index, disk)| disk.size_mib >= DISK_MIN || spec.hardware().disk(index).detached);

    require(spec.disks.len() <= DISKS_MAX && are_usable, "disks", || {
        "a container can have up to 4 disks of at least 16 MiB".to_owned()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::state::validation::{check_create, check_stored};

    #[test]
    fn each_mistake_names_its_field() {
        let field = |image, container| {
            let spec =
                json!({"name": "web", "image": image, "disks": [{"size_mib": 16}], "container": container});
            super::check(&serde_json::from_value(spec).unwrap())
                .err()
                .map(|violation| violation.field)
        };
        assert_eq!(
            field(
                "a:1",
                json!({"environment": {"discovery.type": "a=b\n"}, "volumes": {"/数据": 0}})
            ),
            None
        );
        assert_eq!(field("nginx", json!({"user": "www"})), Some("container"));
        assert_eq!(
            field("a:1", json!({"command": ["x".repeat(40_000)]})),
            Some("container")
        );
        for (name, value) in [
            ("environment", json!({"A=B": ""})),
            ("directory", json!("srv")),
            ("stop_signal", json!("STOPIT")),
            ("restart", json!("unless-stopped")),
            ("health_check", json!({"interval_s": 0})),
            ("volumes", json!({"/": 0})),
            ("volumes", json!({"/srv:/data": 0})),
            ("volumes", json!({"/data": 1})),
        ] {
            assert_eq!(
                field("a:1", json!({name: value})),
                Some(format!("container.{name}").as_str())
            );
        }
    }

    #[test]
    fn small_disk_is_refused_only_if_a_request_attaches_it() {
        let request = |detached: bool| {
            let spec = json!({
                "name": "web", "image": "a:1", "disks": [{"size_mib": 16}, {"size_mib": 1}],
                "hardware": {"disks": [{}, {"detached": detached}]},
            });
            serde_json::from_value(json!({"generation": 1, "start": false, "spec": spec})).unwrap()
        };

        assert_eq!(check_create(&request(true)), Ok(()));
        assert!(check_create(&request(false)).is_err());
        assert_eq!(check_stored(&request(false)), Ok(()));
    }
}
