//! Resolves an SSH destination to a list of hops by applying the configuration and following `ProxyJump`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::effective_config::{self, Destination, EffectiveConfig};
use super::settings::{HostSettings, TokenExpander, expand_home};
use super::{SshError, SshOptions, SshTarget};

/// Limit on the hops in a route, including the destination.
const HOPS_MAX: usize = 8;
const DEFAULT_PORT: u16 = 22;
/// Identity files that are tried if none is configured: OpenSSH's defaults, without DSA.
const DEFAULT_IDENTITY_FILES: [&str; 5] =
    ["id_rsa", "id_ecdsa", "id_ecdsa_sk", "id_ed25519", "id_ed25519_sk"];

/// One SSH server on the route, with the settings needed to connect and authenticate to it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Hop {
    /// The name or address to connect to.
    pub host: String,
    pub port: u16,
    pub user: String,
    /// The name and port under which the host key is recorded in `known_hosts`.
    pub host_key_name: (String, u16),
    pub known_hosts: Vec<PathBuf>,
    /// System-wide files, which are never written to.
    pub global_known_hosts: Vec<PathBuf>,
    /// Whether `StrictHostKeyChecking` allows an unknown host key without confirmation.
    pub accept_new_keys: bool,
    pub identity_files: Vec<IdentityFile>,
    pub certificates: Vec<PathBuf>,
    /// `IdentitiesOnly`: use only those ssh-agent keys that match an identity file.
    pub identities_only: bool,
    pub agent_socket: Option<PathBuf>,
    /// The expanded `ProxyCommand`, which replaces the TCP connection.
    pub proxy_command: Option<String>,
}

impl Hop {
    /// Returns `host:port` for display.
    pub fn address(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }

    /// Returns `user@host:port`.
    pub fn login_id(&self) -> String {
        format!("{}@{}", self.user, self.address())
    }
}

/// Path to a private key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct IdentityFile {
    pub path: PathBuf,
    /// Set if the user chose this file explicitly, in which case failing to load it is an error.
    pub required: bool,
}

/// The destination or an entry of a `ProxyJump` list: `[user@]host[:port]` or `ssh://…`.
#[derive(Debug, Clone, PartialEq, Eq)]
struct HopSpec {
    user: Option<String>,
    host: String,
    port: Option<u16>,
}

/// Returns the hops to a target in connection order; the last is the target itself.
pub(super) async fn resolve(target: &SshTarget, options: &SshOptions) -> Result<Vec<Hop>, SshError> {
    let mut current = HopSpec {
        user: target.user.clone(),
        host: target.host.clone(),
        port: target.port,
    };
    let bad_target = |host: &str, reason: &str| SshError::BadTarget {
        host: host.to_owned(),
        reason: reason.to_owned(),
    };
    // Built in reverse, from the target back to the local host.
    let mut hops = Vec::new();
    loop {
        let effective = load_config(&current, options).await?;
        let jumps = jump_hosts(&current, &effective.settings).ok_or_else(|| {
            bad_target(
                &current.host,
                "ProxyJump must be a comma-separated list of [user@]host[:port]",
            )
        })?;
        let mut hop = build_hop(&current, &effective, options);
        let Some((first, others)) = jumps.split_first() else {
            hop.proxy_command = expand_proxy_command(&hop, &current, &effective.settings)?;
            hops.push(hop);
            break;
        };
        hops.push(hop);
        // The first jump host may have its own route; each of the others is reached through its predecessor.
        for jump in others.iter().rev() {
            let effective = load_config(jump, options).await?;
            hops.push(build_hop(jump, &effective, options));
        }
        if hops.len() >= HOPS_MAX {
            return Err(bad_target(
                &target.host,
                "the route has more than 8 hops; check ProxyJump for a loop",
            ));
        }
        current = first.clone();
    }
    hops.reverse();
    if let Some((last, path)) = hops.last_mut().zip(target.identity_file.as_ref()) {
        let path = expand_home(&path.to_string_lossy(), options.home.as_deref());
        last.identity_files.retain(|key| key.path != path);
        last.identity_files
            .insert(0, IdentityFile { path, required: true });
    }
    Ok(hops)
}

