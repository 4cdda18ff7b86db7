//! `pool gateway`: ingress gateways and their ports.
//!
//! The pool's hosts do not gossip gateways and never contact a gateway's agent, so these commands deliver each
//! change to every host, and to the gateway over SSH.

use std::num::NonZeroU16;

use api::{ApiError, ClusterConfig, ErrorCode, IngressGateway, IngressPort, POOL_DOMAIN_ID};
use pool_ops::gateway::{self, GatewayChange, GatewayError, Members};
use uuid::Uuid;

use crate::args::{CommonArgs, ConfirmArgs, GatewayArgs, GatewayCommand, PoolQueryArgs, SshAddress};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::hosts::require_all;
use crate::commands::lookup::find_by_name_or_id;
use crate::commands::output::{confirm, print_json};
use crate::commands::table::{Align, Table};
use crate::commands::{CommandError, print, print_notice};

pub(super) async fn run(common: &CommonArgs, command: GatewayCommand) -> Result<(), CommandError> {
    match command {
        GatewayCommand::List(args) => list(common, &args).await?,
        GatewayCommand::Enable {
            gateway,
            name,
            endpoints,
        } => {
            let (agent, gateway) = connect(common, &gateway).await?;
            enable(&agent, &gateway, name, endpoints).await?;
        }
        GatewayCommand::Disable {
            target,
            gateway,
            confirm,
        } => {
            let agent = AgentClient::connect(common, &target).await?.entry_host();
            disable(&agent, &gateway, confirm).await?;
        }
        GatewayCommand::Expose {
            gateway,
            port,
            instance,
            guest_port,
            service,
            names,
        } => {
            let (agent, gateway) = connect(common, &gateway).await?;
            let (leads_to, guest) = if let Some(name) = instance {
                // The wrong instance must not be opened to the Internet.
                let found = agent.find_instance_strict(&name).await?;
                let pool = agent.entry_host().fetch_pool().await?;
                let stored = (pool.enabled_gateways())
                    .filter(|entry| entry.machine == gateway.host_id())
                    .flat_map(|entry| &entry.ports)
                    .find(|stored| stored.port == port.get() && stored.leads_to == found.instance.id);
                let guest = guest_port
                    .map(NonZeroU16::get)
                    .or(stored.map(|stored| stored.guest));
                (found.instance.id, guest.unwrap_or(port.get()))
            } else if names {
                (POOL_DOMAIN_ID, port.get())
            } else {
                find_service(&agent, &service.unwrap_or_default()).await?
            };
            let forward = IngressPort {
                port: port.get(),
                leads_to,
                guest,
            };
            apply(
                &agent,
                gateway.host_id(),
                Some(&gateway),
                GatewayChange::SetPort(port.get(), Some(forward)),
            )
            .await?;
            print_notice(&format!("exposed port {port}"));
        }
        GatewayCommand::Unexpose { gateway, port } => {
            let (agent, gateway) = connect(common, &gateway).await?;
            apply(
                &agent,
                gateway.host_id(),
                Some(&gateway),
                GatewayChange::SetPort(port.get(), None),
            )
            .await?;
            print_notice(&format!("port {port} is closed"));
        }
    }
    Ok(())
}

/// Returns clients for the pool and for the gateway.
async fn connect(
    common: &CommonArgs,
    args: &GatewayArgs,
) -> Result<(AgentClient, AgentClient), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    Ok((agent, AgentClient::over_ssh(&args.address).await?))
}

async fn enable(
    agent: &AgentClient,
    gateway: &AgentClient,
    name: Option<String>,
    endpoints: Vec<String>,
) -> Result<(), RequestError> {
    let (agent, info) = (agent.entry_host(), gateway.entry_info());
    let pool = agent.fetch_pool().await?;
    if pool
        .member(agent.host_id())
        .is_none_or(|member| member.link.is_none())
    {
        return Err(refusal(
            "the gateway's traffic needs the cluster network; run `millpondctl pool network join`",
        ));
    }
    let enabled = pool.enabled_gateways().find(|entry| entry.machine == info.id);
    let hosts = match enabled {
        _ if !endpoints.is_empty() => endpoints,
        Some(enabled) => enabled.hosts.clone(),
        None => {
            let address = gateway.entry_address();
            info.gateway_endpoints(address.and_then(|address| SshAddress::shareable_endpoint(&address.host)))
        }
    };
    if hosts.is_empty() {
        return Err(refusal("the gateway has no known public address; add --endpoint"));
    }
    let name = name
        .or_else(|| Some(enabled?.name.clone()))
        .unwrap_or_else(|| info.hostname.clone());
    let change = GatewayChange::Enable {
        name: name.clone(),
        endpoints: hosts,
    };
    apply(&agent, info.id, Some(gateway), change).await?;
    print_notice(&format!("enabled ingress gateway {name}"));
    Ok(())
}

