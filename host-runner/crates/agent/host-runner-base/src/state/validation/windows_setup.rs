//! Validates the answers for Windows Setup, which would reject a bad one only halfway through the installation.

use api::{Firmware, InstanceSpec, WindowsSetup};

use super::hardware::HardwareViolation;

/// Longest name that Windows accepts for a computer.
const COMPUTER_NAME_CHARS_MAX: usize = 15;
const USER_CHARS_MAX: usize = 20;
const EDITION_CHARS_MAX: usize = 100;
/// Names of built-in accounts and groups.
const RESERVED_USERS: [&str; 9] = [
    "administrator",
    "administrators",
    "defaultaccount",
    "guest",
    "guests",
    "none",
    "system",
    "users",
    "wdagutilityaccount",
];

/// Checks a spec's answers for Windows Setup, if it has any.
pub(super) fn check(spec: &InstanceSpec) -> Result<(), HardwareViolation> {
    let hardware = spec.hardware();
    let Some(WindowsSetup {
        user,
        locale,
        edition,
    }) = &hardware.windows_setup
    else {
        return Ok(());
    };
    let require = |field, is_valid: bool, problem: &str| {
        is_valid.then_some(()).ok_or_else(|| HardwareViolation {
            field,
            problem: problem.to_owned(),
        })
    };
    let is_user_char = |character: char| character.is_alphanumeric() || "-_.".contains(character);
    require(
        "hardware.windows_setup.user",
        (1..=USER_CHARS_MAX).contains(&user.chars().count())
            && user.chars().all(is_user_char)
            && !user.ends_with('.'),
        "must be 1 to 20 letters, digits, hyphens, underscores and dots, and not end with a dot",
    )?;
    require(
        "hardware.windows_setup.user",
        !RESERVED_USERS.contains(&user.to_lowercase().as_str())
            && !user.eq_ignore_ascii_case(&computer_name(&spec.name)),
        "must differ from the instance name and from built-in accounts such as Administrator",
    )?;
    let is_subtag =
        |part: &str| (2..=8).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_alphanumeric());
    require(
        "hardware.windows_setup.locale",
        (2..=3).contains(&locale.split('-').count()) && locale.split('-').all(is_subtag),
        "must be a language and a region, such as en-US",
    )?;
    let is_printable = |character: char| character.is_alphanumeric() || (' '..='~').contains(&character);
    let is_edition = |text: &str| {
        (1..=EDITION_CHARS_MAX).contains(&text.chars().count()) && text.chars().all(is_printable)
    };
    require(
        "hardware.windows_setup.edition",
        edition.as_deref().is_none_or(is_edition),
        "must be one line of 1 to 100 characters, such as Windows 11 Pro",
    )?;
    let has_uefi = matches!(hardware.firmware, Some(Firmware::Uefi | Firmware::SecureBoot));
    require(
        "hardware.windows_setup",
        has_uefi && !spec.disks.is_empty() && spec.first_boot.is_none(),
        "needs UEFI or Secure Boot firmware and a disk, and cannot be combined with first_boot",
    )
}

/// Derives a valid computer name, which is short and not a number, from an instance name.
pub fn computer_name(instance: &str) -> String {
    let shorten = |name: &str| -> String { name.chars().take(COMPUTER_NAME_CHARS_MAX).collect() };
    let name = shorten(instance).trim_end_matches('-').to_owned();
    if name.bytes().all(|byte| byte.is_ascii_digit()) {
        shorten(&format!("win-{name}"))
    } else {
        name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn setup(user: &str, locale: &str, edition: &str) -> WindowsSetup {
        WindowsSetup {
            user: user.to_owned(),
            locale: locale.to_owned(),
            edition: Some(edition.to_owned()),
        }
    }

    #[test]
    fn answers_that_setup_would_reject_are_refused() {
        let spec = |setup| api::windows_spec("desk", "windows", None, Some(setup));
        let valid = setup("Zoë", "sr-Latn-RS", "Windows 11 Pro");
        assert_eq!(check(&spec(valid.clone())), Ok(()));
        for invalid in [
            setup("", "en-US", "Pro"),
            setup("a/b", "en-US", "Pro"),
            setup("Administrator", "en-US", "Pro"),
            setup("DESK", "en-US", "Pro"),
            setup("ada", "en_US", "Pro"),
            setup("ada", "en-US", "Pro\n"),
        ] {
            assert!(check(&spec(invalid.clone())).is_err(), "{invalid:?}");
        }
        let mut with_bios = spec(valid);
        with_bios.hardware_mut().firmware = Some(Firmware::Bios);
        assert!(check(&with_bios).is_err());
    }

    #[test]
    fn computer_name_is_short_and_not_a_number() {
        assert_eq!(computer_name("accounting-dep-desk-1"), "accounting-dep");
        assert_eq!(computer_name("1234"), "win-1234");
    }
}
