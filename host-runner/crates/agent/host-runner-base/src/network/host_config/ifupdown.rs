//! Plans a change of `/etc/network/interfaces`. Source: `interfaces(5)`, and the hooks of bridge-utils and ifenslave.
//!
//! The stanzas concerned are taken out and written anew at the end of their file. All other lines stay as they are.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use super::{Argv, ChangeError, Configuration, Edit, Files, Master, MasterKind, Plan, argv, mode_name};

pub const MAIN_FILE: &str = "/etc/network/interfaces";
pub const LEASE_DIR: &str = "/var/lib/dhcp";

const KEYWORDS: [&str; 8] = [
    "iface",
    "mapping",
    "auto",
    "source",
    "source-directory",
    "rename",
    "no-auto-down",
    "no-scripts",
];
const METHODS: [&str; 4] = ["static", "dhcp", "auto", "manual"];
const HOOKS: [&str; 6] = ["pre-up", "up", "post-up", "pre-down", "down", "post-down"];
/// The options that move with the addresses, besides `dns-*`.
const ADDRESS_OPTIONS: [&str; 19] = [
    "address",
    "netmask",
    "network",
    "broadcast",
    "gateway",
    "metric",
    "pointopoint",
    "scope",
    "hostname",
    "client",
    "vendor",
    "leasetime",
    "accept-ra",
    "autoconf",
    "privext",
    "dhcp",
    "request-prefix",
    "dad-attempts",
    "dad-interval",
];
/// The beginnings of the options that stay with the device.
const DEVICE_OPTIONS: [&str; 8] = [
    "mtu",
    "hwaddress",
    "bond-",
    "slaves",
    "bridge-",
    "ethernet-",
    "link-",
    "offload-",
];

/// An `iface` stanza, without the options of the device.
struct Addressing {
    /// The family and the method, such as `inet dhcp`.
    method: String,
    options: Vec<String>,
}

/// All that the files say about an interface.
#[derive(Default)]
struct Settings {
    stanzas: Vec<Addressing>,
    device: Vec<String>,
}

pub fn plan(edit: &Edit, before: Files) -> Result<Plan, ChangeError> {
    let home = edit.before().into_iter().find_map(|name| file_of(&before, name));
    if let Some(path) = home.as_ref().filter(|path| path.starts_with("/run")) {
        let reason = format!("{} does not outlast a reboot", path.display());
        return Err(ChangeError::cannot_carry_over(&reason));
    }

    let mut files = before.clone();
    let mut text = String::new();

    match edit {
        Edit::Create(master) => {
            let mut stanzas = Vec::new();
            for port in master.ports() {
                let settings = take(&mut files, port, &master.name)?;
                if port == master.primary {
                    stanzas = settings.stanzas;
                }
                write_stanzas(&mut text, port, &[], &settings.device);
            }
            write_stanzas(&mut text, &master.name, &stanzas, &master_options(master));
        }
        Edit::Remove(master) => {
            let mut stanzas = take(&mut files, &master.name, &master.primary)?.stanzas;
            for port in master.ports() {
                let mut device = take(&mut files, port, port)?.device;
                if master.kind != MasterKind::Bridge {
                    device.retain(|option| !option.starts_with("bond"));
                }
                // The primary port is the first.
                write_stanzas(&mut text, port, &std::mem::take(&mut stanzas), &device);
            }
        }
        Edit::SetAddress { name, address } => {
            let device = take(&mut files, name, name)?.device;
            let stanza = address.as_ref().map(|address| Addressing {
                method: "inet static".to_owned(),
                options: vec![format!("address {address}")],
            });
            write_stanzas(&mut text, name, stanza.as_slice(), &device);
        }
    }

    let home = files.entry(home.unwrap_or_else(|| MAIN_FILE.into())).or_default();
    *home = format!("{}\n{text}", home.trim_end());
    keep_duid(edit, &mut files);

    let (deletion_before, deletion_after) = edit.deletions();
    Ok(Plan::new(
        edit,
        configuration(before, &edit.before(), deletion_before),
        configuration(files, &edit.after(), deletion_after),
    ))
}

fn configuration(files: Files, interfaces: &[&str], deletion: Vec<Argv>) -> Configuration {
    // ifupdown's record of what is up is wrong after a command that failed halfway.
    let down = interfaces
        .iter()
        .rev()
        .map(|name| argv(&["ifdown", "--force", name]));
    Configuration {
        files,
        up: interfaces.iter().map(|name| argv(&["ifup", name])).collect(),
        down: down.chain(deletion).collect(),
    }
}

fn master_options(master: &Master) -> Vec<String> {
    let ports = master.ports().collect::<Vec<_>>().join(" ");
    let mut options = match master.kind {
        MasterKind::Bond(mode) => vec![
            format!("bond-slaves {ports}"),
            format!("bond-mode {}", mode_name(mode)),
            "bond-miimon 100".to_owned(),
            format!("hwaddress ether {}", master.mac),
        ],
        MasterKind::Bridge => vec![
            format!("bridge_ports {ports}"),
            format!("bridge_hw {}", master.mac),
            "bridge_stp off".to_owned(),
            "bridge_fd 0".to_owned(),
        ],
    };
    options.extend(master.mtu.map(|mtu| format!("mtu {mtu}")));
    options
}

/// dhclient identifies itself by a DUID, which it keeps with the leases of each interface.
fn keep_duid(edit: &Edit, files: &mut Files) {
    let Some((from, to)) = edit.handover() else { return };
    let path = |name: &str| Path::new(LEASE_DIR).join(format!("dhclient.{name}.leases"));
    let duid = |name: &str| {
        let line = files
            .get(&path(name))?
            .lines()
            .find(|line| line.starts_with("default-duid "))?;
        Some(format!("{line}\n"))
    };

    if let Some(line) = duid(from).filter(|line| Some(line) != duid(to).as_ref()) {
        files.insert(path(to), line);
    }
}

