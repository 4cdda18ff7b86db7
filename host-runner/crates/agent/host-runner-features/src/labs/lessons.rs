//! The built-in lessons that a lab can link to. The UI has their text.

use super::error::LabError;

const LESSON_IDS: [&str; 15] = [
    "one-host",
    "reservation",
    "shared-cpu",
    "measured-service",
    "scaling-out",
    "elasticity",
    "failure-domains",
    "spare-capacity",
    "failover",
    "energy",
    "instance-or-cluster",
    "partition",
    "utilization",
    "recovery-time",
    "flash-sale",
];

/// Applies only when a lab is saved, so that this release can still read a lab that links to a later one's lesson.
pub fn check_lesson(id: &str) -> Result<(), LabError> {
    if LESSON_IDS.contains(&id) {
        return Ok(());
    }

    let known = LESSON_IDS.join(", ");
    Err(LabError::InvalidFile(format!(
        "there is no lesson {id:?}; the lessons are {known}"
    )))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;

    use super::*;

    #[test]
    fn exactly_the_built_in_lessons_are_known() {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/practice/lessons");
        let ids: BTreeSet<String> = fs::read_dir(directory)
            .unwrap()
            .map(|entry| entry.unwrap())
            .filter(|entry| entry.file_name().as_encoded_bytes()[0].is_ascii_digit())
            .filter_map(|entry| {
                let text = fs::read_to_string(entry.path()).unwrap();
                text.lines()
                    .find_map(|line| line.strip_prefix("id: "))
                    .map(str::to_owned)
            })
            .collect();

        assert_eq!(ids, LESSON_IDS.map(str::to_owned).into());
        assert!(check_lesson("failover").is_ok() && check_lesson("scaling").is_err());
    }
}
