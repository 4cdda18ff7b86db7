//! Moves an instance between two real pools, of one host each, over a real `sshd`.

mod long {
    use std::path::PathBuf;

    use api::{
        ApiError, DiskSpec, ErrorCode, Instance, InstanceSpec, Mib, MigrationPhase, PromoteReplica,
        RestoreInstance, RunState, SetFirewall, StopInstance, Task, TaskKind, TaskState,
    };
    use millpond_backend::commands::{Command, CommandRequest, dispatch};
    use millpond_backend::contract::{
        AddHostOutcome, AddHostRequest, HostAddress, LoginCredentials, PoolMoveTarget,
    };
    use ssh_client::{SshTarget, connect};
    use support::{
        AgentOptions, ExecTarget, KeyKind, SshClientHome, SshKey, SshServer, SshServerOptions, TestHost,
        USER, run, wait_until_async,
    };
    use uuid::Uuid;

    use crate::agent_host::{AgentHost, BOOT_TIMEOUT, read_marker, write_marker};
    use crate::desktop_user::DesktopUser;
    use crate::firewall_rules::long::{
        OWN_RULES_ONLY, accept_only, expect_ports, set_group_rules, start_group_member,
    };
    use crate::guest_console::run_in_guest;
    use crate::migration::wait_for_instance;
    use crate::tpm::{create_with_secret, take_snapshot, unseal};

    /// Two pools. The administrator can log in to `borea`, but `atlas` has no key for it.
    struct TwoPools {
        // Drop order matters: dropping a host after its services kills any process that is left on it.
        _server: SshServer,
        atlas: AgentHost,
        borea: AgentHost,
        /// The address under which `atlas` reaches `borea`.
        link_address: String,
        admin: SshClientHome,
        admin_key: String,
    }

    impl TwoPools {
        fn new() -> Self {
            Self::with_destination(TestHost::new().expect("host is created"), AgentOptions::default())
        }

        /// The destination lacks the instance's image.
        fn with_destination(netns: TestHost, options: AgentOptions) -> Self {
            let (atlas, borea) = (AgentHost::new(), AgentHost::start(netns, options));
            let program = support::host_runner().expect("agent binary is built");
            borea
                .netns
                .install_binary(&program)
                .expect("agent binary is installed");
            let [_, link_address] = atlas.netns.connect(&borea.netns).expect("hosts are connected");
            let options = SshServerOptions {
                config: "AuthorizedKeysFile .ssh/authorized_keys".to_owned(),
                ..SshServerOptions::default()
            };
            let server = SshServer::start(ExecTarget::TestHost(&borea.netns), &options).expect("sshd starts");
            let admin = SshClientHome::new().expect("home is created");
            let key = SshKey::generate(&admin.ssh_path("id_ed25519"), KeyKind::Ed25519, "")
                .expect("key is generated");
            for address in [link_address, borea.netns.address()] {
                admin
                    .trust_host_keys(&address.to_string(), &server)
                    .expect("host key is recorded");
            }
            let pools = Self {
                _server: server,
                atlas,
                borea,
                link_address: link_address.to_string(),
                admin,
                admin_key: format!("{}\n", key.public),
            };
            std::fs::write(pools.authorized_keys(), &pools.admin_key).expect("key is authorized");
            pools.open_socket();
            pools
        }

        fn authorized_keys(&self) -> PathBuf {
            self.borea.netns.dir().join("home/.ssh/authorized_keys")
        }

        /// Stands in for membership of the group `millpond`.
        fn open_socket(&self) {
            run(self
                .borea
                .netns
                .command("chmod")
                .arg("666")
                .arg(self.borea.agent.socket()))
            .expect("chmod runs");
        }

        /// Runs `tc qdisc ACTION` on the source's end of the link.
        fn shape_link(&self, action: &str, qdisc: &str) {
            let script =
                format!("tc qdisc {action} dev $(ip -o link | grep -o 'to[0-9][0-9]*') root {qdisc}");
            run(self.atlas.netns.command("sh").args(["-ec", &script])).expect("tc runs");
        }

        /// Keeps a copy going until the link is fast again, however fast the machine is.
        fn slow_link(&self) {
            self.shape_link("replace", "tbf rate 2mbit burst 32k latency 400ms");
        }

        fn cut_link(&self) {
            self.shape_link("replace", "pfifo limit 0");
        }

