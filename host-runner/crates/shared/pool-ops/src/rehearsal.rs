//! Starts a rehearsal: decides the name and the data of each copy, and has the hosts make them as one batch.

use api::client::{ClientError, RequestContext};
use api::{
    ApiError, BackupInfo, BackupLocation, BatchAction, BatchStep, ErrorCode, Instance, RehearsalSource,
    RehearseInstance, RestorePoint, RestoreRequest, StartBatch, Timestamp,
};
use uuid::Uuid;

use crate::batch::Hosts;

const NAME_SUFFIX: &str = "rehearsal";
/// Leaves room in a name for the suffix and a number.
const STEM_CHARS_MAX: usize = 48;

/// What a rehearsal can start from.
#[derive(Debug, Clone, Copy)]
pub struct Originals<'a> {
    /// The instances of the hosts that respond, each with the ID of its host.
    pub instances: &'a [(Uuid, Instance)],
    pub restore_points: &'a [RestorePoint],
}

/// One copy of a rehearsal that has yet to start.
#[derive(Debug, Clone, PartialEq)]
pub struct PlannedCopy<'a> {
    pub original: Uuid,
    pub name: String,
    pub data: CopyData<'a>,
    /// The original as it is now, and the ID of its host.
    present: Option<&'a (Uuid, Instance)>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum CopyData<'a> {
    /// The present state, on the host with this ID.
    Present(Uuid),
    Backup(&'a BackupInfo),
}

impl<'a> Originals<'a> {
    /// Plans the copies of `instances`: as they are now, or from their last restore points until `as_of`.
    ///
    /// # Errors
    /// Fails for the first instance that cannot be copied, because a part of a system is not what was asked for.
    pub fn plan(
        self,
        instances: &[Uuid],
        as_of: Option<Timestamp>,
    ) -> Result<Vec<PlannedCopy<'a>>, ApiError> {
        let mut copies: Vec<PlannedCopy<'a>> = Vec::new();
        for &original in instances {
            if copies.iter().any(|copy| copy.original == original) {
                continue;
            }

            let present = self.instances.iter().find(|(_, other)| other.id == original);
            let (name, data) = self.choose_data(original, present, as_of)?;
            copies.push(PlannedCopy {
                original,
                name: self.free_name(name, &copies),
                data,
                present,
            });
        }
        Ok(copies)
    }

    /// Returns the original's name, and the data for its copy.
    fn choose_data(
        self,
        original: Uuid,
        present: Option<&'a (Uuid, Instance)>,
        as_of: Option<Timestamp>,
    ) -> Result<(&'a str, CopyData<'a>), ApiError> {
        let readable = self.restore_points.iter().filter(|point| !point.needs_key);
        let backups = readable
            .map(|point| &point.info)
            .filter(|backup| backup.instance == original);

        let name = present.map(|(_, instance)| instance.spec.name.as_str());
        let Some(name) = name.or_else(|| Some(&backups.clone().next()?.name)) else {
            let message = format!(
                "cannot rehearse instance {original}: no host that responds has it or a backup of it"
            );
            return Err(ApiError::new(ErrorCode::InstanceNotFound, message));
        };
        let refusal = |why: &str, reason: &str| {
            let error = ApiError::new(ErrorCode::WrongState, format!("cannot rehearse {name}: {reason}"));
            error
                .with("action", "rehearse")
                .with("why", why)
                .with("name", name)
        };

        let data = match (as_of, present) {
            (_, Some((_, instance))) if instance.rehearsal.is_some() => {
                return Err(refusal("is_copy", "it is a copy in a rehearsal itself"));
            }
            (None, Some((host, _))) => CopyData::Present(*host),
            (None, None) => {
                return Err(refusal(
                    "absent",
                    "no host that responds has it; choose a restore point",
                ));
            }
            (Some(time), _) => {
                // Times are shown, and so are given, in whole seconds.
                let earlier = backups.filter(|backup| backup.taken_at.0.as_second() <= time.0.as_second());
                let newest = earlier.max_by_key(|backup| backup.taken_at);
                let missing = || {
                    refusal(
                        "no_restore_point",
                        "it has no restore point from that time or earlier",
                    )
                };
                CopyData::Backup(newest.ok_or_else(missing)?)
            }
        };
        Ok((name, data))
    }

    fn free_name(self, original: &str, planned: &[PlannedCopy<'_>]) -> String {
        let existing = self.instances.iter().map(|(_, instance)| &instance.spec.name);
        let taken: Vec<&String> = existing.chain(planned.iter().map(|copy| &copy.name)).collect();

        let stem: String = original.chars().take(STEM_CHARS_MAX).collect();
        let numbered = (2..taken.len() + 2).map(|number| format!("{stem}-{NAME_SUFFIX}-{number}"));
        let mut names = std::iter::once(format!("{stem}-{NAME_SUFFIX}")).chain(numbered);
        names.find(|name| !taken.contains(&name)).unwrap_or_default()
    }
}

/// The settings that all copies of a rehearsal share.
#[derive(Debug, Clone, Copy)]
pub struct NewRehearsal {
    pub id: Uuid,
    pub lifetime_s: u32,
    /// Any host that responds. It finds the host for the copy of an original that is gone.
    pub entry_host: Uuid,
}

impl NewRehearsal {
    /// Returns the batch that makes and starts `copies`.
    ///
    /// # Errors
    /// Fails if a backup cannot be read, or if a host's agent is too old.
    pub async fn batch(
        self,
        hosts: &impl Hosts,
        context: &RequestContext,
        copies: &[PlannedCopy<'_>],
    ) -> Result<StartBatch, ClientError> {
        let steps = copies.iter().map(|copy| self.step(hosts, context, copy));
        Ok(StartBatch::of(futures::future::try_join_all(steps).await?))
    }

    async fn step(
        self,
        hosts: &impl Hosts,
        context: &RequestContext,
        copy: &PlannedCopy<'_>,
    ) -> Result<BatchStep, ClientError> {
        let (machine, source) = match copy.data {
            CopyData::Present(host) => (host, RehearsalSource::Snapshot(Uuid::now_v7())),
            CopyData::Backup(info) => {
                let (backup, machine) = (info.backup.clone(), info.machine);
                let restore = RestoreRequest {
                    backup: backup.clone(),
                    machine,
                    instance: copy.original,
                    place: BackupLocation::default(),
                    new_name: Some(copy.name.clone()),
                    storage: None,
                };

                let asked = hosts.client(copy.present.map_or(self.entry_host, |(host, _)| *host))?;
                let chosen = asked.choose_restore_host(context, &restore).await?;
                (chosen.id, RehearsalSource::Backup { backup, machine })
            }
        };

        let host = hosts.client(machine)?.host(context).await?;
        let checked = host.check_rehearsal(&host.hostname);
        checked.map_err(|error| ClientError::refused("start a rehearsal", error))?;

        let request = RehearseInstance {
            instance: copy.original,
            name: copy.name.clone(),
            source,
            lifetime_s: self.lifetime_s,
            lan_address: copy.present.and_then(|(_, instance)| instance.lan_address),
        };
        Ok(BatchStep {
            machine,
            name: copy.name.clone(),
            action: BatchAction::Rehearse {
                rehearsal: self.id,
                request,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    const HOST: Uuid = Uuid::from_u128(9);
    const WEB: Uuid = Uuid::from_u128(1);
    const DELETED: Uuid = Uuid::from_u128(2);

    fn instance(id: Uuid, name: &str) -> (Uuid, Instance) {
        let instance = json!({
            "id": id, "generation": 1, "spec": {"name": name, "image": "tiny"}, "wanted_running": true,
            "state": "running", "ports": [], "created_at": "2027-01-01T00:00:00Z",
        });
        (HOST, from_value(instance).unwrap())
    }

    fn point(instance: Uuid, name: &str, day: u8) -> RestorePoint {
        let point = json!({
            "backup": format!("{name}-{day}"), "machine": HOST, "machine_name": "atlas", "instance": instance,
            "name": name, "taken_at": format!("2027-01-{day:02}T02:00:00.700Z"), "taken_by": HOST,
            "target": {"folder": "/mnt/backup"}, "sequence": day, "needs_key": false, "retention": "retained",
        });
        from_value(point).unwrap()
    }

    /// Returns the name and the backup of each copy, or why the plan is refused.
    fn plan(instances: &[Uuid], as_of: Option<&str>) -> Result<Vec<String>, String> {
        let originals = Originals {
            instances: &[instance(WEB, "web"), instance(Uuid::nil(), "web-rehearsal")],
            restore_points: &[
                point(WEB, "web", 6),
                point(WEB, "web", 5),
                point(DELETED, "db", 4),
            ],
        };
        let as_of = as_of.map(|time| from_value(json!(time)).unwrap());

        let describe = |copy: PlannedCopy<'_>| match copy.data {
            CopyData::Present(_) => copy.name,
            CopyData::Backup(info) => format!("{} from {}", copy.name, info.backup),
        };
        match originals.plan(instances, as_of) {
            Ok(copies) => Ok(copies.into_iter().map(describe).collect()),
            Err(error) => Err(json!(error.details["why"]).as_str().unwrap().to_owned()),
        }
    }

    #[test]
    fn instance_is_copied_once_under_a_free_name() {
        assert_eq!(plan(&[WEB, WEB], None).unwrap(), ["web-rehearsal-2"]);
    }

    #[test]
    fn each_copy_gets_the_last_restore_point_until_the_time_as_it_is_shown() {
        assert_eq!(
            plan(&[WEB, DELETED], Some("2027-01-05T02:00:00Z")).unwrap(),
            ["web-rehearsal-2 from web-5", "db-rehearsal from db-4"]
        );
    }

    #[test]
    fn one_instance_without_data_refuses_the_whole_rehearsal() {
        assert_eq!(plan(&[WEB, DELETED], None).unwrap_err(), "absent");
        assert_eq!(
            plan(&[DELETED, WEB], Some("2027-01-04T12:00:00Z")).unwrap_err(),
            "no_restore_point"
        );
    }
}
