use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use api::ExecutePlan;
use rustix::process::Signal;
use serde_json::{Value, json};
use support::https_server::{MockHttpsServer, ok_response};
use support::{AgentOptions, AgentProcess, ExecTarget, TestHost, run};
use uuid::Uuid;

use super::{create_idle_instance, json, succeed_with_notice, wait_for};
use crate::agent_host::AgentHost;
use crate::cluster_setup::{form_cluster, wait_for_peers};
use crate::ledger::{LedgerPool, OWNER, WITNESS};
use crate::migration::start_two_hosts;
use crate::pool_cli::CommandLine as _;
use crate::stacks::TEMPLATE;
use crate::updates::stand_ins::{host_with_stand_ins, restart_agent, shut_down, start_agent, take_request};

const FAILED: i32 = 1;
const USAGE: i32 = 2;
const NOT_FOUND: i32 = 4;
const REFUSED: i32 = 5;
const UNREACHABLE: i32 = 6;
const TIMED_OUT: i32 = 8;

/// Starts two hosts whose `systemctl` only records the requests. The second one is named `machine-2`.
async fn start_hosts_with_stand_ins() -> [AgentHost; 2] {
    let hosts = [(); 2].map(|()| start_agent(host_with_stand_ins(), None, false));
    for host in &hosts {
        // If the stand-in could not be executed, the agent would fall back to the real `systemctl`.
        host.exec("/usr/local/bin/systemctl", &["stand-in", "check", "suspend"]);
        assert_eq!(take_request(host).as_deref(), Some("check"));
    }
    let [atlas, borea] = &hosts;
    atlas.netns.connect(&borea.netns).expect("hosts are connected");
    form_cluster(&[atlas, borea]).await;
    for host in &hosts {
        wait_for_peers(host, 1).await;
    }
    hosts
}

/// Returns a host's name in its pool. That of the first host is this computer's.
async fn name_of(host: &AgentHost) -> String {
    let pool = host
        .client
        .pool(&host.context)
        .await
        .expect("cluster configuration is returned");
    let member = pool.member(host.info().await.id);
    member.expect("host is a pool member").name.clone()
}

fn wait_until_reachable(from: &AgentHost, name: &str) {
    let responds = || (from.run(&format!("host log {name}")).0 == 0).then_some(());
    wait_for(from, "the host responds", responds);
}

#[tokio::test(flavor = "multi_thread")]
async fn synchronous_replication_is_enabled_weakened_and_disabled() {
    let pool = LedgerPool::start().await;
    pool.create_ledger("db", 1, None).await;
    let cli = &pool.hosts[WITNESS];
    let enable = "replication enable db --to machine-2";
    cli.fail(&format!("{enable} --sync"), USAGE, "--failover");
    let db = json(cli, &format!("{enable} --sync --failover --timeout 180 --json"));
    assert_eq!(db["machine"], pool.host_ids[OWNER].to_string());
    assert!(
        db["copy"]["sync"] == "in_sync" && db["copy"]["is_guarded"] == true,
        "{db}"
    );
    assert!(cli.succeed("replication status").contains("synchronous"));
    assert_eq!(cli.column("replica list", "/machine_name"), ["machine-2"]);

    // Each option changes only its own setting.
    cli.fail(&format!("{enable} --no-failover"), USAGE, "--every-minutes");
    for (options, minutes, has_failover) in [
        ("--storage default", 0, true),
        ("--every-minutes 1", 1, true),
        ("--no-failover", 1, false),
    ] {
        let db = json(cli, &format!("replication enable db {options} --json"));
        assert_eq!(db["copy"]["every_minutes"], minutes, "{options}");
        assert_eq!(db["copy"]["failover"] == true, has_failover, "{options}");
    }

    cli.fail("replication disable db", USAGE, "--yes");
    for _ in 0..2 {
        cli.succeed("replication disable db --yes");
    }
    assert_eq!(json(cli, "replication status --json"), json!([]));
    wait_for(cli, "the replica is deleted", || {
        cli.column("replica list", "").is_empty().then_some(())
    });
    assert_eq!(json(cli, "instance show db --json")["state"], "running");
}

