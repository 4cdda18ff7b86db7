use std::collections::BTreeSet;
use std::time::Duration;

use api::{HaState, SyncState};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::listener::scrape_target;
use super::*;
use crate::monitoring::metrics::Counters;
use crate::sys::io_counters::ByteCounters;

const DB: &str = r#"id="00000000-0000-0000-0000-000000000001",name="db""#;
const WEB: &str = r#"id="00000000-0000-0000-0000-000000000002",name="web""#;

fn fixture<T: DeserializeOwned>(key: &str) -> T {
    let fixture: Value = serde_json::from_str(include_str!("fixture.json")).unwrap();
    T::deserialize(&fixture[key]).unwrap()
}

/// Returns a host that uses every feature.
fn inputs() -> ScrapeInputs {
    let instances: Vec<Instance> = fixture("instances");
    let counters = Counters {
        cpu: Duration::from_millis(1_500),
        disk: Some(ByteCounters::new(1, 2)),
        network: Some(ByteCounters::new(3, 4)),
    };
    ScrapeInputs {
        now: fixture("now"),
        host: Arc::new(fixture("host")),
        usage: fixture("usage"),
        counters: Arc::new(UsageCounters {
            host: Some(counters),
            instances: instances.iter().map(|instance| (instance.id, counters)).collect(),
        }),
        instances,
        refused_replicas: BTreeSet::new(),
        backups: fixture("backups"),
        tasks: fixture("tasks"),
        finished_tasks: HashMap::from([((TaskKind::Backup, TaskState::Failed), 2)]),
    }
}

/// Returns the value of the series whose labels contain `labels`, or `None` if there is no such series.
fn sample(inputs: &ScrapeInputs, name: &str, labels: &str) -> Option<String> {
    let text = render(inputs).unwrap();
    let mut values = text.lines().filter_map(|line| {
        let rest = line.strip_prefix("millpond_")?.strip_prefix(name)?;
        let (own_labels, value) = rest.rsplit_once(' ')?;
        (rest.starts_with([' ', '{']) && own_labels.contains(labels)).then(|| value.to_owned())
    });
    let value = values.next();
    assert_eq!(values.next(), None, "{name} has several series with {labels}");
    value
}

#[track_caller]
fn assert_samples(inputs: &ScrapeInputs, expected: &[(&str, &str, Option<&str>)]) {
    for (name, labels, value) in expected {
        assert_eq!(
            sample(inputs, name, labels).as_deref(),
            *value,
            "{name}{{{labels}}}"
        );
    }
}

#[test]
fn values_are_in_base_units() {
    assert_samples(
        &inputs(),
        &[
            ("host_memory_size_bytes", "", Some("17179869184")),
            ("host_sample_timestamp_seconds", "", Some("1767268799.5")),
            ("host_cpu_seconds_total", "", Some("1.5")),
            ("instance_disk_size_bytes", DB, Some("10737418240")),
            ("instance_disk_written_bytes_total", DB, Some("2")),
            ("instance_network_receive_bytes_total", DB, Some("3")),
            ("replication_interval_seconds", WEB, Some("900")),
            ("backup_last_success_timestamp_seconds", DB, Some("1767232800")),
            ("service_request_rate", "shop", Some("2.5")),
        ],
    );
}

