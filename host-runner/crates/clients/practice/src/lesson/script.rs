//! The commands of `schedule`, `solution` and `wrong`.
//!
//! A command is read against the pool as it is when the command runs, so it can name what earlier commands
//! created, and change one setting while it keeps the others.

use super::measure::Measure;
use super::mistake::{MistakeKind, NameKind};
use super::names::{self, find_group, unknown};
use super::pool_setup::switch_automation;
use super::values::{
    CLOCK_EXAMPLE, Figure, LOAD_EXAMPLE, REPLICATION_EXAMPLE, Unit, format_clock, parse_clock, parse_load,
    parse_replication,
};
use crate::limits::INSTANCES_MAX;
use crate::setup::{HostConfig, ServiceConfig};
use crate::snapshot::{HostStatus, InstanceStatus};
use crate::{Action, PoolSetup, Seconds, Snapshot};

/// One example for each verb.
const EXAMPLES: [&str; 22] = [
    "create 2 web on atlas",
    "start web-1",
    "stop web-1",
    "delete web-1",
    "migrate web-1 to borea",
    "resize web-1 to 4 vCPUs and 8 GiB",
    "replicate db-1 to borea every 5 min",
    "promote db-1",
    "scale shop min 2 max 8 cpu 70%",
    "set load of web-1 to 80%",
    "enable ha",
    "disable power saving",
    "power off atlas",
    "suspend atlas",
    "wake atlas",
    "isolate atlas and borea",
    "heal network",
    "fill disk of atlas",
    "free disk of atlas",
    "add host delta like atlas",
    "remove host atlas",
    "expect cpu steal is 50%",
];

/// A command whose time is known.
pub(super) struct TimedCommand {
    pub(super) at_s: Seconds,
    /// The normalized words after the time; empty if the command only lets time pass.
    words: String,
}

/// What a command does.
pub(super) enum Effect {
    Apply(Vec<Action>),
    /// Asserts a figure that the lesson's text quotes.
    Expect(Measure, Figure),
}

impl TimedCommand {
    /// Reads a leading `at TIME`, or `wait DURATION`. The time must be from `now_s` to `end_s`.
    pub(super) fn parse(text: &str, now_s: Seconds, end_s: Seconds) -> Result<Self, MistakeKind> {
        let text = names::normalize(text);
        let (at_s, words) = if let Some(rest) = text.strip_prefix("at ") {
            let (time, words) = rest.split_once(' ').unwrap_or((rest, ""));
            let at_s = parse_clock(time.trim_end_matches(','));
            (
                at_s.ok_or_else(|| MistakeKind::invalid(time, CLOCK_EXAMPLE))?,
                words,
            )
        } else if let Some(duration) = text.strip_prefix("wait ") {
            (now_s.saturating_add(whole(Unit::Seconds, duration)?), "")
        } else {
            (now_s, text.as_str())
        };
        if !(now_s..=end_s).contains(&at_s) {
            return Err(MistakeKind::TimeOutOfOrder {
                time: format_clock(at_s),
            });
        }
        let words = words.to_owned();
        Ok(Self { at_s, words })
    }

    pub(super) fn effect(&self, setup: &PoolSetup, pool: &Snapshot) -> Result<Effect, MistakeKind> {
        let scope = Scope { setup, pool };
        let words: Vec<&str> = self
            .words
            .split([' ', ','])
            .filter(|word| !word.is_empty())
            .collect();
        if let Some((measure, figure)) = self
            .words
            .strip_prefix("expect ")
            .and_then(|rest| rest.split_once(" is "))
        {
            let measure = Measure::parse(measure, setup)?;
            let unit = measure.unit();
            let parsed = unit
                .parse_figure(figure)
                .ok_or_else(|| MistakeKind::invalid(figure, unit.example()))?;
            return Ok(Effect::Expect(measure, parsed));
        }
        let actions = match words[..] {
            [] => Vec::new(),
            ["create", template] => scope.create("1", template, None)?,
            ["create", count, template] => scope.create(count, template, None)?,
            ["create", template, "on", host] => scope.create("1", template, Some(host))?,
            ["create", count, template, "on", host] => scope.create(count, template, Some(host))?,
            [verb, ..] => vec![scope.action(&words)?.ok_or_else(|| self.malformed(verb))?],
        };
        Ok(Effect::Apply(actions))
    }

