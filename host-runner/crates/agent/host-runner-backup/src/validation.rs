//! Validates the parts that jobs and off-site copies have in common.

use std::path::Path;

use api::{
    BACKUP_EXPIRY_DAYS_MAX, BACKUP_RETENTION_MAX, BACKUP_SELECTION_MAX, BackupDestination, BackupExpiry,
    BackupRetention, BackupSelection,
};

use super::BackupError;

fn rule(field: &'static str, rule: &str) -> Result<(), BackupError> {
    Err(BackupError::InvalidField {
        field,
        rule: rule.to_owned(),
    })
}

pub fn validate_retention(retention: BackupRetention) -> Result<(), BackupError> {
    let counts = retention.counts();
    if counts.iter().any(|count| *count > BACKUP_RETENTION_MAX) || counts == [0; 5] {
        return rule(
            "daily",
            "retention, like last, hourly, weekly and monthly, must be at most 1,000, and at least one of them must be non-zero",
        );
    }
    Ok(())
}

pub fn validate_expiry(expiry: BackupExpiry) -> Result<(), BackupError> {
    for (field, days) in [
        ("manual_days", expiry.manual_days),
        ("deleted_days", expiry.deleted_days),
    ] {
        if !(1..=BACKUP_EXPIRY_DAYS_MAX).contains(&days) {
            return rule(field, "must be between 1 and 36,500");
        }
    }
    Ok(())
}

pub fn validate_selection(
    field: &'static str,
    selection: Option<&BackupSelection>,
) -> Result<(), BackupError> {
    if let Some(BackupSelection { instances, groups }) = selection {
        let count = instances.len().max(groups.len());
        if !(1..=BACKUP_SELECTION_MAX).contains(&count) {
            return rule(
                field,
                "must list at least one instance or group, and at most 1,000 of each",
            );
        }
    }
    Ok(())
}

pub fn validate_destination(destination: &BackupDestination) -> Result<(), BackupError> {
    if destination.machine.is_some() {
        return if destination.folder.is_empty() {
            Ok(())
        } else {
            rule("folder", "must be empty if the backup target is another host")
        };
    }
    if destination.remote_target().is_some() {
        return Ok(());
    }
    let dir = Path::new(&destination.folder);
    if !dir.is_absolute()
        || destination.folder.len() > 1_000
        || destination.folder.chars().any(char::is_control)
    {
        return rule("folder", "must be an absolute directory path, such as /mnt/nas");
    }
    Ok(())
}
