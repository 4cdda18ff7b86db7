//! Obtains the effective configuration for a host by running `ssh -G`.
//!
//! Only `ssh` knows what a configuration means, with its `Match exec`, system-wide files and host name
//! canonicalization. Source: `ssh(1)`, `ssh_config(5)`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use tokio::process::Command;

use super::handler::sanitize;
use super::settings::HostSettings;
use super::{SshError, SshOptions};

/// Tokens whose values are requested from `ssh`, in order. They are passed in `ControlPath`, which every
/// version prints expanded.
const TOKENS: [char; 11] = ['C', 'd', 'h', 'i', 'k', 'L', 'l', 'n', 'p', 'r', 'u'];
const TOKEN_SEPARATOR: char = '|';

/// The destination to look up.
#[derive(Debug, Clone, Copy)]
pub(super) struct Destination<'a> {
    pub host: &'a str,
    pub user: Option<&'a str>,
    pub port: Option<u16>,
}

/// The settings for a host and the values of their `%` tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct EffectiveConfig {
    pub settings: HostSettings,
    pub tokens: BTreeMap<char, String>,
}

/// Runs `ssh -G` for a destination. Returns `None` if the binary is missing or does not support `-G`.
///
/// # Errors
/// Returns [`SshError::BadConfig`] or [`SshError::ConfigRefused`] if `ssh` rejects the configuration, and
/// [`SshError::DeadlineExceeded`] if it hangs.
pub(super) async fn query(
    program: &Path,
    destination: Destination<'_>,
    options: &SshOptions,
) -> Result<Option<EffectiveConfig>, SshError> {
    let Some(config) = &options.config_path else {
        return run_and_parse(program, destination, options, &["-F", "none"], None).await;
    };
    let default_config = options.home.as_ref().map(|home| home.join(".ssh/config"));
    if default_config.as_ref() == Some(config) {
        let effective = run_and_parse(program, destination, options, &[], None).await;
        // `ssh` takes the home directory from the user account and ignores `HOME`.
        let is_same_home = match &effective {
            Ok(Some(effective)) => effective.tokens.get(&'d').map(Path::new) == options.home.as_deref(),
            Ok(None) => true,
            Err(_) => false,
        };
        if is_same_home {
            return effective;
        }
    }
    let Some(combined) = with_system_config(config) else {
        let config = config.to_string_lossy();
        return run_and_parse(program, destination, options, &["-F", &config], None).await;
    };
    let effective = run_and_parse(
        program,
        destination,
        options,
        &["-F", "/dev/stdin"],
        Some(combined),
    )
    .await?;
    Ok(effective.map(|effective| rebase_home(effective, options.home.as_deref())))
}

/// Creates a configuration that includes both `config` and the system-wide file, which `-F` alone would skip.
#[cfg(target_os = "linux")]
fn with_system_config(config: &Path) -> Option<std::fs::File> {
    use std::io::Write as _;

    use rustix::fs::{MemfdFlags, memfd_create};

    let text = format!(
        "Include \"{}\"\nInclude /etc/ssh/ssh_config\n",
        config.to_str().filter(|path| !path.contains('"'))?
    );
    // A pipe would not work: with host name canonicalization, `ssh` reads the file twice.
    let mut file = std::fs::File::from(memfd_create("ssh_config", MemfdFlags::CLOEXEC).ok()?);
    file.write_all(text.as_bytes()).ok()?;
    Some(file)
}

#[cfg(not(target_os = "linux"))]
fn with_system_config(_: &Path) -> Option<std::fs::File> {
    None
}

/// Rewrites paths under the account's home directory so that they are under `home`.
fn rebase_home(mut effective: EffectiveConfig, home: Option<&Path>) -> EffectiveConfig {
    let Some((account_home, home)) = effective
        .tokens
        .get(&'d')
        .cloned()
        .zip(home.and_then(Path::to_str))
    else {
        return effective;
    };
    let rebase = |text: &mut String| {
        if let Some(rest) = text
            .strip_prefix(&account_home)
            .filter(|rest| rest.starts_with('/'))
        {
            *text = format!("{home}{rest}");
        }
    };
    let settings = &mut effective.settings;
    settings.identity_agent.iter_mut().for_each(rebase);
    settings.known_hosts_files.iter_mut().flatten().for_each(rebase);
    effective.tokens.insert('d', home.to_owned());
    effective
}

