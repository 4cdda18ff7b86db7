//! `host add`, `host remove` and `host set`.

use api::client::ClientError;
use api::{ApiError, ClusterConfig, EnterPool, ErrorCode, NewMember, POOL_TEXT_CHARS_MAX, PoolChange};
use pool_ops::membership::WIREGUARD_RETRY;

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
    let enter = || joiner.client.enter_pool(&joiner.context, &request);
    let new = WIREGUARD_RETRY.run(enter, ClientError::is_timeout).await;
    let new = new.map_err(|err| joiner.wrap_error(err))?;
    let (id, name) = (new.member.machine, &new.member.name);
    let pool = admit(&member, &joiner, &new).await.inspect_err(|_| {
        print_notice(&format!(
            "the host is only half added; repeat the command, or undo it with `millpondctl host remove {id} --force --host {address}`"
        ));
    })?;
    if let Err(error) = copy_notification_target(&member, &joiner).await {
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

async fn admit(
    member: &AgentClient,
    joiner: &AgentClient,
    new: &NewMember,
) -> Result<ClusterConfig, RequestError> {
    let pool = member.client.add_pool_member(&member.context, new).await;
    let pool = pool.map_err(|err| member.wrap_error(err))?;
    // If another host joined at the same time, this one was renumbered and cannot learn that over the network.
    joiner.push_pool(pool).await
}

/// Notification targets are not gossiped, so each host needs its own copy.
async fn copy_notification_target(member: &AgentClient, joiner: &AgentClient) -> Result<(), RequestError> {
    let status = member
        .fetch_info()
        .await?
        .health
        .map(|health| health.notifications);
    if status.is_some_and(|status| status.generation == 0) {
        return Ok(());
    }
    let target = member.client.notification_target(&member.context).await;
    let target = target.map_err(|err| member.wrap_error(err))?;
    if target.generation > 0 {
        let copied = joiner
            .client
            .set_notification_target(&joiner.context, &target)
            .await;
        copied.map_err(|err| joiner.wrap_error(err))?;
    }
    Ok(())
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
