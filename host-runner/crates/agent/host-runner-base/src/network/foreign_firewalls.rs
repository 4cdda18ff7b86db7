//! Inspects other programs' firewalls (Docker, ufw, firewalld, custom rules) in nftables and legacy iptables,
//! to find chains that would drop guest traffic.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use serde::Deserialize;
use serde_json::Value;

use super::address::INTERFACE_PREFIX;
use super::firewall_verdicts::Verdict;
use super::ruleset_generation::current_generation;
use super::{NetworkError, command};

/// The chain that Docker provides for other programs' rules.
pub const DOCKER_USER_CHAIN: &str = "DOCKER-USER";
/// Legacy iptables tables, which nftables does not list: the file that names them, the table, and the program
/// that lists it.
const LEGACY_TABLES: [(&str, &str, &str); 2] = [
    ("/proc/net/ip_tables_names", IPV4_FILTER_TABLE, "iptables-legacy"),
    (
        "/proc/net/ip6_tables_names",
        IPV6_FILTER_TABLE,
        "ip6tables-legacy",
    ),
];
const IPV4_FILTER_TABLE: &str = "ip filter";
const IPV6_FILTER_TABLE: &str = "ip6 filter";
/// The kernel's limit on nested jumps, `NFT_JUMP_STACK_SIZE`.
const MAX_JUMP_DEPTH: usize = 16;

/// A base chain that drops new connections by default and has no exception for guests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockingChain {
    /// The table's family and name.
    pub table: String,
    /// The chain's name.
    pub chain: String,
    /// Whether packets traverse `DOCKER-USER`, where Millpond can add its own exception.
    pub traverses_docker_user: bool,
    /// Whether ufw manages the table.
    pub is_ufw: bool,
    /// The iptables variant that edits the table.
    pub program: &'static str,
}

impl BlockingChain {
    /// Returns whether the chain sees only IPv6 packets.
    pub fn is_ipv6(&self) -> bool {
        self.table.starts_with("ip6 ")
    }
}

/// The last result from nftables, keyed by ruleset generation. Listing again would run one process per table.
static NFT_CACHE: Mutex<Option<(u32, Vec<BlockingChain>)>> = Mutex::new(None);

/// Returns every chain on this host that blocks guest traffic.
pub async fn blocking_chains() -> Result<Vec<BlockingChain>, NetworkError> {
    let cache = || NFT_CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    let generation = current_generation();
    let cached = cache()
        .clone()
        .filter(|(cached_generation, _)| Some(*cached_generation) == generation);
    let mut blocking = match cached {
        Some((_, blocking)) => blocking,
        None => nft_tables()
            .await?
            .iter()
            .flat_map(Table::blocking_chains)
            .collect(),
    };
    *cache() = generation.map(|generation| (generation, blocking.clone()));
    blocking.extend(legacy_tables().await.iter().flat_map(Table::blocking_chains));
    Ok(blocking)
}

/// Returns the iptables variants that have rules for guests in `DOCKER-USER`.
pub async fn programs_with_guest_rules() -> Result<Vec<&'static str>, NetworkError> {
    let mut tables = nft_tables().await?;
    tables.extend(legacy_tables().await);
    let has_guest_rule = |table: &&Table| {
        let mut rules = table.rules.iter();
        rules.any(|rule| rule.chain == DOCKER_USER_CHAIN && rule.matches_guests)
    };
    Ok(tables
        .iter()
        .filter(has_guest_rule)
        .map(|table| table.program)
        .collect())
}

async fn nft_tables() -> Result<Vec<Table>, NetworkError> {
    let mut tables = Vec::new();
    for (family, name) in table_names(&command::run("nft", &["-j", "list", "tables"], "").await?)? {
        // Other families never see routed packets.
        if matches!(family.as_str(), "ip" | "ip6" | "inet") && !name.starts_with("millpond") {
            let listing = command::run("nft", &["-j", "list", "table", &family, &name], "").await?;
            let mut table = Table::from_nft(format!("{family} {name}"), &listing)?;
            // nft does not show the parameters of iptables' extensions, and older versions not even their names.
            if listing.contains("\"xt\"")
                && matches!(table.name.as_str(), IPV4_FILTER_TABLE | IPV6_FILTER_TABLE)
                && let Ok(rules) = command::run(table.program, &["-S"], "").await
                && rules.contains("\n-A ")
            {
                table = Table::from_iptables(&table.name, table.program, &rules);
            }
            tables.push(table);
        }
    }
    Ok(tables)
}

