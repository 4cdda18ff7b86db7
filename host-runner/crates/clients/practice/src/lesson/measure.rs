//! What goals, hints and `expect` can measure on a pool.

use std::collections::BTreeSet;

use planner::placement::{Policy, Recoverability};

use super::mistake::{MistakeKind, NameKind};
use super::names::{self, find_group, groups, unknown};
use super::values::Unit;
use crate::pool::PracticePool;
use crate::snapshot::{GroupStatus, HostStatus, InstanceStatus, PowerState, RunState};
use crate::{Action, PoolSetup, Seconds, Snapshot};

/// How long the pool gets to recover from a trial failure.
const RECOVERY_TIME_S: Seconds = 300;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Metric {
    Running,
    Instances,
    Vcpus,
    HostsUsed,
    Survivors,
    Downtime,
    LostWrites,
    CpuSteal,
    Unserved,
    Dropped,
    Shortfall,
    Latency,
    CpuUtilization,
    FreeMemory,
    LargestFreeMemory,
    FreeDisk,
    Power,
    PoweredHosts,
    HostsWithoutQuorum,
    UnrecoverableHosts,
    Migrations,
    Failovers,
    InstanceHours,
    Energy,
    MeanCpuUtilization,
    MeanCpuSteal,
}

/// What may follow the name of a metric.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    /// An optional instance, template, group or service, and an optional `on HOST`.
    Instances,
    /// A group or a service.
    Group,
    /// An optional `on HOST`.
    Hosts,
    /// Nothing.
    Pool,
}

const METRICS: [(&str, Metric, Scope, Unit); 26] = [
    ("running", Metric::Running, Scope::Instances, Unit::Count),
    ("instances", Metric::Instances, Scope::Instances, Unit::Count),
    ("vcpus", Metric::Vcpus, Scope::Instances, Unit::Count),
    ("hosts running", Metric::HostsUsed, Scope::Instances, Unit::Count),
    ("survivors", Metric::Survivors, Scope::Instances, Unit::Count),
    ("downtime", Metric::Downtime, Scope::Instances, Unit::Seconds),
    ("lost writes", Metric::LostWrites, Scope::Instances, Unit::Seconds),
    ("cpu steal", Metric::CpuSteal, Scope::Instances, Unit::Percent),
    ("unserved", Metric::Unserved, Scope::Group, Unit::Percent),
    ("dropped", Metric::Dropped, Scope::Group, Unit::Percent),
    ("shortfall", Metric::Shortfall, Scope::Group, Unit::Seconds),
    ("latency", Metric::Latency, Scope::Group, Unit::Milliseconds),
    (
        "cpu utilization",
        Metric::CpuUtilization,
        Scope::Hosts,
        Unit::Percent,
    ),
    ("free memory", Metric::FreeMemory, Scope::Hosts, Unit::Mib),
    (
        "largest free memory",
        Metric::LargestFreeMemory,
        Scope::Pool,
        Unit::Mib,
    ),
    ("free disk", Metric::FreeDisk, Scope::Hosts, Unit::Mib),
    ("power", Metric::Power, Scope::Hosts, Unit::Watts),
    ("powered hosts", Metric::PoweredHosts, Scope::Pool, Unit::Count),
    (
        "hosts without quorum",
        Metric::HostsWithoutQuorum,
        Scope::Pool,
        Unit::Count,
    ),
    (
        "unrecoverable hosts",
        Metric::UnrecoverableHosts,
        Scope::Pool,
        Unit::Count,
    ),
    ("migrations", Metric::Migrations, Scope::Pool, Unit::Count),
    ("failovers", Metric::Failovers, Scope::Pool, Unit::Count),
    ("instance hours", Metric::InstanceHours, Scope::Pool, Unit::Hours),
    ("energy", Metric::Energy, Scope::Pool, Unit::Kwh),
    (
        "mean cpu utilization",
        Metric::MeanCpuUtilization,
        Scope::Pool,
        Unit::Percent,
    ),
    ("mean cpu steal", Metric::MeanCpuSteal, Scope::Pool, Unit::Percent),
];

/// A metric, and the part of the pool that it applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Measure {
    metric: Metric,
    unit: Unit,
    subject: Option<String>,
    host: Option<String>,
}