async fn disable(
    agent: &AgentClient,
    address: &SshAddress,
    confirmation: ConfirmArgs,
) -> Result<(), RequestError> {
    let (id, gateway) = if let Ok(id) = address.host.parse::<Uuid>() {
        (id, None)
    } else {
        let gateway = AgentClient::over_ssh(address).await?;
        (gateway.host_id(), Some(gateway))
    };
    let pool = agent.fetch_pool().await?;
    let entry = pool.doors.iter().find(|entry| entry.machine == id);
    let name = &entry.ok_or_else(not_a_gateway)?.name;
    confirm(
        confirmation,
        &format!("disable ingress gateway {name} and close its ports"),
    )?;
    apply(agent, id, gateway.as_ref(), GatewayChange::Disable).await?;
    print_notice(&format!("disabled ingress gateway {name}"));
    Ok(())
}

async fn apply(
    agent: &AgentClient,
    id: Uuid,
    gateway: Option<&AgentClient>,
    change: GatewayChange,
) -> Result<(), RequestError> {
    let (members, client) = (agent.entry_host(), gateway.map(|gateway| &gateway.client));

    let applied = Box::pin(gateway::apply(&members, client, &agent.context, id, change)).await;
    applied.map_err(|error| match error {
        GatewayError::Members(error) => error,
        GatewayError::Gateway(err) => gateway.unwrap_or(agent).wrap_error(err),
        GatewayError::NotAGateway => not_a_gateway(),
        GatewayError::Contended => refusal("others keep changing the gateway; try again"),
        GatewayError::NoAddress => refusal("the pool has no address left for a gateway"),
    })
}

impl Members for AgentClient {
    type Error = RequestError;

    async fn fetch(&self) -> Result<ClusterConfig, RequestError> {
        self.fetch_pool().await
    }

    async fn store(&self, pool: ClusterConfig) -> Result<ClusterConfig, RequestError> {
        self.push_pool(pool).await
    }

    async fn spread(&self, pool: &ClusterConfig) -> Result<(), RequestError> {
        let pushed =
            self.change_each_host(async |host| host.client.join_pool(&host.context, pool.clone()).await);
        require_all(pushed.await?)
    }
}

fn not_a_gateway() -> RequestError {
    let message = "that host is not an ingress gateway of this pool; see `millpondctl pool gateway list`";
    RequestError::Failed(ApiError::new(ErrorCode::MachineNotFound, message))
}

/// Returns the ID and the port of a service.
async fn find_service(agent: &AgentClient, name: &str) -> Result<(Uuid, u16), RequestError> {
    let services = agent.client.services(&agent.context).await;
    let services = services.map_err(|err| agent.wrap_error(err))?;
    let candidates = services.iter().filter(|service| !service.ended);
    let candidates = candidates.map(|service| (service.id, service.spec.name.as_str(), service));
    let service = find_by_name_or_id("service", "in this pool", candidates, name)?;
    let port = service
        .spec
        .port
        .ok_or_else(|| refusal("the service has no port"))?;
    Ok((service.id, port))
}

async fn list(common: &CommonArgs, args: &PoolQueryArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let pool = agent.fetch_pool().await?;
    let gateways: Vec<&IngressGateway> = pool.enabled_gateways().collect();
    if args.output.json {
        return print_json(&gateways);
    }
    if gateways.is_empty() {
        return Ok(print(
            "no ingress gateways; add one with `millpondctl pool gateway enable`",
        )?);
    }
    let services = agent.client.services(&agent.context).await;
    let services = services.map_err(|err| agent.wrap_error(err))?.into_iter();
    let instances = agent.entry_host().all_instances().await?.into_iter();
    let names: std::collections::BTreeMap<Uuid, String> = (services
        .map(|service| (service.id, service.spec.name)))
    .chain(instances.map(|found| (found.instance.id, found.instance.spec.name)))
    .chain([(POOL_DOMAIN_ID, "exposed names".to_owned())])
    .collect();
    let mut table = Table::new(0, &[Align::Left; 4]);
    table.row(["NAME", "ID", "ENDPOINTS", "PORTS"]);
    for gateway in gateways {
        let ports = gateway.ports.iter().map(|port| {
            let target = names
                .get(&port.leads_to)
                .cloned()
                .unwrap_or_else(|| port.leads_to.to_string());
            format!("{} → {target}:{}", port.port, port.guest)
        });
        let ports = ports.collect::<Vec<_>>().join(", ");
        table.row([
            gateway.name.clone(),
            gateway.machine.to_string(),
            gateway.hosts.join(", "),
            ports,
        ]);
    }
    Ok(print(&table.to_string())?)
}

fn refusal(message: &str) -> RequestError {
    RequestError::Failed(ApiError::new(ErrorCode::WrongState, message))
}