async fn legacy_tables() -> Vec<Table> {
    let mut tables = Vec::new();
    for (names, table, program) in LEGACY_TABLES {
        let has_legacy = std::fs::read_to_string(names).is_ok_and(|names| names.contains("filter"));
        if has_legacy && let Ok(rules) = command::run(program, &["-S"], "").await {
            tables.push(Table::from_iptables(table, program, &rules));
        }
    }
    tables
}

/// A firewall table, parsed from nft or iptables output.
#[derive(Debug, Default)]
struct Table {
    name: String,
    program: &'static str,
    /// The chains attached to the input or forward hook.
    base_chains: Vec<BaseChain>,
    chains: BTreeSet<String>,
    rules: Vec<Rule>,
}

#[derive(Debug)]
struct BaseChain {
    chain: String,
    /// Whether the hook is forward rather than input.
    is_forward: bool,
    has_drop_policy: bool,
}

/// The parts of a rule that the analysis needs.
#[derive(Debug)]
struct Rule {
    chain: String,
    targets: Vec<String>,
    matches_guests: bool,
    /// What the rule does to every new connection; `None` if it has conditions or no verdict.
    verdict: Option<Verdict>,
}

#[derive(Debug, Deserialize)]
struct NftOutput {
    nftables: Vec<Value>,
}

fn parse_nft_output(text: &str) -> Result<Vec<Value>, NetworkError> {
    let output: Result<NftOutput, _> = serde_json::from_str(text);
    let output = output.map_err(|error| NetworkError::CommandFailed {
        program: "nft",
        message: format!("invalid JSON output: {error}"),
    })?;
    Ok(output.nftables)
}

fn string_member(value: &Value, member: &str) -> String {
    value[member].as_str().unwrap_or_default().to_owned()
}

/// Returns the family and name of each table.
fn table_names(listing: &str) -> Result<Vec<(String, String)>, NetworkError> {
    let entries = parse_nft_output(listing)?;
    let tables = entries.iter().filter_map(|entry| entry.get("table"));
    Ok(tables
        .map(|table| (string_member(table, "family"), string_member(table, "name")))
        .collect())
}

impl Table {
    fn from_nft(name: String, listing: &str) -> Result<Self, NetworkError> {
        let program = if name.starts_with("ip6 ") {
            "ip6tables-nft"
        } else {
            "iptables-nft"
        };
        let mut table = Self {
            name,
            program,
            ..Self::default()
        };
        for entry in parse_nft_output(listing)? {
            if let Some(chain) = entry.get("chain") {
                let name = string_member(chain, "name");
                if let hook @ ("input" | "forward") = string_member(chain, "hook").as_str() {
                    table.base_chains.push(BaseChain {
                        chain: name.clone(),
                        is_forward: hook == "forward",
                        has_drop_policy: string_member(chain, "policy") == "drop",
                    });
                }
                table.chains.insert(name);
            } else if let Some(rule) = entry.get("rule") {
                let expr = &rule["expr"];
                let mut targets = Vec::new();
                collect_jump_targets(expr, &mut targets);
                table.rules.push(Rule {
                    chain: string_member(rule, "chain"),
                    targets,
                    matches_guests: expr.to_string().contains(&format!("\"{INTERFACE_PREFIX}*\"")),
                    verdict: Verdict::from_nft(expr),
                });
            }
        }
        Ok(table)
    }

    /// Parses the output of `iptables -S`. Source: iptables(8).
    fn from_iptables(name: &str, program: &'static str, rules: &str) -> Self {
        let mut table = Self {
            name: name.to_owned(),
            program,
            ..Self::default()
        };
        for line in rules.lines() {
            let words: Vec<&str> = line.split_whitespace().collect();
            match words.as_slice() {
                ["-P", chain, policy] => {
                    if let "INPUT" | "FORWARD" = *chain {
                        table.base_chains.push(BaseChain {
                            chain: (*chain).to_owned(),
                            is_forward: *chain == "FORWARD",
                            has_drop_policy: *policy == "DROP",
                        });
                    }
                }
                ["-N", chain] => drop(table.chains.insert((*chain).to_owned())),
                ["-A", chain, rest @ ..] => {
                    let mut target_words = rest.iter().skip_while(|word| !matches!(**word, "-j" | "-g"));
                    table.rules.push(Rule {
                        chain: (*chain).to_owned(),
                        targets: target_words
                            .nth(1)
                            .map(|target| (*target).to_owned())
                            .into_iter()
                            .collect(),
                        matches_guests: rest.contains(&format!("{INTERFACE_PREFIX}+").as_str()),
                        verdict: Verdict::from_iptables(rest),
                    });
                }
                _ => {}
            }
        }
        table
    }

