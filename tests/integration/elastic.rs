//! Hot-plug, memory lending and thin provisioning, with real guests.

use std::path::{Path, PathBuf};

use support::{TestError, TestHost, host_runner, run};

use crate::containers::prepared_images;

/// Returns a script of `tests/elastic` with its arguments.
pub fn script_command(name: &str) -> Result<[PathBuf; 3], TestError> {
    Ok([
        Path::new(env!("CARGO_MANIFEST_DIR")).join("elastic").join(name),
        host_runner()?,
        prepared_images()?,
    ])
}

#[test]
fn guests_are_resized_and_lent_memory_while_they_run() -> Result<(), TestError> {
    let host = TestHost::new()?;
    run(host.command("bash").args(script_command("lifecycle")?)).map(drop)
}

mod long {
    use super::*;
    use crate::containers::pool_with_registry;
    use crate::lab::cloud_image::{CLOUD_RECIPE, build_bootable_image};

    /// Prints `density_vs_reserved`.
    #[test]
    fn debian_guests_take_turns_at_memory_that_would_hold_half_of_them() -> Result<(), TestError> {
        let (host, image) = (TestHost::new()?, build_bootable_image(&CLOUD_RECIPE)?);
        println!(
            "{}",
            run(host.command("bash").args(script_command("debian")?).arg(image))?
        );
        Ok(())
    }

    #[test]
    fn resized_guest_survives_migration_and_failover() {
        let (_registry, lan) = pool_with_registry();
        let cli = |line: &str| lan.expect(&format!("millpondctl {line}"), "");
        let check = |memory_mib: u32, starts: u32| {
            let state = "echo $(nproc) $(grep -x online /sys/devices/system/memory/*/state | wc -l) $(grep -cx 1 /data/starts).; sync";
            lan.wait_for_output(
                &format!("millpondctl exec web -- sh -c '{state}'"),
                &format!("2 {} {starts}.", memory_mib / 128),
            );
            lan.wait_for_output(
                "millpondctl instance show web --json | grep -c guest_memory_mib",
                "1",
            );
        };
        cli(
            "hardware set web memory_mib=256 guaranteed_memory_mib=192 hotplug.vcpus_max=4 hotplug.memory_min_mib=256 hotplug.memory_max_mib=1024",
        );
        cli("instance restart web");
        lan.wait_for_page(8080, "hello 1");
        cli("instance edit web --vcpus 2 --memory 640MiB");
        check(640, 2);
        cli("instance migrate web --to borea --wait");
        check(640, 2);
        cli("instance edit web --memory 384MiB");
        check(384, 2);

        cli("ha enable --wait");
        cli("replication enable web --to atlas --sync --failover --wait");
        cli("instance edit web --memory 512MiB");
        check(512, 2);
        lan.wait_for_output(
            "millpondctl replica list --json | grep -c 'memory_mib.: 512'",
            "1",
        );
        lan.hosts[1].netns.cut_power().expect("power is cut");
        check(512, 3);
    }
}
