//! Command router: dispatches each UI command to the module that implements it.
//!
//! Also validates request ids, opens a tracing span per command and records failures in the activity log.

use std::sync::Arc;

use api::client::RequestContext;
use api::{ApiError, AuditPage, ConsoleLogin, ErrorCode, LogLine};
use serde::Serialize;
use serde_json::Value;
use tracing::Instrument as _;
use uuid::Uuid;

use crate::app::App;
use crate::cluster::firewall;
use crate::cluster::ha;
use crate::cluster::history::{incidents, instance_history};
use crate::cluster::ingress;
use crate::cluster::maintenance;
use crate::cluster::membership;
use crate::cluster::mesh;
use crate::cluster::notifications;
use crate::cluster::plans;
use crate::cluster::power;
use crate::cluster::prometheus;
use crate::cluster::replacement;
use crate::cluster::tasks;
use crate::cluster::tokens;
use crate::cluster::{updates, ups};
use crate::contract::{Command, CommandError, CommandRequest, HostAddress, Settings, UninstallRequest};
use crate::error::AppError;
use crate::hosts::discovery;
use crate::hosts::port_tunnels;
use crate::hosts::provisioning::uninstall;
use crate::hosts::releases;
use crate::hosts::{self, DialCredentials};
use crate::instances;
use crate::instances::batch;
use crate::instances::export;
use crate::instances::hardware;
use crate::instances::migration;
use crate::instances::recycle_bin;
use crate::instances::scheduling;
use crate::instances::snapshot_schedule;
use crate::instances::snapshots;
use crate::instances::update;
use crate::metrics;
use crate::pools::{FIRST_POOL, across};
use crate::recovery;
use crate::services;
use crate::services::stacks;
use crate::ssh::default_login;
use crate::ssh::ssh_aliases;
use crate::ssh::uploads;
use crate::storage::backup_files;
use crate::storage::backups;
use crate::storage::images;
use crate::storage::pools;
use crate::storage::template_files;
use crate::storage::templates;
use crate::users::{self, classes, qr, roster};
use crate::vm_import;

const REQUEST_ID_BYTES_MAX: usize = 64;

/// Maximum number of entries in a page of the activity log.
const ACTIVITY_LIMIT_MAX: u32 = 200;

/// Range of the UI zoom level, in percent.
const ZOOM_PERCENT_MIN: u32 = 67;
const ZOOM_PERCENT_MAX: u32 = 300;
/// Range of the console font size. Smaller text is unreadable; larger text does not fit a line.
const CONSOLE_TEXT_PX_MIN: u32 = 8;
const CONSOLE_TEXT_PX_MAX: u32 = 32;

/// Runs a UI command and returns its result, whose type is given by
/// [`CommandResults`](crate::contract::CommandResults). If a command that modifies state fails, the failure
/// is recorded in the activity log.
pub async fn dispatch(app: &Arc<App>, request: CommandRequest) -> Result<Value, CommandError> {
    let CommandRequest { request_id, command } = request;
    check_request_id(&request_id)?;
    let context = RequestContext::new(request_id);
    let span = tracing::info_span!(
        "command",
        name = wire_name(&command),
        request_id = context.request_id()
    );
    let target = CommandTarget::new(app, &command);
    let result = run(app, &context, command).instrument(span.clone()).await;
    match result {
        Ok(result) => {
            span.in_scope(|| tracing::debug!("command completed"));
            Ok(result)
        }
        Err(error) => {
            let failure = command_error(&error, target.host, &context);
            span.in_scope(|| tracing::info!(code = ?failure.error.code, error = %failure, "command failed"));
            if target.log_failure {
                app.recorder()
                    .record_failed_command(
                        failure.host.clone(),
                        target.instance,
                        failure.error.clone(),
                        &failure.request_id,
                    )
                    .await;
            }
            Err(failure)
        }
    }
}

/// Returns whether a command reads or changes pools other than the one that it is sent to.
pub(crate) fn spans_pools(command: &Command) -> bool {
    matches!(
        command,
        Command::PoolsList {}
            | Command::PoolsPlace { .. }
            | Command::PoolCreate { .. }
            | Command::PoolRename { .. }
            | Command::PoolForget { .. }
            | Command::PoolMoveStart { .. }
    )
}

/// Converts `error` for the UI. `host` is the host that the command targeted; it is used if the error does
/// not name one.
pub fn command_error(error: &AppError, host: Option<String>, context: &RequestContext) -> CommandError {
    CommandError {
        error: error.to_api(),
        host: error.host_name().map(str::to_owned).or(host),
        request_id: context.request_id().to_owned(),
    }
}

/// Returns the error for a request that is not valid JSON or has an unknown command or field.
pub fn malformed_request(reason: &str) -> CommandError {
    CommandError {
        error: ApiError::new(ErrorCode::MalformedRequest, format!("invalid command: {reason}")),
        host: None,
        request_id: RequestContext::generate().request_id().to_owned(),
    }
}