async fn run_and_parse(
    program: &Path,
    destination: Destination<'_>,
    options: &SshOptions,
    config_args: &[&str],
    input: Option<std::fs::File>,
) -> Result<Option<EffectiveConfig>, SshError> {
    let first_run = run_ssh(program, destination, options, config_args, input.as_ref(), &[]).await?;
    let Some(mut output) = first_run else {
        return Ok(None);
    };
    // Newer versions reject a wildcard `ProxyJump` that routes a jump host through itself. Connect to it
    // directly, as the user intended.
    if !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("jumphost loop") {
        match run_ssh(
            program,
            destination,
            options,
            config_args,
            input.as_ref(),
            &["-oProxyJump=none"],
        )
        .await?
        {
            Some(direct) => output = direct,
            None => return Ok(None),
        }
    }
    let text = String::from_utf8_lossy(&output.stdout);
    if output.status.success() {
        return Ok(parse(&text));
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    // Other programs named `ssh`, and very old OpenSSH versions, do not support `-G`.
    if stderr.to_ascii_lowercase().contains("usage:") {
        return Ok(None);
    }
    Err(config_error(&stderr, options))
}

async fn run_ssh(
    program: &Path,
    destination: Destination<'_>,
    options: &SshOptions,
    config_args: &[&str],
    input: Option<&std::fs::File>,
    extra_args: &[&str],
) -> Result<Option<Output>, SshError> {
    let tokens: Vec<String> = TOKENS.iter().map(|token| format!("%{token}")).collect();
    let mut command = Command::new(program);
    command.args(config_args).args(extra_args).arg(format!(
        "-oControlPath={}",
        tokens.join(&TOKEN_SEPARATOR.to_string())
    ));
    if let Some(user) = destination.user {
        command.args(["-l", user]);
    }
    if let Some(port) = destination.port {
        command.args(["-p", &port.to_string()]);
    }
    let input = input.and_then(|file| file.try_clone().ok());
    command
        .args(["-G", "--", destination.host])
        .stdin(input.map_or_else(Stdio::null, Stdio::from))
        .kill_on_drop(true);
    let deadline = options.deadlines.connect;
    match tokio::time::timeout(deadline, command.output()).await {
        Ok(Ok(output)) => Ok(Some(output)),
        Ok(Err(error)) => {
            tracing::debug!(%error, program = %program.display(), "cannot run ssh");
            Ok(None)
        }
        Err(_) => Err(SshError::DeadlineExceeded {
            address: destination.host.to_owned(),
            step: "reading the SSH configuration (check for a Match exec command that hangs)",
            deadline,
        }),
    }
}

/// Converts the stderr of `ssh` to an error, extracting the location from `file: line 3: reason` or `file
/// line 3: reason` if present.
fn config_error(stderr: &str, options: &SshOptions) -> SshError {
    let lines = || stderr.lines().map(str::trim).filter(|line| !line.is_empty());
    let located = lines().find_map(|line| {
        let (path, rest) = line.split_once(" line ")?;
        let (number, reason) = rest.split_once(':')?;
        Some(SshError::BadConfig {
            path: path.trim_end_matches(':').into(),
            line: number.parse().ok()?,
            reason: sanitize(reason),
        })
    });
    located.unwrap_or_else(|| SshError::ConfigRefused {
        path: options.config_path.clone().unwrap_or_default(),
        words: sanitize(&lines().collect::<Vec<_>>().join("; ")),
    })
}

/// Parses the output of `ssh -G`: a lowercase keyword and its value on each line.
fn parse(text: &str) -> Option<EffectiveConfig> {
    let mut effective = EffectiveConfig::default();
    let settings = &mut effective.settings;
    for (keyword, value) in text.lines().filter_map(|line| line.split_once(' ')) {
        let value = value.trim();
        let owned_value = || Some(value.to_owned());
        match keyword {
            "hostname" => settings.host_name = owned_value(),
            "user" => settings.user = owned_value(),
            "port" => settings.port = value.parse().ok(),
            "identityfile" => settings.identity_files.push(value.to_owned()),
            "certificatefile" => settings.certificate_files.push(value.to_owned()),
            "identitiesonly" => settings.identities_only = Some(value == "yes"),
            "identityagent" => settings.identity_agent = owned_value(),
            "proxyjump" => settings.proxy_jump = owned_value(),
            "proxycommand" => settings.proxy_command = owned_value(),
            "userknownhostsfile" => settings.known_hosts_files = Some(split_paths(value)),
            "globalknownhostsfile" => settings.global_known_hosts_files = split_paths(value),
            "hostkeyalias" => settings.host_key_alias = owned_value(),
            "stricthostkeychecking" => settings.strict_host_key_checking = owned_value(),
            "controlpath" => {
                let values: Vec<&str> = value.split(TOKEN_SEPARATOR).collect();
                if values.len() == TOKENS.len() {
                    let values = values.into_iter().map(str::to_owned);
                    effective.tokens = TOKENS.into_iter().zip(values).collect();
                }
            }
            _ => {}
        }
    }
    // Output without a host name did not come from OpenSSH.
    effective.settings.host_name.is_some().then_some(effective)
}

/// Splits a list of unquoted paths. A space separates two paths only if the next word looks like the start of
/// a path.
fn split_paths(text: &str) -> Vec<String> {
    let starts_path =
        |word: &str| Path::new(word).is_absolute() || word.starts_with(['~', '$', '%']) || word == "none";
    let mut paths: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match paths.last_mut() {
            Some(last) if !starts_path(word) => {
                last.push(' ');
                last.push_str(word);
            }
            _ => paths.push(word.to_owned()),
        }
    }
    paths
}

