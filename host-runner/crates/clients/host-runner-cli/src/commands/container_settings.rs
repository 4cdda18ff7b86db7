//! Applies the options for container images to a spec.

use std::collections::BTreeMap;

use api::{ContainerHealthCheck, ContainerSettings, ErrorCode, InstanceSpec};

use super::client::RequestError;
use super::{refusal, text_file};
use crate::args::ContainerArgs;

/// The options, with their files read.
pub(super) struct ContainerChange {
    settings: ContainerSettings,
    health_interval_s: Option<u32>,
    unset: Vec<String>,
    unset_volumes: Vec<String>,
}

impl ContainerChange {
    pub(super) fn read(args: ContainerArgs) -> Result<Self, RequestError> {
        let invalid = |problem| refusal(ErrorCode::MalformedRequest, problem);
        let file = args
            .env_file
            .map(|path| text_file::read(&path, 2 * ContainerSettings::BYTES_MAX as u64))
            .transpose()?;
        let lines = file
            .iter()
            .flat_map(|text| text.split(['\n', '\r']))
            .map(str::trim_start);
        let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        let split = |line: String| {
            shlex::split(&line).ok_or_else(|| invalid("--command has an unclosed quote".to_owned()))
        };
        let settings = ContainerSettings {
            entrypoint: args
                .entrypoint
                .map(|program| Vec::from_iter(Some(program).filter(|program| !program.is_empty()))),
            command: args.command.map(split).transpose()?,
            environment: variables(lines.chain(args.env.iter().map(String::as_str))).map_err(invalid)?,
            user: args.run_as,
            directory: args.workdir,
            stop_signal: args.stop_signal,
            health_check: args.health_cmd.map(|line| ContainerHealthCheck {
                command: if line.is_empty() {
                    Vec::new()
                } else {
                    vec!["/bin/sh".to_owned(), "-c".to_owned(), line]
                },
                ..ContainerHealthCheck::default()
            }),
            restart: args.restart_policy.map(Into::into),
            volumes: args.volume.into_iter().collect(),
            revision: None,
        };
        Ok(Self {
            settings,
            health_interval_s: args.health_interval,
            unset: args.unset_env,
            unset_volumes: args.unset_volume,
        })
    }

    /// Leaves a spec without settings if it gets none.
    pub(super) fn apply(&self, spec: &mut InstanceSpec) {
        let current = spec.container.as_deref().cloned().unwrap_or_default();
        let mut settings = self.settings.clone().over(current.clone());

        // A new command leaves the check's timing as it is.
        if let Some(given) = &self.settings.health_check {
            let stored = current.health_check.clone().unwrap_or_default();
            settings.health_check = Some(ContainerHealthCheck {
                command: given.command.clone(),
                interval_s: self.health_interval_s.unwrap_or(stored.interval_s),
                ..stored
            });
        }

        settings.environment.retain(|name, _| !self.unset.contains(name));
        for path in &self.unset_volumes {
            settings.volumes.remove(path.trim_end_matches('/'));
        }
        if settings != current {
            spec.container = Some(Box::new(settings));
        }
    }
}

fn variables<'a>(lines: impl Iterator<Item = &'a str>) -> Result<BTreeMap<String, String>, String> {
    let variable = |line: &str| match line.split_once('=') {
        Some((name, value)) => Ok((name.to_owned(), value.to_owned())),
        None => (std::env::var(line).map(|value| (line.to_owned(), value)))
            .map_err(|_| format!("{line:?} is neither NAME=VALUE nor a variable of your environment")),
    };
    lines.map(variable).collect()
}

#[cfg(test)]
mod tests {
    use api::Mib;
    use clap::{Args as _, Command, FromArgMatches as _};

    use super::*;

    #[test]
    fn new_health_command_keeps_the_interval() {
        let mut spec = InstanceSpec::new("web", "nginx:1", 1, Mib(128));
        for line in [
            "set --health-cmd true --health-interval 5",
            "set --health-cmd false",
        ] {
            let matches =
                ContainerArgs::augment_args(Command::new("set")).try_get_matches_from(line.split(' '));
            let args = ContainerArgs::from_arg_matches(&matches.unwrap()).unwrap();
            ContainerChange::read(args).unwrap().apply(&mut spec);
        }

        let check = spec.container.unwrap().health_check.unwrap();
        assert_eq!(
            (check.command.last().unwrap().as_str(), check.interval_s),
            ("false", 5)
        );
    }
}
