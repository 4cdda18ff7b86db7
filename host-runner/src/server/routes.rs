//! Gives each operation of [`api::operations`] its handler.

use api::operations::{self, Operation};
use axum::handler::Handler;
use axum::routing::{MethodFilter, MethodRouter, on};

use super::{
    ApiState, apps, audit, backup_files, backup_jobs, backup_targets, backups, cluster_network, console,
    containers, downloads, events, exports, firewall, guest_session, ha, handlers, hardware, history,
    host_replacement, hosted_backups, instance_register, live_migration, log, membership, metrics, mirrors,
    name_claims, notifications, openapi, overcommit, ownership, plans, pool_moves, power, prometheus,
    protection, records, replication, restore_points, restore_tests, screen, self_test, services, snapshots,
    stacks, storage_pools, tasks, tokens, updates, ups, users, vm_imports, web_console,
};

pub type Route = (&'static Operation, MethodRouter<ApiState>);

fn route<T: 'static>(operation: &'static Operation, handler: impl Handler<T, ApiState>) -> Route {
    // Only an extension method has no filter, and the table has none.
    let method = MethodFilter::try_from(operation.method.clone()).unwrap_or(MethodFilter::TRACE);
    (operation, on(method, handler))
}

macro_rules! routes {
    ($($operation:ident => $handler:path,)*) => {
        vec![$(route(&operations::$operation, $handler)),*]
    };
}