impl Measure {
    /// Reads `METRIC [SUBJECT] [on HOST]`.
    pub(super) fn parse(text: &str, setup: &PoolSetup) -> Result<Self, MistakeKind> {
        let text = names::normalize(text);
        let (rest, host) = text
            .split_once(" on ")
            .map_or((text.as_str(), None), |(rest, host)| (rest, Some(host)));
        let find = |name: &str| METRICS.into_iter().find(|metric| metric.0 == name);
        let with_subject = || {
            rest.rsplit_once(' ')
                .and_then(|(name, subject)| Some((find(name)?, Some(subject))))
        };
        let ((name, metric, scope, unit), subject) = find(rest)
            .map(|metric| (metric, None))
            .or_else(with_subject)
            .ok_or_else(|| unknown(NameKind::Measure, rest, METRICS.map(|metric| metric.0)))?;
        let subject = match (scope, subject, host) {
            (Scope::Instances, Some(subject), _) => Some(find_instances(setup, subject)?),
            (Scope::Group, Some(group), None) => Some(find_group(setup, group)?),
            (Scope::Instances | Scope::Hosts, None, _) | (Scope::Pool, None, None) => None,
            (Scope::Group, ..) => return Err(MistakeKind::invalid(&text, &format!("{name} web"))),
            (Scope::Hosts, ..) => return Err(MistakeKind::invalid(&text, &format!("{name} on atlas"))),
            (Scope::Pool, ..) => return Err(MistakeKind::invalid(&text, name)),
        };
        let host = host.map(|host| names::find(NameKind::Host, host, &setup.hosts, |host| &host.name));
        let host = host.transpose()?.map(|host| host.name.clone());
        Ok(Self {
            metric,
            unit,
            subject,
            host,
        })
    }

    pub(super) fn unit(&self) -> Unit {
        self.unit
    }

    /// Returns whether the value is a total that never falls, so that exceeding a limit is final.
    pub(super) fn is_cumulative(&self) -> bool {
        use Metric::{Downtime, Energy, Failovers, InstanceHours, LostWrites, Migrations, Shortfall};
        self.host.is_none()
            && matches!(
                self.metric,
                Downtime | LostWrites | Shortfall | Migrations | Failovers | InstanceHours | Energy
            )
    }

    /// Measures `pool`, of which `snapshot` is the current state.
    pub(super) fn value(&self, pool: &PracticePool, snapshot: &Snapshot) -> Option<f64> {
        let totals = &snapshot.totals;
        let instances = || self.instances(snapshot);
        let powered = || self.hosts(snapshot).filter(|host| host.power == PowerState::On);
        let free_memory =
            |host: &HostStatus| host.config.memory_mib.saturating_sub(host.memory_allocated_mib);
        let free_disk = |host: &HostStatus| host.config.disk_mib.saturating_sub(host.disk_allocated_mib);
        Some(match self.metric {
            Metric::Running => count(self.serving(snapshot)),
            Metric::Instances => count(instances()),
            Metric::Vcpus => sum(self.serving(snapshot).map(|instance| instance.template.vcpus)),
            Metric::HostsUsed => count(
                self.serving(snapshot)
                    .map(|instance| &instance.host)
                    .collect::<BTreeSet<_>>(),
            ),
            Metric::Survivors => self.survivors(pool, snapshot),
            Metric::Downtime => instances().map(|instance| instance.downtime_s).max()?.into(),
            Metric::LostWrites => instances().map(|instance| instance.lost_writes_s).max()?.into(),
            Metric::CpuSteal => missing_percent(
                sum(instances().map(|instance| instance.used_threads)),
                sum(instances().map(|instance| instance.demanded_threads)),
            ),
            Metric::Unserved => self
                .group(snapshot)
                .map(|group| missing_percent(group.served_threads, group.demanded_threads))?,
            Metric::Dropped => self.group(snapshot)?.dropped_percent,
            Metric::Shortfall => self.group(snapshot)?.shortfall_s.into(),
            Metric::Latency => self.group(snapshot)?.latency_ms?,
            Metric::CpuUtilization => {
                let threads =
                    Some(sum(powered().map(|host| host.config.threads))).filter(|threads| *threads > 0.0)?;
                100.0 * sum(powered().map(|host| host.used_threads)) / threads
            }
            Metric::FreeMemory => sum(powered().map(free_memory)),
            Metric::LargestFreeMemory => powered().map(free_memory).max()?.into(),
            Metric::FreeDisk => sum(powered().filter(|host| !host.disk_full).map(free_disk)),
            Metric::Power => sum(self.hosts(snapshot).map(|host| host.watts)),
            Metric::PoweredHosts => count(powered()),
            Metric::HostsWithoutQuorum => count(powered().filter(|host| !host.has_quorum)),
            Metric::UnrecoverableHosts => unrecoverable_hosts(pool)?,
            Metric::Migrations => totals.migrations.into(),
            Metric::Failovers => totals.failovers.into(),
            Metric::InstanceHours => totals.instance_hours,
            Metric::Energy => totals.energy_kwh,
            Metric::MeanCpuUtilization => totals.cpu_utilization_percent,
            Metric::MeanCpuSteal => totals.cpu_steal_percent,
        })
    }