fn check_request_id(request_id: &str) -> Result<(), CommandError> {
    let is_valid = (1..=REQUEST_ID_BYTES_MAX).contains(&request_id.len())
        && request_id
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if is_valid {
        return Ok(());
    }
    Err(CommandError {
        error: ApiError::new(
            ErrorCode::MalformedRequest,
            "a request id must be 1 to 64 characters from A-Z, a-z, 0-9 and -",
        )
        .with("field", "request_id"),
        host: None,
        request_id: RequestContext::generate().request_id().to_owned(),
    })
}

#[expect(clippy::too_many_lines, reason = "a flat match with one arm per command")]
async fn run(app: &Arc<App>, context: &RequestContext, command: Command) -> Result<Value, AppError> {
    match command {
        Command::WindowOpen {} => to_json(app.initial_state().await),
        Command::PoolGet {} => to_json(app.pool().snapshot()),
        Command::TemplatesList {} => to_json(templates::list(app).await),
        Command::TemplateSave { title, request } => to_json(templates::save(app, &title, request).await?),
        Command::TemplateRemove { id } => to_json(app.history().delete_template(&id).await?),
        Command::TemplateExport { id } => to_json(template_files::export(app, &id).await?),
        Command::TemplateRead { path } => to_json(template_files::read(&path).await?),
        Command::PlacementPreview {
            request,
            is_migration,
        } => to_json(instances::preview(app, &request, is_migration).await?),
        Command::PlacementReserve { request } => to_json(plans::reserve_violations(app, &request).await?),
        Command::InstanceCreate { id, host, request } => {
            to_json(instances::create(app, context, id, host, &request).await?)
        }
        Command::BatchPreview { batch } => to_json(batch::preview(app, &batch).await?),
        Command::BatchCreate { batch } => to_json(batch::create(app, context, &batch).await?),
        Command::InstanceAct {
            host,
            instance,
            action,
        } => to_json(instances::perform(app, context, host, instance, action).await?),
        Command::InstanceUpdate {
            host,
            instance,
            update,
        } => to_json(update::apply(app, context, host, instance, update).await?),
        Command::ImageDownload {
            host,
            image,
            download,
        } => to_json(images::download(app, context, host, &image, &download).await?),
        Command::ImageUpload { host, image, path } => {
            to_json(images::upload_local_file(app, host, &image, &path).await?)
        }
        Command::ImageDownloadCancel { host, image } => {
            to_json(images::cancel_download(app, context, host, &image).await?)
        }
        Command::ImageRemove { host, image } => to_json(images::remove(app, context, host, &image).await?),
        Command::DefaultLoginGet {} => to_json(default_login::local_login().await?),
        Command::ConsoleLoginGet { host, instance } => {
            to_json(console_login(app, context, host, instance).await?)
        }
        Command::HostAdd { request } => to_json(hosts::add(app, request).await?),
        Command::HostRemove { host } => to_json(remove_host(app, host).await?),
        Command::HostBackups { host, action } => {
            to_json(Box::pin(backups::perform(app, context, host, action)).await?)
        }
        Command::BackupsFind { host, location } => {
            to_json(backups::find(app, context, host, &location).await?)
        }
        Command::HostStorage { host, action } => to_json(pools::perform(app, context, host, action).await?),
        Command::HostDrainSet { host, draining } => {
            to_json(maintenance::set_draining(app, context, host, draining).await?)
        }
        Command::MaintenanceEnter { host, plan } => {
            to_json(maintenance::enter(app, context, host, plan).await?)
        }
        Command::MaintenanceExit { host } => to_json(maintenance::exit(app, context, host).await?),
        Command::HostReconnect {
            host,
            credentials,
            accepted_agent,
        } => {
            hosts::validate_credentials(&credentials)?;
            let credentials = DialCredentials {
                accepted_agent,
                ..credentials.into()
            };
            to_json(app.hosts().reconnect(host, credentials).await?)
        }
        Command::LoginAnswer {
            challenge,
            answers: credentials,
        } => to_json(hosts::answer_challenge(app, challenge, credentials).await?),
        Command::AgentInstall { confirmation } => to_json(hosts::confirm_install(app, confirmation).await?),
        Command::AgentInstallCancel { proposal } => to_json(hosts::cancel_install(app, proposal)),
        Command::AgentUpgrade { host } => to_json(hosts::upgrade(app, host).await?),
        Command::HostSiteSet { host, site } => to_json(membership::set_site(app, host, &site).await?),
        Command::UserKeyAuthorize { host } => to_json(hosts::authorize_key(app.hosts(), host).await?),
        Command::HostPowerSet { host, action } => to_json(power::perform(app, context, host, action).await?),
        Command::HostWake { host } => to_json(power::wake(app, host).await?),
        Command::RollingUpdatePreview { host, options } => {
            to_json(updates::preview(app, context, host, &options).await?)
        }
        Command::RollingUpdateStart { host, id, options } => {
            to_json(updates::start(app, context, host, id, &options).await?)
        }
        Command::RollingUpdateGet { host } => to_json(updates::latest(app, context, host).await?),
        Command::PoolMembersList { host } => to_json(membership::members(app, context, host).await?),
        Command::HostReplacementPreview { host, request } => {
            to_json(replacement::preview(app, context, host, request).await?)
        }
        Command::HostReplacementStart { host, request } => {
            to_json(replacement::start(app, context, host, request).await?)
        }
        Command::QuorumRecover { host, failed } => {
            to_json(replacement::recover_quorum(app, context, host, failed).await?)
        }
        Command::UpsGet { host } => to_json(ups::status(app, context, host).await?),
        Command::UpsSet { host, ups: request } => to_json(ups::set(app, context, host, request).await?),
        Command::ClusterNetworkJoin { hosts } => {
            to_json(mesh::join_cluster_network(app, context, &hosts).await)
        }
        Command::ClusterNetworkLeave { host } => {
            to_json(mesh::leave_cluster_network(app, context, host).await?)
        }
        Command::ServiceSet { host, service, spec } => {
            to_json(services::create(app, context, host, service, *spec).await?)
        }
        Command::ServiceScale { host, service, scale } => {
            to_json(services::scale(app, context, host, service, scale).await?)
        }
        Command::ServiceCertificateSet {
            host,
            service,
            certificate,
        } => to_json(services::set_certificate(app, context, host, service, certificate).await?),
        Command::ServiceScheduleSet {
            host,
            service,
            schedule,
        } => to_json(services::set_schedules(app, context, host, service, schedule).await?),
        Command::ServiceBudgetSet {
            host,
            service,
            budget,
        } => to_json(services::set_budget(app, context, host, service, budget).await?),
        Command::ServiceRollOut {
            host,
            service,
            member,
        } => to_json(services::roll_out(app, context, host, service, member).await?),
        Command::ServiceRollBack { host, service } => {
            to_json(services::roll_back(app, context, host, service).await?)
        }
        Command::ServiceDelete { host, service } => {
            to_json(services::delete(app, context, host, service).await?)
        }
        Command::StackTemplates {} => to_json(catalogue::stacks::supported()),
        Command::StackPlan { host, template } => to_json(stacks::plan(app, context, host, template).await?),
        Command::StackStart { host, template } => to_json(stacks::start(app, context, host, template).await?),
        Command::StackSecrets { host, stack } => to_json(stacks::secrets(app, context, host, &stack).await?),
        Command::StackKubeconfig { host, stack, server } => {
            to_json(stacks::kubeconfig(app, context, host, &stack, &server).await?)
        }
        Command::StackDelete { host, stack } => to_json(stacks::delete(app, context, host, &stack).await?),
        Command::IngressEnable { host } => to_json(ingress::enable(app, context, host).await?),
        Command::IngressPortsSet { gateway, ports } => {
            to_json(ingress::set_ports(app, context, gateway, ports).await?)
        }
        Command::IngressDisable { gateway } => to_json(ingress::disable(app, context, gateway).await?),
        Command::HaEnable {} => to_json(ha::enable(app, context).await?),
        Command::HaDisable {} => to_json(ha::disable(app, context).await?),
        Command::AutomationSet { update } => to_json(tokens::set_automation(app, context, &update).await?),
        Command::TokensList {} => to_json(tokens::list(app, context).await?),
        Command::TokenCreate { token } => to_json(tokens::create(app, context, &token).await?),
        Command::TokenRevoke { id } => to_json(tokens::revoke(app, context, id).await?),
        Command::UsersList {} => to_json(users::list(app, context).await?),
        Command::UsersSave { request } => to_json(users::save(app, context, &request).await?),
        Command::UserSecretIssue { id } => to_json(users::issue_secret(app, context, id).await?),
        Command::UserRemove { id, delete_instances } => {
            to_json(users::remove(app, context, id, delete_instances).await?)
        }
        Command::RosterDecode { base64, language } => to_json(roster::decode_upload(&base64, &language)?),
        Command::ClassPreview { class, roster } => {
            to_json(classes::preview(app, context, &class, &roster).await?)
        }
        Command::StudentEnroll { class, student } => {
            to_json(classes::enroll(app, context, &class, &student).await?)
        }
        Command::QrEncode { texts } => to_json(qr::encode_all(&texts)?),
        Command::PlanApply { plan } => to_json(plans::apply(app, context, plan).await?),
        Command::MigrationsApply { steps } => to_json(plans::apply_migrations(app, context, &steps).await?),
        Command::PlanControl { host, plan, action } => {
            to_json(plans::control(app, context, host, plan, action).await?)
        }
        Command::InstanceMigrate {
            host,
            instance,
            action,
        } => to_json(migration::perform(app, context, host, instance, action).await?),
        Command::ReplicaPromote { instance } => {
            to_json(migration::promote_replica(app, context, instance).await?)
        }
        Command::HostLog { host, after } => to_json(agent_log(app, context, host, after).await?),
        Command::NotificationsSet { target } => {
            to_json(notifications::set_target(app, context, target).await)
        }
        Command::NotificationsTest {} => to_json(notifications::send_test(app, context).await),
        Command::HostSuggest {} => to_json(discovery::suggest_hosts(app).await),
        Command::TasksList {} => to_json(tasks::list(app, context).await),
        Command::IncidentsList { open } => to_json(incidents(app, context, open).await?),
        Command::InstanceHistoryGet { host, instance } => {
            to_json(instance_history(app, context, host, instance).await?)
        }
        Command::TaskControl { host, task, action } => {
            to_json(tasks::control(app, context, host, task, action).await?)
        }
        Command::BackupSessionOpen { session, request } => {
            to_json(backup_files::open(app, context, session, &request).await?)
        }
        Command::BackupSessionGet { session } => to_json(backup_files::status(app, context, session).await?),
        Command::BackupSessionClose { session } => to_json(backup_files::close(app, context, session).await?),
        Command::BackupSessionList { session, query } => {
            to_json(backup_files::list(app, context, session, &query).await?)
        }
        Command::BackupDownloadStart { session, request } => {
            to_json(backup_files::start_download(app, context, session, &request).await?)
        }
        Command::BackupDownloadStep { session, download } => {
            to_json(backup_files::step(app, context, session, download).await?)
        }
        Command::BackupDownloadDiscard { session, download } => {
            to_json(backup_files::discard(app, context, session, download).await?)
        }
        Command::ExportStart {
            host,
            target,
            request,
        } => to_json(export::start(app, context, host, &target, &request).await?),
        Command::ExportStep { host, target } => to_json(export::step(app, context, host, &target).await?),
        Command::ExportDiscard { host, target } => {
            to_json(export::discard(app, context, host, &target).await?)
        }
        Command::ImportScan { host, source } => to_json(vm_import::scan(app, context, host, &source).await?),
        Command::ImportKeyGet { host } => to_json(vm_import::key(app, context, host).await?),
        Command::ImportFilesList { path } => to_json(vm_import::local_files::list(&path).await?),
        Command::ImportUpload { host, folder, files } => {
            to_json(vm_import::upload::step(app, context, host, &folder, &files).await?)
        }
        Command::ImportUploadDiscard { host, upload } => {
            to_json(vm_import::upload::discard(app, context, host, upload).await?)
        }
        Command::ImportPlace { request } => to_json(vm_import::placement::preview(app, request).await?),
        Command::ImportStart { host, id, request } => {
            to_json(vm_import::start(app, context, host, id, &request).await?)
        }
        Command::ImportRequestGet { id } => to_json(app.history().import_request(id).await?),
        Command::HostAudit { host, before } => to_json(audit_log(app, context, host, before).await?),
        Command::AgentUninstall { request } => to_json(uninstall::uninstall_agent(app, request).await?),
        Command::PortTunnelOpen { instance, guest_port } => {
            to_json(port_tunnels::open(app, instance, guest_port).await?)
        }
        Command::InstanceSnapshot {
            host,
            instance,
            action,
        } => to_json(snapshots::perform(app, context, host, instance, action).await?),
        Command::SnapshotScheduleSet {
            host,
            instance,
            policy,
        } => to_json(snapshot_schedule::set(app, context, host, instance, policy).await?),
        Command::FirewallGet { host, instance } => {
            to_json(firewall::of_instance(app, context, host, instance, None).await?)
        }
        Command::FirewallSet {
            host,
            instance,
            request,
        } => to_json(firewall::of_instance(app, context, host, instance, Some(request)).await?),
        Command::GroupFirewallsList {} => to_json(firewall::list_groups(app, context).await?),
        Command::GroupFirewallSet { group, request } => {
            to_json(firewall::set_group(app, context, &group, &request).await?)
        }
        Command::HardwareSet {
            host,
            instance,
            config,
        } => to_json(hardware::set(app, context, host, instance, &config).await?),
        Command::HardwareDiscard { host, instance } => {
            to_json(hardware::discard_pending(app, context, host, instance).await?)
        }
        Command::DiskMove {
            host,
            instance,
            request,
        } => to_json(hardware::move_disk(app, context, host, instance, &request).await?),
        Command::FileUpload { instance, path } => to_json(uploads::start(app, instance, &path).await?),
        Command::FileUploadCancel { id } => to_json(uploads::cancel(app, id)),
        Command::RecycleBinList {} => to_json(recycle_bin::list(app, context).await),
        Command::RecycleBinRestore {
            host,
            instance,
            new_name,
        } => to_json(recycle_bin::restore(app, context, host, instance, new_name).await?),
        Command::RecycleBinPurge { host, instance } => {
            to_json(recycle_bin::purge(app, context, host, instance).await?)
        }
        Command::ActivityList { before, limit } => {
            AppError::check_range("limit", limit, 1, ACTIVITY_LIMIT_MAX)?;
            to_json(app.history().activity(before, limit).await?)
        }
        Command::PlanGenerate { request } => to_json(plans::create(app, request).await?),
        Command::PlanCheck { plan } => to_json(plans::validity(app, plan).await?),
        Command::RecoveryCheck {} => to_json(plans::check_failure_tolerance(app).await?),
        Command::RecoveryReport {} => to_json(recovery::report(app, context).await?),
        Command::PoolsList {} => to_json(across::list(app)),
        Command::PoolsPlace { request, is_move } => to_json(across::place(app, request, is_move).await?),
        Command::PoolCreate { name } => to_json(Box::pin(app.pools().create(&name)).await?),
        Command::PoolRename { pool, name } => to_json(app.pools().rename(pool, &name).await?),
        Command::PoolForget { pool } => to_json(Box::pin(app.pools().forget(pool)).await?),
        Command::PoolMoveStart {
            host,
            instance,
            target,
        } => to_json(across::start_move(app, context, (host, instance), &target).await?),
        Command::InventorySave {} => to_json(scheduling::save_inventory(app).await?),
        Command::SettingsSet { settings } => to_json(save_settings(app, settings).await?),
        Command::ReleaseCheck { source } => to_json(releases::fetch_newest(&source).await?),
        Command::MetricsListenersList {} => to_json(prometheus::list(app, context).await),
        Command::MetricsListenersSet { address } => {
            to_json(prometheus::set_address(app, context, address).await)
        }
        Command::MetricsCharts {
            host,
            instance,
            range,
            style,
        } => to_json(metrics::charts(app, context, host, instance, range, &style).await?),
    }
}