/// Returns the jump hosts for `spec`, or `None` if its `ProxyJump` list is malformed.
fn jump_hosts(spec: &HopSpec, settings: &HostSettings) -> Option<Vec<HopSpec>> {
    let list = settings.proxy_jump.as_deref().filter(|list| !is_none(list));
    let jumps: Vec<HopSpec> = list
        .into_iter()
        .flat_map(|list| list.split(','))
        .map(|text| parse_jump(text.trim()))
        .collect::<Option<_>>()?;
    // `Host *` with `ProxyJump gate` also matches `gate`, which must not be routed through itself.
    let is_loop = jumps
        .iter()
        .any(|jump| jump.host.eq_ignore_ascii_case(&spec.host));
    Some(if is_loop { Vec::new() } else { jumps })
}

fn is_none(value: &str) -> bool {
    value.eq_ignore_ascii_case("none")
}

/// Loads a host's settings with `ssh -G`. Only a user who has no configuration can do without `ssh`.
async fn load_config(spec: &HopSpec, options: &SshOptions) -> Result<EffectiveConfig, SshError> {
    validate_names(spec)?;
    if let Some(program) = &options.ssh_program {
        let destination = Destination {
            host: &spec.host,
            user: spec.user.as_deref(),
            port: spec.port,
        };
        if let Some(effective) = effective_config::query(program, destination, options).await? {
            return Ok(effective);
        }
    }

    // Ignoring a configuration could reach another host, or bypass its jump host.
    if let Some(path) = &options.config_path
        && tokio::fs::metadata(path).await.is_ok_and(|file| file.len() > 0)
    {
        return Err(SshError::OpenSshMissing { path: path.clone() });
    }
    Ok(EffectiveConfig::default())
}

/// Rejects host and user names that look like options or contain shell metacharacters, because they are
/// substituted into commands from the user's configuration.
fn validate_names(spec: &HopSpec) -> Result<(), SshError> {
    let is_forbidden = |c: char| c.is_control() || c.is_whitespace() || "'`\"$\\;&<>|(){}".contains(c);
    let bad_target = |host: &str, reason: &str| SshError::BadTarget {
        host: host.escape_default().to_string(),
        reason: reason.into(),
    };
    // `%` is only valid before an IPv6 zone, as in `fe80::1%eth0`.
    let host = &spec.host;
    let is_ipv6 = host.contains(':');
    if host.is_empty()
        || host.starts_with('-')
        || host.contains(is_forbidden)
        || host.contains(['/', '@'])
        || (host.contains('%') && !is_ipv6)
    {
        return Err(bad_target(host, "invalid host name or address"));
    }
    match &spec.user {
        Some(user) if user.is_empty() || user.starts_with('-') || user.contains(is_forbidden) => {
            Err(bad_target(host, "invalid user name"))
        }
        _ => Ok(()),
    }
}

fn build_hop(spec: &HopSpec, effective: &EffectiveConfig, options: &SshOptions) -> Hop {
    let settings = &effective.settings;
    let alias = strip_brackets(&spec.host);
    let port = spec.port.or(settings.port).unwrap_or(DEFAULT_PORT);
    let user = spec
        .user
        .clone()
        .or_else(|| settings.user.clone())
        .unwrap_or_else(|| options.local_user.clone());
    let mut expander = build_expander(alias, port, &user, effective, options);
    // `ssh -G` has expanded the host name already, so a `%` in it is that of an IPv6 zone.
    let host = settings
        .host_name
        .as_deref()
        .map_or(alias, strip_brackets)
        .to_owned();
    expander.tokens.insert('h', host.clone());
    let paths = |names: &[String]| -> Vec<PathBuf> {
        let enabled = names.iter().filter(|name| !is_none(name));
        enabled.filter_map(|name| expander.expand_path(name)).collect()
    };
    let known_hosts = match (&options.known_hosts_paths, &settings.known_hosts_files) {
        (Some(paths), _) => paths.clone(),
        (None, Some(names)) => paths(names),
        (None, None) => paths_in_ssh_dir(options.home.as_deref(), &["known_hosts", "known_hosts2"]),
    };
    let mut global_known_hosts = options.global_known_hosts_paths.clone();
    global_known_hosts.extend(paths(&settings.global_known_hosts_files));
    global_known_hosts.dedup();
    let identity_files = if settings.identity_files.is_empty() {
        paths_in_ssh_dir(options.home.as_deref(), &DEFAULT_IDENTITY_FILES)
    } else {
        paths(&settings.identity_files)
    };
    let strict = settings.strict_host_key_checking.as_deref();
    Hop {
        // A `HostKeyAlias` identifies the host regardless of the port.
        host_key_name: match &settings.host_key_alias {
            Some(alias) => (alias.clone(), DEFAULT_PORT),
            None => (host.clone(), port),
        },
        known_hosts,
        global_known_hosts,
        accept_new_keys: matches!(strict, Some("no" | "off" | "false" | "accept-new")),
        identity_files: identity_files
            .into_iter()
            .map(|path| IdentityFile {
                path,
                required: false,
            })
            .collect(),
        certificates: paths(&settings.certificate_files),
        identities_only: settings.identities_only.unwrap_or(false),
        agent_socket: agent_socket(settings.identity_agent.as_deref(), &expander, options),
        proxy_command: None,
        host,
        port,
        user,
    }
}

