//! Checks of names, numbers and list lengths that do not depend on the state of a pool.

use std::collections::BTreeSet;

use crate::limits::{
    ACTIONS_MAX, HOSTS_MAX, INSTANCES_MAX, NAME_CHARS_MAX, TEMPLATES_MAX, TIME_MAX_S, TRAFFIC_STEPS_MAX,
};
use crate::setup::{HostConfig, InstanceTemplate, Load, Replication, ServiceConfig, Traffic};
use crate::{Action, ActionError, PoolSetup};

const THREADS_MAX: u32 = 1_024;
/// 16 TiB. The sum over all instances still fits in a `u32`.
const SIZE_MIB_MAX: u32 = 16 << 20;
const WATTS_MAX: f64 = 100_000.0;
const BOOT_S_MAX: u32 = 3_600;
const TRAFFIC_THREADS_MAX: f64 = 100_000.0;
/// The agent's limits.
const MEMBERS_MAX: u32 = 50;
const REPLICATION_MINUTES_MAX: u32 = 10_080;

pub(crate) fn check_setup(setup: &PoolSetup) -> Result<(), ActionError> {
    check_range("start_s", setup.start_s, 0, TIME_MAX_S)?;
    setup.hosts.iter().try_for_each(check_host)?;
    check_count("templates", setup.templates.len(), TEMPLATES_MAX)?;
    setup.templates.iter().try_for_each(check_template)?;
    check_unique(setup.templates.iter().map(|template| &template.name))?;
    for instance in &setup.instances {
        check_name(&instance.name)?;
        instance.replication.iter().try_for_each(check_replication)?;
    }
    setup.services.iter().try_for_each(check_service)?;
    check_unique(setup.services.iter().map(|service| &service.name))?;
    setup.traffic.iter().try_for_each(check_traffic)?;
    check_unique(setup.traffic.iter().map(|traffic| &traffic.group))?;
    check_count("scheduled actions", setup.schedule.len(), ACTIONS_MAX)?;
    setup.schedule.iter().try_for_each(|scheduled| {
        check_range("at_s", scheduled.at_s, 0, TIME_MAX_S)?;
        check_action(&scheduled.action)
    })
}

pub(crate) fn check_action(action: &Action) -> Result<(), ActionError> {
    match action {
        Action::AddHost { host } => check_host(host),
        Action::Partition { hosts } => check_count("hosts", hosts.len(), HOSTS_MAX),
        Action::CreateInstance { template, name, .. } => {
            check_template(template)?;
            name.as_deref().map_or(Ok(()), check_name)
        }
        Action::ResizeInstance {
            vcpus, memory_mib, ..
        } => check_size(*vcpus, *memory_mib),
        Action::SetLoad { load, .. } => check_load(*load),
        Action::SetReplication { replication, .. } => replication.iter().try_for_each(check_replication),
        Action::SetService { service } => check_service(service),
        Action::SetTraffic { group, threads } => {
            check_name(group)?;
            check_range("threads", *threads, 0.0, TRAFFIC_THREADS_MAX)
        }
        Action::ExecutePlan { wake, steps, suspend } => {
            check_count("hosts", wake.len().max(suspend.len()), HOSTS_MAX)?;
            // A plan may migrate an instance twice, to make room for another.
            let migrations = steps.iter().map(|step| step.len().max(1)).sum();
            check_count("planned migrations", migrations, 2 * INSTANCES_MAX)
        }
        Action::RemoveHost { .. }
        | Action::PowerOffHost { .. }
        | Action::PowerOnHost { .. }
        | Action::SuspendHost { .. }
        | Action::SetDraining { .. }
        | Action::SetDiskFull { .. }
        | Action::StartInstance { .. }
        | Action::StopInstance { .. }
        | Action::DeleteInstance { .. }
        | Action::MigrateInstance { .. }
        | Action::PromoteReplica { .. }
        | Action::DeleteService { .. }
        | Action::SetAutomation { .. } => Ok(()),
    }
}

pub(crate) fn check_count(what: &str, count: usize, max: usize) -> Result<(), ActionError> {
    if count <= max {
        return Ok(());
    }
    Err(ActionError::TooMany {
        what: what.to_owned(),
        max: saturating_u32(max),
    })
}