fn write_stanzas(text: &mut String, name: &str, stanzas: &[Addressing], mut device: &[String]) {
    let unaddressed = [Addressing {
        method: "inet manual".to_owned(),
        options: Vec::new(),
    }];
    let stanzas = if stanzas.is_empty() {
        &unaddressed[..]
    } else {
        stanzas
    };

    let _infallible = writeln!(text, "\nauto {name}");
    for stanza in stanzas {
        let _infallible = writeln!(text, "iface {name} {}", stanza.method);
        // The first stanza creates the device.
        for option in stanza.options.iter().chain(std::mem::take(&mut device)) {
            let _infallible = writeln!(text, "    {option}");
        }
    }
}

/// Removes an interface from the files, and returns its settings, with the routes rewritten for `successor`.
fn take(files: &mut Files, name: &str, successor: &str) -> Result<Settings, ChangeError> {
    let mut settings = Settings::default();

    for (path, text) in files.iter_mut().filter(|(path, _)| !path.starts_with(LEASE_DIR)) {
        let (mut kept, mut is_inside, mut is_changed) = (String::new(), false, false);
        for line in text.lines() {
            let refusal =
                || ChangeError::cannot_carry_over(&format!("{} has `{}`", path.display(), line.trim()));
            let words: Vec<&str> = line.split_whitespace().collect();
            let keyword = words.first().copied().unwrap_or("#");
            let is_mentioned = words
                .iter()
                .any(|word| word.split([':', '=']).next() == Some(name));
            let is_list = keyword == "auto" || keyword.starts_with("allow-");
            is_inside &= !is_list && !KEYWORDS.contains(&keyword);

            match words.as_slice() {
                ["iface", own, family, method] if *own == name && METHODS.contains(method) => {
                    is_inside = true;
                    settings.stanzas.push(Addressing {
                        method: format!("{family} {method}"),
                        options: Vec::new(),
                    });
                }
                [_, listed @ ..] if is_list && listed.contains(&name) => {
                    let others: Vec<&str> = listed.iter().copied().filter(|other| *other != name).collect();
                    if !others.is_empty() {
                        let _infallible = writeln!(kept, "{keyword} {}", others.join(" "));
                    }
                }
                // An alias, a mapping, a template or another method.
                _ if is_mentioned && KEYWORDS.contains(&keyword) => return Err(refusal()),
                _ if is_inside && !keyword.starts_with('#') => {
                    settings.add_option(&words, name, successor).ok_or_else(refusal)?;
                }
                _ => {
                    let _infallible = writeln!(kept, "{line}");
                    continue;
                }
            }
            is_changed = true;
        }

        if is_changed {
            *text = kept;
        }
    }
    Ok(settings)
}

impl Settings {
    /// Files an option of the last stanza. Returns `None` if it is unknown whether it belongs to the device.
    fn add_option(&mut self, words: &[&str], name: &str, successor: &str) -> Option<()> {
        let option = words.first()?.replace('_', "-");
        let is_compound = words.iter().any(|word| word.contains([';', '&', '`', '(', '\\']));
        let program = words.get(1).and_then(|path| path.rsplit('/').next());
        let program = program.filter(|_| HOOKS.contains(&option.as_str()) && !is_compound);

        let is_routing = program == Some("route")
            || (program == Some("ip")
                && words
                    .iter()
                    .any(|word| ["route", "rule", "addr", "address"].contains(word)));
        let options = &mut self.stanzas.last_mut()?.options;
        if is_routing {
            let renamed: Vec<&str> = words
                .iter()
                .map(|word| if *word == name { successor } else { *word })
                .collect();
            options.push(renamed.join(" "));
        } else if words.last()?.ends_with('\\') {
            return None;
        } else if ADDRESS_OPTIONS.contains(&option.as_str()) || option.starts_with("dns-") {
            options.push(words.join(" "));
        } else if program == Some("ethtool") || DEVICE_OPTIONS.iter().any(|prefix| option.starts_with(prefix))
        {
            self.device.push(words.join(" "));
        } else {
            return None;
        }
        Some(())
    }
}

/// Returns the file with a stanza for the interface.
pub fn file_of(files: &Files, name: &str) -> Option<PathBuf> {
    let is_stanza = |line: &str| line.split_whitespace().take(2).eq(["iface", name]);
    let (path, _) = files.iter().find(|(_, text)| text.lines().any(is_stanza))?;
    Some(path.clone())
}

/// Returns the files that the file at `path` includes. A pattern can have one `*`, in its last part.
pub fn included_files(path: &Path, text: &str, list_dir: impl Fn(&Path) -> Vec<PathBuf>) -> Vec<PathBuf> {
    let name_of = |path: &Path| {
        path.file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned()
    };
    let mut included = Vec::new();

    for line in text.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["source", pattern] => {
                let pattern = path.with_file_name(pattern);
                let wanted = name_of(&pattern);
                let matches = |name: &str| match wanted.split_once('*') {
                    Some((start, end)) => {
                        name.starts_with(start) && name.ends_with(end) && !name.starts_with('.')
                    }
                    None => name == wanted,
                };
                let candidates = pattern.parent().map(&list_dir).unwrap_or_default();
                included.extend(candidates.into_iter().filter(|file| matches(&name_of(file))));
            }
            ["source-directory", dir] => {
                let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
                let candidates = list_dir(&path.with_file_name(dir));
                included.extend(
                    candidates
                        .into_iter()
                        .filter(|file| name_of(file).chars().all(is_plain)),
                );
            }
            _ => {}
        }
    }
    included
}