fn agent_socket(
    identity_agent: Option<&str>,
    expander: &TokenExpander,
    options: &SshOptions,
) -> Option<PathBuf> {
    match identity_agent {
        None | Some("SSH_AUTH_SOCK") => options.agent_socket.clone(),
        Some(text) if is_none(text) => None,
        // Legacy `$NAME` syntax for an environment variable.
        Some(text) => match text.strip_prefix('$').filter(|name| !name.starts_with('{')) {
            Some(name) => std::env::var_os(name).map(PathBuf::from),
            None => expander.expand_path(text),
        },
    }
}

/// Builds the token expander for a host. Values reported by `ssh -G` override those computed locally.
fn build_expander(
    alias: &str,
    port: u16,
    user: &str,
    effective: &EffectiveConfig,
    options: &SshOptions,
) -> TokenExpander {
    let home = options.home.as_ref().and_then(|home| home.to_str());
    let key_alias = effective.settings.host_key_alias.as_deref().unwrap_or(alias);
    let jump = effective.settings.proxy_jump.as_deref().unwrap_or_default();
    let local_tokens = [
        ('h', alias.to_owned()),
        ('n', alias.to_owned()),
        ('k', key_alias.to_owned()),
        ('j', jump.to_owned()),
        ('p', port.to_string()),
        ('r', user.to_owned()),
        ('u', options.local_user.clone()),
    ];
    let mut tokens = BTreeMap::from(local_tokens);
    tokens.extend(home.map(|home| ('d', home.to_owned())));
    tokens.extend(effective.tokens.clone());
    TokenExpander {
        tokens,
        home: options.home.clone(),
    }
}

/// Returns the hop's `ProxyCommand` with its tokens expanded.
fn expand_proxy_command(
    hop: &Hop,
    spec: &HopSpec,
    settings: &HostSettings,
) -> Result<Option<String>, SshError> {
    let Some(command) = settings
        .proxy_command
        .as_deref()
        .filter(|command| !is_none(command))
    else {
        return Ok(None);
    };
    let alias = strip_brackets(&spec.host);
    let key_alias = settings.host_key_alias.as_deref().unwrap_or(alias);
    let tokens = [
        ('h', hop.host.clone()),
        ('k', key_alias.to_owned()),
        ('n', alias.to_owned()),
        ('p', hop.port.to_string()),
        ('r', hop.user.clone()),
    ];
    let expander = TokenExpander {
        tokens: BTreeMap::from(tokens),
        home: None,
    };
    let expanded = expander.expand_tokens(command).ok_or_else(|| SshError::BadTarget {
        host: alias.to_owned(),
        reason: format!(
            "ProxyCommand \"{command}\" contains an unsupported token; supported tokens are %h, %k, %n, %p, %r and %%"
        ),
    })?;
    Ok(Some(expanded))
}

fn paths_in_ssh_dir(home: Option<&Path>, names: &[&str]) -> Vec<PathBuf> {
    let ssh_dir = home.map(|home| home.join(".ssh"));
    ssh_dir
        .iter()
        .flat_map(|ssh_dir| names.iter().map(move |name| ssh_dir.join(name)))
        .collect()
}

/// Strips the optional brackets around an IPv6 address.
fn strip_brackets(host: &str) -> &str {
    host.strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
        .unwrap_or(host)
}

