//! Pools that have deleted more than their stores can list.

mod long {
    use api::{
        CreateToken, ErrorCode, InstanceSpec, Mib, PoolToken, SERVICES_MAX, ServiceScale, ServiceSpec,
        SetService, TOKENS_MAX, TokenRight,
    };
    use support::{ExecTarget, wait_until_async};
    use uuid::Uuid;

    use crate::agent_host::AgentHost;
    use crate::cluster_setup::{CLUSTER_TIMEOUT, form_cluster, wait_for_peers};

    async fn create_service(host: &AgentHost, name: &str, port: u16) -> Result<Uuid, ErrorCode> {
        let scale = ServiceScale {
            sleeps_after_s: Some(600),
            ..ServiceScale::of(0, 1)
        };
        let spec = ServiceSpec {
            port: Some(port),
            ..ServiceSpec::new(
                name,
                InstanceSpec::new(name, "tiny-linux", 1, Mib(128)),
                80,
                scale,
            )
        };
        let (id, request) = (Uuid::now_v7(), SetService { generation: 1, spec });
        let created = host.client.set_service(&host.context, id, &request);
        created
            .await
            .map(|service| service.id)
            .map_err(|error| error.to_api().code)
    }

    async fn create_token(host: &AgentHost) -> PoolToken {
        let request = CreateToken {
            name: "ci".to_owned(),
            rights: vec![TokenRight::Look],
            groups: Vec::new(),
            ends_at: None,
        };
        let created = host.client.create_token(&host.context, &request).await;
        created.expect("token is created").token
    }

    async fn wait_until_it_has(host: &AgentHost, service_count: usize, token: Uuid) {
        let converged = wait_until_async("the host has the pool's state", CLUSTER_TIMEOUT, async || {
            let services = host.client.services(&host.context).await.ok()?;
            let tokens = host.client.tokens(&host.context).await.ok()?;
            (services.len() == service_count && tokens.iter().map(|token| token.id).eq([token])).then_some(())
        });
        converged.await.expect("host has the pool's state");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn returning_host_brings_back_nothing_after_the_stores_have_dropped_the_deletions() {
        let (atlas, mut borea) = (AgentHost::new(), AgentHost::new());
        atlas.netns.connect(&borea.netns).expect("hosts are connected");
        form_cluster(&[&atlas, &borea]).await;
        wait_for_peers(&atlas, 1).await;
        let (client, context) = (&atlas.client, &atlas.context);
        let (mut service, token) = (
            create_service(&atlas, "shop", 8080)
                .await
                .expect("service is created"),
            create_token(&atlas).await,
        );
        wait_until_it_has(&borea, 1, token.id).await;
        borea.agent.kill();

        for port in 9000..9210 {
            client
                .delete_service(context, service)
                .await
                .expect("service is deleted");
            service = create_service(&atlas, "trial", port)
                .await
                .expect("service is created");
        }
        client
            .delete_service(context, service)
            .await
            .expect("service is deleted");
        client
            .revoke_token(context, token.id)
            .await
            .expect("token is revoked");
        // This is also more than an ordinary request can carry.
        let mut pool = client.pool(context).await.expect("configuration is read");
        pool.tokens.extend((0..TOKENS_MAX).map(|_| PoolToken {
            id: Uuid::now_v7(),
            name: "n".repeat(100),
            revoked: true,
            ..token.clone()
        }));
        let merged = client
            .join_pool(context, pool)
            .await
            .expect("configuration is merged");
        assert!(merged.tokens.iter().all(|listed| listed.id != token.id));
        let newest = create_token(&atlas).await;

        (borea.agent.restart(ExecTarget::TestHost(&borea.netns))).expect("agent restarts");
        for host in [&borea, &atlas] {
            wait_until_it_has(host, 0, newest.id).await;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn only_existing_services_count_towards_the_limit() {
        let (host, mut ids) = (AgentHost::new(), Vec::new());
        for port in (9000..10_000).take(SERVICES_MAX) {
            ids.push(
                create_service(&host, "trial", port)
                    .await
                    .expect("service is created"),
            );
        }
        assert!(create_service(&host, "shop", 8080).await.is_err());
        let deleted = host.client.delete_service(&host.context, ids[0]).await;
        deleted.expect("service is deleted");
        create_service(&host, "shop", 8080)
            .await
            .expect("there is room again");
    }
}
