//! Ingress gateways: public hosts that forward selected ports to instances in a private pool.

use api::{ClusterConfig, IngressGateway, IngressPort, IngressStatus, JoinClusterNetwork};
use support::wait_until_async;

use crate::agent_host::AgentHost;
use crate::cluster_setup::{CLUSTER_TIMEOUT, can_ping};

/// Applies `change` to the gateway's configuration on both the pool and the gateway, as the desktop app does.
/// Enables the gateway first if necessary. Returns the updated cluster configuration.
async fn configure_gateway(
    pool_host: &AgentHost,
    gateway_host: &AgentHost,
    change: impl FnOnce(&mut IngressGateway),
) -> ClusterConfig {
    let pool = pool_host
        .client
        .pool(&pool_host.context)
        .await
        .expect("cluster configuration is returned");
    let gateway_id = gateway_host.info().await.id;
    let existing = pool
        .enabled_gateways()
        .find(|gateway| gateway.machine == gateway_id)
        .cloned();
    let mut gateway = if let Some(existing) = existing {
        existing
    } else {
        let update = pool
            .ingress_config(gateway_id)
            .expect("gateway configuration is available");
        let enabled = gateway_host
            .client
            .enable_ingress_gateway(&gateway_host.context, &update)
            .await;
        let IngressStatus { key, port, .. } =
            enabled.unwrap_or_else(|err| panic!("{err:?}\n{}", gateway_host.agent.log()));
        IngressGateway {
            machine: gateway_id,
            generation: 0,
            closed: false,
            number: pool
                .gateway_number(gateway_id)
                .expect("gateway number is available"),
            name: "gate".to_owned(),
            key,
            port,
            hosts: Vec::new(),
            ports: Vec::new(),
            field_versions: None,
        }
    };
    gateway.generation += 1;
    change(&mut gateway);
    let update = pool_host
        .client
        .join_pool(&pool_host.context, pool.with_gateway(gateway))
        .await;
    let pool = update.expect("pool accepts the gateway configuration");
    if let Some(update) = pool
        .ingress_config(gateway_id)
        .filter(|_| pool.enabled_gateways().next().is_some())
    {
        gateway_host
            .client
            .enable_ingress_gateway(&gateway_host.context, &update)
            .await
            .expect("gateway accepts its configuration");
    }
    pool
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn gateway_passes_on_only_the_exposed_names_without_their_key() {
        let (pool_host, gateway_host) = (AgentHost::new(), AgentHost::new());
        let [_, public_ip] = pool_host
            .netns
            .connect(&gateway_host.netns)
            .expect("hosts are connected");
        let AgentHost { client, context, .. } = &pool_host;
        let joined = client
            .join_cluster_network(context, &JoinClusterNetwork::default())
            .await;
        joined.expect("host joins");

        let id = pool_host.create_instance("web-1", None).await;
        let target = api::NameTarget::Instance {
            id,
            port: 80,
            uses_tls: false,
        };
        client
            .set_domain(context, &api::DomainSettings::default())
            .await
            .expect("domain is set");
        for (label, is_public) in [("public", true), ("private", false)] {
            let name = api::PublishedName { target, is_public };
            client
                .publish_name(context, label, &name)
                .await
                .expect("name is published");
        }

        let forward = IngressPort {
            port: 443,
            leads_to: api::POOL_DOMAIN_ID,
            guest: 443,
        };
        configure_gateway(&pool_host, &gateway_host, |gateway| {
            (gateway.hosts, gateway.ports) = (vec![public_ip.to_string()], vec![forward]);
        })
        .await;

        let fetch = |label: &str| {
            let line = format!("-sk -m 5 --connect-to ::{public_ip}: https://{label}.millpond.internal/");
            pool_host.exec("curl", &line.split(' ').collect::<Vec<_>>())
        };
        // The client's address arrives only through the port of the PROXY protocol.
        let hold_connection = format!(
            "sleep 2 | openssl s_client -connect {public_ip}:443 >/dev/null 2>&1 & sleep 1; ss -tnH state established sport 4171; wait"
        );
        let is_proxied = || !pool_host.exec("sh", &["-c", &hold_connection]).is_empty();

        let reachable = async || (fetch("public").contains("<h1>web-1</h1>") && is_proxied()).then_some(());
        let reachable =
            wait_until_async("the gateway serves the exposed name", CLUSTER_TIMEOUT, reachable).await;
        reachable.unwrap_or_else(|err| {
            let gateway = gateway_host.exec("sh", &["-c", "cat /run/host-runner/services/*.log"]);
            panic!("{err}\n{}\n{gateway}\n{}", fetch("public"), pool_host.agent.log())
        });

        assert_eq!(fetch("private"), "This name is not published here.");
        assert_eq!(
            gateway_host.exec("sh", &["-c", "cat /run/host-runner/services/*.pem"]),
            ""
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn gateway_reaches_only_the_forwarded_instance_port() {
        let (pool_host, gateway_host) = (AgentHost::new(), AgentHost::new());
        let [_, public_ip] = pool_host
            .netns
            .connect(&gateway_host.netns)
            .expect("hosts are connected");
        let joined = pool_host
            .client
            .join_cluster_network(&pool_host.context, &JoinClusterNetwork::default())
            .await;
        joined.unwrap_or_else(|err| panic!("{err:?}\n{}", pool_host.agent.log()));
        let web = pool_host.create_instance("web-1", None).await;
        let address = pool_host
            .wait_until_ready(web)
            .await
            .address
            .expect("instance has an address")
            .to_string();
        let forward = IngressPort {
            port: 8000,
            leads_to: web,
            guest: 80,
        };
        configure_gateway(&pool_host, &gateway_host, |gateway| {
            (gateway.hosts, gateway.ports) = (vec![public_ip.to_string()], vec![forward]);
        })
        .await;

        let endpoint = format!("{public_ip}:8000");
        let reachable = wait_until_async(
            "the gateway serves the instance's page",
            CLUSTER_TIMEOUT,
            async || {
                pool_host
                    .http_get(&endpoint)
                    .contains("<h1>web-1</h1>")
                    .then_some(())
            },
        );
        let reachable = reachable.await;
        reachable.unwrap_or_else(|err| {
            let gateway = gateway_host.exec(
                "sh",
                &["-c", "cat /run/host-runner/services/*.log; ip -br address"],
            );
            panic!(
                "{err}\n{gateway}\n{}\n{}",
                gateway_host.agent.log(),
                pool_host.exec("nft", &["list", "ruleset"])
            )
        });
        let healthy = wait_until_async(
            "the gateway reports a healthy backend",
            CLUSTER_TIMEOUT,
            async || {
                let gateway = gateway_host.info().await.door?;
                (gateway.ports.len() == 1 && gateway.ports[0].answers).then_some(())
            },
        );
        healthy.await.expect("backend becomes healthy");

        // Control of the gateway gives access to the forwarded port only.
        let cluster_address = pool_host
            .info()
            .await
            .links
            .expect("host is on the cluster network")
            .address
            .to_string();
        assert!(!can_ping(&gateway_host, &cluster_address) && !can_ping(&gateway_host, &address));
        assert_eq!(gateway_host.http_get(&address), "");
        let ssh = gateway_host.exec("busybox", &["nc", "-w", "3", &address, "22"]);
        assert_eq!(ssh, "");
        let refused = gateway_host
            .client
            .join_cluster_network(&gateway_host.context, &JoinClusterNetwork::default())
            .await;
        assert!(
            refused.is_err(),
            "a gateway must not join the cluster network as a member"
        );

        let new_id = uuid::Uuid::now_v7();
        pool_host
            .client
            .reinstall(&pool_host.context, web, new_id)
            .await
            .expect("instance is reinstalled");
        pool_host.wait_until_ready(new_id).await;
        let reachable_again = wait_until_async(
            "the gateway forwards to the reinstalled instance",
            CLUSTER_TIMEOUT,
            async || {
                pool_host
                    .http_get(&endpoint)
                    .contains("<h1>web-1</h1>")
                    .then_some(())
            },
        );
        reachable_again.await.expect("forwarding follows the reinstall");

        configure_gateway(&pool_host, &gateway_host, |gateway| gateway.closed = true).await;
        gateway_host
            .client
            .disable_ingress_gateway(&gateway_host.context)
            .await
            .expect("gateway is disabled");
        let closed = wait_until_async(
            "the gateway stops forwarding and removes its interface",
            CLUSTER_TIMEOUT,
            async || {
                let interfaces = gateway_host.exec("ip", &["-br", "link"]);
                (pool_host.http_get(&endpoint).is_empty() && !interfaces.contains("pond-link")).then_some(())
            },
        );
        closed.await.expect("gateway shuts down");
        assert!(gateway_host.info().await.door.is_none());
    }
}
