//! Validation of cloud-init settings in API requests.
//!
//! Stored instances, replicas and backups are checked only by [`crate::state::validation`]: a value that an earlier
//! version accepted must not make them unreadable or unchangeable.

use api::CloudInitSettings;

use super::ssh_key::{self, SshKeyError};
use super::time_zone;
use crate::state::user_data;
use crate::state::validation::ValidationError;

/// Accounts that cloud images ship for their services. cloud-init does not recreate an existing account, so it would have no login shell.
const SYSTEM_ACCOUNTS: [&str; 27] = [
    "adm",
    "backup",
    "bin",
    "chrony",
    "cron",
    "daemon",
    "dbus",
    "ftp",
    "games",
    "halt",
    "irc",
    "list",
    "lp",
    "mail",
    "man",
    "messagebus",
    "news",
    "nobody",
    "ntp",
    "proxy",
    "shutdown",
    "sshd",
    "sync",
    "sys",
    "syslog",
    "uucp",
    "www-data",
];

/// Checks the values that differ from `previous`, and normalizes pasted keys to one trimmed line each.
pub fn validate(
    settings: &mut CloudInitSettings,
    previous: Option<&CloudInitSettings>,
) -> Result<(), ValidationError> {
    if previous.is_none_or(|previous| previous.user != settings.user)
        && SYSTEM_ACCOUNTS.contains(&settings.user.as_str())
    {
        let rule = "is a system account in cloud images and cannot log in; choose another name";
        return Err(invalid_field("first_boot.user", &settings.user, rule));
    }
    settings.ssh_keys = validate_keys(
        &settings.ssh_keys,
        previous.map_or(&[], |previous| &previous.ssh_keys),
    )?;
    if let Some(text) = &settings.user_data
        && previous.is_none_or(|previous| previous.user_data != settings.user_data)
    {
        user_data::check(text)?;
    }
    if let Some(zone) = &settings.time_zone
        && previous.is_none_or(|previous| previous.time_zone != settings.time_zone)
    {
        let rule = match time_zone::canonical_spelling(zone) {
            Some(spelling) if spelling == *zone => return Ok(()),
            Some(_) => "has the wrong letter case; write it as in Europe/Berlin or UTC",
            None => "is not a time zone; `timedatectl list-timezones` lists them, such as Europe/Berlin",
        };
        return Err(invalid_field("first_boot.time_zone", zone, rule));
    }
    Ok(())
}

fn validate_keys(entries: &[String], accepted: &[String]) -> Result<Vec<String>, ValidationError> {
    let reject = |line: &str, error: SshKeyError| {
        // A private key pasted as one line must not reach messages and logs.
        let displayed = if error == SshKeyError::PrivateKey {
            "(hidden)"
        } else {
            line
        };
        invalid_field("first_boot.ssh_keys", displayed, error.rule())
    };
    let mut keys = Vec::new();
    for entry in entries {
        if accepted.contains(entry) {
            keys.push(entry.clone());
            continue;
        }
        if ssh_key::lines(entry).next().is_none() {
            return Err(reject(entry, SshKeyError::NotAKey));
        }
        for line in ssh_key::lines(entry) {
            ssh_key::check(line).map_err(|error| reject(line, error))?;
            keys.push(line.to_owned());
        }
    }
    Ok(keys)
}

fn invalid_field(field: &'static str, given: &str, rule: &'static str) -> ValidationError {
    ValidationError::InvalidName {
        field,
        given: given.to_owned(),
        rule,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIO0GY7GJFKrLN34vatdE+CcqVKlSou6sMfYGlqedm7M6 ada";

    fn settings() -> CloudInitSettings {
        CloudInitSettings {
            user: "admin".to_owned(),
            ssh_keys: Vec::new(),
            time_zone: None,
            user_data: None,
        }
    }

    #[test]
    fn pasted_file_is_split_into_keys() {
        let mut pasted = settings();
        pasted.ssh_keys = vec![format!("\u{feff}# laptop\r\n {KEY}\r\n\r\nno-pty {KEY}\n")];
        validate(&mut pasted, None).unwrap();
        assert_eq!(pasted.ssh_keys, [KEY.to_owned(), format!("no-pty {KEY}")]);
    }

    #[test]
    fn private_key_is_not_echoed() {
        let mut pasted = settings();
        pasted.ssh_keys = vec!["-----BEGIN OPENSSH PRIVATE KEY----- secret".to_owned()];
        let message = validate(&mut pasted, None).unwrap_err().to_string();
        assert!(
            message.contains("private key") && !message.contains("----- secret"),
            "{message}"
        );
    }

    #[test]
    fn time_zone_must_match_exactly() {
        let is_valid = |zone: &str| {
            let time_zone = Some(zone.to_owned());
            validate(
                &mut CloudInitSettings {
                    time_zone,
                    ..settings()
                },
                None,
            )
            .is_ok()
        };
        for zone in ["UTC", "Europe/Berlin", "Asia/Calcutta", "Etc/GMT+8"] {
            assert!(is_valid(zone), "{zone}");
        }
        for zone in [
            "Europe/Berln",
            "europe/berlin",
            "Europe",
            "PST",
            "UTC-8",
            "localtime",
        ] {
            assert!(!is_valid(zone), "{zone}");
        }
    }

    #[test]
    fn previously_accepted_values_stay_valid() {
        let stored = CloudInitSettings {
            user: "backup".to_owned(),
            ssh_keys: vec!["ssh-ed25519 AAAA cut ".to_owned()],
            time_zone: Some("Europe/Berln".to_owned()),
            user_data: Some("#cloud-config\nruncmd: reboot\n".to_owned()),
        };
        assert!(validate(&mut stored.clone(), None).is_err());
        let mut changed = stored.clone();
        changed.ssh_keys.push(KEY.to_owned());
        validate(&mut changed, Some(&stored)).unwrap();
        assert_eq!(changed.ssh_keys[0], stored.ssh_keys[0]);
    }
}
