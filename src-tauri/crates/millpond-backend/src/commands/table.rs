//! Every command of the app, declared once: its arguments, its result, its [subject](super::subject) and its code.
//!
//! A command's name is that of its variant in snake case. A plain call to one host needs no row here; see
//! [`AgentCall`].

use std::net::SocketAddr;
use std::sync::Arc;

use api::client::RequestContext;
use api::{
    AppDefinition, AppProject, AuditPage, BackupInfo, BackupLocation, BatchStepStatus, CreateToken,
    CreatedToken, DownloadImage, GroupFirewall, HardwareConfig, IngressPort, Instance, LogLine, MetricsRange,
    PoolToken, PowerAction, Role, SavedGroupFirewall, SavedUser, ScalingSchedule, ServiceBudget,
    ServiceScale, ServiceSpec, SetFirewall, SetPoolAutomation, SetUsers, StackPlan, StackTemplate,
};
use compose::{AppSize, NamedProject};
use futures::future::BoxFuture;
use planner::placement::PlacementPreview;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use ts_rs::TS;
use uuid::Uuid;

use super::agent_call::AgentCall;
use super::app_state::{list_activity, reconnect, remove_host, save_settings};
use super::subject::{Subject, across_pools, read, write};
use crate::app::App;
use crate::cluster::history::{incidents, instance_history};
use crate::cluster::{
    checklist, firewall, ha, image_sources, ingress, maintenance, membership, mesh, notifications,
    plan_control, plans, power, prometheus, scheduling, tasks, tokens, uninstall,
};
#[allow(
    clippy::wildcard_imports,
    reason = "the table names most types of the contract"
)]
use crate::contract::*;
use crate::error::AppError;
use crate::hosts::{self, discovery, port_tunnels, releases, upgrade};
use crate::instances::compose_apps::AppLaunch;
use crate::instances::{
    self, batch, compose_apps, create, export, migration, recycle_bin, rehearsals, snapshots, update,
};
use crate::services::{self, stacks};
use crate::ssh::{default_login, uploads};
use crate::storage::{backup_files, backups, images, pools, template_files, templates};
use crate::users::{self, classes, qr};
use crate::{cross_pool, metrics, recovery, vm_import};

