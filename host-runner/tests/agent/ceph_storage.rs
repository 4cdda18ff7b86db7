//! Attaching an RBD pool of a real Ceph cluster.

pub mod long {
    use std::fs;
    use std::os::unix::fs::PermissionsExt as _;
    use std::sync::Arc;
    use std::time::Duration;

    use ::support::CephCluster;
    use api::client::{Client, ClientError, LocalConnector, RequestContext};
    use api::{AttachCeph, HostInfo, Mib, Problem, ReplaceCephKey, Storage, StorageKind, StorageState};

    use crate::management_cli::run_cli;
    use crate::support::{AgentOptions, TestAgent, eventually};

    /// Covers a poll of Ceph that times out, and a health check of the agent.
    const POLL_TIMEOUT: Duration = Duration::from_secs(180);

    fn client_of(agent: &TestAgent) -> Client {
        Client::new(Arc::new(LocalConnector {
            socket: agent.socket(),
        }))
    }

    async fn attach(agent: &TestAgent, request: &AttachCeph) -> Result<Storage, ClientError> {
        client_of(agent)
            .attach_ceph(&RequestContext::new("test"), request)
            .await
    }

    pub async fn wait_for_state(agent: &TestAgent, state: StorageState) -> Storage {
        eventually("the storage has the expected state", POLL_TIMEOUT, async || {
            let storages: Vec<Storage> = agent.get("/v1/storages").await;
            storages.into_iter().find(|storage| storage.state == state)
        })
        .await
    }

    fn secrets_of(agent: &TestAgent) -> Vec<fs::DirEntry> {
        let entries = fs::read_dir(agent.state_dir().join("storage-secrets"));
        entries.unwrap().map(Result::unwrap).collect()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn unusable_pool_is_refused_with_its_cause() {
        let ceph = CephCluster::start().unwrap();
        let agent = TestAgent::start(AgentOptions::default()).await;
        let valid = || ceph.attach_request();
        let as_user = |name: &str, mon: &str, osd: &str| AttachCeph {
            user: Some(name.to_owned()),
            key: Some(ceph.add_user(name, &["mon", mon, "osd", osd]).unwrap()),
            ..valid()
        };
        let reader = as_user("reader", "profile rbd", "profile rbd-read-only pool=vms");
        // Accepts connections, but never answers.
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let other_cluster = "fsid = 00000000-0000-4000-8000-000000000001".to_owned();
        for (request, why) in [
            (
                AttachCeph {
                    key: reader.key.clone(),
                    ..valid()
                },
                "key_rejected",
            ),
            (
                AttachCeph {
                    monitors: vec![silent.local_addr().unwrap().to_string()],
                    ..valid()
                },
                "unreachable",
            ),
            (
                AttachCeph {
                    pool: "missing".to_owned(),
                    ..valid()
                },
                "no_pool",
            ),
            (
                AttachCeph {
                    config: Some(other_cluster),
                    ..valid()
                },
                "other_cluster",
            ),
            (reader, "cannot_write"),
            (
                as_user("unfenced", "allow r", "profile rbd pool=vms"),
                "cannot_blocklist",
            ),
        ] {
            let error = format!("{:?}", attach(&agent, &request).await.unwrap_err());
            assert!(error.contains(&format!("{why:?}")), "expected {why}: {error}");
            assert!(!error.contains(request.key.as_deref().unwrap()));
        }
        assert!(agent.get::<Vec<Storage>>("/v1/storages").await.is_empty());
        assert!(secrets_of(&agent).is_empty());
        assert_eq!(ceph.rbd(&["ls", CephCluster::POOL]).unwrap(), "");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn attached_pool_is_shared_and_survives_outage_and_key_change() {
        let ceph = CephCluster::start().unwrap();
        let mut agent = TestAgent::start(AgentOptions::default()).await;
        let storage = attach(&agent, &ceph.attach_request()).await.unwrap();
        assert_eq!((storage.name.as_str(), storage.kind), ("vms", StorageKind::Ceph));
        assert!(storage.available_mib > Mib(1024), "{storage:?}");
        let key_file = secrets_of(&agent).pop().unwrap();
        assert_eq!(key_file.metadata().unwrap().permissions().mode() & 0o777, 0o600);

        // Another host uses the files that Ceph generates.
        let other = TestAgent::start(AgentOptions::default()).await;
        let dir = tempfile::tempdir().unwrap();
        let export = |name: &str, command: &[&str]| {
            let path = dir.path().join(name);
            fs::write(&path, ceph.ceph(command).unwrap()).unwrap();
            path.display().to_string()
        };
        let conf = export("ceph.conf", &["config", "generate-minimal-conf"]);
        let keyring = export("keyring", &["auth", "get", "client.millpond"]);
        let add = [
            "storage",
            "add",
            "ceph",
            "vms",
            "--conf",
            &conf,
            "--keyring",
            &keyring,
        ];
        let (succeeded, _, stderr) = run_cli(&other, &add).await;
        assert!(succeeded, "{stderr}");
        assert_eq!(wait_for_state(&other, StorageState::Ready).await.id, storage.id);
        let (succeeded, _, stderr) = run_cli(&other, &["storage", "remove", "vms"]).await;
        assert!(succeeded && secrets_of(&other).is_empty(), "{stderr}");

        ceph.pause();
        let lost = wait_for_state(&agent, StorageState::Lost).await;
        assert!(lost.problem.unwrap().contains("respond"));
        assert_eq!(
            (lost.ceph.unwrap().health, lost.total_mib > Mib::ZERO),
            (None, true)
        );
        agent.sigterm().await;
        agent.launch().await;
        ceph.resume();
        wait_for_state(&agent, StorageState::Ready).await;

        ceph.ceph(&["auth", "rm", "client.millpond"]).unwrap();
        let key = ceph
            .add_user(
                CephCluster::USER,
                &["mon", "profile rbd", "osd", "profile rbd pool=vms"],
            )
            .unwrap();
        let (client, context) = (client_of(&agent), RequestContext::new("test"));
        let replace = async |key: &str| {
            let body = ReplaceCephKey { key: key.to_owned() };
            client.replace_ceph_key(&context, "vms", &body).await
        };
        assert_eq!(replace(&key).await.unwrap().state, StorageState::Ready);
        replace(ceph.key())
            .await
            .expect_err("the revoked key is accepted");
        assert_eq!(fs::read_to_string(key_file.path()).unwrap(), key);

        ceph.ceph(&["osd", "set", "noout"]).unwrap();
        eventually("the warning is a health problem", POLL_TIMEOUT, async || {
            let problems = agent.get::<HostInfo>("/v1/host").await.health?.problems;
            problems.into_iter().find(|problem| {
                matches!(problem, Problem::CephUnhealthy { checks, .. } if checks.concat().contains("noout"))
            })
        })
        .await;
        let list = fs::read_to_string(agent.state_dir().join("storages.json")).unwrap();
        for text in [list, agent.log()] {
            assert!(!text.contains(&key) && !text.contains(ceph.key()));
        }
    }
}