    fn includes_host(&self, name: &str) -> bool {
        self.host.as_ref().is_none_or(|host| host == name)
    }

    fn hosts<'a>(&'a self, snapshot: &'a Snapshot) -> impl Iterator<Item = &'a HostStatus> {
        snapshot
            .hosts
            .iter()
            .filter(|host| self.includes_host(&host.config.name))
    }

    fn instances<'a>(&'a self, snapshot: &'a Snapshot) -> impl Iterator<Item = &'a InstanceStatus> {
        snapshot.instances.iter().filter(|instance| {
            let template = &instance.template;
            // Students choose the names of their instances, so only a numbered name identifies one.
            let is_named =
                |subject: &String| instance.name == *subject && template_of(subject) == Some(&template.name);
            let is_member = |subject| {
                [
                    Some(&template.name),
                    template.group.as_ref(),
                    instance.service.as_ref(),
                ]
                .contains(&Some(subject))
            };
            self.includes_host(&instance.host)
                && self
                    .subject
                    .as_ref()
                    .is_none_or(|subject| is_member(subject) || is_named(subject))
        })
    }

    /// Returns the instances that clients can use.
    fn serving<'a>(&'a self, snapshot: &'a Snapshot) -> impl Iterator<Item = &'a InstanceStatus> {
        let is_isolated = |name: &str| {
            snapshot
                .hosts
                .iter()
                .any(|host| host.config.name == name && host.isolated)
        };
        self.instances(snapshot)
            .filter(move |instance| instance.state == RunState::Running && !is_isolated(&instance.host))
    }

    fn group<'a>(&self, snapshot: &'a Snapshot) -> Option<&'a GroupStatus> {
        snapshot
            .groups
            .iter()
            .find(|group| Some(&group.name) == self.subject.as_ref())
    }

    /// Fails each host in turn on a copy of the pool, and returns the fewest instances that serve afterwards.
    fn survivors(&self, pool: &PracticePool, snapshot: &Snapshot) -> f64 {
        let after_failure = snapshot.hosts.iter().filter_map(|host| {
            let mut fork = pool.clone();
            let host = host.config.name.clone();
            fork.apply(&Action::PowerOffHost { host }).ok()?;
            fork.advance_to(snapshot.now_s + RECOVERY_TIME_S);
            Some(count(self.serving(&fork.snapshot())))
        });
        after_failure.fold(count(self.serving(snapshot)), f64::min)
    }
}

/// Counts the hosts whose instances the planner could not place on the other hosts.
fn unrecoverable_hosts(pool: &PracticePool) -> Option<f64> {
    let state = planner::Pool::new(&pool.inventory(), pool.now_s().into()).ok()?;
    let hosts = Recoverability::new(&state, &Policy::default()).unrecoverable();
    u32::try_from(hosts).ok().map(f64::from)
}

/// Returns `web` for `web-1`.
fn template_of(instance: &str) -> Option<&str> {
    let (template, number) = instance.rsplit_once('-')?;
    number.parse::<u32>().is_ok().then_some(template)
}

fn find_instances(setup: &PoolSetup, name: &str) -> Result<String, MistakeKind> {
    let templates = setup.templates.iter().map(|template| template.name.as_str());
    let instances = setup.instances.iter().map(|instance| instance.name.as_str());
    let known: Vec<_> = templates.chain(groups(setup)).chain(instances).collect();
    names::find(NameKind::Instance, name, &known, |name| name).map(|name| (*name).to_owned())
}

fn count(items: impl IntoIterator) -> f64 {
    sum(items.into_iter().map(|_| 1.0))
}

/// Unlike [`Iterator::sum`], gives positive zero for no values.
fn sum(values: impl Iterator<Item: Into<f64>>) -> f64 {
    values.fold(0.0, |total, value| total + value.into())
}

fn missing_percent(supplied: f64, demanded: f64) -> f64 {
    if supplied < demanded {
        100.0 * (1.0 - supplied / demanded)
    } else {
        0.0
    }
}
