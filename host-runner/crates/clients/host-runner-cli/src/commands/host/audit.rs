//! `host audit`: prints a host's audit log, or the pool's copy of it if the host is down or has been removed.

use api::client::ClientError;
use api::{AuditEntry, AuditPage, ErrorCode, PoolMember};

use crate::args::JsonArgs;
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::formatting::wire_name;
use crate::commands::output::print_json;
use crate::commands::table::{Align, Table};
use crate::commands::{CommandError, print, print_notice, refusal};

pub(super) async fn run(
    agent: &AgentClient,
    name: Option<&str>,
    limit: usize,
    output: JsonArgs,
) -> Result<(), CommandError> {
    let host = match name {
        Some(name) => find_present_or_removed(agent, name).await?,
        None => agent.clone(),
    };
    let entries = read(&host, limit).await?;

    if output.json {
        return print_json(&entries);
    }
    let mut table = Table::new(0, &[Align::Left; 5]);
    table.row(["TIME", "USER", "ACTION", "SUBJECT", "RESULT"]);
    for entry in entries {
        table.row([
            format!("{:.0}", entry.at.0),
            entry.login,
            wire_name(entry.action),
            entry.subject.unwrap_or_else(|| "-".to_owned()),
            if entry.accepted { "accepted" } else { "refused" }.to_owned(),
        ]);
    }
    Ok(print(&table.to_string())?)
}

/// Finds a member, or else the removed host that had the name last.
async fn find_present_or_removed(agent: &AgentClient, name: &str) -> Result<AgentClient, RequestError> {
    let pool = agent.entry_host().fetch_pool().await?;
    let is_named = |member: &&PoolMember| member.name == name || name.parse() == Ok(member.machine);
    let removed = pool.members.iter().filter(|member| member.left).filter(is_named);
    let removed = removed
        .max_by_key(|member| member.joined_at)
        .map(|member| member.machine);

    match (agent.find_host(name), removed) {
        (Ok(member), Some(id)) => {
            print_notice(&format!(
                "a removed host had this name too; `millpondctl host audit {id}` prints its log"
            ));
            Ok(member)
        }
        (Err(_), Some(id)) => Ok(agent.for_host(id)),
        (found, None) => found,
    }
}

async fn read(host: &AgentClient, limit: usize) -> Result<Vec<AuditEntry>, RequestError> {
    let name = host.host_name();
    if host.has_left(host.host_id()) {
        return read_copy(host, limit, &format!("{name} has been removed")).await;
    }

    let read_own = async |host: &AgentClient| {
        read_pages(limit, async |before| {
            host.client.audit(&host.context, before.as_deref()).await
        })
        .await
    };
    let entries = host
        .read_hosts(std::slice::from_ref(host), read_own)
        .await
        .remove(0);

    match entries.map_err(|err| host.wrap_error(err)) {
        Err(error) if error.is_outage() && !host.is_entry_host() => {
            read_copy(host, limit, &format!("{name} does not respond")).await
        }
        entries => entries,
    }
}

async fn read_copy(host: &AgentClient, limit: usize, reason: &str) -> Result<Vec<AuditEntry>, RequestError> {
    let entry = host.entry_host();
    let read_page = async |before: Option<String>| {
        entry
            .client
            .audit_copy(&entry.context, host.host_id(), before.as_deref())
            .await
    };
    let entries = read_pages(limit, read_page)
        .await
        .map_err(|err| entry.wrap_error(err))?;

    if entries.is_empty() && limit > 0 {
        let message = format!("{reason}, and no reachable host has a copy of its audit log");
        return Err(refusal(ErrorCode::Unreachable, message));
    }
    print_notice(&format!(
        "{reason}; this is another host's copy of its latest entries"
    ));
    Ok(entries)
}

async fn read_pages(
    limit: usize,
    read_page: impl AsyncFn(Option<String>) -> Result<AuditPage, ClientError>,
) -> Result<Vec<AuditEntry>, ClientError> {
    let mut entries = Vec::new();
    let mut cursor = None;

    while entries.len() < limit {
        let page = read_page(cursor.clone()).await?;
        entries.extend(page.entries);
        if page.earlier.is_none() || page.earlier == cursor {
            break;
        }
        cursor = page.earlier;
    }

    entries.truncate(limit);
    Ok(entries)
}