macro_rules! commands {
    (|$app:ident, $context:ident| $(
        $(#[doc = $doc:literal])*
        $(#[serde($naming:ident = $wire_name:literal)])?
        $name:ident { $($(#[$attribute:meta])* $field:ident: $type:ty),* $(,)? } -> $result:ty, $subject:expr
            => $code:expr;
    )*) => {
        /// A command from the UI.
        ///
        /// A host argument is the host's id in this desktop's pool, unless stated otherwise. A command on an instance
        /// names the host that has the instance. A command on a service or stack can name any host that knows the
        /// service or stack.
        #[derive(Debug, Clone, PartialEq, Serialize, Deserialize, TS)]
        #[serde(tag = "name", content = "args", rename_all = "snake_case", deny_unknown_fields)]
        #[ts(rename = "AppCommand")]
        pub enum Command {
            $(
                $(#[doc = $doc])*
                $(#[serde($naming = $wire_name)])?
                $name { $($(#[$attribute])* $field: $type),* },
            )*
            /// Only a [`CommandRequest`](super::CommandRequest) deserializes to this.
            #[serde(skip)]
            AgentCall(AgentCall),
        }

        /// Result type of each command, keyed by the command's name. Used only to generate TypeScript.
        #[derive(Debug, TS)]
        #[ts(rename = "AppCommandResults", rename_all = "snake_case")]
        #[expect(dead_code, non_snake_case, reason = "only used to generate a TypeScript type")]
        pub struct CommandResults {
            $($name: $result,)*
        }

        impl Command {
            pub(super) fn name(&self) -> &'static str {
                match self {
                    $(Self::$name { .. } => stringify!($name),)*
                    Self::AgentCall(call) => call.name(),
                }
            }

            #[expect(unused_variables, reason = "a subject names only some arguments")]
            pub(super) fn subject(&self) -> Subject {
                match self {
                    $(Self::$name { $($field),* } => $subject,)*
                    Self::AgentCall(call) => call.subject(),
                }
            }

            /// The future is boxed because it is large, and so that callers in other crates do not compile it again.
            pub(super) fn run<'a>(self, $app: &'a Arc<App>, $context: &'a RequestContext) -> BoxFuture<'a, Result<Value, AppError>> {
                Box::pin(async move {
                    match self {
                        $(Self::$name { $($field),* } => Ok(serde_json::to_value::<$result>($code)?),)*
                        Self::AgentCall(call) => call.run($app, $context).await,
                    }
                })
            }
        }
    };
}

commands! { |app, context|
    /// Returns everything that the UI needs for its first render.
    WindowOpen {} -> InitialState, read() => app.initial_state().await;

    /// Returns a snapshot of the pool view.
    PoolGet {} -> PoolSnapshot, read() => app.pool().snapshot();

    /// Lists the templates.
    TemplatesList {} -> Vec<Template>, read() => templates::list(app).await;

    /// Saves a custom template, replacing any with the same title. Login settings are not saved with it.
    TemplateSave { title: String, request: InstanceRequest } -> Template, write()
        => templates::save(app, &title, request).await?;

    /// Deletes a custom template.
    TemplateRemove { id: String } -> (), write() => app.history().delete_template(&id).await?;

    /// Exports a custom template to a file. One with a command or user data needs `with_scripts`.
    TemplateExport { id: String, with_scripts: bool } -> SavedFile, write().on_desktop()
        => template_files::export(app, &id, with_scripts).await?;

    /// Returns the file of a custom template, for a browser to save.
    TemplateFileGet { id: String, with_scripts: bool } -> TextFile, read()
        => template_files::to_file(app, &id, with_scripts).await?;

    /// Like `template_read`, for the contents of a file that a browser has opened.
    TemplateFileParse { name: String, base64: String } -> Template, read() => template_files::parse_upload(&name, &base64)?;

    /// Reads a template from a file. The result has no id and is not added to the template list.
    TemplateRead {
        /// Path on this computer.
        path: String,
    } -> Template, read().on_desktop() => template_files::read(&path).await?;

    /// Returns the placement result for each host, and the best host.
    PlacementPreview {
        request: InstanceRequest,
        /// Whether the instance already exists and would be migrated, in which case its image is transferred
        /// with it.
        #[serde(rename = "moves", default)]
        #[ts(as = "Option<bool>", optional)]
        is_migration: bool,
    } -> PlacementPreview, read() => instances::preview(app, &request, is_migration.then_some(&**app)).await?;

    /// Lists the hosts on which the instance would use capacity reserved for failover. Slower than
    /// [`PlacementPreview`](Self::PlacementPreview).
    PlacementReserve { request: InstanceRequest } -> Vec<ReserveViolation>, read()
        => plans::reserve_violations(app, &request).await?;

    /// Creates and starts an instance. Idempotent for a given id.
    InstanceCreate {
        /// UUIDv7, generated by the UI.
        id: Uuid,
        /// If absent, the best host is chosen.
        #[serde(rename = "machine")]
        host: Option<Uuid>,
        request: InstanceRequest,
    } -> Instance, write().on(*host).named(request.name())
        => create::create(app, context, id, host, &request).await?;

    /// Previews the placement of several instances as a group.
    BatchPreview { batch: InstanceBatch } -> BatchPreview, read() => batch::preview(app, &batch).await?;

    /// Creates and starts several instances, all or none. Idempotent for the given ids.
    BatchCreate { batch: InstanceBatch } -> BatchOutcome, write().named(batch.request.name())
        => batch::create(app, context, &batch).await?;

    /// Performs a lifecycle operation on an instance.
    /// Returns `null` after a delete.
    InstanceAct { #[serde(rename = "machine")] host: Uuid, instance: Uuid, action: InstanceAction }
        -> Option<Instance>, write().on(*host).about(*instance)
        => instances::perform(app, context, host, instance, action).await?;

    /// Performs a lifecycle operation on several instances. `batch` is chosen by the UI for each attempt.
    InstancesAct { batch: Uuid, action: InstanceAction, instances: Vec<Uuid> } -> Vec<BatchStepStatus>, write()
        => instances::perform_on_all(app, context, batch, action, &instances).await?;

    /// Enables or reconfigures the replication of several instances.
    InstancesReplicate { batch: Uuid, targets: Vec<ReplicationTarget> } -> Vec<BatchStepStatus>, write()
        => migration::replicate_all(app, context, batch, &targets).await?;

    /// Returns the copies that a rehearsal of `instances` would have: of their present state, or of their last restore
    /// points until `as_of`. `host` is any host that responds.
    RehearsalPreview { host: Uuid, instances: Vec<Uuid>, as_of: Option<api::Timestamp> }
        -> Vec<RehearsalPreviewCopy>, read().on(*host)
        => rehearsals::preview(app, context, rehearsals::Selection { host, instances: &instances, as_of }).await?;

    /// Starts those copies, in the order of the preview. `batch` becomes the ID of the rehearsal.
    RehearsalStart { batch: Uuid, host: Uuid, instances: Vec<Uuid>, as_of: Option<api::Timestamp>, lifetime_s: u32 }
        -> Vec<BatchStepStatus>, write() => {
        let selection = rehearsals::Selection { host, instances: &instances, as_of };
        rehearsals::start(app, context, batch, selection, lifetime_s).await?
    };

    /// Lets the copies of a rehearsal last for at least `lifetime_s` from now.
    RehearsalExtend { rehearsal: Uuid, lifetime_s: u32 } -> (), write()
        => rehearsals::extend(app, context, rehearsal, lifetime_s).await?;

    /// Begins to replace the lab copies of several students.
    LabsReset { batch: Uuid, host: Uuid, users: Vec<Uuid> } -> Vec<BatchStepStatus>, write().on(*host)
        => classes::reset_labs(app, context, batch, host, &users).await?;

    /// Returns how far the batch of another command has come, or `null` unless it is running.
    BatchProgress { batch: Uuid } -> Option<Vec<BatchStepStatus>>, read() => app.batches().progress(batch);

    /// Skips the steps of a batch that have not started. Does nothing unless it is running.
    BatchCancel { batch: Uuid } -> (), write() => app.batches().cancel(batch);

    /// Starts saving an instance, or one of its snapshots, as an image.
    ImageSave {
        host: Uuid,
        instance: Uuid,
        image: String,
        title: String,
        replace: bool,
        snapshot: Option<Uuid>,
        /// Whether a running guest's keys and machine ID are left out.
        without_identity: bool,
    } -> (), write().on(*host).about(*instance) => {
        let request = DownloadImage { instance: Some(instance), snapshot, title: Some(title), replace, ..DownloadImage::default() };
        snapshots::save_image(app, context, (host, instance), image, request, without_identity).await?;
    };

    /// Takes, rolls back to, clones or deletes a disk snapshot. Returns the instance, or the new one for a
    /// clone.
    InstanceSnapshot { #[serde(rename = "machine")] host: Uuid, instance: Uuid, action: SnapshotAction }
        -> Instance, write().on(*host).about(*instance)
        => snapshots::perform(app, context, host, instance, action).await?;

    /// Lists the groups that have firewall rules.
    GroupFirewallsList {} -> Vec<GroupFirewall>, read() => firewall::list_groups(app, context).await?;

    /// Replaces a group's firewall rules on all connected hosts.
    GroupFirewallSet { group: String, request: SetFirewall } -> SavedGroupFirewall, write()
        => firewall::set_group(app, context, &group, &request).await?;

    /// Adds or removes a storage pool on a host. Returns the storage pool's name if one was added.
    HostStorage { #[serde(rename = "machine")] host: Uuid, action: StorageAction } -> Option<String>, write().on(*host)
        => pools::perform(app, context, host, action).await?;

    /// Performs a backup operation on a host and returns the resulting status.
    HostBackups { #[serde(rename = "machine")] host: Uuid, action: BackupAction }
        -> BackupActionResult, read().on(*host) => Box::pin(backups::perform(app, context, host, action)).await?;

    /// Lists the backups that a host can read, newest first.
    BackupsFind {
        #[serde(rename = "machine")]
        host: Uuid,
        /// Where to search, if not in the host's own backup target.
        #[serde(rename = "place")]
        location: BackupLocation,
    } -> Vec<BackupInfo>, read().on(*host)
        => app.call(host, async |agent| agent.find_backups(context, &location).await).await?;

    /// Connects to a host and adds it to the pool.
    HostAdd { request: AddHostRequest } -> AddHostOutcome, write().after_sign_in().at(&request.address)
        => hosts::add(app, request, None).await?;

    /// Like `host_add`. A host without an agent gets the package that was uploaded to the web console.
    HostAddFromPackage { request: AddHostRequest, package: Uuid }
        -> AddHostOutcome, write().after_sign_in().at(&request.address)
        => hosts::add(app, request, Some(package)).await?;

    /// Has `host` install a waiting PC, and add it to the pool.
    HostOnboard { host: Uuid, request: api::OnboardHost } -> api::Task, write().after_sign_in().on(*host)
        => app.call(host, async |agent| agent.onboard_host(context, &request).await).await?;

    /// Saves a host's image of the USB stick in the user's home, and returns the file's path.
    StickSave { host: Uuid } -> String, read().on_desktop().on(*host)
        => hosts::stick::save(app, context, host).await?;

    /// Removes a host from this desktop's pool. Nothing changes on the host.
    HostRemove { #[serde(rename = "machine")] host: Uuid } -> (), write().after_sign_in().on(*host)
        => remove_host(app, context, host).await?;

    /// Sets whether a host is draining, and returns the host. A draining host gets no new instances but keeps
    /// its existing ones.
    HostDrainSet { #[serde(rename = "machine")] host: Uuid, draining: bool } -> PoolHost, write().on(*host)
        => maintenance::set_draining(app, context, host, draining).await?;

    /// Puts a host in maintenance mode: closes it to new instances, then executes its drain plan. If the plan
    /// cannot start, the host is left as it was.
    MaintenanceEnter {
        host: Uuid,
        /// A recently generated drain plan for the host that strands no instance.
        plan: Uuid,
    } -> (), write().on(*host) => maintenance::enter(app, context, host, plan).await?;

    /// Takes a host out of maintenance mode: cancels its drain, if that is still in progress, and opens it to
    /// new instances.
    MaintenanceExit { host: Uuid } -> (), write().on(*host) => maintenance::exit(app, context, host).await?;

    /// Connects to a host now instead of waiting for the next retry. Returns the SSH server's challenge if it
    /// sends one. Otherwise returns `null` after the attempt, and the host's connection state shows the
    /// result.
    HostReconnect {
        #[serde(rename = "machine")]
        host: Uuid,
        /// Credentials that the user has just provided.
        #[serde(rename = "answers")]
        credentials: LoginCredentials,
        /// Id of the agent to accept in place of the known one, if the connection was refused because the
        /// agent changed.
        #[serde(default)]
        #[ts(optional)]
        accepted_agent: Option<Uuid>,
    } -> Option<LoginChallenge>, write().on(*host) => reconnect(app, host, credentials, accepted_agent).await?;

    /// Answers a challenge and continues the login. Returns the outcome, or `null` for a host that is already
    /// in the pool, whose connection state shows the result.
    LoginAnswer {
        #[serde(rename = "questions")]
        challenge: Uuid,
        /// One answer per prompt.
        answers: Vec<String>,
    } -> Option<AddHostOutcome>, write() => hosts::answer_challenge(app, challenge, answers).await?;

    /// Confirms one of the plans in an [`InstallProposal`]. Returns the outcome of adding the host, or the
    /// next prompt.
    AgentInstall { #[serde(rename = "answer")] confirmation: InstallConfirmation } -> Option<AddHostOutcome>, write()
        => hosts::confirm_install(app, confirmation).await?;

    /// Declines an installation or stops waiting for it. The host completes an installation that it has
    /// already started. Returns whether there was anything to cancel.
    AgentInstallCancel { #[serde(rename = "question")] proposal: Uuid } -> bool, write()
        => hosts::cancel_install(app, proposal);

    /// Upgrades a host's agent to the version bundled with this app. First returns an [`InstallProposal`] to
    /// confirm.
    AgentUpgrade { #[serde(rename = "machine")] host: Uuid } -> Option<AddHostOutcome>, write().on_desktop().on(*host)
        => upgrade::over_session(app, host).await?;

    /// Upgrades a host's agent over a new SSH login, whose outcomes are those of adding a host.
    AgentUpgradeWithLogin {
        host: Uuid,
        login: AddHostRequest,
        /// An upload to the web console. If absent, the host gets the agent of the host that serves the console.
        package: Option<Uuid>,
    } -> Option<AddHostOutcome>, write().after_sign_in().on(*host)
        => upgrade::over_new_login(app, host, login, package).await?;

    /// Uninstalls the agent and everything installed for it, and removes the host from the pool.
    AgentUninstall { request: UninstallRequest } -> UninstallOutcome, write().on_desktop().on(request.host)
        => uninstall::uninstall_agent(app, request).await?;

    /// Lists hosts that could be added.
    HostSuggest {} -> Vec<HostSuggestion>, read().on_desktop() => discovery::suggest_hosts(app).await;

    /// Powers off, suspends or restarts a host.
    HostPowerSet { #[serde(rename = "machine")] host: Uuid, action: PowerAction } -> (), write().on(*host)
        => power::perform(app, context, host, action).await?;

    /// Lists the current and former members of the pool of `host`, including those that this app has never reached.
    PoolMembersList { #[serde(rename = "machine")] host: Uuid } -> Vec<api::PoolMember>, read().on(*host)
        => app.call(host, async |agent| agent.pool(context).await).await?.members;

    /// Makes `host` recover the quorum without the hosts whose agents have the IDs in `failed`.
    QuorumRecover { #[serde(rename = "machine")] host: Uuid, failed: Vec<Uuid> } -> api::Task, write().on(*host)
        => app.call(host, async |agent| agent.recover_quorum(context, failed).await).await?;

    /// Makes `host` remove a failed member of its pool that this app does not list, such as a former host of a
    /// restored pool.
    UnlistedHostRemove { #[serde(rename = "machine")] host: Uuid, agent: Uuid } -> (), write().after_sign_in().on(*host)
        => membership::remove_unlisted(app, host, agent).await?;

    /// Wakes a suspended or powered-off host with Wake-on-LAN. The host must be on this computer's network.
    HostWake { #[serde(rename = "machine")] host: Uuid } -> (), write().on(*host) => power::wake(app, host).await?;

    /// Joins hosts to the cluster network, so that their instances can reach each other. Returns the outcome
    /// for each host.
    ClusterNetworkJoin { #[serde(rename = "machines")] hosts: Vec<Uuid> } -> Vec<HostOutcome>, write().after_sign_in()
        => mesh::join_cluster_network(app, context, &hosts).await;

    /// Creates a service: a group of instances (members) that share a workload.
    ServiceSet {
        /// Host that receives the request.
        #[serde(rename = "machine")]
        host: Uuid,
        /// Id of the service, generated by the caller.
        service: Uuid,
        spec: Box<ServiceSpec>,
    } -> (), write() => services::create(app, context, host, service, *spec).await?;

    /// Changes the number of members of a service.
    ServiceScale { #[serde(rename = "machine")] host: Uuid, service: Uuid, scale: ServiceScale } -> (), write()
        => drop(app.call(host, async |agent| agent.scale_service(context, service, scale).await).await?);

    /// Configures scheduled scaling for a service.
    ServiceScheduleSet {
        #[serde(rename = "machine")]
        host: Uuid,
        service: Uuid,
        /// Replaces the existing schedule.
        #[serde(rename = "hours")]
        schedule: Vec<ScalingSchedule>,
    } -> (), write() => services::set_schedules(app, context, host, service, schedule).await?;

    /// Sets the cost of a service's members on rented hosts, and the spending limit.
    ServiceBudgetSet {
        #[serde(rename = "machine")]
        host: Uuid,
        service: Uuid,
        /// `null` if no host incurs a cost.
        #[serde(rename = "rent")]
        budget: Option<ServiceBudget>,
    } -> (), write() => services::set_budget(app, context, host, service, budget).await?;

    /// Returns the path of a service's HTTP health check, or `null` if it only checks the TCP port.
    ServiceCheckPath { host: Uuid, service: Uuid } -> Option<String>, read()
        => services::check_path(app, context, host, service).await?;

    /// Sets or removes the path of a service's HTTP health check.
    ServiceCheckPathSet { host: Uuid, service: Uuid, path: Option<String> } -> (), write()
        => services::set_check_path(app, context, host, service, path).await?;

    /// Sets whether a service's port admits clients on the Internet, and not only the LAN.
    ServicePublicSet { #[serde(rename = "machine")] host: Uuid, service: Uuid, public: bool } -> (), write()
        => services::set_public(app, context, host, service, public).await?;

    /// Starts a rolling update, which replaces a service's members one at a time.
    ServiceRollOut { #[serde(rename = "machine")] host: Uuid, service: Uuid, member: MemberUpdate } -> (), write()
        => services::roll_out(app, context, host, service, member).await?;

    /// Rolls a service's members back to their configuration before the last rolling update.
    ServiceRollBack { #[serde(rename = "machine")] host: Uuid, service: Uuid } -> (), write()
        => services::roll_back(app, context, host, service).await?;

    /// Lists the projects of the built-in apps.
    ComposeBuiltIn {} -> Vec<NamedProject>, read() => compose::built_in_apps();

    /// Lists the built-in apps with their titles and sizes.
    ComposeCatalog {} -> Vec<compose::CatalogApp>, read() => compose::app_catalog();

    /// Reads the Compose project at a path on this computer, whose files the users of one pool must not see.
    ComposeRead { path: String } -> NamedProject, across_pools() => compose_apps::read(app, &path).await?;

    /// Returns what a Compose project would start, and what cannot work.
    ComposeReview { project: AppProject } -> compose::ComposeReview, read()
        => compose::review(&project).map_err(AppError::Compose)?;

    /// Creates an app. The best host is chosen if `host` is absent.
    ComposeAppLaunch { id: Uuid, host: Option<Uuid>, launch: AppLaunch } -> Instance, write().on(*host).named(Some(&launch.name))
        => Box::pin(compose_apps::launch(app, context, id, host, launch)).await?;

    /// Like `compose_app_launch`, for an app without shares and devices.
    ComposeAppCreate { id: Uuid, host: Option<Uuid>, name: String, project: AppProject, size: AppSize }
        -> Instance, write().on(*host).named(Some(name))
        => Box::pin(compose_apps::launch(app, context, id, host, AppLaunch::plain(name, project, size))).await?;

    /// Returns the project and the resources that were last submitted for an app, with their secrets.
    ComposeAppDefinition { host: Uuid, id: Uuid } -> AppDefinition, read().on(*host).about(*id)
        => compose_apps::definition(app, context, host, id).await?;

    /// Deploys a changed project or changed resources in an app, and fits its port forwards and hardware to them.
    ComposeAppApply { host: Uuid, id: Uuid, definition: AppDefinition } -> Instance, write().on(*host).about(*id)
        => Box::pin(compose_apps::apply(app, context, host, id, definition)).await?;

    /// Like `compose_app_apply`, with the resources that the app has.
    ComposeAppDeploy { host: Uuid, id: Uuid, project: AppProject } -> Instance, write().on(*host).about(*id)
        => Box::pin(compose_apps::deploy(app, context, host, id, project)).await?;

    /// Lists the supported stack templates.
    StackTemplates {} -> Vec<StackTemplate>, read() => catalogue::stacks::supported();

    /// Previews the placement of a new stack's members. Fails if the stack cannot be created.
    StackPlan {
        /// Host that receives the request. Members are placed on it and on its cluster network peers.
        #[serde(rename = "machine")]
        host: Uuid,
        template: StackTemplate,
    } -> StackPlan, read() => stacks::plan(app, context, host, template).await?;

    /// Starts a new stack under an unused name.
    StackStart {
        /// Host that receives the request. Members are placed on it and on its cluster network peers.
        #[serde(rename = "machine")]
        host: Uuid,
        template: StackTemplate,
    } -> StackPlan, write() => stacks::start(app, context, host, template).await?;

    /// Returns a kubeconfig with a new administrator certificate for a Kubernetes stack.
    StackKubeconfig {
        #[serde(rename = "machine")]
        host: Uuid,
        stack: String,
        /// Address at which the user's computer reaches the pool's load balancer.
        server: String,
    } -> String, read() => stacks::kubeconfig(app, context, host, &stack, &server).await?;

    /// Returns the roles of a stack, including their passwords.
    StackSecrets { #[serde(rename = "machine")] host: Uuid, stack: String } -> Vec<Role>, read()
        => stacks::secrets(app, context, host, &stack).await?;

    /// Turns a host with a public IP address into an ingress gateway. The host forwards ports to the pool and
    /// stops being a member of it.
    IngressEnable { #[serde(rename = "machine")] host: Uuid } -> (), write().on_desktop()
        => ingress::enable(app, context, host).await?;

    /// Sets the ports that an ingress gateway forwards.
    IngressPortsSet {
        /// Agent id of the gateway.
        #[serde(rename = "door")]
        gateway: Uuid,
        /// Replaces the existing ports.
        ports: Vec<IngressPort>,
    } -> (), write().on_desktop() => ingress::set_ports(app, context, gateway, ports).await?;

    /// Disables an ingress gateway.
    IngressDisable {
        /// Agent id of the gateway.
        #[serde(rename = "door")]
        gateway: Uuid,
    } -> (), write().on_desktop() => ingress::disable(app, context, gateway).await?;

    /// Enables high availability (HA), which restarts the instances of a failed host on other hosts. The
    /// cluster store runs on at least three hosts of the cluster network.
    HaEnable {} -> (), write() => ha::enable(app, context).await?;

    /// Disables HA.
    HaDisable {} -> (), write() => ha::disable(app, context).await?;

    /// Configures what the pool does automatically, whether or not the app is running.
    AutomationSet { #[serde(rename = "change")] update: SetPoolAutomation } -> (), write()
        => tokens::set_automation(app, context, &update).await?;

    /// Lists the pool's API tokens.
    TokensList {} -> Vec<PoolToken>, read() => tokens::list(app, context).await?;

    /// Creates an API token.
    TokenCreate { token: CreateToken } -> CreatedToken, write() => tokens::create(app, context, &token).await?;

    /// Revokes an API token.
    TokenRevoke { id: Uuid } -> (), write() => tokens::revoke(app, context, id).await?;

    /// Lists the pool's users.
    UsersList {} -> UserDirectory, read() => users::list(app, context).await?;

    /// Creates or updates users, all or none.
    UsersSave { request: SetUsers } -> Vec<SavedUser>, write() => users::save(app, context, &request).await?;

    /// Replaces a user's personal secret.
    UserSecretIssue { id: Uuid } -> SavedUser, write() => users::issue_secret(app, context, id).await?;

    /// Removes users. Their instances either stay as they are or move to the recycle bin.
    UsersRemove { batch: Uuid, users: Vec<Uuid>, delete_instances: bool } -> Vec<BatchStepStatus>, write()
        => users::remove(app, context, batch, &users, delete_instances).await?;

    /// Decodes the contents of a roster file. `language` is the UI's, as a hint for legacy encodings.
    RosterDecode { base64: String, language: String } -> RosterFile, read()
        => classes::decode_upload(&base64, &language)?;

    /// Reads a roster and places its students' instances, without creating anything.
    ClassPreview { class: ClassSettings, roster: String } -> ClassPreview, read()
        => classes::preview(app, context, &class, &roster).await?;

    /// Creates the users and then the instances that the students of a preview lack.
    ClassEnroll { batch: Uuid, class: ClassSettings, students: Vec<Student> } -> Vec<Enrollment>, write()
        => classes::enroll(app, context, batch, &class, students).await?;

    /// Encodes each text as a QR code.
    QrEncode { texts: Vec<String> } -> Vec<QrSymbol>, read() => qr::encode_all(&texts)?;

    /// Migrates an instance to another host, or configures its replication.
    InstanceMigrate { #[serde(rename = "machine")] host: Uuid, instance: Uuid, action: MigrationAction }
        -> Instance, write().on(*host).about(*instance)
        => migration::perform(app, context, host, instance, action, None).await?;

    /// Like `instance_migrate`, with the storage on the other host for each disk. `null` lets that host choose.
    InstanceMigrateToStorages {
        #[serde(rename = "machine")] host: Uuid, instance: Uuid, action: MigrationAction, storages: Vec<Option<String>>
    } -> Instance, write().on(*host).about(*instance)
        => migration::perform(app, context, host, instance, action, Some(storages)).await?;

    /// Starts an instance of a failed host from its replica.
    ReplicaPromote { instance: Uuid } -> (), write().about(*instance)
        => migration::promote_replica(app, context, instance).await?;

    /// Executes a recently generated plan. Returns the host that executes it.
    PlanApply { plan: Uuid } -> Uuid, write() => plans::apply(app, context, plan).await?;

    /// Executes migrations chosen by the user as a single plan. Returns the host that executes it.
    MigrationsApply {
        /// Migrations grouped into steps. Each step starts when the previous one has finished.
        steps: Vec<Vec<ManualMigration>>,
    } -> Uuid, write() => plans::apply_migrations(app, context, &steps).await?;

    /// Pauses, resumes, cancels or undoes a plan that a host is executing.
    PlanControl { #[serde(rename = "machine")] host: Uuid, plan: Uuid, action: PlanAction } -> (), write().on(*host)
        => plan_control::control(app, context, host, plan, action).await?;

    /// Removes a host from the cluster network.
    ClusterNetworkLeave { #[serde(rename = "machine")] host: Uuid } -> (), write().after_sign_in().on(*host)
        => mesh::leave_cluster_network(app, context, host).await?;

    /// Returns the most recent lines of a host's agent log.
    HostLog {
        #[serde(rename = "machine")]
        host: Uuid,
        /// Returns only lines with a higher number; 0 returns all lines.
        after: u32,
    } -> Vec<LogLine>, read().on(*host) => app.call(host, async |agent| agent.log(context, after).await).await?;

    /// Sends a test notification from each host.
    NotificationsTest {} -> Vec<HostOutcome>, write() => notifications::send_test(app, context).await;

    /// Lists the tasks of all connected hosts. Changes arrive as [`UiEvent::Task`](super::UiEvent).
    TasksList {} -> TaskList, read() => tasks::list(app, context).await;

    /// Lists the pool's incidents, newest first.
    IncidentsList {
        /// Whether to leave out the resolved ones.
        open: bool,
    } -> Vec<api::Incident>, read() => incidents(app, context, open).await?;

    /// Returns an instance's events and finished tasks, from all hosts that have run it.
    InstanceHistoryGet { #[serde(rename = "machine")] host: Uuid, instance: Uuid } -> api::InstanceHistory, read()
        => instance_history(app, context, host, instance).await?;

    /// Cancels, retries or dismisses a task.
    TaskControl { #[serde(rename = "machine")] host: Uuid, task: Uuid, action: TaskAction } -> (), write().on(*host)
        => tasks::control(app, context, host, task, action).await?;

    /// Starts opening a backup for browsing.
    BackupSessionOpen { session: BackupSessionRef, request: api::OpenBackup }
        -> api::BackupSession, read().on(session.host)
        => app.call(session.host, async |agent| agent.open_backup_session(context, session.id, &request).await).await?;

    /// Returns a session's task and, once that has succeeded, the backup's volumes.
    BackupSessionGet { session: BackupSessionRef } -> api::BackupSession, read().on(session.host)
        => app.call(session.host, async |agent| agent.backup_session(context, session.id).await).await?;

    /// Closes a session once its downloads have ended.
    BackupSessionClose { session: BackupSessionRef } -> (), read().on(session.host)
        => app.call(session.host, async |agent| agent.close_backup_session(context, session.id).await).await?;

    /// Returns a page of a directory in a backup.
    BackupSessionList { session: BackupSessionRef, query: api::BackupListingQuery }
        -> api::BackupListing, read().on(session.host)
        => app.call(session.host, async |agent| agent.list_backup_directory(context, session.id, &query).await).await?;

    /// Starts the download of a file, or of a directory as an archive.
    BackupDownloadStart { session: BackupSessionRef, request: api::StartBackupDownload }
        -> api::BackupDownload, read().on(session.host)
        => app.call(session.host, async |agent| agent.start_backup_download(context, session.id, &request).await).await?;

    /// Saves to the Downloads folder for about a second. Repeat it until the result has a path.
    BackupDownloadStep { session: BackupSessionRef, download: api::BackupDownload }
        -> api::BackupSaveProgress, read().on_desktop().on(session.host)
        => backup_files::step(app, context, session, download).await?;

    /// Deletes an unfinished download.
    BackupDownloadDiscard { session: BackupSessionRef, download: api::BackupDownload } -> (), read().on(session.host)
        => backup_files::discard(app, context, session, download).await?;

    /// Starts restoring a file or a directory into the backup's instance.
    BackupSessionRestore { session: BackupSessionRef, request: api::RestoreBackupFile }
        -> api::FileRestore, write().on(session.host)
        => backup_files::restore(app, context, session, &request).await?;

    /// Starts exporting an instance to a folder on this computer.
    ExportStart { host: Uuid, target: ExportTarget, request: api::StartExport } -> (), read().on_desktop().on(*host)
        => export::start(app, context, host, &target, &request).await?;

    /// Advances an export for about a second. Repeat it until the files are saved.
    ExportStep { host: Uuid, target: ExportTarget } -> api::ExportProgress, read().on_desktop().on(*host)
        => export::step(app, context, host, &target).await?;

    /// Deletes an unfinished export from the host and from the folder.
    ExportDiscard { host: Uuid, target: ExportTarget } -> (), read().on_desktop().on(*host)
        => export::discard(app, context, host, &target).await?;

    /// Starts an export whose files stay on the host, for a browser to download.
    ExportPrepare { host: Uuid, id: Uuid, export: Uuid, request: api::StartExport }
        -> api::InstanceExport, read().after_sign_in().on(*host)
        => app.call(host, async |agent| agent.start_export(context, id, export, &request).await).await?;

    /// Lists the VMs of an import source, which `host` reads.
    ImportScan { host: Uuid, source: api::ImportSource } -> Vec<api::SourceVm>, read().on(*host)
        => vm_import::scan(app, context, host, &source).await?;

    /// Returns the key with which a host logs in to import sources.
    ImportKeyGet { host: Uuid } -> api::ImportKey, read().on(*host) => vm_import::key(app, context, host).await?;

    /// Lists the VM files in a folder, or beside a file, on this computer.
    ImportFilesList { path: String } -> LocalVmFiles, read().on_desktop() => vm_import::local_files::list(&path).await?;

    /// Uploads the next part of some files to a host, for about a second. Repeat it until the upload is complete.
    ImportUpload { host: Uuid, folder: String, files: Vec<String> } -> ImportUpload, read().on_desktop().on(*host)
        => vm_import::upload::step(app, context, host, &folder, &files).await?;

    /// Deletes uploaded files. Running imports keep theirs until they end.
    ImportUploadDiscard { host: Uuid, upload: Uuid } -> (), read().on(*host)
        => vm_import::upload::discard(app, context, host, upload).await?;

    /// Evaluates the hosts for VMs that are about to be imported.
    ImportPlace { request: ImportPlacementRequest } -> Vec<PlacementPreview>, read()
        => vm_import::placement::preview(app, request).await?;

    /// Starts or resumes importing a VM as the instance `id`.
    ImportStart { host: Uuid, id: Uuid, request: Box<api::StartImport> } -> api::Task, write().on(*host)
        => vm_import::start(app, context, host, id, &request).await?;

    /// Starts importing several VMs. The refusal of one does not affect the others.
    ImportsStart { imports: Vec<PlacedImport> } -> Vec<ImportOutcome>, write()
        => Box::pin(vm_import::start_all(app, context, imports)).await?;

    /// Returns the request that started an import from this app, without its password.
    ImportRequestGet { id: Uuid } -> Option<api::StartImport>, read() => app.history().import_request(id).await?;

    /// Returns a page of a host's audit log, which covers requests from all desktops.
    HostAudit {
        #[serde(rename = "machine")]
        host: Uuid,
        /// The `earlier` cursor of the next newer page; absent for the newest page.
        before: Option<String>,
    } -> AuditPage, read().on(*host)
        => app.call(host, async |agent| agent.audit(context, before.as_deref()).await).await?;

    /// Returns a page of the pool's copy of the audit log of the agent `of`, which may be down or removed.
    HostAuditCopy { host: Uuid, of: Uuid, before: Option<String> } -> AuditPage, read().on(*host)
        => app.call(host, async |agent| agent.audit_copy(context, of, before.as_deref()).await).await?;

    /// Sets a host's site for all desktops of the pool. An empty string clears it.
    HostSiteSet {
        #[serde(rename = "machine")]
        host: Uuid,
        /// For example `office` or `cellar`.
        site: String,
    } -> (), write().on(*host) => membership::set_site(app, host, &site).await?;

    /// Adds the user's SSH key to a host's `authorized_keys`, so that no password is needed the next time the
    /// app starts. Generates a key if the user has none.
    UserKeyAuthorize {
        /// A host that the user is logged in to.
        #[serde(rename = "machine")]
        host: Uuid,
    } -> (), read().on_desktop().on(*host) => hosts::authorize_key(app.hosts(), host).await?;

    /// Makes a forwarded port of an instance reachable from this computer.
    PortTunnelOpen { instance: Uuid, #[serde(rename = "guest")] guest_port: u16 } -> PortTunnel, read().on_desktop()
        => port_tunnels::open(app, instance, guest_port).await?;

    /// Starts uploading a file to the login user's home directory in an instance. Progress is reported by
    /// [`UiEvent::FileUpload`](super::UiEvent).
    FileUpload {
        instance: Uuid,
        /// Path on this computer.
        path: String,
    } -> FileUpload, read().on_desktop() => uploads::start(app, instance, &path).await?;

    /// Cancels a file upload. Returns whether it was still in progress.
    FileUploadCancel { id: Uuid } -> bool, read() => uploads::cancel(app, id);

    /// Lists the restorable deleted instances of all reachable hosts.
    RecycleBinList {} -> Vec<RecycleBinItem>, read() => recycle_bin::list(app, context).await;

    /// Updates an instance. A running instance is restarted if the change requires it.
    InstanceUpdate {
        #[serde(rename = "machine")]
        host: Uuid,
        instance: Uuid,
        #[serde(rename = "change")]
        update: InstanceUpdate,
    } -> Instance, write().on(*host) => update::apply(app, context, host, instance, update).await?;

    /// Replaces an instance's hardware, including any pending changes. CD media and NIC links change at once;
    /// on a running instance the rest stays pending until it restarts. Returns the instance.
    HardwareSet { #[serde(rename = "machine")] host: Uuid, instance: Uuid, config: Box<HardwareConfig> }
        -> Instance, write().on(*host).about(*instance) => app.call(host, async |agent| agent.set_hardware(context, instance, &config).await).await?;

    /// Uploads a disk file from this computer to a host as an image. Returns once the upload has started.
    ImageUpload {
        #[serde(rename = "machine")]
        host: Uuid,
        /// Name of the image on the host.
        image: String,
        path: String,
        /// Whether to replace the pool's image of this name.
        #[serde(default)]
        #[ts(as = "Option<bool>", optional)]
        replace: bool,
    } -> (), write().on_desktop().on(*host) => images::upload_local_file(app, host, &image, &path, replace).await?;

    /// Cancels a download, or clears the error of a failed one.
    ImageDownloadCancel { #[serde(rename = "machine")] host: Uuid, image: String } -> (), write().on(*host)
        => images::cancel_download(app, context, host, &image).await?;

    /// Deletes an image from all hosts, by way of `host`.
    ImageDeleteEverywhere { host: Uuid, image: String } -> (), write().on(*host)
        => Box::pin(images::delete_everywhere(app, context, host, image)).await?;

    /// Changes the pool's settings for a container registry by way of `host`. `null` removes them.
    RegistrySave { host: Uuid, name: String, registry: Option<api::Registry> } -> (), write().on(*host)
        => image_sources::save_registry(app, context, host, &name, registry.as_ref()).await?;

    /// Changes the pool's proxy by way of `host`. `null` removes it.
    ProxySave { host: Uuid, proxy: Option<api::ProxySettings> } -> (), write().on(*host)
        => image_sources::save_proxy(app, context, host, proxy.as_ref()).await?;

    /// Returns a container's output after a position.
    ContainerLog { host: Uuid, id: Uuid, #[ts(type = "number")] after: u64 } -> api::ContainerLog, read().on(*host)
        => app.call(host, async |agent| agent.container_log(context, id, after).await).await?;

    /// Returns the default login for new instances: the local user and their SSH keys. Generates a key if the
    /// user has none.
    DefaultLoginGet {} -> DefaultLogin, read() => default_login::local_login(app).await?;

    /// Restores instances from the recycle bin, and starts those that ask for it.
    InstancesRestore { batch: Uuid, targets: Vec<RestoreTarget> } -> Vec<BatchStepStatus>, write()
        => recycle_bin::restore(app, context, batch, targets).await?;

    /// Removes instances from the recycle bin for good.
    InstancesPurge { batch: Uuid, targets: Vec<PurgeTarget> } -> Vec<BatchStepStatus>, write()
        => recycle_bin::purge(app, context, batch, targets).await?;

    /// Returns a page of the activity log, newest first.
    ActivityList {
        /// Returns only entries older than the entry with this id.
        before: Option<u32>,
        /// Page size, 1..=200.
        limit: u32,
    } -> ActivityPage, read() => list_activity(app, before, limit).await?;

    /// Generates a plan for the current state of the pool, without executing it.
    PlanGenerate { #[serde(rename = "ask")] request: PlanRequest } -> GeneratedPlan, read()
        => plans::create(app, context, request).await?;

    /// Checks whether a plan is still valid.
    PlanCheck { plan: Uuid } -> PlanValidity, read() => plans::validity(app, plan).await?;

    /// Checks whether the pool could recover from the failure of any single host.
    RecoveryCheck {} -> HostFailureReport, read() => plans::check_failure_tolerance(app).await?;

    /// Predicts, for each connected host, what would happen to its instances if it failed now.
    RecoveryReport {} -> Vec<HostRecovery>, read() => recovery::report(app, context).await?;

    /// Returns what the pool still lacks to survive a failure. Empty once all is done, or the list is dismissed.
    ChecklistGet {} -> Vec<ChecklistItem>, read() => Box::pin(checklist::get(app, context)).await?;

    /// Hides that list for all administrators, or shows it again.
    ChecklistDismiss { is_dismissed: bool } -> (), write() => checklist::set_dismissed(app, is_dismissed).await?;

    /// Records that the user has saved the current recovery key.
    RecoveryKeyConfirm {} -> (), write() => checklist::confirm_recovery_key(app, context).await?;

    /// Lists all pools of this app, with their capacity.
    PoolsList {} -> Vec<PoolSummary>, across_pools() => cross_pool::list(app);

    /// Evaluates the hosts of every other pool for a new instance, or for one that moves there.
    PoolsPlace { request: InstanceRequest, is_move: bool } -> Vec<PoolPlacement>, across_pools()
        => cross_pool::place(app, request, is_move).await?;

    /// Creates a pool without hosts, and returns its id.
    PoolCreate { name: String } -> Uuid, across_pools() => Box::pin(app.pools().create(&name)).await?;

    /// Renames a pool.
    PoolRename { pool: Uuid, name: String } -> (), across_pools() => app.pools().rename(pool, &name).await?;

    /// Removes a pool from this app. Nothing changes on its hosts.
    PoolForget { pool: Uuid } -> (), across_pools() => Box::pin(app.pools().forget(pool)).await?;

    /// Starts moving an instance to another pool.
    PoolMoveStart { #[serde(rename = "machine")] host: Uuid, instance: Uuid, target: PoolMoveTarget }
        -> api::Task, across_pools() => cross_pool::start_move(app, context, (host, instance), &target).await?;

    /// Writes the pool's inventory to a file that `millpondctl plan` can read.
    InventorySave {} -> SavedFile, write().on_desktop() => scheduling::save_inventory(app).await?;

    /// Returns the same file, for a browser to save.
    InventoryFileGet {} -> TextFile, read() => scheduling::inventory_file(app)?;

    /// Replaces the UI settings, which [`WindowOpen`](Self::WindowOpen) returns.
    SettingsSet { settings: Settings } -> Settings, write() => save_settings(app, settings).await?;

    /// Looks up the latest release of this app. Installs nothing.
    ReleaseCheck {
        /// URL of the app's git repository.
        source: String,
    } -> ReleaseInfo, read() => releases::fetch_newest(&source).await?;

    /// Returns the status of every host's metrics listener, and the configuration for Prometheus.
    MetricsListenersList {} -> MetricsListeners, read() => prometheus::list(app, context).await;

    /// Makes every host serve its metrics on an address.
    MetricsListenersSet {
        /// `None` disables the listeners.
        address: Option<SocketAddr>,
        /// Whether to admit clients on the Internet. `None` keeps each host's setting.
        public: Option<bool>,
    } -> Vec<HostOutcome>, write() => prometheus::set_address(app, context, address, public).await;

    /// Returns charts of the recorded usage of an instance or a host. Whatever was not measured has no chart.
    MetricsCharts {
        #[serde(rename = "machine")]
        host: Uuid,
        /// `None` selects the host itself.
        instance: Option<Uuid>,
        range: MetricsRange,
        style: ChartStyle,
    } -> Vec<MetricsChart>, read().on(*host) => metrics::charts(app, context, host, instance, range, &style).await?;
}