    fn blocking_chains(&self) -> Vec<BlockingChain> {
        let is_blocking = |base_chain: &&BaseChain| {
            let drops = self
                .drops_new_connections(&base_chain.chain, 0)
                .unwrap_or(base_chain.has_drop_policy);
            // firewalld always blocks: it rejects in zone chains that only conditional rules jump to.
            drops || self.name.ends_with(" firewalld")
        };
        let blocking = self
            .base_chains
            .iter()
            .filter(is_blocking)
            .filter_map(|base_chain| {
                let reachable = self.reachable_chains(&base_chain.chain);
                let mut rules = self
                    .rules
                    .iter()
                    .filter(|rule| reachable.contains(rule.chain.as_str()));
                (!rules.any(|rule| rule.matches_guests)).then(|| BlockingChain {
                    table: self.name.clone(),
                    chain: base_chain.chain.clone(),
                    traverses_docker_user: base_chain.is_forward && reachable.contains(DOCKER_USER_CHAIN),
                    is_ufw: self.chains.iter().any(|chain| chain.starts_with("ufw-")),
                    program: self.program,
                })
            });
        blocking.collect()
    }

    /// Traces a new connection that matches no conditional rule through `chain`. Returns `None` if the chain
    /// returns without a verdict.
    fn drops_new_connections(&self, chain: &str, depth: usize) -> Option<bool> {
        if depth > MAX_JUMP_DEPTH {
            return None;
        }
        let rules = self.rules.iter().filter(|rule| rule.chain == chain);
        for verdict in rules.filter_map(|rule| rule.verdict.as_ref()) {
            match verdict {
                Verdict::Accept => return Some(false),
                Verdict::Drop => return Some(true),
                Verdict::Return => return None,
                Verdict::Goto(target) => return self.drops_new_connections(target, depth + 1),
                Verdict::Jump(target) => {
                    if let Some(drops) = self.drops_new_connections(target, depth + 1) {
                        return Some(drops);
                    }
                }
            }
        }
        None
    }

    /// Returns the chains reachable from `start`, including itself.
    fn reachable_chains<'a>(&'a self, start: &'a str) -> BTreeSet<&'a str> {
        let (mut found, mut pending) = (BTreeSet::from([start]), vec![start]);
        while let Some(chain) = pending.pop() {
            let rules = self.rules.iter().filter(|rule| rule.chain == chain);
            for target in rules.flat_map(|rule| &rule.targets) {
                if found.insert(target) {
                    pending.push(target);
                }
            }
        }
        found
    }
}