/// Returns the default `ssh` binary, which is resolved through `PATH`.
pub(super) fn default_program() -> PathBuf {
    PathBuf::from("ssh")
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn parses_settings_and_tokens_from_ssh_output() {
        let text = "host atlas\nuser ada\nhostname 10.0.0.7\nport 2222\nidentityfile ~/.ssh/a b\nidentityfile ~/.ssh/c\n\
                    userknownhostsfile /home/Ada L/.ssh/known_hosts /dev/null\nproxycommand nc -X 5 %h %p # x\n\
                    controlpath hash|/home/ada|10.0.0.7|1000|atlas|box|box.lan|atlas|2222|ada|ada\n";
        let effective = parse(text).expect("valid ssh -G output");
        assert_eq!(effective.settings.port, Some(2222));
        assert_eq!(effective.settings.identity_files, ["~/.ssh/a b", "~/.ssh/c"]);
        assert_eq!(
            effective.settings.known_hosts_files.as_deref(),
            Some(&["/home/Ada L/.ssh/known_hosts".to_owned(), "/dev/null".to_owned()][..])
        );
        assert_eq!(
            effective.settings.proxy_command.as_deref(),
            Some("nc -X 5 %h %p # x")
        );
        assert_eq!(effective.tokens[&'l'], "box.lan");
        assert_eq!(parse("Dropbear v2024\n"), None);
    }

    #[test]
    fn config_error_includes_location_reported_by_ssh() {
        let options = SshOptions::from_environment();
        for stderr in [
            "/h/config: line 3: Bad configuration option: foo\r\n/h/config: terminating, 1 bad configuration options\r\n",
            "/h/config line 3: Bad port 'many'.\n",
        ] {
            let error = config_error(stderr, &options);
            assert!(error.to_string().starts_with("/h/config:3: Bad"), "{error}");
        }
        let error = config_error("Bad owner or permissions on /h/config\n", &options);
        assert!(
            error
                .to_string()
                .contains("Bad owner or permissions on /h/config"),
            "{error}"
        );
    }
}
