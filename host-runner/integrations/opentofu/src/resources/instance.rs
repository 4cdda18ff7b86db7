//! The resource `millpond_instance`.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use api::{
    ApiError, ErrorCode, Instance, InstanceSpec, MigrateInstance, MigrationPhase, PortForwardSpec, RunState,
    StopInstance,
};
use async_trait::async_trait;
use pool_ops::create::{self, Conflicts, CreateError, NewInstances, PlanError, plan_one};
use pool_ops::edit::{self, Downtime};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::guest::Guest;
use super::{Resource, read_clearable};
use crate::error::{Error, Result};
use crate::plugin::proto::Diagnostic;
use crate::plugin::{Attribute, Object, Schema, Type};
use crate::pool::{Located, Pool, find_one};

const KIND: &str = "instance";
/// The attributes that an agent changes only while the instance is stopped.
const OFFLINE_ATTRIBUTES: [&str; 6] = ["name", "image", "vcpus", "memory_mib", "hypervisor", "ssh_keys"];

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
#[serde(default)]
pub struct InstanceResource {
    id: Option<Uuid>,
    name: String,
    #[serde(flatten)]
    guest: Guest,
    ports: Vec<Port>,
    group: Option<String>,
    note: Option<String>,
    running: bool,
    /// Never refreshed, so that a migration or a failover is not drift.
    host: Option<String>,
    current_host: Option<String>,
    current_host_id: Option<Uuid>,
    address: Option<Ipv4Addr>,
    host_ports: BTreeMap<String, u16>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Port {
    guest: u16,
    host: Option<u16>,
    open: Option<bool>,
    public: Option<bool>,
}

#[async_trait]
impl Resource for InstanceResource {
    fn schema() -> Schema {
        let port = vec![
            Attribute::new("guest", Type::Port, "TCP port in the guest.").required(),
            Attribute::new("host", Type::Port, "Port on the host. By default, a free one."),
            Attribute::new("open", Type::Bool, "Whether the LAN can reach the port."),
            Attribute::new(
                "public",
                Type::Bool,
                "Whether the Internet can reach it too. Requires `open`.",
            ),
        ];
        let own = [
            Attribute::new("id", Type::String, "Instance ID.").stable(),
            Attribute::new("name", Type::String, "Instance name.").required(),
            Attribute::new("ports", Type::Objects(port), "Port forwards.").default_empty(),
            Attribute::new(
                "group",
                Type::String,
                "Group whose instances reach each other. Empty for none.",
            )
            .retained(),
            Attribute::new("note", Type::String, "One line of text."),
            Attribute::new("running", Type::Bool, "Whether the instance should run.").default(true),
            Attribute::new(
                "host",
                Type::String,
                "Host to create it on. A new value migrates it.",
            ),
            Attribute::new("current_host", Type::String, "Name of the host that has it now.").computed(),
            Attribute::new("current_host_id", Type::String, "ID of that host.").computed(),
            Attribute::new("address", Type::String, "IPv4 address on the pool network.").stable(),
            Attribute::new("host_ports", Type::Map(&Type::Port), "Host ports by guest port.").computed(),
        ];
        let guest = Guest::attributes()
            .into_iter()
            .map(|attribute| match attribute.name {
                // A container keeps its volumes.
                "image" => attribute
                    .forces_replacement_if(|image| !image.as_str().is_some_and(api::is_container_image)),
                // They only affect the first boot, so leaving them out is no reason to lose the disks.
                "user" | "time_zone" | "user_data" => attribute.retained().forces_replacement(),
                _ => attribute,
            });
        Schema(own.into_iter().chain(guest).collect())
    }

    fn review(prior: Option<&Object>, planned: &Object) -> Result<Option<Diagnostic>> {
        Guest::review(planned)?;
        let Some(prior) = prior else { return Ok(None) };
        let (before, after): (Self, Self) = (prior.to_typed()?, planned.to_typed()?);
        if planned.is_known("disks_mib") && after.guest.shrinks(&before.guest) {
            let detail = Error::DiskShrink(before.name).to_string();
            return Ok(Some(Diagnostic::warning("This update will be refused", detail)));
        }
        let changed = OFFLINE_ATTRIBUTES
            .into_iter()
            .find(|name| prior.get(name) != planned.get(name));
        Ok(changed
            .filter(|_| before.running && after.running)
            .map(|attribute| {
                let detail = format!(
                    "{} shuts down to change `{attribute}`, and keeps its disks.",
                    before.name
                );
                Diagnostic::warning("The instance will restart", detail)
            }))
    }

