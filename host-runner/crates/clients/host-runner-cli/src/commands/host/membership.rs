//! `host add`, `host remove` and `host set`.

use api::{ApiError, EnterPool, ErrorCode, NOTIFICATION_RECORDS, POOL_TEXT_CHARS_MAX, PoolChange};
use pool_ops::membership::{AdmissionError, HostAdmission};

use crate::args::{CommonArgs, ConfirmArgs, HostAddArgs};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::output::confirm;
use crate::commands::protection::Announcement;
use crate::commands::wait::Waiter;
use crate::commands::{CommandError, error_chain, print_notice};

pub(super) async fn add(common: &CommonArgs, args: HostAddArgs) -> Result<(), CommandError> {
    let member = AgentClient::connect(common, &args.target).await?;
    let joiner = AgentClient::over_ssh(&args.address).await?;
    if joiner.host_id() == member.host_id() {
        let message = format!(
            "{} has the same host ID as {}: it is that host, or has a copy of its state directory",
            args.address,
            member.host_name()
        );
        return Err(RequestError::Failed(ApiError::new(ErrorCode::MachineKnown, message)).into());
    }
    let joins_network = !args.no_cluster_network;
    let mut pool = member.fetch_pool().await?;
    if joins_network
        && pool
            .member(member.host_id())
            .is_some_and(|own| own.link.is_none())
    {
        pool = member.join_cluster_network(Vec::new()).await?;
    }
    let address = args.address.to_string();
    let request = EnterPool {
        name: args.name,
        address: Some(address.clone()).filter(|address| address.chars().count() <= POOL_TEXT_CHARS_MAX),
        cluster_network: Some(joins_network),
        hosts: joiner.endpoints(args.endpoints, &pool),
        pool,
    };

    let admission = HostAdmission {
        member: &member.client,
        joiner: &joiner.client,
        context: &member.context,
    };
    let wrap_error = |error| match error {
        AdmissionError::Member(err) => member.wrap_error(err),
        AdmissionError::Joiner(err) => joiner.wrap_error(err),
    };
    let new = admission.enter(&request).await.map_err(wrap_error)?;
    let (id, name) = (new.member.machine, &new.member.name);
    let pool = admission.admit(&new).await.map_err(wrap_error).inspect_err(|_| {
        print_notice(&format!(
            "the host is only half added; repeat the command, or undo it with `millpondctl host remove {id} --force --host {address}`"
        ));
    })?;
    if !joins_network && let Err(error) = copy_notification_settings(&member, &joiner).await {
        print_notice(&format!(
            "warning: cannot set up notifications: {}",
            error_chain(&error)
        ));
    }
    if let Some(waiter) = Waiter::if_requested(args.wait) {
        let peer = member.for_host(id);
        let poll = async || peer.fetch_info().await.map(Some);
        waiter.until(&format!("{name} to connect"), poll).await?;
    }
    print_notice(&format!("added host {name} to pool {}", pool.name));
    for gateway in pool.enabled_gateways() {
        print_notice(&format!(
            "repeat `millpondctl pool gateway enable` for {}, so that it forwards to the new host",
            gateway.name
        ));
    }
    Ok(())
}

/// Gossip does not reach a host outside the cluster network, which would otherwise alert nobody.
async fn copy_notification_settings(member: &AgentClient, joiner: &AgentClient) -> Result<(), RequestError> {
    let records = member.client.records(&member.context, NOTIFICATION_RECORDS, None);
    let records = records.await.map_err(|err| member.wrap_error(err))?;

    let merged = joiner.client.merge_records(&joiner.context, &records).await;
    merged.map_err(|err| joiner.wrap_error(err))
}

pub(super) async fn remove(
    host: &AgentClient,
    force: bool,
    confirmation: ConfirmArgs,
) -> Result<(), RequestError> {
    let (entry, name) = (host.entry_host(), host.host_name());
    let change = PoolChange {
        removed_host: Some(host.host_id()),
        ..PoolChange::default()
    };
    let announcement = Announcement::print(&entry, &change).await?;

    confirm(confirmation, &format!("remove host {name} from the pool"))?;
    let removed = entry
        .client
        .remove_pool_member(&entry.context, host.host_id(), force)
        .await;
    removed.map_err(|err| entry.wrap_error(err))?;
    print_notice(&format!("removed host {name}"));

    // A host that has removed itself no longer sees the pool.
    if entry.host_id() == host.host_id() {
        return Ok(());
    }
    entry.warn_of_unconfirmed_hosts().await;
    announcement.verify().await
}

pub(super) async fn set_site(host: &AgentClient, site: &str) -> Result<(), RequestError> {
    let site = Some(site.trim().to_owned()).filter(|site| !site.is_empty());
    let name = host.host_name();
    let done = match &site {
        Some(site) => format!("host {name} is at site {site}"),
        None => format!("host {name} has no site"),
    };
    host.update_member(host.host_id(), |member| member.site = site)
        .await?;
    print_notice(&done);
    Ok(())
}

pub(super) async fn set_witness(host: &AgentClient, is_witness: bool) -> Result<(), RequestError> {
    let (result, role) = if is_witness {
        (host.client.enable_witness(&host.context).await, "is a witness")
    } else {
        (
            host.client.disable_witness(&host.context).await,
            "can run instances",
        )
    };
    result.map_err(|err| host.wrap_error(err))?;
    print_notice(&format!("host {} {role}", host.host_name()));
    Ok(())
}
