//! `doctor`: reports the host's capabilities as they apply to the agent that the other commands would use.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use api::client::{Client, LocalConnector, RequestContext};
use api::{Capability, CapabilityName, CapabilityState, HostInfo};

use super::{CommandError, connect, print};
use crate::args::{CommonArgs, DoctorArgs, NetworkChoice};
use crate::host::{self, HostProbe, HostProbeSettings};
use crate::images::ImageStore;

/// How long a listening agent may take to respond. `doctor` is often run on an overloaded host, and without the
/// response it describes a different agent: one that this user would start.
const AGENT_QUERY_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn run(common: &CommonArgs, options: &DoctorArgs) -> Result<ExitCode, CommandError> {
    let capabilities = collect_capabilities(common).await?;
    let text = if options.json {
        host::render_json(&capabilities)
    } else {
        host::render(&capabilities)
    };
    print(&text)?;
    let any_missing = capabilities
        .iter()
        .any(|capability| capability.state == CapabilityState::Missing);
    Ok(if any_missing {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}

async fn collect_capabilities(common: &CommonArgs) -> Result<Vec<Capability>, CommandError> {
    let Some(agent) = query_local_agent(common).await else {
        return probe(common).await;
    };
    if agent.privileged && !rustix::process::geteuid().is_root() {
        // An unprivileged user cannot probe what the root agent can do, so use the agent's report. With
        // `--state-dir`, the user is asking about an agent of their own.
        return match common.state_dir {
            None => Ok(agent.capabilities),
            Some(_) => probe(common).await,
        };
    }
    let mut probed = probe(common).await?;
    // The agent may have been started with a non-default network mode.
    let reported = (agent.capabilities.into_iter()).find(|reported| reported.name == CapabilityName::Network);
    if let Some(reported) = reported
        && let Some(network) = probed.iter_mut().find(|probed| probed.name == reported.name)
    {
        *network = reported;
    }
    Ok(probed)
}

/// Probes the capabilities that an agent started now by this user would have.
async fn probe(common: &CommonArgs) -> Result<Vec<Capability>, CommandError> {
    let paths = common.paths()?;
    let images = ImageStore::open_read_only(&paths.state_dir);
    let probe = HostProbe::new(HostProbeSettings {
        wants_pool_network: NetworkChoice::Auto.wants_pool_network(&paths),
        state_dir: paths.state_dir,
        runtime_dir: paths.runtime_dir,
        memory_cap: None,
    });
    Ok(probe.doctor(&images).await)
}

/// Returns the host information from the local agent. Returns `None` if there is no agent, or, with a warning, if
/// it does not respond.
async fn query_local_agent(common: &CommonArgs) -> Option<HostInfo> {
    let socket = connect::find_socket(common).await.ok()?;
    let path = socket.display().to_string();
    let client = Client::new(Arc::new(LocalConnector { socket }));
    let context = RequestContext::generate();
    let cause = match tokio::time::timeout(AGENT_QUERY_TIMEOUT, client.host(&context)).await {
        Ok(Ok(info)) => return Some(info),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no response within {} s", AGENT_QUERY_TIMEOUT.as_secs()),
    };
    eprintln!(
        "warning: cannot query the agent at {path}: {cause}; this report is for an agent started by this user"
    );
    None
}