#[test]
fn states_and_counts_reflect_the_host() {
    assert_samples(
        &inputs(),
        &[
            ("host_info", r#"pool="Ann's \"lab\" \\ 1""#, Some("1")),
            ("host_problems", "storage_lost", Some("2")),
            (
                "instance_info",
                r#"group="prod",image="debian-12",hypervisor="qemu""#,
                Some("1"),
            ),
            ("instance_state", r#"name="db",state="running""#, Some("1")),
            ("instance_state", r#"name="db",state="failed""#, Some("0")),
            ("backup_overdue", DB, Some("1")),
            ("peer_up", "borea", Some("1")),
            ("peer_up", "cygnus", Some("0")),
            ("peer_suspended", "cygnus", Some("1")),
            ("peer_suspended", "draco", Some("0")),
            ("ha_quorum", "", Some("1")),
            ("ha_leader", "", Some("0")),
            ("ha_voters_unreachable", "", Some("1")),
            ("service_members_healthy", "shop", Some("1")),
            ("tasks_running", r#"kind="migration""#, Some("1")),
            ("tasks_failed", r#"kind="backup""#, Some("1")),
            (
                "tasks_finished_total",
                r#"kind="backup",result="failed""#,
                Some("2"),
            ),
            (
                "tasks_finished_total",
                r#"kind="restore",result="failed""#,
                Some("0"),
            ),
        ],
    );
}

#[test]
fn what_is_not_measured_has_no_series() {
    assert_samples(
        &inputs(),
        &[
            ("instance_state", "unknown", None),
            ("instance_cpu_seconds_total", WEB, None),
            ("instance_ha_protected", WEB, None),
            ("replication_sync_state", WEB, None),
            ("backup_overdue", WEB, None),
            ("storage_up", "nas", Some("0")),
            ("storage_available_bytes", "nas", None),
        ],
    );
}

#[test]
fn instance_is_protected_only_if_it_would_fail_over() {
    let (replica_host, other_voter) = (0xb, 0xd);
    let value = |down: Option<u128>, is_refused: bool| {
        let mut inputs = inputs();
        let host = Arc::make_mut(&mut inputs.host);
        host.failover.as_mut().unwrap().silent = down.into_iter().map(uuid::Uuid::from_u128).collect();
        for peer in &mut host.links.as_mut().unwrap().machines {
            peer.state = api::PeerState::Up;
        }
        inputs.refused_replicas = is_refused.then_some(inputs.instances[0].id).into_iter().collect();
        sample(&inputs, "instance_ha_protected", DB).unwrap()
    };

    assert_eq!(value(None, false), "1");
    assert_eq!(value(None, true), "0");
    assert_eq!(value(Some(replica_host), false), "0");
    assert_eq!(value(Some(other_voter), false), "0");
}

#[test]
fn quorum_is_reported_only_with_ha() {
    let mut inputs = inputs();
    Arc::make_mut(&mut inputs.host).failover.as_mut().unwrap().state = HaState::CutOff;
    assert_samples(
        &inputs,
        &[("ha_enabled", "", Some("1")), ("ha_quorum", "", Some("0"))],
    );
    Arc::make_mut(&mut inputs.host).failover = None;
    assert_samples(&inputs, &[("ha_enabled", "", Some("0")), ("ha_quorum", "", None)]);
}

#[test]
fn replication_lag_is_the_age_of_the_replica_unless_it_is_in_sync() {
    const LAG: &str = "replication_lag_seconds";
    let mut inputs = inputs();
    assert_samples(&inputs, &[(LAG, DB, Some("0")), (LAG, WEB, Some("600"))]);

    inputs.instances[0].copy.as_mut().unwrap().sync = Some(SyncState::Stale);
    inputs.instances[1].copy.as_mut().unwrap().taken_at = None;
    assert_samples(&inputs, &[(LAG, DB, Some("3600")), (LAG, WEB, None)]);

    inputs.now = Timestamp::from_unix_ms(0).unwrap();
    assert_samples(&inputs, &[(LAG, DB, Some("0"))]);
}

#[test]
fn scrape_target_replaces_a_wildcard_with_an_address_of_the_host() {
    let mut host: HostInfo = fixture("host");
    let target = |address: &str, host: &HostInfo| scrape_target(address.parse().unwrap(), host);
    assert_eq!(target("127.0.0.1:9766", &host), "127.0.0.1:9766");
    assert_eq!(target("0.0.0.0:9766", &host), "192.0.2.7:9766");
    assert_eq!(target("[::]:9766", &host), "[2001:db8::7]:9766");
    host.addresses.clear();
    assert_eq!(target("0.0.0.0:9766", &host), "atlas:9766");
}

fn exported_names() -> BTreeSet<String> {
    let exposition = collect(&inputs());
    let names = exposition.families().iter().map(|family| {
        assert!(
            !family.get_metric().is_empty(),
            "add {} to the fixture",
            family.name()
        );
        family.name().to_owned()
    });
    names.collect()
}

fn mentioned_names(text: &str) -> BTreeSet<String> {
    let words = text.split(|character: char| !character.is_ascii_alphanumeric() && character != '_');
    words
        .filter(|word| word.starts_with("millpond_"))
        .map(str::to_owned)
        .collect()
}

#[test]
fn rules_and_dashboard_use_only_exported_metrics() {
    let exported = exported_names();
    for text in [
        include_str!("../../../../../../integrations/prometheus/alerts.yml"),
        include_str!("../../../../../../integrations/prometheus/alerts_test.yml"),
        include_str!("../../../../../../integrations/prometheus/dashboard.json"),
    ] {
        let used = mentioned_names(text);
        let missing: Vec<&String> = used.difference(&exported).collect();
        assert!(
            !used.is_empty() && missing.is_empty(),
            "not exported: {missing:?}"
        );
    }
}

#[test]
fn help_lists_exactly_the_exported_metrics() {
    let documented = mentioned_names(include_str!(
        "../../../../../clients/host-runner-cli/src/args/topics/prometheus_metrics.txt"
    ));
    let exported = exported_names();
    let unmatched: Vec<&String> = documented.symmetric_difference(&exported).collect();
    assert!(
        unmatched.is_empty(),
        "update the help of `prometheus scrape`: {unmatched:?}"
    );
}

mod long {
    use std::io::{Seek as _, Write as _};
    use std::process::Command;

    use super::*;

    #[test]
    #[ignore = "long; run `make test-long`"]
    fn promtool_accepts_every_family() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(render(&inputs()).unwrap().as_bytes()).unwrap();
        file.rewind().unwrap();
        let output = Command::new("promtool")
            .args(["check", "metrics"])
            .stdin(file)
            .output();
        let output = output.expect("cannot run promtool; run host-runner/tools/setup.sh test-long");
        assert!(output.status.success(), "{output:?}");
    }
}
