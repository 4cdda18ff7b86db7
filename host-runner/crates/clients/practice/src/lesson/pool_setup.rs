//! Reads a lesson's pool from its front matter.

use std::collections::BTreeMap;

use super::mistake::{Mistake, MistakeKind, NameKind};
use super::names::{self, find_group, unknown};
use super::values::{
    CLOCK_EXAMPLE, LOAD_EXAMPLE, REPLICATION_EXAMPLE, Unit, parse_clock, parse_flag, parse_load,
    parse_replication,
};
use super::yaml::{Entry, Fields};
use crate::limits::INSTANCES_MAX;
use crate::pool::PracticePool;
use crate::setup::{
    Automation, HostConfig, InitialInstance, InstanceTemplate, Load, ServiceConfig, Traffic, TrafficStep,
};
use crate::{PoolSetup, Seconds};

const DEFAULT_START_S: Seconds = 9 * 3600;
const DEFAULT_LOAD: Load = Load::Constant { percent: 5.0 };
const GIB: u32 = 1024;

const TEMPLATE_EXAMPLE: &str = "web: {vcpus: 2, memory: 4 GiB}";
const HOST_EXAMPLE: &str = "atlas: {threads: 8, memory: 16 GiB, runs: {web: 2}}";
const SERVICE_EXAMPLE: &str = "shop: {template: web, min: 2, max: 8, cpu: 70%}";
const TRAFFIC_EXAMPLE: &str = "web: {09:00: 2, 12:00: 10}";

/// Reads everything but the schedule.
pub(super) fn read(fields: &Fields<'_>) -> Result<PoolSetup, Mistake> {
    let mut reader = SetupReader {
        setup: PoolSetup {
            seed: whole(fields, "seed", Unit::Count)?.unwrap_or(1),
            start_s: fields
                .read("start", CLOCK_EXAMPLE, parse_clock)?
                .unwrap_or(DEFAULT_START_S),
            hosts: Vec::new(),
            templates: Vec::new(),
            instances: Vec::new(),
            services: Vec::new(),
            traffic: Vec::new(),
            automation: Automation::default(),
            schedule: Vec::new(),
        },
        instance_counts: BTreeMap::new(),
        validates_each_entry: false,
    };
    // The simulator validates a setup as a whole. If it refuses this one, a second and slower pass finds the
    // entry that it objects to.
    let mut locator = SetupReader {
        validates_each_entry: true,
        ..reader.clone()
    };
    reader.read(fields)?;
    if let Err(error) = PracticePool::new(&reader.setup) {
        locator.read(fields)?;
        return Err(MistakeKind::Refused { error }.at(fields.require("hosts")?.line));
    }
    Ok(reader.setup)
}

#[derive(Clone)]
struct SetupReader {
    setup: PoolSetup,
    /// Number of instances so far, by template.
    instance_counts: BTreeMap<String, u32>,
    validates_each_entry: bool,
}

impl SetupReader {
    fn read(&mut self, fields: &Fields<'_>) -> Result<(), Mistake> {
        let hosts = fields.require("hosts")?.entries(HOST_EXAMPLE)?;
        let traffic = fields.entries("traffic", TRAFFIC_EXAMPLE)?;
        self.add_each(hosts, Self::add_host)?;
        self.add_each(fields.entries("templates", TEMPLATE_EXAMPLE)?, |reader, entry| {
            reader.add_template(entry, traffic.iter().any(|group| group.key == entry.key))
        })?;
        self.add_each(hosts, Self::add_instances)?;
        self.add_each(
            fields.entries("replicas", "db-1: borea every 5 min")?,
            Self::add_replica,
        )?;
        self.add_each(fields.entries("services", SERVICE_EXAMPLE)?, Self::add_service)?;
        self.add_each(traffic, Self::add_traffic)?;
        for node in fields.items("automation") {
            let name = names::normalize(&node.text("[ha, rebalancing]")?);
            switch_automation(&mut self.setup.automation, &name, true).map_err(|kind| kind.at(node.line))?;
            self.validate(node.line)?;
        }
        Ok(())
    }

    fn add_each(
        &mut self,
        entries: &[Entry],
        add: impl Fn(&mut Self, &Entry) -> Result<(), Mistake>,
    ) -> Result<(), Mistake> {
        entries.iter().try_for_each(|entry| {
            add(self, entry)?;
            self.validate(entry.line)
        })
    }

    fn validate(&self, line: u32) -> Result<(), Mistake> {
        if self.validates_each_entry {
            PracticePool::new(&self.setup).map_err(|error| MistakeKind::Refused { error }.at(line))?;
        }
        Ok(())
    }

    fn add_host(&mut self, entry: &Entry) -> Result<(), Mistake> {
        let keys = [
            "threads",
            "memory",
            "disk",
            "idle_power",
            "full_power",
            "runs",
            "stopped",
        ];
        let fields = entry.value.fields(&keys, HOST_EXAMPLE)?;
        let watts = |key| fields.read(key, Unit::Watts.example(), |text| Unit::Watts.parse(text));
        self.setup.hosts.push(HostConfig {
            name: entry.key.clone(),
            threads: required_whole(&fields, "threads", Unit::Count)?,
            memory_mib: required_whole(&fields, "memory", Unit::Mib)?,
            disk_mib: whole(&fields, "disk", Unit::Mib)?.unwrap_or(500 * GIB),
            idle_watts: watts("idle_power")?.unwrap_or(25.0),
            full_watts: watts("full_power")?.unwrap_or(75.0),
        });
        Ok(())
    }

