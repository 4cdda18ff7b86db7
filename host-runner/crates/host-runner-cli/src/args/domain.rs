//! Arguments of `millpondctl domain` and `millpondctl name`.

use std::num::NonZeroU16;
use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand, ValueEnum};

use super::{ConfirmArgs, PoolQueryArgs, TargetArgs, WaitArgs};

/// Subcommands of `domain`.
#[derive(Debug, Subcommand)]
pub enum DomainCommand {
    /// Show the pool's domain, its DNS record and its certificate
    Show(PoolQueryArgs),
    /// Give the pool a domain, and get a wildcard certificate for it
    ///
    /// With --dns, the certificate comes from Let's Encrypt, whose terms of service you thereby accept. Without it, the
    /// pool's own certificate authority signs it. The options replace all earlier ones, except the secret.
    Set(Box<DomainSetArgs>),
    /// Print the certificate of the pool's own authority, for your devices to trust
    Authority {
        #[command(flatten)]
        target: TargetArgs,
    },
    /// Remove the pool's domain, with all of its names
    Remove {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}

/// Who serves a DNS zone.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum DnsProviderChoice {
    /// Cloudflare
    Cloudflare,
    /// Alibaba Cloud DNS
    Alibaba,
    /// Tencent Cloud DNS
    Dnspod,
    /// Huawei Cloud DNS
    Huawei,
    /// A name server that accepts dynamic updates
    Rfc2136,
}

/// Options of `domain set`.
#[derive(Debug, Args)]
pub struct DomainSetArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Domain, such as home.example.com [default: millpond.internal]
    #[arg(value_name = "DOMAIN")]
    pub name: Option<String>,

    /// Provider of the domain's DNS zone
    #[arg(long, value_enum, value_name = "PROVIDER", requires = "name")]
    pub dns: Option<DnsProviderChoice>,

    /// ID of the provider's access key, or name of the TSIG key
    #[arg(long, value_name = "ID", requires = "dns")]
    pub key_id: Option<String>,

    /// File with the API token or the secret key, or - for standard input [default: the stored one]
    #[arg(long, value_name = "FILE", requires = "dns")]
    pub secret_file: Option<PathBuf>,

    /// Primary name server for rfc2136
    #[arg(long, value_name = "HOST[:PORT]", requires = "dns")]
    pub server: Option<String>,

    /// Algorithm of the TSIG key [default: hmac-sha256]
    #[arg(long, value_name = "NAME", requires = "server")]
    pub algorithm: Option<String>,

    /// Seconds for a new record to reach all name servers of the zone [default: 60]
    #[arg(long, value_name = "S", requires = "dns")]
    pub propagation: Option<u16>,

    /// Do not point *.DOMAIN at the pool, as when a DNS server on the LAN does
    #[arg(long, requires = "dns")]
    pub no_address_record: bool,

    /// URL of another ACME authority's directory
    #[arg(long, value_name = "URL", requires = "dns")]
    pub directory: Option<String>,

    /// File with a root certificate to trust for that URL
    #[arg(long, value_name = "FILE", requires = "directory")]
    pub directory_ca: Option<PathBuf>,

    /// TCP port of HTTPS
    #[arg(long, default_value_t = 443)]
    pub port: u16,

    /// Network with public addresses that counts as the LAN, such as 198.51.100.0/24; repeat for more
    #[arg(long, value_name = "CIDR")]
    pub lan_network: Vec<String>,

    #[command(flatten)]
    pub wait: WaitArgs,
}

/// Subcommands of `name`.
#[derive(Debug, Subcommand)]
pub enum NameCommand {
    /// List the published names
    List(PoolQueryArgs),
    /// Publish a port of an instance or an app, a service or the web console under a name, for the LAN
    Publish(NamePublishArgs),
    /// Withdraw a name
    Unpublish(NameArgs),
    /// Let clients on the Internet reach a name
    Expose(NameArgs),
    /// Limit a name to the LAN again
    Unexpose(NameArgs),
}

/// Names one published name.
#[derive(Debug, Args)]
pub struct NameArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// The part before the pool's domain
    #[arg(value_name = "NAME")]
    pub name: String,
}

/// Options of `name publish`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("receiver").args(["instance", "service", "web_console"])))]
pub struct NamePublishArgs {
    #[command(flatten)]
    pub name: NameArgs,

    /// Instance or app that gets the requests [default: the one called NAME]
    #[arg(long, value_name = "NAME")]
    pub instance: Option<String>,

    /// Port of the instance [default: its only TCP port forward, apart from SSH]
    #[arg(long, conflicts_with_all = ["service", "web_console"])]
    pub port: Option<NonZeroU16>,

    /// That port speaks HTTPS itself
    #[arg(long, conflicts_with_all = ["service", "web_console"])]
    pub tls: bool,

    /// Service that gets the requests
    #[arg(long, value_name = "NAME")]
    pub service: Option<String>,

    /// The web console gets the requests
    #[arg(long)]
    pub web_console: bool,
}
