//! Validates cloud-init user-data before a guest boots with it. cloud-init itself reports errors only in the
//! guest's log and skips the rest of the data.

mod yaml;

use std::rc::Rc;

use input::yaml::{Node, line_at};

use self::yaml::{NodeKind, get, kind};

const USER_DATA_BYTES_MAX: usize = 64 * 1024;
/// cloud-init treats user-data as MIME if a `MIME-Version` header occurs within this many bytes of the start.
const MIME_HEADER_BYTES: usize = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum UserDataFormat {
    CloudConfig,
    Archive,
    /// Scripts, includes, templates and MIME, whose content is not checked.
    Opaque,
}

/// The prefixes that cloud-init recognizes, ignoring case; the first match wins. Source:
/// `cloudinit/handlers/__init__.py`.
const PREFIXES: [(&str, UserDataFormat); 8] = [
    ("#cloud-config-archive", UserDataFormat::Archive),
    ("#cloud-config-jsonp", UserDataFormat::Opaque),
    ("#cloud-config", UserDataFormat::CloudConfig),
    ("#!", UserDataFormat::Opaque),
    ("#include", UserDataFormat::Opaque),
    ("#cloud-boothook", UserDataFormat::Opaque),
    ("#part-handler", UserDataFormat::Opaque),
    ("## template: jinja", UserDataFormat::Opaque),
];

/// An error in user-data that cloud-init would reject or misread.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct UserDataError {
    /// Line number, starting at 1.
    pub line: u32,
    pub message: String,
}

fn error_at(line: u32, message: impl Into<String>) -> UserDataError {
    UserDataError {
        line,
        message: message.into(),
    }
}

/// Strips a byte order mark and leading white space. cloud-init does not skip the mark, and runs a script
/// only if it starts with `#!`.
pub fn normalize(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim_start()
}

/// Checks only the size. This is the one rule that also applies to stored user-data.
pub fn check_size(text: &str) -> Result<(), UserDataError> {
    if text.len() > USER_DATA_BYTES_MAX {
        let last_line = line_at(text, text.len() - 1);
        return Err(error_at(last_line, "user-data must not exceed 64 KiB"));
    }
    Ok(())
}

/// Checks that cloud-init can load the user-data without dropping any of it.
pub fn check(text: &str) -> Result<(), UserDataError> {
    check_size(text)?;
    let format = detect_format(text).ok_or_else(|| {
        let message = if normalize(text).to_lowercase().starts_with("content-type:") {
            "a MIME message needs the header `MIME-Version: 1.0`"
        } else {
            "user-data must start with #cloud-config, or with #! and an interpreter such as /bin/sh"
        };
        error_at(1, message)
    })?;
    if format == UserDataFormat::Opaque {
        return Ok(());
    }
    check_yaml(text, format).map_err(|error| find_no_break_space(text).unwrap_or(error))
}

/// Finds a no-break space where YAML needs a space. Web pages have them, and the errors that they cause do not name them.
fn find_no_break_space(text: &str) -> Option<UserDataError> {
    let is_damaged =
        |line: &str| line.trim_start_matches(' ').starts_with('\u{a0}') || line.contains(":\u{a0}");
    let (number, _) = (1..).zip(text.lines()).find(|(_, line)| is_damaged(line))?;
    Some(error_at(number, "replace the no-break spaces with ordinary ones"))
}

fn check_yaml(text: &str, format: UserDataFormat) -> Result<(), UserDataError> {
    let Some(root) = load(text)? else {
        return Ok(());
    };
    match (format, kind(&root)) {
        (_, NodeKind::Null) | (UserDataFormat::Archive, NodeKind::List(_)) => Ok(()),
        (UserDataFormat::Archive, _) => Err(error_at(
            root.line,
            "a #cloud-config-archive must be a list of parts",
        )),
        (_, NodeKind::Mapping(_)) => ["runcmd", "bootcmd"]
            .into_iter()
            .try_for_each(|key| check_commands(&root, key)),
        _ => Err(error_at(
            root.line,
            "a #cloud-config must be a mapping of keys to values, such as `packages: [nginx]`",
        )),
    }
}

/// Returns whether `text` is a cloud-config whose `users` is a string, a mapping or null. cloud-init cannot
/// merge a list into those.
pub fn has_non_list_users(text: &str) -> bool {
    let is_non_list = |users: &Node| !matches!(kind(users), NodeKind::List(_));
    detect_format(text) == Some(UserDataFormat::CloudConfig)
        && matches!(load(text), Ok(Some(root)) if get(&root, "users").is_some_and(is_non_list))
}

fn detect_format(text: &str) -> Option<UserDataFormat> {
    let text = normalize(text).to_lowercase();
    let by_prefix = PREFIXES.iter().find(|(prefix, _)| text.starts_with(prefix));
    by_prefix.map(|(_, format)| *format).or_else(|| {
        let is_mime = text
            .find("mime-version:")
            .is_some_and(|at| at < MIME_HEADER_BYTES);
        let has_content_type = text
            .lines()
            .take_while(|line| !line.is_empty())
            .any(|line| line.starts_with("content-type:"));
        (is_mime && has_content_type).then_some(UserDataFormat::Opaque)
    })
}

/// Loads the normalized text, with line numbers that refer to the original.
fn load(text: &str) -> Result<Option<Rc<Node>>, UserDataError> {
    let body = normalize(text);
    let skipped_lines = text.strip_suffix(body).unwrap_or_default().matches('\n').count();
    yaml::load(&format!("{}{body}\n", "\n".repeat(skipped_lines)))
}

