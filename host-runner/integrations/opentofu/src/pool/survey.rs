//! What the hosts of a pool report, and which of them did not answer.

use api::{HostSnapshot, Instance};
use futures::future::join_all;
use uuid::Uuid;

use super::{Host, Pool, find_one};
use crate::error::{Error, Result};

#[derive(Debug)]
pub struct Survey {
    pub reachable: Vec<(Host, HostSnapshot)>,
    pub unreachable: Vec<Host>,
    departed: Vec<Host>,
}

/// An instance and the host that owns it.
#[derive(Debug, Clone)]
pub struct Located {
    pub host: Host,
    pub instance: Instance,
}

impl Pool {
    pub async fn survey(&self) -> Result<Survey> {
        let (departed, members): (Vec<_>, _) =
            self.members().await?.into_iter().partition(|host| host.has_left);
        let (up, mut unreachable): (Vec<_>, Vec<_>) = members.into_iter().partition(|host| host.is_up);
        let snapshots = join_all(up.iter().map(|host| host.agent.snapshot())).await;
        let mut reachable = Vec::new();
        for (host, snapshot) in up.into_iter().zip(snapshots) {
            match snapshot {
                Ok(snapshot) => reachable.push((host, snapshot)),
                Err(error) if error.is_unreachable() => unreachable.push(host),
                Err(error) => return Err(error),
            }
        }
        Ok(Survey {
            reachable,
            unreachable,
            departed,
        })
    }

    /// Finds an instance on whichever host has it now, or its successor after a reinstall. `last_host` is where
    /// it was seen last.
    ///
    /// Returns `None` only if the instance certainly no longer exists, because OpenTofu then forgets it and
    /// creates an empty one.
    pub async fn locate(&self, id: Uuid, name: &str, last_host: Option<Uuid>) -> Result<Option<Located>> {
        if let Some(found) = self.ask_for(id).await? {
            return Ok(Some(found));
        }
        // This is also a second attempt: the hosts answer at different moments, so one round of requests can
        // miss an instance that is changing hosts.
        let survey = self.survey().await?;
        if let Some(found) = survey.instance(id) {
            return Ok(Some(found));
        }
        survey.require_complete(&format!("the instance {name}"))?;
        match last_host {
            Some(host)
                if !survey
                    .hosts()
                    .chain(&survey.departed)
                    .any(|known| known.id == host) =>
            {
                let name = name.to_owned();
                Err(Error::OtherPool { name, host })
            }
            _ => Ok(None),
        }
    }

    /// Asks every host for one instance, which costs much less than a survey. A miss proves nothing.
    async fn ask_for(&self, id: Uuid) -> Result<Option<Located>> {
        let mut requests = Vec::new();
        for host in self.members().await? {
            if host.is_up {
                requests.push(async move {
                    let instance = host.agent.client.instance(&host.agent.context, id).await.ok()?;
                    Some(Located { host, instance })
                });
            }
        }
        let found = join_all(requests).await.into_iter().flatten();
        let owned = found.max_by_key(|found| found.instance.moves);
        Ok(owned.filter(|found| found.instance.reset_to.is_none()))
    }
}

impl Survey {
    fn hosts(&self) -> impl Iterator<Item = &Host> {
        self.reachable
            .iter()
            .map(|(host, _)| host)
            .chain(&self.unreachable)
    }

    pub fn find_host(&self, name_or_id: &str) -> Result<&Host> {
        find_one("host", name_or_id, self.hosts(), |host| (host.id, host.name()))
    }

    /// Returns what the choice of a new instance's host needs.
    pub fn for_placement(&self) -> pool_ops::create::Survey {
        let snapshots = self.reachable.iter().map(|(_, snapshot)| snapshot);
        let name_of = |snapshot: &HostSnapshot| {
            let host = self.hosts().find(|host| host.id == snapshot.host.id);
            host.map_or(snapshot.host.hostname.as_str(), Host::name)
                .to_owned()
        };

        pool_ops::create::Survey::of_snapshots(snapshots, api::Timestamp::default(), name_of)
    }

    /// Fails if a host did not answer, which may have `object`.
    pub fn require_complete(&self, object: &str) -> Result<()> {
        self.unreachable.first().map_or(Ok(()), |host| {
            Err(Error::HostUnreachable {
                host: host.name().to_owned(),
                object: object.to_owned(),
            })
        })
    }

    /// Returns each instance once. If two hosts report it, the higher ownership epoch wins.
    pub fn instances(&self) -> impl Iterator<Item = (&Host, &Instance)> {
        let hosts = self.reachable.iter();
        pool_ops::inventory::deduplicate_instances(
            hosts
                .flat_map(|(host, snapshot)| snapshot.instances.iter().map(move |instance| (host, instance))),
        )
    }

    fn instance(&self, id: Uuid) -> Option<Located> {
        let is_current = |instance: &Instance| instance.id == id && instance.reset_to.is_none();
        let mut instances = self.instances();
        let found = instances.find(|(_, instance)| is_current(instance) || instance.reset_of == Some(id));
        found.map(Located::from)
    }
}

impl From<(&Host, &Instance)> for Located {
    fn from((host, instance): (&Host, &Instance)) -> Self {
        Self {
            host: host.clone(),
            instance: instance.clone(),
        }
    }
}
