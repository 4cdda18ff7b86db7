//! Arguments of `millpondctl firewall`.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use api::{FirewallAction, FirewallDirection, FirewallInterface, FirewallProtocol, FirewallRule};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{ArgGroup, Args, Subcommand};
use serde::de::{DeserializeOwned, IntoDeserializer, value};

use super::{JsonArgs, TargetArgs};

const ACTIONS: [&str; 3] = ["accept", "drop", "reject"];

/// Subcommands of `firewall`.
#[derive(Debug, Subcommand)]
pub enum FirewallCommand {
    /// Show the rules of an instance or a group
    ///
    /// For an instance, this includes its group's rules, which come first, and the hit counters.
    ///
    /// A counter counts the connections that a rule or policy has decided, and each attempt of a dropped one,
    /// but not the clients of a published name. It survives moving or disabling the rule, other changes and a
    /// restart of the agent. It starts from zero when the rule's conditions or action change, and when the
    /// instance stops or migrates.
    Show {
        #[command(flatten)]
        subject: FirewallSubjectArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    /// List the groups that have rules
    Groups {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: JsonArgs,
    },
    #[command(flatten)]
    Edit(FirewallEdit),
}

/// The subcommands that change rules.
#[derive(Debug, Subcommand)]
pub enum FirewallEdit {
    /// Add a rule
    ///
    /// An instance or a group has up to 64 rules, and up to 200 groups can have rules.
    Add(FirewallAddArgs),
    /// Remove a rule
    Remove(FirewallRuleArgs),
    /// Move a rule to another position
    Move {
        #[command(flatten)]
        rule: FirewallRuleArgs,
        /// The rule's new number
        position: NonZeroUsize,
    },
    /// Enable a rule
    Enable(FirewallRuleArgs),
    /// Disable a rule without removing it
    Disable(FirewallRuleArgs),
    /// Set what happens to connections that no rule matches
    #[command(group(ArgGroup::new("policies").required(true).multiple(true)))]
    Policy {
        #[command(flatten)]
        subject: FirewallSubjectArgs,
        /// Policy for connections to the instance
        #[arg(long, value_name = "ACTION", group = "policies", value_parser = one_of::<FirewallAction, 3>(ACTIONS))]
        inbound: Option<FirewallAction>,
        /// Policy for connections from the instance
        #[arg(long, value_name = "ACTION", group = "policies", value_parser = one_of::<FirewallAction, 3>(ACTIONS))]
        outbound: Option<FirewallAction>,
    },
    /// Replace all rules and policies with those in a JSON file
    #[command(after_long_help = include_str!("topics/firewall_file.txt"))]
    Set {
        #[command(flatten)]
        subject: FirewallSubjectArgs,
        /// File with the `firewall` object of a spec
        file: PathBuf,
    },
    /// Remove all rules, and reset both policies to accept
    Clear(FirewallSubjectArgs),
}

impl FirewallEdit {
    /// Returns whose rules the command changes.
    pub fn subject(&self) -> &FirewallSubjectArgs {
        match self {
            Self::Add(FirewallAddArgs { subject, .. })
            | Self::Policy { subject, .. }
            | Self::Set { subject, .. }
            | Self::Clear(subject) => subject,
            Self::Remove(rule) | Self::Move { rule, .. } | Self::Enable(rule) | Self::Disable(rule) => {
                &rule.subject
            }
        }
    }
}

/// An instance or a group.
#[derive(Debug, Args)]
pub struct FirewallSubjectArgs {
    /// Name or ID of an instance, or `group:NAME` for a group
    #[arg(value_name = "INSTANCE")]
    pub name: String,

    #[command(flatten)]
    pub target: TargetArgs,
}

impl FirewallSubjectArgs {
    /// Returns the group's name, or `None` if the subject is an instance.
    pub fn group(&self) -> Option<&str> {
        self.name.strip_prefix("group:")
    }
}

/// One rule of an instance or a group.
#[derive(Debug, Args)]
pub struct FirewallRuleArgs {
    #[command(flatten)]
    pub subject: FirewallSubjectArgs,

    /// The rule's number, as `firewall show` lists it
    pub number: NonZeroUsize,
}

/// Options of `firewall add`.
#[derive(Debug, Args)]
pub struct FirewallAddArgs {
    #[command(flatten)]
    pub subject: FirewallSubjectArgs,

    /// Whether the rule is for connections to the instance or from it
    #[arg(value_parser = one_of::<FirewallDirection, 2>(["in", "out"]))]
    pub direction: FirewallDirection,

    /// What happens to a connection that matches
    ///
    /// `drop` lets the sender time out, and `reject` tells it at once.
    #[arg(value_parser = one_of::<FirewallAction, 3>(ACTIONS))]
    pub action: FirewallAction,

    /// Match only this protocol
    ///
    /// `icmp` covers IPv4 and IPv6.
    #[arg(long, value_parser = one_of::<FirewallProtocol, 3>(["tcp", "udp", "icmp"]))]
    pub protocol: Option<FirewallProtocol>,

    /// Match only these destination ports, such as `22,8000-8100`
    ///
    /// Up to 16 ports and ranges, for `tcp` or `udp`.
    #[arg(long, requires = "protocol")]
    pub ports: Option<String>,

    /// Match only peers with this address or in this network, such as `192.168.1.0/24`
    ///
    /// An IPv4 or IPv6 address matches only its own IP version.
    #[arg(long)]
    pub cidr: Option<String>,

    /// Match only peers that are instances of this group
    #[arg(long, value_name = "GROUP", conflicts_with = "cidr")]
    pub peer_group: Option<String>,

    /// Match only on this kind of network interface
    #[arg(long, value_parser = one_of::<FirewallInterface, 2>(["pool", "lan"]))]
    pub interface: Option<FirewallInterface>,

    /// Comment of at most 100 characters
    #[arg(long, value_name = "TEXT")]
    pub comment: Option<String>,

    /// Give the rule this number, instead of appending it
    #[arg(long, value_name = "NUMBER")]
    pub position: Option<NonZeroUsize>,

    /// Add the rule without enabling it
    #[arg(long)]
    pub disabled: bool,
}

impl FirewallAddArgs {
    /// Returns the rule that the options describe.
    pub fn to_rule(&self) -> FirewallRule {
        FirewallRule {
            protocol: self.protocol,
            ports: self.ports.clone(),
            cidr: self.cidr.clone(),
            group: self.peer_group.clone(),
            interface: self.interface,
            comment: self.comment.clone(),
            enabled: !self.disabled,
            ..FirewallRule::new(self.direction, self.action)
        }
    }
}

/// Parses one of an API enum's wire `names`.
fn one_of<T, const COUNT: usize>(names: [&'static str; COUNT]) -> impl TypedValueParser<Value = T>
where
    T: DeserializeOwned + Clone + Send + Sync + 'static,
{
    PossibleValuesParser::new(names)
        .try_map(|name: String| T::deserialize(IntoDeserializer::<'_, value::Error>::into_deserializer(name)))
}
