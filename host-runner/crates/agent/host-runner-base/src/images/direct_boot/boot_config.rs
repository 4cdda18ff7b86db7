//! Parsers for boot loader configuration: GRUB, extlinux and Boot Loader Specification (BLS) entries.
//!
//! Scripts are not evaluated, so only literal entries are supported. This module does no I/O.

use std::path::Path;

/// The entry that the boot loader would start.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BootLoaderEntry {
    /// Absolute path of the kernel.
    pub kernel: String,
    /// Absolute path of the initrd.
    pub initrd: Option<String>,
    pub command_line: String,
}

/// Parses the default entry of a configuration file. The error completes a sentence that starts with the
/// file's path.
type ConfigParser = fn(&str) -> Result<BootLoaderEntry, &'static str>;

/// Directories with one file per entry. Source: the Boot Loader Specification, "Type #1 Boot Loader
/// Specification Entries".
pub const BLS_ENTRY_DIRS: [&str; 2] = ["/loader/entries", "/boot/loader/entries"];
/// Configuration files and their parsers, for /boot on the root file system or on its own partition.
pub const CONFIG_FILES: [(&str, ConfigParser); 6] = [
    ("/boot/grub/grub.cfg", parse_grub),
    ("/grub/grub.cfg", parse_grub),
    ("/boot/grub2/grub.cfg", parse_grub),
    ("/grub2/grub.cfg", parse_grub),
    ("/boot/extlinux.conf", parse_extlinux),
    ("/extlinux.conf", parse_extlinux),
];

const ERR_NO_KERNEL: &str = "does not specify a kernel";
const ERR_USES_VARIABLES: &str = "uses boot loader variables in the kernel path, initrd path or command line";
/// Variables that distributions append to a line and that are usually empty.
const IGNORED_VARIABLES: [&str; 3] = ["$vt_handoff", "$tuned_params", "$tuned_initrd"];
/// Maximum length of the kernel command line, just under the x86 limit.
const COMMAND_LINE_MAX: usize = 2_000;

/// Returns the BLS entry file with the highest version, ignoring rescue entries.
pub fn newest_bls_entry(names: impl Iterator<Item = String>) -> Option<String> {
    let is_entry = |name: &String| {
        Path::new(name)
            .extension()
            .is_some_and(|extension| extension == "conf")
    };
    let entries = names.filter(|name| is_entry(name) && !name.contains("rescue"));
    entries.max_by_key(|name| version_sort_key(name))
}

/// Returns a key that compares digit runs numerically, so that 6.10 sorts after 6.9.
fn version_sort_key(name: &str) -> Vec<(u64, String)> {
    let mut parts = Vec::new();
    let mut rest = name;
    while !rest.is_empty() {
        let text_len = rest.find(|c: char| c.is_ascii_digit()).unwrap_or(rest.len());
        let (word, tail) = rest.split_at(text_len);
        let digits = tail.find(|c: char| !c.is_ascii_digit()).unwrap_or(tail.len());
        let (number, next) = tail.split_at(digits);
        parts.push((number.parse().unwrap_or(0), word.to_owned()));
        rest = next;
    }
    parts
}

fn build_entry(kernel: &str, initrd: Option<&str>, arguments: &str) -> Result<BootLoaderEntry, &'static str> {
    let arguments = arguments
        .split_whitespace()
        .filter(|word| !IGNORED_VARIABLES.contains(word));
    let command_line = arguments.collect::<Vec<_>>().join(" ");
    // With several initrds, microcode comes first and the main initrd last.
    let initrd = initrd.and_then(|files| {
        files
            .split_whitespace()
            .rfind(|file| !IGNORED_VARIABLES.contains(file))
    });
    if kernel.is_empty() {
        return Err(ERR_NO_KERNEL);
    }
    if [kernel, initrd.unwrap_or_default(), &command_line]
        .iter()
        .any(|text| text.contains('$'))
    {
        return Err(ERR_USES_VARIABLES);
    }
    if command_line.len() > COMMAND_LINE_MAX {
        return Err("has a kernel command line that is too long");
    }
    let absolute = |path: &str| format!("/{}", path.trim_start_matches('/'));
    Ok(BootLoaderEntry {
        kernel: absolute(kernel),
        initrd: initrd.map(absolute),
        command_line,
    })
}

