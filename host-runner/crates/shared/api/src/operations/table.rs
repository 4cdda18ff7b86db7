//! Every operation of the agent's API, declared once. See the [parent module](super) for the syntax of a row.

/// Passes each table to the macro `$expand`.
macro_rules! tables { ($expand:ident) => {
    // On the agent's socket. `peers()` also opens an operation to other hosts, and `roles` to the users of the pool API.
    $expand! {
        ADMINISTRATOR documented;

        // The host

        /// Returns the host's properties and status.
        GET_HOST: GET "/v1/host" () -> HostInfo {
            with: id("host");
            responses: 200;
        }

        /// Updates the host's settings: whether it accepts new instances.
        UPDATE_HOST: PATCH "/v1/host" () body(&UpdateHost) -> HostInfo {
            with: audit(AuditAction::HostChange), peers(), id("change_host");
            responses: 200, 400 "Malformed request";
        }

        /// Makes the host a witness, which takes part in the pool but runs no instances. Idempotent.
        ENABLE_WITNESS: PUT "/v1/host/witness" () -> HostInfo {
            client: enable_witness "make the host a witness" desktop;
            with: audit(AuditAction::HostChange);
            responses: 200, 409 "The host has instances or replicas";
        }

        /// Lets a witness run instances again. Idempotent.
        DISABLE_WITNESS: DELETE "/v1/host/witness" () -> HostInfo {
            client: disable_witness "let the host run instances" desktop;
            with: audit(AuditAction::HostChange);
            responses: 200;
        }

        /// Adds permanent rules for the instances' interfaces to ufw or firewalld, if that blocks pool networking.
        /// Idempotent.
        ALLOW_GUEST_TRAFFIC: POST "/v1/host/allow-guest-traffic" () -> HostInfo {
            client: allow_guest_traffic "allow guest traffic in the host's firewall" desktop;
            with: audit(AuditAction::HostChange);
            responses: 200, 409 "The rules cannot be added, or something else prevents pool networking";
        }

        /// Dismisses the host's notice of the defaults that an upgrade has changed. Idempotent.
        DISMISS_UPGRADE_NOTICE: DELETE "/v1/upgrade-notice" () -> () {
            client: dismiss_upgrade_notice "dismiss the upgrade notice" desktop;
            with: audit(AuditAction::HostChange);
            responses: 204 "The host has no notice";
        }

        /// Dismisses the pool's reports of confirmed changes that simultaneous ones have overruled. Idempotent.
        ///
        /// The settings stay as they are. Each host lists the changes that it had confirmed as a problem.
        DISMISS_OVERRULED_CHANGES: DELETE "/v1/overruled-changes" () -> () {
            client: dismiss_overruled_changes "dismiss the overruled changes" desktop;
            with: audit(AuditAction::HostChange);
            responses: 204 "The changes are dismissed";
        }

        /// Replaces the host's settings for page sharing and thin provisioning.
        SET_OVERCOMMIT: PUT "/v1/overcommit" () body(&Overcommit) -> HostInfo {
            client: set_overcommit "change page sharing or thin provisioning" desktop;
            with: edit(), audit(AuditAction::HostChange);
            responses: 200, 409 "The host cannot share pages", 422 "A storage pool does not exist, or a ratio is out of range";
        }

        /// Limits the memory that the host allocates to instances, in place of the agent's option. Running instances stay.
        SET_MEMORY_LIMIT: PUT "/v1/memory-limit" () body(&SetMemoryLimit) -> HostInfo {
            client: set_memory_limit "set the memory limit" desktop;
            with: edit(), audit(AuditAction::HostChange), timeout(SURVEY_TIMEOUT);
            responses: 200;
        }

        /// Lists the instances whose history shows too many or too few resources.
        LIST_SIZING_ADVICE: GET "/v1/right-sizing" () -> [SizingAdvice] {
            client: sizing_advice "get right-sizing advice" desktop;
            responses: 200;
        }

        /// Returns the host's resource usage.
        GET_USAGE: GET "/v1/usage" () -> HostUsage {
            client: usage "get resource usage";
            with: id("usage");
            responses: 200;
        }

        /// Returns the host's complete state and the matching cursor in the event stream.
        GET_SNAPSHOT: GET "/v1/snapshot" () -> HostSnapshot {
            with: peers(), id("snapshot"), large();
            responses: 200;
        }

        /// Streams the host's events, from now or after the event given in `Last-Event-ID` or `after`.
        STREAM_EVENTS: GET "/v1/events" () -> EventBody {
            with: peers(), id("stream"), media_type("text/event-stream"), parameters::<EventResumption>();
            responses: 200 "Each event's ID is an EventCursor and its data is an EventBody",
                400 "The event ID is malformed", 410 "The events after this ID are no longer buffered",
                429 "Too many event streams are open";
        }

        /// Returns this OpenAPI document.
        GET_OPENAPI: GET "/v1/openapi.json" () -> () {
            with: id("serve");
            responses: 200 "An OpenAPI 3.1 document";
        }

        /// Returns recent lines of the agent's log, oldest first.
        ///
        /// Up to the last 1,000 lines since the agent started are available. `after` limits the result to lines with
        /// a higher number.
        LIST_LOG_LINES: GET "/v1/log" () -> [LogLine] {
            with: id("lines"), parameters::<LogQuery>();
            responses: 200;
        }

        /// Returns a page of the host's audit log, newest entries first.
        GET_AUDIT_PAGE: GET "/v1/audit" () -> AuditPage {
            with: id("page"), parameters::<AuditQuery>(), large();
            responses: 200;
        }

        /// Returns a page of another host's audit log, from the most recent copy that a reachable host keeps. That host may
        /// be down, or have been removed. The page is empty if there is no copy.
        GET_AUDIT_COPY_PAGE: GET "/v1/audit-copies/{id}" (id: Uuid = "Host ID") -> AuditPage {
            with: id("copy_page"), parameters::<AuditQuery>(), large();
            responses: 200;
        }

        /// Powers off, suspends or reboots the host.
        ///
        /// For a power-off or reboot, instances are shut down first and start again with the host according to their
        /// `autostart` setting. While the host is suspended, they are paused.
        SET_HOST_POWER: POST "/v1/host/power" () body(&SetHostPower) -> () {
            with: audit(AuditAction::HostPower), id("set_power"), timeout(EXTERNAL_CALL_TIMEOUT);
            responses: 202 "The action has been initiated", 409 "The host cannot perform this action";
        }

        /// Returns the pool's power schedule, and how each host can be woken.
        GET_POOL_POWER: GET "/v1/pool/power" () -> PoolPowerStatus {
            client: pool_power "get the power schedule" desktop;
            responses: 200;
        }

        /// Replaces the pool's power schedule. One without times removes it.
        ///
        /// Waits a few seconds for the hosts that are up to confirm it.
        SET_POWER_SCHEDULE: PUT "/v1/pool/power" () body(&PowerSchedule) -> PoolPowerStatus {
            client: set_power_schedule "set the power schedule" desktop;
            with: edit(), audit(AuditAction::PowerScheduleSet), timeout(SURVEY_TIMEOUT);
            responses: 200, 400 "A time is invalid, or no host is listed", 404 "A host is not in the pool",
                409 "A host has not reported that it can follow a schedule";
        }

        /// Wakes several hosts. For five minutes, the hosts that are up send them Wake-on-LAN packets.
        WAKE_HOSTS: POST "/v1/pool/power/wake" () body(&WakeHosts) -> PoolPowerStatus {
            client: wake_hosts "wake the hosts" desktop;
            with: audit(AuditAction::PoolWake);
            responses: 200, 404 "A host is not in the pool";
        }

        /// Shuts down several hosts, in an order in which HA neither fences nor fails over an instance.
        ///
        /// Instances are shut down first, and start again with their hosts according to their `autostart` setting.
        SHUT_DOWN_HOSTS: POST "/v1/pool/power/shutdown" () body(&ShutDownHosts) -> [HostShutdown] {
            client: shut_down_hosts "shut down the hosts" desktop;
            with: audit(AuditAction::PoolShutdown), timeout(POOL_SHUTDOWN_TIMEOUT);
            responses: 200, 404 "A host is not in the pool";
        }

        /// Lists the other hosts that are off or cut off, within about a second.
        ///
        /// The status of the cluster network takes a minute to show that. A host whose agent is merely busy is not listed.
        LIST_UNRESPONSIVE_HOSTS: GET "/v1/pool/unresponsive-hosts" () -> [NamedHost] {
            client: unresponsive_hosts "probe the other hosts";
            responses: 200;
        }

        /// Returns the settings and the latest reading of the host's UPS.
        GET_UPS: GET "/v1/ups" () -> UpsStatus {
            client: ups "get the UPS status" desktop;
            responses: 200;
        }

        /// Monitors a UPS through a NUT server, and shuts the host down when its battery is low. Idempotent.
        SET_UPS: PUT "/v1/ups" () body(&SetUps) -> UpsStatus {
            client: set_ups "set the UPS" desktop;
            with: edit(), audit(AuditAction::UpsSet);
            responses: 200, 409 "The UPS cannot be read, or would shut the host down at once",
                422 "A setting is invalid";
        }

        /// Stops monitoring the UPS. Idempotent.
        DISABLE_UPS: DELETE "/v1/ups" () -> () {
            client: disable_ups "disable UPS monitoring" desktop;
            with: audit(AuditAction::UpsDisable);
            responses: 204 "The host monitors no UPS";
        }

        /// Returns the host's CPU, memory, disk and network usage over the last hour, day, week or month.
        GET_HOST_METRICS: GET "/v1/metrics" () -> MetricsHistory {
            with: id("host_metrics"), parameters::<MetricsQuery>();
            responses: 200;
        }

        /// Returns an instance's CPU, memory, disk and network usage over the last hour, day, week or month.
        ///
        /// The history includes the time during which the instance ran on other hosts.
        GET_INSTANCE_METRICS: GET "/v1/instances/{id}/metrics" (id: Uuid = "Instance ID") -> MetricsHistory {
            with: peers(), roles(EVERYONE), id("instance_metrics"), parameters::<MetricsQuery>();
            responses: 200, 404;
        }

        /// Returns the current metrics of the host and its instances in Prometheus's text format.
        SCRAPE_METRICS: GET "/metrics" () -> String {
            with: id("prometheus_metrics"), media_type("text/plain"), large();
            responses: 200 "Exposition format 0.0.4";
        }

        /// Returns the status of the TCP listener for Prometheus.
        GET_METRICS_LISTENER: GET "/v1/metrics-listener" () -> MetricsListenerStatus {
            client: metrics_listener "get the metrics listener";
            with: id("metrics_listener");
            responses: 200;
        }

        /// Enables the TCP listener for Prometheus, or changes its address. Idempotent.
        ///
        /// The listener serves only `GET /metrics`, without TLS. It requires an API token that has only the `look`
        /// permission and is not restricted to groups.
        ENABLE_METRICS_LISTENER: PUT "/v1/metrics-listener" () body(&EnableMetricsListener) -> MetricsListenerStatus {
            with: edit(), audit(AuditAction::MetricsListenerEnable);
            responses: 200, 409 "The port is in use", 422 "The host cannot listen on the address";
        }

        /// Disables the TCP listener for Prometheus and closes its connections. Idempotent.
        DISABLE_METRICS_LISTENER: DELETE "/v1/metrics-listener" () -> MetricsListenerStatus {
            client: disable_metrics_listener "disable the metrics listener";
            with: audit(AuditAction::MetricsListenerDisable);
            responses: 200;
        }

        /// Returns the notification target with its full address. Other responses show only a shortened form.
        GET_NOTIFICATION_TARGET: GET "/v1/notifications" () -> NotificationTarget {
            client: notification_target "get the notification target";
            with: audit(AuditAction::NotificationsRead), id("target");
            responses: 200;
        }

        /// Sets or clears the notification target. Idempotent.
        SET_NOTIFICATION_TARGET: PUT "/v1/notifications" () body(&NotificationTarget) -> NotificationTarget {
            client: set_notification_target "set the notification target";
            with: edit(), audit(AuditAction::NotificationsSet), id("set_target");
            responses: 200, 409 "The host has a newer target", 422 "The address is not a valid notification target";
        }

        /// Returns the pool's notification targets, mail server and heartbeat URL, without their secrets.
        GET_NOTIFICATION_SETTINGS: GET "/v1/notifications/settings" () -> NotificationSettings {
            client: notification_settings "get the notification settings" desktop;
            responses: 200;
        }

        /// Adds or changes one of the pool's notification targets. Idempotent.
        SET_POOL_NOTIFICATION_TARGET: PUT "/v1/notifications/targets/{id}"
            (id: Uuid = "Target ID, chosen by the client") body(&SetPoolNotificationTarget) -> () {
            client: set_pool_notification_target "set a notification target" desktop;
            with: edit(), audit(AuditAction::NotificationsSet);
            responses: 204 "The target is stored", 422 "The address is invalid, or the pool has too many targets";
        }

        /// Removes one of the pool's notification targets. Idempotent.
        REMOVE_POOL_NOTIFICATION_TARGET: DELETE "/v1/notifications/targets/{id}" (id: Uuid = "Target ID") -> () {
            client: remove_pool_notification_target "remove a notification target" desktop;
            with: audit(AuditAction::NotificationsSet);
            responses: 204 "The pool has no such target";
        }

        /// Sets the SMTP server through which all hosts send email.
        SET_MAIL_SERVER: PUT "/v1/notifications/mail-server" () body(&MailServer) -> () {
            client: set_mail_server "set the mail server" desktop;
            with: edit(), audit(AuditAction::NotificationsSet);
            responses: 204 "The mail server is stored", 422 "A setting is invalid";
        }

        /// Makes each host send email through its own `sendmail`. Idempotent.
        REMOVE_MAIL_SERVER: DELETE "/v1/notifications/mail-server" () -> () {
            client: remove_mail_server "remove the mail server" desktop;
            with: audit(AuditAction::NotificationsSet);
            responses: 204 "The pool has no mail server";
        }

        /// Sets the URL that the pool requests every minute, so that an outside service notices when it stops.
        SET_HEARTBEAT_URL: PUT "/v1/notifications/heartbeat" () body(&SetHeartbeatUrl) -> () {
            client: set_heartbeat_url "set the heartbeat URL" desktop;
            with: audit(AuditAction::NotificationsSet), timeout(EXTERNAL_CALL_TIMEOUT);
            responses: 204 "The URL has responded and is stored", 422 "The URL is invalid", 502 "The request to it failed";
        }

        /// Stops the heartbeat. Idempotent.
        REMOVE_HEARTBEAT_URL: DELETE "/v1/notifications/heartbeat" () -> () {
            client: remove_heartbeat_url "remove the heartbeat URL" desktop;
            with: audit(AuditAction::NotificationsSet);
            responses: 204 "The pool has no heartbeat URL";
        }

        /// Sends a test notification to every target, and waits until all have accepted it.
        TEST_NOTIFICATIONS: POST "/v1/notifications/test" () -> () {
            client: test_notifications "send a test notification";
            with: audit(AuditAction::NotificationsTest), id("test"), timeout(EXTERNAL_CALL_TIMEOUT);
            responses: 204 "The notification was accepted", 502 "The notification could not be delivered";
        }

        /// Lists the latest rolling update that this host has coordinated, if any.
        LIST_ROLLING_UPDATES: GET "/v1/rolling-updates" () -> [RollingUpdate] {
            client: rolling_updates "list rolling updates" desktop;
            responses: 200;
        }

        /// Returns what a rolling update would do, and what prevents it. Changes nothing.
        PREVIEW_ROLLING_UPDATE: POST "/v1/rolling-updates/preview" () body(&RollingUpdateOptions) -> UpdatePreview {
            client: preview_rolling_update "preview a rolling update" desktop;
            with: timeout(SURVEY_TIMEOUT);
            responses: 200, 404 "A host is not in the pool";
        }

        /// Starts a rolling update, which drains, updates, reboots and refills each host in turn.
        ///
        /// This host coordinates the update, even if no client stays connected, and updates itself last. The update stops at
        /// the first failure. Cancel or retry it through its task. Idempotent.
        START_ROLLING_UPDATE: PUT "/v1/rolling-updates/{id}"
            (id: Uuid = "A UUID of any version, chosen by the client") body(&RollingUpdateOptions) -> RollingUpdate {
            client: start_rolling_update "start a rolling update" desktop;
            with: audit(AuditAction::RollingUpdateStart), timeout(SURVEY_TIMEOUT);
            responses: 202, 404 "A host is not in the pool", 409 "The preview has an obstacle";
        }

        /// Returns what this host can update, and its latest update operation.
        GET_HOST_UPDATE_STATUS: GET "/v1/host/update" () -> HostUpdateStatus {
            client: host_update_status "get the update status";
            with: peers(), id("get_host_update");
            responses: 200;
        }

        /// Upgrades this host's packages, installs a trusted host's newer agent, or reboots.
        ///
        /// The coordinator of a rolling update sends this; it neither drains the host nor checks the pool. Repeating the
        /// request restarts an interrupted operation, and otherwise changes nothing.
        START_UPDATE_OPERATION: PUT "/v1/host/update" () body(&StartUpdateOperation) -> HostUpdateStatus {
            client: start_update_operation "start an update operation";
            with: audit(AuditAction::HostUpdate), peers(), id("start_host_update");
            responses: 202, 409 "Another operation is running";
        }

        // Instances

        /// Lists the instances that match the filter, oldest first.
        LIST_INSTANCES: GET "/v1/instances" () -> [Instance] {
            client: instances "list instances";
            with: id("instances"), parameters::<InstanceFilter>();
            responses: 200, 400 "Unknown parameter or state";
        }

        /// Returns an instance.
        GET_INSTANCE: GET "/v1/instances/{id}" (id: Uuid = "Instance ID") -> Instance {
            client: instance "get an instance";
            with: peers(), roles(EVERYONE), id("instance");
            responses: 200, 404;
        }

        /// Creates an instance, or updates it to a newer generation. Idempotent.
        CREATE_INSTANCE: PUT "/v1/instances/{id}"
            (id: Uuid = "A UUID of any version, chosen by the client") body(&CreateInstance) -> Instance {
            with: edit(), audit(AuditAction::InstanceSet), peers(), roles(MANAGE), timeout(CREATE_TIMEOUT),
                parameters::<InstanceWrite>();
            responses: 201 "The instance was created", 200 "The instance already existed and now matches the request",
                202 "The instance is being restarted for the change; follow its task `instance_edit`",
                400 "Malformed request",
                409 "The host cannot admit the instance, or the request conflicts with an existing one",
                412 "The precondition failed", 413 "The body is too large", 422 "A name or number is invalid",
                507 "The disk is full";
        }

        /// Deletes an instance, killing its guest if it is running.
        ///
        /// The instance can be restored for seven days, and keeps its disk space meanwhile.
        DELETE_INSTANCE: DELETE "/v1/instances/{id}" (id: Uuid = "Instance ID") -> Instance {
            with: audit(AuditAction::InstanceDelete), peers(), roles(MANAGE);
            responses: 202, 404;
        }

        /// Starts an instance.
        START_INSTANCE: POST "/v1/instances/{id}/start" (id: Uuid = "Instance ID") -> Instance {
            client: start "start an instance";
            with: audit(AuditAction::InstanceStart), peers(), roles(OPERATE), id("start");
            responses: 202, 404, 409 "The host has insufficient capacity, or the instance is being deleted",
                422 "The instance has less memory than its image needs";
        }

        /// Stops an instance.
        ///
        /// A guest that misses the deadline of a graceful stop stays on, and its `failure` is `shutdown_timed_out`.
        STOP_INSTANCE: POST "/v1/instances/{id}/stop" (id: Uuid = "Instance ID") body(&StopInstance) -> Instance {
            client: stop "stop an instance";
            with: audit(AuditAction::InstanceStop), peers(), roles(OPERATE), id("stop");
            responses: 202, 404, 409;
        }

        /// Stops an instance and starts it again.
        RESTART_INSTANCE: POST "/v1/instances/{id}/restart" (id: Uuid = "Instance ID") body(&StopInstance) -> Instance {
            client: restart "restart an instance";
            with: audit(AuditAction::InstanceRestart), peers(), roles(OPERATE), id("restart");
            responses: 202, 404, 409;
        }

        /// Reinstalls an instance from its image.
        ///
        /// Deletes the instance and starts a new one that inherits its name, addresses, port forwards, replication
        /// and backups. Idempotent.
        REINSTALL_INSTANCE: POST "/v1/instances/{id}/reset"
            (id: Uuid = "Instance ID") body(&ReinstallInstance) -> Instance {
            with: audit(AuditAction::InstanceReset), peers(), roles(MANAGE), id("reset");
            responses: 202 "The new instance", 404,
                409 "The new instance could not start, or the original is being removed",
                412 "Another instance has the new ID";
        }

        /// Returns the user name and password for an instance's console.
        ///
        /// The result is `null` if the image has its own users, and before the first start. No other response
        /// contains these credentials.
        GET_CONSOLE_LOGIN: GET "/v1/instances/{id}/console-login" (id: Uuid = "Instance ID") -> (Option<ConsoleLogin>) {
            client: console_login "get the console login" desktop;
            with: audit(AuditAction::ConsoleLogin), peers(), roles(OPERATE), id("console_login");
            responses: 200, 404;
        }

        /// Lists the pool's instances as existing, deleted or lost, including those of hosts that are down.
        ///
        /// Every host on the cluster network has the whole register. It lists the 1,000 latest deletions.
        LIST_REGISTERED_INSTANCES: GET "/v1/instance-register" () -> [RegisteredInstance] {
            client: registered_instances "read the instance register" desktop;
            responses: 200;
        }

        /// Lists the instances that nobody has deleted and that no host of the pool has, by name.
        ///
        /// An instance stays listed until it is restored, failed over or given up. Until then, none of its backups expires.
        LIST_LOST_INSTANCES: GET "/v1/lost-instances" () -> [LostInstance] {
            client: lost_instances "list lost instances" desktop;
            with: timeout(SURVEY_TIMEOUT);
            responses: 200;
        }

        /// Records a lost instance as deleted, so that its backups expire by the pool's rule. Idempotent.
        GIVE_UP_INSTANCE: DELETE "/v1/lost-instances/{id}" (id: Uuid = "Instance ID") -> () {
            client: give_up_instance "give up a lost instance" desktop;
            with: audit(AuditAction::InstanceGiveUp);
            responses: 204 "The instance counts as deleted", 404, 409 "The instance is not lost";
        }

        /// Lists the deleted instances that can be restored, most recently deleted first.
        LIST_DELETED_INSTANCES: GET "/v1/deleted-instances" () -> [DeletedInstance] {
            with: id("deleted_instances");
            responses: 200;
        }

        /// Restores a deleted instance with its disks, in the stopped state.
        RESTORE_DELETED_INSTANCE: POST "/v1/deleted-instances/{id}/restore"
            (id: Uuid = "Instance ID") body(&RestoreInstance) -> Instance {
            client: restore "restore a deleted instance";
            with: audit(AuditAction::DeletedRestore);
            responses: 202, 404 "The instance is not in this host's recycle bin",
                409 "The name is in use, or there is no longer enough space for the disks";
        }

        /// Permanently removes a deleted instance and its disks. Succeeds if it is already gone.
        PURGE_DELETED_INSTANCE: DELETE "/v1/deleted-instances/{id}" (id: Uuid = "Instance ID") -> () {
            client: remove_deleted "remove a deleted instance" desktop;
            with: audit(AuditAction::DeletedRemove), id("remove_deleted");
            responses: 204 "The instance is permanently removed";
        }

        /// Opens the guest's serial console.
        ///
        /// Replays the last 64 KiB of output, then streams new output. Bytes from the client are typed into the
        /// console.
        OPEN_CONSOLE: GET "/v1/instances/{id}/console" (id: Uuid = "Instance ID") -> () {
            with: audit(AuditAction::ConsoleOpen), peers(), roles(OPERATE), timeout(CONSOLE_TIMEOUT),
                parameters::<ConsoleUpgrade>();
            responses: 101 "The connection now carries raw bytes in both directions",
                400 "The request is not an upgrade to `millpond-console`", 404, 409 "The instance is not running";
        }

        /// Opens the guest's screen.
        ///
        /// The protocol is RFB 3.8 (VNC) without a password. The instance's `has_screen` shows whether it has a
        /// screen.
        OPEN_SCREEN: GET "/v1/instances/{id}/screen" (id: Uuid = "Instance ID") -> () {
            with: audit(AuditAction::ScreenOpen), peers(), roles(OPERATE), parameters::<ScreenUpgrade>();
            responses: 101 "The connection now carries RFB; the server sends first",
                400 "The request is not an upgrade to `millpond-screen`", 404,
                409 "The instance is not running, or has no screen";
        }

        /// Opens a session that runs one command in the guest, or copies one file.
        ///
        /// The guest needs `qemu-guest-agent`.
        ///
        /// With `Upgrade: millpond-guest-session`, the connection then carries frames: one byte for the kind,
        /// four for the length in big-endian order, and a payload of at most 256 KiB.
        ///
        /// The client first sends kind 3 with `{"exec": {"arguments": ["id"]}}`, which may also have
        /// `environment`, `user`, `directory` and `terminal`, or with `{"pull": {"path": "/a"}}` or
        /// `{"push": {"path": "/a", "mode": 420}}`. Kind 0 is its input or the pushed file, which an empty
        /// frame ends. Kind 4 is the new size of the terminal, such as `{"cols": 80, "rows": 24}`.
        ///
        /// The host sends kind 1 for standard output or the pulled file, and kind 2 for standard error. An
        /// empty frame is a keep-alive. Its last frame is kind 5 with the exit status in decimal, or kind 6
        /// with an error as JSON.
        OPEN_GUEST_SESSION: GET "/v1/instances/{id}/guest-session" (id: Uuid = "Instance ID") -> () {
            with: audit(AuditAction::GuestSessionOpen), peers(), roles(OPERATE), timeout(CONSOLE_TIMEOUT),
                parameters::<GuestSessionUpgrade>();
            responses: 101 "The connection now carries frames; the client sends first",
                400 "The request is not an upgrade to `millpond-guest-session`", 404,
                409 "The instance is not running, or its guest agent does not respond";
        }

        /// Sets an instance's hardware, whether or not it is running.
        ///
        /// A running guest gets other CDs and NIC link states immediately. All other changes are reported as
        /// `pending_hardware`, and apply once the guest has exited. The request replaces earlier pending changes.
        /// Idempotent.
        SET_HARDWARE: PUT "/v1/instances/{id}/hardware" (id: Uuid = "Instance ID") body(&HardwareConfig) -> Instance {
            client: set_hardware "change an instance's hardware";
            with: edit(), audit(AuditAction::InstanceSet), peers(), roles(MANAGE);
            responses: 200, 400 "The settings contradict each other", 404 "The instance or an image does not exist",
                409 "The host cannot provide the hardware, or the instance is being migrated or deleted",
                422 "A value is out of range";
        }

        /// Connects all of an instance's NICs, as after a restore as a new instance or an import's test boot. Idempotent.
        CONNECT_NICS: POST "/v1/instances/{id}/connect" (id: Uuid = "Instance ID") -> Instance {
            client: connect_nics "connect an instance's NICs";
            with: audit(AuditAction::InstanceSet), peers(), roles(ADMIN);
            responses: 200, 404, 409 "The instance is being migrated or deleted";
        }

        /// Discards an instance's pending hardware changes. Succeeds if there are none.
        DISCARD_PENDING_HARDWARE: DELETE "/v1/instances/{id}/pending-hardware" (id: Uuid = "Instance ID") -> Instance {
            client: discard_pending_hardware "discard hardware changes" desktop;
            with: audit(AuditAction::InstanceSet), peers(), roles(MANAGE);
            responses: 200, 404, 409 "The instance is being migrated or deleted";
        }

        /// Starts moving a disk to another storage pool of the same host, whether or not the instance is running.
        ///
        /// A task of kind `disk_move` reports the progress and can cancel the move. Succeeds if the disk is already on
        /// that storage pool or on its way there.
        MOVE_DISK: POST "/v1/instances/{id}/disk-move" (id: Uuid = "Instance ID") body(&MoveDisk) -> Instance {
            client: move_disk "move a disk" desktop;
            with: audit(AuditAction::InstanceSet), peers(), roles(ADMIN);
            responses: 202, 400 "The disk or the storage pool does not exist", 404,
                409 "The target lacks space, snapshots would be lost, or another operation uses the disks";
        }

        /// Deletes a detached disk of a stopped instance, with its data.
        ///
        /// Unless it is the last disk, a blank, detached disk of 1 MiB takes its place, so that the others keep their
        /// positions.
        DELETE_DISK: POST "/v1/instances/{id}/disk-deletion" (id: Uuid = "Instance ID") body(&DeleteDisk) -> Instance {
            client: delete_disk "delete a disk" desktop;
            with: audit(AuditAction::InstanceSet), peers(), roles(ADMIN);
            responses: 202, 400 "The disk does not exist", 404,
                409 "The disk is attached or the only one, or the instance runs, has snapshots or is replicated";
        }

        /// Takes a snapshot of an instance's disks, whether or not it is running.
        ///
        /// The response can arrive before the snapshot is complete; the instance reports its status. Idempotent.
        TAKE_SNAPSHOT: PUT "/v1/instances/{id}/snapshots/{snapshot}"
            (id: Uuid = "Instance ID", snapshot: Uuid = "A UUID of any version, chosen by the client") body(&TakeSnapshot) -> Instance {
            client: take_snapshot "take a snapshot";
            with: audit(AuditAction::SnapshotTake), peers(), roles(OPERATE), id("take");
            responses: 202, 404, 409 "The name is taken, the snapshot limit is reached, or the instance is being created or deleted",
                422 "The name is invalid";
        }

        /// Deletes a snapshot without changing the disks' contents. Succeeds if it is already gone.
        DELETE_SNAPSHOT: DELETE "/v1/instances/{id}/snapshots/{snapshot}"
            (id: Uuid = "Instance ID", snapshot: Uuid = "Snapshot ID") -> Instance {
            client: delete_snapshot "delete a snapshot";
            with: audit(AuditAction::SnapshotDelete), peers(), roles(OPERATE);
            responses: 202, 404;
        }

        /// Rolls an instance's disks back to a snapshot.
        ///
        /// A running instance is forced off and started again. Unless the request discards the present state, it is kept
        /// in a new snapshot, which is the last one in the response. If that snapshot fails, the disks stay as they are.
        REVERT_SNAPSHOT: POST "/v1/instances/{id}/snapshots/{snapshot}/revert"
            (id: Uuid = "Instance ID", snapshot: Uuid = "Snapshot ID") body(&RollBack) -> Instance {
            client: revert_with_options "roll back to a snapshot";
            with: audit(AuditAction::SnapshotRevert), peers(), roles(OPERATE), id("revert");
            responses: 202, 400 "The options contradict each other", 404 "The instance or the snapshot does not exist",
                409 "The name is taken, or the instance is being deleted",
                422 "The name is invalid, or the snapshot limit is reached";
        }

        /// Clones an instance from a snapshot.
        ///
        /// The clone's disks start from the snapshot. It has the same configuration, except that its port forwards
        /// are private, its shared folders are read-only, and it has no passed-through devices. Idempotent.
        CLONE_INSTANCE: POST "/v1/instances/{id}/snapshots/{snapshot}/clone"
            (id: Uuid = "Instance ID", snapshot: Uuid = "Snapshot ID") body(&CloneInstance) -> Instance {
            client: clone_instance "clone an instance";
            with: audit(AuditAction::SnapshotClone), peers(), roles(MANAGE);
            responses: 201 "The clone was created", 200 "The clone already existed",
                404 "The instance or the snapshot does not exist",
                409 "The host cannot admit the clone, or the name is in use", 422 "The name is invalid";
        }

        /// Starts a copy of an instance in a rehearsal, a sealed network in which it has its original's addresses.
        ///
        /// The client chooses the rehearsal's ID, and its copies may be on several hosts. A copy is an instance with the
        /// member `rehearsal`, and deleting that discards it. Idempotent.
        ADD_REHEARSAL_COPY: POST "/v1/rehearsals/{id}/copies" (id: Uuid = "Rehearsal ID") body(&RehearseInstance)
            -> AcceptedRehearsalCopy {
            client: add_rehearsal_copy "start a copy in a rehearsal";
            with: audit(AuditAction::RehearsalCopy), timeout(REPOSITORY_TIMEOUT);
            responses: 202, 404 "The instance or the snapshot does not exist",
                409 "The host cannot admit the copy, the name is in use, or the backup cannot be read",
                422 "The name or the lifetime is invalid";
        }

        /// Postpones the end of this host's copies in a rehearsal. It never brings that forward.
        EXTEND_REHEARSAL: POST "/v1/rehearsals/{id}/extend" (id: Uuid = "Rehearsal ID") body(&ExtendRehearsal) -> () {
            client: extend_rehearsal "extend a rehearsal";
            with: audit(AuditAction::RehearsalExtend);
            responses: 204 "The copies last at least that long", 404 "The host has no copy in the rehearsal",
                422 "The lifetime is invalid";
        }

        /// Creates or replaces an instance's snapshot schedule.
        ///
        /// A new schedule takes its first snapshot immediately. After each successful run, the oldest scheduled
        /// snapshots beyond `keep` are deleted. Idempotent.
        SET_SNAPSHOT_SCHEDULE: PUT "/v1/instances/{id}/snapshot-schedule"
            (id: Uuid = "Instance ID") body(&SnapshotPolicy) -> Instance {
            client: set_snapshot_schedule "schedule snapshots" desktop;
            with: edit(), audit(AuditAction::SnapshotScheduleSet), peers(), roles(SCHEDULE);
            responses: 202, 400 "The schedule is invalid, or the instance has no disk", 404,
                409 "The instance is being deleted or is completing a migration", 422 "`keep` is out of range";
        }

        /// Disables an instance's snapshot schedule. Its snapshots are kept. Succeeds if there is no schedule.
        DISABLE_SNAPSHOT_SCHEDULE: DELETE "/v1/instances/{id}/snapshot-schedule"
            (id: Uuid = "Instance ID") -> Instance {
            client: disable_snapshot_schedule "disable a snapshot schedule" desktop;
            with: audit(AuditAction::SnapshotScheduleDisable), peers(), roles(SCHEDULE);
            responses: 202, 404, 409 "The instance is completing a migration";
        }

        /// Returns an instance's firewall rules, those of its group, whether they are in effect, and their hit counters.
        GET_FIREWALL: GET "/v1/instances/{id}/firewall" (id: Uuid = "Instance ID") -> FirewallStatus {
            client: firewall "read an instance's firewall" desktop;
            with: peers(), roles(EVERYONE), id("firewall"), large();
            responses: 200, 404;
        }

        /// Replaces an instance's firewall rules and policies.
        ///
        /// They apply to new connections at once, without a restart. Idempotent.
        SET_FIREWALL: PUT "/v1/instances/{id}/firewall"
            (id: Uuid = "Instance ID") body(&SetFirewall) -> FirewallStatus {
            client: set_firewall "change an instance's firewall" desktop;
            with: edit(), audit(AuditAction::FirewallSet), peers(), roles(MANAGE);
            responses: 200, 400 "A rule is invalid", 404,
                409 "The rules are not those in `replaces`, the instance has user-mode networking, or it is being migrated or deleted";
        }

        /// Lists this host's copy of the groups' firewall rules.
        ///
        /// A group whose rules were removed is listed with none.
        LIST_GROUP_FIREWALLS: GET "/v1/firewall-groups" () -> [GroupFirewall] {
            client: group_firewalls "list the groups' firewalls";
            with: peers(), id("group_firewalls"), large();
            responses: 200;
        }

        /// Replaces a group's firewall rules and policies, on this host and on its peers in the cluster network.
        ///
        /// The group need not have instances yet. Idempotent.
        SET_GROUP_FIREWALL: PUT "/v1/firewall-groups/{group}"
            (group: &str = "Name of the group") body(&SetFirewall) -> SavedGroupFirewall {
            client: set_group_firewall "change a group's firewall";
            with: edit(), audit(AuditAction::FirewallSet);
            responses: 200, 400 "A rule is invalid, or too many groups have rules",
                409 "The rules are not those in `replaces`";
        }

        /// Merges another host's version of a group's firewall rules.
        ///
        /// Hosts on the cluster network do this among themselves. Idempotent.
        MERGE_GROUP_FIREWALL: PATCH "/v1/firewall-groups" () body(&GroupFirewall) -> () {
            client: merge_group_firewall "send a group's firewall";
            with: audit(AuditAction::FirewallMerge), peers();
            responses: 204 "The host has this version or a later one", 400 "A rule is invalid";
        }

        /// Starts exporting a stopped instance or a snapshot.
        ///
        /// A task writes the files on the host, which keeps them for 24 hours after the last download, or until
        /// the agent restarts. The export replaces a finished one of the same instance. Idempotent.
        ///
        /// A `direct` export fails if the disks change, and until it ends they cannot move to another
        /// storage. A token needs the `write` permission for all routes of an export.
        START_EXPORT: PUT "/v1/instances/{id}/exports/{export}"
            (id: Uuid = "Instance ID", export: Uuid = "Export ID, chosen by the client") body(&StartExport) -> InstanceExport {
            client: start_export "export an instance";
            with: audit(AuditAction::ExportStart), peers(), roles(ADMIN), timeout(CREATE_TIMEOUT);
            responses: 202, 400 "Malformed request", 404 "The instance or the snapshot does not exist",
                409 "The instance is running, is being exported, or does not suit the format";
        }

        /// Returns an export's task and files.
        GET_EXPORT: GET "/v1/instances/{id}/exports/{export}"
            (id: Uuid = "Instance ID", export: Uuid = "Export ID") -> InstanceExport {
            client: export "read an export" desktop;
            with: peers(), roles(ADMIN);
            responses: 200, 404;
        }

        /// Cancels an export and deletes its files. Succeeds if it does not exist.
        DELETE_EXPORT: DELETE "/v1/instances/{id}/exports/{export}"
            (id: Uuid = "Instance ID", export: Uuid = "Export ID") -> () {
            client: delete_export "delete an export" desktop;
            with: audit(AuditAction::ExportDelete), peers(), roles(ADMIN);
            responses: 204 "The export is being deleted";
        }

        /// Returns up to 4 MiB of an exported file.
        READ_EXPORT_CHUNK: GET "/v1/instances/{id}/exports/{export}/content"
            (id: Uuid = "Instance ID", export: Uuid = "Export ID") -> () {
            with: peers(), roles(ADMIN), id("get_export_content"), parameters::<ExportChunk>(),
                media_type("application/octet-stream"), timeout(TRANSFER_TIMEOUT),
                response_bytes_max(EXPORT_CHUNK_BYTES);
            responses: 200 "The bytes; none at the end of the file", 400 "The export has no such file yet", 404;
        }

        /// Lists the VMs of a source, and what an import would do with each. Changes nothing on the source.
        ///
        /// Files on this host are read with the permissions of the calling user.
        SCAN_IMPORT_SOURCE: POST "/v1/imports/scan" () body(&ImportSource) -> [SourceVm] {
            client: scan_import_source "list the VMs of a source";
            with: audit(AuditAction::ImportScan), timeout(SCAN_TIMEOUT);
            responses: 200, 400 "Malformed request", 403 "The login failed, or the user may not read the path",
                409 "The source cannot be read",
                502 "The server is unreachable, or its host key is not the expected one";
        }

        /// Returns the public key with which the host logs in to sources if no password is given.
        GET_IMPORT_KEY: GET "/v1/imports/key" () -> ImportKey {
            client: import_key "get the import key";
            responses: 200;
        }

        /// Queues the import of a VM. The instance appears when its disks are complete.
        ///
        /// Repeating the request returns the same task, or resumes an import that has lost its password in a restart
        /// of the agent.
        START_IMPORT: PUT "/v1/imports/{id}" (id: Uuid = "ID of the new instance") body(&StartImport) -> Task {
            client: start_import "import a VM";
            with: audit(AuditAction::ImportStart), timeout(SCAN_TIMEOUT);
            responses: 202, 400 "Malformed request", 403 "The login failed, or the user may not read the path",
                409 "The VM cannot be imported, or the host cannot admit it", 422 "A name or number is invalid",
                502 "The server is unreachable, or its host key is not the expected one";
        }

        /// Lists the files of an upload, with how much of each has arrived. An unknown upload has none.
        LIST_UPLOADED_FILES: GET "/v1/imports/uploads/{upload}"
            (upload: Uuid = "Upload ID, chosen by the client") -> [UploadedFile] {
            client: uploaded_files "list uploaded files" desktop;
            responses: 200;
        }

        /// Deletes an upload, as soon as no import reads it. An unused upload is deleted after 24 hours anyway.
        DELETE_UPLOAD: DELETE "/v1/imports/uploads/{upload}" (upload: Uuid = "Upload ID") -> () {
            client: delete_upload "delete an upload";
            responses: 204 "The upload is deleted or will be";
        }

        /// Uploads one chunk of a file to import from.
        ///
        /// Chunks must arrive in order and may be repeated. A range that is skipped reads as zeros.
        UPLOAD_IMPORT_CHUNK: POST "/v1/imports/uploads/{upload}/{file}"
            (upload: Uuid = "Upload ID, chosen by the client", file: &str = "File name") -> UploadedFile {
            with: parameters::<ImportChunk>(), raw_body("At most 8 MiB"), timeout(TRANSFER_TIMEOUT);
            responses: 200, 400 "Malformed request", 507 "The file does not fit on the host's disk";
        }

        // Apps

        /// Returns the Compose project that was last submitted for an app, with its secrets.
        GET_APP_PROJECT: GET "/v1/instances/{id}/app/project" (id: Uuid = "Instance ID") -> AppProject {
            client: app_project "get an app's project" desktop;
            with: audit(AuditAction::AppRead), peers(), roles(ADMIN);
            responses: 200, 404, 409 "The instance is not an app";
        }

        /// Deploys a Compose project in an instance, as a task.
        ///
        /// The instance needs Debian 13 with `qemu-guest-agent`, and an empty second disk, which the first deployment
        /// formats. A later one is rolled back, with the data, if the containers do not become healthy. The app keeps
        /// its resources.
        ///
        /// The instance must run on QEMU. The routes of an app add neither port forwards nor hardware.
        /// Reading or deploying a project takes the admin role, updating and scheduling the operator role,
        /// and listing containers the viewer role.
        DEPLOY_APP: PUT "/v1/instances/{id}/app/project" (id: Uuid = "Instance ID") body(&AppProject) -> Instance {
            client: deploy_app "deploy an app";
            with: edit(), audit(AuditAction::AppDeploy), peers(), roles(ADMIN);
            responses: 202, 400 "Malformed request", 404,
                409 "The project is too large, the instance has no second disk, or a deployment is in progress";
        }

        /// Returns the project and the resources that were last submitted for an app, with their secrets.
        GET_APP_DEFINITION: GET "/v1/instances/{id}/app/definition" (id: Uuid = "Instance ID") -> AppDefinition {
            client: app_definition "get an app's definition";
            with: audit(AuditAction::AppRead), peers(), roles(ADMIN);
            responses: 200, 404, 409 "The instance is not an app";
        }

        /// Deploys a Compose project like `PUT /v1/instances/{id}/app/project`, and replaces the app's resources.
        DEPLOY_APP_DEFINITION: PUT "/v1/instances/{id}/app/definition" (id: Uuid = "Instance ID")
            body(&AppDefinition) -> Instance {
            client: deploy_app_definition "deploy an app";
            with: edit(), audit(AuditAction::AppDeploy), peers(), roles(ADMIN);
            responses: 202, 400 "Malformed request", 404,
                409 "The project is too large, the instance has no second disk, or a deployment is in progress";
        }

        /// Deploys the newest images of an app, as a task.
        ///
        /// It is rolled back, with the data, if the containers do not become healthy.
        UPDATE_APP: POST "/v1/instances/{id}/app/update" (id: Uuid = "Instance ID") -> Instance {
            client: update_app "update an app" desktop;
            with: audit(AuditAction::AppUpdate), peers(), roles(SCHEDULE);
            responses: 202, 404, 409 "The instance is not an app, or a deployment is in progress";
        }

        /// Sets an app's update schedule and health timeout.
        CONFIGURE_APP: PUT "/v1/instances/{id}/app/settings" (id: Uuid = "Instance ID") body(&AppSettings) -> Instance {
            client: configure_app "configure an app" desktop;
            with: edit(), audit(AuditAction::AppConfigure), peers(), roles(SCHEDULE);
            responses: 200, 400 "Malformed request", 404, 409 "The instance is not an app", 422 "A number is invalid";
        }

        /// Asks an app's guest for its containers.
        LIST_APP_CONTAINERS: GET "/v1/instances/{id}/app/containers" (id: Uuid = "Instance ID") -> [AppContainer] {
            client: app_containers "list an app's containers" desktop;
            with: peers(), roles(EVERYONE), timeout(EXTERNAL_CALL_TIMEOUT);
            responses: 200, 404, 409 "The instance is not a running app, or its guest agent does not respond";
        }

        // Containers

        /// Returns the last MiB of a container's output, from its current or last run.
        GET_CONTAINER_LOG: GET "/v1/instances/{id}/container-log" (id: Uuid = "Instance ID") -> ContainerLog {
            with: peers(), roles(OPERATE), parameters::<ContainerLogQuery>(), timeout(EXTERNAL_CALL_TIMEOUT), large();
            responses: 200, 404, 409 "The instance does not run a container image, or its guest does not respond";
        }

        /// Lists the host's settings for container registries, without passwords.
        LIST_REGISTRIES: GET "/v1/registries" () -> [Registry] {
            client: registries "list registries" desktop;
            responses: 200;
        }

        /// Changes the pool's settings for a container registry.
        ///
        /// The name in the body is ignored. An unchanged user keeps the password if none is given.
        SET_REGISTRY: PUT "/v1/registries/{name}" (name: &str = "Host name and optional port") body(&Registry) -> () {
            client: set_registry "configure a registry";
            with: edit(), audit(AuditAction::RegistryChange);
            responses: 204 "The settings are stored", 400 "Malformed request";
        }

        /// Removes the pool's settings for a container registry.
        REMOVE_REGISTRY: DELETE "/v1/registries/{name}" (name: &str = "Host name and optional port") -> () {
            client: remove_registry "remove a registry's settings";
            with: audit(AuditAction::RegistryRemove);
            responses: 204 "The host has no settings for the registry";
        }

        /// Lists the pool's named LAN networks.
        LIST_LAN_NETWORKS: GET "/v1/lan-networks" () -> [NamedLanNetwork] {
            client: lan_networks "list the LAN networks" desktop;
            responses: 200;
        }

        /// Adds or changes a named LAN network.
        ///
        /// An instance on it runs only on the hosts that have its interface.
        SET_LAN_NETWORK: PUT "/v1/lan-networks/{name}" (name: &str = "Network name") body(&SetLanNetwork) -> () {
            client: set_lan_network "save a LAN network" desktop;
            with: edit(), audit(AuditAction::LanNetworkSet), timeout(SURVEY_TIMEOUT);
            responses: 204 "The network is stored", 400 "Malformed request, or a host has no such interface",
                404 "A host is not in the pool", 409 "Instances are on the network", 422 "A value is out of range";
        }

        /// Removes a named LAN network. Idempotent.
        REMOVE_LAN_NETWORK: DELETE "/v1/lan-networks/{name}" (name: &str = "Network name") -> () {
            client: remove_lan_network "remove a LAN network" desktop;
            with: audit(AuditAction::LanNetworkRemove), timeout(SURVEY_TIMEOUT);
            responses: 204 "The pool has no such network", 409 "Instances are on the network";
        }

        /// Lists the host's wired NICs, bonds and bridges.
        LIST_HOST_INTERFACES: GET "/v1/host/interfaces" () -> [HostLink] {
            client: host_interfaces "list the host's interfaces" desktop;
            responses: 200;
        }

        /// Starts a task that changes the host's interfaces through its network manager. Requires an agent that runs as root.
        ///
        /// The host is unreachable for a moment, and undoes the change by itself unless it reaches its network again.
        CHANGE_HOST_INTERFACE: POST "/v1/host/interface-changes" () body(&InterfaceChange) -> Task {
            client: change_host_interface "change an interface of the host" desktop;
            with: audit(AuditAction::InterfaceChange), timeout(SURVEY_TIMEOUT);
            responses: 202, 400 "Malformed request", 409 "Refused, and nothing has changed";
        }

        /// Returns the pool's proxy for images, without its password.
        GET_PROXY: GET "/v1/proxy" () -> (Option<ProxySettings>) {
            client: proxy "get the proxy" desktop;
            responses: 200 "`null` if the pool has none";
        }

        /// Sets the proxy through which hosts and apps download images. A host that has its own keeps using that.
        ///
        /// An unchanged URL and user keep the password if none is given.
        SET_PROXY: PUT "/v1/proxy" () body(&ProxySettings) -> () {
            client: set_proxy "set the proxy";
            with: edit(), audit(AuditAction::ProxyChange);
            responses: 204 "The proxy is stored", 400 "Malformed request";
        }

        /// Removes the pool's proxy.
        REMOVE_PROXY: DELETE "/v1/proxy" () -> () {
            client: remove_proxy "remove the proxy";
            with: audit(AuditAction::ProxyChange);
            responses: 204 "The pool has no proxy";
        }

        // Images and storage

        /// Lists the images of all hosts by version, after telling the other hosts of any new ones on this host.
        LIST_POOL_IMAGES: GET "/v1/pool-images" () -> [PoolImage] {
            client: pool_images "list the pool's images" desktop;
            responses: 200;
        }

        /// Deletes an image from all hosts, also from those that are down. Instance disks are not affected.
        REMOVE_POOL_IMAGE: DELETE "/v1/pool-images/{name}" (name: &str = "Image name") -> () {
            client: remove_pool_image "remove an image from the pool";
            with: audit(AuditAction::ImageRemove), timeout(SURVEY_TIMEOUT);
            responses: 204 "The image is deleted", 404 "No host has the image", 409 "Instances need the image to start";
        }

        /// Lets owners, and tokens that are restricted to groups, use an image and so read all of it. Idempotent.
        ///
        /// This covers the present version. One that replaces it is private again.
        SHARE_POOL_IMAGE: PUT "/v1/pool-images/{name}/share" (name: &str = "Image name") -> () {
            client: share_pool_image "share an image" desktop;
            with: audit(AuditAction::ImageShare);
            responses: 204 "The image is shared", 404 "No host has the image";
        }

        /// Makes an image private, also a public download. Existing instances are not affected. Idempotent.
        UNSHARE_POOL_IMAGE: DELETE "/v1/pool-images/{name}/share" (name: &str = "Image name") -> () {
            client: unshare_pool_image "make an image private" desktop;
            with: audit(AuditAction::ImageUnshare);
            responses: 204 "The image is private", 404 "No host has the image";
        }

        /// Lists the images.
        LIST_IMAGES: GET "/v1/images" () -> [Image] {
            client: images "list images";
            with: id("images");
            responses: 200;
        }

        /// Returns an image.
        GET_IMAGE: GET "/v1/images/{name}" (name: &str = "Image name") -> Image {
            with: id("image");
            responses: 200, 404;
        }

        /// Lists the catalogue: the operating system images that the host downloads on demand.
        LIST_CATALOGUE: GET "/v1/catalogue" () -> [CatalogueImage] {
            with: id("catalogue");
            responses: 200;
        }

        /// Lists the image downloads that are in progress or whose last attempt failed.
        LIST_DOWNLOADS: GET "/v1/downloads" () -> [ImageDownload] {
            client: downloads "list downloads";
            responses: 200;
        }

        /// Starts creating an image from the catalogue, a container registry, a URL or an instance's disk.
        ///
        /// A catalogue download uses the newest build. A name that the pool has is refused without `replace`, unless the
        /// request downloads that image from its source again. A request joins an equal one that is in progress. If the
        /// body is empty and only another host has the image, it is copied from there.
        DOWNLOAD_IMAGE: PUT "/v1/downloads/{image}" (image: &str = "Image name") body(&DownloadImage) -> ImageDownload {
            client: download_image "download an image" desktop;
            with: audit(AuditAction::ImageFetch), id("download");
            responses: 202, 400 "Malformed request", 404 "The catalogue entry or the instance does not exist",
                409 "The name is taken, or the instance is running", 422 "The name is invalid",
                502 "Downloads from this URL are not possible";
        }

        /// Uploads one chunk of an image file.
        ///
        /// Use this for a local file, or if the host cannot download the image. Chunks must arrive in order, starting
        /// at offset 0, and may be repeated. The last chunk turns the file into the image.
        UPLOAD_IMAGE_CHUNK: POST "/v1/downloads/{image}/file" (image: &str = "Image name") -> ImageDownload {
            with: id("upload_chunk"), parameters::<UploadChunk>(), raw_body("At most 8 MiB"), timeout(TRANSFER_TIMEOUT);
            responses: 202, 400 "Malformed request",
                409 "The name is taken, another upload has taken over, or data before this chunk is missing",
                507 "The disk is full";
        }

        /// Starts creating an image from a file that was uploaded like those of an import, and removes it from there.
        ///
        /// Unlike the chunks of an image, such an upload can be resumed for a day.
        CREATE_IMAGE_FROM_UPLOAD: POST "/v1/downloads/{image}/upload" (image: &str = "Image name")
            body(&ImageFromUpload) -> ImageDownload {
            client: create_image_from_upload "create an image from an upload" desktop;
            with: audit(AuditAction::ImageFetch);
            responses: 202, 409 "The file is incomplete, or the name is taken", 422 "The name is invalid";
        }

        /// Cancels a download, or clears a failed one.
        ///
        /// The data received so far is retained for a week, so that the download can resume.
        CANCEL_DOWNLOAD: DELETE "/v1/downloads/{image}" (image: &str = "Image name") -> () {
            client: cancel_download "cancel a download";
            with: audit(AuditAction::ImageCancel);
            responses: 204 "The download is cancelled";
        }

        /// Deletes this host's copy of an image that no instance needs. Instance disks are not affected.
        REMOVE_IMAGE: DELETE "/v1/images/{name}" (name: &str = "Image name") -> () {
            client: remove_image "remove an image" desktop;
            with: audit(AuditAction::ImageRemove);
            responses: 204 "The image is deleted", 404 "The image does not exist",
                409 "Instances need the image to start";
        }

        /// Lists the host's storage pools other than its local disk, sorted by name.
        LIST_STORAGES: GET "/v1/storages" () -> [Storage] {
            client: storages "list the storage pools";
            responses: 200;
        }

        /// Adds a directory as a storage pool, such as the mount point of another disk or a network share.
        ///
        /// Existing files in the directory are not touched. If another host already uses the directory, both share
        /// one storage pool with the same name. Idempotent.
        ADD_STORAGE: POST "/v1/storages" () body(&AddStorage) -> Storage {
            client: add_storage "add a storage pool";
            with: audit(AuditAction::StorageAdd), id("add");
            responses: 200, 409 "Another storage pool has this name",
                422 "The directory cannot hold disks, or the limit on storage pools is reached";
        }

        /// Mounts an NFS or SMB share and adds it as a storage pool. Requires an agent that runs as root.
        ///
        /// The agent mounts the share again whenever it is not mounted. Repeating the request replaces the version and
        /// the credentials.
        MOUNT_SHARE: POST "/v1/share-storages" () body(&MountShare) -> Storage {
            client: mount_share "mount a network share";
            with: audit(AuditAction::StorageAdd), timeout(VERIFY_TIMEOUT);
            responses: 200, 409 "The share cannot be mounted",
                422 "The share cannot hold disks, or the limit on storage pools is reached";
        }

        /// Adds an RBD pool of an existing Ceph cluster as a storage pool.
        ///
        /// The agent first installs Ceph's client if necessary, and verifies that the user may create images and
        /// blocklist clients. Repeating the request replaces the monitors, user and key.
        ATTACH_CEPH: POST "/v1/ceph-storages" () body(&AttachCeph) -> Storage {
            client: attach_ceph "attach a Ceph pool";
            with: audit(AuditAction::StorageAdd), timeout(VERIFY_TIMEOUT);
            responses: 200, 409 "The host cannot use the pool", 422 "The limit on storage pools is reached";
        }

        /// Replaces the cephx key of a Ceph storage pool, after verifying the new one.
        REPLACE_CEPH_KEY: PUT "/v1/storages/{name}/key"
            (name: &str = "Storage pool name") body(&ReplaceCephKey) -> Storage {
            client: replace_ceph_key "replace a Ceph key";
            with: audit(AuditAction::StorageKeyReplace), timeout(VERIFY_TIMEOUT);
            responses: 200, 409 "The new key does not work; the old one is kept";
        }

        /// Removes a storage pool from the host, and unmounts it if the agent mounted it. Succeeds if it is already gone.
        ///
        /// Its data is not touched, and adding it again restores the same storage pool.
        REMOVE_STORAGE: DELETE "/v1/storages/{name}" (name: &str = "Storage pool name") -> () {
            client: remove_storage "remove a storage pool";
            with: audit(AuditAction::StorageRemove), timeout(PACKAGE_TIMEOUT);
            responses: 204 "The storage pool is removed from this host", 409 "Instances or replicas have disks in the storage pool";
        }

        /// Lists the host's physical disks, with their use and health. Does not wake a sleeping disk.
        LIST_PHYSICAL_DISKS: GET "/v1/physical-disks" () -> [PhysicalDisk] {
            client: physical_disks "list the physical disks" desktop;
            with: timeout(SURVEY_TIMEOUT);
            responses: 200;
        }

        /// Erases one disk, or two for a mirror, and adds the result as a storage pool. Requires an agent that runs as root.
        ///
        /// The agent mounts it by UUID whenever the disk is present.
        CREATE_DISK_STORAGE: POST "/v1/disk-storages" () body(&CreateDiskStorage) -> Storage {
            client: create_disk_storage "turn a disk into a storage" desktop;
            with: audit(AuditAction::DiskErase), timeout(PACKAGE_TIMEOUT);
            responses: 200, 409 "A disk is in use, or has data and no confirmation", 422 "A disk does not exist, or the name is taken";
        }

        /// Adds the storage pool that an agent once created on a disk, with its data.
        ATTACH_DISK_STORAGE: POST "/v1/disk-storages/attach" () body(&AttachDiskStorage) -> Storage {
            client: attach_disk_storage "attach a disk's storage" desktop;
            with: audit(AuditAction::StorageAdd), timeout(VERIFY_TIMEOUT);
            responses: 200, 409 "The disk has no such storage pool", 422 "The disk does not exist";
        }

        /// Erases a disk and makes it one half of a mirror, in place of a failed or failing one.
        ///
        /// The rebuild continues in the background, and `GET /v1/physical-disks` has its progress.
        REPLACE_MIRROR_DISK: POST "/v1/storages/{name}/mirror-disks"
            (name: &str = "Storage pool name") body(&ReplaceMirrorDisk) -> Storage {
            client: replace_mirror_disk "replace a disk of a mirror" desktop;
            with: audit(AuditAction::DiskErase), timeout(VERIFY_TIMEOUT);
            responses: 200, 409 "The disk is in use or too small, or the mirror needs no disk", 422 "The disk does not exist";
        }

        /// Returns the storage pools of the host's replicas and images.
        GET_DATA_LOCATIONS: GET "/v1/data-locations" () -> DataLocations {
            client: data_locations "locate replicas and images" desktop;
            responses: 200;
        }

        /// Plans how the data would leave a storage pool, and any other on the same physical disk.
        PREVIEW_EVACUATION: GET "/v1/storages/{name}/evacuation" (name: &str = "Storage pool name") -> EvacuationPlan {
            client: preview_evacuation "plan the evacuation of a storage" desktop;
            with: timeout(SURVEY_TIMEOUT);
            responses: 200, 422 "The storage pool does not exist, or is not a disk of this host";
        }

        /// Closes these storage pools to new data, and starts a task of kind `storage_evacuation` that empties them.
        EVACUATE_STORAGE: PUT "/v1/storages/{name}/evacuation" (name: &str = "Storage pool name") -> EvacuationPlan {
            client: evacuate_storage "evacuate a storage" desktop;
            with: audit(AuditAction::StorageEvacuate), timeout(SURVEY_TIMEOUT);
            responses: 202, 422 "The storage pool does not exist, or is not a disk of this host";
        }

        /// Ends an evacuation after the current instance, and opens the storage pools to new data again.
        REOPEN_STORAGE: DELETE "/v1/storages/{name}/evacuation" (name: &str = "Storage pool name") -> () {
            client: reopen_storage "reopen a storage" desktop;
            with: audit(AuditAction::StorageEvacuate);
            responses: 204 "The storage pool takes new data", 422 "The storage pool does not exist";
        }

        /// Sets the storage pool for data that names none. Existing data stays where it is.
        SET_DEFAULT_STORAGE: PUT "/v1/default-storage" () body(&SetDefaultStorage) -> [Storage] {
            client: set_default_storage "set the default storage" desktop;
            with: audit(AuditAction::HostChange);
            responses: 200, 422 "The storage pool does not exist, or is on SMB or Ceph";
        }

        // The pool

        /// Returns the host's copy of the cluster configuration.
        GET_POOL: GET "/v1/pool" () -> ClusterConfig {
            client: pool "get the cluster configuration";
            with: id("pool"), large();
            responses: 200;
        }

        /// Merges a cluster configuration, or joins the host to another pool.
        ///
        /// A configuration of the host's current pool is merged into its own copy. The host changes pools only if it
        /// is the sole member of its current one. Returns the resulting configuration. Idempotent.
        JOIN_POOL: PUT "/v1/pool" () body(&JoinPool) -> ClusterConfig {
            with: body_bytes_max(CLUSTER_CONFIG_BYTES_MAX);
            responses: 200, 409 "The host belongs to another pool that has other members",
                422 "The configuration is invalid, or does not list the host as a member";
        }

        /// Joins the host to a pool and its cluster network.
        ///
        /// This is the first of the two requests that add a host. Send its response to a member of the pool with
        /// `PUT /v1/pool/members/{id}`. The host keeps its instances. Idempotent.
        ENTER_POOL: POST "/v1/pool/join" () body(&EnterPool) -> NewMember {
            client: enter_pool "join a pool";
            with: audit(AuditAction::PoolJoin), timeout(MEMBERSHIP_TIMEOUT), body_bytes_max(CLUSTER_CONFIG_BYTES_MAX);
            responses: 200,
                409 "The host belongs to another pool that has other members, is an ingress gateway, or cannot join the cluster network",
                422 "The configuration, the name or an address is invalid";
        }

        /// Admits a host that has joined the pool with `POST /v1/pool/join`.
        ///
        /// The other hosts on the cluster network learn of it within seconds. Returns the resulting configuration.
        /// Idempotent.
        ADD_MEMBER: PUT "/v1/pool/members/{id}"
            (id: Uuid = "Host ID of the new member") body(&NewMember) -> ClusterConfig {
            with: audit(AuditAction::MemberAdd);
            responses: 200,
                409 "The host has joined another pool, was removed since it joined, or is an ingress gateway",
                422 "The entry is invalid";
        }

        /// Removes a host from the pool and the cluster network.
        ///
        /// Any member accepts the request, including the host itself. The host becomes a pool of its own, and nothing on
        /// it is deleted. Succeeds if the host is not a member.
        REMOVE_MEMBER: DELETE "/v1/pool/members/{id}" (id: Uuid = "Host ID") -> () {
            with: audit(AuditAction::MemberRemove), parameters::<RemoveMemberQuery>(), timeout(MEMBERSHIP_TIMEOUT);
            responses: 204 "The host is not a member",
                409 "Refused. The detail `why` is `has_instances`, `has_replicas`, `has_backups`, `needed_for_quorum` or `unreachable`";
        }

        /// Joins the host to the cluster network.
        ///
        /// Opens a UDP port for WireGuard and connects this host's instances with those of its peers. Returns the
        /// updated cluster configuration; the peers find this host once they receive it. Idempotent.
        JOIN_CLUSTER_NETWORK: PUT "/v1/link" () body(&JoinClusterNetwork) -> ClusterConfig {
            client: join_cluster_network "join the cluster network";
            with: audit(AuditAction::HostLink), id("link");
            responses: 200, 409 "The host does not meet the prerequisites", 422 "One of the given addresses is invalid";
        }

        /// Removes the host from the cluster network and deletes its keys. Idempotent.
        LEAVE_CLUSTER_NETWORK: DELETE "/v1/link" () -> ClusterConfig {
            client: leave_cluster_network "leave the cluster network";
            with: audit(AuditAction::HostUnlink), id("unlink");
            responses: 200;
        }

        /// Makes the host an ingress gateway for a pool that it is not a member of.
        ///
        /// Internet traffic that arrives at its ports is forwarded to the pool's hosts, which decide what to accept.
        /// Idempotent.
        ENABLE_INGRESS_GATEWAY: PUT "/v1/door" () body(&IngressConfig) -> IngressStatus {
            client: enable_ingress_gateway "enable the ingress gateway";
            with: audit(AuditAction::DoorOpen), id("open_door");
            responses: 200, 409 "The host has instances, is on a cluster network, or does not meet the prerequisites",
                422 "The gateway configuration is invalid";
        }

        /// Disables the ingress gateway. Idempotent.
        DISABLE_INGRESS_GATEWAY: DELETE "/v1/door" () -> () {
            client: disable_ingress_gateway "disable the ingress gateway";
            with: audit(AuditAction::DoorClose), id("close_door");
            responses: 204 "The host is not an ingress gateway";
        }

        /// Returns the state that the host announces to its peers on the cluster network.
        GET_PEER_ANNOUNCEMENT: GET "/v1/neighbours" () -> PeerAnnouncement {
            with: peers(), id("neighbours"), parameters::<PeerAnnouncementQuery>(), timeout(LONG_POLL_TIMEOUT), large();
            responses: 200;
        }

        /// Enables high availability for the pool.
        ///
        /// Installs etcd from the distribution's packages on the given hosts and starts it. This host propagates the
        /// change to the rest of the pool. Returns the updated cluster configuration. Idempotent.
        ENABLE_HA: PUT "/v1/failover" () body(&EnableHa) -> ClusterConfig {
            with: audit(AuditAction::FailoverBegin);
            responses: 200, 409 "One of the hosts is not on the cluster network",
                422 "The cluster store cannot run on this number of hosts";
        }

        /// Disables high availability and deletes the cluster store's data.
        ///
        /// Instances keep running. Idempotent.
        DISABLE_HA: DELETE "/v1/failover" () -> ClusterConfig {
            client: disable_ha "disable high availability";
            with: audit(AuditAction::FailoverEnd);
            responses: 200;
        }

        /// Returns the state of the witness container as this host sees it, or `null` if the pool has none.
        GET_WITNESS_CONTAINER: GET "/v1/failover/witness" () -> (Option<WitnessStatus>) {
            client: witness_container "get the witness container" desktop;
            responses: 200;
        }

        /// Returns the Compose file of a new witness container, which replaces any earlier one.
        ///
        /// This host then connects to the address until the container has joined, for up to 24 hours.
        INVITE_WITNESS_CONTAINER: POST "/v1/failover/witness" () body(InviteWitness) -> WitnessInvitation {
            client: invite_witness_container "add a witness container" desktop;
            with: audit(AuditAction::WitnessInvite), timeout(SURVEY_TIMEOUT);
            responses: 200, 400 "The address is invalid",
                409 "An agent is too old, or the quorum depends on the earlier witness";
        }

        /// Removes the witness container. Idempotent.
        REMOVE_WITNESS_CONTAINER: DELETE "/v1/failover/witness" () -> () {
            client: remove_witness_container "remove the witness container" desktop;
            with: audit(AuditAction::WitnessRemove);
            responses: 204 "The pool has no witness container", 409 "The quorum depends on it";
        }

        /// Searches this host's LANs for PCs that have booted from the USB stick, which takes about two seconds.
        LIST_WAITING_HOSTS: GET "/v1/waiting-hosts" () -> [WaitingHost] {
            client: waiting_hosts "search for waiting PCs" desktop;
            responses: 200;
        }

        /// Returns the waiting PC at an address, which can be on another LAN.
        GET_WAITING_HOST: GET "/v1/waiting-hosts/{address}" (address: &str = "The IP address on its screen") -> WaitingHost {
            client: waiting_host "look for a waiting PC" desktop;
            with: timeout(EXTERNAL_CALL_TIMEOUT);
            responses: 200, 409 "No waiting PC answers there";
        }

        /// Returns a waiting PC's disks and NICs, and the report of its last check. Changes nothing.
        INSPECT_WAITING_HOST: POST "/v1/onboarding/details" () body(&WaitingHostAccess) -> WaitingHostDetails {
            client: inspect_waiting_host "inspect a waiting PC" desktop;
            with: timeout(EXTERNAL_CALL_TIMEOUT);
            responses: 200, 409 "The PC does not answer, or the words are wrong";
        }

        /// Starts the check of a waiting PC's hardware, which writes to none of its disks.
        ///
        /// The PC first sends to this host at full speed for 10 seconds. Its details have the report once its stage is
        /// `ready` again.
        CHECK_WAITING_HOST: POST "/v1/onboarding/check" () body(&WaitingHostAccess) -> () {
            client: check_waiting_host "check a waiting PC" desktop;
            with: timeout(EXTERNAL_CALL_TIMEOUT);
            responses: 204, 409 "The PC does not answer or is busy, or the words are wrong";
        }

        /// Erases the chosen disks of a waiting PC, installs it, and adds it to the pool.
        ///
        /// Every refusal comes before a disk is changed. The PC goes on by itself, and keeps its words until it has joined.
        /// After an interrupted task, repeat the request without `installation`.
        ONBOARD_HOST: POST "/v1/onboarding" () body(&OnboardHost) -> Task {
            client: onboard_host "install a waiting PC";
            with: audit(AuditAction::HostOnboard), timeout(EXTERNAL_CALL_TIMEOUT);
            responses: 202, 409 "The words are wrong, a disk has data that is not confirmed, or the name or address is taken",
                422 "A setting is invalid";
        }

        /// Describes the image of the USB stick, if this host was installed from one.
        GET_STICK_IMAGE: GET "/v1/stick" () -> (Option<StickImage>) {
            client: stick_image "look for the stick's image" desktop;
            responses: 200;
        }

        /// Returns up to 4 MiB of the stick's image.
        READ_STICK_CHUNK: GET "/v1/stick/content" () -> () {
            with: parameters::<StickChunk>(), media_type("application/octet-stream"), timeout(TRANSFER_TIMEOUT),
                response_bytes_max(STICK_CHUNK_BYTES);
            responses: 200 "The bytes; none at the end of the file", 404 "The host has no such image";
        }

        /// Returns what it would do if this host replaced another, and what prevents it. Changes nothing.
        PREVIEW_HOST_REPLACEMENT: POST "/v1/host-replacement/preview" () body(ReplaceHost) -> ReplacementPreview {
            client: preview_host_replacement "preview a host replacement" desktop;
            with: timeout(SURVEY_TIMEOUT), large();
            responses: 200, 404 "The host has never been in the pool";
        }

        /// Makes this host replace a failed or retiring one.
        ///
        /// The task moves that host's instances, vote, replicas and stored backups, waits until the instances are protected
        /// again, and removes the host from the pool. Idempotent while the task runs.
        REPLACE_HOST: PUT "/v1/host-replacement" () body(ReplaceHost) -> Task {
            client: replace_host "replace a host" desktop;
            with: audit(AuditAction::HostReplace), timeout(SURVEY_TIMEOUT);
            responses: 202, 404 "The host has never been in the pool", 409 "The preview has an obstacle";
        }

        /// Recovers from the permanent loss of a majority of the voting hosts.
        ///
        /// Removes the failed hosts from the pool and starts a new cluster store on the others. The task then starts their
        /// instances from their replicas. If a failed host is in fact running, its instances run twice.
        RECOVER_QUORUM: POST "/v1/failover/recovery" () body(&RecoverQuorum) -> Task {
            with: audit(AuditAction::QuorumRecover), timeout(SURVEY_TIMEOUT);
            responses: 202, 404 "A host has never been in the pool",
                409 "Refused. The detail `why` is `ha_disabled`, `has_quorum`, `host_responds`, `voter_unaccounted` or `busy`";
        }

        /// Lists the latest self-test that this host has run, if any.
        LIST_SELF_TESTS: GET "/v1/self-tests" () -> [SelfTest] {
            client: self_tests "list self-tests" desktop;
            with: large();
            responses: 200;
        }

        /// Starts a self-test of all hosts that this host reaches, with throwaway instances.
        ///
        /// This host runs the test, even if no client stays connected. Cancel it through its task.
        START_SELF_TEST: POST "/v1/self-tests" () body(StartSelfTest) -> SelfTest {
            client: start_self_test "start a self-test" desktop;
            with: audit(AuditAction::SelfTestStart), timeout(SURVEY_TIMEOUT);
            responses: 202, 404 "The host of the drill is not in the pool",
                409 "Refused. The detail `why` is `busy`, `ha_disabled` or `protected`";
        }

        /// Measures the cluster network from this host to another, which takes a few seconds.
        PROBE_LINK: GET "/v1/link-probes/{id}" (id: Uuid = "ID of the other host") -> LinkProbe {
            client: probe_link "probe the cluster network";
            with: timeout(SURVEY_TIMEOUT);
            responses: 200, 404;
        }

        /// Makes this host withhold its heartbeats for 40 seconds, so that the other hosts take it for failed.
        START_FAILOVER_DRILL: POST "/v1/failover/drill" () -> () {
            client: start_failover_drill "start a failover drill";
            with: audit(AuditAction::FailoverDrill);
            responses: 204 "The drill has begun", 409 "HA is disabled, or protects an instance that is not a self-test's";
        }

        /// Lists the host failures of the pool, newest first, each with its progress and timeline.
        ///
        /// Incidents are recorded while HA is enabled. Every host has the pool's last 100.
        LIST_INCIDENTS: GET "/v1/incidents" () -> [Incident] {
            with: parameters::<IncidentQuery>();
            responses: 200;
        }

        /// Returns an instance's events and finished tasks, from all hosts that have run it.
        GET_INSTANCE_HISTORY: GET "/v1/instances/{id}/history" (id: Uuid = "Instance ID") -> InstanceHistory {
            client: instance_history "get an instance's history";
            with: id("instance_history"), large();
            responses: 200, 404;
        }

        /// Lists the pool's unrevoked tokens, oldest first.
        LIST_TOKENS: GET "/v1/tokens" () -> [PoolToken] {
            client: tokens "list tokens";
            responses: 200;
        }

        /// Creates a token for the pool API on `pool.sock`.
        ///
        /// Tokens are for programs, and for users who may not administer the hosts. This host propagates the token to
        /// the rest of the pool. The secret appears only in this response.
        CREATE_TOKEN: POST "/v1/tokens" () body(&CreateToken) -> CreatedToken {
            client: create_token "create a token";
            with: audit(AuditAction::TokenCreate);
            responses: 201, 422 "The name or the permissions are missing, or a limit is exceeded";
        }

        /// Revokes a token. Succeeds if it does not exist.
        ///
        /// The header `Millpond-Unconfirmed-Hosts` names the hosts that have not confirmed the revocation.
        REVOKE_TOKEN: DELETE "/v1/tokens/{id}" (id: Uuid = "Token ID") -> () {
            client: revoke_token "revoke a token";
            with: audit(AuditAction::TokenRevoke), id("revoke");
            responses: 204 "The token is revoked";
        }

        /// Lists the hosts that have not confirmed a revocation, and those that cannot be asked.
        ///
        /// The response to a request that revokes access names them in the header `Millpond-Unconfirmed-Hosts`.
        LIST_UNCONFIRMED_HOSTS: GET "/v1/unconfirmed-hosts" () -> [UnconfirmedHost] {
            client: unconfirmed_hosts "list the hosts that have not confirmed a revocation";
            responses: 200;
        }

        /// Updates the pool's automatic rebalancing, power saving and virtual IP settings.
        ///
        /// They apply even if the desktop app is closed. This host propagates them over the cluster network.
        SET_POOL_AUTOMATION: PUT "/v1/upkeep" () body(&SetPoolAutomation) -> ClusterConfig {
            client: set_pool_automation "configure pool automation";
            with: audit(AuditAction::UpkeepSet), id("set_upkeep");
            responses: 200;
        }

        /// Lists the pool's users with their usage, ordered by name.
        LIST_USERS: GET "/v1/users" () -> [UserStatus] {
            client: users "list users";
            with: peers(), roles(STAFF);
            responses: 200;
        }

        /// Creates or updates users by name, all or none.
        ///
        /// The response has the order of the request. The secret of a new user appears only in this response.
        SET_USERS: POST "/v1/users" () body(&SetUsers) -> [SavedUser] {
            client: set_users "save users";
            with: edit(), audit(AuditAction::UsersSet), peers(), roles(ADMIN);
            responses: 200, 409 "A name is in use or appears twice",
                422 "A field is invalid, or there are too many users";
        }

        /// Removes a user and ends their access. Their instances stay as they are. Idempotent.
        ///
        /// The header `Millpond-Unconfirmed-Hosts` names the hosts that have not confirmed the removal.
        REMOVE_USER: DELETE "/v1/users/{id}" (id: Uuid = "User ID") -> () {
            client: remove_user "remove a user";
            with: audit(AuditAction::UserRemove), peers(), roles(ADMIN);
            responses: 204 "The user is removed";
        }

        /// Issues a new personal secret, which replaces the previous one. It appears only in this response.
        ///
        /// A user of the LDAP directory gets none, and sets up their authenticator app again at their next sign-in.
        ISSUE_USER_SECRET: POST "/v1/users/{id}/secret" (id: Uuid = "User ID") -> SavedUser {
            client: issue_user_secret "issue a secret";
            with: audit(AuditAction::UserSecret), peers(), roles(ADMIN);
            responses: 200, 404;
        }

        /// Lists the built-in and the saved labs.
        LIST_LABS: GET "/v1/labs" () -> [Lab] {
            client: labs "list labs" desktop;
            responses: 200;
        }

        /// Saves a lab file for the whole pool, in place of any saved lab with the same name.
        ///
        /// Existing copies stay as they are until they are reset.
        SAVE_LAB: POST "/v1/labs" () body(&LabFile) -> Lab {
            client: save_lab "save a lab" desktop;
            with: audit(AuditAction::LabSave);
            responses: 200, 400 "The file has a mistake", 409 "A built-in lab has this name";
        }

        /// Returns the file of a lab.
        GET_LAB_FILE: GET "/v1/labs/{name}" (name: &str = "Lab name") -> LabFile {
            client: lab_file "get a lab's file" desktop;
            responses: 200, 404;
        }

        /// Deletes a saved lab. Its images and the students' results stay. Idempotent.
        DELETE_LAB: DELETE "/v1/labs/{name}" (name: &str = "Lab name") -> () {
            client: delete_lab "delete a lab" desktop;
            with: audit(AuditAction::LabDelete);
            responses: 204 "The lab is deleted", 409 "The lab is built in, or a class has it";
        }

        /// Saves the instances of a group as a new lab, with an image of each one's disk.
        ///
        /// Images that take more than two minutes are completed after the response.
        CAPTURE_LAB: POST "/v1/labs/{name}/capture" (name: &str = "Lab name") body(&CaptureLab) -> Lab {
            client: capture_lab "save a group as a lab" desktop;
            with: audit(AuditAction::LabSave), timeout(SCAN_TIMEOUT);
            responses: 200, 400 "The group cannot be a lab", 409 "The name is in use, or an instance is running";
        }

        /// Returns whether the hosts have room for a class's copies of a lab. Changes nothing.
        GET_LAB_CAPACITY: POST "/v1/labs/{name}/capacity" (name: &str = "Lab name") body(&AssignLab) -> LabCapacity {
            client: lab_capacity "check the capacity for a lab" desktop;
            with: timeout(SURVEY_TIMEOUT);
            responses: 200, 404 "The lab or the class does not exist";
        }

        /// Gives a class a lab, in place of its earlier one, and creates the copies in the background.
        ///
        /// Repeating the request creates only what is missing.
        ASSIGN_LAB: POST "/v1/labs/{name}/assign" (name: &str = "Lab name") body(&AssignLab) -> () {
            client: assign_lab "give a class a lab" desktop;
            with: audit(AuditAction::LabAssign), timeout(SURVEY_TIMEOUT);
            responses: 202 "The copies are being created", 404 "The lab or the class does not exist",
                409 "The copies do not all fit; nothing was changed";
        }

        /// Takes a lab away from a class, and moves the copies to the recycle bin in the background. Idempotent.
        WITHDRAW_LAB: POST "/v1/labs/{name}/withdraw" (name: &str = "Lab name") body(&WithdrawLab) -> () {
            client: withdraw_lab "end a lab" desktop;
            with: audit(AuditAction::LabWithdraw), timeout(SURVEY_TIMEOUT);
            responses: 202 "The copies are being deleted", 409 "The class has another lab";
        }

        /// Lists the classes, with their labs and their students' results.
        LIST_CLASS_LABS: GET "/v1/class-labs" () -> [ClassLab] {
            client: class_labs "list the classes' labs" desktop;
            with: timeout(SURVEY_TIMEOUT);
            responses: 200;
        }

        /// Returns a student's copy of their class's lab, or `null` if the class has none.
        GET_STUDENT_LAB: GET "/v1/users/{id}/lab" (id: Uuid = "User ID") -> (Option<StudentLab>) {
            client: student_lab "get a student's lab";
            with: peers(), roles(ADMIN), timeout(SURVEY_TIMEOUT);
            responses: 200, 404;
        }

        /// Checks, resets or changes a student's copy of their class's lab.
        ACT_ON_STUDENT_LAB: POST "/v1/users/{id}/lab/actions" (id: Uuid = "User ID") body(&LabAction) -> () {
            client: act_on_student_lab "change a student's lab" desktop;
            with: audit(AuditAction::LabAction), peers(), roles(ADMIN), timeout(SURVEY_TIMEOUT);
            responses: 202 "The action is done, or has begun", 404,
                409 "The class has no lab, another action is running, or a limit is reached";
        }

        /// Returns this host's copy of the users, with the digests of their secrets.
        GET_USER_SET: GET "/v1/user-set" () -> UserSet {
            client: user_set "read the users";
            with: peers(), id("user_set"), large();
            responses: 200;
        }

        /// Merges another host's copy of the users into this one.
        ///
        /// Hosts on the cluster network do this among themselves. Settings merge by field, the later secret wins, a removal
        /// wins over both, and invalid users are ignored. Idempotent.
        MERGE_USERS: PATCH "/v1/user-set" () body(&UserSet) -> () {
            client: merge_users "merge users";
            with: audit(AuditAction::UsersMerge), peers();
            responses: 204 "The users are merged";
        }

        // The web console, certificates and pool records

        /// Returns the web console's settings, and its state on this host.
        GET_WEB_CONSOLE: GET "/v1/web-console" () -> WebConsoleStatus {
            client: web_console "get the web console's status" desktop;
            responses: 200;
        }

        /// Enables the web console for the pool, or replaces its settings. The hosts start it within seconds.
        ENABLE_WEB_CONSOLE: PUT "/v1/web-console" () body(&WebConsoleSettings) -> WebConsoleStatus {
            client: enable_web_console "enable the web console" desktop;
            with: edit(), audit(AuditAction::WebConsoleSet);
            responses: 200, 400 "A setting is invalid";
        }

        /// Stops the web console on all hosts, and ends its sessions. Idempotent.
        DISABLE_WEB_CONSOLE: DELETE "/v1/web-console" () -> () {
            client: disable_web_console "disable the web console" desktop;
            with: audit(AuditAction::WebConsoleDisable);
            responses: 204 "The web console is disabled";
        }

        /// Declares the reverse proxy in front of the web console, which must have a domain.
        SET_WEB_CONSOLE_PROXY: PUT "/v1/web-console/proxy" () body(&WebConsoleProxy) -> () {
            client: set_web_console_proxy "set the web console's proxy" desktop;
            with: edit(), audit(AuditAction::WebConsoleSet);
            responses: 204 "The proxy is stored", 400 "A setting is invalid";
        }

        /// Stops trusting the web console's reverse proxy. Idempotent.
        REMOVE_WEB_CONSOLE_PROXY: DELETE "/v1/web-console/proxy" () -> () {
            client: remove_web_console_proxy "remove the web console's proxy" desktop;
            with: audit(AuditAction::WebConsoleSet);
            responses: 204 "The web console has no proxy";
        }

        /// Lets users sign in to the web console with their accounts in an LDAP directory, or changes its settings.
        ///
        /// The settings are stored only if this host can use every server, and finds every group.
        SET_WEB_CONSOLE_LDAP: PUT "/v1/web-console/ldap" () body(&LdapSettings) -> LdapSettings {
            client: set_web_console_ldap "set the web console's directory" desktop;
            with: edit(), audit(AuditAction::WebConsoleSet), timeout(EXTERNAL_CALL_TIMEOUT);
            responses: 200, 400 "A setting is invalid, or the directory cannot be used", 409 "The web console is disabled";
        }

        /// Removes the web console's LDAP directory, and ends the sessions of its users. Idempotent.
        REMOVE_WEB_CONSOLE_LDAP: DELETE "/v1/web-console/ldap" () -> () {
            client: remove_web_console_ldap "remove the web console's directory" desktop;
            with: audit(AuditAction::WebConsoleSet);
            responses: 204 "The web console has no directory";
        }

        /// Lists the removed users of single sign-on or the directory who have tried to sign in again, latest first.
        LIST_REFUSED_IDENTITIES: GET "/v1/web-console/refused-identities" () -> [RefusedIdentity] {
            client: refused_identities "list refused sign-ins" desktop;
            responses: 200;
        }

        /// Lets a refused identity sign in again, as a new user. Idempotent.
        ADMIT_IDENTITY: DELETE "/v1/web-console/refused-identities/{id}" (id: Uuid = "ID of the removed user") -> () {
            client: admit_identity "admit a removed user" desktop;
            with: audit(AuditAction::IdentityAdmit);
            responses: 204 "The identity is no longer refused";
        }

        /// Returns what the web console's server needs, including its private key.
        GET_WEB_CONSOLE_CONFIG: GET "/v1/web-console/config" () -> WebConsoleConfig {
            client: web_console_config "read the web console's configuration";
            responses: 200, 409 "The web console is disabled";
        }

        /// Lists the sessions of the web console, newest first.
        LIST_WEB_SESSIONS: GET "/v1/web-console/sessions" () -> [WebSession] {
            client: web_sessions "list sessions" desktop;
            with: large();
            responses: 200;
        }

        /// Starts a session for a user whom the caller has authenticated.
        START_WEB_SESSION: POST "/v1/users/{id}/sessions" (id: Uuid = "User ID") body(&SessionOrigin) -> StartedSession {
            client: start_web_session "start a session";
            with: audit(AuditAction::SignIn);
            responses: 200, 403 "The user's access has ended, or the web console is disabled";
        }

        /// Ends a session on all hosts. Idempotent.
        END_WEB_SESSION: DELETE "/v1/users/{id}/sessions/{session}" (id: Uuid = "User ID", session: Uuid = "Session ID") -> () {
            client: end_web_session "end a session" desktop;
            with: audit(AuditAction::SignOut);
            responses: 204 "The session has ended";
        }

        /// Stores the pool record with a user's credentials for the web console.
        SET_CREDENTIALS: PUT "/v1/users/{id}/credentials" (id: Uuid = "User ID") body(&PoolRecord) -> () {
            client: set_credentials "store a user's credentials";
            with: audit(AuditAction::CredentialsSet);
            responses: 204 "The credentials are stored", 400 "The record belongs to another user";
        }

        /// Returns the pool's domain, its certificate and its published names.
        GET_DOMAIN: GET "/v1/domain" () -> DomainStatus {
            client: domain "get the pool's domain" desktop;
            responses: 200;
        }

        /// Gives the pool a domain, and orders a wildcard certificate for it. The names move to a new domain.
        ///
        /// With a DNS provider, this accepts the terms of service of the ACME authority.
        SET_DOMAIN: PUT "/v1/domain" () body(&DomainSettings) -> DomainStatus {
            client: set_domain "set the pool's domain" desktop;
            with: edit(), audit(AuditAction::DomainSet), timeout(EXTERNAL_CALL_TIMEOUT);
            responses: 200, 400 "A setting is invalid, or the DNS provider refuses it",
                409 "The port is in use, or a host's agent is too old";
        }

        /// Removes the pool's domain, with its names, its certificate and the DNS provider's secret. Idempotent.
        DELETE_DOMAIN: DELETE "/v1/domain" () -> () {
            client: remove_domain "remove the pool's domain" desktop;
            with: audit(AuditAction::DomainRemove);
            responses: 204 "The pool has no domain";
        }

        /// Publishes an instance's port, a service or the web console as `https://NAME.DOMAIN`. Idempotent.
        PUBLISH_NAME: PUT "/v1/domain/names/{name}" (name: &str = "The part before the domain")
            body(&PublishedName) -> DomainStatus {
            client: publish_name "publish a name" desktop;
            with: edit(), audit(AuditAction::NamePublish);
            responses: 200, 400 "The name or the target cannot be used", 409 "The name leads to something else";
        }

        /// Withdraws a name, and closes its connections. Idempotent.
        UNPUBLISH_NAME: DELETE "/v1/domain/names/{name}" (name: &str = "The part before the domain") -> () {
            client: unpublish_name "withdraw a name" desktop;
            with: audit(AuditAction::NameUnpublish);
            responses: 204 "The name is not published";
        }

        /// Lists the certificates that the pool keeps for its web console and its services.
        LIST_CERTIFICATES: GET "/v1/certificates" () -> [CertificateStatus] {
            client: certificates "list certificates" desktop;
            responses: 200;
        }

        /// Orders a certificate by ACME, or uploads one. It takes the place of the one in a service's spec.
        SET_CERTIFICATE: PUT "/v1/certificates/{id}" (id: Uuid = "Service ID, or the nil UUID for the web console")
            body(&SetCertificate) -> () {
            client: set_certificate "set a certificate" desktop;
            with: edit(), audit(AuditAction::CertificateSet);
            responses: 204 "The certificate or the order is stored", 400 "A setting is invalid, or browsers would reject the certificate";
        }

        /// Checks a certificate as an upload would, without storing it, and says why browsers would not accept it.
        PREVIEW_CERTIFICATE: POST "/v1/certificates/{id}/preview" (id: Uuid = "Service ID, or the nil UUID for the web console")
            body(&SetCertificate) -> [CertificateWarning] {
            client: preview_certificate "check a certificate" desktop;
            with: edit();
            responses: 200, 400 "The certificate cannot be used";
        }

        /// Deletes a certificate and stops renewing it. Idempotent.
        REMOVE_CERTIFICATE: DELETE "/v1/certificates/{id}" (id: Uuid = "Certificate ID") -> () {
            client: remove_certificate "remove a certificate" desktop;
            with: audit(AuditAction::CertificateRemove);
            responses: 204 "The certificate is deleted";
        }

        /// Returns this host's copy of the pool records, which include secrets.
        LIST_RECORDS: GET "/v1/records" () -> RecordSet {
            with: peers(), parameters::<RecordQuery>(), large();
            responses: 200;
        }

        /// Merges pool records into the copies of all hosts. Idempotent.
        MERGE_RECORDS: PATCH "/v1/records" () body(&RecordSet) -> () {
            client: merge_records "store pool records";
            with: peers();
            responses: 204 "The records are merged", 422 "A record is too large, or there are too many";
        }

        // Tasks

        /// Lists the host's tasks, newest first.
        ///
        /// A finished task is kept for 30 days, unless the host has more than 1,000 tasks. The list ends with the tasks
        /// that removed hosts ran for this host's instances.
        LIST_TASKS: GET "/v1/tasks" () -> [Task] {
            client: tasks "list tasks";
            with: peers();
            responses: 200;
        }

        /// Returns a task.
        GET_TASK: GET "/v1/tasks/{id}" (id: Uuid = "Task ID") -> Task {
            client: task "read a task";
            with: peers(), roles(EVERYONE);
            responses: 200, 404;
        }

        /// Cancels a running task, or dismisses a finished one.
        ///
        /// A cancelled task keeps running until its operation has stopped. A dismissed task stays in the list.
        DELETE_TASK: DELETE "/v1/tasks/{id}" (id: Uuid = "Task ID") -> () {
            client: delete_task "cancel or dismiss a task";
            with: audit(AuditAction::TaskDelete), peers(), roles(ADMIN);
            responses: 204 "The task is being cancelled, or is dismissed", 404,
                409 "The task is running and cannot be cancelled";
        }

        /// Starts the operation of a failed, interrupted or cancelled task again.
        ///
        /// A failed backup, snapshot or replication, and any interrupted task, continues under the same ID. Otherwise a new
        /// task replaces this one.
        RETRY_TASK: POST "/v1/tasks/{id}/retry" (id: Uuid = "Task ID") -> () {
            client: retry_task "retry a task";
            with: audit(AuditAction::TaskRetry), peers(), roles(ADMIN);
            responses: 204 "The operation is queued", 404, 409 "The task cannot be retried";
        }

        /// Starts a batch of changes to this host and the other hosts of the cluster network.
        ///
        /// This host carries it out, even if no client stays connected. Cancel it through its task. Idempotent.
        START_BATCH: PUT "/v1/batches/{id}" (id: Uuid = "A UUID of any version, chosen by the client") body(&StartBatch) -> Batch {
            client: start_batch "start a batch";
            with: audit(AuditAction::BatchStart), body_bytes_max(BATCH_BYTES_MAX), large(), timeout(CREATE_TIMEOUT);
            responses: 202, 400 "Malformed request", 409 "Too many batches are running",
                422 "The batch has no steps, or too many";
        }

        /// Returns a batch that is running, or one of the last that have ended since the agent started.
        GET_BATCH: GET "/v1/batches/{id}" (id: Uuid = "Batch ID") -> Batch {
            client: batch "read a batch";
            with: large();
            responses: 200, 404;
        }

        /// Starts executing a plan.
        ///
        /// The host runs the steps in order, a few migrations at a time, even if no client stays connected. Execution
        /// stops at the first failed migration. The plan's ID can be any unused UUID. Idempotent.
        EXECUTE_PLAN: PUT "/v1/plans/{id}"
            (id: Uuid = "A UUID of any version, chosen by the client") body(&ExecutePlan) -> PlanExecution {
            client: execute_plan "execute a plan";
            with: audit(AuditAction::PlanBegin), id("execute");
            responses: 202, 409 "Another plan is running, or a host in the plan is not a peer on the cluster network",
                422 "The plan has too many migrations";
        }

        /// Lists the host's active and recently finished plans.
        LIST_PLANS: GET "/v1/plans" () -> [PlanExecution] {
            client: plans "list plans";
            responses: 200;
        }

        /// Pauses or resumes a plan. Migrations in progress run to completion.
        SET_PLAN_PAUSED: PATCH "/v1/plans/{id}" (id: Uuid = "Plan ID") body(SetPlanPaused) -> PlanExecution {
            client: set_plan_paused "pause or resume a plan";
            with: audit(AuditAction::PlanSteer), id("steer");
            responses: 200, 404;
        }

        /// Cancels an active plan, or deletes a finished one.
        ///
        /// Migrations in progress are cancelled if possible. Completed migrations are not undone.
        CANCEL_PLAN: DELETE "/v1/plans/{id}" (id: Uuid = "Plan ID") -> () {
            client: cancel_plan "cancel a plan";
            with: audit(AuditAction::PlanEnd);
            responses: 204 "No further step will start";
        }

        // Replication and migration

        /// Enables replication of an instance's disks to another host.
        ///
        /// The host must be on the cluster network. The first replica is made immediately, whether or not the
        /// instance is running. Idempotent.
        ENABLE_REPLICATION: PUT "/v1/instances/{id}/copy"
            (id: Uuid = "Instance ID") body(&ReplicationRequest) -> Instance {
            client: enable_replication_with_options "enable replication";
            with: edit(), audit(AuditAction::CopyKeep), peers(), roles(ADMIN);
            responses: 202, 404, 409 "The host is not a peer on the cluster network, or the instance is migrating",
                422 "The replication interval is out of range";
        }

        /// Disables replication. The existing replica is deleted if its host is reachable.
        DISABLE_REPLICATION: DELETE "/v1/instances/{id}/copy" (id: Uuid = "Instance ID") -> Instance {
            client: disable_replication "disable replication";
            with: audit(AuditAction::CopyEnd), peers(), roles(ADMIN);
            responses: 202, 404;
        }

        /// Migrates an instance to another host, with its disks and addresses.
        ///
        /// The destination must be on the cluster network. A running instance is migrated live if possible.
        /// Otherwise, the migration fails with `restart_required`, unless `allow_restart` lets the guest shut down
        /// for the final transfer and start on the destination.
        MIGRATE_INSTANCE: PUT "/v1/instances/{id}/move" (id: Uuid = "Instance ID") body(&MigrationRequest) -> Instance {
            client: migrate_instance_with_options "migrate an instance";
            with: audit(AuditAction::InstanceMove), peers(), roles(ADMIN), id("begin_move");
            responses: 202, 404,
                409 "The destination is not a peer on the cluster network, or the instance is already migrating";
        }

        /// Cancels a migration, or clears a failed one.
        ///
        /// An instance that was shut down for the migration is started again.
        CANCEL_MIGRATION: DELETE "/v1/instances/{id}/move" (id: Uuid = "Instance ID") -> Instance {
            client: cancel_migration "cancel a migration";
            with: audit(AuditAction::MoveCancel), peers(), roles(ADMIN), id("cancel_move");
            responses: 202, 404, 409 "The destination is already taking over the instance";
        }

        /// Lists the replicas that this host stores for other hosts.
        LIST_REPLICAS: GET "/v1/copies" () -> [StoredReplica] {
            client: replicas "list replicas";
            responses: 200;
        }

        /// Promotes a replica and starts it on this host, after the instance's own host has failed.
        ///
        /// The instance retains its name and addresses. If the previous host only lost its network, it stops its
        /// guest as soon as it learns of the promotion, and preserves the data on its disks. Idempotent.
        ///
        /// Requires `force` if the owner is known to be up, or if another host has a newer replica.
        PROMOTE_REPLICA: POST "/v1/copies/{id}/start"
            (id: Uuid = "Instance ID") body(PromoteReplicaOptions) -> Instance {
            client: promote_replica_with_options "promote a replica" desktop;
            with: audit(AuditAction::CopyStart), peers(), id("promote"), timeout(REPLICA_TIMEOUT);
            responses: 202, 404 "This host has no replica of the instance",
                409 "The host cannot admit the instance, the name is in use, or `force` is required (`may_run_elsewhere`)";
        }

        /// Deletes a replica. Succeeds if there is none.
        ///
        /// The instance is not affected. While it is configured to replicate to this host, a new replica is made.
        REMOVE_REPLICA: DELETE "/v1/copies/{id}" (id: Uuid = "Instance ID") -> () {
            client: remove_replica "remove a replica";
            with: audit(AuditAction::CopyRemove);
            responses: 204 "The replica is deleted";
        }

        /// Moves an instance to a host of another pool, over SSH.
        ///
        /// The disks are copied while the instance runs. It is then shut down, started on the destination, and kept in this
        /// host's recycle bin. The destination needs an open arrival and the key's public half: `millpondctl pool-move
        /// start` does all three. Idempotent for the same arrival.
        START_POOL_MOVE: PUT "/v1/instances/{id}/pool-move" (id: Uuid = "Instance ID") body(&StartPoolMove) -> Task {
            client: start_pool_move "move an instance to another pool";
            with: audit(AuditAction::PoolMoveStart), timeout(POOL_MOVE_TIMEOUT);
            responses: 202, 404,
                409 "The instance cannot leave the pool, or this host cannot log in to the destination";
        }

        /// Abandons a move whose destination does not say whether it has taken the instance over.
        ///
        /// The instance stays stopped on this host. Do not start it unless the other pool does not have it. To cancel a move
        /// at any earlier point, cancel its task.
        ABANDON_POOL_MOVE: DELETE "/v1/instances/{id}/pool-move" (id: Uuid = "Instance ID") -> Instance {
            client: abandon_pool_move "abandon a move to another pool";
            with: audit(AuditAction::PoolMoveAbandon);
            responses: 202, 404, 409 "The instance is not waiting for such an answer";
        }

        /// Lists the arrivals whose source host may still log in.
        LIST_ARRIVALS: GET "/v1/pool-arrivals" () -> [PoolArrival] {
            client: arrivals "list arrivals";
            with: id("list_pool_arrivals");
            responses: 200;
        }

        /// Lets a host of another pool deliver one instance to this host. Idempotent.
        OPEN_ARRIVAL: PUT "/v1/pool-arrivals/{id}"
            (id: Uuid = "Arrival ID, chosen by the client") body(&OpenArrival) -> PoolArrival {
            client: open_arrival "open an arrival";
            with: audit(AuditAction::PoolArrivalOpen), id("open_pool_arrival");
            responses: 200, 409 "The host is draining, or the pool already has the instance";
        }

        /// Aborts an arrival and discards its disks, unless this host has already taken the instance over.
        ABORT_ARRIVAL: DELETE "/v1/pool-arrivals/{id}" (id: Uuid = "Arrival ID") -> PoolArrival {
            client: abort_arrival "abort an arrival";
            with: audit(AuditAction::PoolArrivalAbort), id("abort_pool_arrival");
            responses: 200, 404;
        }

        /// Upgrades the connection to one that can only deliver the instance of this arrival.
        ///
        /// `host-runner receive` connects the source host's SSH session to it.
        CONNECT_TO_ARRIVAL: GET "/v1/pool-arrivals/{id}/connection" (id: Uuid = "Arrival ID") -> () {
            with: id("connect_to_pool_arrival");
            responses: 101 "The connection is upgraded", 404;
        }

        // Services

        /// Lists the pool's services.
        LIST_SERVICES: GET "/v1/services" () -> [Service] {
            client: services "list services";
            with: peers(), roles(STAFF);
            responses: 200;
        }

        /// Creates a service, or updates it to a newer generation.
        ///
        /// A service is a set of identical instances that share the traffic arriving at its port on any host of the
        /// cluster network. Members are then placed on hosts with free capacity. Idempotent.
        SET_SERVICE: PUT "/v1/services/{id}"
            (id: Uuid = "A UUID of any version, chosen by the client") body(&SetService) -> Service {
            client: set_service "create or update a service";
            with: edit(), audit(AuditAction::ServiceSet), peers(), roles(ADMIN), id("set");
            responses: 200, 409 "The port is in use, or the service was modified concurrently",
                422 "A name or number is invalid";
        }

        /// Changes the number of members of a service.
        SCALE_SERVICE: PATCH "/v1/services/{id}" (id: Uuid = "Service ID") body(ServiceScale) -> Service {
            client: scale_service "scale a service";
            with: edit(), audit(AuditAction::ServiceScale), peers(), roles(ADMIN), id("scale");
            responses: 200, 404, 422 "A number is out of range";
        }

        /// Replaces a service's members one at a time with ones of the current version of their image.
        ///
        /// Changes nothing if they run that version. Stateful members keep theirs.
        ROLL_OUT_SERVICE: POST "/v1/services/{id}/rollout" (id: Uuid = "Service ID") -> Service {
            client: roll_out_service "update a service's image";
            with: audit(AuditAction::ServiceSet), timeout(SURVEY_TIMEOUT);
            responses: 200, 404;
        }

        /// Deletes a service and its members. Succeeds if the service does not exist.
        DELETE_SERVICE: DELETE "/v1/services/{id}" (id: Uuid = "Service ID") -> () {
            client: delete_service "delete a service" desktop;
            with: audit(AuditAction::ServiceEnd), peers(), roles(ADMIN);
            responses: 204 "The members are being removed";
        }

        /// Creates or updates a stack.
        ///
        /// Each role becomes the service `NAME-ROLE`, which `GET /v1/services` lists with its port and passwords.
        /// Unchanged roles are left alone. A role that the template lacks must be in `delete_roles`. Idempotent.
        SET_STACK: PUT "/v1/stacks/{name}"
            (name: &str = "Stack name; the rules for instance names apply") body(&SetStack) -> StackPlan {
            client: set_stack "create or update a stack";
            with: audit(AuditAction::StackSet), peers(), roles(ADMIN);
            responses: 200 "The changes being applied",
                409 "A name is in use, the template lacks a role, or the pool has insufficient capacity; nothing was changed",
                422 "A name or number is invalid";
        }

        /// Returns the changes that creating or updating a stack would make, without applying them.
        PLAN_STACK: POST "/v1/stacks/{name}/plan" (name: &str = "Stack name") body(&SetStack) -> StackPlan {
            client: plan_stack "plan a stack";
            with: peers(), roles(ADMIN);
            responses: 200, 409 "A name is in use, or the pool has insufficient capacity",
                422 "A name or number is invalid";
        }

        /// Deletes all roles of a stack and their members.
        ///
        /// Stateful members can be restored like any deleted instance. Succeeds if the stack does not exist.
        DELETE_STACK: DELETE "/v1/stacks/{name}" (name: &str = "Stack name") -> () {
            client: delete_stack "delete a stack" desktop;
            with: audit(AuditAction::StackEnd), peers(), roles(ADMIN), id("end_stack");
            responses: 204 "The members are being removed";
        }

        // Backups

        /// Returns the backup status of the host's instances.
        GET_BACKUPS: GET "/v1/backups" () -> BackupStatus {
            client: backups "get the backup status";
            with: id("state"), large();
            responses: 200;
        }

        /// Creates or changes the backup job that runs only on this host, and resumes it if it is paused.
        ///
        /// A new job starts immediately. Requires restic on the host. Idempotent.
        ENABLE_BACKUPS: PUT "/v1/backups" () body(&BackupConfig) -> BackupStatus {
            client: enable_backups "enable backups";
            with: edit(), audit(AuditAction::BackupsKeep), timeout(REPOSITORY_TIMEOUT);
            responses: 200, 409 "The backup target is unusable", 422 "A number or the directory is invalid";
        }

        /// Deletes the backup job that runs only on this host, if there is one.
        DISABLE_BACKUPS: DELETE "/v1/backups" () -> BackupStatus {
            client: disable_backups "disable backups";
            with: audit(AuditAction::BackupsEnd), timeout(BACKUP_TARGET_TIMEOUT);
            responses: 200;
        }

        /// Starts a backup of every instance.
        RUN_BACKUPS: POST "/v1/backups/run" () -> BackupStatus {
            client: run_backups "run backups";
            with: audit(AuditAction::BackupsRun), id("run");
            responses: 202, 409 "Every instance to back up is migrating";
        }

        /// Starts a backup of one instance, even if no job selects it.
        ///
        /// It goes ahead of the backups that jobs have queued, and expires by the rule in `GET /v1/restore-points`.
        START_BACKUP: POST "/v1/backups/instances/{id}" (id: Uuid = "Instance ID") body(&StartBackup) -> Task {
            client: start_backup "back up an instance";
            with: audit(AuditAction::BackupsRun), timeout(REPOSITORY_TIMEOUT);
            responses: 202, 404, 409 "There is no usable target, or the instance is migrating or being backed up",
                422 "`target` is needed, or is not that of a job";
        }

        /// Retries the failed backups without waiting for the retry delay.
        RETRY_BACKUPS: POST "/v1/backups/run/again" () -> BackupStatus {
            client: retry_backups "retry backups";
            with: audit(AuditAction::BackupsRun);
            responses: 202;
        }

        /// Starts a check of all data in the host's repositories, and a repair of those that are damaged.
        ///
        /// The result appears as `check` in `GET /v1/backups`.
        CHECK_BACKUPS: POST "/v1/backups/check" () -> BackupStatus {
            client: check_backups "check backups";
            with: audit(AuditAction::BackupsCheck), id("check");
            responses: 202, 409 "Backups are disabled";
        }

        /// Starts removing the backups that a check found damaged.
        ///
        /// Old backups are not pruned while damaged ones exist.
        REMOVE_DAMAGED_BACKUPS: DELETE "/v1/backups/damaged" () -> BackupStatus {
            client: remove_damaged_backups "remove damaged backups";
            with: audit(AuditAction::BackupsRemoveDamaged), id("remove_damaged");
            responses: 202, 409 "Backups are disabled";
        }

        /// Generates a recovery key.
        ///
        /// The host does not store it. Without the private key, backups can be opened only by the hosts of the
        /// pool.
        GENERATE_RECOVERY_KEY: POST "/v1/backups/key" () -> RecoveryKey {
            client: recovery_key "generate a recovery key";
            with: audit(AuditAction::BackupsKey), id("key");
            responses: 200;
        }

        /// Lists backups, newest first.
        ///
        /// Returns either the backups in this host's repository and those of its instances, or all backups in a directory that
        /// a recovery key opens.
        FIND_BACKUPS: POST "/v1/backups/find" () body(&BackupLocation) -> [BackupInfo] {
            client: find_backups "find backups";
            with: audit(AuditAction::BackupsFind), id("find"), timeout(REPOSITORY_TIMEOUT);
            responses: 200, 409 "No backups were found, or the key does not open them";
        }

        /// Restores an instance from a backup and starts it.
        ///
        /// The backup either becomes a new instance or replaces the existing one, which is retained under another
        /// name.
        RESTORE_BACKUP: POST "/v1/backups/restore" () body(&RestoreOptions) -> BackupStatus {
            client: restore_backup_with_options "restore a backup";
            with: audit(AuditAction::BackupsRestore), timeout(REPOSITORY_TIMEOUT);
            responses: 202, 409 "The instance is already being restored, or the storage cannot be used";
        }

        /// Retries the restores that failed last time. Available for one day.
        RETRY_RESTORE: POST "/v1/backups/restore/again" () -> BackupStatus {
            client: retry_restore "retry a restore";
            with: audit(AuditAction::BackupsRestore), id("restore_again");
            responses: 202, 409 "There is no restore to retry";
        }

        /// Chooses a host that can read a backup and run its instance: this one if it can. Changes nothing.
        CHOOSE_RESTORE_HOST: POST "/v1/backups/restore/host" () body(&RestoreRequest) -> RestoreHost {
            client: choose_restore_host "choose a host for a restore";
            with: audit(AuditAction::BackupsFind), timeout(REPOSITORY_TIMEOUT);
            responses: 200, 409 "The backup cannot be read, or no host can run the instance";
        }

        /// Returns what the restore of a pool would do. Changes nothing.
        PREVIEW_POOL_RESTORE: POST "/v1/pool-restores/preview" () body(&PoolRestoreRequest) -> PoolRestorePlan {
            client: preview_pool_restore "plan the restore of a pool" desktop;
            with: audit(AuditAction::BackupsFind), timeout(REPOSITORY_TIMEOUT), large();
            responses: 200, 409 "No backups were found, or the key does not open them",
                422 "An included instance cannot be restored";
        }

        /// Restores a pool's settings, and the latest backup of each instance that it had.
        ///
        /// A host that is alone in its pool joins the backed-up one. Each host restores its instances one at a time,
        /// as tasks. A repeated request restores what is still missing. Intended for disaster recovery after all hosts
        /// have failed: if two hosts run the same instance, both use its address.
        RESTORE_POOL: POST "/v1/pool-restores" () body(&PoolRestoreRequest) -> StartedPoolRestore {
            client: restore_pool "restore a pool";
            with: audit(AuditAction::BackupsRestore), timeout(REPOSITORY_TIMEOUT), large();
            responses: 202, 409 "No backups were found, the key does not open them, or another restore is running",
                422 "An included instance cannot be restored";
        }

        /// Restores a pool like `POST /v1/pool-restores`, with the default choices and all instances on this host.
        RESTORE_ALL_BACKUPS: POST "/v1/backups/restore/all" () body(&BackupLocation) -> RestoreAllResponse {
            client: restore_all "restore all backups";
            with: audit(AuditAction::BackupsRestore), id("restore_all"), timeout(REPOSITORY_TIMEOUT), large();
            responses: 202, 409 "No backups were found, the key does not open them, or another restore is running";
        }

        /// Stores the desktop app's templates with the backups.
        ///
        /// The templates otherwise exist only in the app; this lets a restore recover them too. Idempotent.
        UPLOAD_TEMPLATES: PUT "/v1/backups/templates" () body(&DesktopTemplates) -> () {
            client: upload_templates "upload templates";
            with: id("keep_templates"), timeout(TRANSFER_TIMEOUT);
            responses: 204 "The templates are stored", 422 "Too many templates";
        }

        /// Returns this host's copy of the pool's backup jobs.
        ///
        /// `GET /v1/backups` also reports each job's next and last run.
        GET_BACKUP_JOBS: GET "/v1/backup-jobs" () -> BackupJobSet {
            client: backup_jobs "list backup jobs";
            with: peers(), id("list_backup_jobs"), large();
            responses: 200;
        }

        /// Merges another host's copy of the backup jobs into this one.
        ///
        /// Hosts on the cluster network do this among themselves. Jobs merge by field, a deletion wins over
        /// every version, and invalid jobs are ignored. Idempotent.
        MERGE_BACKUP_JOBS: PATCH "/v1/backup-jobs" () body(&BackupJobSet) -> BackupStatus {
            client: merge_backup_jobs "merge backup jobs";
            with: audit(AuditAction::BackupJobsMerge), timeout(BACKUP_TARGET_TIMEOUT), large();
            responses: 200;
        }

        /// Creates or changes a backup job of the pool.
        ///
        /// Each host that has a selected instance sets up the target and runs its part of the job. Idempotent.
        SET_BACKUP_JOB: PUT "/v1/backup-jobs/{id}"
            (id: Uuid = "Job ID, chosen by the client") body(&SetBackupJob) -> BackupStatus {
            client: set_backup_job "save a backup job";
            with: edit(), audit(AuditAction::BackupJobSet), timeout(REPOSITORY_TIMEOUT), large();
            responses: 200, 409 "This host cannot set up the target, or the job was deleted", 422 "A field is invalid";
        }

        /// Deletes a backup job.
        ///
        /// Its backups expire by the rule in `GET /v1/restore-points`. Its ID cannot be used again. Idempotent.
        DELETE_BACKUP_JOB: DELETE "/v1/backup-jobs/{id}" (id: Uuid = "Job ID") -> BackupStatus {
            client: delete_backup_job "delete a backup job";
            with: audit(AuditAction::BackupJobDelete), timeout(BACKUP_TARGET_TIMEOUT), large();
            responses: 200;
        }

        /// Starts a manual run of a backup job on all hosts.
        ///
        /// The backups of a manual run expire by the rule in `GET /v1/restore-points`, not by the job's retention.
        RUN_BACKUP_JOB: POST "/v1/backup-jobs/{id}/runs" (id: Uuid = "Job ID") -> BackupStatus {
            client: run_backup_job "run a backup job";
            with: audit(AuditAction::BackupJobRun), timeout(BACKUP_TARGET_TIMEOUT), large();
            responses: 202, 409 "There is no such job";
        }

        /// Returns this host's part of a job's runs, newest first.
        ///
        /// It includes the results that the host's instances had on hosts that no longer answer.
        LIST_BACKUP_RUNS: GET "/v1/backup-jobs/{id}/runs"
            (id: Uuid = "Job ID") -> [BackupRun] {
            client: backup_runs "list backup runs";
            responses: 200;
        }

        /// Returns this host's copy of the pool's S3 and SFTP targets, without their secrets.
        GET_REMOTE_TARGETS: GET "/v1/backup-targets" () -> RemoteTargetList {
            client: remote_targets "list backup targets";
            with: peers(), id("list_backup_targets"), large();
            responses: 200;
        }

        /// Creates or changes an S3 or SFTP target of the pool.
        ///
        /// Does not connect to it. A job names the target with the `folder` `target:ID`. Idempotent.
        SET_REMOTE_TARGET: PUT "/v1/backup-targets/{id}"
            (id: Uuid = "Target ID, chosen by the client") body(&SetRemoteTarget) -> BackupStatus {
            client: set_remote_target "save a backup target";
            with: edit(), audit(AuditAction::BackupTargetSet), id("set_backup_target"), timeout(BACKUP_TARGET_TIMEOUT), large();
            responses: 200, 409 "The target was deleted, or is in use and would lose its backups",
                422 "A field is invalid";
        }

        /// Deletes a target and its secret.
        ///
        /// The backups on it are retained. Its ID cannot be used again. Idempotent.
        DELETE_REMOTE_TARGET: DELETE "/v1/backup-targets/{id}" (id: Uuid = "Target ID") -> BackupStatus {
            client: delete_remote_target "delete a backup target";
            with: audit(AuditAction::BackupTargetDelete), id("delete_backup_target"), timeout(BACKUP_TARGET_TIMEOUT),
                large();
            responses: 200, 409 "A job uses the target";
        }

        /// Locks the backups on an S3 target with Object Lock in compliance mode, or changes the length of the lock.
        ///
        /// The host first proves on a probe object that the storage refuses deletion. What is locked cannot be
        /// unlocked by anyone. Idempotent.
        LOCK_REMOTE_TARGET: PUT "/v1/backup-targets/{id}/lock"
            (id: Uuid = "Target ID") body(&SetTargetLock) -> BackupStatus {
            client: lock_remote_target "lock a backup target";
            with: audit(AuditAction::BackupTargetLock), id("lock_backup_target"), timeout(TARGET_TEST_TIMEOUT), large();
            responses: 200, 409 "The target does not exist, is unreachable, or does not enforce Object Lock",
                422 "The number of days is out of range";
        }

        /// Stops locking the backups on a target. Existing locks run out. Idempotent.
        UNLOCK_REMOTE_TARGET: DELETE "/v1/backup-targets/{id}/lock" (id: Uuid = "Target ID") -> BackupStatus {
            client: unlock_remote_target "stop locking a backup target";
            with: audit(AuditAction::BackupTargetLock), id("unlock_backup_target"), timeout(BACKUP_TARGET_TIMEOUT),
                large();
            responses: 200, 409 "The target does not exist";
        }

        /// Lists the locked states of the backups on a target, also those of another pool.
        ///
        /// The `folder` `target:ID@TIME` names the backups as of one of these times.
        LIST_LOCK_POINTS: GET "/v1/backup-targets/{id}/lock-points" (id: Uuid = "Target ID") -> LockPointList {
            client: lock_points "list the lock points of a backup target" desktop;
            with: id("list_lock_points"), timeout(REPOSITORY_TIMEOUT), large();
            responses: 200, 409 "The target does not exist, or is unreachable";
        }

        /// Tests whether this host can list, write, read and delete at a target, without saving its settings.
        TEST_REMOTE_TARGET: POST "/v1/backup-targets/{id}/test"
            (id: Uuid = "ID of the target, which need not exist yet") body(&SetRemoteTarget) -> RemoteTargetTest {
            client: test_remote_target "test a backup target";
            with: audit(AuditAction::BackupTargetTest), id("test_backup_target"), timeout(TARGET_TEST_TIMEOUT);
            responses: 200, 422 "A field is invalid";
        }

        /// Returns the public key to install on the server of an SFTP target.
        ///
        /// For a target that does not exist yet, this is the key that it gets if it is created on this host.
        GET_REMOTE_TARGET_KEY: GET "/v1/backup-targets/{id}/ssh-key" (id: Uuid = "Target ID") -> RemoteTargetKey {
            client: remote_target_key "get the key of a backup target";
            with: id("backup_target_key");
            responses: 200;
        }

        /// Merges another host's copy of the targets and off-site copies into this one, and returns the result.
        ///
        /// The body and the response contain the targets' secrets. Hosts on the cluster network do this among themselves;
        /// the pool API does not offer it. Idempotent.
        EXCHANGE_REMOTE_TARGETS: POST "/v1/backup-targets/exchange" () body(&RemoteTargetSet) -> RemoteTargetSet {
            client: exchange_remote_targets "exchange backup targets";
            with: audit(AuditAction::BackupTargetsExchange), peers(), id("exchange_backup_targets"), large();
            responses: 200;
        }

        /// Sets the off-site copy of a backup job.
        ///
        /// Each host copies the job's backups there, starting with the existing ones. Idempotent.
        SET_OFFSITE_COPY: PUT "/v1/backup-jobs/{id}/offsite-copy"
            (id: Uuid = "Job ID") body(&OffsiteCopy) -> BackupStatus {
            with: edit(), audit(AuditAction::OffsiteCopySet), timeout(BACKUP_TARGET_TIMEOUT), large();
            responses: 200, 409 "There is no such job or target, or it is the job's own target",
                422 "A field is invalid";
        }

        /// Disables the off-site copy of a backup job.
        ///
        /// The copied backups are retained and no longer pruned. Idempotent.
        DISABLE_OFFSITE_COPY: DELETE "/v1/backup-jobs/{id}/offsite-copy" (id: Uuid = "Job ID") -> BackupStatus {
            with: audit(AuditAction::OffsiteCopySet), timeout(BACKUP_TARGET_TIMEOUT), large();
            responses: 200, 409 "There is no such job";
        }

        /// Compares each instance's protection before and after a change to the pool, without making the change.
        ///
        /// To verify the outcome, preview an empty change afterwards and compare the `instances` of both responses.
        PREVIEW_PROTECTION: POST "/v1/protection/preview" () body(&PoolChange) -> ProtectionPreview {
            client: preview_protection "compare the instances' protection" desktop;
            with: timeout(SURVEY_TIMEOUT), body_bytes_max(ITEM_BYTES_MAX), large();
            responses: 200;
        }

        /// Lists the restore points of all instances, newest first.
        ///
        /// Every host on the cluster network has the whole list, including the backups of failed and removed hosts. It needs
        /// neither the backup target nor the recovery key.
        GET_RESTORE_POINTS: GET "/v1/restore-points" () -> RestorePointList {
            client: restore_points "list restore points";
            with: id("list_restore_points"), large();
            responses: 200;
        }

        /// Pins or unpins a restore point. Idempotent.
        PIN_RESTORE_POINT: PATCH "/v1/restore-points/{backup}"
            (backup: &str = "Backup ID") body(&PinRestorePoint) -> RestorePointList {
            with: audit(AuditAction::RestorePointPin), large();
            responses: 200, 409 "There is no such restore point";
        }

        /// Deletes a restore point.
        ///
        /// It leaves the list at once, and its repository as soon as a host reaches that. An off-site copy is kept.
        DELETE_RESTORE_POINT: DELETE "/v1/restore-points/{backup}" (backup: &str = "Backup ID") -> RestorePointList {
            client: delete_restore_point "delete a restore point";
            with: audit(AuditAction::RestorePointDelete), large();
            responses: 200, 409 "There is no such restore point, it is pinned, or it needs the recovery key";
        }

        /// Sets the pool's expiry rule.
        ///
        /// This also confirms retention for the backups that predate the rule and for those in adopted repositories, so the
        /// next pruning may delete them.
        SET_BACKUP_EXPIRY: PUT "/v1/backups/expiry" () body(BackupExpiry) -> RestorePointList {
            client: set_backup_expiry "set the expiry rule";
            with: edit(), audit(AuditAction::BackupExpirySet), large();
            responses: 200, 422 "A number is out of range";
        }

        /// Tests an instance's newest backup.
        ///
        /// The host restores the backup, boots it without a network and discards it. The instance is not affected. The task
        /// waits while another test runs or the host has no room. If the instance has such a task already, it is returned.
        START_RESTORE_TEST: POST "/v1/backups/restore-tests/{id}"
            (id: Uuid = "Instance ID") body(StartRestoreTest) -> Task {
            client: start_restore_test "start a restore test";
            with: audit(AuditAction::RestoreTestStart);
            responses: 202, 404, 409 "This host has no backup of the instance", 422 "A field is invalid";
        }

        /// Returns the results of an instance's restore tests on all hosts, newest first.
        ///
        /// They are kept for as long as the instance has a restore point.
        LIST_RESTORE_TESTS: GET "/v1/backups/restore-tests/{id}" (id: Uuid = "Instance ID") -> [RestoreTest] {
            client: restore_tests "list restore tests";
            responses: 200;
        }

        /// Schedules restore tests for the instances of a backup job.
        ///
        /// The schedule reaches the other hosts on the cluster network. Idempotent.
        SET_RESTORE_TEST_SCHEDULE: PUT "/v1/backup-jobs/{id}/restore-test"
            (id: Uuid = "Job ID") body(&Schedule) -> RestoreTestScheduleSet {
            with: edit(), audit(AuditAction::RestoreTestSchedule), large();
            responses: 200, 409 "There is no such job", 422 "A field is invalid";
        }

        /// Disables the scheduled restore tests of a backup job. Idempotent.
        DISABLE_RESTORE_TEST_SCHEDULE: DELETE "/v1/backup-jobs/{id}/restore-test"
            (id: Uuid = "Job ID") -> RestoreTestScheduleSet {
            with: audit(AuditAction::RestoreTestSchedule), large();
            responses: 200, 409 "There is no such job";
        }

        /// Returns this host's copy of the pool's restore test schedules.
        GET_RESTORE_TEST_SCHEDULES: GET "/v1/restore-test-schedules" () -> RestoreTestScheduleSet {
            client: restore_test_schedules "list restore test schedules";
            with: peers(), id("list_restore_test_schedules"), large();
            responses: 200;
        }

        /// Merges another host's copy of the restore test schedules into this one.
        ///
        /// Invalid ones are ignored. Idempotent.
        MERGE_RESTORE_TEST_SCHEDULES: PATCH "/v1/restore-test-schedules"
            () body(&RestoreTestScheduleSet) -> RestoreTestScheduleSet {
            client: merge_restore_test_schedules "merge restore test schedules";
            with: audit(AuditAction::RestoreTestSchedule), large();
            responses: 200;
        }

        /// Starts opening a backup for browsing.
        ///
        /// A task starts a VM that reads the backup's file systems on demand. The session ends after 15 minutes without
        /// a listing or a download, or when the agent restarts. Idempotent.
        OPEN_BACKUP_SESSION: PUT "/v1/backup-sessions/{id}"
            (id: Uuid = "Session ID, chosen by the client") body(&OpenBackup) -> BackupSession {
            client: open_backup_session "open a backup";
            with: audit(AuditAction::BackupBrowse), timeout(BACKUP_SESSION_TIMEOUT);
            responses: 202, 400 "Malformed request",
                409 "The backup does not exist, two are open already, or memory is short";
        }

        /// Returns a session's task and, once that has succeeded, the backup's volumes.
        GET_BACKUP_SESSION: GET "/v1/backup-sessions/{id}" (id: Uuid = "Session ID") -> BackupSession {
            client: backup_session "read an open backup";
            responses: 200, 404;
        }

        /// Closes a session once its restore and its downloads have ended. Succeeds if it does not exist.
        CLOSE_BACKUP_SESSION: DELETE "/v1/backup-sessions/{id}" (id: Uuid = "Session ID") -> () {
            client: close_backup_session "close a backup";
            responses: 204 "The session is being closed";
        }

        /// Returns up to 500 entries of a directory.
        LIST_BACKUP_DIRECTORY: GET "/v1/backup-sessions/{id}/entries" (id: Uuid = "Session ID") -> BackupListing {
            with: parameters::<BackupListingQuery>(), timeout(BACKUP_SESSION_TIMEOUT), large();
            responses: 200, 404 "The session has ended",
                409 "The directory cannot be read, or an archive is being downloaded",
                422 "The volume or the path is invalid";
        }

        /// Starts the download of a regular file, or of a directory as a tar archive.
        START_BACKUP_DOWNLOAD: POST "/v1/backup-sessions/{id}/downloads"
            (id: Uuid = "Session ID") body(&StartBackupDownload) -> BackupDownload {
            client: start_backup_download "download from a backup";
            with: audit(AuditAction::BackupDownload), timeout(BACKUP_SESSION_TIMEOUT);
            responses: 200, 404 "The session has ended",
                409 "The file cannot be read, or another download is in the way",
                422 "The volume or the path is invalid";
        }

        /// Returns up to 4 MiB of a download. An archive must be read in order; its last chunk can be read again.
        READ_BACKUP_CHUNK: GET "/v1/backup-sessions/{id}/downloads/{download}"
            (id: Uuid = "Session ID", download: Uuid = "Download ID") -> () {
            with: id("get_backup_chunk"), parameters::<BackupChunk>(), media_type("application/octet-stream"),
                timeout(BACKUP_SESSION_TIMEOUT), response_bytes_max(BACKUP_CHUNK_BYTES);
            responses: 200 "The bytes; none at the end", 404 "The session has ended",
                409 "The download has ended or failed";
        }

        /// Ends a download early. Succeeds if it does not exist.
        END_BACKUP_DOWNLOAD: DELETE "/v1/backup-sessions/{id}/downloads/{download}"
            (id: Uuid = "Session ID", download: Uuid = "Download ID") -> () {
            client: end_backup_download "end a download";
            with: timeout(BACKUP_SESSION_TIMEOUT);
            responses: 204 "The download has ended";
        }

        /// Starts restoring a file, a symbolic link or a directory into the backup's instance, on whichever host it runs.
        ///
        /// The result keeps its owner, mode and modification time, and gets its name only when it is complete. Until
        /// the task has ended, the session stays open and refuses listings, downloads and other restores.
        RESTORE_BACKUP_FILE: POST "/v1/backup-sessions/{id}/restores"
            (id: Uuid = "Session ID") body(&RestoreBackupFile) -> FileRestore {
            client: restore_backup_file "restore a file";
            with: audit(AuditAction::BackupFileRestore), timeout(BACKUP_SESSION_TIMEOUT);
            responses: 202, 404 "The session has ended",
                409 "The file cannot be read, the guest cannot take it, or the session is busy",
                422 "The volume or a path is invalid";
        }

        /// Returns an encrypted file, or a listing, of a backup repository that this host stores for another.
        ///
        /// The host that replaces this one copies the repositories with it.
        READ_HOSTED_BACKUP_FILE: GET "/v1/held-backups/{id}/files"
            (id: Uuid = "ID of the host that owns the repository") -> () {
            with: parameters::<FileQuery>(), timeout(BACKUP_FILE_TIMEOUT), response_bytes_max(FILE_BYTES_MAX);
            responses: 200 "The file, or the listing as JSON", 404;
        }
    }

    // Only for other hosts, over the cluster network.
    $expand! {
        PEER internal;

        /// Suspends the host if no instance should be running on it. Another host calls this after its plan has
        /// drained this one.
        SUSPEND_IF_UNUSED: POST "/v1/host/sleep" () -> () {
            client: sleep_if_unused "suspend the host";
            with: timeout(EXTERNAL_CALL_TIMEOUT);
        }

        /// Shuts the host down while the listed hosts do the same, or are off. A voter first waits for them to withdraw from HA.
        SHUT_DOWN_WITH_POOL: POST "/v1/host/shutdown-with-pool" () body(&ShutDownHosts) -> () {
            client: shut_down_with_pool "shut down the host";
            with: audit(AuditAction::HostPower), timeout(EXTERNAL_CALL_TIMEOUT);
        }

        /// Returns this host's installed agent as a package, for another host.
        GET_AGENT_PACKAGE: GET "/v1/agent-packages/{format}" (format: &str) -> Bytes {
            with: timeout(PACKAGE_TIMEOUT), response_bytes_max(FILE_BYTES_MAX);
        }

        /// Describes a version of an image, if this host has it intact.
        GET_IMAGE_VERSION: GET "/v1/images/{name}/versions/{digest}" (name: &str, digest: &str) -> ImageVersion {
            client: image_version "look up an image";
        }

        /// Has this host copy a version of an image, and returns whether it has it yet.
        OBTAIN_IMAGE_VERSION: PUT "/v1/images/{name}/versions/{digest}" (name: &str, digest: &str) -> bool {
            client: obtain_image_version "provide an image";
        }

        /// Returns the next data of an image's file, from an offset on.
        READ_IMAGE_CHUNK: GET "/v1/images/{name}/versions/{digest}/files/{file}/{offset}"
            (name: &str, digest: &str, file: usize, offset: u64) -> Bytes {
            with: timeout(TRANSFER_TIMEOUT), response_bytes_max(2 * IMAGE_CHUNK_BYTES);
        }

        /// Returns this host's part in fetching an image from outside the pool.
        GET_ORIGIN_FETCH: GET "/v1/images/{name}/origin-fetch" (name: &str) -> (Option<OriginFetch>) {
            client: origin_fetch "ask who downloads an image";
        }

        /// Returns a few MiB of zeros, with which a peer measures throughput.
        GET_PROBE_PAYLOAD: GET "/v1/probe-payload" () -> Bytes {
            with: large();
        }

        /// Returns the host's clock, for a peer to compare with its own.
        GET_CLOCK: GET "/v1/clock" () -> ClockReading {
            client: clock "read the clock";
        }

        /// Returns the digests of the gossiped stores, unless the caller's digest of all stores shows that it has them.
        COMPARE_GOSSIP_DIGESTS: GET "/v1/gossip/{digest}" (digest: &str) -> GossipDigests {
            client: gossip_digests "compare the gossiped stores";
        }

        /// Tells a peer that the caller's stores have changed, so that it fetches them before its next round is due.
        NOTIFY_OF_GOSSIP: PUT "/v1/gossip/{digest}" (digest: &str) -> () {
            client: notify_of_gossip "announce a change";
        }

        /// Has a peer fetch and apply the caller's revocations. It fetches the users only if its own have another digest.
        CONFIRM_REVOCATIONS: POST "/v1/revocations/{digest}" (digest: &str) -> RevocationReceipt {
            client: confirm_revocations "confirm a revocation";
        }

        /// Returns the digest of the host's announcement, after waiting some seconds for one that the caller lacks.
        WATCH_ANNOUNCEMENT: GET "/v1/neighbours/digests/{known}" (known: &str) -> AnnouncementDigest {
            client: watch_announcement "watch the peer announcement";
            with: timeout(LONG_POLL_TIMEOUT);
        }

        /// Returns how the host's announcement differs from a revision, or `null` if it no longer has that one.
        GET_ANNOUNCEMENT_CHANGES: GET "/v1/neighbours/changes/{known}" (known: &str) -> (Option<AnnouncementChanges>) {
            client: announcement_changes "get the changes of the peer announcement";
            with: large();
        }

        /// Returns the recorded deletions, unless the caller already has their revision.
        GET_TOMBSTONES: GET "/v1/tombstones" () -> TombstoneSet {
            with: parameters::<PeerAnnouncementQuery>(), large();
        }

        /// Lists the entries of the instance register, or none if the caller's digest shows that it has them.
        LIST_REGISTER_ENTRIES: GET "/v1/register-entries/{digest}" (digest: &str) -> [RegisteredInstance] {
            client: register_entries "exchange the instance register";
        }

        /// Merges entries into a peer's copy of the instance register. Idempotent.
        MERGE_REGISTER_ENTRIES: PATCH "/v1/register-entries" () body(&[RegisteredInstance]) -> () {
            client: merge_register_entries "update the instance register";
        }

        /// Lists the keys of the catalog's repositories that this host finds in their folders.
        LIST_REPOSITORIES_IN_REACH: GET "/v1/repositories-in-reach" () -> [String] {
            client: repositories_in_reach "look for backup repositories";
            with: timeout(Duration::from_secs(5));
        }

        /// Lists the incidents, or none if the caller's digest shows that it has them.
        LIST_CHANGED_INCIDENTS: GET "/v1/incident-log/{id}" (id: Uuid) -> [Incident] {
            client: changed_incidents "exchange incidents";
        }

        /// Adds to a peer's copy of an instance's history. Idempotent.
        SEND_HISTORY: PUT "/v1/histories/{id}" (id: Uuid) body(&HistoryTransfer) -> () {
            client: send_history "send an instance's history";
        }

        /// Returns a page of a peer's own copy of a host's audit log.
        GET_KEPT_AUDIT_PAGE: GET "/v1/kept-audit/{id}" (id: Uuid) -> AuditPage {
            with: parameters::<AuditQuery>(), large();
        }

        /// Appends entries, oldest first, to a peer's copy of the caller's audit log.
        APPEND_KEPT_AUDIT: POST "/v1/kept-audit" () body(&[AuditEntry]) -> () {
            client: append_kept_audit "copy the audit log";
        }

        /// Reserves an instance name for a request to the pool API, or releases it.
        CLAIM_NAME: POST "/v1/name-claims" () body(&NameClaim) -> () {
            client: claim_name "claim a name";
            with: timeout(Duration::from_secs(3));
        }

        /// Returns what this host contributes to the users' usage.
        GET_QUOTA_CHARGES: GET "/v1/quota-charges" () -> HostCharges {
            with: large();
        }

        /// Releases this host's replica at another host's request. The replica is deleted only if the instance's
        /// current owner has its data and does not need it.
        RELEASE_REPLICA: DELETE "/v1/copies/{id}" (id: Uuid) -> () {
            with: audit(AuditAction::CopyRemove);
        }

        /// Offers a peer a point-in-time replica of an instance's disks, and returns the files that the peer is
        /// missing. Idempotent.
        OFFER_REPLICA: PUT "/v1/copies/{id}" (id: Uuid) body(&ReplicaOffer) -> MissingFiles {
            client: offer_replica "offer a replica";
            with: timeout(REPLICA_TIMEOUT);
        }

        /// Uploads one chunk of a replica file to a peer. Idempotent.
        UPLOAD_REPLICA_CHUNK: POST "/v1/copies/{id}/files/{file}" (id: Uuid, file: &str) -> () {
            with: parameters::<ReplicaChunk>(), timeout(TRANSFER_TIMEOUT);
        }

        /// Queries whether a peer that stored a replica now has the instance itself.
        GET_INSTANCE_PRESENCE: GET "/v1/copies/{id}" (id: Uuid) -> InstancePresence {
            client: instance_presence "locate an instance";
        }

        /// Starts a hypervisor that waits for an incoming guest. A replica of the guest's disks must be on this host.
        PREPARE_INCOMING_MIGRATION: PUT "/v1/copies/{id}/guest"
            (id: Uuid) body(&PrepareMigration) -> MigrationReadiness {
            client: prepare_incoming_migration "prepare an incoming migration";
            with: timeout(REPLICA_TIMEOUT);
        }

        /// Opens a disk or memory stream to the hypervisor on the destination of a live migration.
        OPEN_MIGRATION_STREAM: GET "/v1/copies/{id}/guest/{part}" (id: Uuid, part: &str) -> () {}

        /// Completes a live migration, so that the destination takes ownership of the instance and resumes the guest.
        /// Idempotent.
        COMPLETE_MIGRATION: POST "/v1/copies/{id}/guest" (id: Uuid) -> Instance {
            client: complete_migration "complete a migration";
            with: timeout(REPLICA_TIMEOUT);
        }

        /// Checks that this host can store a synchronous replica.
        CHECK_MIRROR_SUPPORT: GET "/v1/copies/{id}/mirror" (id: Uuid) -> () {
            client: check_mirror_support "check for synchronous replication";
        }

        /// Starts a mirror on top of the replica's checkpoint.
        START_MIRROR: PUT "/v1/copies/{id}/mirror/{mirror}" (id: Uuid, mirror: Uuid) body(&StartMirror) -> () {
            client: start_mirror "start a mirror";
            with: timeout(REPLICA_TIMEOUT);
        }

        /// Tells a peer that the mirror has caught up, so that its data can be started. Idempotent.
        COMPLETE_MIRROR: POST "/v1/copies/{id}/mirror/{mirror}" (id: Uuid, mirror: Uuid) -> () {
            client: complete_mirror "complete a mirror";
            with: timeout(REPLICA_TIMEOUT);
        }

        /// Upgrades the connection to the NBD connection of one of the mirror's disks.
        OPEN_MIRROR_STREAM: GET "/v1/copies/{id}/mirror/{mirror}/disks/{disk}"
            (id: Uuid, mirror: Uuid, disk: usize) -> () {}

        /// Starts a hypervisor that waits for an incoming guest, which uses the mirror's disks.
        PREPARE_MIRRORED_MIGRATION: PUT "/v1/copies/{id}/mirror/{mirror}/guest"
            (id: Uuid, mirror: Uuid) body(&PrepareMigration) -> MigrationReadiness {
            client: prepare_mirrored_migration "prepare an incoming migration";
            with: timeout(REPLICA_TIMEOUT);
        }

        /// Lists the ownership claims that a peer has recorded.
        LIST_OWNERSHIP_CLAIMS: GET "/v1/ownership" () -> [OwnershipClaim] {
            client: ownership_claims "list ownership claims";
        }

        /// Sends ownership claims to a peer. Idempotent.
        ANNOUNCE_CLAIMS: POST "/v1/ownership" () body(&[OwnershipClaim]) -> () {}

        /// Reports this host's view of an instance's ownership.
        GET_OWNERSHIP_REPORT: GET "/v1/ownership/{id}" (id: Uuid) -> OwnershipReport {
            client: ownership_report "check ownership";
        }

        /// Runs a script of a lab in one of its instances, and returns the output.
        RUN_LAB_SCRIPT: POST "/v1/lab-scripts/{id}" (id: Uuid) body(&String) -> String {
            client: run_lab_script "run a check";
            with: timeout(BACKUP_SESSION_TIMEOUT);
        }

        /// Creates and starts a service member on this host.
        ADD_SERVICE_MEMBER: PUT "/v1/members/{id}" (id: Uuid) body(&CreateInstance) -> Instance {
            client: add_member "start a service member";
        }

        /// Like `ADD_SERVICE_MEMBER`, with a version of the image that the peer has.
        ADD_PINNED_SERVICE_MEMBER: PUT "/v1/members/{id}/images/{digest}"
            (id: Uuid, digest: &str) body(&CreateInstance) -> Instance {
            client: add_pinned_member "start a service member";
        }

        /// Removes a service member from a peer once it has drained.
        REMOVE_SERVICE_MEMBER: DELETE "/v1/members/{id}" (id: Uuid) -> () {
            client: remove_member "remove a service member";
        }

        /// Fetches what a peer's backup catalog has beyond the versions in the request. The format is private to the agents.
        FETCH_CATALOG_CHANGES: POST "/v1/backup-catalog/changes" () body(&Value) -> Value {
            with: large();
        }

        /// Asks whether a peer can restore from some repositories. The format is private to the agents.
        SURVEY_FOR_RESTORE: POST "/v1/pool-restores/survey" () body(&Value) -> Value {
            client: survey_for_restore "ask whether a host can read the backups";
            with: timeout(SURVEY_TIMEOUT);
        }

        /// Gives a peer its part of the restore of a pool. The format is private to the agents.
        ASSIGN_RESTORES: POST "/v1/pool-restores/assignment" () body(&Value) -> Value {
            client: assign_restores "assign restores to a host";
            with: timeout(BACKUP_SESSION_TIMEOUT);
        }

        /// Lists the backup repositories that a peer stores for other hosts.
        LIST_HOSTED_REPOSITORIES: GET "/v1/held-backups" () -> [HostedRepository] {
            client: hosted_repositories "list hosted backup repositories";
        }

        /// Returns the cluster metadata that a peer stores alongside another host's backups, encrypted and
        /// Base64-encoded.
        GET_BACKUP_CLUSTER_METADATA: GET "/v1/held-backups/{machine}/pool" (machine: Uuid) -> (Option<String>) {
            client: backup_cluster_metadata "get backed-up cluster metadata";
            with: timeout(TRANSFER_TIMEOUT), large();
        }

        /// Stores a metadata file on a peer, alongside the calling host's backups.
        UPLOAD_BACKUP_METADATA: PUT "/v1/held-backups/notes/{name}" (name: &str) -> () {
            with: timeout(TRANSFER_TIMEOUT);
        }
    }

    // What the pool API answers itself instead of forwarding it to one host.
    $expand! {
        POOL documented;

        /// Returns the calling user and their usage. Not available to tokens.
        GET_CURRENT_USER: GET "/v1/me" () -> UserStatus {
            client: me "get the current user";
            with: roles(EVERYONE), id("me");
            responses: 200;
        }

        /// Returns the calling owner's copy of their class's lab, or `null` if they have none.
        GET_OWN_LAB: GET "/v1/me/lab" () -> (Option<StudentLab>) {
            client: own_lab "get the lab";
            with: roles(EVERYONE), timeout(SURVEY_TIMEOUT);
            responses: 200;
        }

        /// Checks, resets or changes the calling owner's copy of their class's lab.
        ACT_ON_OWN_LAB: POST "/v1/me/lab/actions" () body(&LabAction) -> () {
            client: act_on_own_lab "change the lab";
            with: roles(MANAGE), timeout(SURVEY_TIMEOUT);
            responses: 202 "The action is done, or has begun",
                409 "The class has no lab, another action is running, or a limit is reached";
        }

        /// Returns this OpenAPI document.
        GET_POOL_OPENAPI: GET "/v1/openapi.json" () -> () {
            with: roles(EVERYONE), id("description");
            responses: 200 "An OpenAPI 3.1 document";
        }

        /// Lists all hosts. Unreachable hosts have only an ID and a name.
        LIST_POOL_HOSTS: GET "/v1/machines" () -> [PooledHost] {
            with: roles(STAFF), id("machines");
            responses: 200;
        }

        /// Lists the instances of all hosts, oldest first. Those of a host that does not respond have the state `unreachable`.
        LIST_POOL_INSTANCES: GET "/v1/instances" () -> [PooledInstance] {
            client: pool_instances "list instances";
            with: roles(EVERYONE), id("instances"), parameters::<InstanceFilter>();
            responses: 200;
        }

        /// Lists the tasks of the caller's instances on all reachable hosts, newest first.
        LIST_POOL_TASKS: GET "/v1/tasks" () -> [PooledTask] {
            with: roles(EVERYONE), id("list_tasks");
            responses: 200;
        }

        /// Streams the current state of all hosts' instances, followed by their changes.
        STREAM_POOL_EVENTS: GET "/v1/events" () -> PoolEvent {
            with: roles(EVERYONE), id("events"), media_type("text/event-stream");
            responses: 200 "Each event's data is a PoolEvent", 429 "Too many event streams are open";
        }
    }

    // For a host of another pool, on the connection that `CONNECT_TO_ARRIVAL` opens.
    $expand! {
        ARRIVAL internal;

        /// On an arrival's connection, returns the arrival.
        GET_OWN_ARRIVAL: GET "/v1/arrival" () -> PoolArrival {
            client: own_arrival "get the arrival";
        }

        /// On an arrival's connection, asks the destination to take the instance over. Idempotent.
        COMMIT_ARRIVAL: POST "/v1/arrival" () body(CommitArrival) -> PoolArrival {
            client: commit_arrival "commit the arrival";
            with: timeout(REPLICA_TIMEOUT);
        }

        /// On an arrival's connection, says that the source will not log in again. An open arrival is aborted.
        RELEASE_ARRIVAL: DELETE "/v1/arrival" () -> PoolArrival {
            client: release_arrival "release the arrival";
        }
    }
}}

pub(crate) use tables;
