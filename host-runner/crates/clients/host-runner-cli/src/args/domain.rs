//! Arguments of `millpondctl domain` and `millpondctl name`.

use std::num::NonZeroU16;
use std::path::PathBuf;

use clap::builder::{BoolishValueParser, NonEmptyStringValueParser};
use clap::{ArgGroup, Args, Subcommand, ValueEnum};

use super::{ConfirmArgs, PoolQueryArgs, TargetArgs, WaitArgs};

/// Subcommands of `domain`.
#[derive(Debug, Subcommand)]
pub enum DomainCommand {
    /// Show the pool's domain, its DNS record and its certificate
    Show(PoolQueryArgs),
    /// Give the pool a domain, and get a wildcard certificate for it
    ///
    /// With a DNS provider, the certificate comes from Let's Encrypt, whose terms of service you thereby accept. Without
    /// one, the pool's own certificate authority signs it. Options that you omit keep their values.
    #[command(after_long_help = include_str!("topics/domain.txt"))]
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
    /// No provider, which deletes its secret
    None,
}

/// Options of `domain set`.
#[derive(Debug, Args)]
pub struct DomainSetArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// Domain, such as home.example.com; at first millpond.internal
    #[arg(value_name = "DOMAIN")]
    pub name: Option<String>,

    /// Provider of the domain's DNS zone
    #[arg(long, value_enum, value_name = "PROVIDER")]
    pub dns: Option<DnsProviderChoice>,

    /// ID of the provider's access key, or name of the TSIG key
    #[arg(long, value_name = "ID")]
    pub key_id: Option<String>,

    /// File with the API token or the secret key, or - for standard input
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,

    /// Primary name server for rfc2136
    #[arg(long, value_name = "HOST[:PORT]")]
    pub server: Option<String>,

    /// Algorithm of the TSIG key; at first hmac-sha256
    #[arg(long, value_name = "NAME")]
    pub algorithm: Option<String>,

    /// Seconds for a new record to reach all name servers of the zone; at first 60
    #[arg(long, value_name = "S")]
    pub propagation: Option<u16>,

    /// Whether to point *.DOMAIN at the pool; turn it off if a DNS server on the LAN does
    #[arg(long, value_name = "on|off", value_parser = BoolishValueParser::new(), hide_possible_values = true)]
    pub address_record: Option<bool>,

    /// URL of another ACME authority's directory, or '' for Let's Encrypt
    #[arg(long, value_name = "URL")]
    pub directory: Option<String>,

    /// File with a root certificate to trust for that URL
    #[arg(long, value_name = "FILE")]
    pub directory_ca: Option<PathBuf>,

    /// TCP port of HTTPS; at first 443
    #[arg(long)]
    pub port: Option<u16>,

    /// Network with public addresses that counts as the LAN, such as 198.51.100.0/24; repeat for more, or give none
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
    ///
    /// If the name is published already, options that you omit keep their values.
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
    #[arg(value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub name: String,
}

/// Options of `name publish`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("receiver").args(["instance", "service", "web_console"])))]
pub struct NamePublishArgs {
    #[command(flatten)]
    pub name: NameArgs,

    /// Instance or app that gets the requests; at first the one called NAME
    #[arg(long, value_name = "NAME")]
    pub instance: Option<String>,

    /// Port of the instance; at first its only TCP port forward, apart from SSH
    #[arg(long, conflicts_with_all = ["service", "web_console"])]
    pub port: Option<NonZeroU16>,

    /// That port speaks HTTPS itself
    #[arg(long, conflicts_with_all = ["service", "web_console"])]
    pub tls: bool,

    /// That port speaks plain HTTP again
    #[arg(long, conflicts_with_all = ["tls", "service", "web_console"])]
    pub no_tls: bool,

    /// Service that gets the requests
    #[arg(long, value_name = "NAME")]
    pub service: Option<String>,

    /// The web console gets the requests
    #[arg(long)]
    pub web_console: bool,
}
