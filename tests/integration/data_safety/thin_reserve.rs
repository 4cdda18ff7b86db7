//! The reserve of thin provisioning never keeps data from being recovered.

mod long {
    use api::{DiskSpec, Mib, Overcommit, ThinProvisioning};

    use crate::agent_host::AgentHost;
    use crate::data_safety::cluster::Cluster;

    async fn set_reserve(host: &AgentHost, reserve_mib: Mib) {
        let thin = ThinProvisioning {
            ratio_percent: 2_000,
            reserve_mib,
        };
        let settings = Overcommit {
            page_sharing: false,
            thin: [("default".to_owned(), thin)].into(),
        };
        host.client
            .set_overcommit(&host.context, &settings)
            .await
            .expect("the reserve is set");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn replica_below_the_reserve_is_updated_at_a_stop_and_promoted() {
        let mut cluster = Cluster::start(false).await;
        let space = rustix::fs::statvfs(cluster.hosts[0].agent.state_dir()).expect("the space is known");
        let too_large = Mib::floor_from_bytes(2 * space.f_bavail * space.f_frsize);
        for host in &cluster.hosts {
            set_reserve(host, Mib(1)).await;
        }
        cluster
            .create(vec![DiskSpec::new(Mib(1)), DiskSpec::new(too_large)])
            .await;
        cluster.replicate(0, 1).await;
        set_reserve(&cluster.hosts[1], too_large).await;

        cluster.append(0).await;
        cluster.stop(0).await;
        let is_stopped = async || cluster.replica(1).await.filter(|replica| replica.is_stopped);
        cluster.wait("the stop is replicated", is_stopped).await;
        assert_eq!(cluster.replica_journal(1).as_deref(), Some("0"));

        cluster.power_off(0);
        cluster
            .promote_replica(1, false)
            .await
            .expect("replica is promoted");
        cluster.wait_until_running(1).await;
    }
}