/// Returns the routes of the agent's socket.
#[expect(clippy::too_many_lines, reason = "one line per operation")]
pub fn for_administrators() -> Vec<Route> {
    routes! {
        GET_HOST => handlers::host,
        UPDATE_HOST => handlers::update_host,
        GET_USAGE => handlers::usage,
        GET_SNAPSHOT => handlers::snapshot,
        STREAM_EVENTS => events::stream,
        GET_OPENAPI => openapi::serve,
        LIST_LOG_LINES => log::lines,
        GET_AUDIT_PAGE => audit::page,
        SET_HOST_POWER => power::set_power,
        ENABLE_WITNESS => handlers::enable_witness,
        DISABLE_WITNESS => handlers::disable_witness,
        GET_UPS => ups::status,
        SET_UPS => ups::set,
        DISABLE_UPS => ups::disable,
        GET_HOST_METRICS => metrics::host_metrics,
        GET_INSTANCE_METRICS => metrics::instance_metrics,
        SCRAPE_METRICS => prometheus::scrape,
        GET_METRICS_LISTENER => prometheus::status,
        ENABLE_METRICS_LISTENER => prometheus::enable,
        DISABLE_METRICS_LISTENER => prometheus::disable,
        GET_NOTIFICATION_TARGET => notifications::target,
        SET_NOTIFICATION_TARGET => notifications::set_target,
        TEST_NOTIFICATIONS => notifications::test,
        LIST_ROLLING_UPDATES => updates::list,
        PREVIEW_ROLLING_UPDATE => updates::preview,
        START_ROLLING_UPDATE => updates::start,
        GET_HOST_UPDATE_STATUS => updates::host_status,
        START_UPDATE_OPERATION => updates::start_operation,
        LIST_INSTANCES => handlers::instances,
        GET_INSTANCE => handlers::instance,
        CREATE_INSTANCE => handlers::create,
        DELETE_INSTANCE => handlers::delete,
        START_INSTANCE => handlers::start,
        STOP_INSTANCE => handlers::stop,
        RESTART_INSTANCE => handlers::restart,
        REINSTALL_INSTANCE => handlers::reinstall,
        GET_CONSOLE_LOGIN => handlers::console_login,
        LIST_REGISTERED_INSTANCES => instance_register::list,
        LIST_LOST_INSTANCES => instance_register::list_lost,
        GIVE_UP_INSTANCE => instance_register::give_up,
        LIST_DELETED_INSTANCES => handlers::deleted_instances,
        RESTORE_DELETED_INSTANCE => handlers::restore,
        PURGE_DELETED_INSTANCE => handlers::purge_deleted,
        OPEN_CONSOLE => console::open,
        OPEN_SCREEN => screen::open,
        OPEN_GUEST_SESSION => guest_session::open,
        SET_OVERCOMMIT => overcommit::set,
        LIST_SIZING_ADVICE => overcommit::sizing_advice,
        SET_HARDWARE => hardware::set,
        DISCARD_PENDING_HARDWARE => hardware::discard_pending,
        DELETE_DISK => hardware::delete_disk,
        MOVE_DISK => hardware::move_disk,
        TAKE_SNAPSHOT => snapshots::take,
        DELETE_SNAPSHOT => snapshots::delete,
        REVERT_SNAPSHOT => snapshots::revert,
        CLONE_INSTANCE => snapshots::clone_instance,
        SET_SNAPSHOT_SCHEDULE => snapshots::set_schedule,
        DISABLE_SNAPSHOT_SCHEDULE => snapshots::disable_schedule,
        GET_APP_PROJECT => apps::project,
        DEPLOY_APP => apps::deploy,
        UPDATE_APP => apps::update,
        CONFIGURE_APP => apps::configure,
        LIST_APP_CONTAINERS => apps::containers,
        GET_CONTAINER_LOG => containers::log,
        LIST_REGISTRIES => containers::list_registries,
        SET_REGISTRY => containers::set_registry,
        REMOVE_REGISTRY => containers::remove_registry,
        GET_FIREWALL => firewall::show,
        SET_FIREWALL => firewall::set,
        LIST_GROUP_FIREWALLS => firewall::list_groups,
        SET_GROUP_FIREWALL => firewall::set_group,
        MERGE_GROUP_FIREWALL => firewall::merge_group,
        START_EXPORT => exports::start,
        GET_EXPORT => exports::show,
        DELETE_EXPORT => exports::delete,
        READ_EXPORT_CHUNK => exports::content,
        SCAN_IMPORT_SOURCE => vm_imports::scan,
        GET_IMPORT_KEY => vm_imports::key,
        START_IMPORT => vm_imports::start,
        LIST_UPLOADED_FILES => vm_imports::uploaded_files,
        DELETE_UPLOAD => vm_imports::delete_upload,
        UPLOAD_IMPORT_CHUNK => vm_imports::upload_chunk,
        LIST_IMAGES => handlers::images,
        GET_IMAGE => handlers::image,
        LIST_CATALOGUE => downloads::catalogue,
        LIST_DOWNLOADS => downloads::list,
        DOWNLOAD_IMAGE => downloads::download,
        UPLOAD_IMAGE_CHUNK => downloads::upload_chunk,
        CREATE_IMAGE_FROM_UPLOAD => downloads::create_from_upload,
        CANCEL_DOWNLOAD => downloads::cancel,
        REMOVE_IMAGE => downloads::remove_image,
        LIST_STORAGES => storage_pools::list,
        ADD_STORAGE => storage_pools::add,
        MOUNT_SHARE => storage_pools::mount_share,
        ATTACH_CEPH => storage_pools::attach_ceph,
        REPLACE_CEPH_KEY => storage_pools::replace_ceph_key,
        REMOVE_STORAGE => storage_pools::remove,
        GET_POOL => membership::pool,
        JOIN_POOL => membership::join_pool,
        ENTER_POOL => membership::enter,
        ADD_MEMBER => membership::add,
        REMOVE_MEMBER => membership::remove,
        JOIN_CLUSTER_NETWORK => cluster_network::join,
        LEAVE_CLUSTER_NETWORK => cluster_network::leave,
        ENABLE_INGRESS_GATEWAY => cluster_network::enable_ingress,
        DISABLE_INGRESS_GATEWAY => cluster_network::disable_ingress,
        GET_PEER_ANNOUNCEMENT => cluster_network::announcement,
        ENABLE_HA => ha::enable,
        DISABLE_HA => ha::disable,
        PREVIEW_HOST_REPLACEMENT => host_replacement::preview,
        REPLACE_HOST => host_replacement::start,
        RECOVER_QUORUM => host_replacement::recover_quorum,
        LIST_SELF_TESTS => self_test::latest,
        START_SELF_TEST => self_test::start,
        PROBE_LINK => self_test::probe_link,
        START_FAILOVER_DRILL => self_test::start_drill,
        LIST_INCIDENTS => history::list_incidents,
        GET_INSTANCE_HISTORY => history::instance_history,
        LIST_TOKENS => tokens::list,
        CREATE_TOKEN => tokens::create,
        REVOKE_TOKEN => tokens::revoke,
        SET_POOL_AUTOMATION => tokens::set_automation,
        LIST_USERS => users::list,
        SET_USERS => users::set,
        REMOVE_USER => users::remove,
        ISSUE_USER_SECRET => users::issue_secret,
        GET_USER_SET => users::user_set,
        GET_WEB_CONSOLE => web_console::status,
        ENABLE_WEB_CONSOLE => web_console::enable,
        DISABLE_WEB_CONSOLE => web_console::disable,
        GET_WEB_CONSOLE_CONFIG => web_console::config,
        LIST_WEB_SESSIONS => web_console::sessions,
        START_WEB_SESSION => web_console::start_session,
        END_WEB_SESSION => web_console::end_session,
        SET_CREDENTIALS => web_console::set_credentials,
        LIST_CERTIFICATES => records::certificates,
        SET_CERTIFICATE => records::set_certificate,
        REMOVE_CERTIFICATE => records::remove_certificate,
        LIST_RECORDS => records::list,
        MERGE_RECORDS => records::merge,
        MERGE_USERS => users::merge,
        LIST_TASKS => tasks::list,
        GET_TASK => tasks::show,
        DELETE_TASK => tasks::delete,
        RETRY_TASK => tasks::retry,
        EXECUTE_PLAN => plans::execute,
        LIST_PLANS => plans::list,
        SET_PLAN_PAUSED => plans::set_paused,
        CANCEL_PLAN => plans::cancel,
        ENABLE_REPLICATION => replication::enable,
        DISABLE_REPLICATION => replication::disable,
        MIGRATE_INSTANCE => replication::start_migration,
        CANCEL_MIGRATION => replication::cancel_migration,
        LIST_REPLICAS => replication::list,
        PROMOTE_REPLICA => replication::promote,
        REMOVE_REPLICA => replication::remove,
        START_POOL_MOVE => pool_moves::start,
        ABANDON_POOL_MOVE => pool_moves::abandon,
        LIST_ARRIVALS => pool_moves::arrivals,
        OPEN_ARRIVAL => pool_moves::open_arrival,
        ABORT_ARRIVAL => pool_moves::abort_arrival,
        CONNECT_TO_ARRIVAL => pool_moves::connect,
        LIST_SERVICES => services::list,
        SET_SERVICE => services::set,
        SCALE_SERVICE => services::scale,
        DELETE_SERVICE => services::delete,
        SET_STACK => stacks::set,
        PLAN_STACK => stacks::plan,
        DELETE_STACK => stacks::delete,
        GET_BACKUPS => backups::status,
        ENABLE_BACKUPS => backups::enable,
        DISABLE_BACKUPS => backups::disable,
        RUN_BACKUPS => backups::run,
        RETRY_BACKUPS => backups::retry_backups,
        CHECK_BACKUPS => backups::check,
        REMOVE_DAMAGED_BACKUPS => backups::remove_damaged,
        GENERATE_RECOVERY_KEY => backups::generate_key,
        FIND_BACKUPS => backups::find,
        RESTORE_BACKUP => backups::restore,
        RETRY_RESTORE => backups::retry_restore,
        RESTORE_ALL_BACKUPS => backups::restore_all,
        UPLOAD_TEMPLATES => backups::store_templates,
        GET_BACKUP_JOBS => backup_jobs::list,
        MERGE_BACKUP_JOBS => backup_jobs::merge,
        SET_BACKUP_JOB => backup_jobs::set,
        DELETE_BACKUP_JOB => backup_jobs::delete,
        RUN_BACKUP_JOB => backup_jobs::run,
        LIST_BACKUP_RUNS => backup_jobs::runs,
        GET_REMOTE_TARGETS => backup_targets::list,
        SET_REMOTE_TARGET => backup_targets::set,
        DELETE_REMOTE_TARGET => backup_targets::delete,
        TEST_REMOTE_TARGET => backup_targets::test,
        GET_REMOTE_TARGET_KEY => backup_targets::key,
        EXCHANGE_REMOTE_TARGETS => backup_targets::exchange,
        SET_OFFSITE_COPY => backup_targets::set_offsite_copy,
        DISABLE_OFFSITE_COPY => backup_targets::disable_offsite_copy,
        PREVIEW_PROTECTION => protection::preview,
        GET_RESTORE_POINTS => restore_points::list,
        PIN_RESTORE_POINT => restore_points::pin,
        DELETE_RESTORE_POINT => restore_points::delete,
        SET_BACKUP_EXPIRY => restore_points::set_expiry,
        START_RESTORE_TEST => restore_tests::start,
        LIST_RESTORE_TESTS => restore_tests::list,
        SET_RESTORE_TEST_SCHEDULE => restore_tests::set_schedule,
        DISABLE_RESTORE_TEST_SCHEDULE => restore_tests::disable_schedule,
        GET_RESTORE_TEST_SCHEDULES => restore_tests::schedules,
        MERGE_RESTORE_TEST_SCHEDULES => restore_tests::merge_schedules,
        OPEN_BACKUP_SESSION => backup_files::open,
        GET_BACKUP_SESSION => backup_files::show,
        CLOSE_BACKUP_SESSION => backup_files::close,
        LIST_BACKUP_DIRECTORY => backup_files::list,
        START_BACKUP_DOWNLOAD => backup_files::start_download,
        READ_BACKUP_CHUNK => backup_files::read,
        END_BACKUP_DOWNLOAD => backup_files::end_download,
        READ_HOSTED_BACKUP_FILE => hosted_backups::read_file,
    }
}