    fn add_template(&mut self, entry: &Entry, has_traffic: bool) -> Result<(), Mistake> {
        let keys = ["vcpus", "memory", "disk", "boot", "load", "group", "spread"];
        let fields = entry.value.fields(&keys, TEMPLATE_EXAMPLE)?;
        let spread = fields.read("spread", "yes", parse_flag)?.unwrap_or(false);
        let group = fields.read("group", "web", |text| Some(names::normalize(text)))?;
        self.setup.templates.push(InstanceTemplate {
            name: entry.key.clone(),
            vcpus: required_whole(&fields, "vcpus", Unit::Count)?,
            memory_mib: required_whole(&fields, "memory", Unit::Mib)?,
            disk_mib: whole(&fields, "disk", Unit::Mib)?.unwrap_or(4 * GIB),
            boot_s: whole(&fields, "boot", Unit::Seconds)?.unwrap_or(5),
            load: fields
                .read("load", LOAD_EXAMPLE, parse_load)?
                .unwrap_or(DEFAULT_LOAD),
            group: group.or_else(|| (spread || has_traffic).then(|| entry.key.clone())),
            spread,
        });
        Ok(())
    }

    fn add_instances(&mut self, host: &Entry) -> Result<(), Mistake> {
        for (key, running) in [("runs", true), ("stopped", false)] {
            let Some(counts) = host.value.get(key) else {
                continue;
            };
            for entry in counts.entries("{web: 2}")? {
                let template = self.template(&entry.key, entry.line)?.name.clone();
                for _ in 0..entry.value.read("2", |text| Unit::Count.parse_whole(text))? {
                    if self.setup.instances.len() == INSTANCES_MAX {
                        return Err(MistakeKind::TooMany { max: INSTANCES_MAX }.at(entry.line));
                    }
                    let number = self.instance_counts.entry(template.clone()).or_default();
                    *number += 1;
                    self.setup.instances.push(InitialInstance {
                        name: format!("{template}-{number}"),
                        template: template.clone(),
                        host: host.key.clone(),
                        running,
                        replication: None,
                    });
                }
            }
        }
        Ok(())
    }

    fn add_replica(&mut self, entry: &Entry) -> Result<(), Mistake> {
        let replication = entry.value.read(REPLICATION_EXAMPLE, parse_replication)?;
        names::find(NameKind::Host, &replication.host, &self.setup.hosts, |host| {
            &host.name
        })
        .map_err(|kind| kind.at(entry.line))?;
        let instances = &mut self.setup.instances;
        let Some(instance) = instances.iter_mut().find(|instance| instance.name == entry.key) else {
            let known = instances.iter().map(|instance| &instance.name);
            return Err(unknown(NameKind::Instance, &entry.key, known).at(entry.line));
        };
        instance.replication = Some(replication);
        Ok(())
    }

    fn add_service(&mut self, entry: &Entry) -> Result<(), Mistake> {
        let fields = entry
            .value
            .fields(&["template", "min", "max", "cpu"], SERVICE_EXAMPLE)?;
        let template = fields.require("template")?;
        let template = self
            .template(&names::normalize(&template.text("web")?), template.line)?
            .clone();
        let members_min = required_whole(&fields, "min", Unit::Count)?;
        self.setup.services.push(ServiceConfig {
            name: entry.key.clone(),
            template,
            members_min,
            members_max: whole(&fields, "max", Unit::Count)?.unwrap_or(members_min),
            cpu_percent: whole(&fields, "cpu", Unit::Percent)?,
        });
        Ok(())
    }

    fn add_traffic(&mut self, entry: &Entry) -> Result<(), Mistake> {
        let group = find_group(&self.setup, &entry.key).map_err(|kind| kind.at(entry.line))?;
        let read_step = |step: &Entry| {
            let invalid_time = || MistakeKind::invalid(&step.key, CLOCK_EXAMPLE).at(step.line);
            Ok(TrafficStep {
                from_s: parse_clock(&step.key).ok_or_else(invalid_time)?,
                threads: step.value.read("2.5 threads", |text| Unit::Count.parse(text))?,
            })
        };
        let steps = entry.value.entries(TRAFFIC_EXAMPLE)?.iter().map(read_step);
        let mut steps = steps.collect::<Result<Vec<_>, Mistake>>()?;
        steps.sort_by_key(|step| step.from_s);
        self.setup.traffic.push(Traffic { group, steps });
        Ok(())
    }

    fn template(&self, name: &str, line: u32) -> Result<&InstanceTemplate, Mistake> {
        names::find(NameKind::Template, name, &self.setup.templates, |template| {
            &template.name
        })
        .map_err(|kind| kind.at(line))
    }
}

fn whole(fields: &Fields<'_>, key: &str, unit: Unit) -> Result<Option<u32>, Mistake> {
    fields.read(key, unit.example(), |text| unit.parse_whole(text))
}

fn required_whole(fields: &Fields<'_>, key: &str, unit: Unit) -> Result<u32, Mistake> {
    whole(fields, key, unit)?.ok_or_else(|| fields.missing(key))
}

pub(super) fn switch_automation(
    automation: &mut Automation,
    name: &str,
    enabled: bool,
) -> Result<(), MistakeKind> {
    match name {
        "ha" | "high availability" => automation.high_availability = enabled,
        "rebalancing" => automation.rebalancing = enabled,
        "power saving" => automation.power_saving = enabled,
        _ => {
            return Err(unknown(
                NameKind::Key,
                name,
                ["ha", "rebalancing", "power saving"],
            ));
        }
    }
    Ok(())
}
