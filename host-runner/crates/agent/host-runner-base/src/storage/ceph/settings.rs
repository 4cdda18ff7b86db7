//! Connection settings, from individual fields or from a pasted `ceph.conf` and keyring.
//!
//! No error quotes its input, because a key may have been pasted into the wrong field.

use std::fmt;

use api::{ApiError, AttachCeph, ErrorCode};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use uuid::Uuid;

use super::Monitor;

const MONITORS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 127;
/// A key starts with its type (2 bytes), its creation time (8) and the length of its secret (2).
const KEY_HEADER_BYTES: usize = 12;

/// Why connection settings are unusable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSettings {
    #[error("no monitor is given; enter their addresses, or paste a ceph.conf that has `mon_host`")]
    NoMonitors,
    #[error("monitor {0} is not a valid address; use HOST or HOST:PORT")]
    Monitor(usize),
    #[error("more than {MONITORS_MAX} monitors are given; list each one once")]
    TooManyMonitors,
    #[error("the pool name is invalid; use letters, digits, `.`, `_` and `-`")]
    Pool,
    #[error("the user is missing or invalid; enter a cephx user, such as client.millpond")]
    User,
    #[error("the keyring has keys for {}; enter the user", .0.join(", "))]
    SeveralUsers(Vec<String>),
    #[error("no key is given for this user; paste the output of `ceph auth get client.USER`")]
    NoKey,
    #[error("the key is incomplete or not a cephx key; copy it from `ceph auth get-key client.USER`")]
    Key,
}

impl InvalidSettings {
    /// Converts this to an API error.
    pub fn to_api(&self) -> ApiError {
        let (field, why) = match self {
            Self::NoMonitors | Self::Monitor(_) | Self::TooManyMonitors => ("monitors", "ceph_monitors"),
            Self::Pool => ("pool", "ceph_pool"),
            Self::User => ("user", "ceph_user"),
            Self::SeveralUsers(_) => ("user", "ceph_several_users"),
            Self::NoKey => ("key", "ceph_no_key"),
            Self::Key => ("key", "ceph_key"),
        };
        let error = ApiError::new(ErrorCode::MalformedRequest, self.to_string())
            .with("field", field)
            .with("why", why);
        match self {
            Self::SeveralUsers(users) => error.with("users", users.join(", ")),
            _ => error,
        }
    }
}

/// A well-formed cephx key.
#[derive(Clone, PartialEq, Eq)]
pub struct CephKey(String);

impl CephKey {
    /// Reads `user`'s key from `text`, which is either the key itself or a keyring.
    pub fn find(text: &str, user: &str) -> Result<Self, InvalidSettings> {
        let options = parse_options(text);
        match find_key(&options, user) {
            Some(key) => Self::parse(key),
            None if text.contains('[') => Err(InvalidSettings::NoKey),
            None => Self::parse(unquote(trim(text))),
        }
    }

    fn parse(text: &str) -> Result<Self, InvalidSettings> {
        let bytes = STANDARD.decode(text).map_err(|_| InvalidSettings::Key)?;
        match bytes.split_at_checked(KEY_HEADER_BYTES) {
            Some(([.., low, high], secret))
                if usize::from(u16::from_le_bytes([*low, *high])) == secret.len() =>
            {
                Ok(Self(text.to_owned()))
            }
            _ => Err(InvalidSettings::Key),
        }
    }

    /// Returns the key in base64.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for CephKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("CephKey(..)")
    }
}

/// Validated settings for connecting to an RBD pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CephSettings {
    /// The cluster that the `ceph.conf` names.
    pub fsid: Option<Uuid>,
    pub monitors: Vec<Monitor>,
    pub pool: String,
    pub user: String,
    pub key: CephKey,
}

impl CephSettings {
    /// Combines a request's fields with its pasted files, either of which may contain both files.
    pub fn from_request(request: &AttachCeph) -> Result<Self, InvalidSettings> {
        let texts = [&request.config, &request.keyring, &request.key];
        let options: Vec<ConfigOption> = texts
            .into_iter()
            .flatten()
            .flat_map(|text| parse_options(text))
            .collect();
        let monitors = parse_monitors(&request.monitors, &options)?;
        let pool = Some(trim(&request.pool)).filter(|pool| is_valid_name(pool));
        let pool = pool.ok_or(InvalidSettings::Pool)?;
        let user = match non_blank(request.user.as_deref()) {
            Some(user) => user.strip_prefix("client.").unwrap_or(user),
            None => only_user(&options)?,
        };
        if !is_valid_name(user) {
            return Err(InvalidSettings::User);
        }
        let key = match non_blank(request.key.as_deref()) {
            Some(text) => CephKey::find(text, user)?,
            None => CephKey::parse(find_key(&options, user).ok_or(InvalidSettings::NoKey)?)?,
        };
        Ok(Self {
            fsid: client_option(&options, "fsid").and_then(|fsid| Uuid::parse_str(fsid).ok()),
            monitors,
            pool: pool.to_owned(),
            user: user.to_owned(),
            key,
        })
    }
}

