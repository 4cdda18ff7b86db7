//! Parser for the connection settings in the user's `ssh_config`. This is the fallback for systems without an
//! `ssh` binary, whose interpretation is authoritative.
//!
//! Source: `ssh_config(5)`. Supported keywords: `Host`, `Match` (with `all`, `host`, `originalhost`, `user`,
//! `localuser`), `Include`, `HostName`, `User`, `Port`, `IdentityFile`, `CertificateFile`, `IdentitiesOnly`,
//! `IdentityAgent`, `ProxyJump`, `ProxyCommand`, `UserKnownHostsFile`, `StrictHostKeyChecking` and
//! `HostKeyAlias`. Other keywords are ignored.

use std::path::{Path, PathBuf};

use super::settings::{HostSettings, expand_home};
use super::{SshError, files, pattern};

/// Same nesting limit as in OpenSSH.
const INCLUDE_DEPTH_MAX: u32 = 16;
/// Limit on the files included during one lookup.
const INCLUDED_FILES_MAX: u32 = 256;

/// Inputs to a configuration lookup.
#[derive(Debug, Clone, Copy)]
pub(super) struct ConfigQuery<'a> {
    /// The host name as the user entered it.
    pub alias: &'a str,
    /// The remote user, if given explicitly; overrides the configuration.
    pub user: Option<&'a str>,
    /// The local user's name.
    pub local_user: &'a str,
    /// The home directory, for `~` and relative includes.
    pub home: Option<&'a Path>,
}

/// Reads the settings for a host. A missing file counts as empty.
///
/// # Errors
/// Returns [`SshError::ReadFile`] if a file is unreadable, or [`SshError::BadConfig`] if a supported keyword
/// has an invalid value.
pub(super) fn lookup(path: &Path, query: ConfigQuery<'_>) -> Result<HostSettings, SshError> {
    let mut reader = ConfigReader {
        query,
        settings: HostSettings::default(),
        files_left: INCLUDED_FILES_MAX,
    };
    reader.read_file(path, true, 0)?;
    Ok(reader.settings)
}

struct ConfigReader<'a> {
    query: ConfigQuery<'a>,
    settings: HostSettings,
    files_left: u32,
}

