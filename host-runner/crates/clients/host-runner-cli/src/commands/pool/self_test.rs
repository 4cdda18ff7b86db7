//! `pool self-test`.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use api::{
    CheckKind, CheckOutcome, ErrorCode, SelfTest, SelfTestCheck, SkipReason, StartSelfTest, TaskState,
};

use crate::args::{CommonArgs, SelfTestArgs};
use crate::commands::client::{AgentClient, RequestError};
use crate::commands::formatting::{sanitize_line, wire_name};
use crate::commands::output::print_json;
use crate::commands::progress::Progress;
use crate::commands::table::{Align, Table};
use crate::commands::wait::Waiter;
use crate::commands::{CommandError, print, print_notice, refusal};

pub(super) async fn run(common: &CommonArgs, args: SelfTestArgs) -> Result<ExitCode, CommandError> {
    let agent = AgentClient::connect(common, &args.target).await?;
    if !args.last {
        let drill_host = args
            .drill_failover
            .map(|name| agent.find_host(&name))
            .transpose()?;
        let request = StartSelfTest {
            drill_host: drill_host.map(|host| host.host_id()),
        };
        let started = agent.client.start_self_test(&agent.context, request).await;
        started.map_err(|err| agent.wrap_error(err))?;
    }
    let test = tokio::select! {
        test = wait_for_end(&agent) => test?,
        Ok(()) = tokio::signal::ctrl_c(), if !args.last => {
            print_notice("cancelling; the test's instances are being deleted");
            let cancelled = agent.client.delete_task(&agent.context, fetch(&agent).await?.task).await;
            cancelled.map_err(|err| agent.wrap_error(err))?;
            wait_for_end(&agent).await?
        }
    };
    if args.output.json {
        print_json(&test)?;
    } else {
        print(&format_report(&test))?;
    }
    Ok(if test.state == TaskState::Succeeded {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

async fn fetch(agent: &AgentClient) -> Result<SelfTest, RequestError> {
    let tests = agent.client.self_tests(&agent.context).await;
    let missing = || {
        refusal(
            ErrorCode::TaskNotFound,
            format!("host {} has run no self-test", agent.host_name()),
        )
    };
    tests
        .map_err(|err| agent.wrap_error(err))?
        .pop()
        .ok_or_else(missing)
}

async fn wait_for_end(agent: &AgentClient) -> Result<SelfTest, RequestError> {
    let mut progress = Progress::new();
    let poll = async || {
        let test = fetch(agent).await?;
        if let Some(check) = test
            .checks
            .iter()
            .rfind(|check| check.outcome == CheckOutcome::Running)
        {
            progress.show(&format!("checking {}", describe(&test, check)), None);
        }
        Ok((test.state != TaskState::Running).then_some(test))
    };
    Waiter::new(None).until("the self-test", poll).await
}

fn label(check: &SelfTestCheck) -> String {
    let kind = wire_name(check.kind);
    match (&check.subject, check.kind) {
        (None, _) => kind,
        (Some(storage), CheckKind::Storage) => format!("{kind} {storage}"),
        (Some(host), CheckKind::Throughput) => format!("{kind} from {host}"),
        (Some(host), _) => format!("{kind} to {host}"),
    }
}

fn describe(test: &SelfTest, check: &SelfTestCheck) -> String {
    let host = test.hosts.iter().find(|host| host.id == check.host);
    format!("{}: {}", host.map_or("?", |host| &host.name), label(check))
}

fn format_cell(check: &SelfTestCheck) -> String {
    let figure = match (check.kind, check.value) {
        _ if matches!(check.outcome, CheckOutcome::Failed | CheckOutcome::Skipped) => String::new(),
        (CheckKind::Mtu, Some(bytes)) => format!("{bytes} bytes"),
        (CheckKind::Throughput, Some(rate)) => format!("{rate} Mbit/s"),
        (_, Some(microseconds)) => format!("{:.1} ms", f64::from(microseconds) / 1000.0),
        _ if check.duration_ms < 50 => String::new(),
        _ => format!("{:.1} s", f64::from(check.duration_ms) / 1000.0),
    };
    match check.outcome {
        CheckOutcome::Passed => format!("ok {figure}"),
        CheckOutcome::Failed => "FAILED".to_owned(),
        other => format!("{} {figure}", wire_name(other)),
    }
}

fn format_report(test: &SelfTest) -> String {
    let mut rows: BTreeMap<_, Vec<&SelfTestCheck>> = BTreeMap::new();
    for check in &test.checks {
        rows.entry((check.kind, label(check))).or_default().push(check);
    }
    let mut table = Table::new(0, &vec![Align::Left; test.hosts.len() + 1]);
    table.row(std::iter::once("CHECK").chain(test.hosts.iter().map(|host| host.name.as_str())));
    let mut findings = Vec::new();
    for ((kind, label), checks) in &rows {
        let cell = |host| {
            checks
                .iter()
                .find(|check| check.host == host)
                .map_or("-".to_owned(), |check| format_cell(check))
        };
        table.row(std::iter::once(label.clone()).chain(test.hosts.iter().map(|host| cell(host.id))));
        let problems = checks
            .iter()
            .filter_map(|check| Some((describe(test, check), check.problem.as_ref()?)));
        findings.extend(
            problems.map(|(subject, problem)| (*kind, sanitize_line(&format!("{subject}: {problem}")))),
        );
    }
    let mut lines = vec![table.to_string()];
    for same_kind in findings.chunk_by(|a, b| a.0 == b.0) {
        lines.extend(same_kind.iter().map(|(_, finding)| finding.clone()));
        lines.extend(
            same_kind
                .first()
                .map(|(kind, _)| format!("  remedy: {}\n", remedy(*kind))),
        );
    }
    let skipped = test.checks.iter().filter_map(|check| {
        Some(format!(
            "skipped {}: {}",
            wire_name(check.kind),
            explain(check.skip_reason?)
        ))
    });
    lines.extend(skipped.collect::<BTreeSet<_>>());
    if test.needs_cleanup {
        lines.push(
            "some of the test's instances may remain; they are deleted once their hosts respond".to_owned(),
        );
    }
    lines.push(format!(
        "the self-test of {:.0}: {}",
        test.started_at.0,
        wire_name(test.state)
    ));
    lines.join("\n")
}

fn explain(reason: SkipReason) -> &'static str {
    match reason {
        SkipReason::Suspended => "the host is suspended",
        SkipReason::Maintenance => "the host is in maintenance mode",
        SkipReason::Witness => "the host is a witness, which runs no instances",
        SkipReason::OffNetwork => "the cluster network does not reach the host; run the test there",
        SkipReason::AgentTooOld => "the host's agent is too old",
        SkipReason::NoMicrovm => "the host cannot run microVMs, which need KVM",
        SkipReason::NoPoolNetwork => "the agent is unprivileged, so instances have no addresses of their own",
        SkipReason::NoBackupJob => "no backup job covers the host",
        SkipReason::Unknown => "upgrade millpondctl to see why",
    }
}

fn remedy(kind: CheckKind) -> &'static str {
    match kind {
        CheckKind::Agent => {
            "check that the host is on and runs the agent, and see the link and MTU checks to it"
        }
        CheckKind::Link => {
            "allow UDP port 7766 between the hosts, and all traffic on their interfaces `pond*`"
        }
        CheckKind::Mtu => "every switch, VLAN and tunnel between the hosts must carry packets of 1,500 bytes",
        CheckKind::Throughput => {
            "check the cables and the speed of the ports with `ethtool`; migrations and replication will be slow"
        }
        CheckKind::Image => {
            "Tiny Linux is built from Debian or Ubuntu packages; run `apt-get update` on the host"
        }
        CheckKind::Qemu | CheckKind::Microvm | CheckKind::Unknown => {
            "free 1 GiB of memory on the host, and run `millpondctl doctor` there"
        }
        CheckKind::Kvm => "enable VT-x or AMD-V in the host's firmware; emulated guests are very slow",
        CheckKind::Dhcp | CheckKind::Dns => {
            "allow incoming traffic on the interfaces `pond*` in the host's firewall"
        }
        CheckKind::Firewall => {
            "allow forwarding between the interfaces `pond*`, and let nothing flush the nftables table `millpond`"
        }
        CheckKind::Uefi => "install the package ovmf",
        CheckKind::Tpm => {
            "install the package swtpm; if it is denied access, allow the agent's directories in its AppArmor profile"
        }
        CheckKind::Storage => {
            "check the disk's health and free space, and the connection to a network storage"
        }
        CheckKind::Backup => "install restic, and use a target on another disk to which the host can write",
        CheckKind::Limits => "run `millpondctl doctor` on the host",
        CheckKind::Health => "`millpondctl host show` lists these problems until they are solved",
        CheckKind::Restore => "run `millpondctl backup check`, and free disk space on the host",
        CheckKind::Migration => "give the hosts the same QEMU version, and see their link and MTU checks",
        CheckKind::Failover => {
            "`millpondctl ha status` and `millpondctl incident list` show where the failover stopped"
        }
    }
}
