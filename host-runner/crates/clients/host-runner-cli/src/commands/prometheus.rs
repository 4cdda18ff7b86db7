//! `prometheus`: configures the hosts' metrics listeners, and prints their scrape configuration or metrics.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::ExitCode;

use api::client::ClientError;
use api::{ApiError, EnableMetricsListener, ErrorCode, MetricsListenerStatus, prometheus_scrape_config};

use super::client::{AgentClient, RequestError};
use super::hosts::{partition, warn_skipped};
use super::output::{OnHost, print_json};
use super::table::{Align, Table};
use super::{CommandError, print};
use crate::args::{CommonArgs, PrometheusCommand, PrometheusEnableArgs, PrometheusStatusArgs, TargetArgs};

/// Runs a `prometheus` subcommand.
pub async fn run(common: &CommonArgs, command: PrometheusCommand) -> Result<ExitCode, CommandError> {
    match command {
        PrometheusCommand::Status(args) => {
            let agent = AgentClient::connect(common, &args.target).await?;
            print_listeners(&agent.on_each_host(fetch_listener).await?, args.output.json)?;
        }
        PrometheusCommand::Enable(args) => {
            change_listeners(common, &args.status, async |host: &AgentClient| {
                enable(host, &args).await
            })
            .await?;
        }
        PrometheusCommand::Disable(args) => {
            let disable =
                async |host: &AgentClient| host.client.disable_metrics_listener(&host.context).await;
            change_listeners(common, &args, disable).await?;
        }
        PrometheusCommand::Config(target) => print_config(common, &target).await?,
        PrometheusCommand::Scrape(target) => {
            let agent = AgentClient::connect(common, &target).await?;
            let metrics = agent.client.prometheus_metrics(&agent.context).await;
            print(metrics.map_err(|err| agent.wrap_error(err))?.trim_end())?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn fetch_listener(host: &AgentClient) -> Result<MetricsListenerStatus, ClientError> {
    host.client.metrics_listener(&host.context).await
}

async fn enable(
    host: &AgentClient,
    args: &PrometheusEnableArgs,
) -> Result<MetricsListenerStatus, ClientError> {
    let default = SocketAddr::from((Ipv4Addr::UNSPECIFIED, api::METRICS_PORT_DEFAULT));
    let stored = fetch_listener(host).await?.address;
    let current = stored.unwrap_or(default);
    let address = SocketAddr::new(
        args.address.unwrap_or(current.ip()),
        args.port.unwrap_or(current.port()),
    );

    // The request has `public` only if the command names it.
    let stored = stored.map(|address| EnableMetricsListener {
        address,
        public: None,
    });
    let context = host.editing("", stored.as_ref());
    host.client
        .enable_metrics_listener(&context, address, args.access.requested())
        .await
}

/// Fails if any host fails, after changing the others.
async fn change_listeners(
    common: &CommonArgs,
    args: &PrometheusStatusArgs,
    change: impl AsyncFn(&AgentClient) -> Result<MetricsListenerStatus, ClientError>,
) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let (listeners, mut failures) = partition(agent.change_each_host(change).await?);
    print_listeners(&listeners, args.output.json)?;
    let last_failure = failures.pop();
    failures.iter().for_each(warn_skipped);
    last_failure.map_or(Ok(()), |error| Err(error.into()))
}

async fn print_config(common: &CommonArgs, target: &TargetArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, target).await?;
    let listeners = agent.on_each_host(fetch_listener).await?;
    let config =
        prometheus_scrape_config(listeners.iter().map(|(_, listener)| listener)).ok_or_else(|| {
            let message = "no host serves its metrics; run `millpondctl prometheus enable` first";
            RequestError::Failed(ApiError::new(ErrorCode::WrongState, message))
        })?;
    Ok(print(config.trim_end())?)
}

fn print_listeners(
    listeners: &[(AgentClient, MetricsListenerStatus)],
    is_json: bool,
) -> Result<(), CommandError> {
    if is_json {
        let items = listeners
            .iter()
            .map(|(host, listener)| OnHost::new(host, listener));
        return print_json(&items.collect::<Vec<_>>());
    }
    let mut table = Table::new(0, &[Align::Left, Align::Left, Align::Left]);
    table.row(["HOST", "ADDRESS", "STATE"]);
    for (host, listener) in listeners {
        let listening = if listener.public {
            "listening, also for the Internet"
        } else {
            "listening"
        };
        let (address, state) = match listener.address {
            Some(address) => (
                address.to_string(),
                listener.problem.as_deref().unwrap_or(listening),
            ),
            None => ("-".to_owned(), "disabled"),
        };
        table.row([host.host_name(), address.as_str(), state]);
    }
    Ok(print(&table.to_string())?)
}
