//! Default cloud-init login for new instances: the local user's name and SSH public keys.

use std::path::Path;

use api::CloudInitSettings;

use super::{SshOptions, UserKeyError, public_keys};

/// Longest user name that all distributions accept.
const USER_CHARS_MAX: usize = 32;
/// Limit on the keys passed to a new instance.
const KEYS_MAX: usize = 32;
/// Used if the local user is `root` or the name has no usable characters.
const FALLBACK_USER: &str = "user";

/// Returns cloud-init settings that let the local user log in to a new instance.
///
/// # Errors
/// Fails if the user has no SSH key and one cannot be generated.
pub async fn default_login(home: &Path, options: &SshOptions) -> Result<CloudInitSettings, UserKeyError> {
    let mut ssh_keys = public_keys(home, options).await?;
    ssh_keys.truncate(KEYS_MAX);
    Ok(CloudInitSettings {
        user: normalize_user_name(&options.local_user),
        ssh_keys,
        time_zone: None,
        user_data: None,
    })
}

/// Converts a name to the closest user name that every Linux distribution accepts: `Ada.Lovelace` becomes
/// `adalovelace`.
fn normalize_user_name(name: &str) -> String {
    let is_allowed = |c: &char| c.is_ascii_lowercase() || c.is_ascii_digit() || *c == '_' || *c == '-';
    let name = name.to_ascii_lowercase();
    let normalized = name.trim_start_matches(|c: char| !c.is_ascii_lowercase());
    let normalized: String = normalized
        .chars()
        .filter(is_allowed)
        .take(USER_CHARS_MAX)
        .collect();
    if normalized.is_empty() || normalized == "root" {
        FALLBACK_USER.to_owned()
    } else {
        normalized
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalizes_local_user_names() {
        let names = [
            ("ada", "ada"),
            ("Ada.Lovelace", "adalovelace"),
            ("7of9", "of9"),
            ("root", "user"),
            ("李雷", "user"),
            ("", "user"),
        ];
        for (name, user) in names {
            assert_eq!(normalize_user_name(name), user, "{name:?}");
        }
    }

    #[tokio::test]
    async fn uses_keys_from_home_directory() {
        let home = tempfile::tempdir().expect("create temporary home");
        let options = SshOptions {
            local_user: "ada".into(),
            agent_socket: None,
            config_path: None,
            ssh_program: None,
            ..SshOptions::from_environment()
        };
        let login = default_login(home.path(), &options).await.expect("default login");
        assert_eq!((login.user.as_str(), login.ssh_keys.len()), ("ada", 1));
        assert!(home.path().join(".ssh/id_ed25519").exists());
    }
}
