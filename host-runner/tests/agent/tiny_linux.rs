//! The Tiny Linux guest image: persistent disk, automatic network setup and hostname.

use std::path::{Path, PathBuf};

use api::{DiskSpec, HostSnapshot, Instance, Mib, RunState, StopInstance};
use hyper::StatusCode;
use uuid::Uuid;

use crate::console::Console;
use crate::support::{AgentOptions, TestAgent, tiny_request};

/// Boots a guest with a small persistent disk and logs in.
async fn boot_with_disk(agent: &TestAgent, name: &str) -> (Uuid, Console) {
    let id = Uuid::now_v7();
    let mut body = tiny_request(name);
    body.spec.disks = vec![DiskSpec::new(Mib(64))];
    agent
        .create(id, &body)
        .await
        .expect::<Instance>(StatusCode::CREATED);
    agent.wait_until_ready(id).await;
    (id, Console::open_shell(agent, id).await)
}

/// Starts an agent that cannot build Tiny Linux until the returned configuration of apt is emptied.
async fn start_without_packages(apt_dir: &Path) -> (TestAgent, PathBuf) {
    // This apt knows no package, and has no mirror to ask.
    let apt_config = apt_dir.join("apt.conf");
    std::fs::write(&apt_config, format!("Dir \"{}\";", apt_dir.display())).unwrap();

    let options = AgentOptions {
        environment: vec![("APT_CONFIG".into(), apt_config.clone().into())],
        ..AgentOptions::default()
    };
    (TestAgent::start(options).await, apt_config)
}

/// These instances need their image only at the launch, because no disk is copied from it.
#[tokio::test]
async fn failed_build_is_the_failure_of_the_instance_and_a_start_repeats_it() {
    if prerequisites::lacks_program("apt-get") {
        return;
    }

    let apt_dir = tempfile::tempdir().unwrap();
    let (agent, _) = start_without_packages(apt_dir.path()).await;

    for (name, disks) in [("diskless", vec![]), ("with-disk", vec![DiskSpec::new(Mib(64))])] {
        let id = Uuid::now_v7();
        let mut request = tiny_request(name);
        request.spec.disks = disks;

        let created = agent.create(id, &request).await;
        created.expect::<Instance>(StatusCode::CREATED);
        let first = agent.wait_for_state(id, RunState::Failed).await.failure.unwrap();
        assert!(first.message.contains("cannot build Tiny Linux"), "{first:?}");

        agent.start_instance(id).await;
        let second = agent.wait_for_state(id, RunState::Failed).await.failure.unwrap();
        assert!(second.at > first.at, "{second:?}");
        assert!(second.message.contains("cannot build Tiny Linux"), "{second:?}");
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn start_builds_the_image_once_the_mirror_is_back() {
        if prerequisites::lacks_program("apt-get") {
            return;
        }

        let apt_dir = tempfile::tempdir().unwrap();
        let (agent, apt_config) = start_without_packages(apt_dir.path()).await;
        let id = Uuid::now_v7();
        let created = agent.create(id, &tiny_request("first")).await;
        created.expect::<Instance>(StatusCode::CREATED);
        agent.wait_for_state(id, RunState::Failed).await;

        std::fs::write(&apt_config, "").unwrap();
        agent.start_instance(id).await;
        agent.wait_until_ready(id).await;
    }

    #[tokio::test]
    async fn disk_with_unknown_contents_is_not_formatted() {
        let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let (id, mut console) = boot_with_disk(&agent, "cautious").await;
        // Leave the first 64 KiB empty, as btrfs does. Use `head`, because `dd` counts reads from the pipe,
        // which may be single lines.
        let foreign = "(head -c 65536 /dev/zero; yes foreign | head -c 262144)";
        let written = console
            .run(&format!(
                "sync; umount -l /data && {foreign} >/dev/vda && sync && echo wri''tten"
            ))
            .await;
        assert!(written.contains("written"), "{written}");
        agent.stop_instance(id, &StopInstance::force()).await;
        agent.start_instance(id).await;
        agent.wait_until_ready(id).await;
        let mut console = Console::open_shell(&agent, id).await;
        let note = console.run("cat /data/README").await;
        assert!(note.contains("left as it is"), "{note}");
        let content = console.run("tail -c +65537 /dev/vda | head -c 8").await;
        assert!(content.contains("\nforeign"), "{content}");
    }

    #[tokio::test]
    async fn data_directory_is_read_only_without_a_disk() {
        let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let instance = agent.boot("forgetful").await;
        let mut console = Console::open_shell(&agent, instance.id).await;
        let output = console.run("echo precious >/data/note; cat /data/README").await;
        assert!(
            output.contains("Read-only file system") && output.contains("has no disk"),
            "{output}"
        );
    }

    #[tokio::test]
    async fn files_persist_and_graceful_stop_unmounts_cleanly() {
        let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let (id, mut console) = boot_with_disk(&agent, "keeper").await;
        let mounts = console.run("grep /data /proc/mounts").await;
        assert!(mounts.contains("/dev/vda /data"), "{mounts}");
        console
            .run("echo still-here >/data/note; echo my own page >/data/www/index.html")
            .await;

        agent.stop_instance(id, &StopInstance::graceful()).await;
        agent.start_instance(id).await;
        agent.wait_until_ready(id).await;

        let mut console = Console::open_shell(&agent, id).await;
        let note = console.run("cat /data/note").await;
        assert!(note.contains("still-here"), "{note}");
        let page = console.run("wget -qO- http://localhost/").await;
        assert!(page.contains("my own page"), "{page}");
        // The kernel logs these words for a file system that was not unmounted cleanly.
        let warning_count = console.run("dmesg | grep -c -i 'unchecked\\|recover'").await;
        assert!(warning_count.contains("\n0\r\n"), "{warning_count}");
    }

    #[tokio::test]
    async fn network_and_hostname_are_configured_automatically() {
        let agent = TestAgent::start(AgentOptions::with_tiny_image()).await;
        let instance = agent.boot("named-so").await;
        let mut console = Console::open_shell(&agent, instance.id).await;
        // The login prompt does not wait for the network, so poll for an address as a guest script would.
        let address = console
            .run("until ip addr show eth0 | grep 'inet '; do sleep 0.1; done; ip route; cat /etc/resolv.conf")
            .await;
        assert!(
            address.contains("inet 10.") && address.contains("default via"),
            "{address}"
        );
        assert!(address.contains("nameserver"), "{address}");
        let name = console
            .run("hostname; wget -qO- http://localhost/ | grep '<h1>'")
            .await;
        assert!(
            name.contains("\nnamed-so\r\n") && name.contains("<h1>named-so</h1>"),
            "{name}"
        );
    }

    #[tokio::test]
    async fn image_is_built_on_first_use() {
        let agent = TestAgent::start(AgentOptions::default()).await;
        let snapshot: HostSnapshot = agent.get("/v1/snapshot").await;
        assert_eq!(
            (snapshot.images.len(), snapshot.makes),
            (0, vec!["tiny-linux".to_owned()])
        );
        let id = Uuid::now_v7();
        agent
            .create(id, &tiny_request("first"))
            .await
            .expect::<Instance>(StatusCode::CREATED);
        agent.wait_until_ready(id).await;
    }
}
