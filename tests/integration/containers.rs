//! Container images as instance images, with a real registry.

use std::path::{Path, PathBuf};
use std::process::Command;

use support::{TestError, TestHost, cache_dir, host_runner, run};

use crate::cli_guides::lan::{Lan, REGISTRY, VIRTUAL_IP};

pub fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("containers")
        .join(name)
}

/// Returns the directory that the script `prepare` describes.
pub fn prepared_images() -> Result<PathBuf, TestError> {
    let dir = cache_dir("containers")?;
    run(Command::new(script("prepare")).arg(host_runner()?).arg(&dir)).map(|_| dir)
}

/// Returns three hosts, with the container `web` on the first.
pub fn pool_with_registry() -> (support::Process, Lan) {
    pool_with_registry_and_programs(&[])
}

/// Like [`pool_with_registry`], with programs that the agents find before the installed ones.
pub fn pool_with_registry_and_programs(programs: &[&std::path::Path]) -> (support::Process, Lan) {
    let prepared = prepared_images().expect("images are built");
    let lan = Lan::with_programs(programs);
    let registry = lan.start_registry();
    for host in &lan.hosts {
        run(Command::new("cp")
            .arg("-rn")
            .arg(prepared.join("images"))
            .arg(host.agent.state_dir()))
        .expect("kernel is copied");
    }
    lan.expect(
        "millpondctl host add root@borea --wait; millpondctl host add root@cygnus --wait",
        "",
    );
    lan.expect(
        &format!(
            "millpondctl pool set --virtual-ip {VIRTUAL_IP}; millpondctl registry set {REGISTRY} --plain-http"
        ),
        "",
    );
    let layout = prepared.join("layout");
    lan.expect(&format!("for tag in 1 2; do skopeo copy -q --dest-tls-verify=false oci:{}:$tag docker://{REGISTRY}/web:$tag; done", layout.display()), "");
    let options = "--on atlas --hypervisor qemu --memory 128MiB --disk 32MiB --port 8080:80 --open";
    lan.expect(
        &format!("millpondctl instance create web --image {REGISTRY}/web:1 {options}"),
        "",
    );
    lan.wait_for_page(8080, "hello 1");
    (registry, lan)
}

#[test]
fn container_goes_through_its_lifecycle_on_qemu() -> Result<(), TestError> {
    let (host, arguments) = (
        TestHost::new()?,
        [script("lifecycle"), host_runner()?, prepared_images()?],
    );
    run(host.command("bash").args(arguments).arg("qemu")).map(drop)
}

mod long {
    use super::*;

    #[test]
    fn container_keeps_its_image_and_volume_through_migration_restore_and_failover() {
        let (registry, lan) = pool_with_registry();
        let cli = |line: &str| lan.expect(&format!("millpondctl {line}"), "");
        let check = |starts: &str| {
            lan.wait_for_page(8080, "hello 2");
            lan.expect(
                "millpondctl exec web -- sh -c 'sync; echo $(cat /data/starts).'",
                starts,
            );
        };
        cli("replication enable web --to borea --wait");
        cli(&format!("container set web --image {REGISTRY}/web:2 --restart"));
        // From here on, the image has to travel with the instance.
        drop(registry);
        check("seeded 1 2.");
        cli("instance migrate web --to borea --wait");
        check("seeded 1 2.");
        lan.expect("millpondctl container logs web", "pid 1");

        let fill = r#"cd /data; d=$(printf -- "-a\nb"); mkdir -p "./$d/empty"; echo old >"./$d/f"; chmod 640 "./$d/f""#;
        cli(&format!("exec web -- sh -c '{fill}; sync'"));
        cli("backup job set nightly --to host:cygnus --key-file key.txt");
        cli("backup job run nightly --wait");
        lan.expect(
            "millpondctl backup test run web; millpondctl backup test list web --json",
            "boot_ms",
        );
        restore_files_from_another_host(&lan);
        cli("instance delete web --yes");
        cli("backup restore web --replace --on cygnus --wait");
        check("seeded 1 2 2.");

        cli("ha enable --wait");
        cli("replication enable web --to atlas --sync --failover --wait");
        lan.hosts[2].netns.cut_power().expect("power is cut");
        check("seeded 1 2 2 2.");
    }

    /// cygnus reads the backup, and borea runs the container, whose programs are those of `BusyBox`.
    fn restore_files_from_another_host(lan: &Lan) {
        lan.expect(
            "millpondctl exec web -- sh -c 'for f in /data/-a?b/f; do echo new >\"$f\"; done'",
            "",
        );
        lan.expect(
            "millpondctl backup restore-file web sda /volumes/data/-a%0Ab --replace --on cygnus",
            "/data/-a%0Ab",
        );

        let show = "cd /data; echo $(cat ./-a?b/f ./-a?b.replaced-*/f; stat -c %u:%a ./-a?b/f; stat -c %F ./-a?b/empty)";
        lan.expect(
            &format!("millpondctl exec web -- sh -c '{show}'"),
            "old new 33:640 directory",
        );
        lan.expect("millpondctl host audit cygnus --json", "backup_file_restore");
    }

    #[test]
    fn image_of_a_snapshot_travels_with_a_migration_and_a_backup() {
        let (registry, lan) = pool_with_registry();
        let cli = |line: &str| lan.expect(&format!("millpondctl {line}"), "");
        cli("snapshot create web first");
        cli(&format!("container set web --image {REGISTRY}/web:2 --restart"));
        drop(registry);

        // Only atlas has ever pulled the first image, and borea makes the backup.
        cli("instance migrate web --to borea --wait");
        cli("backup job set nightly --to host:atlas --key-file key.txt");
        cli("backup job run nightly --wait");
        cli("instance delete web --yes");
        cli("backup restore web --replace --on cygnus --wait");
        lan.wait_for_page(8080, "hello 2");

        cli("snapshot rollback web first --yes");
        lan.wait_for_page(8080, "hello 1");
    }

    #[test]
    fn service_of_containers_rolls_out_an_update_and_wakes_from_zero() {
        let (_registry, lan) = pool_with_registry();
        let cli = |line: &str| lan.expect(&format!("millpondctl {line}"), "");
        cli(
            "service create site --like web --member-port 80 --port 8081 --min 2 --max 2 --disposable-volumes --wait",
        );
        lan.wait_for_page(8081, "hello 1");
        cli(&format!(
            "service update site --image {REGISTRY}/web:2 --command goodbye --wait"
        ));
        let fetch = format!("curl -fsS -m 120 http://{VIRTUAL_IP}:8081/");
        lan.expect(
            &format!("for _ in 1 2 3 4; do {fetch}; done | uniq -c"),
            "4 goodbye 2",
        );
        cli("service scale site --min 0 --max 1 --idle-s 10");
        lan.wait_for_output("millpondctl instance list | grep -c site- || true", "0");
        lan.expect("millpondctl recycle-bin list", "site-");
        lan.expect(&fetch, "goodbye 2");
    }
}