        fn fast_link(&self) {
            self.shape_link("del", "");
        }

        async fn start_move(&self, id: Uuid, via: &str) -> Result<Task, ApiError> {
            let target = SshTarget {
                user: Some(USER.to_owned()),
                ..SshClientHome::target(self.borea.netns.address().to_string())
            };
            let session = connect(&target, &self.admin.ssh_options())
                .await
                .expect("SSH connects");
            let (client, context) = (&self.atlas.client, &self.atlas.context);
            let instance = client.instance(context, id).await.expect("instance exists");
            Box::pin(ssh_client::move_to_pool(
                client,
                context,
                &instance,
                &session,
                Some(via),
            ))
            .await
        }

        /// Starts a move on a slow link, and waits until data flows.
        async fn start_slow_move(&self, id: Uuid) -> Task {
            self.slow_link();
            let task = self
                .start_move(id, &self.link_address)
                .await
                .expect("move starts");
            self.wait_until_copying(id).await;
            task
        }

        async fn wait_until_copying(&self, id: Uuid) {
            let is_copying = |instance: &Instance| {
                instance
                    .moving
                    .as_ref()
                    .is_some_and(|moving| moving.percent.is_some())
            };
            wait_for_instance(&self.atlas, id, "the disks are being copied", is_copying).await;
        }

        async fn wait_for_task(&self, host: &AgentHost, kind: TaskKind, state: TaskState) -> Task {
            let mut last = None;
            let wait = wait_until_async("the task has ended", BOOT_TIMEOUT, async || {
                let tasks = host.client.tasks(&host.context).await.ok()?;
                last = tasks.into_iter().find(|task| task.kind == kind);
                last.clone().filter(|task| task.state == state)
            });
            let outcome = wait.await;
            outcome.unwrap_or_else(|err| {
                panic!(
                    "{err}: {last:#?}\n{}\n{}",
                    self.atlas.agent.log(),
                    self.borea.agent.log()
                )
            })
        }

        /// Waits until neither host has the move's key, and the destination has no staged disks.
        async fn wait_for_cleanup(&self) {
            let is_empty = |host: &AgentHost, dir: &str| {
                std::fs::read_dir(host.agent.state_dir().join(dir))
                    .map_or(true, |mut entries| entries.next().is_none())
            };
            let wait = wait_until_async("the move has left nothing behind", BOOT_TIMEOUT, async || {
                let keys = std::fs::read_to_string(self.authorized_keys()).ok()?;
                (keys == self.admin_key
                    && is_empty(&self.atlas, "pool-moves")
                    && is_empty(&self.borea, "copies"))
                .then_some(())
            });
            let outcome = wait.await;
            outcome.unwrap_or_else(|err| {
                panic!("{err}\n{}\n{}", self.atlas.agent.log(), self.borea.agent.log())
            });
        }
    }

    async fn create_with_disk(host: &AgentHost) -> Uuid {
        let with_disk = |spec: &mut InstanceSpec| spec.disks = vec![DiskSpec::new(Mib(64))];
        let id = host.create_instance_with("web-1", with_disk).await;
        host.wait_until_ready(id).await;
        write_marker(host, id, "first").await;
        id
    }

    async fn stop(host: &AgentHost, id: Uuid) {
        let stopped = host
            .client
            .stop(&host.context, id, &StopInstance::graceful())
            .await;
        stopped.expect("stop is accepted");
        wait_for_instance(host, id, "it has stopped", |instance| {
            instance.state == RunState::Stopped
        })
        .await;
    }