async fn console_login(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    instance: Uuid,
) -> Result<Option<ConsoleLogin>, AppError> {
    let client = app.hosts().client(host)?;
    let login = client.console_login(context, instance).await;
    login.map_err(|err| app.agent_error(host, err))
}

async fn remove_host(app: &App, host: Uuid) -> Result<(), AppError> {
    let existing = app.pool().read(|view| {
        view.host(host)
            .map(|host| (host.name.clone(), host.address == HostAddress::Local))
    });
    match existing {
        None => Err(AppError::UnknownHost { id: host }),
        Some((_, true)) => Err(AppError::CannotRemoveLocalHost),
        Some((name, false)) => {
            membership::mark_departed(app, host).await;
            hosts::remove(app.hosts(), app.history(), host, &name).await
        }
    }
}

async fn audit_log(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    before: Option<String>,
) -> Result<AuditPage, AppError> {
    let client = app.hosts().client(host)?;
    let page = client.audit(context, before.as_deref()).await;
    page.map_err(|err| app.agent_error(host, err))
}

async fn agent_log(
    app: &App,
    context: &RequestContext,
    host: Uuid,
    after: u32,
) -> Result<Vec<LogLine>, AppError> {
    let client = app.hosts().client(host)?;
    let lines = client.log(context, after).await;
    lines.map_err(|err| app.agent_error(host, err))
}

