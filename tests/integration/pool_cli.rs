//! The CLI on a desktop, managing a pool through one of its hosts: joining and removing hosts, administrator
//! forwarding, and the pool's settings.

use std::process::Command;

use api::client::ClientError;
use api::{EnterPool, ErrorCode, EventBody, TokenRight};
use futures::StreamExt as _;
use serde_json::Value;
use support::{
    AgentOptions, ExecTarget, KeyKind, SshClientHome, SshKey, SshServer, SshServerOptions, TestHost,
    wait_until_async,
};

use crate::agent_host::AgentHost;
use crate::cluster_setup::{CLUSTER_TIMEOUT, wait_for_peers};
use crate::guest_console::log_in;
use crate::pool_api::{create_token, pool_request};

/// A desktop with SSH access to hosts on one switch.
struct Desktop<const N: usize> {
    // Drop order matters: the servers run in the hosts' namespaces.
    _servers: Vec<SshServer>,
    hosts: [AgentHost; N],
    _switch: TestHost,
    home: SshClientHome,
}

impl<const N: usize> Desktop<N> {
    fn start(with_tiny_image: bool) -> Self {
        let home = SshClientHome::new().expect("desktop home is created");
        let key =
            SshKey::generate(&home.ssh_path("id_ed25519"), KeyKind::Ed25519, "").expect("key is generated");
        let hosts: [AgentHost; N] = std::array::from_fn(|_| {
            let options = AgentOptions {
                with_tiny_image,
                ..AgentOptions::default()
            };
            AgentHost::start(TestHost::new().expect("host is created"), options)
        });
        let switch = TestHost::new().expect("switch is created");
        switch
            .act_as_switch(hosts.iter().map(|host| &host.netns))
            .expect("hosts are connected");
        let options = SshServerOptions {
            authorized_keys: vec![key.public.clone()],
            ..SshServerOptions::default()
        };
        let start_server = |host: &AgentHost| {
            let program = support::host_runner().expect("agent binary is built");
            host.netns
                .install_binary(&program)
                .expect("agent binary is installed");
            let server = SshServer::start(ExecTarget::TestHost(&host.netns), &options).expect("sshd starts");
            home.trust_host_keys(&host.netns.address().to_string(), &server)
                .expect("host key is recorded");
            server
        };
        Self {
            _servers: hosts.iter().map(start_server).collect(),
            hosts,
            _switch: switch,
            home,
        }
    }

    fn add(&self, host: &AgentHost, name: &str) {
        self.succeed(&format!("host add {} --name {name} --timeout 90", ssh(host)));
    }
}

impl<const N: usize> CommandLine for Desktop<N> {
    /// Builds a command that connects to the first host.
    fn command(&self, line: &str) -> Command {
        let ssh_dir = self.home.ssh_path("");
        let mut command = Command::new(support::host_runner().expect("agent binary is built"));
        command
            .args(line.split(' '))
            .env("HOME", ssh_dir.parent().expect("SSH directory has a parent"))
            .env("MILLPOND_HOST", ssh(&self.hosts[0]))
            .env("HOST_RUNNER_SOCKET", ssh_dir.join("no-agent.sock"))
            .env("HOST_RUNNER_DETAILED_EXIT_STATUS", "1")
            .env_remove("SSH_AUTH_SOCK");
        command
    }
}

/// A place from which `host-runner` is run. The words of a command line are separated by spaces.
pub trait CommandLine {
    /// Builds a command that exits with the detailed status.
    fn command(&self, line: &str) -> Command;

    /// Returns a command's exit status, stdout and stderr.
    fn run(&self, line: &str) -> (i32, String, String) {
        let output = self.command(line).output().expect("command runs");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let (stdout, stderr) = (text(&output.stdout), text(&output.stderr));
        eprintln!("$ {line}\n{stderr}");
        (output.status.code().expect("command exits"), stdout, stderr)
    }

