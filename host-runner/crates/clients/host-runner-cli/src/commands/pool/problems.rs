//! `pool problems`, which lists what `pool status` counts, and `pool dismiss-overruled`.

use api::{HostInfo, Problem};

use crate::args::{CommonArgs, PoolQueryArgs, TargetArgs};
use crate::commands::client::AgentClient;
use crate::commands::formatting::pluralize;
use crate::commands::hosts::{partition, warn_skipped};
use crate::commands::output::{OnHost, print_json};
use crate::commands::table::{Align, Table};
use crate::commands::{CommandError, print, print_notice};
use crate::notifications::describe_problem;

/// Returns the problems that the hosts report, each with its host.
pub(super) fn of_hosts(hosts: &[(AgentClient, HostInfo)]) -> Vec<(&AgentClient, &Problem)> {
    let problems = hosts.iter().flat_map(|(host, info)| {
        let own = info.health.iter().flat_map(|health| &health.problems);
        own.map(move |problem| (host, problem))
    });
    problems.collect()
}

pub(super) async fn list(common: &CommonArgs, args: &PoolQueryArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    let results = agent.try_each_host(async |host| host.client.host(&host.context).await);
    let (hosts, skipped) = partition(results.await?);
    skipped.iter().for_each(warn_skipped);
    let problems = of_hosts(&hosts);

    if args.output.json {
        let rows = problems.iter().map(|(host, problem)| OnHost::new(host, problem));
        return print_json(&rows.collect::<Vec<_>>());
    }
    if problems.is_empty() {
        return Ok(print(&describe_absence(hosts.len(), skipped.len()))?);
    }

    let mut table = Table::new(0, &[Align::Left; 2]);
    table.row(["HOST", "PROBLEM"]);
    for (host, problem) in problems {
        table.row([host.host_name(), &describe_problem(problem)]);
    }
    Ok(print(&table.to_string())?)
}

/// Speaks only for the hosts that were asked and have responded.
fn describe_absence(responding: usize, skipped: usize) -> String {
    let checked = format!("no problem on {}", pluralize(responding, "host"));
    match skipped {
        0 => checked,
        _ => format!("{checked}; {skipped} more did not respond, and may have some"),
    }
}

pub(super) async fn dismiss_overruled(common: &CommonArgs, target: &TargetArgs) -> Result<(), CommandError> {
    let agent = AgentClient::connect(common, target).await?;
    let dismissed = agent.client.dismiss_overruled_changes(&agent.context).await;
    dismissed.map_err(|err| agent.wrap_error(err))?;

    print_notice("dismissed the overruled changes; the settings stay as they are");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_hosts_are_not_said_to_have_no_problem() {
        assert_eq!(describe_absence(3, 0), "no problem on 3 hosts");
        assert_eq!(
            describe_absence(1, 2),
            "no problem on 1 host; 2 more did not respond, and may have some"
        );
    }
}