impl ConfigReader<'_> {
    fn read_file(&mut self, path: &Path, mut active: bool, depth: u32) -> Result<(), SshError> {
        let Some(text) = files::read(path)? else {
            return Ok(());
        };
        for (number, line) in (1_u32..).zip(text.lines()) {
            let bad_config = |reason: String| SshError::BadConfig {
                path: path.to_owned(),
                line: number,
                reason,
            };
            let Some(Directive {
                keyword,
                values,
                rest,
            }) = parse_directive(line).map_err(|reason| bad_config(reason.into()))?
            else {
                continue;
            };
            match keyword.as_str() {
                "host" => active = pattern::matches_list(values.iter().map(String::as_str), self.query.alias),
                "match" => active = self.match_applies(&values),
                "include" if active => {
                    if depth == INCLUDE_DEPTH_MAX {
                        return Err(bad_config("Include is nested too deeply".into()));
                    }
                    for value in &values {
                        self.include(value, depth + 1).map_err(|err| match err {
                            IncludeError::TooMany => bad_config("Include matches too many files".into()),
                            IncludeError::Ssh(error) => error,
                        })?;
                    }
                }
                _ if active => self.set(&keyword, &values, rest).map_err(bad_config)?,
                _ => {}
            }
        }
        Ok(())
    }

    fn include(&mut self, value: &str, depth: u32) -> Result<(), IncludeError> {
        let expanded = expand_home(value, self.query.home);
        let path = match (expanded.is_absolute(), self.query.home) {
            (false, Some(home)) => home.join(".ssh").join(expanded),
            _ => expanded,
        };
        for file in glob(&path) {
            self.files_left = self.files_left.checked_sub(1).ok_or(IncludeError::TooMany)?;
            self.read_file(&file, true, depth).map_err(IncludeError::Ssh)?;
        }
        Ok(())
    }

    /// Returns whether all criteria of a `Match` line hold. Unsupported criteria (`exec`, `canonical`, …)
    /// never match.
    fn match_applies(&self, values: &[String]) -> bool {
        let mut words = values.iter().map(String::as_str);
        let mut has_criteria = false;
        while let Some(word) = words.next() {
            has_criteria = true;
            let (criterion, expected) = match word.strip_prefix('!') {
                Some(rest) => (rest, false),
                None => (word, true),
            };
            let settings = &self.settings;
            let subject = match criterion.to_ascii_lowercase().as_str() {
                "all" if expected => continue,
                "originalhost" => self.query.alias,
                "host" => settings.host_name.as_deref().unwrap_or(self.query.alias),
                "user" => self
                    .query
                    .user
                    .or(settings.user.as_deref())
                    .unwrap_or(self.query.local_user),
                "localuser" => self.query.local_user,
                _ => return false,
            };
            let Some(patterns) = words.next() else {
                return false;
            };
            if pattern::matches_list(patterns.split(','), subject) != expected {
                return false;
            }
        }
        has_criteria
    }

    /// Applies one setting. As in OpenSSH, the first value obtained for a keyword wins.
    fn set(&mut self, keyword: &str, values: &[String], rest: &str) -> Result<(), String> {
        let first_value = || -> Result<String, String> {
            match values {
                [value, ..] if !value.is_empty() => Ok(value.clone()),
                _ => Err(format!("{keyword} requires a value")),
            }
        };
        let settings = &mut self.settings;
        let slot = match keyword {
            "hostname" => &mut settings.host_name,
            "user" => &mut settings.user,
            "identityagent" => &mut settings.identity_agent,
            // `ProxyJump` and `ProxyCommand` compete and the first one wins, so even `ProxyCommand none`
            // disables a later `ProxyJump`.
            "proxyjump" if settings.proxy_command.is_none() => &mut settings.proxy_jump,
            "proxycommand" => {
                first_value()?;
                if settings.proxy_jump.is_none() {
                    // The rest of the line is one shell command.
                    settings.proxy_command.get_or_insert_with(|| rest.to_owned());
                }
                return Ok(());
            }
            "stricthostkeychecking" => &mut settings.strict_host_key_checking,
            "hostkeyalias" => &mut settings.host_key_alias,
            "port" => {
                let port = first_value()?.parse::<u16>().ok().filter(|&port| port > 0);
                let port = port.ok_or_else(|| "Port must be a number from 1 to 65535".to_owned())?;
                settings.port.get_or_insert(port);
                return Ok(());
            }
            "identityfile" => {
                settings.identity_files.push(first_value()?);
                return Ok(());
            }
            "certificatefile" => {
                settings.certificate_files.push(first_value()?);
                return Ok(());
            }
            "identitiesonly" => {
                let flag = match first_value()?.to_ascii_lowercase().as_str() {
                    "yes" | "true" => true,
                    "no" | "false" => false,
                    _ => return Err("IdentitiesOnly must be yes or no".into()),
                };
                settings.identities_only.get_or_insert(flag);
                return Ok(());
            }
            "userknownhostsfile" => {
                first_value()?;
                settings.known_hosts_files.get_or_insert_with(|| values.to_vec());
                return Ok(());
            }
            _ => return Ok(()),
        };
        let value = first_value()?;
        slot.get_or_insert(value);
        Ok(())
    }
}

enum IncludeError {
    TooMany,
    Ssh(SshError),
}

/// A keyword and its arguments.
#[derive(Debug, PartialEq, Eq)]
struct Directive<'a> {
    /// Lowercased.
    keyword: String,
    values: Vec<String>,
    /// The unparsed text after the keyword.
    rest: &'a str,
}

/// Parses a line. Returns `None` for a blank line or a comment.
///
/// Words are separated by whitespace; the keyword may also be followed by `=`. Quotes group words, and a
/// backslash escapes a quote or a backslash. A `#` at the start of a word starts a comment.
fn parse_directive(line: &str) -> Result<Option<Directive<'_>>, &'static str> {
    // Some Windows editors start a file with a byte-order mark.
    let line = line.trim_start_matches('\u{feff}').trim();
    if line.is_empty() || line.starts_with('#') {
        return Ok(None);
    }
    let end = line
        .find(|c: char| c.is_whitespace() || c == '=')
        .unwrap_or(line.len());
    let (keyword, rest) = line.split_at(end);
    let rest = rest.trim_start();
    let rest = rest.strip_prefix('=').unwrap_or(rest).trim_start();
    // The quotes in a shell command are for the shell to interpret.
    let values = if keyword.eq_ignore_ascii_case("proxycommand") {
        rest.split_whitespace().map(str::to_owned).collect()
    } else {
        split_words(rest)?
    };
    Ok(Some(Directive {
        keyword: keyword.to_ascii_lowercase(),
        values,
        rest,
    }))
}

