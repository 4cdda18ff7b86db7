//! End-to-end tests of the built-in stacks: an agent deploys them on cloud-init guests, and the test connects
//! through the host's port.
//!
//! The guests are emulated, so the slow parts are left to `stack_scripts`: packages are preinstalled in the
//! image, and etcd has one member.

mod long {
    mod kubernetes;

    use std::collections::BTreeMap;
    use std::process::Command;
    use std::time::Duration;

    use api::{CloudInitSettings, Mib, ServiceMember, SetStack, StackTemplate, StopInstance};
    use support::{DebianRecipe, KeyKind, SshKey, TestError, host_runner, run, wait_until_async};

    use crate::agent_host::AgentHost;
    use crate::stack_scripts::templates::{POSTGRESQL, SPARK, load_template, wheels_dir};

    const STACK: &str = "shop";
    const IMAGE: &str = "debian-12";
    const SUITE: &str = "bookworm";
    const USER: &str = "ada";
    /// An emulated guest has to start Python a dozen times, or Java.
    const TIMEOUT: Duration = Duration::from_secs(1200);
    /// Polling continuously would take CPU time from the guests.
    const POLL_INTERVAL: Duration = Duration::from_secs(2);

    /// Returns a Debian system with cloud-init and all the packages that Postgres and Spark need.
    fn recipe() -> DebianRecipe {
        let changes = include_str!("stack_guests/image.sh");
        DebianRecipe {
            name: "stacks",
            suite: SUITE,
            packages: "iproute2,openssh-server,sudo,systemd-resolved",
            customize_script: format!("WHEELS='{}'\n{changes}", wheels_dir().display()).leak(),
            disk_size: "3G",
        }
    }

    fn import_image(host: &AgentHost, name: &str, recipe: &DebianRecipe) -> Result<(), TestError> {
        let debian_dir = recipe.build()?;
        let mut import = Command::new(host_runner()?);
        import.args(["image", "import", "--replace", "--name", name]);
        import.args([
            "--command-line",
            "root=/dev/vda ro console=ttyS0 quiet mitigations=off",
        ]);
        for (option, file) in [
            ("--kernel", "vmlinuz"),
            ("--initrd", "initrd"),
            ("--disk", "disk"),
        ] {
            import.arg(option).arg(debian_dir.join(file));
        }
        run(import.arg("--state-dir").arg(host.agent.state_dir())).map(drop)
    }

    /// A host with one stack deployed.
    struct DeployedStack {
        key: SshKey,
        host: AgentHost,
    }

    impl DeployedStack {
        async fn deploy(mut template: StackTemplate) -> Self {
            let host = AgentHost::new();
            import_image(&host, IMAGE, &recipe()).expect("import the image");
            for role in &mut template.roles {
                IMAGE.clone_into(&mut role.image);
            }
            Self::deploy_on(host, template).await
        }

        /// Deploys a stack with small members, on a host that has their image.
        async fn deploy_on(host: AgentHost, mut template: StackTemplate) -> Self {
            let key = SshKey::generate(&host.netns.dir().join("key"), KeyKind::Ed25519, "")
                .expect("generate an SSH key");
            for role in &mut template.roles {
                (role.vcpus, role.disk_mib, role.members_if_room) = (1, Mib(4096), None);
            }
            let login = CloudInitSettings {
                user: USER.to_owned(),
                ssh_keys: vec![key.public.trim().to_owned()],
                time_zone: None,
                user_data: None,
            };
            let request = SetStack::new(template, login);
            let result = host.client.set_stack(&host.context, STACK, &request).await;
            result.unwrap_or_else(|err| panic!("{err:?}\n{}", host.agent.log()));
            Self { key, host }
        }

        async fn wait_for<T>(&self, what: &str, mut condition: impl AsyncFnMut() -> Option<T>) -> T {
            let mut interval = tokio::time::interval(POLL_INTERVAL);
            let found = wait_until_async(what, TIMEOUT, async || {
                interval.tick().await;
                let instances = self.host.client.instances(&self.host.context).await;
                for instance in instances.expect("list instances") {
                    let errors = instance
                        .first_boot
                        .map(|status| status.errors)
                        .unwrap_or_default();
                    assert!(errors.is_empty(), "{}: {errors:?}", instance.spec.name);
                    assert_eq!(instance.failure, None, "{}", instance.spec.name);
                }
                condition().await
            });
            match found.await {
                Ok(found) => found,
                Err(err) => panic!("{err}\n{}{}", self.host.agent.log(), self.member_logs().await),
            }
        }

        /// Returns the end of each member's installation log, or the reason why it cannot be read.
        async fn member_logs(&self) -> String {
            let mut logs = Vec::new();
            for service in self.host.info().await.services {
                for member in &service.members {
                    let tail = "sudo tail -n 60 /var/log/cloud-init-output.log";
                    let log = self.run_ssh(member, tail).await;
                    logs.push(format!("== {}", service.name));
                    logs.push(log.unwrap_or_else(|err| err.to_string()));
                }
            }
            logs.join("\n")
        }

