//! Arguments of `millpondctl setup`, `millpondctl web-console` and `millpondctl certificate`.

use std::net::IpAddr;
use std::path::PathBuf;

use api::Mib;
use clap::{ArgGroup, Args, Subcommand};
use uuid::Uuid;

use super::{Clearable, ConfirmArgs, JsonArgs, TargetArgs, WaitArgs};

/// Options of `setup`.
#[derive(Debug, Args)]
pub struct SetupArgs {
    #[command(flatten)]
    pub query: PoolQueryArgs,

    /// Name of the administrator
    #[arg(long, value_name = "NAME", default_value = "admin")]
    pub user: String,

    /// TCP port of the console [default: 4170, or the one that it has]
    #[arg(long)]
    pub port: Option<u16>,
}

/// Subcommands of `web-console`.
#[derive(Debug, Subcommand)]
pub enum WebConsoleCommand {
    /// Show the console's addresses, and which hosts serve it
    Status(PoolQueryArgs),
    /// Serve the console from the pool's hosts, or change its settings; those that you omit stay as they are
    ///
    /// To sign in, add a user with `user add NAME --role admin`, and enter their secret as the access key.
    #[command(after_long_help = include_str!("topics/single_sign_on.txt"))]
    Enable(Box<WebConsoleEnableArgs>),
    /// Stop the console and sign everyone out; users keep their passkeys and passwords
    Disable(TargetArgs),
    /// Declare the reverse proxy that serves the console under its domain; options that you omit keep their values
    ///
    /// Passkeys and single sign-on then work at `https://DOMAIN/`, or at --port, so change the provider's
    /// redirect URI to match. The console takes a user's address from `X-Forwarded-For`, but only from the
    /// listed addresses. It still answers at its hosts' own addresses.
    ///
    /// The proxy must forward WebSockets, and accept requests of 4 MiB.
    ///
    /// The manual has examples for nginx and for Caddy, which obtains its own certificate if you omit the
    /// first `tls` line.
    Proxy(WebConsoleProxyArgs),
    /// Let users sign in with their LDAP or Active Directory accounts; options that you omit keep their values
    ///
    /// Nothing is saved unless every server works and every group is found. Without options, this tests the stored
    /// settings and prints them.
    #[command(after_long_help = include_str!("topics/ldap.txt"))]
    Ldap(Box<WebConsoleLdapArgs>),
    /// List the removed users of single sign-on or the directory who have tried to sign in again
    Refused(PoolQueryArgs),
    /// Let a removed user of single sign-on or the directory sign in again, as a new user
    Admit {
        #[command(flatten)]
        target: TargetArgs,
        /// Name or ID, as `web-console refused` lists it
        user: String,
    },
    /// List the browsers that are signed in
    Sessions(PoolQueryArgs),
    /// End a user's sessions
    SignOut {
        #[command(flatten)]
        target: TargetArgs,
        /// Name of the user
        user: String,
        /// End only the session with this ID
        #[arg(long, value_name = "ID")]
        session: Option<Uuid>,
    },
}

/// Options of a command that prints something that all hosts share.
#[derive(Debug, Args)]
pub struct PoolQueryArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    #[command(flatten)]
    pub output: JsonArgs,
}

/// Options of `web-console enable`.
#[derive(Debug, Args)]
pub struct WebConsoleEnableArgs {
    #[command(flatten)]
    pub query: PoolQueryArgs,

    /// Hosts that serve it, or `all`, which includes those that join later [default: all]
    ///
    /// A replacement takes the place of the host that it replaces. After restoring a pool on new hosts,
    /// choose them again.
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    pub hosts: Vec<String>,

    /// TCP port, other than 80 [default: 4170]
    ///
    /// A host's own firewall must allow it. Without --public, it admits only the LAN and the reverse proxy.
    #[arg(long)]
    pub port: Option<u16>,

    #[command(flatten)]
    pub access: super::PublicArgs,

    /// DNS name at which users open it, which passkeys need; an empty value clears it
    ///
    /// Point it at the virtual IP. Passkeys and single sign-on work only under it, so changing it voids all
    /// passkeys.
    #[arg(long, value_name = "NAME")]
    pub domain: Option<String>,

    /// Hours after which a user must sign in again, from 1 to 720 [default: 12]
    #[arg(long, value_name = "HOURS")]
    pub session_hours: Option<u16>,

    /// File with the SSH public keys for instances that are created in the console
    ///
    /// The instances that administrators create there accept them for the login `cloud`.
    #[arg(long, value_name = "FILE")]
    pub ssh_keys: Option<PathBuf>,

    /// JSON file with the settings of an identity provider
    #[arg(long, value_name = "FILE")]
    pub oidc: Option<PathBuf>,

    /// Remove the identity provider
    #[arg(long, conflicts_with = "oidc")]
    pub no_oidc: bool,
}