/// Parses a GRUB script: the first `linux` command and the `initrd` command that follows it.
fn parse_grub(text: &str) -> Result<BootLoaderEntry, &'static str> {
    let mut lines = text.lines().map(str::trim);
    let command_arguments = |line: &str, words: &[&str]| -> Option<String> {
        let (first, rest) = line.split_once([' ', '\t'])?;
        words.contains(&first).then(|| rest.trim().to_owned())
    };
    let kernel = lines.find_map(|line| command_arguments(line, &["linux", "linux16", "linuxefi"]));
    let kernel = kernel.ok_or(if text.contains("blscfg") {
        "refers to Boot Loader Specification entries, but there are none"
    } else {
        ERR_NO_KERNEL
    })?;
    let mut entry_lines = lines.take_while(|line| *line != "}" && !line.starts_with("menuentry"));
    let initrd = entry_lines.find_map(|line| command_arguments(line, &["initrd", "initrd16", "initrdefi"]));
    let (path, words) = kernel.split_once([' ', '\t']).unwrap_or((&kernel, ""));
    build_entry(path, initrd.as_deref(), words)
}

/// Parses a BLS entry file, which has one key and value per line.
pub fn parse_bls_entry(text: &str) -> Result<BootLoaderEntry, &'static str> {
    let value = |key: &str| {
        let values = text.lines().filter_map(|line| {
            let (word, value) = line.trim().split_once([' ', '\t'])?;
            word.eq_ignore_ascii_case(key).then(|| value.trim())
        });
        values.collect::<Vec<_>>().join(" ")
    };
    let initrd = value("initrd");
    let initrd = Some(initrd.as_str()).filter(|files| !files.is_empty());
    build_entry(&value("linux"), initrd, &value("options"))
}

/// Parses an extlinux configuration: the default label, or else the first.
fn parse_extlinux(text: &str) -> Result<BootLoaderEntry, &'static str> {
    let split_line = |line: &str| {
        let line = line.trim();
        let (word, value) = line.split_once([' ', '\t']).unwrap_or((line, ""));
        (word.to_ascii_lowercase(), value.trim().to_owned())
    };
    let lines: Vec<(String, String)> = text.lines().map(split_line).collect();
    let default = lines
        .iter()
        .find(|(word, _)| word == "default")
        .map(|(_, value)| value);
    let is_default_label =
        |(word, value): &&(String, String)| word == "label" && default.is_none_or(|name| name == value);
    let labels = || lines.iter().filter(|(word, _)| word == "label");
    let start = lines.iter().find(is_default_label).or_else(|| labels().next());
    let start_index = lines
        .iter()
        .position(|line| Some(line) == start)
        .ok_or(ERR_NO_KERNEL)?;
    let label_lines = lines
        .iter()
        .skip(start_index + 1)
        .take_while(|(word, _)| word != "label");
    let value = |keys: &[&str]| {
        let mut found = label_lines
            .clone()
            .filter(|(word, _)| keys.contains(&word.as_str()));
        found.next().map(|(_, value)| value.as_str())
    };
    build_entry(
        value(&["linux", "kernel"]).unwrap_or_default(),
        value(&["initrd"]),
        value(&["append"]).unwrap_or_default(),
    )
}