fn split_words(text: &str) -> Result<Vec<String>, &'static str> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote: Option<char> = None;
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '\\' if matches!(chars.peek(), Some('"' | '\'' | '\\')) => {
                let escaped = chars.next().unwrap_or('\\');
                word.get_or_insert_default().push(escaped);
            }
            '\\' if quote.is_none() && chars.peek() == Some(&' ') => {
                chars.next();
                word.get_or_insert_default().push(' ');
            }
            '"' | '\'' if quote.is_none() => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            _ if quote == Some(c) => quote = None,
            _ if quote.is_none() && c.is_whitespace() => words.extend(word.take()),
            '#' if quote.is_none() && word.is_none() => break,
            _ => word.get_or_insert_default().push(c),
        }
    }
    if quote.is_some() {
        return Err("unterminated quote");
    }
    words.extend(word);
    Ok(words)
}

/// Expands `*` and `?` in the components of a path and returns the matches, sorted.
fn glob(path: &Path) -> Vec<PathBuf> {
    let mut paths = vec![PathBuf::new()];
    for component in path.components() {
        let name = component.as_os_str();
        let Some(wildcard) = name.to_str().filter(|name| name.contains(['*', '?'])) else {
            for path in &mut paths {
                path.push(name);
            }
            continue;
        };
        let mut next = Vec::new();
        for dir in &paths {
            let Ok(entries) = std::fs::read_dir(dir) else {
                continue;
            };
            let mut names: Vec<_> = entries.flatten().map(|entry| entry.file_name()).collect();
            names.sort();
            next.extend(
                names
                    .into_iter()
                    .filter(|name| {
                        name.to_str().is_some_and(|name| {
                            pattern::matches(wildcard, name)
                                && (!name.starts_with('.') || wildcard.starts_with('.'))
                        })
                    })
                    .map(|name| dir.join(name)),
            );
        }
        paths = next;
    }
    paths
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Writes `files` to a temporary `~/.ssh` and looks up `alias`. The first file is the main configuration.
    fn lookup_in_files(files: &[(&str, &str)], alias: &str) -> Result<HostSettings, SshError> {
        let home = tempfile::tempdir().expect("create temporary home");
        for (name, text) in files {
            let path = home.path().join(".ssh").join(name);
            std::fs::create_dir_all(path.parent().expect("path has a parent")).expect("create directory");
            std::fs::write(path, text).expect("write file");
        }
        let query = ConfigQuery {
            alias,
            user: None,
            local_user: "me",
            home: Some(home.path()),
        };
        lookup(&home.path().join(".ssh").join(files[0].0), query)
    }

    fn lookup_in_text(text: &str, alias: &str) -> HostSettings {
        lookup_in_files(&[("config", text)], alias).expect("valid configuration")
    }

    #[test]
    fn first_value_wins_and_identity_files_accumulate() {
        let text = "User first\nHost atlas\n  User second\n  IdentityFile ~/.ssh/a\n  Port 2222\nHost *\n  Port 1\n  IdentityFile ~/.ssh/b\n";
        let atlas = lookup_in_text(text, "atlas");
        assert_eq!(atlas.user.as_deref(), Some("first"));
        assert_eq!(atlas.port, Some(2222));
        assert_eq!(atlas.identity_files, ["~/.ssh/a", "~/.ssh/b"]);
        assert_eq!(lookup_in_text(text, "other").port, Some(1));
    }

    #[test]
    fn parses_equals_quotes_tabs_case_and_comments() {
        let text = "# a comment\nHOST=atlas\n\thostname = \"10.0.0.1\" # why not\n\tIdentityFile \"~/my keys/id\"\nUserKnownHostsFile a 'b c'\nProxyJump=a,b\n";
        let atlas = lookup_in_text(text, "atlas");
        assert_eq!(atlas.host_name.as_deref(), Some("10.0.0.1"));
        assert_eq!(atlas.identity_files, ["~/my keys/id"]);
        assert_eq!(
            atlas.known_hosts_files.as_deref(),
            Some(&["a".to_owned(), "b c".to_owned()][..])
        );
        assert_eq!(atlas.proxy_jump.as_deref(), Some("a,b"));
    }

    #[test]
    fn negated_host_pattern_excludes_host() {
        let text = "Host *.lan !gate.lan\n  ProxyJump gate.lan\n";
        assert_eq!(
            lookup_in_text(text, "atlas.lan").proxy_jump.as_deref(),
            Some("gate.lan")
        );
        assert_eq!(lookup_in_text(text, "gate.lan").proxy_jump, None);
    }

    #[test]
    fn ignores_unknown_keywords_and_locates_invalid_values() {
        assert_eq!(lookup_in_text("FutureOption yes\nPort 22\n", "a").port, Some(22));
        match lookup_in_files(&[("config", "\nPort many\n")], "a") {
            Err(SshError::BadConfig { line: 2, reason, .. }) => assert!(reason.contains("Port"), "{reason}"),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn expands_include_globs_in_matching_blocks_only() {
        let files = [
            (
                "config",
                "Host atlas\n  Include conf.d/*.conf\nHost *\n  User last\n",
            ),
            ("conf.d/10.conf", "User ten\n"),
            ("conf.d/20.conf", "User twenty\nPort 20\n"),
            ("conf.d/ignored", "Port 1\n"),
        ];
        let atlas = lookup_in_files(&files, "atlas").expect("valid configuration");
        assert_eq!((atlas.user.as_deref(), atlas.port), (Some("ten"), Some(20)));
        let other = lookup_in_files(&files, "other").expect("valid configuration");
        assert_eq!((other.user.as_deref(), other.port), (Some("last"), None));
    }

    #[test]
    fn include_skips_directories() {
        let files = [
            ("config", "Include conf.d/*\n"),
            ("conf.d/old/lab", "Port 1\n"),
            ("conf.d/zeus", "Port 2\n"),
        ];
        assert_eq!(
            lookup_in_files(&files, "a").expect("valid configuration").port,
            Some(2)
        );
    }

    #[test]
    fn first_proxy_directive_wins_and_command_keeps_quotes() {
        let direct = lookup_in_text(
            "Host atlas\n ProxyCommand none\nHost *\n ProxyJump gate\n",
            "atlas",
        );
        assert_eq!(
            (direct.proxy_command.as_deref(), direct.proxy_jump),
            (Some("none"), None)
        );
        let command = "sh -c \"nc '%h' %p\" # x";
        let text = format!("ProxyCommand {command}\nProxyJump gate\n");
        assert_eq!(
            lookup_in_text(&text, "atlas").proxy_command.as_deref(),
            Some(command)
        );
        assert_eq!(
            lookup_in_text("ProxyJump gate\nProxyCommand x\n", "atlas").proxy_command,
            None
        );
    }

    #[test]
    fn rejects_recursive_include() {
        let files = [("config", "Include config\n")];
        assert!(matches!(
            lookup_in_files(&files, "a"),
            Err(SshError::BadConfig { .. })
        ));
    }

    #[test]
    fn evaluates_supported_match_criteria_only() {
        let text = "Match host atlas user me\n  Port 1\nMatch exec \"true\"\n  Port 2\nMatch all\n  Port 3\n";
        assert_eq!(lookup_in_text(text, "atlas").port, Some(1));
        assert_eq!(lookup_in_text(text, "other").port, Some(3));
    }

    #[test]
    fn missing_file_yields_default_settings() {
        let query = ConfigQuery {
            alias: "a",
            user: None,
            local_user: "me",
            home: None,
        };
        let settings = lookup(Path::new("/nonexistent/config"), query).expect("missing file is not an error");
        assert_eq!(settings, HostSettings::default());
    }

    proptest! {
        #[test]
        fn arbitrary_text_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
            let text = String::from_utf8_lossy(&bytes);
            let _ = parse_directive(&text);
            let _ = split_words(&text);
        }

        #[test]
        fn lookup_terminates_for_arbitrary_directives(
            lines in prop::collection::vec("(Host|Match|Port|Include|IdentityFile|User)[ =][a-z0-9*!\"'\\\\ ,~/#]{0,20}", 0..20),
        ) {
            let _ = lookup_in_files(&[("config", &lines.join("\n"))], "atlas");
        }

        #[test]
        fn quoted_words_round_trip(words in prop::collection::vec("[a-zA-Z0-9 #=~/.]{1,12}", 1..6)) {
            let line: Vec<String> = words.iter().map(|word| format!("\"{word}\"")).collect();
            prop_assert_eq!(split_words(&line.join(" ")), Ok(words));
        }
    }
}