/// Options of `web-console proxy`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("change").required(true).multiple(true))]
pub struct WebConsoleProxyArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Addresses from which the proxy connects to the hosts; required at first
    #[arg(long, value_name = "ADDRESS,...", value_delimiter = ',', group = "change")]
    pub from: Vec<IpAddr>,

    /// TCP port at which users reach the proxy; at first 443
    #[arg(long, group = "change")]
    pub port: Option<u16>,

    /// Stop using a proxy
    #[arg(long, group = "change", conflicts_with_all = ["from", "port"])]
    pub off: bool,
}

/// Options of `web-console ldap`.
#[derive(Debug, Args)]
pub struct WebConsoleLdapArgs {
    #[command(flatten)]
    pub query: PoolQueryArgs,

    /// Up to four servers, in the order in which they are tried; required at first
    ///
    /// A server is `HOST` or `ldaps://HOST:PORT` for TLS, by default on port 636, or `ldap://HOST:PORT` for STARTTLS,
    /// by default on port 389.
    #[arg(long, value_name = "SERVER,...", value_delimiter = ',')]
    pub servers: Vec<String>,

    /// Service account: its DN, or in Active Directory also `NAME@DOMAIN`; required at first
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,

    /// File that contains the service account's password; `-` for stdin
    ///
    /// It is needed again with a new server, account or CA certificate.
    #[arg(long, value_name = "FILE", allow_hyphen_values = true)]
    pub password_file: Option<PathBuf>,

    /// PEM file with a certificate authority to trust for the servers, or their self-signed certificates, or `none`
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<Clearable<PathBuf>>,

    /// Name or DN of a group whose members are administrators, or `none`; repeatable, and replaces the role's groups
    #[arg(long, value_name = "GROUP")]
    pub admin_group: Vec<String>,

    /// The same for operators
    #[arg(long, value_name = "GROUP")]
    pub operator_group: Vec<String>,

    /// The same for owners
    #[arg(long, value_name = "GROUP")]
    pub owner_group: Vec<String>,

    /// The same for viewers
    #[arg(long, value_name = "GROUP")]
    pub viewer_group: Vec<String>,

    /// Quota of instances for a new user, or `none`; at first 2
    #[arg(long, value_name = "COUNT", value_parser = super::user::parse_count_limit)]
    pub instances: Option<Clearable<u32>>,

    /// Quota of memory for a new user, or `none`; at first 4GiB
    #[arg(long, value_name = "SIZE", value_parser = super::user::parse_size_limit)]
    pub memory: Option<Clearable<Mib>>,

    /// Remove the directory, and end the sessions of its users
    #[arg(long, conflicts_with_all = [
        "servers", "user", "password_file", "ca_file", "admin_group", "operator_group", "owner_group", "viewer_group",
        "instances", "memory",
    ])]
    pub off: bool,
}

/// Subcommands of `certificate`.
#[derive(Debug, Subcommand)]
pub enum CertificateCommand {
    /// List the certificates that the pool keeps
    List(PoolQueryArgs),
    /// Obtain and renew a certificate by ACME, or upload one
    ///
    /// The authority must reach port 80 of a host under each domain. Ordering accepts its terms of service.
    ///
    /// The challenge is HTTP-01, and external account binding is not supported. A service can share port 80
    /// only if it has an HTTP health check and no certificate. Unless it is public, the Internet gets only
    /// the answers to challenges there.
    ///
    /// One host renews a certificate when a third of its lifetime is left, and all hosts use it without a
    /// restart. If that host fails, another takes over.
    Set(Box<CertificateSetArgs>),
    /// Delete a certificate; a service returns to the one in its own settings, or to plain text
    ///
    /// The web console returns to a self-signed certificate, with a new fingerprint.
    Remove(CertificateOwnerArgs),
}

/// Selects a certificate by what uses it.
#[derive(Debug, Args)]
pub struct CertificateOwnerArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// `web-console`, or the name or ID of a service
    pub name: String,
}

/// Options of `certificate set`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("source").required(true))]
pub struct CertificateSetArgs {
    #[command(flatten)]
    pub owner: CertificateOwnerArgs,

    /// DNS names to order it for
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', group = "source")]
    pub domains: Vec<String>,

    /// ACME directory of the authority, or `none` for Let's Encrypt [default: that of the last order]
    #[arg(long, value_name = "URL", conflicts_with = "file")]
    pub directory: Option<Clearable<String>>,

    /// PEM file with a root certificate to trust for the directory, or `none` [default: that of the last order]
    #[arg(long, value_name = "FILE", requires = "directory")]
    pub directory_ca: Option<Clearable<PathBuf>>,

    /// PEM file with a certificate, its chain and its key
    ///
    /// A certificate with wrong dates, or one that does not cover the console's domain, is refused unless you
    /// confirm or add --yes. The console has "Save anyway" for this, and the API `force`.
    ///
    /// The web console needs X.509 version 3. If an older agent has stored another version, a self-signed
    /// certificate replaces it, and the pool raises `certificate_not_renewed` until you set or remove the
    /// certificate.
    #[arg(long, value_name = "FILE", group = "source")]
    pub file: Option<PathBuf>,

    #[command(flatten)]
    pub confirm: ConfirmArgs,

    #[command(flatten)]
    pub wait: WaitArgs,
}
