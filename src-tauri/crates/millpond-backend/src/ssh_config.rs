//! Reads the names of the hosts in the user's SSH configuration.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Name of the generated file in `~/.ssh`.
pub(crate) const ALIASES_FILE_NAME: &str = "millpond.conf";

/// Maximum nesting of `Include`, as in OpenSSH.
const INCLUDE_DEPTH_MAX: u32 = 16;
/// Larger configuration files are skipped; typical ones are a few KB.
const CONFIG_BYTES_MAX: u64 = 1 << 20;

/// Returns the `Host` names in `~/.ssh/config` and its included files, in order, excluding patterns.
pub(crate) fn ssh_config_hosts(home: &Path) -> Vec<String> {
    let mut hosts = Vec::new();
    collect_hosts(&home.join(".ssh/config"), home, 0, &mut hosts);
    let mut seen = BTreeSet::new();
    hosts.retain(|host: &String| seen.insert(host.clone()));
    hosts
}

fn collect_hosts(path: &Path, home: &Path, depth: u32, hosts: &mut Vec<String>) {
    let is_small_file = std::fs::metadata(path)
        .is_ok_and(|metadata| metadata.is_file() && metadata.len() <= CONFIG_BYTES_MAX);
    // The generated file lists instances, not hosts.
    let is_generated = path.file_name() == Some(ALIASES_FILE_NAME.as_ref());
    if depth > INCLUDE_DEPTH_MAX || !is_small_file || is_generated {
        return;
    }
    let text = std::fs::read(path).unwrap_or_default();
    for line in String::from_utf8_lossy(&text).lines() {
        let line = line.trim().replacen('=', " ", 1);
        let mut words = line.split_whitespace().map(|word| word.trim_matches('"'));
        match words.next().map(str::to_ascii_lowercase).as_deref() {
            Some("host") => {
                let names = words.take_while(|word| !word.starts_with('#'));
                hosts.extend(
                    names
                        .filter(|name| !name.contains(['*', '?', '!']))
                        .map(str::to_owned),
                );
            }
            Some("include") => {
                for file in words.flat_map(|word| expand_include(word, home)) {
                    collect_hosts(&file, home, depth + 1, hosts);
                }
            }
            _ => {}
        }
    }
}

/// Returns the files that an `Include` argument matches. Its last component may contain one `*`, as in
/// `~/.ssh/config.d/*`.
fn expand_include(pattern: &str, home: &Path) -> Vec<PathBuf> {
    let path = match pattern.strip_prefix("~/") {
        Some(relative) => home.join(relative),
        None => home.join(".ssh").join(pattern),
    };
    let name = path
        .file_name()
        .map(|name| name.to_string_lossy().into_owned())
        .unwrap_or_default();
    let Some((prefix, suffix)) = name.split_once('*') else {
        return vec![path];
    };
    let dir = path.parent().map(Path::to_owned).unwrap_or_default();
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let mut files: Vec<PathBuf> = entries
        .filter(|entry| {
            let name = entry.file_name().to_string_lossy().into_owned();
            name.len() >= prefix.len() + suffix.len() && name.starts_with(prefix) && name.ends_with(suffix)
        })
        .map(|entry| entry.path())
        .collect();
    files.sort();
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ssh_config_hosts_follow_includes_and_skip_patterns() {
        let home = tempfile::tempdir().expect("a home directory");
        let write = |name: &str, text: &str| {
            let path = home.path().join(".ssh").join(name);
            std::fs::create_dir_all(path.parent().expect("a parent directory")).expect("a directory");
            std::fs::write(path, text).expect("a file");
        };
        write(
            "config",
            "\u{feff}\nInclude config.d/*.conf\nHost atlas borea  # the cellar\n  HostName 192.0.2.7\nHost *\n  User ada\nhost=cygnus\nHost \"delta\" !echo atlas\n",
        );
        write("config.d/work.conf", "Host gate.example\r\nInclude ../config\r\n");
        write("config.d/notes.txt", "Host nobody\n");
        assert_eq!(
            ssh_config_hosts(home.path()),
            ["gate.example", "atlas", "borea", "cygnus", "delta"]
        );
        assert_eq!(ssh_config_hosts(Path::new("/nonexistent")), [""; 0]);
    }
}