    fn succeed(&self, line: &str) -> String {
        let (status, stdout, stderr) = self.run(line);
        assert_eq!(status, 0, "{line}: {stderr}");
        stdout
    }

    fn fail(&self, line: &str, expected: i32, cause: &str) {
        let (status, _, stderr) = self.run(line);
        assert!(
            status == expected && stderr.contains(cause),
            "{line}: {status}, {stderr}"
        );
    }

    /// Returns one member of each item of a JSON list.
    fn column(&self, line: &str, pointer: &str) -> Vec<Value> {
        let items: Vec<Value> =
            serde_json::from_str(&self.succeed(&format!("{line} --json"))).expect("output is a list");
        items
            .iter()
            .map(|item| item.pointer(pointer).cloned().unwrap_or_default())
            .collect()
    }
}

fn ssh(host: &AgentHost) -> String {
    format!("root@{}", host.netns.address())
}

fn code<T>(result: Result<T, ClientError>) -> Option<ErrorCode> {
    result.err().map(|error| error.to_api().code)
}

async fn member_count(host: &AgentHost) -> usize {
    let pool = host
        .client
        .pool(&host.context)
        .await
        .expect("cluster configuration is returned");
    pool.active_members().count()
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn instances_are_found_on_any_host() {
        let desktop = Desktop::<2>::start(true);
        let [atlas, borea] = &desktop.hosts;
        desktop.add(borea, "borea");
        let (atlas_id, borea_id) = (atlas.info().await.id, borea.info().await.id);
        let forwarded = atlas.client.for_host(borea_id);
        let cursor = forwarded.snapshot(&atlas.context).await.unwrap().cursor;
        let mut events = forwarded.events(&atlas.context, cursor).await.unwrap();

        desktop.succeed("instance create web --image tiny-linux --stopped --on borea");
        while !matches!(
            events.next().await.unwrap().unwrap().body,
            EventBody::InstanceChanged { .. }
        ) {}
        desktop.succeed("instance start web");
        assert_eq!(desktop.column("instance list -A", "/machine_name"), ["borea"]);
        let web = borea.client.instances(&borea.context).await.unwrap()[0].id;
        borea.wait_until_ready(web).await;
        log_in(&mut forwarded.console(&atlas.context, web).await.unwrap()).await;
        let pool = atlas.client.pool(&atlas.context).await.unwrap();
        let caller = format!("root@{}", pool.member(atlas_id).unwrap().name);
        assert_eq!(desktop.column("host audit borea --limit 1", "/login"), [caller]);
        desktop.succeed("instance stop --force web");

        let token = create_token(
            atlas,
            &[TokenRight::Look, TokenRight::Switch, TokenRight::Change],
            &[],
        )
        .await;
        for host in [atlas_id, borea_id] {
            let (status, body) = pool_request(
                atlas,
                Some(&token.secret),
                "GET",
                &format!("/hosts/{host}/v1/pool"),
                "",
            );
            assert!(matches!(status, 403 | 404), "{status}: {body}");
        }

        desktop.fail("host remove borea --yes --force", 5, "it has the instances web");
        assert!(desktop.succeed("host drain borea --dry-run").contains("web"));
        desktop.succeed("host drain borea --timeout 120");
        assert_eq!(
            desktop.column("instance list -A", "/machine"),
            [atlas_id.to_string()]
        );
        assert_eq!(desktop.column("pool plans list", "/progress"), ["done"]);
        desktop.succeed("host undrain borea");

        let create_twin = "instance create twin --image tiny-linux --stopped";
        desktop.succeed(&format!("{create_twin} --on borea"));
        desktop.fail(create_twin, 5, "already exists on borea");
        assert!(desktop.run("instance list").2.contains("showing only"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn namesakes_from_before_the_pool_are_never_confused() {
        let mut desktop = Desktop::<2>::start(true);
        let [atlas, borea] = &desktop.hosts;
        let atlas_id = atlas.info().await.id;
        desktop.succeed("instance create web twin --image tiny-linux --stopped");
        desktop.succeed(&format!(
            "instance create twin --image tiny-linux --stopped --host {}",
            ssh(borea)
        ));
        desktop.add(borea, "borea");

        desktop.fail("instance reinstall twin --yes", 2, "(on borea)");

        // Once the host is down, only the register knows of its instance.
        let registered = wait_until_async("both namesakes are registered", CLUSTER_TIMEOUT, async || {
            let register = atlas.client.registered_instances(&atlas.context).await.ok()?;
            (register.iter().filter(|entry| entry.name == "twin").count() == 2).then_some(())
        });
        registered.await.unwrap();
        assert!(desktop.run("storage list").2.contains("showing only"));
        assert!(desktop.succeed("storage list -A").contains("borea"));

        let borea_id = borea.info().await.id;
        let logged = borea.client.audit(&borea.context, None).await.unwrap().entries;
        let copied = wait_until_async("the audit log is copied", CLUSTER_TIMEOUT, async || {
            let copy = atlas
                .client
                .audit_copy(&atlas.context, borea_id, None)
                .await
                .ok()?;
            copy.entries.ends_with(&logged).then_some(())
        });
        copied.await.unwrap();
        let token = create_token(atlas, &[TokenRight::Look], &[]).await;

        desktop.hosts[1].agent.kill();
        desktop.fail("instance reinstall twin --yes", 6, "another host may also have");
        desktop.fail("instance start other", 6, "not on any host that responds");

        let states = ["stopped", "unreachable", "stopped"];
        assert_eq!(
            desktop.column("instance list -A", "/spec/name"),
            ["twin", "twin", "web"]
        );
        assert_eq!(desktop.column("instance list -A", "/state"), states);
        assert_eq!(desktop.column("backup status", "/state")[1], "unreachable");
        let path = "/v1/instances?state=unreachable";
        let (_, listed) = pool_request(&desktop.hosts[0], Some(&token.secret), "GET", path, "");
        let listed: Vec<api::PooledInstance> = serde_json::from_str(&listed).unwrap();
        assert_eq!(
            listed.iter().map(|found| found.machine).collect::<Vec<_>>(),
            [borea_id]
        );

        let has_creation = |desktop: &Desktop<2>| {
            desktop
                .column("host audit borea", "/subject")
                .contains(&"twin".into())
        };
        assert!(has_creation(&desktop));

        // The released meaning of `--on` is an SSH address.
        let line = format!("instance list --on {}", ssh(&desktop.hosts[0]));
        let output = desktop
            .command(&line)
            .env_remove("MILLPOND_HOST")
            .output()
            .unwrap();
        assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
        desktop.fail("host remove borea --yes", 5, "cannot be reached");
        desktop.succeed("host remove borea --yes --force");
        assert!(has_creation(&desktop));
        desktop.succeed(&format!("instance delete twin --on {atlas_id}"));

        // The removed host returns, unaware of its removal.
        let [atlas, borea] = &mut desktop.hosts;
        wait_for_peers(atlas, 0).await;
        borea.agent.restart(ExecTarget::TestHost(&borea.netns)).unwrap();
        let forwarded = borea.client.for_host(atlas_id);
        let refused = wait_until_async("the removed host is refused", CLUSTER_TIMEOUT, async || {
            let outcome = code(forwarded.pool(&borea.context).await);
            (outcome != Some(ErrorCode::Unreachable)).then_some(outcome)
        });
        assert_eq!(refused.await.unwrap(), Some(ErrorCode::NotAllowed));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn hosts_join_enable_ha_and_leave() {
        let desktop = Desktop::<3>::start(false);
        let [atlas, borea, cirrus] = &desktop.hosts;
        let cirrus_pool = cirrus.client.pool(&cirrus.context).await.unwrap();
        let unlinked = atlas
            .client
            .enter_pool(&atlas.context, &EnterPool::new(cirrus_pool))
            .await;
        assert_eq!(code(unlinked), Some(ErrorCode::LinkFailed));
        desktop.succeed("pool notifications set --email admin@example.org");
        desktop.add(borea, "borea");
        desktop.add(borea, "borea");
        desktop.fail(
            &format!("host add {} --host {}", ssh(borea), ssh(cirrus)),
            5,
            "already in pool",
        );
        desktop.add(cirrus, "cirrus");
        let spread = wait_until_async("all hosts have the target", CLUSTER_TIMEOUT, async || {
            let targets = desktop.column("pool notifications show --reveal", "/target");
            (targets == ["admin@example.org"; 3]).then_some(())
        });
        spread.await.expect("the target spreads");
        desktop.succeed("pool notifications disable");
        desktop.succeed("ha enable --timeout 120");
        desktop.succeed("ha enable");
        assert_eq!(desktop.column("ha status", "/failover/state"), ["ready"; 3]);
        assert_eq!(desktop.column("host list", "/state"), ["up"; 3]);
        let inventory: Value =
            serde_json::from_str(&desktop.succeed(&format!("pool dump --all --host {}", ssh(atlas))))
                .unwrap();
        assert_eq!(inventory["machines"].as_array().unwrap().len(), 3);

        desktop.fail("host remove cirrus --yes", 5, "no other host can replace it");
        desktop.succeed("ha disable --yes --timeout 90");
        desktop.succeed("host remove cirrus --yes");
        assert_eq!((member_count(atlas).await, member_count(cirrus).await), (2, 1));
        assert_eq!(desktop.column("host audit --limit 1", "/subject"), ["cirrus"]);
        let removed_again = atlas
            .client
            .remove_pool_member(&atlas.context, cirrus.info().await.id, false)
            .await;
        assert_eq!(code(removed_again), None);

        desktop.succeed("pool network leave borea --yes");
        desktop.fail("host show borea", 6, "not on the cluster network");
        desktop.add(borea, "borea");
        wait_for_peers(borea, 1).await;
        wait_for_peers(atlas, 1).await;
        desktop.succeed(&format!("host remove borea --yes --host {}", ssh(borea)));
        assert_eq!(member_count(borea).await, 1);
        wait_for_peers(atlas, 0).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn gateway_changes_reach_every_host_and_the_gateway() {
        let desktop = Desktop::<3>::start(true);
        let [atlas, borea, gate] = &desktop.hosts;
        desktop.add(borea, "borea");
        desktop.succeed("instance create web --image tiny-linux --stopped --on borea");
        let address = ssh(gate);
        desktop.succeed(&format!(
            "pool gateway enable {address} --name gate --endpoint 198.19.7.3"
        ));
        desktop.succeed(&format!(
            "pool gateway expose {address} 8080 --instance web --guest-port 80"
        ));
        desktop.succeed(&format!("pool gateway enable {address}"));
        assert!(
            desktop
                .succeed("pool gateway list --on borea")
                .contains("8080 → web:80")
        );
        let listening = wait_until_async("the gateway has the port", CLUSTER_TIMEOUT, async || {
            gate.info().await.door?.ports.first().map(|port| port.port)
        });
        assert_eq!(listening.await.unwrap(), 8080);
        let forwarded = atlas.client.for_host(gate.info().await.id);
        assert_eq!(
            code(forwarded.host(&atlas.context).await),
            Some(ErrorCode::MachineNotFound)
        );
        desktop.fail(&format!("host add {address}"), 5, "ingress gateway");

        desktop.succeed(&format!("pool gateway unexpose {address} 8080"));
        assert_eq!(
            desktop.column("pool gateway list --on borea", "/ports/0"),
            [Value::Null]
        );
        desktop.succeed(&format!("pool gateway disable {address} --yes"));
        assert!(
            desktop
                .succeed("pool gateway list --on borea")
                .starts_with("no ingress gateways")
        );
    }
}