    async fn instances(host: &AgentHost) -> Vec<Instance> {
        host.client
            .instances(&host.context)
            .await
            .expect("instances are listed")
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn writing_guest_arrives_whole_despite_killed_agents_and_a_cut_link() {
        const SUMMARY: &str = "echo $(wc -l < /data/log) $(md5sum < /data/log)";
        let mut pools = TwoPools::new();
        let id = create_with_secret(&pools.atlas, |spec| {
            spec.placement.group = Some("payroll".to_owned());
        })
        .await;
        let snapshot = take_snapshot(&pools.atlas, id, false).await;
        let writer =
            "(setsid sh -c 'while sleep 1; do date +%s >> /data/log; sync; done' > /dev/null 2>&1 &)";
        run_in_guest(&mut pools.atlas.shell(id).await, writer).await;
        let before = pools.atlas.wait_until_ready(id).await;

        pools.slow_link();
        let mut cli = pools
            .atlas
            .netns
            .command(support::host_runner().expect("agent binary is built"));
        let home = pools.admin.ssh_path("..");
        let to = format!("{USER}@{}", pools.link_address);
        cli.env("HOME", home).env_remove("SSH_AUTH_SOCK");
        run(cli.args(["pool-move", "start", "vault", "--to", &to])).expect("move starts");
        pools.wait_until_copying(id).await;

        pools
            .borea
            .agent
            .restart(ExecTarget::TestHost(&pools.borea.netns))
            .expect("agent restarts");
        pools.open_socket();
        pools.cut_link();
        pools
            .atlas
            .agent
            .restart(ExecTarget::TestHost(&pools.atlas.netns))
            .expect("agent restarts");
        let is_waiting = |instance: &Instance| {
            instance
                .moving
                .as_ref()
                .is_some_and(|moving| moving.problem.is_some())
        };
        let waiting = wait_for_instance(&pools.atlas, id, "the move waits for the link", is_waiting).await;
        assert_eq!(
            (waiting.state, waiting.started_at),
            (RunState::Running, before.started_at)
        );
        write_marker(&pools.atlas, id, "meanwhile").await;
        assert!(instances(&pools.borea).await.is_empty());

        pools.fast_link();
        let (atlas, borea) = (&pools.atlas, &pools.borea);
        pools
            .wait_for_task(atlas, TaskKind::PoolMove, TaskState::Succeeded)
            .await;
        pools
            .wait_for_task(borea, TaskKind::PoolArrival, TaskState::Succeeded)
            .await;
        let after = borea.wait_until_ready(id).await;
        assert_eq!(
            (&after.macs, &after.machine_type),
            (&before.macs, &before.machine_type)
        );
        assert_eq!(
            (after.spec.placement.group, after.snapshots[0].id),
            (None, snapshot)
        );
        assert_eq!(unseal(borea, id).await, Some(1));
        assert!(read_marker(borea, id).await.contains("meanwhile"));
        let arrived = run_in_guest(&mut borea.shell(id).await, SUMMARY).await;
        pools.wait_for_cleanup().await;

        // The source's disks are in the recycle bin, and have no write that the destination lacks.
        assert!(instances(atlas).await.is_empty());
        stop(borea, id).await;
        let restored = atlas
            .client
            .restore(&atlas.context, id, &RestoreInstance::default())
            .await;
        assert_eq!(restored.expect("instance is restored").state, RunState::Stopped);
        atlas
            .client
            .start(&atlas.context, id)
            .await
            .expect("instance starts");
        atlas.wait_until_ready(id).await;
        let left = run_in_guest(&mut atlas.shell(id).await, SUMMARY).await;
        let [arrived, left] = [arrived, left].map(|output| {
            output
                .lines()
                .find(|line| line.ends_with(" -"))
                .map(str::to_owned)
        });
        assert!(
            arrived.as_ref().is_some_and(|summary| !summary.starts_with("0 ")),
            "{arrived:?}"
        );
        assert_eq!(arrived, left);
    }

    /// Runs the move of a stopped instance up to its handover, at which the source cannot log in. Returns the path to
    /// which `authorized_keys` was moved.
    async fn stall_handover(pools: &TwoPools, id: Uuid) -> PathBuf {
        pools.start_slow_move(id).await;
        let hidden = pools.authorized_keys().with_extension("hidden");
        std::fs::rename(pools.authorized_keys(), &hidden).expect("keys are hidden");
        pools.fast_link();
        let is_stuck = |instance: &Instance| {
            (instance.moving.as_ref())
                .is_some_and(|moving| moving.step == MigrationPhase::HandingOver && moving.problem.is_some())
        };
        wait_for_instance(&pools.atlas, id, "the handover is stuck", is_stuck).await;
        hidden
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn neither_pool_can_start_the_instance_during_an_unanswered_handover() {
        let mut pools = TwoPools::new();
        let id = create_with_disk(&pools.atlas).await;
        stop(&pools.atlas, id).await;
        let hidden = stall_handover(&pools, id).await;
        pools
            .atlas
            .agent
            .restart(ExecTarget::TestHost(&pools.atlas.netns))
            .expect("agent restarts");
        pools
            .borea
            .agent
            .restart(ExecTarget::TestHost(&pools.borea.netns))
            .expect("agent restarts");
        pools.open_socket();

        let (atlas, borea) = (&pools.atlas, &pools.borea);
        atlas
            .client
            .start(&atlas.context, id)
            .await
            .expect_err("the source does not start it");
        atlas
            .client
            .cancel_migration(&atlas.context, id)
            .await
            .expect_err("the handover stands");
        assert_eq!(
            borea
                .client
                .replicas(&borea.context)
                .await
                .expect("replicas are listed"),
            []
        );
        let forced = api::PromoteReplicaOptions {
            force: true,
            ..PromoteReplica::for_failover(true).into()
        };
        let promoted = borea
            .client
            .promote_replica_with_options(&borea.context, id, forced)
            .await;
        assert_eq!(
            promoted.expect_err("staged disks do not start").to_api().code,
            ErrorCode::InstanceNotFound
        );

        let arrival = borea
            .client
            .arrivals(&borea.context)
            .await
            .expect("arrivals are listed")[0]
            .id;
        std::fs::rename(hidden, pools.authorized_keys()).expect("keys are back");
        pools
            .wait_for_task(atlas, TaskKind::PoolMove, TaskState::Succeeded)
            .await;
        assert_eq!(instances(borea).await[0].state, RunState::Stopped);
        borea
            .client
            .start(&borea.context, id)
            .await
            .expect("instance starts");
        borea.wait_until_ready(id).await;
        assert!(read_marker(borea, id).await.contains("first"));
        pools.wait_for_cleanup().await;

        // As if the destination had exited after taking the instance over, but before recording that.
        pools.borea.agent.kill();
        let table = pools.borea.agent.state_dir().join("pool-arrivals.json");
        let saved = std::fs::read_to_string(&table).expect("table is read");
        assert!(saved.contains("committed"), "{saved}");
        std::fs::write(&table, saved.replace("committed", "open")).expect("table is written");
        pools
            .borea
            .agent
            .restart(ExecTarget::TestHost(&pools.borea.netns))
            .expect("agent restarts");
        let borea = &pools.borea;
        let aborted = wait_until_async("the agent answers", BOOT_TIMEOUT, async || {
            borea.client.abort_arrival(&borea.context, arrival).await.ok()
        });
        assert_eq!(
            aborted.await.expect("agent answers").state,
            api::ArrivalState::Committed
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn abandoned_handover_leaves_the_instance_on_the_source() {
        let pools = TwoPools::new();
        let (atlas, borea) = (&pools.atlas, &pools.borea);
        let id = create_with_disk(atlas).await;
        atlas
            .client
            .abandon_pool_move(&atlas.context, id)
            .await
            .expect_err("nothing is moving");
        stop(atlas, id).await;
        stall_handover(&pools, id).await;
        let abandoned = atlas
            .client
            .abandon_pool_move(&atlas.context, id)
            .await
            .expect("move is abandoned");
        assert_eq!((abandoned.state, abandoned.moving), (RunState::Stopped, None));
        let arrival = pools
            .wait_for_task(borea, TaskKind::PoolArrival, TaskState::Running)
            .await;
        borea
            .client
            .delete_task(&borea.context, arrival.id)
            .await
            .expect("arrival is cancelled");
        assert!(!borea.agent.state_dir().join(format!("copies/{id}")).exists());
        atlas
            .client
            .start(&atlas.context, id)
            .await
            .expect("instance starts");
        assert!(instances(borea).await.is_empty());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn cancelled_move_leaves_the_guest_running_and_the_next_one_needs_no_window() {
        let pools = TwoPools::new();
        let (atlas, borea) = (&pools.atlas, &pools.borea);
        let id = create_with_disk(atlas).await;
        let started_at = atlas.wait_until_ready(id).await.started_at;

        let refused = pools
            .start_move(id, "127.0.0.1")
            .await
            .expect_err("no sshd listens there");
        assert!(refused.message.contains("give the address"), "{refused}");
        pools.wait_for_cleanup().await;

        let task = pools.start_slow_move(id).await;
        atlas
            .client
            .delete_task(&atlas.context, task.id)
            .await
            .expect("move is cancelled");
        pools
            .wait_for_task(borea, TaskKind::PoolArrival, TaskState::Cancelled)
            .await;
        pools.wait_for_cleanup().await;

        pools.start_slow_move(id).await;
        let arrival = pools
            .wait_for_task(borea, TaskKind::PoolArrival, TaskState::Running)
            .await;
        borea
            .client
            .delete_task(&borea.context, arrival.id)
            .await
            .expect("arrival is cancelled");
        pools
            .wait_for_task(atlas, TaskKind::PoolMove, TaskState::Failed)
            .await;
        pools.wait_for_cleanup().await;
        assert_eq!(atlas.wait_until_ready(id).await.started_at, started_at);

        let user = DesktopUser::start(
            atlas.netns.run_path("host-runner/api.sock"),
            pools.admin.ssh_options(),
        )
        .await;
        let host = user.local_host().await.id;
        let create = Command::PoolCreate {
            name: "Lab".to_owned(),
        };
        let pool: Uuid = user.invoke("create", create).await.expect("pool is created");
        let request = AddHostRequest {
            address: HostAddress::Ssh {
                host: borea.netns.address().to_string(),
                user: Some(USER.to_owned()),
                port: None,
                identity_file: None,
            },
            name: None,
            credentials: LoginCredentials::default(),
        };
        let add = CommandRequest {
            request_id: "add".to_owned(),
            command: Command::HostAdd { request },
        };
        let added = dispatch(&user.app.pools().get(pool).expect("pool exists"), add).await;
        let Ok(AddHostOutcome::Added { host: destination }) =
            serde_json::from_value(added.expect("host is added"))
        else {
            panic!("the host needs no prompt");
        };
        let target = PoolMoveTarget {
            pool,
            host: destination.id,
            address: Some(pools.link_address.clone()),
        };
        let start = Command::PoolMoveStart {
            host,
            instance: id,
            target,
        };
        user.invoke::<Task>("move", start).await.expect("move starts");
        user.app.shut_down().await;
        pools.fast_link();
        pools
            .wait_for_task(atlas, TaskKind::PoolMove, TaskState::Succeeded)
            .await;
        borea.wait_until_ready(id).await;
        assert!(read_marker(borea, id).await.contains("first"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn full_destination_refuses_before_the_guest_is_stopped() {
        let netns = TestHost::new().expect("host is created");
        let state_dir = netns.dir().join("state");
        std::fs::create_dir(&state_dir).expect("directory is created");
        let mount = ["-t", "tmpfs", "-o", "size=300m,mode=700", "tmpfs"];
        run(netns.command("mount").args(mount).arg(&state_dir)).expect("tmpfs is mounted");
        let options = AgentOptions {
            state_dir: Some(state_dir),
            ..AgentOptions::default()
        };
        let pools = TwoPools::with_destination(netns, options);
        let id = create_with_disk(&pools.atlas).await;
        let started_at = pools.atlas.wait_until_ready(id).await.started_at;
        pools
            .start_move(id, &pools.link_address)
            .await
            .expect("move starts");
        let task = pools
            .wait_for_task(&pools.atlas, TaskKind::PoolMove, TaskState::Failed)
            .await;
        assert_eq!(
            task.error.map(|error| error.code),
            Some(ErrorCode::InsufficientDisk)
        );
        assert_eq!(pools.atlas.wait_until_ready(id).await.started_at, started_at);
        pools.wait_for_cleanup().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn own_firewall_rules_move_along_and_new_group_rules_stop_the_move() {
        let pools = TwoPools::new();
        let atlas = &pools.atlas;
        let id = start_group_member(atlas).await;
        accept_only(atlas, id, "80,81").await;
        pools.start_slow_move(id).await;
        set_group_rules(atlas).await;
        pools.fast_link();
        let task = pools
            .wait_for_task(atlas, TaskKind::PoolMove, TaskState::Failed)
            .await;
        let error = task.error.expect("task has an error");
        assert!(error.message.contains("rules of its group"), "{error}");
        pools.wait_for_cleanup().await;
        atlas.wait_until_ready(id).await;

        let cleared = atlas
            .client
            .set_group_firewall(&atlas.context, "db", &SetFirewall::default())
            .await;
        cleared.expect("group rules are removed");
        pools
            .start_move(id, &pools.link_address)
            .await
            .expect("move starts");
        expect_ports(&pools.borea, id, OWN_RULES_ONLY, "in the other pool").await;
    }
}
