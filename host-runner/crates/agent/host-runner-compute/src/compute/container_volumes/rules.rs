//! Decides which changes leave a container's volumes intact. Pure.
//!
//! A change that can be undone is refused on evidence of a volume. A deletion needs proof that there is none.

use std::collections::BTreeMap;

use api::InstanceSpec;

use super::error::VolumeError;
use super::survey::StoredVolume;

/// The volumes on a disk, or why they cannot be read.
pub type DiskSurvey = Result<Vec<StoredVolume>, String>;

/// Returns the disks whose volumes [`check_change`] needs to know.
pub fn disks_to_survey(current: &InstanceSpec, requested: &InstanceSpec) -> Vec<usize> {
    let is_affected = |disk: &usize| {
        is_being_detached(current, requested, *disk)
            || new_assignments(current, requested).any(|(_, target)| target != *disk)
    };
    (0..current.disks.len()).filter(is_affected).collect()
}

/// Checks that `requested` neither detaches a volume's files, nor names a disk for a volume that is on another.
pub fn check_change(
    current: &InstanceSpec,
    requested: &InstanceSpec,
    surveys: &BTreeMap<usize, DiskSurvey>,
) -> Result<(), VolumeError> {
    for (&disk, survey) in surveys {
        if is_being_detached(current, requested, disk)
            && let Ok(volumes) = survey
        {
            check_no_files(disk, volumes)?;
        }
        if requested.hardware().disk(disk).detached {
            continue;
        }

        let holds = |path: &str| match survey {
            Ok(volumes) => volumes.iter().any(|volume| volume.path == path),
            Err(_) => assignments(current).any(|assignment| assignment == (path, disk)),
        };
        let reassigned =
            new_assignments(current, requested).find(|(path, target)| *target != disk && holds(path));
        if let Some((path, _)) = reassigned {
            let path = path.to_owned();
            return Err(VolumeError::Reassigned { path, disk });
        }
    }
    Ok(())
}

/// Checks that deleting a disk deletes no file of a volume.
pub fn check_deletion(disk: usize, survey: DiskSurvey) -> Result<(), VolumeError> {
    let volumes = survey.map_err(|reason| VolumeError::Unreadable { disk, reason })?;
    check_no_files(disk, &volumes)
}

fn check_no_files(disk: usize, volumes: &[StoredVolume]) -> Result<(), VolumeError> {
    match volumes.iter().find(|volume| volume.has_files) {
        Some(volume) => Err(VolumeError::HasFiles {
            path: volume.path.clone(),
            disk,
        }),
        None => Ok(()),
    }
}

fn is_being_detached(current: &InstanceSpec, requested: &InstanceSpec, disk: usize) -> bool {
    requested.hardware().disk(disk).detached && !current.hardware().disk(disk).detached
}

fn assignments(spec: &InstanceSpec) -> impl Iterator<Item = (&str, usize)> {
    let volumes = spec.container.iter().flat_map(|settings| &settings.volumes);
    volumes.map(|(path, disk)| (path.as_str(), usize::from(*disk)))
}

/// Leaves out what `current` already says, so that a wrong setting does not block unrelated changes.
fn new_assignments<'a>(
    current: &'a InstanceSpec,
    requested: &'a InstanceSpec,
) -> impl Iterator<Item = (&'a str, usize)> {
    assignments(requested).filter(|assignment| !assignments(current).any(|known| known == *assignment))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns a container with two disks, whose settings put `/media` on `disk`.
    fn spec(disk: u8) -> InstanceSpec {
        let spec = json!({
            "name": "web", "image": "a:1", "disks": [{"size_mib": 16}, {"size_mib": 16}],
            "container": {"volumes": {"/media": disk}}, "hardware": {"disks": [{}, {}]},
        });
        serde_json::from_value(spec).unwrap()
    }

    fn media(has_files: bool) -> Vec<StoredVolume> {
        vec![StoredVolume {
            path: "/media".to_owned(),
            has_files,
        }]
    }

    fn is_accepted(current: &InstanceSpec, requested: &InstanceSpec, second_disk: DiskSurvey) -> bool {
        let mut surveys = BTreeMap::from([(0, Ok(Vec::new())), (1, second_disk)]);
        surveys.retain(|disk, _| disks_to_survey(current, requested).contains(disk));
        check_change(current, requested, &surveys).is_ok()
    }

    #[test]
    fn volume_can_be_reassigned_only_before_it_exists() {
        assert!(is_accepted(&spec(1), &spec(0), Ok(Vec::new())));
        assert!(!is_accepted(&spec(1), &spec(0), Ok(media(false))));
        assert!(!is_accepted(&spec(1), &spec(0), Err(String::new())));
    }

    #[test]
    fn wrong_setting_can_stay_or_be_corrected_but_does_not_release_the_disk() {
        let mut detached = spec(0);
        detached.hardware_mut().disks[1].detached = true;

        assert!(is_accepted(&spec(0), &spec(0), Ok(media(true))));
        assert!(is_accepted(&spec(0), &spec(1), Ok(media(true))));
        assert!(!is_accepted(&spec(0), &detached, Ok(media(true))));
        assert!(is_accepted(&spec(0), &detached, Ok(media(false))));
    }

    #[test]
    fn deletion_needs_proof_that_no_volume_has_files() {
        assert_eq!(check_deletion(1, Ok(media(false))), Ok(()));
        assert!(check_deletion(1, Ok(media(true))).is_err());
        assert!(check_deletion(1, Err(String::new())).is_err());
    }
}