    async fn create(&mut self, pool: &Pool) -> Result<()> {
        let mut spec = self.guest.new_spec(&self.name);
        self.write_to(&mut spec);
        let turn = pool.placement_turn().await?;
        let survey = pool.survey().await?;
        let host = self
            .host
            .as_deref()
            .map(|name| survey.find_host(name))
            .transpose()?;
        let id = Uuid::now_v7();
        let request = NewInstances {
            host: host.map(|host| host.id),
            start: self.running,
            ..NewInstances::named(spec, [(id, self.name.clone())])
        };

        let placement = survey.for_placement();
        let choose = |conflicts: &Conflicts| plan_one(&placement, &request, conflicts);
        let context = pool.entry().context;
        let send = |planned: create::PlannedInstance| planned.create(&survey, &context, request.start);
        let (host, created) = match create::one(&request, choose, send).await {
            Ok((host, _)) => (host, Ok(())),
            Err(CreateError::Host(host, error)) => (host, Err(error)),
            Err(CreateError::Plan(error)) => return Err(self.plan_error(error)),
        };

        // Without an answer the instance may exist, so the state must know where to look for it.
        let created = survey.find_host(&host.to_string())?.agent.check(created);
        if !created.as_ref().is_err_and(Error::is_refusal) {
            (self.id, self.current_host_id) = (Some(id), Some(host));
        }
        created?;
        drop(turn);
        let settled = self.wait_for_power_state(pool, self.running).await?;
        self.read_from(&settled);
        Ok(())
    }

    async fn refresh(&mut self, pool: &Pool) -> Result<bool> {
        let found = self.locate(pool).await?;
        let found = found.filter(|found| found.instance.state != RunState::Deleting);
        Ok(found.map(|found| self.read_from(&found)).is_some())
    }

    async fn update(&mut self, pool: &Pool, prior: &Self) -> Result<()> {
        self.current_host_id = prior.current_host_id;
        let found = self.require(pool).await?;
        let mut current = prior.clone();
        current.read_from(&found);
        if self.guest.shrinks(&current.guest) {
            return Err(Error::DiskShrink(current.name));
        }
        // First, because the new size may fit only on the new host.
        if let Some(host) = self.host.as_ref().filter(|_| self.host != prior.host) {
            self.migrate(pool, host).await?;
        }
        self.change_spec(pool).await?;
        let settled = self.set_power_state(pool, self.running).await?;
        self.read_from(&settled);
        Ok(())
    }

