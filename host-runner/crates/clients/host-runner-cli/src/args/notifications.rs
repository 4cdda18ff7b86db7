//! Arguments of `millpondctl pool notifications`.

use std::path::PathBuf;

use api::{MailEncryption, NotificationSeverity};
use clap::{ArgGroup, Args, Subcommand, ValueEnum};

use super::{Clearable, PoolQueryArgs, TargetArgs};

/// Subcommands of `pool notifications`.
#[derive(Debug, Subcommand)]
pub enum NotificationsCommand {
    /// List the targets, the mail server and the heartbeat URL
    List(PoolQueryArgs),
    /// Show each host's default target, and its last failed delivery
    Show {
        #[command(flatten)]
        query: PoolQueryArgs,
        /// Show a webhook's full URL, with which anyone can post to it
        #[arg(long)]
        reveal: bool,
    },
    /// Set the default target, which gets every notification
    ///
    /// The default target is one more than the eight that `add` allows, and the next `set` replaces it. A
    /// pool whose hosts had different default targets before their upgrade has all of them, until the next
    /// `set` or `disable`.
    ///
    /// An ingress gateway never gets the pool's settings. To give it a target, run this command with
    /// `--host GATEWAY`.
    Set {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        address: NotificationAddressArgs,
    },
    /// Remove the default target
    Disable(TargetArgs),
    /// Add a further target
    #[command(after_long_help = include_str!("topics/notifications.txt"))]
    Add {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        address: NotificationAddressArgs,
        /// Least severity that it gets
        #[arg(long, value_name = "SEVERITY", default_value = "info")]
        min_severity: SeverityChoice,
    },
    /// Change the least severity that a target gets
    Update {
        #[command(flatten)]
        target: TargetArgs,
        /// Address or ID, as `pool notifications list` prints it
        #[arg(value_name = "TARGET")]
        name: String,
        /// Least severity that it gets
        #[arg(long, value_name = "SEVERITY")]
        min_severity: SeverityChoice,
    },
    /// Remove a target
    Remove {
        #[command(flatten)]
        target: TargetArgs,
        /// Address or ID, as `pool notifications list` prints it
        #[arg(value_name = "TARGET")]
        name: String,
    },
    /// Set the SMTP server through which all hosts send email
    ///
    /// Options that you omit keep their values. Another server or CA needs the secret again.
    #[command(after_long_help = include_str!("topics/mail_server.txt"))]
    MailServer(Box<MailServerArgs>),
    /// Request a URL every minute, so that an outside service notices when the whole pool is down
    Heartbeat(HeartbeatArgs),
    /// Make each host send a test notification to every target
    Test(TargetArgs),
}

/// The address of a notification target.
#[derive(Debug, Args)]
pub struct NotificationAddressArgs {
    /// Email address
    #[arg(long, value_name = "ADDRESS", required_unless_present = "webhook_file")]
    pub email: Option<String>,

    /// File that contains the webhook's URL; `-` for stdin
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with = "email",
        allow_hyphen_values = true
    )]
    pub webhook_file: Option<PathBuf>,
}

/// Values of `--min-severity`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum SeverityChoice {
    /// Also what can wait for the next maintenance.
    Info,
    /// Also what becomes critical if nobody acts.
    Warning,
    /// Instances are down, data is at risk, or the pool's protection was weakened.
    Critical,
}

impl From<SeverityChoice> for NotificationSeverity {
    fn from(choice: SeverityChoice) -> Self {
        match choice {
            SeverityChoice::Info => Self::Info,
            SeverityChoice::Warning => Self::Warning,
            SeverityChoice::Critical => Self::Critical,
        }
    }
}

/// Options of `pool notifications mail-server`.
#[derive(Debug, Args)]
pub struct MailServerArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// DNS name or IP address of the server; required at first
    #[arg(value_name = "SERVER")]
    pub server: Option<String>,

    /// Sender's email address; required at first
    #[arg(long, value_name = "ADDRESS")]
    pub sender: Option<String>,

    /// How the connection is encrypted; at first starttls
    #[arg(long)]
    pub encryption: Option<EncryptionChoice>,

    /// TCP port; with SERVER, the default is 587 for starttls, 465 for tls, 25 for none
    #[arg(long)]
    pub port: Option<u16>,

    /// Account to authenticate as, or `none`
    #[arg(long, value_name = "NAME")]
    pub user: Option<Clearable<String>>,

    /// File that contains the account's password; `-` for stdin
    #[arg(long, value_name = "FILE", allow_hyphen_values = true)]
    pub password_file: Option<PathBuf>,

    /// JSON file with OAuth 2 settings, instead of a password; `-` for stdin
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with = "password_file",
        allow_hyphen_values = true
    )]
    pub oauth2: Option<PathBuf>,

    /// PEM file with a certificate authority to trust for this server, or its self-signed certificate, or `none`
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<Clearable<PathBuf>>,

    /// Remove the mail server, so that each host uses its own `sendmail`
    #[arg(long, conflicts_with_all = ["server", "sender", "encryption", "port", "user", "password_file", "oauth2", "ca_file"])]
    pub off: bool,
}

/// Values of `--encryption`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum EncryptionChoice {
    /// The server must upgrade the connection.
    Starttls,
    /// TLS from the start.
    Tls,
    /// Only for a relay on the local network that needs no authentication.
    None,
}

impl From<EncryptionChoice> for MailEncryption {
    fn from(choice: EncryptionChoice) -> Self {
        match choice {
            EncryptionChoice::Starttls => Self::Starttls,
            EncryptionChoice::Tls => Self::Tls,
            EncryptionChoice::None => Self::None,
        }
    }
}

/// Options of `pool notifications heartbeat`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("change").required(true))]
pub struct HeartbeatArgs {
    #[command(flatten)]
    pub target: TargetArgs,

    /// File that contains the URL; `-` for stdin
    #[arg(long, value_name = "FILE", group = "change", allow_hyphen_values = true)]
    pub url_file: Option<PathBuf>,

    /// Stop the heartbeat
    #[arg(long, group = "change")]
    pub off: bool,
}