/// Has `from` execute a plan that migrates `web` to the host `to`.
async fn start_plan(from: &AgentHost, web: &Value, to: Uuid) -> Uuid {
    let migration =
        json!({"instance": web, "name": "web", "from": from.info().await.id, "to": to, "state": "waiting"});
    let request = json!({"purpose": "drain", "steps": [{"moves": [migration]}]});
    let request: ExecutePlan = serde_json::from_value(request).expect("plan request is valid");
    let started = from.client.execute_plan(&from.context, Uuid::now_v7(), &request);
    started.await.expect("plan is accepted").id
}

#[tokio::test(flavor = "multi_thread")]
async fn migration_is_cancelled_and_plans_are_paused_resumed_and_cancelled() {
    const AGENT: &str = "host-runner\0serve";
    let [atlas, mut borea] = start_hosts_with_stand_ins().await;
    let first = name_of(&atlas).await;
    let (web, borea_id) = (create_idle_instance(&atlas), borea.info().await.id);
    let plans = || atlas.column(&format!("pool plans list --on {first}"), "/progress");
    let location = || atlas.column("instance list -A", "/machine_name");

    // A frozen destination keeps the migration from finishing.
    atlas.succeed("instance start web");
    assert!(borea.netns.signal_processes(AGENT, Signal::STOP) > 0);
    atlas.succeed(&format!(
        "instance migrate web --on {first} --to machine-2 --allow-restart"
    ));
    succeed_with_notice(
        &atlas,
        &format!("instance cancel-migration web --on {first}"),
        &format!("stays on {first}"),
    );
    borea.netns.signal_processes(AGENT, Signal::CONT);
    wait_until_reachable(&atlas, "machine-2");
    wait_for(&atlas, "the migration's task is cancelled", || {
        let tasks = json(&atlas, "task list --all --json");
        let is_cancelled = |task: &Value| task["kind"] == "migration" && task["state"] == "cancelled";
        tasks.as_array()?.iter().any(is_cancelled).then_some(())
    });
    assert_eq!(location(), [first.as_str()]);
    assert_eq!(json(&atlas, "instance show web --json")["state"], "running");
    atlas.succeed("instance stop --force web");

    // A plan waits for a destination that is down.
    borea.agent.kill();
    atlas.fail("pool plans cancel", UNREACHABLE, "not on any host that responds");
    // The register rules out that the host which is down has another instance of this name.
    atlas.succeed("firewall clear web");
    let cancelled = start_plan(&atlas, &web, borea_id).await;
    atlas.succeed("pool plans cancel");
    succeed_with_notice(
        &atlas,
        &format!("pool plans cancel {cancelled}"),
        "already stopped",
    );
    atlas.fail(
        &format!("pool plans resume {cancelled}"),
        REFUSED,
        "it is stopped",
    );
    let resumed = start_plan(&atlas, &web, borea_id).await;
    atlas.succeed("pool plans pause");
    restart_agent(&mut borea);
    wait_until_reachable(&atlas, "machine-2");
    wait_until_reachable(&borea, &first);
    assert_eq!(plans(), ["stopped", "paused"]);
    assert_eq!(location(), [first.as_str()]);
    borea.succeed("pool plans resume");
    wait_for(&atlas, "the plan is done", || {
        (plans() == ["stopped", "done"]).then_some(())
    });
    assert_eq!(location(), ["machine-2"]);
    atlas.fail(&format!("pool plans cancel {resumed}"), REFUSED, "it is done");
    atlas.fail("pool plans pause", NOT_FOUND, "no plan is unfinished");
}

