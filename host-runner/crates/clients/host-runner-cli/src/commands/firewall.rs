//! `firewall`: shows and changes the firewall rules of instances and groups.

use std::num::NonZeroUsize;
use std::path::Path;
use std::process::ExitCode;

use api::{
    ApiError, BODY_BYTES_MAX, ErrorCode, Firewall, FirewallAction, FirewallDirection, FirewallHits,
    FirewallRule, FirewallState, FirewallStatus, GroupFirewall, SetFirewall,
};

use super::client::{AgentClient, RequestError};
use super::formatting::{pluralize, wire_name};
use super::instances::Located;
use super::output::print_json;
use super::table::{Align, Table};
use super::{CommandError, error_chain, print, print_notice, text_file};
use crate::args::{CommonArgs, FirewallCommand, FirewallEdit, FirewallSubjectArgs};

/// Runs a `firewall` subcommand.
pub async fn run(common: &CommonArgs, command: FirewallCommand) -> Result<ExitCode, CommandError> {
    match command {
        FirewallCommand::Show { subject, output } => {
            let agent = AgentClient::connect(common, &subject.target).await?;
            show(&agent, &subject, output.json).await?;
        }
        FirewallCommand::Groups { target, output } => {
            let groups = fetch_groups(&AgentClient::connect(common, &target).await?).await?;
            if output.json {
                print_json(&groups)?;
            } else {
                print(&format_groups(&groups))?;
            }
        }
        FirewallCommand::Edit(edit) => {
            let agent = AgentClient::connect(common, &edit.subject().target).await?;
            match edit.subject().group() {
                Some(group) => edit_group(&agent, group, &edit).await?,
                None => edit_instance(&agent, &edit).await?,
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn show(agent: &AgentClient, subject: &FirewallSubjectArgs, as_json: bool) -> Result<(), CommandError> {
    if let Some(group) = subject.group() {
        let firewall = fetch_group(agent, group).await?;
        if as_json {
            return print_json(&firewall);
        }
        return Ok(print(&format_rules(None, &firewall, None))?);
    }
    let Located { agent, instance } = agent.find_instance(&subject.name).await?;
    let status = agent.client.firewall(&agent.context, instance.id).await;
    let status = status.map_err(|err| agent.wrap_error(err))?;
    if as_json {
        return print_json(&status);
    }
    let rules = format_rules(status.group.as_ref(), &status.firewall, status.hits.as_ref());
    Ok(print(&format!("{rules}\n{}", describe_state(&status)))?)
}

async fn fetch_groups(agent: &AgentClient) -> Result<Vec<GroupFirewall>, RequestError> {
    let groups = agent.client.group_firewalls(&agent.context).await;
    let mut groups = groups.map_err(|err| agent.wrap_error(err))?;
    groups.retain(|group| !group.firewall.is_default());
    Ok(groups)
}

async fn fetch_group(agent: &AgentClient, name: &str) -> Result<Firewall, RequestError> {
    let mut groups = fetch_groups(agent).await?.into_iter();
    let group = groups.find(|group| group.group == name);
    Ok(group.map(|group| group.firewall).unwrap_or_default())
}

async fn edit_instance(agent: &AgentClient, edit: &FirewallEdit) -> Result<(), RequestError> {
    // The wrong instance must not be opened or cut off.
    let Located { agent, instance } = agent.find_instance_strict(&edit.subject().name).await?;
    let request = build_request(instance.spec.firewall(), edit)?;
    let status = agent
        .client
        .set_firewall(&agent.context, instance.id, &request)
        .await;
    let status = status.map_err(|err| agent.wrap_error(err))?;
    let (name, rules) = (
        &instance.spec.name,
        pluralize(status.firewall.rules.len(), "rule"),
    );
    if let Some(problem) = &status.problem {
        let message = format!("saved the firewall rules of {name}, but {problem}");
        return Err(RequestError::Failed(ApiError::new(ErrorCode::NoNetwork, message)));
    }
    print_notice(&format!("{name} has {rules}; {}", describe_state(&status)));
    Ok(())
}

async fn edit_group(agent: &AgentClient, group: &str, edit: &FirewallEdit) -> Result<(), RequestError> {
    let request = build_request(&fetch_group(agent, group).await?, edit)?;
    let response = agent
        .client
        .set_group_firewall(&agent.context, group, &request)
        .await;
    let response = response.map_err(|err| agent.wrap_error(err))?;
    let rules = pluralize(response.saved.firewall.rules.len(), "rule");
    print_notice(&format!("group {group} has {rules}"));
    for host in &response.unconfirmed_hosts {
        print_notice(&format!(
            "warning: the change is not in effect on {host}, which is unreachable or not on the cluster network"
        ));
    }
    Ok(())
}

/// Applies `edit` to the `current` rules. The agent refuses the request if someone changes them in the meantime.
fn build_request(current: &Firewall, edit: &FirewallEdit) -> Result<SetFirewall, RequestError> {
    let mut firewall = current.clone();
    let count = firewall.rules.len();
    match edit {
        FirewallEdit::Add(args) => {
            let index = args
                .position
                .map_or(Ok(count), |position| index_of(position, count + 1))?;
            firewall.rules.insert(index, args.to_rule());
        }
        FirewallEdit::Remove(rule) => _ = firewall.rules.remove(index_of(rule.number, count)?),
        FirewallEdit::Move { rule, position } => {
            let moved = firewall.rules.remove(index_of(rule.number, count)?);
            firewall.rules.insert(index_of(*position, count)?, moved);
        }
        FirewallEdit::Enable(rule) | FirewallEdit::Disable(rule) => {
            if let Some(rule) = firewall.rules.get_mut(index_of(rule.number, count)?) {
                rule.enabled = matches!(edit, FirewallEdit::Enable(_));
            }
        }
        FirewallEdit::Policy {
            inbound, outbound, ..
        } => {
            firewall.inbound_policy = inbound.unwrap_or(current.inbound_policy);
            firewall.outbound_policy = outbound.unwrap_or(current.outbound_policy);

            // Setting a policy takes it over from the owner, even if its value stays.
            firewall.owner_policies.retain(|direction| match direction {
                FirewallDirection::In => inbound.is_none(),
                _ => outbound.is_none(),
            });
        }
        FirewallEdit::Set { file, .. } => firewall = read_firewall(file)?,
        FirewallEdit::Clear(_) => firewall = Firewall::default(),
    }
    Ok(SetFirewall {
        firewall,
        replaces: Some(current.clone()),
    })
}

/// Converts a rule's number to an index below `count`.
fn index_of(number: NonZeroUsize, count: usize) -> Result<usize, RequestError> {
    if number.get() > count {
        return Err(invalid(format!(
            "there is no rule {number}; `millpondctl firewall show` lists the rules"
        )));
    }
    Ok(number.get() - 1)
}

fn read_firewall(path: &Path) -> Result<Firewall, RequestError> {
    let text = text_file::read(path, BODY_BYTES_MAX as u64).map_err(|error| invalid(error_chain(&error)))?;
    api::strict::from_slice(text.as_bytes()).map_err(|error| invalid(format!("{}: {error}", path.display())))
}

fn invalid(message: String) -> RequestError {
    RequestError::Failed(ApiError::new(ErrorCode::MalformedRequest, message))
}

fn describe_state(status: &FirewallStatus) -> &str {
    match status.state {
        FirewallState::Inactive => "only the built-in isolation applies",
        FirewallState::Stopped => "the rules apply from the next start",
        FirewallState::Enforced => "the rules are in effect",
        FirewallState::NotEnforced | FirewallState::Unknown => status
            .problem
            .as_deref()
            .unwrap_or("the rules may not be in effect"),
    }
}

fn format_groups(groups: &[GroupFirewall]) -> String {
    if groups.is_empty() {
        return "no group has rules; add one with `millpondctl firewall add group:NAME`".to_owned();
    }
    let mut table = Table::new(0, &[Align::Left, Align::Right, Align::Left, Align::Left]);
    table.row(["GROUP", "RULES", "INBOUND", "OUTBOUND"]);
    for GroupFirewall { group, firewall, .. } in groups {
        table.row([
            group.clone(),
            firewall.rules.len().to_string(),
            wire_name(firewall.inbound_policy),
            wire_name(firewall.outbound_policy),
        ]);
    }
    table.to_string()
}

/// Lists the rules in the order of evaluation, followed by the policies that are in effect.
fn format_rules(group: Option<&GroupFirewall>, own: &Firewall, hits: Option<&FirewallHits>) -> String {
    let mut columns = [Align::Left; 9];
    columns[7] = Align::Right;
    let mut table = Table::new(0, &columns);
    table.row([
        "RULE",
        "DIRECTION",
        "ACTION",
        "PROTOCOL",
        "PORTS",
        "PEER",
        "INTERFACE",
        "HITS",
        "COMMENT",
    ]);
    let no_rules = Firewall::default();
    let inherited = group.map_or(&no_rules, |group| &group.firewall);
    let prefix = group
        .map(|group| format!("group:{} ", group.group))
        .unwrap_or_default();
    for (prefix, firewall, counts) in [
        (prefix.as_str(), inherited, hits.map(|hits| &hits.group_rules)),
        ("", own, hits.map(|hits| &hits.rules)),
    ] {
        for (index, rule) in firewall.rules.iter().enumerate() {
            let count = counts.and_then(|counts| counts.get(index)).copied();
            table.row(rule_cells(&format!("{prefix}{}", index + 1), rule, count));
        }
    }
    for (direction, count) in [
        (FirewallDirection::In, hits.map(|hits| hits.inbound_policy)),
        (FirewallDirection::Out, hits.map(|hits| hits.outbound_policy)),
    ] {
        let action = match own.policy(direction) {
            FirewallAction::Accept => inherited.policy(direction),
            stricter => stricter,
        };
        table.row(rule_cells("policy", &FirewallRule::new(direction, action), count));
    }
    table.to_string()
}

fn rule_cells(number: &str, rule: &FirewallRule, hits: Option<u64>) -> [String; 9] {
    let or_any = |text: Option<String>| text.unwrap_or_else(|| "any".to_owned());
    let author = if rule.by_owner { " (owner's)" } else { "" };
    let peer = rule.group.as_ref().map(|group| format!("group:{group}"));
    [
        format!(
            "{number}{author}{}",
            if rule.enabled { "" } else { " (disabled)" }
        ),
        wire_name(rule.direction),
        wire_name(rule.action),
        or_any(rule.protocol.map(wire_name)),
        or_any(rule.ports.clone()),
        or_any(peer.or_else(|| rule.cidr.clone())),
        or_any(rule.interface.map(wire_name)),
        hits.map_or_else(|| "-".to_owned(), |hits| hits.to_string()),
        rule.comment.clone().unwrap_or_default(),
    ]
}