/// Checks the command list under `key`. A single entry that is neither a string nor a list makes cloud-init
/// drop all commands. Source: `shellify` in `cloudinit/util.py`.
fn check_commands(root: &Node, key: &str) -> Result<(), UserDataError> {
    let Some(commands) = get(root, key) else {
        return Ok(());
    };
    let NodeKind::List(commands) = kind(commands) else {
        return Err(error_at(
            commands.line,
            format!("{key} must be a list, with `- ` before each command"),
        ));
    };
    commands.iter().try_for_each(|command| {
        let cause = match kind(command) {
            NodeKind::Null | NodeKind::String(_) | NodeKind::List(_) => return Ok(()),
            NodeKind::Mapping(_) => "YAML reads a colon followed by a space as a mapping",
            NodeKind::Typed(_) => "YAML reads it as a boolean, number or date",
        };
        Err(error_at(
            command.line,
            format!("this entry of {key} is not a command: {cause}; put it in quotes"),
        ))
    })
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use super::*;

    #[test]
    fn accepts_valid_user_data() {
        for text in [
            "#cloud-config\n",
            "#cloud-config\n{}\n",
            "#cloud-config\r\npackages:\r\n  - nginx\r\nruncmd:\r\n  - [sh, -c, 'echo done: ok']\r\n",
            "#cloud-config\nwrite_files:\n- path: /a\n  content: |\n    x: [y\n",
            "#!/bin/bash\nif [\n",
            "#include\nhttps://example.com/config\n",
            "Content-Type: multipart/mixed; boundary=\"x\"\nMIME-Version: 1.0\n",
            "\u{feff}\n  #Cloud-Config\npackages: [\n  nginx\n]\n",
            "#cloud-config\nfinal_message: \"all is done\nafter\ta while\" # a\tcomment\n",
            "#cloud-config\nwrite_files:\n- content: |\n    all:\n    \tmake",
            "#cloud-config\nbase: &base {shell: /bin/sh}\nusers:\n- <<: *base\n  shell: /bin/bash\n",
            "#cloud-config\nruncmd:\n- 'true'\n- [sleep, 1]\n- curl http://wiki/?a=b\n-\n- !!str 1\n",
            "#cloud-config-archive\n- type: text/cloud-config\n  content: x\n",
        ] {
            assert_eq!(check(text), Ok(()), "{text}");
        }
    }

    #[test]
    fn errors_report_line_and_cause() {
        for (text, line, expected) in [
            ("packages: [nginx]\n", 1, "#cloud-config"),
            ("", 1, "#cloud-config"),
            ("#cloud-config\npackages:\n  - nginx\n bad: 1\n", 4, ""),
            ("#cloud-config\npackages: [nginx\nruncmd: []\n", 3, ""),
            ("#cloud-config\n- nginx\n", 2, "must be a mapping"),
            ("#cloud-config\npackages:\n\t- nginx\n", 3, "tab"),
            ("\n#cloud-config\npackages:\t[nginx]\n", 3, "tab"),
            ("#cloud-config\nruncmd:\n- echo\ta\n", 3, "tab"),
            ("#cloud-config # wiki\na: 1\n---\nb: 2\n", 3, "one YAML document"),
            ("#cloud-config\nruncmd: [a]\n'runcmd': [b]\n", 3, "line 2"),
            ("#cloud-config\nhostname: {{ name }}\n", 2, "placeholder"),
            (
                "#cloud-config\nruncmd:\n- a\n- curl -H \"Accept: x\" b\n",
                4,
                "colon",
            ),
            ("#cloud-config\nbootcmd:\n- true\n", 3, "boolean"),
            ("#cloud-config\nruncmd: reboot\n", 2, "must be a list"),
            (
                "#cloud-config\nruncmd:\n- [curl, http://wiki/?a=b]\n",
                3,
                "question mark",
            ),
            ("#cloud-config\na: 1\nb:\u{a0}2\nc: 3\n", 3, "no-break"),
            ("#cloud-config\na: !!binary YWJ\n", 2, "base64"),
            ("#cloud-config\na: *missing\n", 2, "alias"),
            ("#cloud-config\na: !Ref b\n", 2, "tag"),
            ("#cloud-config\nruncmd:\n- [test, !, -f, x]\n", 3, "quotes"),
            ("#cloud-config\nexpiredate: 2030-02-30\n", 2, "date"),
            ("#cloud-config\na: \u{1b}[0m\n", 2, "U+001B"),
            ("#cloud-config-archive\na: b\n", 2, "list of parts"),
            ("Content-Type: multipart/mixed\n", 1, "MIME-Version"),
        ] {
            let error = check(text).unwrap_err();
            assert!(
                error.line == line && error.message.contains(expected),
                "{text}: {error}"
            );
        }
        assert!(check(&format!("#!/bin/sh\n{}", "#".repeat(USER_DATA_BYTES_MAX))).is_err());
    }

    #[test]
    fn deep_nesting_and_alias_bombs_terminate() {
        let nested = format!("#cloud-config\na: {}", "[".repeat(60_000));
        assert!(check(&nested).is_err());
        let mut bomb = "#cloud-config\na0: &a0 [x, x]\n".to_owned();
        for level in 1..60 {
            writeln!(bomb, "a{level}: &a{level} [*a{0}, *a{0}]", level - 1).unwrap();
        }
        assert_eq!(check(&bomb), Ok(()));
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(body in r#"[-a1:,#&*!|>'"%?<=\[\]{}\\ \t\r\né]{0,40}"#) {
            let _ = check(&format!("#cloud-config\n{body}"));
        }
    }
}
