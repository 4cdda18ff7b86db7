//! An nftables table whose rules are replaced atomically, while its counters and flow sets keep their contents.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use api::{FirewallAction, FirewallDirection, FirewallInterface};
use serde::Deserialize;

use super::conditions::{PeerGroups, conditions};
use super::policy::Policy;
use crate::network::{NetworkError, command};

const TABLE_NAME: &str = "millpond_rules";

/// The nftables family of a table, which determines the traffic that it sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    /// Routed packets: the pool network.
    Inet,
    /// Frames of LAN interfaces that are attached through a macvlan device.
    Netdev,
    /// Frames of LAN interfaces that are ports of a bridge.
    Bridge,
}

impl Family {
    fn name(self) -> &'static str {
        match self {
            Self::Inet => "inet",
            Self::Netdev => "netdev",
            Self::Bridge => "bridge",
        }
    }
}

/// The desired contents of a table.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Table {
    counters: BTreeSet<String>,
    /// The sets that the kernel fills, each with its type.
    pub flow_sets: BTreeMap<String, &'static str>,
    /// All other sets, and the chains.
    body: String,
}

impl Table {
    pub fn add_sets(&mut self, sets: &str) {
        self.body.push_str(sets);
    }

    pub fn add_chain(&mut self, name: &str, rules: &str) {
        // Writing to a String cannot fail.
        let _ = write!(self.body, "  chain {name} {{\n{rules}  }}\n");
    }

    /// Renders the rules and the default action of `policy` for one direction, and declares their counters.
    pub fn render_policy(
        &mut self,
        policy: &Policy,
        (interface, direction): (FirewallInterface, FirewallDirection),
        groups: &PeerGroups<'_>,
        verdict: impl Fn(FirewallAction) -> String,
    ) -> String {
        let mut rules = String::new();
        let mut add = |alternatives: Vec<String>, action: FirewallAction, counter: String| {
            for condition in alternatives {
                // Writing to a String cannot fail.
                let _ = writeln!(
                    rules,
                    "    {condition}counter name \"{counter}\" {}",
                    verdict(action)
                );
            }
            self.counters.insert(counter);
        };
        for (rule, counter) in policy.rules() {
            if rule.direction == direction {
                add(conditions(rule, interface, groups), rule.action, counter);
            }
        }
        let (action, counter) = policy.default_action(direction);
        add(vec![String::new()], action, counter);
        rules
    }

    /// Renders the transaction that turns the `existing` objects into this table.
    fn render(&self, family: Family, existing: &Listing) -> String {
        let table = format!("{} {TABLE_NAME}", family.name());
        let mut script = format!("add table {table}\nflush table {table}\n");
        // Writing to a String cannot fail.
        for entry in &existing.nftables {
            let obsolete = match entry {
                Entry {
                    chain: Some(chain), ..
                } => ("chain", chain),
                Entry { set: Some(set), .. } if !self.flow_sets.contains_key(&set.name) => ("set", set),
                Entry {
                    counter: Some(counter),
                    ..
                } if !self.counters.contains(&counter.name) => ("counter", counter),
                _ => continue,
            };
            let _ = writeln!(script, "delete {} {table} {}", obsolete.0, obsolete.1.name);
        }
        let _ = writeln!(script, "table {table} {{");
        for counter in &self.counters {
            let _ = writeln!(script, "  counter {counter} {{\n  }}");
        }
        for (name, key_type) in &self.flow_sets {
            let _ = writeln!(
                script,
                "  set {name} {{\n    type {key_type}\n    flags dynamic,timeout\n    size 65535\n    timeout 3m\n  }}"
            );
        }
        script + &self.body + "}\n"
    }
}

/// The output of `nft --json list`.
#[derive(Debug, Default, Deserialize)]
struct Listing {
    nftables: Vec<Entry>,
}

#[derive(Debug, Deserialize)]
struct Entry {
    table: Option<Object>,
    chain: Option<Object>,
    set: Option<Object>,
    counter: Option<Object>,
}

#[derive(Debug, Deserialize)]
struct Object {
    name: String,
    family: String,
    #[serde(default)]
    packets: u64,
}

/// Returns whether the table of this family is loaded.
pub async fn exists(family: Family) -> Result<bool, NetworkError> {
    let listing: Listing = command::json("nft", &["--json", "list", "tables"]).await?;
    let mut tables = listing.nftables.iter().filter_map(|entry| entry.table.as_ref());
    Ok(tables.any(|table| table.name == TABLE_NAME && table.family == family.name()))
}

/// Replaces the table of this family, or deletes it if `table` is `None`.
pub async fn load(family: Family, table: Option<&Table>) -> Result<(), NetworkError> {
    let script = match (table, exists(family).await?) {
        (None, false) => return Ok(()),
        (None, true) => format!("delete table {} {TABLE_NAME}\n", family.name()),
        (Some(table), false) => table.render(family, &Listing::default()),
        (Some(table), true) => {
            let list = ["--json", "--terse", "list", "table", family.name(), TABLE_NAME];
            table.render(family, &command::json::<Listing>("nft", &list).await?)
        }
    };
    command::run("nft", &["-f", "-"], &script).await.map(drop)
}

/// Returns the name and the packet count of each counter in the table of this family.
pub async fn read_counters(family: Family) -> Result<Vec<(String, u64)>, NetworkError> {
    let list = ["--json", "list", "counters", "table", family.name(), TABLE_NAME];
    let listing: Listing = command::json("nft", &list).await?;
    let counters = listing.nftables.into_iter().filter_map(|entry| entry.counter);
    Ok(counters.map(|counter| (counter.name, counter.packets)).collect())
}