/// A line of a `ceph.conf` or keyring.
struct ConfigOption {
    section: String,
    /// In the spelling with underscores.
    name: String,
    value: String,
}

/// Parses Ceph's INI dialect. Other lines, such as a shell prompt that was copied along, are skipped.
fn parse_options(text: &str) -> Vec<ConfigOption> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n").replace("\\\n", "");
    let (mut section, mut options) = ("global".to_owned(), Vec::new());
    for line in text.lines().map(|line| trim(strip_comment(line))) {
        if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            trim(name).clone_into(&mut section);
        } else if let Some((name, value)) = line.split_once('=') {
            let words = name.split(|c: char| c.is_whitespace() || "_-".contains(c));
            let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
            options.push(ConfigOption {
                section: section.clone(),
                name: words.join("_").to_ascii_lowercase(),
                value: unquote(trim(value)).to_owned(),
            });
        }
    }
    options
}

fn strip_comment(line: &str) -> &str {
    let mut is_quoted = false;
    let starts_comment = |character: char| {
        is_quoted ^= character == '"';
        !is_quoted && "#;".contains(character)
    };
    line.split(starts_comment).next().unwrap_or_default()
}

/// Removes white space and byte order marks.
fn trim(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}')
}

fn unquote(text: &str) -> &str {
    text.trim_matches(['"', '\''])
}

fn non_blank(text: Option<&str>) -> Option<&str> {
    text.map(trim).filter(|text| !text.is_empty())
}

/// Returns whether a pool or user name is safe in an argument and in a file name.
fn is_valid_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && !name.starts_with('-')
        && name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

fn last_value<'a>(options: &'a [ConfigOption], section: &str, name: &str) -> Option<&'a str> {
    let is_match = |option: &&ConfigOption| option.section == section && option.name == name;
    options.iter().rfind(is_match).map(|option| option.value.as_str())
}

/// Returns the value of an option that applies to all clients.
fn client_option<'a>(options: &'a [ConfigOption], name: &str) -> Option<&'a str> {
    last_value(options, "client", name).or_else(|| last_value(options, "global", name))
}

fn find_key<'a>(options: &'a [ConfigOption], user: &str) -> Option<&'a str> {
    last_value(options, &format!("client.{user}"), "key").or_else(|| client_option(options, "key"))
}

fn only_user(options: &[ConfigOption]) -> Result<&str, InvalidSettings> {
    let keys = options.iter().filter(|option| option.name == "key");
    let users = keys.filter_map(|option| option.section.strip_prefix("client."));
    let mut users: Vec<&str> = users.filter(|user| is_valid_name(user)).collect();
    users.sort_unstable();
    users.dedup();
    match users.as_slice() {
        [] => Err(InvalidSettings::User),
        [user] => Ok(user),
        _ => Err(InvalidSettings::SeveralUsers(
            users.iter().map(|user| format!("client.{user}")).collect(),
        )),
    }
}

