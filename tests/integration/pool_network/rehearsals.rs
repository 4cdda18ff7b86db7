//! Rehearsals with real guests on two hosts, driven through the command line.

mod long {
    use api::{
        BatchAction, BatchStep, DiskSpec, Instance, Mib, RehearsalSource, RehearseInstance, StartBatch,
    };
    use support::{TestError, host_runner, run, wait_until_async};
    use uuid::Uuid;

    use super::super::switched_nics::{ROUTER, can_ping, start_two_hosts};
    use crate::agent_host::{AgentHost, SETTLE_TIMEOUT, guest_http_get, write_marker};
    use crate::guest_console::run_in_guest;

    fn try_cli(host: &AgentHost, line: &str) -> Result<String, TestError> {
        let mut command = host.netns.command(host_runner()?);
        command.env("HOST_RUNNER_STATE_DIR", host.agent.state_dir());
        run(command.args(line.split(' ')))
    }

    #[track_caller]
    fn cli(host: &AgentHost, line: &str) -> String {
        try_cli(host, line).unwrap_or_else(|err| panic!("{line}: {err}\n{}", host.agent.log()))
    }

    async fn create(host: &AgentHost, name: &str) -> Instance {
        let id = host.create_instance_with(name, |spec| spec.disks = vec![DiskSpec::new(Mib(16))]);
        host.wait_until_ready(id.await).await
    }

    /// The brackets tell the answer from the console's earlier output.
    async fn assert_marker(host: &AgentHost, id: Uuid, expected: &str) {
        let output = run_in_guest(&mut host.shell(id).await, "echo \"[$(cat /data/file)]\"").await;
        assert!(output.contains(&format!("[{expected}]")), "{output}");
    }

    /// Returns a copy once its guest is up.
    async fn copy_on(host: &AgentHost, name: &str) -> Instance {
        let named = host.client.instances_named(&host.context, name).await;
        host.wait_until_ready(named.expect("instances are listed")[0].id)
            .await
    }

    async fn wait_until_nothing_is_left(host: &AgentHost, copy: Uuid) {
        let is_clean = async || {
            let has_devices = host.exec("ip", &["-brief", "link"]).contains("pondd-");
            let exists = host.client.instance(&host.context, copy).await.is_ok();
            (!has_devices && !exists).then_some(())
        };
        let clean = wait_until_async("the copy and its server are gone", SETTLE_TIMEOUT, is_clean);
        clean
            .await
            .unwrap_or_else(|err| panic!("{err}\n{}", host.agent.log()));

        let deleted = host.client.deleted_instances(&host.context).await;
        assert_eq!(deleted.expect("recycle bin is listed"), []);
    }