/// NaN is outside every range.
pub(crate) fn check_range<T: Into<f64>>(field: &str, value: T, min: T, max: T) -> Result<(), ActionError> {
    let (min, max) = (min.into(), max.into());
    if (min..=max).contains(&value.into()) {
        return Ok(());
    }
    Err(ActionError::OutOfRange {
        field: field.to_owned(),
        min,
        max,
    })
}

pub(crate) fn saturating_u32(number: impl TryInto<u32>) -> u32 {
    number.try_into().unwrap_or(u32::MAX)
}

fn check_name(name: &str) -> Result<(), ActionError> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if (1..=NAME_CHARS_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(ActionError::InvalidName {
        name: name.chars().take(2 * NAME_CHARS_MAX).collect(),
    })
}

fn check_unique<'a>(mut names: impl Iterator<Item = &'a String>) -> Result<(), ActionError> {
    let mut seen = BTreeSet::new();
    let duplicate = names.find(|name| !seen.insert(*name));
    duplicate.map_or(Ok(()), |name| Err(ActionError::NameInUse { name: name.clone() }))
}

fn check_host(host: &HostConfig) -> Result<(), ActionError> {
    check_name(&host.name)?;
    check_range("threads", host.threads, 1, THREADS_MAX)?;
    check_range("memory_mib", host.memory_mib, 1, SIZE_MIB_MAX)?;
    check_range("disk_mib", host.disk_mib, 0, SIZE_MIB_MAX)?;
    check_range("idle_watts", host.idle_watts, 0.0, WATTS_MAX)?;
    check_range("full_watts", host.full_watts, host.idle_watts, WATTS_MAX)
}

fn check_size(vcpus: u32, memory_mib: u32) -> Result<(), ActionError> {
    check_range("vcpus", vcpus, 1, THREADS_MAX)?;
    check_range("memory_mib", memory_mib, 1, SIZE_MIB_MAX)
}

fn check_template(template: &InstanceTemplate) -> Result<(), ActionError> {
    check_name(&template.name)?;
    template.group.as_deref().map_or(Ok(()), check_name)?;
    check_size(template.vcpus, template.memory_mib)?;
    check_range("disk_mib", template.disk_mib, 0, SIZE_MIB_MAX)?;
    check_range("boot_s", template.boot_s, 0, BOOT_S_MAX)?;
    check_load(template.load)
}

fn check_load(load: Load) -> Result<(), ActionError> {
    let check_span = |low: f64, high: f64| {
        check_range("low_percent", low, 0.0, 100.0)?;
        check_range("high_percent", high, low, 100.0)
    };
    match load {
        Load::Constant { percent } => check_range("percent", percent, 0.0, 100.0),
        Load::Daily {
            low_percent,
            high_percent,
            peak_hour,
        } => {
            check_span(low_percent, high_percent)?;
            check_range("peak_hour", peak_hour, 0.0, 24.0)
        }
        Load::Bursts {
            low_percent,
            high_percent,
        } => check_span(low_percent, high_percent),
    }
}

fn check_replication(replication: &Replication) -> Result<(), ActionError> {
    let minutes = replication.every_minutes;
    check_range("every_minutes", minutes, 1, REPLICATION_MINUTES_MAX)
}

fn check_service(service: &ServiceConfig) -> Result<(), ActionError> {
    check_name(&service.name)?;
    check_template(&service.template)?;
    check_range("members_min", service.members_min, 1, MEMBERS_MAX)?;
    check_range(
        "members_max",
        service.members_max,
        service.members_min,
        MEMBERS_MAX,
    )?;
    (service.cpu_percent).map_or(Ok(()), |percent| check_range("cpu_percent", percent, 1, 100))
}

fn check_traffic(traffic: &Traffic) -> Result<(), ActionError> {
    check_name(&traffic.group)?;
    check_count("traffic steps", traffic.steps.len(), TRAFFIC_STEPS_MAX)?;
    let mut earliest_s = 0;
    for step in &traffic.steps {
        check_range("from_s", step.from_s, earliest_s, TIME_MAX_S)?;
        check_range("threads", step.threads, 0.0, TRAFFIC_THREADS_MAX)?;
        earliest_s = step.from_s;
    }
    Ok(())
}