/// Returns the routes that the pool's other hosts can call.
pub fn for_members() -> Vec<Route> {
    let mut routes = routes! {
        SUSPEND_IF_UNUSED => power::suspend,
        GET_AGENT_PACKAGE => updates::agent_package,
        GET_PROBE_PAYLOAD => self_test::probe_payload,
        GET_CLOCK => cluster_network::clock,
        GET_TOMBSTONES => cluster_network::tombstones,
        LIST_REGISTER_ENTRIES => instance_register::changed_entries,
        MERGE_REGISTER_ENTRIES => instance_register::merge,
        LIST_REPOSITORIES_IN_REACH => restore_points::repositories_in_reach,
        LIST_CHANGED_INCIDENTS => history::changed_incidents,
        SEND_HISTORY => history::receive_history,
        CLAIM_NAME => name_claims::receive,
        GET_QUOTA_CHARGES => users::quota_charges,
        RELEASE_REPLICA => replication::release,
        OFFER_REPLICA => replication::handle_offer,
        UPLOAD_REPLICA_CHUNK => replication::write_chunk,
        GET_INSTANCE_PRESENCE => replication::presence,
        PREPARE_INCOMING_MIGRATION => live_migration::prepare,
        OPEN_MIGRATION_STREAM => live_migration::open_stream,
        COMPLETE_MIGRATION => live_migration::complete,
        CHECK_MIRROR_SUPPORT => mirrors::check_support,
        START_MIRROR => mirrors::start,
        COMPLETE_MIRROR => mirrors::complete,
        OPEN_MIRROR_STREAM => mirrors::open_stream,
        PREPARE_MIRRORED_MIGRATION => mirrors::prepare_migration,
        LIST_OWNERSHIP_CLAIMS => ownership::list_claims,
        ANNOUNCE_CLAIMS => ownership::accept_claims,
        GET_OWNERSHIP_REPORT => ownership::report,
        ADD_SERVICE_MEMBER => services::add_member,
        REMOVE_SERVICE_MEMBER => services::remove_member,
        FETCH_CATALOG_CHANGES => restore_points::catalog_changes,
        LIST_HOSTED_REPOSITORIES => hosted_backups::list,
        GET_BACKUP_CLUSTER_METADATA => hosted_backups::cluster_metadata,
        UPLOAD_BACKUP_METADATA => hosted_backups::write_metadata_file,
    };
    let shared = for_administrators().into_iter();
    routes.extend(shared.filter(|(operation, _)| operation.is_open_to_peers));
    routes
}

/// Returns the routes for hosts that the pool has removed. They learn only which instances they have lost.
pub fn for_removed_hosts() -> Vec<Route> {
    routes! {
        LIST_OWNERSHIP_CLAIMS => ownership::list_claims,
        GET_OWNERSHIP_REPORT => ownership::report_claim,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn names<'a>(operations: impl IntoIterator<Item = &'a &'static Operation>) -> BTreeSet<&'static str> {
        operations.into_iter().map(|operation| operation.name).collect()
    }

    #[test]
    fn each_router_serves_exactly_the_operations_that_are_declared_for_it() {
        let served = |routes: Vec<Route>| names(routes.iter().map(|(operation, _)| operation));
        assert_eq!(served(for_administrators()), names(operations::ADMINISTRATOR));
        let shared = (operations::ADMINISTRATOR.iter()).filter(|operation| operation.is_open_to_peers);
        assert_eq!(served(for_members()), names(shared.chain(operations::PEER)));
    }
}