fn parse_monitors(given: &[String], options: &[ConfigOption]) -> Result<Vec<Monitor>, InvalidSettings> {
    // Older clusters have a section for each monitor instead of `mon_host`.
    let sections = options.iter().filter(|option| {
        option.section.starts_with("mon.") && matches!(option.name.as_str(), "mon_addr" | "public_addr")
    });
    let sections: Vec<&str> = sections.map(|option| option.value.as_str()).collect();
    let (given, sections) = (given.join(","), sections.join(","));
    let lists = [
        Some(given.as_str()),
        client_option(options, "mon_host"),
        Some(sections.as_str()),
    ];
    let mut lists = lists.into_iter().flatten().map(Monitor::parse_list);
    let entries = lists
        .find(|entries| !entries.is_empty())
        .ok_or(InvalidSettings::NoMonitors)?;
    let mut monitors = Vec::new();
    for (index, entry) in entries.into_iter().enumerate() {
        let monitor = entry.ok_or(InvalidSettings::Monitor(index + 1))?;
        if !monitors.contains(&monitor) {
            monitors.push(monitor);
        }
        if monitors.len() > MONITORS_MAX {
            return Err(InvalidSettings::TooManyMonitors);
        }
    }
    Ok(monitors)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "AQAAAAAAAAAAABAAAQEBAQEBAQEBAQEBAQEBAQ==";
    const OTHER_KEY: &str = "AQAAAAAAAAAAABAAAgICAgICAgICAgICAgICAg==";
    const FSID: &str = "6a085292-56a1-4c60-b15c-a0ff2e2fc562";

    fn keyring(user: &str, key: &str) -> String {
        format!("[client.{user}]\n\tkey = {key}\n\tcaps osd = \"profile rbd pool=vms; allow r\"\n")
    }

    fn pasted(config: &str) -> AttachCeph {
        AttachCeph {
            pool: "vms".to_owned(),
            config: Some(config.to_owned()),
            ..AttachCeph::default()
        }
    }

    fn monitors_of(settings: &CephSettings) -> Vec<String> {
        settings.monitors.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn pasted_files_are_read_as_people_have_them() {
        for config in [
            "# minimal ceph.conf\n[global]\n\tfsid = FSID\n\tmon_host = [v2:a:3300/0,v1:a:6789/0] [v2:b:3300/0,v1:b:6789/0]",
            "\u{feff}[global]\r\nfsid=FSID\r\nmon host = a:3300, \\\r\n  b:3300 ; c was retired\r\n#mon host = c\r\n",
            "root@a:~# cat ceph.conf\n[ global ] # all\nfsid = FSID\nMon-Host\u{a0}= \"a:3300;b:3300\"\n[mon.c]\npublic_addr = c",
            "[global]\rfsid = FSID\r[mon.a]\rhost = a\rmon addr = a:3300\r[mon.b]\rmon addr = b:3300",
            "fsid = FSID\nmon_host = old\n[client]\nmon_host = a:3300 b:3300 a:3300",
        ] {
            let text = format!(
                "{}\n\u{feff}{}",
                config.replace("FSID", FSID),
                keyring("millpond", KEY)
            );
            let settings = CephSettings::from_request(&pasted(&text)).unwrap();
            assert_eq!(monitors_of(&settings), ["a:3300", "b:3300"], "{config}");
            assert_eq!(settings.fsid, Uuid::parse_str(FSID).ok(), "{config}");
            assert_eq!((settings.user.as_str(), settings.key.expose()), ("millpond", KEY));
            assert!(!format!("{settings:?}").contains(KEY));
        }
    }

    #[test]
    fn user_selects_among_several_keys_and_fields_take_precedence() {
        let mut request = pasted("mon_host = a");
        request.keyring = Some(format!(
            "[mon.]\nkey = {KEY}\n{}{}",
            keyring("admin", KEY),
            keyring("vms", OTHER_KEY)
        ));
        let error = CephSettings::from_request(&request).unwrap_err();
        assert_eq!(
            error.to_string(),
            "the keyring has keys for client.admin, client.vms; enter the user"
        );
        request.user = Some("nobody".to_owned());
        assert_eq!(CephSettings::from_request(&request), Err(InvalidSettings::NoKey));
        request.user = Some(" client.vms ".to_owned());
        assert_eq!(
            CephSettings::from_request(&request).unwrap().key.expose(),
            OTHER_KEY
        );
        (request.key, request.monitors) = (Some(format!("{KEY}\r\n")), vec!["b".to_owned()]);
        let settings = CephSettings::from_request(&request).unwrap();
        assert_eq!(
            (settings.key.expose(), monitors_of(&settings)),
            (KEY, vec!["b".to_owned()])
        );
    }

    #[test]
    fn key_is_found_alone_or_in_a_keyring() {
        for text in [
            format!(" \"{KEY}\"\n"),
            format!("key = {KEY}"),
            keyring("vms", KEY),
        ] {
            assert_eq!(CephKey::find(&text, "vms").unwrap().expose(), KEY);
        }
        assert_eq!(
            CephKey::find(&keyring("admin", KEY), "vms"),
            Err(InvalidSettings::NoKey)
        );
        for text in ["", "secret", &KEY[..36]] {
            assert_eq!(CephKey::find(text, "vms"), Err(InvalidSettings::Key));
        }
    }

    #[test]
    fn invalid_fields_are_rejected() {
        let valid = pasted(&format!("mon_host = a\n{}", keyring("vms", KEY)));
        for (request, error) in [
            (pasted(&keyring("vms", KEY)), InvalidSettings::NoMonitors),
            (pasted("mon_host = a, b:port"), InvalidSettings::Monitor(2)),
            (pasted("mon_host = a"), InvalidSettings::User),
            (
                AttachCeph {
                    pool: "--help".to_owned(),
                    ..valid.clone()
                },
                InvalidSettings::Pool,
            ),
            (
                AttachCeph {
                    pool: "vms/image".to_owned(),
                    ..valid.clone()
                },
                InvalidSettings::Pool,
            ),
            (
                AttachCeph {
                    user: Some("../vms".to_owned()),
                    ..valid
                },
                InvalidSettings::User,
            ),
        ] {
            assert_eq!(CephSettings::from_request(&request), Err(error));
        }
    }
}