async fn save_settings(app: &App, settings: Settings) -> Result<Settings, AppError> {
    let is_language_tag = |language: &String| {
        (2..=35).contains(&language.len())
            && language
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    if settings
        .language
        .as_ref()
        .is_some_and(|language| !is_language_tag(language))
    {
        return Err(AppError::InvalidText {
            field: "language",
            rule: "must be a language tag such as zh-CN",
        });
    }
    if let Some(source) = &settings.source {
        releases::validate_source(source)?;
    }
    if let Some(percent) = settings.zoom_percent {
        AppError::check_range("zoom_percent", percent, ZOOM_PERCENT_MIN, ZOOM_PERCENT_MAX)?;
    }
    if let Some(size) = settings.console_text_px {
        AppError::check_range("console_text_px", size, CONSOLE_TEXT_PX_MIN, CONSOLE_TEXT_PX_MAX)?;
    }
    // All pools share the settings, and the SSH aliases are those of the first.
    let app = &app.pools().get(FIRST_POOL)?;
    let previous = app.history().settings().await.unwrap_or_default();
    if settings.ssh_aliases != previous.ssh_aliases {
        ssh_aliases::set_enabled(app, settings.ssh_aliases).await?;
    }
    app.history().set_settings(&settings).await?;
    Ok(settings)
}

fn to_json(result: impl Serialize) -> Result<Value, AppError> {
    Ok(serde_json::to_value(result)?)
}

/// Returns the command's wire name.
#[expect(clippy::too_many_lines, reason = "lists every command once")]
fn wire_name(command: &Command) -> &'static str {
    match command {
        Command::WindowOpen {} => "window_open",
        Command::PoolGet {} => "pool_get",
        Command::TemplatesList {} => "templates_list",
        Command::TemplateSave { .. } => "template_save",
        Command::TemplateRemove { .. } => "template_remove",
        Command::TemplateExport { .. } => "template_export",
        Command::TemplateRead { .. } => "template_read",
        Command::PlacementPreview { .. } => "placement_preview",
        Command::PlacementReserve { .. } => "placement_reserve",
        Command::InstanceCreate { .. } => "instance_create",
        Command::BatchPreview { .. } => "batch_preview",
        Command::BatchCreate { .. } => "batch_create",
        Command::InstanceAct { .. } => "instance_act",
        Command::HostAdd { .. } => "machine_add",
        Command::HostRemove { .. } => "machine_remove",
        Command::HostStorage { .. } => "machine_storage",
        Command::HostBackups { .. } => "machine_backups",
        Command::BackupsFind { .. } => "backups_find",
        Command::InstanceUpdate { .. } => "instance_change",
        Command::ImageDownload { .. } => "image_download",
        Command::ImageUpload { .. } => "image_send",
        Command::ImageDownloadCancel { .. } => "image_download_cancel",
        Command::ImageRemove { .. } => "image_remove",
        Command::DefaultLoginGet { .. } => "own_login_get",
        Command::ConsoleLoginGet { .. } => "console_login_get",
        Command::HostDrainSet { .. } => "machine_drain_set",
        Command::MaintenanceEnter { .. } => "maintenance_enter",
        Command::MaintenanceExit { .. } => "maintenance_exit",
        Command::HostReconnect { .. } => "machine_reconnect",
        Command::LoginAnswer { .. } => "login_answer",
        Command::AgentInstall { .. } => "machine_install",
        Command::AgentInstallCancel { .. } => "machine_install_cancel",
        Command::AgentUpgrade { .. } => "machine_upgrade",
        Command::AgentUninstall { .. } => "machine_leave",
        Command::HostSiteSet { .. } => "machine_site_set",
        Command::UserKeyAuthorize { .. } => "machine_key_authorize",
        Command::TasksList {} => "tasks_list",
        Command::IncidentsList { .. } => "incidents_list",
        Command::InstanceHistoryGet { .. } => "instance_history_get",
        Command::TaskControl { .. } => "task_control",
        Command::BackupSessionOpen { .. } => "backup_session_open",
        Command::BackupSessionGet { .. } => "backup_session_get",
        Command::BackupSessionClose { .. } => "backup_session_close",
        Command::BackupSessionList { .. } => "backup_session_list",
        Command::BackupDownloadStart { .. } => "backup_download_start",
        Command::BackupDownloadStep { .. } => "backup_download_step",
        Command::BackupDownloadDiscard { .. } => "backup_download_discard",
        Command::ExportStart { .. } => "export_start",
        Command::ExportStep { .. } => "export_step",
        Command::ExportDiscard { .. } => "export_discard",
        Command::ImportScan { .. } => "import_scan",
        Command::ImportKeyGet { .. } => "import_key_get",
        Command::ImportFilesList { .. } => "import_files_list",
        Command::ImportUpload { .. } => "import_upload",
        Command::ImportUploadDiscard { .. } => "import_upload_discard",
        Command::ImportPlace { .. } => "import_place",
        Command::ImportStart { .. } => "import_start",
        Command::ImportRequestGet { .. } => "import_request_get",
        Command::HostAudit { .. } => "machine_audit",
        Command::HostSuggest {} => "machine_suggest",
        Command::HostPowerSet { .. } => "machine_switch",
        Command::HostWake { .. } => "machine_wake",
        Command::RollingUpdatePreview { .. } => "rolling_update_preview",
        Command::RollingUpdateStart { .. } => "rolling_update_start",
        Command::RollingUpdateGet { .. } => "rolling_update_get",
        Command::PoolMembersList { .. } => "pool_members_list",
        Command::HostReplacementPreview { .. } => "host_replacement_preview",
        Command::HostReplacementStart { .. } => "host_replacement_start",
        Command::QuorumRecover { .. } => "quorum_recover",
        Command::UpsGet { .. } => "ups_get",
        Command::UpsSet { .. } => "ups_set",
        Command::ClusterNetworkJoin { .. } => "machines_link",
        Command::ServiceSet { .. } => "service_set",
        Command::ServiceScale { .. } => "service_scale",
        Command::ServiceScheduleSet { .. } => "service_hours_set",
        Command::ServiceBudgetSet { .. } => "service_rent_set",
        Command::ServiceCertificateSet { .. } => "service_certificate_set",
        Command::ServiceRollOut { .. } => "service_roll_out",
        Command::ServiceRollBack { .. } => "service_roll_back",
        Command::ServiceDelete { .. } => "service_end",
        Command::StackTemplates {} => "stack_templates",
        Command::StackPlan { .. } => "stack_plan",
        Command::StackStart { .. } => "stack_start",
        Command::StackSecrets { .. } => "stack_secrets",
        Command::StackKubeconfig { .. } => "stack_kubeconfig",
        Command::StackDelete { .. } => "stack_end",
        Command::IngressEnable { .. } => "door_open",
        Command::IngressPortsSet { .. } => "door_ports_set",
        Command::IngressDisable { .. } => "door_close",
        Command::HaEnable {} => "failover_begin",
        Command::HaDisable {} => "failover_end",
        Command::AutomationSet { .. } => "upkeep_set",
        Command::TokensList {} => "tokens_list",
        Command::TokenCreate { .. } => "token_create",
        Command::TokenRevoke { .. } => "token_revoke",
        Command::UsersList {} => "users_list",
        Command::UsersSave { .. } => "users_save",
        Command::UserSecretIssue { .. } => "user_secret_issue",
        Command::UserRemove { .. } => "user_remove",
        Command::RosterDecode { .. } => "roster_decode",
        Command::ClassPreview { .. } => "class_preview",
        Command::StudentEnroll { .. } => "student_enroll",
        Command::QrEncode { .. } => "qr_encode",
        Command::ClusterNetworkLeave { .. } => "machine_unlink",
        Command::PlanApply { .. } => "plan_apply",
        Command::MigrationsApply { .. } => "moves_apply",
        Command::PlanControl { .. } => "plan_steer",
        Command::InstanceMigrate { .. } => "instance_travel",
        Command::ReplicaPromote { .. } => "copy_start",
        Command::HostLog { .. } => "machine_log",
        Command::NotificationsSet { .. } => "notifications_set",
        Command::NotificationsTest {} => "notifications_test",
        Command::PortTunnelOpen { .. } => "port_open",
        Command::InstanceSnapshot { .. } => "instance_snapshot",
        Command::SnapshotScheduleSet { .. } => "snapshot_schedule_set",
        Command::FirewallGet { .. } => "firewall_get",
        Command::FirewallSet { .. } => "firewall_set",
        Command::GroupFirewallsList {} => "group_firewalls_list",
        Command::GroupFirewallSet { .. } => "group_firewall_set",
        Command::HardwareSet { .. } => "hardware_set",
        Command::HardwareDiscard { .. } => "hardware_discard",
        Command::DiskMove { .. } => "disk_move",
        Command::FileUpload { .. } => "file_send",
        Command::FileUploadCancel { .. } => "file_send_cancel",
        Command::RecycleBinList {} => "deleted_list",
        Command::RecycleBinRestore { .. } => "deleted_restore",
        Command::RecycleBinPurge { .. } => "deleted_remove",
        Command::ActivityList { .. } => "activity_list",
        Command::PlanGenerate { .. } => "plan_make",
        Command::PlanCheck { .. } => "plan_check",
        Command::RecoveryCheck {} => "recovery_check",
        Command::RecoveryReport {} => "recovery_report",
        Command::PoolsList {} => "pools_list",
        Command::PoolsPlace { .. } => "pools_place",
        Command::PoolCreate { .. } => "pool_create",
        Command::PoolRename { .. } => "pool_rename",
        Command::PoolForget { .. } => "pool_forget",
        Command::PoolMoveStart { .. } => "pool_move_start",
        Command::InventorySave {} => "inventory_save",
        Command::SettingsSet { .. } => "settings_set",
        Command::ReleaseCheck { .. } => "versions_look",
        Command::MetricsListenersList {} => "metrics_listeners_list",
        Command::MetricsListenersSet { .. } => "metrics_listeners_set",
        Command::MetricsCharts { .. } => "metrics_charts",
    }
}

