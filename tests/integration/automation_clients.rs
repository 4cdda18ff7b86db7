//! What Ansible and Prometheus see of a pool of several hosts. The agent's own tests cover a single host.

mod long {
    use std::path::Path;
    use std::process::Output;

    use api::{ReplicationConfig, TokenRight};
    use serde_json::Value;
    use support::{host_runner, wait_until_async};

    use crate::agent_host::{AgentHost, SETTLE_TIMEOUT};
    use crate::cluster_setup::{form_cluster, wait_for_peers};
    use crate::guest_console::run_in_guest;
    use crate::pool_api::create_token;

    /// Runs an Ansible command on the host, with the collection and the pool API's socket.
    fn run_ansible(host: &AgentHost, token: &str, command: &str) -> Output {
        let collection = Path::new(env!("CARGO_MANIFEST_DIR")).join("../host-runner/integrations/ansible");
        let script = format!(
            "[ -e pool.millpond.yml ] || ansible-galaxy collection install \"$0\" >&2
             echo 'plugin: millpond.pool.instances' > pool.millpond.yml
             {command}"
        );
        let home = host.netns.dir();
        let mut shell = host.netns.command("sh");
        shell
            .args(["-ec", &format!("cd; {script}")])
            .arg(collection)
            .env_clear();
        shell
            .env("HOME", home)
            .env("ANSIBLE_REMOTE_TMP", home.join("remote"));
        shell.envs([
            ("PATH", "/usr/local/bin:/usr/bin:/bin"),
            ("LC_ALL", "C.UTF-8"),
            ("HOST_RUNNER_SOCKET", "/run/host-runner/pool.sock"),
            ("MILLPOND_TOKEN", token),
        ]);
        shell.output().expect("the shell starts")
    }

    async fn wait_for_series(host: &AgentHost, start: &str, end: &str) {
        let mut metrics = String::new();
        let found = wait_until_async(start, SETTLE_TIMEOUT, async || {
            metrics = host.client.prometheus_metrics(&host.context).await.ok()?;
            let mut lines = metrics.lines();
            lines
                .any(|line| line.starts_with(start) && line.ends_with(end))
                .then_some(())
        });
        let found = found.await;
        found.unwrap_or_else(|err| panic!("{err}\n{metrics}"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn ansible_and_prometheus_cover_an_instance_on_another_host() {
        const MODULE: &str = "ansible localhost -m millpond.pool.instance -a";
        let (atlas, mut borea) = (AgentHost::new(), AgentHost::new());
        atlas
            .netns
            .connect(&borea.netns)
            .expect("the hosts are connected");
        let program = host_runner().expect("the agent is built");
        atlas
            .netns
            .install_binary(&program)
            .expect("the CLI is installed");
        form_cluster(&[&atlas, &borea]).await;
        let atlas_id = wait_for_peers(&atlas, 1).await.id;
        let rights = [TokenRight::Look, TokenRight::Switch, TokenRight::Change];
        let token = create_token(&atlas, &rights, &[]).await.secret;
        let set_draining = async |draining| {
            let updated = atlas.client.set_draining(&atlas.context, draining).await;
            updated.expect("the host is updated");
        };

        set_draining(true).await;
        let options = r#"'{"name": "web", "image": "tiny-linux", "disks": [{"size_mib": 64}]}'"#;
        let created = run_ansible(&atlas, &token, &format!("{MODULE} {options}"));
        assert!(created.status.success(), "{created:?}");
        set_draining(false).await;
        let listed = run_ansible(
            &atlas,
            &token,
            "ansible-inventory -i pool.millpond.yml --host web",
        );
        let variables: Value = serde_json::from_slice(&listed.stdout).expect("the output is JSON");
        // Ansible wraps text that it must not evaluate.
        let text = |name: &str| {
            let value = variables[name]
                .get("__ansible_unsafe")
                .unwrap_or(&variables[name]);
            value.as_str().expect("the variable is text")
        };
        assert_eq!(text("millpond_host"), "machine-2");

        // Tiny Linux has no SSH server, so a web server stands in for it.
        let id = text("millpond_id").parse().expect("the ID is a UUID");
        let serve = "mkdir /tmp/ssh; echo port-22 > /tmp/ssh/index.html; httpd -p 22 -h /tmp/ssh";
        run_in_guest(&mut borea.shell(id).await, serve).await;
        let address = format!("{}:{}", text("ansible_host"), variables["ansible_port"]);
        let reached = wait_until_async("atlas reaches the guest", SETTLE_TIMEOUT, async || {
            atlas.http_get(&address).contains("port-22").then_some(())
        });
        reached.await.expect("the inventory's address leads to the guest");

        let replication = ReplicationConfig {
            machine: atlas_id,
            every_minutes: 15,
            failover: false,
        };
        let enabled = borea
            .client
            .enable_replication(&borea.context, id, &replication)
            .await;
        enabled.expect("replication is enabled");
        wait_for_series(&borea, "millpond_replication_lag_seconds{", "").await;
        wait_for_series(&borea, "millpond_instance_network_transmit_bytes_total{", "").await;
        wait_for_series(&atlas, "millpond_peer_up{", r#"name="machine-2"} 1"#).await;

        borea.agent.kill();
        let refused = run_ansible(&atlas, &token, &format!("{MODULE} 'name=web image=tiny-linux'"));
        let message = String::from_utf8_lossy(&refused.stdout);
        assert!(
            message.contains("may exist on an unreachable host (machine-2)"),
            "{refused:?}"
        );
    }
}