    #[tokio::test]
    async fn copies_keep_their_addresses_find_only_each_other_and_leave_nothing() {
        let (atlas, borea, _lan) = start_two_hosts().await;
        let (web, db) = tokio::join!(create(&atlas, "web"), create(&borea, "db"));
        let target = tempfile::tempdir().expect("target is created");
        let folder = target.path().display();

        write_marker(&borea, db.id, "tuesday").await;
        cli(
            &atlas,
            &format!("backup job set nightly --to {folder} --key-file {folder}/key"),
        );
        cli(&atlas, "backup job run nightly --wait");
        write_marker(&borea, db.id, "today").await;

        cli(&atlas, "rehearsal start web db");
        let (web_copy, db_copy) = (
            copy_on(&atlas, "web-rehearsal").await,
            copy_on(&borea, "db-rehearsal").await,
        );
        assert_marker(&borea, db_copy.id, "today").await;
        write_marker(&borea, db_copy.id, "rehearsed").await;

        // Each side finds its own `db`, under the same name and address.
        let mut guest = atlas.shell(web_copy.id).await;
        let lease = "until ip address show eth0 | grep -q 'inet '; do sleep 1; done; ip address show eth0";
        let interface = run_in_guest(&mut guest, lease).await;
        let address = web.address.expect("original has an address");
        assert!(interface.contains(&format!("inet {address}/")), "{interface}");
        assert!(interface.contains(&web.macs[0]), "{interface}");

        let finds_copy = async || {
            guest_http_get(&mut guest, "db")
                .await
                .contains("db-rehearsal")
                .then_some(())
        };
        let found = wait_until_async("the copy finds the other", SETTLE_TIMEOUT, finds_copy);
        found.await.expect("name leads to the copy on the other host");
        let page = guest_http_get(&mut atlas.shell(web.id).await, "db").await;
        assert!(page.contains("db") && !page.contains("rehearsal"), "{page}");

        let host_address = atlas.info().await.links.expect("host has peers").address;
        for outside in [ROUTER, "198.19.7.1", &host_address.to_string()] {
            assert!(!can_ping(&mut guest, outside).await, "{outside}");
        }
        drop(guest);

        for line in [
            format!("replication enable web-rehearsal --to {}", borea.info().await.id),
            "backup run web-rehearsal".to_owned(),
            "instance reinstall web-rehearsal --yes".to_owned(),
            "rehearsal start web-rehearsal".to_owned(),
        ] {
            let refusal = try_cli(&atlas, &line).expect_err(&line).to_string();
            assert!(refusal.contains("copy in a rehearsal"), "{line}: {refusal}");
        }

        cli(&atlas, "rehearsal discard web-rehearsal --yes");
        wait_until_nothing_is_left(&atlas, web_copy.id).await;
        wait_until_nothing_is_left(&borea, db_copy.id).await;
        assert_marker(&borea, db.id, "today").await;

        // A copy from a restore point, which no job backs up.
        cli(&atlas, "rehearsal start db --as-of 2999-01-01");
        let copy = copy_on(&borea, "db-rehearsal").await;
        assert_marker(&borea, copy.id, "tuesday").await;
        let mark = copy.rehearsal.expect("copy is marked");
        assert_eq!(mark.address, db.address);

        cli(&atlas, "backup job run nightly --wait");
        assert!(!cli(&atlas, "backup list").contains("rehearsal"));

        let end = |hours: u32| {
            cli(&atlas, &format!("rehearsal extend db-rehearsal --hours {hours}"));
            let listed = cli(&atlas, "rehearsal list --json");
            let listed: Vec<Instance> = serde_json::from_str(&listed).expect("list is JSON");
            listed[0].rehearsal.as_ref().expect("copy is marked").expires_at
        };
        assert_eq!(end(1), mark.expires_at);
        assert!(end(48) > mark.expires_at);

        cli(&atlas, "rehearsal discard db-rehearsal --yes");
        wait_until_nothing_is_left(&borea, copy.id).await;
        check_expiry(&borea, db.id).await;
    }

    async fn check_expiry(host: &AgentHost, original: Uuid) {
        let (client, context) = (&host.client, &host.context);
        let name = "brief".to_owned();
        let step = BatchStep {
            machine: host.info().await.id,
            name: name.clone(),
            action: BatchAction::Rehearse {
                rehearsal: Uuid::now_v7(),
                request: RehearseInstance {
                    instance: original,
                    name,
                    source: RehearsalSource::Snapshot(Uuid::now_v7()),
                    lifetime_s: 10,
                    lan_address: None,
                },
            },
        };
        let batch = StartBatch::of([step]);
        (client.start_batch(context, Uuid::now_v7(), &batch).await).expect("batch starts");

        let find_warned = async || {
            let copy = client.instances_named(context, "brief").await.ok()?.pop()?;
            copy.rehearsal?.is_expiring.then_some(copy.id)
        };
        let warned = wait_until_async("the host warns", SETTLE_TIMEOUT, find_warned).await;
        wait_until_nothing_is_left(host, warned.expect("warning comes first")).await;
    }
}