    async fn delete(&self, pool: &Pool) -> Result<()> {
        let Some(Located { host, instance }) = self.locate(pool).await? else {
            return Ok(());
        };
        let (agent, wait) = (&host.agent, pool.wait());
        agent.check(agent.client.delete(&agent.context, instance.id).await)?;
        // Until it is gone, its name and its image are in use.
        loop {
            match agent.check(agent.client.instance(&agent.context, instance.id).await) {
                Ok(_) => {
                    wait.pause(format!("{} is still being deleted", self.name))
                        .await?;
                }
                Err(error) if error.has_code(ErrorCode::InstanceNotFound) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }

    async fn import(pool: &Pool, name_or_id: &str) -> Result<Self> {
        let survey = pool.survey().await?;
        if name_or_id.parse::<Uuid>().is_err() {
            survey.require_complete(&format!("an instance named {name_or_id}"))?;
        }
        let found = find_one(KIND, name_or_id, survey.instances(), |(_, instance)| {
            (instance.id, &instance.spec.name)
        })?;
        if found.1.spec.placement.service.is_some() {
            let name = found.1.spec.name.clone();
            return Err(Error::Managed {
                name,
                owner: "service",
            });
        }
        let mut resource = Self::default();
        resource.read_from(&found.into());
        Ok(resource)
    }
}

impl InstanceResource {
    fn write_to(&self, spec: &mut InstanceSpec) {
        self.guest.write_to(spec);
        spec.name.clone_from(&self.name);
        spec.ports = self.port_specs();
        spec.placement.group = self.group.clone().filter(|group| !group.is_empty());
        spec.note.clone_from(&self.note);
    }

    fn read_from(&mut self, Located { host, instance }: &Located) {
        let spec = &instance.spec;
        self.id = Some(instance.id);
        self.guest.read_from(spec);
        self.name.clone_from(&spec.name);
        read_clearable(&mut self.group, spec.placement.group.as_deref());
        self.note.clone_from(&spec.note);
        // Otherwise keep the configured spelling: `open` and `public` may be false or absent.
        if spec.ports != self.port_specs() {
            let port = |port: &PortForwardSpec| Port {
                guest: port.guest,
                host: port.host,
                open: port.open.then_some(true),
                public: port.public.then_some(true),
            };
            self.ports = spec.ports.iter().map(port).collect();
        }
        // A guest that has ignored its shutdown is still on, so the next plan shows the difference.
        self.running = (instance.wanted_running && instance.state != RunState::Failed)
            || instance.overdue_shutdown().is_some();
        (self.current_host, self.current_host_id) = (Some(host.name().to_owned()), Some(host.id));
        self.address = instance.address;
        self.host_ports = (instance.ports.iter())
            .map(|port| (port.guest.to_string(), port.host))
            .collect();
    }

    fn port_specs(&self) -> Vec<PortForwardSpec> {
        let spec = |port: &Port| PortForwardSpec {
            guest: port.guest,
            host: port.host,
            open: port.open == Some(true),
            public: port.public == Some(true),
        };
        self.ports.iter().map(spec).collect()
    }

    async fn locate(&self, pool: &Pool) -> Result<Option<Located>> {
        let Some(id) = self.id else { return Ok(None) };
        pool.locate(id, &self.name, self.current_host_id).await
    }

    async fn require(&self, pool: &Pool) -> Result<Located> {
        self.locate(pool).await?.ok_or_else(|| Error::NotFound {
            kind: KIND,
            name: self.name.clone(),
        })
    }

    fn plan_error(&self, error: PlanError) -> Error {
        let name = self.name.clone();

        match error {
            PlanError::NameTaken { .. } => Error::Exists { kind: KIND, name },
            PlanError::NoHost { diagnosis, .. } => Error::NoRoom {
                name,
                reason: diagnosis.to_string(),
            },
            PlanError::UnknownHost(id) => Error::HostUnreachable {
                host: self.host.clone().unwrap_or_else(|| id.to_string()),
                object: format!("room for {name}"),
            },
            other => Error::NoRoom {
                name,
                reason: other.to_string(),
            },
        }
    }

    /// Changes the spec. The host restarts a guest that cannot take the change, unless it is to stop anyway.
    async fn change_spec(&self, pool: &Pool) -> Result<()> {
        let found = if self.running {
            self.require(pool).await?
        } else {
            self.set_power_state(pool, false).await?
        };
        let (agent, current) = (&found.host.agent, &found.instance);
        let mut wanted = current.spec.clone();
        self.write_to(&mut wanted);

        // Of a live resize, only growth is certain to be complete when the request returns.
        let grows_live =
            current.live_resize(&wanted).is_some() && wanted.memory_mib >= current.spec.memory_mib;
        if !current.wanted_running || grows_live || current.spec.can_change_online(&wanted) {
            let saved = edit::save(&agent.client, &agent.context, current, wanted, Downtime::Never);
            return agent.check(saved.await).map(drop);
        }

        let info = agent.check(agent.client.host(&agent.context).await)?;
        let supported = info.check_edit_with_restart(found.host.name());
        supported.map_err(|error| Error::agent(found.host.name(), error))?;
        let saved = edit::save_with_restart(&agent.client, &agent.context, current, wanted);
        agent.check(saved.await).map(drop)
    }

    async fn set_power_state(&self, pool: &Pool, running: bool) -> Result<Located> {
        let Located { host, instance } = self.require(pool).await?;
        let (agent, id) = (&host.agent, instance.id);
        let has_failed = instance.state == RunState::Failed;
        let ignored_shutdown = !running && instance.overdue_shutdown().is_some();
        if ignored_shutdown || (instance.wanted_running && (!running || has_failed)) {
            agent.check(
                agent
                    .client
                    .stop(&agent.context, id, &StopInstance::graceful())
                    .await,
            )?;
        }
        if running && (!instance.wanted_running || has_failed) {
            agent.check(agent.client.start(&agent.context, id).await)?;
        }
        self.wait_for_power_state(pool, running).await
    }

    async fn wait_for_power_state(&self, pool: &Pool, running: bool) -> Result<Located> {
        let wait = pool.wait();
        loop {
            let found = self.require(pool).await?;
            let Instance { state, failure, .. } = &found.instance;
            match (state, failure) {
                (RunState::Running | RunState::Paused, _) if running => return Ok(found),
                (RunState::Stopped, _) if !running => return Ok(found),
                // A guest that has crashed is stopped too, but one that was never created is not usable.
                (RunState::Failed, _) if !running && found.instance.engine.is_some() => return Ok(found),
                (RunState::Failed, Some(failure)) => {
                    let error = ApiError::new(failure.code, failure.message.clone());
                    return Err(Error::agent(found.host.name(), error));
                }
                (_, Some(failure)) if !running && failure.code == ErrorCode::ShutdownTimedOut => {
                    let error = ApiError::new(failure.code, failure.message.clone());
                    return Err(Error::agent(found.host.name(), error));
                }
                _ => {}
            }
            let goal = if running { "started" } else { "stopped" };
            let cause = failure.as_ref().map(|failure| format!(": {}", failure.message));
            wait.pause(format!(
                "{} has not {goal}{}",
                self.name,
                cause.unwrap_or_default()
            ))
            .await?;
        }
    }

    async fn migrate(&self, pool: &Pool, destination: &str) -> Result<()> {
        let machine = pool.survey().await?.find_host(destination)?.id;
        let Located { host, instance } = self.require(pool).await?;
        if host.id == machine {
            return Ok(());
        }
        let (agent, request) = (&host.agent, MigrateInstance { machine });
        agent.check(
            agent
                .client
                .migrate_instance(&agent.context, instance.id, &request)
                .await,
        )?;
        let wait = pool.wait();
        loop {
            let Located { host, instance } = self.require(pool).await?;
            if host.id == machine {
                return Ok(());
            }
            let problem = match instance.moving {
                Some(migration) if migration.step != MigrationPhase::Failed => {
                    wait.pause(format!("{} is still migrating", self.name)).await?;
                    continue;
                }
                migration => migration.and_then(|migration| migration.problem),
            };
            let cancelled = || ApiError::new(ErrorCode::Cancelled, "the migration was cancelled");
            return Err(Error::agent(host.name(), problem.unwrap_or_else(cancelled)));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::plugin::Plan;

    fn base() -> Value {
        json!({"name": "web", "image": "tiny-linux", "memory_mib": 128, "disks_mib": [64], "user": "ada"})
    }

    fn plan(prior: Option<&Object>, config: &Value) -> Plan {
        Plan::new(
            &InstanceResource::schema(),
            prior,
            &Object::from_typed(config).unwrap(),
        )
    }

    #[test]
    fn container_changes_its_image_in_place() {
        let config = |image| json!({"name": "db", "image": image, "memory_mib": 128});
        let prior = plan(None, &config("postgres:16.3")).state;
        assert!(
            plan(Some(&prior), &config("postgres:16.4"))
                .replaced_by
                .is_empty()
        );
        assert_eq!(plan(Some(&prior), &config("debian-13")).replaced_by, ["image"]);
    }

    #[test]
    fn plan_predicts_replacements_and_restarts() {
        let existing: InstanceResource = plan(None, &base()).state.to_typed().unwrap();
        let (prior, spec) = (
            Object::from_typed(&existing).unwrap(),
            existing.guest.new_spec("web"),
        );
        for (attribute, value, effect) in [
            ("image", json!("debian-13"), "replace"),
            ("user", json!("bob"), "replace"),
            ("time_zone", json!("UTC"), "replace"),
            ("user_data", json!("#!/bin/sh"), "replace"),
            ("name", json!("www"), "restart"),
            ("vcpus", json!(2), "restart"),
            ("memory_mib", json!(256), "restart"),
            ("hypervisor", json!("qemu"), "restart"),
            ("ssh_keys", json!(["ssh-ed25519 A"]), "restart"),
            ("user", Value::Null, "online"),
            ("disks_mib", json!([128, 64]), "online"),
            ("ports", json!([{"guest": 80}]), "online"),
            ("group", json!("shop"), "online"),
            ("note", json!("Ada's"), "online"),
            ("host", json!("borea"), "online"),
        ] {
            let mut config = base();
            config[attribute] = value;
            let plan = plan(Some(&prior), &config);
            assert_eq!(!plan.replaced_by.is_empty(), effect == "replace", "{attribute}");
            if effect != "replace" {
                let warning = InstanceResource::review(Some(&prior), &plan.state).unwrap();
                let planned: InstanceResource = plan.state.to_typed().unwrap();
                assert_eq!(warning.is_some(), effect == "restart", "{attribute}");

                let mut wanted = spec.clone();
                planned.write_to(&mut wanted);
                assert_eq!(
                    spec.can_change_online(&wanted),
                    effect != "restart",
                    "{attribute}"
                );
            }
        }
    }

    #[test]
    fn cloud_init_settings_without_a_user_are_refused() {
        let config =
            json!({"name": "web", "image": "tiny-linux", "memory_mib": 128, "user_data": "#!/bin/sh"});
        let reviewed = InstanceResource::review(None, &plan(None, &config).state);
        assert!(matches!(reviewed, Err(Error::InvalidArguments(_))));
    }
}