/// Rewrites a command line so that the serial port is the kernel's only console.
pub fn with_serial_console(command_line: &str) -> String {
    const SERIAL: &str = "console=ttyS0";
    let is_other_console = |word: &&str| word.starts_with("console=") && !word.starts_with(SERIAL);
    let arguments: Vec<&str> = command_line
        .split(' ')
        .filter(|word| !is_other_console(word))
        .collect();
    let has_serial = arguments.iter().any(|word| word.starts_with(SERIAL));
    let rest = arguments.join(" ");
    if has_serial {
        rest
    } else {
        format!("{rest} {SERIAL}").trim_start().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn boot_entry(kernel: &str, initrd: Option<&str>, command_line: &str) -> BootLoaderEntry {
        BootLoaderEntry {
            kernel: kernel.into(),
            initrd: initrd.map(str::to_owned),
            command_line: command_line.into(),
        }
    }

    /// Shortened output of `update-grub` on Debian and Ubuntu.
    const GRUB: &str = "if [ x$feature_default_font_path = xy ] ; then\n   font=unicode\nfi\nmenuentry 'Debian GNU/Linux' --class debian {\n\tinsmod gzio\n\t\
        echo\t'Loading Linux 6.12.9+bpo-cloud-amd64 ...'\n\tlinux\t/boot/vmlinuz-6.12.9 root=PARTUUID=1-2 ro console=tty0 console=ttyS0,115200 $vt_handoff\n\t\
        initrd\t/boot/microcode.img /boot/initrd.img-6.12.9\n}\nmenuentry 'older' {\n\tlinux /boot/vmlinuz-6.1 root=PARTUUID=1-2\n}\n";

    #[test]
    fn parses_first_grub_entry_if_literal() {
        let arguments = "root=PARTUUID=1-2 ro console=tty0 console=ttyS0,115200";
        assert_eq!(
            parse_grub(GRUB),
            Ok(boot_entry(
                "/boot/vmlinuz-6.12.9",
                Some("/boot/initrd.img-6.12.9"),
                arguments
            ))
        );
        assert_eq!(
            parse_grub("linux /vmlinuz\nboot\n"),
            Ok(boot_entry("/vmlinuz", None, ""))
        );
        for text in [
            "linux /vmlinuz-$version root=x",
            "linux /vmlinuz root=$root",
            "linux /v\ninitrd $prefix/i",
        ] {
            assert_eq!(parse_grub(text), Err(ERR_USES_VARIABLES), "{text}");
        }
        assert_eq!(
            parse_grub("menuentry 'Windows' {\nchainloader +1\n}"),
            Err(ERR_NO_KERNEL)
        );
        assert!(parse_grub("insmod blscfg\nblscfg\n").is_err());
        // The initrd of the next entry must not be used.
        assert_eq!(
            parse_grub("linux /a\n}\nmenuentry x {\nlinux /b\ninitrd /i\n}"),
            Ok(boot_entry("/a", None, ""))
        );
    }

    #[test]
    fn parses_bls_entry_and_selects_newest() {
        let text = "title Fedora Linux (6.11.4)\nversion 6.11.4\nlinux /vmlinuz-6.11.4\ninitrd /initramfs-6.11.4.img $tuned_initrd\n\
            options root=UUID=1 rootflags=subvol=root console=ttyS0 $tuned_params\n";
        let arguments = "root=UUID=1 rootflags=subvol=root console=ttyS0";
        assert_eq!(
            parse_bls_entry(text),
            Ok(boot_entry(
                "/vmlinuz-6.11.4",
                Some("/initramfs-6.11.4.img"),
                arguments
            ))
        );
        assert_eq!(parse_bls_entry("title nothing\n"), Err(ERR_NO_KERNEL));
        let names = [
            "a-6.9.1.conf",
            "a-6.10.2.conf",
            "a-0-rescue.conf",
            "a-7.0.conf.rpmsave",
        ];
        assert_eq!(
            newest_bls_entry(names.map(str::to_owned).into_iter()).as_deref(),
            Some("a-6.10.2.conf")
        );
    }

    #[test]
    fn parses_default_extlinux_label() {
        let text = "DEFAULT virt\nTIMEOUT 10\nLABEL lts\n  LINUX vmlinuz-lts\nLABEL virt\n  MENU LABEL Linux virt\n  LINUX vmlinuz-virt\n  INITRD initramfs-virt\n  \
            APPEND root=UUID=7 modules=sd-mod,ext4 console=ttyS0,115200n8\n";
        let arguments = "root=UUID=7 modules=sd-mod,ext4 console=ttyS0,115200n8";
        assert_eq!(
            parse_extlinux(text),
            Ok(boot_entry("/vmlinuz-virt", Some("/initramfs-virt"), arguments))
        );
        assert_eq!(
            parse_extlinux(&text.replace("DEFAULT virt\n", "")).map(|entry| entry.kernel),
            Ok("/vmlinuz-lts".into())
        );
        assert_eq!(parse_extlinux("DEFAULT menu.c32\n"), Err(ERR_NO_KERNEL));
    }

    #[test]
    fn serial_console_replaces_other_consoles() {
        for (before, after) in [
            ("", "console=ttyS0"),
            ("root=x console=tty0", "root=x console=ttyS0"),
            ("console=ttyS0,115200 console=tty1 ro", "console=ttyS0,115200 ro"),
        ] {
            assert_eq!(with_serial_console(before), after);
        }
    }
}