fn parse_jump(text: &str) -> Option<HopSpec> {
    let text = text.strip_prefix("ssh://").unwrap_or(text);
    let (user, host_port) = match text.rsplit_once('@') {
        Some((user, host_port)) if !user.is_empty() => (Some(user.to_owned()), host_port),
        Some(_) => return None,
        None => (None, text),
    };
    let (host, port) = if let Some(inner) = host_port.strip_prefix('[') {
        let (host, rest) = inner.split_once(']')?;
        (host, rest.strip_prefix(':'))
    } else {
        match host_port.split_once(':') {
            // More than one colon: an IPv6 address without a port.
            Some((_, rest)) if rest.contains(':') => (host_port, None),
            Some((host, port)) => (host, Some(port)),
            None => (host_port, None),
        }
    };
    if host.is_empty() {
        return None;
    }
    let port = match port {
        Some(digits) => Some(digits.parse::<u16>().ok().filter(|&port| port > 0)?),
        None => None,
    };
    Some(HopSpec {
        user,
        host: host.to_owned(),
        port,
    })
}

#[cfg(test)]
mod tests {
    use api::client::TransportError as _;
    use proptest::prelude::*;

    use super::*;

    fn resolve_using(ssh: &str, config: &str, target: &SshTarget) -> Result<Vec<Hop>, SshError> {
        let file = tempfile::NamedTempFile::new().expect("create configuration");
        std::fs::write(file.path(), config).expect("write configuration");
        let options = SshOptions {
            config_path: Some(file.path().to_owned()),
            home: Some(PathBuf::from("/home/me")),
            local_user: "me".into(),
            ssh_program: Some(ssh.into()),
            ..SshOptions::from_environment()
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime
            .expect("build runtime")
            .block_on(resolve(target, &options))
    }

    /// Resolves a route with `ssh -G`, whose default user would be the one who runs the test.
    fn resolve_with(config: &str, target: &SshTarget) -> Result<Vec<Hop>, SshError> {
        resolve_using("ssh", &format!("{config}Host *\n User me\n"), target)
    }

    fn target(host: &str) -> SshTarget {
        SshTarget {
            host: host.into(),
            user: None,
            port: None,
            identity_file: None,
        }
    }

    fn addresses(hops: &[Hop]) -> Vec<String> {
        hops.iter()
            .map(|hop| format!("{}@{}", hop.user, hop.address()))
            .collect()
    }

    #[test]
    fn configuration_without_ssh_is_refused() {
        let error = resolve_using("/nonexistent/ssh", "Port 2222\n", &target("atlas")).expect_err("no ssh");

        assert!(
            error.to_string().ends_with("install the OpenSSH client"),
            "{error}"
        );
        assert!(error.needs_user_action());
    }

    #[test]
    fn uses_openssh_defaults_without_configuration_or_ssh() {
        let hops = resolve_using("/nonexistent/ssh", "", &target("atlas.lan")).expect("valid route");
        assert_eq!(addresses(&hops), ["me@atlas.lan:22"]);
        assert_eq!(hops[0].known_hosts[0], Path::new("/home/me/.ssh/known_hosts"));
        assert_eq!(
            hops[0].identity_files[2].path,
            Path::new("/home/me/.ssh/id_ecdsa_sk")
        );
    }

    #[test]
    fn explicit_target_overrides_configuration() {
        let config = "Host atlas\n HostName 10.0.0.7\n User admin\n Port 2222\n IdentityFile ~/.ssh/%r@%h\n";
        let hops = resolve_with(config, &target("atlas")).expect("valid route");
        assert_eq!(addresses(&hops), ["admin@10.0.0.7:2222"]);
        assert_eq!(
            hops[0].identity_files[0].path,
            Path::new("/home/me/.ssh/admin@10.0.0.7")
        );
        let explicit = SshTarget {
            user: Some("root".into()),
            port: Some(22),
            identity_file: Some("~/key".into()),
            ..target("atlas")
        };
        let hops = resolve_with(config, &explicit).expect("valid route");
        assert_eq!(addresses(&hops), ["root@10.0.0.7:22"]);
        let first = &hops[0].identity_files[0];
        assert_eq!(
            (first.path.as_path(), first.required),
            (Path::new("/home/me/key"), true)
        );
    }

    #[test]
    fn host_key_alias_replaces_host_and_port() {
        let host_key_name = |config: &str| {
            resolve_with(config, &target("atlas")).expect("valid route")[0]
                .host_key_name
                .clone()
        };
        let config = "HostName 10.0.0.7\nPort 2222\n";
        assert_eq!(host_key_name(config), ("10.0.0.7".into(), 2222));
        assert_eq!(
            host_key_name(&format!("{config}HostKeyAlias atlas\n")),
            ("atlas".into(), 22)
        );
    }

    #[test]
    fn jump_hosts_keep_order_and_own_settings() {
        let config = "Host atlas\n ProxyJump ops@gate:2200,inner\nHost gate\n HostName gate.example.com\nHost inner\n User deep\n";
        let hops = resolve_with(config, &target("atlas")).expect("valid route");
        assert_eq!(
            addresses(&hops),
            ["ops@gate.example.com:2200", "deep@inner:22", "me@atlas:22"]
        );
    }

    #[test]
    fn wildcard_proxy_jump_skips_jump_host_itself() {
        let hops = resolve_with("Host *\n ProxyJump gate\n", &target("atlas")).expect("valid route");
        assert_eq!(addresses(&hops), ["me@gate:22", "me@atlas:22"]);
    }

    #[test]
    fn rejects_proxy_jump_loop() {
        let error = resolve_with("Host a\n ProxyJump b\nHost b\n ProxyJump a\n", &target("a"));
        assert!(matches!(error, Err(SshError::BadTarget { .. })), "{error:?}");
    }

    #[test]
    fn proxy_command_applies_to_first_hop_only() {
        let config =
            "Host atlas\n ProxyJump gate\nHost gate\n User ops\n ProxyCommand nc -X 5 %h %p # %r at 100%%\n";
        let hops = resolve_with(config, &target("atlas")).expect("valid route");
        assert_eq!(
            hops[0].proxy_command.as_deref(),
            Some("nc -X 5 gate 22 # ops at 100%")
        );
        assert_eq!(hops[1].proxy_command, None);
        let none = resolve_with("ProxyCommand none\n", &target("a")).expect("valid route");
        assert_eq!(none[0].proxy_command, None);
        let error = resolve_with("ProxyCommand nc %x\n", &target("a")).expect_err("unsupported token");
        assert!(error.to_string().contains("%h"), "{error}");
    }

    #[test]
    fn strict_host_key_checking_controls_new_keys() {
        for (value, expected) in [("no", true), ("accept-new", true), ("ask", false), ("yes", false)] {
            let hops =
                resolve_with(&format!("StrictHostKeyChecking {value}\n"), &target("a")).expect("valid route");
            assert_eq!(hops[0].accept_new_keys, expected, "{value}");
        }
    }

    #[test]
    fn rejects_invalid_host_names() {
        for host in [
            "",
            "-oProxyCommand=x",
            "a b",
            "a\nb",
            "../x",
            "a@b",
            "a;b",
            "$(a)",
            "a%b",
        ] {
            assert!(
                matches!(resolve_with("", &target(host)), Err(SshError::BadTarget { .. })),
                "{host:?}"
            );
        }
    }

    #[test]
    fn ipv6_addresses_work_with_and_without_brackets() {
        for host in ["fe80::1%eth0", "[fe80::1%eth0]"] {
            let hops = resolve_with("", &target(host)).expect("valid route");
            assert_eq!(
                (hops[0].host.as_str(), hops[0].address().as_str()),
                ("fe80::1%eth0", "[fe80::1%eth0]:22")
            );
        }
        let jump = parse_jump("me@[fe80::1]:2222").expect("valid jump host");
        assert_eq!((jump.host.as_str(), jump.port), ("fe80::1", Some(2222)));
    }

    proptest! {
        #[test]
        fn arbitrary_jump_spec_never_panics(text in "\\PC{0,60}") {
            let _ = parse_jump(&text);
        }

        #[test]
        fn jump_spec_round_trips(user in "[a-z]{1,8}", host in "[a-z0-9.-]{1,20}", port in 1_u16..) {
            let jump = parse_jump(&format!("{user}@{host}:{port}")).expect("valid jump host");
            prop_assert_eq!((jump.user, jump.host, jump.port), (Some(user), host, Some(port)));
        }
    }
}