/// Collects the jump and goto targets of an nftables expression, including those in verdict maps.
fn collect_jump_targets(value: &Value, found: &mut Vec<String>) {
    match value {
        Value::Object(members) => {
            for (name, inner) in members {
                match inner["target"].as_str() {
                    Some(target) if name == "jump" || name == "goto" => found.push(target.to_owned()),
                    _ => collect_jump_targets(inner, found),
                }
            }
        }
        Value::Array(items) => items.iter().for_each(|item| collect_jump_targets(item, found)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn chain(name: &str, hook: Option<&str>, policy: &str) -> Value {
        json!({ "chain": { "name": name, "hook": hook, "policy": policy } })
    }

    fn rule(chain: &str, expr: &Value) -> Value {
        json!({ "rule": { "chain": chain, "expr": expr } })
    }

    fn accept_from(interface: &str) -> Value {
        let condition =
            json!({ "match": { "op": "==", "left": { "meta": { "key": "iifname" } }, "right": interface } });
        json!([condition, { "accept": null }])
    }

    fn jump_to(chain: &str) -> Value {
        json!([{ "jump": { "target": chain } }])
    }

    fn blocking_chains(name: &str, entries: &[Value]) -> Vec<BlockingChain> {
        let listing = json!({ "nftables": entries }).to_string();
        Table::from_nft(name.to_owned(), &listing)
            .unwrap()
            .blocking_chains()
    }

    #[test]
    fn accepting_table_does_not_block() {
        let open = [
            chain("FORWARD", Some("forward"), "accept"),
            chain("OUTPUT", Some("output"), "drop"),
            rule("FORWARD", &json!([{ "counter": null }])),
        ];
        assert_eq!(blocking_chains("ip filter", &open), []);
    }

    #[test]
    fn final_reject_rule_blocks_like_drop_policy() {
        for last in [
            json!([{ "counter": {} }, { "reject": null }]),
            json!([{ "xt": null }]),
        ] {
            let entries = [
                chain("INPUT", Some("input"), "accept"),
                rule("INPUT", &accept_from("lo")),
                rule("INPUT", &last),
            ];
            assert_eq!(blocking_chains("ip filter", &entries)[0].chain, "INPUT");
        }
    }

    #[test]
    fn exception_counts_only_in_reachable_chain() {
        let ufw = [
            chain("INPUT", Some("input"), "drop"),
            chain("FORWARD", Some("forward"), "drop"),
            chain("ufw-user-input", None, ""),
            rule("INPUT", &jump_to("ufw-user-input")),
            rule("FORWARD", &jump_to("DOCKER-USER")),
        ];
        let both = blocking_chains("ip filter", &ufw);
        assert_eq!(
            both.iter()
                .map(|blocking| blocking.traverses_docker_user)
                .collect::<Vec<_>>(),
            [false, true]
        );
        assert!(both[0].is_ufw);
        let input_open = [&ufw[..], &[rule("ufw-user-input", &accept_from("pond*"))]].concat();
        assert_eq!(blocking_chains("ip filter", &input_open)[0].chain, "FORWARD");
        let both_open = [&input_open[..], &[rule("DOCKER-USER", &accept_from("pond*"))]].concat();
        assert_eq!(blocking_chains("ip filter", &both_open), []);
    }

    #[test]
    fn unconditional_jumps_are_followed() {
        for (policy, rules, is_blocking) in [
            ("ACCEPT", "-A INPUT -j FW\n-A FW -j INNER\n-A INNER -j DROP", true),
            ("ACCEPT", "-A INPUT -g FW\n-A FW -j REJECT", true),
            (
                "ACCEPT",
                "-A INPUT -j FW\n-A INPUT -j DROP\n-A INPUT -j LOG",
                true,
            ),
            ("ACCEPT", "-A INPUT -i eth0 -j FW\n-A FW -j DROP", false),
            ("ACCEPT", "-A INPUT -j FW\n-A FW -j RETURN\n-A FW -j DROP", false),
            ("ACCEPT", "-A INPUT -g FW\n-A INPUT -j DROP", false),
            (
                "ACCEPT",
                "-A INPUT -j FW\n-A FW -i pond+ -j ACCEPT\n-A FW -j DROP",
                false,
            ),
            ("DROP", "-A INPUT -j FW\n-A FW -j RETURN", true),
            ("DROP", "-A INPUT -j FW\n-A FW -j ACCEPT", false),
        ] {
            let table = Table::from_iptables(
                IPV4_FILTER_TABLE,
                "iptables-nft",
                &format!("-P INPUT {policy}\n{rules}"),
            );
            assert_eq!(
                !table.blocking_chains().is_empty(),
                is_blocking,
                "{policy}\n{rules}"
            );
        }
    }

    #[test]
    fn firewalld_verdict_maps_are_followed() {
        let zones = json!([{ "vmap": { "key": {}, "data": { "set": [["eth0", { "goto": { "target": "IN_public" } }]] } } }]);
        let entries = [
            chain("filter_INPUT", Some("input"), "accept"),
            rule("filter_INPUT", &zones),
        ];
        assert_eq!(blocking_chains("inet firewalld", &entries).len(), 1);
        let trusted = [&entries[..], &[rule("IN_public", &accept_from("pond*"))]].concat();
        assert_eq!(blocking_chains("inet firewalld", &trusted), []);
    }

    #[test]
    fn legacy_iptables_rules_are_analysed() {
        let docker = "-P INPUT ACCEPT\n-P FORWARD DROP\n-N DOCKER-USER\n-A FORWARD -j DOCKER-USER\n-A DOCKER-USER -j RETURN\n";
        let blocking_chains =
            |rules: &str| Table::from_iptables(IPV4_FILTER_TABLE, "iptables-legacy", rules).blocking_chains();
        assert!(
            blocking_chains(docker)[0].traverses_docker_user
                && blocking_chains(docker)[0].program == "iptables-legacy"
        );
        assert_eq!(
            blocking_chains(&format!("{docker}-A DOCKER-USER -i pond+ -j ACCEPT\n")),
            []
        );
        let rejecting = "-P INPUT ACCEPT\n-A INPUT -i lo -j ACCEPT\n-A INPUT -j REJECT --reject-with icmp-host-prohibited\n";
        assert_eq!(blocking_chains(rejecting)[0].chain, "INPUT");
    }
}