        /// Waits until exactly `count` members of a role are healthy, and returns them.
        async fn wait_for_healthy(&self, role: &str, count: usize) -> Vec<ServiceMember> {
            let name = format!("{STACK}-{role}");
            let healthy_members = async || {
                let mut services = self.host.info().await.services.into_iter();
                let mut members = services.find(|service| service.name == name)?.members;
                members.retain(|member| member.answers);
                (members.len() == count).then_some(members)
            };
            self.wait_for(&format!("{name} has {count} healthy members"), healthy_members)
                .await
        }

        async fn secrets(&self, role: &str) -> BTreeMap<String, String> {
            let services = self.host.client.services(&self.host.context).await;
            let mut roles =
                (services.expect("list services").into_iter()).filter_map(|service| service.spec.role);
            roles
                .find(|candidate| candidate.name == role)
                .expect("the role exists")
                .secrets
        }

        /// Runs a command on a member over SSH.
        async fn run_ssh(&self, member: &ServiceMember, command: &str) -> Result<String, TestError> {
            let instance = self
                .host
                .client
                .instance(&self.host.context, member.instance)
                .await;
            let port = instance.expect("get the member's instance").ports[0].host;
            let mut ssh = self.host.netns.command("timeout");
            ssh.args([&TIMEOUT.as_secs().to_string(), "ssh", "-F", "none", "-i"]);
            ssh.arg(&self.key.path)
                .args(["-p", &port.to_string(), "-l", USER]);
            ssh.args([
                "-o",
                "StrictHostKeyChecking=no",
                "-o",
                "UserKnownHostsFile=/dev/null",
            ]);
            run(ssh.args(["-o", "BatchMode=yes", "127.0.0.1", command]))
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn host_port_follows_postgresql_primary_after_failover() {
        let mut template = load_template(POSTGRESQL);
        template.roles[0].members = 1;
        let stack = DeployedStack::deploy(template).await;
        stack.wait_for_healthy("etcd", 1).await;
        let members = stack.wait_for_healthy("db", 2).await;
        let password = &stack.secrets("db").await["password"];
        let psql = |sql: &str| {
            let mut psql = stack.host.netns.command("psql");
            psql.args([
                "host=127.0.0.1 port=5432 user=postgres connect_timeout=30",
                "-XqAtc",
                sql,
            ]);
            run(psql.env("PGPASSWORD", password)).map(|output| output.trim().to_owned())
        };
        // Only the primary lists a synchronous replica.
        let sync_replica = "select application_name from pg_stat_replication where sync_state = 'sync'";
        let sync_replica = async || psql(sync_replica).ok().filter(|name| !name.is_empty());
        let replica = stack.wait_for("a replica is synchronous", sync_replica).await;
        let (replica, primary): (Vec<_>, Vec<_>) = members.iter().partition(|member| member.name == replica);
        let is_promotable = "curl -fsS localhost:8008/synchronous";
        let is_promotable = async || stack.run_ssh(replica[0], is_promotable).await.ok();
        stack
            .wait_for("the replica reports that it is synchronous", is_promotable)
            .await;
        let is_primary = || psql("select pg_is_in_recovery()").is_ok_and(|output| output == "f");
        assert!(
            (0..4).all(|_| is_primary()),
            "no connection should reach the replica"
        );
        psql("create table sold (n int); insert into sold values (1)").expect("insert a row");

        let AgentHost { client, context, .. } = &stack.host;
        let stopped = client
            .stop(context, primary[0].instance, &StopInstance::force())
            .await;
        stopped.expect("stop the primary");
        let remaining = stack.wait_for_healthy("db", 1).await;
        assert_eq!(remaining[0].name, replica[0].name);
        // Retry as a client would: Patroni reports the new primary shortly before PostgreSQL accepts writes.
        let idempotent_insert =
            "insert into sold select 2 except select n from sold; select sum(n) from sold";
        let rows = stack
            .wait_for("the new primary accepts a write", async || {
                psql(idempotent_insert).ok()
            })
            .await;
        assert_eq!(rows, "3");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn spark_worker_registers_and_host_port_serves_master_ui() {
        let stack = DeployedStack::deploy(load_template(SPARK)).await;
        let master = stack.wait_for_healthy("master", 1).await;
        stack.wait_for_healthy("worker", 1).await;
        let lists_worker = async || {
            let page = stack.host.http_get("127.0.0.1:8080/json");
            let page: serde_json::Value = serde_json::from_str(&page).ok()?;
            (page["aliveworkers"] == 1).then_some(())
        };
        stack
            .wait_for("the master's web UI lists the worker", lists_worker)
            .await;
        // No job runs here, because emulated Java takes longer to register one than Spark allows.
        // `stack_scripts` runs a job.
        let found = stack.run_ssh(&master[0], "command -v spark-submit").await;
        assert_eq!(
            found.expect("log in to the master").trim(),
            "/usr/local/bin/spark-submit"
        );
    }
}