    fn malformed(&self, verb: &str) -> MistakeKind {
        let verb_of = |example: &'static str| example.split(' ').next().unwrap_or_default();
        match EXAMPLES.into_iter().find(|example| verb_of(example) == verb) {
            Some(example) => MistakeKind::invalid(&self.words, example),
            None => unknown(
                NameKind::Command,
                verb,
                EXAMPLES.map(verb_of).into_iter().chain(["at", "wait"]),
            ),
        }
    }
}

/// What the names in a command can refer to.
struct Scope<'a> {
    setup: &'a PoolSetup,
    pool: &'a Snapshot,
}

impl Scope<'_> {
    /// Returns `None` if the words have the form of no command.
    fn action(&self, words: &[&str]) -> Result<Option<Action>, MistakeKind> {
        if let Some(action) = self.instance_action(words)? {
            return Ok(Some(action));
        }
        if let Some(action) = self.host_action(words)? {
            return Ok(Some(action));
        }
        Ok(Some(match *words {
            ["scale", service, ref settings @ ..] if !settings.is_empty() => {
                return Ok(self
                    .scaled(service, settings)?
                    .map(|service| Action::SetService { service }));
            }
            ["set", "traffic", "of", group, "to", ref threads @ ..] => {
                let threads = threads.join(" ");
                Action::SetTraffic {
                    group: find_group(self.setup, group)?,
                    threads: Unit::Count
                        .parse(&threads)
                        .ok_or_else(|| MistakeKind::invalid(&threads, "2.5 threads"))?,
                }
            }
            [verb @ ("enable" | "disable"), ref name @ ..] => {
                let mut automation = self.pool.automation;
                switch_automation(&mut automation, &name.join(" "), verb == "enable")?;
                Action::SetAutomation { automation }
            }
            _ => return Ok(None),
        }))
    }

    fn instance_action(&self, words: &[&str]) -> Result<Option<Action>, MistakeKind> {
        let instance = |name| self.instance(name, None);
        Ok(Some(match *words {
            ["start", name] => Action::StartInstance {
                instance: instance(name)?,
            },
            ["stop", name] => Action::StopInstance {
                instance: instance(name)?,
            },
            ["delete", name] => Action::DeleteInstance {
                instance: instance(name)?,
            },
            ["promote", name] => Action::PromoteReplica {
                instance: instance(name)?,
            },
            ["migrate", name, "to", host] => Action::MigrateInstance {
                instance: instance(name)?,
                host: self.host_name(host)?,
            },
            ["migrate", name, "from", source, "to", host] => Action::MigrateInstance {
                instance: self.instance(name, Some(&self.host_name(source)?))?,
                host: self.host_name(host)?,
            },
            [
                "resize",
                name,
                "to",
                vcpus,
                "vcpu" | "vcpus",
                "and",
                ref memory @ ..,
            ] => Action::ResizeInstance {
                instance: instance(name)?,
                vcpus: whole(Unit::Count, vcpus)?,
                memory_mib: whole(Unit::Mib, &memory.join(" "))?,
            },
            ["replicate", name, "to", ref target @ ..] => {
                let target = target.join(" ");
                let replication = parse_replication(&target)
                    .ok_or_else(|| MistakeKind::invalid(&target, REPLICATION_EXAMPLE))?;
                self.host(&replication.host)?;
                Action::SetReplication {
                    instance: instance(name)?,
                    replication: Some(replication),
                }
            }
            ["set", "load", "of", name, "to", ref load @ ..] => {
                let load = load.join(" ");
                Action::SetLoad {
                    instance: instance(name)?,
                    load: parse_load(&load).ok_or_else(|| MistakeKind::invalid(&load, LOAD_EXAMPLE))?,
                }
            }
            _ => return Ok(None),
        }))
    }

    fn host_action(&self, words: &[&str]) -> Result<Option<Action>, MistakeKind> {
        let host = |name| self.host_name(name);
        Ok(Some(match *words {
            ["power", "off", name] => Action::PowerOffHost { host: host(name)? },
            ["power", "on", name] | ["wake", name] => Action::PowerOnHost { host: host(name)? },
            ["suspend", name] => Action::SuspendHost { host: host(name)? },
            ["remove", "host", name] => Action::RemoveHost { host: host(name)? },
            ["add", "host", name, "like", model] => Action::AddHost {
                host: HostConfig {
                    name: name.to_owned(),
                    ..self.host(model)?.config.clone()
                },
            },
            [verb @ ("fill" | "free"), "disk", "of", name] => Action::SetDiskFull {
                host: host(name)?,
                full: verb == "fill",
            },
            ["isolate", ref names @ ..] if !names.is_empty() => {
                let names = names.iter().copied().filter(|word| *word != "and");
                Action::Partition {
                    hosts: names.map(host).collect::<Result<_, _>>()?,
                }
            }
            ["heal", "network"] => Action::Partition { hosts: Vec::new() },
            _ => return Ok(None),
        }))
    }

    fn create(&self, count: &str, template: &str, host: Option<&str>) -> Result<Vec<Action>, MistakeKind> {
        let count = whole(Unit::Count, count)? as usize;
        if count > INSTANCES_MAX {
            return Err(MistakeKind::TooMany { max: INSTANCES_MAX });
        }
        let template = names::find(NameKind::Template, template, &self.setup.templates, |template| {
            &template.name
        })?;
        let action = Action::CreateInstance {
            template: template.clone(),
            name: None,
            host: host.map(|host| self.host_name(host)).transpose()?,
        };
        Ok(vec![action; count])
    }

    fn scaled(&self, name: &str, settings: &[&str]) -> Result<Option<ServiceConfig>, MistakeKind> {
        let service = names::find(NameKind::Service, name, &self.pool.services, |service| {
            &service.config.name
        })?;
        let mut config = service.config.clone();
        let settings: Vec<_> = settings.iter().copied().filter(|word| *word != "%").collect();
        for setting in settings.chunks(2) {
            match *setting {
                ["min", count] => config.members_min = whole(Unit::Count, count)?,
                ["max", count] => config.members_max = whole(Unit::Count, count)?,
                ["cpu", percent] => config.cpu_percent = Some(whole(Unit::Percent, percent)?),
                _ => return Ok(None),
            }
        }
        Ok(Some(config))
    }

    fn host(&self, name: &str) -> Result<&HostStatus, MistakeKind> {
        names::find(NameKind::Host, name, &self.pool.hosts, |host| &host.config.name)
    }

    fn host_name(&self, name: &str) -> Result<String, MistakeKind> {
        Ok(self.host(name)?.config.name.clone())
    }

    /// Finds an instance by its name. A template's name stands for its newest instance that is not migrating.
    fn instance(&self, name: &str, host: Option<&str>) -> Result<String, MistakeKind> {
        let is_on_host = |instance: &&InstanceStatus| host.is_none_or(|host| instance.host == host);
        let candidates = || self.pool.instances.iter().filter(is_on_host);
        let found = candidates().find(|instance| instance.name == name).or_else(|| {
            candidates().rfind(|instance| instance.template.name == name && instance.migration.is_none())
        });
        found.map(|instance| instance.name.clone()).ok_or_else(|| {
            unknown(
                NameKind::Instance,
                name,
                candidates().map(|instance| &instance.name),
            )
        })
    }
}

fn whole(unit: Unit, text: &str) -> Result<u32, MistakeKind> {
    unit.parse_whole(text)
        .ok_or_else(|| MistakeKind::invalid(text, unit.example()))
}