/// Makes the host count the Wake-on-LAN packets for 02:00:00:00:00:07 that it receives.
fn count_magic_packets(netns: &TestHost) {
    const RULES: &str = "add table ip wake; \
        add chain ip wake count { type filter hook prerouting priority -300; }; \
        add rule ip wake count udp dport 9 @th,112,48 0x020000000007 counter";
    run(netns.command("nft").arg(RULES)).expect("counter is added");
}

#[tokio::test(flavor = "multi_thread")]
async fn host_is_suspended_rebooted_shut_down_and_woken() {
    let [atlas, mut borea] = start_hosts_with_stand_ins().await;
    let first = name_of(&atlas).await;
    atlas.succeed(&format!(
        "update start {first} --packages --no-reboot --yes --timeout 120"
    ));
    atlas.fail("host reboot machine-2", USAGE, "--yes");
    assert_eq!(take_request(&borea), None);
    atlas.succeed("host suspend machine-2 --yes");
    assert_eq!(take_request(&borea).as_deref(), Some("suspend"));
    succeed_with_notice(&atlas, "host wake machine-2", "already up");

    // A host that responds has not rebooted until its uptime says so.
    atlas.fail("host reboot machine-2 --yes --timeout 1", TIMED_OUT, "to boot");
    assert_eq!(take_request(&borea).as_deref(), Some("reboot"));
    let mut reboot = atlas.command("host reboot machine-2 --yes --timeout 120");
    let reboot = reboot.stderr(Stdio::piped()).spawn().unwrap();
    assert_eq!(
        wait_for(&borea, "the reboot is requested", || take_request(&borea)),
        "reboot"
    );
    shut_down(&borea);
    let uptime = borea.netns.dir().join("uptime");
    fs::write(&uptime, "1.00 1.00\n").unwrap();
    run(borea
        .netns
        .command("mount")
        .arg("--bind")
        .arg(uptime)
        .arg("/proc/uptime"))
    .unwrap();
    restart_agent(&mut borea);
    let output = reboot.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");

    atlas.succeed("host shutdown machine-2 --yes");
    assert_eq!(
        (take_request(&atlas), take_request(&borea).as_deref()),
        (None, Some("poweroff"))
    );
    shut_down(&borea);
    atlas.fail("host shutdown machine-2 --yes", UNREACHABLE, "machine-2");
    atlas.fail("update status --wait", UNREACHABLE, "may be coordinating");
    atlas.succeed(&format!("update status --wait --on {first}"));

    atlas.fail("host wake machine-2", REFUSED, "--mac");
    atlas.fail(
        "host wake machine-2 --mac 02-00-00-00-00-07",
        USAGE,
        "expected a MAC address",
    );
    count_magic_packets(&borea.netns);
    let link = atlas.exec("sh", &["-c", "ip -o link | grep -o ' to[0-9][0-9]*'"]);
    atlas.exec("ip", &["route", "add", "255.255.255.255", "dev", link.trim()]);
    let mut wake = atlas.command("host wake machine-2 --mac 02:00:00:00:00:07 --timeout 120");
    let wake = wake.stderr(Stdio::piped()).spawn().unwrap();
    wait_for(&atlas, "the magic packet arrives", || {
        let counter = borea.exec("nft", &["list", "table", "ip", "wake"]);
        (counter.contains("packets") && !counter.contains("packets 0")).then_some(())
    });
    restart_agent(&mut borea);
    let output = wake.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn service_keeps_tls_through_a_rollback_and_stacks_are_listed_at_once() {
    let (atlas, _borea) = start_two_hosts().await;
    let first = name_of(&atlas).await;
    let dir = atlas.netns.dir().display();
    let definition = json!({
        "name": "web", "port": 8443, "member_port": 80, "chek_path": "/",
        "scale": {"members_min": 1, "members_max": 1},
        "member": {"name": "web", "image": "tiny-linux", "vcpus": 1, "memory_mib": 128},
    });
    fs::write(format!("{dir}/web.json"), definition.to_string()).unwrap();
    succeed_with_notice(&atlas, &format!("service apply {dir}/web.json"), "chek_path");
    assert_eq!(json(&atlas, "service show web --json")["port"], 8443);
    // One of the hosts does not have the member.
    atlas.succeed(&format!("service wait web --on {first} --timeout 180"));
    atlas.succeed("service wait web --on machine-2 --timeout 60");

    let openssl = format!(
        "cd {dir} && openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -keyout key -out cert && cat cert key >pem"
    );
    run(Command::new("sh").args(["-c", &openssl])).unwrap();
    atlas.fail(&format!("service tls web --certificate {dir}/cert"), USAGE, "key");
    atlas.succeed(&format!("service tls web --certificate {dir}/pem"));
    let exported = json(&atlas, "service export web");
    assert!(exported["certificate"].as_str().unwrap().contains("PRIVATE KEY"));
    atlas.succeed("service update web --memory 144 --timeout 180");
    assert_eq!(
        atlas
            .column("instance list -A", "/spec/memory_mib")
            .iter()
            .filter(|size| **size == 144)
            .count(),
        1
    );
    atlas.succeed("service rollback web --timeout 180");
    assert_eq!(json(&atlas, "service export web"), exported);
    wait_for(&atlas, "the service serves HTTPS", || {
        let certificate = format!("{dir}/cert");
        let page = atlas.exec(
            "curl",
            &["-sm5", "--cacert", &certificate, "https://localhost:8443/"],
        );
        page.contains("<h1>web-").then_some(())
    });
    succeed_with_notice(
        &atlas,
        &format!("service apply {dir}/web.json"),
        "keeps its `certificate`",
    );
    assert_eq!(json(&atlas, "service export web"), exported);
    fs::write(format!("{dir}/web.json"), exported.to_string()).unwrap();
    let (status, _, notices) = atlas.run(&format!("service apply {dir}/web.json"));
    assert!(status == 0 && !notices.contains("warning"), "{notices}");
    atlas.succeed("service tls web --disable");
    wait_for(&atlas, "the service serves HTTP", || {
        atlas
            .http_get("127.0.0.1:8443")
            .contains("<h1>web-")
            .then_some(())
    });

    fs::write(format!("{dir}/shop.toml"), TEMPLATE).unwrap();
    atlas.succeed(&format!("stack apply {dir}/shop.toml"));
    assert_eq!(atlas.column("stack list", "/name"), ["shop-first", "shop-db"]);

    let (without_db, _) = TEMPLATE.rsplit_once("[[roles]]").unwrap();
    fs::write(format!("{dir}/shop.toml"), without_db).unwrap();
    atlas.fail(
        &format!("stack apply {dir}/shop.toml"),
        USAGE,
        "add --yes to delete the roles",
    );
    assert_eq!(atlas.column("stack list", "/name"), ["shop-first", "shop-db"]);
    atlas.succeed(&format!("stack apply {dir}/shop.toml --yes"));
    assert_eq!(atlas.column("stack list", "/name"), ["shop-first"]);

    atlas.succeed("stack delete shop");
    assert!(atlas.succeed("stack list").starts_with("no stacks"));
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(dir).expect("directory is readable");
    entries.map(|entry| entry.expect("directory entry is readable").path())
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_restore_is_retried_and_damaged_backups_are_removed() {
    let host = AgentHost::start(TestHost::new().unwrap(), AgentOptions::default());
    let (web, dir) = (create_idle_instance(&host), host.netns.dir().display());
    let set = |name: &str, target: &str| format!("backup job set {name} --instance web --to {dir}/{target}");
    host.succeed(&set("nightly", "old"));
    host.succeed(&format!("{} --hourly 24", set("nightly", "new")));
    succeed_with_notice(&host, "backup run web --timeout 120", "backed up web");
    host.succeed("instance edit web --grow-disk 0=12");
    let disk_sizes = || host.column("instance list", "/spec/disks/0/size_mib");

    // A restore needs a directory at this path.
    let obstacle = host.agent.state_dir().join("backups-unpacked");
    fs::write(&obstacle, "").unwrap();
    host.fail(
        "backup restore web --replace --timeout 120",
        FAILED,
        "backups-unpacked",
    );
    host.fail("backup retry-restore --timeout 120", FAILED, "1 restore failed");
    assert_eq!(disk_sizes(), [12]);
    fs::remove_file(obstacle).unwrap();
    host.succeed("backup retry-restore --timeout 120");
    assert_eq!(host.column("instance list", "/spec/name"), ["web", "web-before"]);
    assert_eq!(disk_sizes(), [8, 12]);
    assert_eq!(json(&host, "instance show web --json")["id"], web);
    succeed_with_notice(&host, "backup retry-restore", "no restore has failed");
    // This guest ignores the power button, and a restore does not cut its power.
    host.succeed("instance stop --force web");
    host.succeed("backup restore web --replace --timeout 120");
    assert_eq!(disk_sizes(), [8, 12, 8]);

    // Without the instance, no new backup can repair the damage.
    host.succeed("instance delete web --timeout 120");
    host.fail(
        "backup job run nightly --timeout 120",
        FAILED,
        "selects no instance",
    );
    succeed_with_notice(&host, "backup remove-damaged", "no backup is known to be damaged");
    let repository = format!("{dir}/new/millpond-backups/{}/repository", host.info().await.id);
    let repository = Path::new(&repository);
    for pack in entries(&repository.join("data")).flat_map(|dir| entries(&dir)) {
        let mut bytes = fs::read(&pack).unwrap();
        bytes[20] ^= 1;
        fs::write(pack, bytes).unwrap();
    }
    host.fail("backup check --timeout 120", FAILED, "damaged");
    host.fail("backup remove-damaged", USAGE, "--yes");
    let backup_count = || entries(&repository.join("snapshots")).count();
    assert_ne!(backup_count(), 0);
    host.succeed("backup remove-damaged --yes");
    host.succeed("backup check --timeout 120");
    assert_eq!(backup_count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn image_is_downloaded_and_survives_a_failed_replacement() {
    let (server, dir) = (MockHttpsServer::start().await, tempfile::tempdir().unwrap());
    let (certificate, file) = (dir.path().join("certificate"), dir.path().join("disk"));
    let mut disk = vec![0; 1 << 20];
    disk[510..512].copy_from_slice(&[0x55, 0xaa]);
    fs::write(&file, &disk).unwrap();
    fs::write(&certificate, &server.certificate).unwrap();
    server.respond_with("/disk", [ok_response(disk)]);
    let options = AgentOptions {
        environment: vec![("SSL_CERT_FILE", certificate.into())],
        ..AgentOptions::default()
    };
    // The server listens on this computer's loopback interface.
    let agent = AgentProcess::start(ExecTarget::Local, options).unwrap();
    let download = |path: &str| {
        format!(
            "image download boot --replace --timeout 60 --url {}",
            server.url(path)
        )
    };

    let digest = run(Command::new("sha256sum").arg(file)).unwrap();
    let verified = format!(
        "{} --digest {} --title Boot --json",
        download("/disk"),
        &digest[..64]
    );
    assert_eq!(json(&agent, &verified)["title"], "Boot");
    agent.fail(
        &format!("{} --digest {}", download("/disk"), "0".repeat(64)),
        FAILED,
        "checksum",
    );
    agent.fail(&download("/missing"), FAILED, "404");
    assert_eq!(agent.column("image list --all", "/title"), ["Boot"]);
    assert_eq!(
        json(&agent, &format!("{} --json", download("/disk")))["title"],
        "boot"
    );
}