fn instance_name(app: &App, instance: Uuid) -> Option<String> {
    app.pool()
        .read(|view| Some(view.instance(instance)?.instance.spec.name.clone()))
}

/// Names of the host and instance that a command targets, captured before the command runs.
struct CommandTarget {
    host: Option<String>,
    instance: Option<String>,
    /// Whether a failure is recorded in the activity log. Failed reads are not.
    log_failure: bool,
}

impl CommandTarget {
    #[expect(clippy::too_many_lines, reason = "lists every command once")]
    fn new(app: &App, command: &Command) -> Self {
        let target = |host: Option<Uuid>, instance: Option<String>, log_failure| Self {
            host: host.and_then(|host| app.host_name(host)),
            instance,
            log_failure,
        };
        match command {
            Command::InstanceCreate { host, request, .. } => {
                target(*host, request.name().map(str::to_owned), true)
            }
            Command::InstanceAct { host, instance, .. }
            | Command::InstanceSnapshot { host, instance, .. }
            | Command::SnapshotScheduleSet { host, instance, .. }
            | Command::FirewallSet { host, instance, .. }
            | Command::HardwareSet { host, instance, .. }
            | Command::HardwareDiscard { host, instance }
            | Command::DiskMove { host, instance, .. }
            | Command::InstanceMigrate { host, instance, .. } => {
                target(Some(*host), instance_name(app, *instance), true)
            }
            Command::ReplicaPromote { instance } => target(None, instance_name(app, *instance), true),
            Command::HostRemove { host }
            | Command::HostStorage { host, .. }
            | Command::InstanceUpdate { host, .. }
            | Command::ConsoleLoginGet { host, .. }
            | Command::ImageDownload { host, .. }
            | Command::ImageUpload { host, .. }
            | Command::ImageDownloadCancel { host, .. }
            | Command::ImageRemove { host, .. }
            | Command::HostDrainSet { host, .. }
            | Command::MaintenanceEnter { host, .. }
            | Command::MaintenanceExit { host }
            | Command::HostReconnect { host, .. }
            | Command::AgentUpgrade { host }
            | Command::HostSiteSet { host, .. }
            | Command::HostPowerSet { host, .. }
            | Command::HostWake { host }
            | Command::RollingUpdateStart { host, .. }
            | Command::HostReplacementStart { host, .. }
            | Command::QuorumRecover { host, .. }
            | Command::UpsSet { host, .. }
            | Command::ClusterNetworkLeave { host }
            | Command::PlanControl { host, .. }
            | Command::TaskControl { host, .. }
            | Command::ImportStart { host, .. }
            | Command::AgentUninstall {
                request: UninstallRequest { host, .. },
            }
            | Command::RecycleBinRestore { host, .. }
            | Command::RecycleBinPurge { host, .. } => target(Some(*host), None, true),
            Command::HostAdd { request } => Self {
                host: Some(hosts::display_address(&request.address)),
                ..target(None, None, true)
            },
            Command::BatchCreate { batch } => target(None, batch.request.name().map(str::to_owned), true),
            Command::LoginAnswer { .. }
            | Command::ClusterNetworkJoin { .. }
            | Command::ServiceSet { .. }
            | Command::ServiceScale { .. }
            | Command::ServiceScheduleSet { .. }
            | Command::ServiceBudgetSet { .. }
            | Command::ServiceCertificateSet { .. }
            | Command::ServiceRollOut { .. }
            | Command::ServiceRollBack { .. }
            | Command::ServiceDelete { .. }
            | Command::StackStart { .. }
            | Command::StackDelete { .. }
            | Command::IngressEnable { .. }
            | Command::IngressPortsSet { .. }
            | Command::IngressDisable { .. }
            | Command::HaEnable {}
            | Command::HaDisable {}
            | Command::AutomationSet { .. }
            | Command::TokenCreate { .. }
            | Command::TokenRevoke { .. }
            | Command::UsersSave { .. }
            | Command::UserSecretIssue { .. }
            | Command::UserRemove { .. }
            | Command::StudentEnroll { .. }
            | Command::PlanApply { .. }
            | Command::MigrationsApply { .. }
            | Command::AgentInstall { .. }
            | Command::AgentInstallCancel { .. }
            | Command::InventorySave {}
            | Command::NotificationsSet { .. }
            | Command::NotificationsTest {}
            | Command::MetricsListenersSet { .. }
            | Command::GroupFirewallSet { .. }
            | Command::SettingsSet { .. }
            | Command::TemplateSave { .. }
            | Command::TemplateRemove { .. }
            | Command::TemplateExport { .. } => target(None, None, true),
            Command::BackupSessionOpen { session, .. }
            | Command::BackupSessionGet { session }
            | Command::BackupSessionClose { session }
            | Command::BackupSessionList { session, .. }
            | Command::BackupDownloadStart { session, .. }
            | Command::BackupDownloadStep { session, .. }
            | Command::BackupDownloadDiscard { session, .. } => target(Some(session.host), None, false),
            Command::MetricsCharts { host, .. }
            | Command::HostAudit { host, .. }
            | Command::UserKeyAuthorize { host }
            | Command::RollingUpdatePreview { host, .. }
            | Command::RollingUpdateGet { host }
            | Command::PoolMembersList { host }
            | Command::HostReplacementPreview { host, .. }
            | Command::UpsGet { host }
            | Command::HostBackups { host, .. }
            | Command::BackupsFind { host, .. }
            | Command::ExportStart { host, .. }
            | Command::ExportStep { host, .. }
            | Command::ExportDiscard { host, .. }
            | Command::ImportScan { host, .. }
            | Command::ImportKeyGet { host }
            | Command::ImportUpload { host, .. }
            | Command::ImportUploadDiscard { host, .. }
            | Command::HostLog { host, .. } => target(Some(*host), None, false),
            Command::HostSuggest {}
            | Command::TokensList {}
            | Command::MetricsListenersList {}
            | Command::FirewallGet { .. }
            | Command::GroupFirewallsList {}
            | Command::UsersList {}
            | Command::RosterDecode { .. }
            | Command::ClassPreview { .. }
            | Command::QrEncode { .. }
            | Command::TasksList {}
            | Command::IncidentsList { .. }
            | Command::InstanceHistoryGet { .. }
            | Command::ImportFilesList { .. }
            | Command::ImportPlace { .. }
            | Command::ImportRequestGet { .. }
            | Command::WindowOpen {}
            | Command::DefaultLoginGet {}
            | Command::PoolGet {}
            | Command::TemplatesList {}
            | Command::StackTemplates {}
            | Command::StackPlan { .. }
            | Command::StackSecrets { .. }
            | Command::StackKubeconfig { .. }
            | Command::TemplateRead { .. }
            | Command::PlacementPreview { .. }
            | Command::PlacementReserve { .. }
            | Command::BatchPreview { .. }
            | Command::PlanGenerate { .. }
            | Command::PlanCheck { .. }
            | Command::RecoveryCheck {}
            | Command::PoolsList {}
            | Command::PoolsPlace { .. }
            // The first pool's users can read its activity log, which must not name another pool or its hosts.
            | Command::PoolCreate { .. }
            | Command::PoolRename { .. }
            | Command::PoolForget { .. }
            | Command::PoolMoveStart { .. }
            | Command::RecoveryReport {}
            | Command::PortTunnelOpen { .. }
            | Command::FileUpload { .. }
            | Command::FileUploadCancel { .. }
            | Command::RecycleBinList {}
            | Command::ReleaseCheck { .. }
            | Command::ActivityList { .. } => target(None, None, false),
        }
    }
}
