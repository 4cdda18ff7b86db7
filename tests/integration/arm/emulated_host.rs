//! The ARM build of the agent on an emulated host with its own kernel, systemd and KVM: `make test-arm-host`.

use std::path::Path;

use millpond_backend::commands::Command;
use millpond_backend::contract::{
    AddHostOutcome, AddHostRequest, HostAddress, InstallConfirmation, LoginCredentials, UninstallOutcome,
    UninstallRequest,
};
use support::{DebianRecipe, Process, SshClientHome, cache_dir};

use crate::cli_guides::lan::{Lan, REGISTRY};
use crate::containers::prepared_images;
use crate::desktop_user::DesktopUser;

const HOST: DebianRecipe = DebianRecipe {
    name: "pi",
    suite: "trixie",
    packages: "ca-certificates",
    customize_script: include_str!("host.sh"),
    disk_size: "12G",
};
const CONNECT: &str = r"/sbin/ip tuntap add tap4 mode tap && /sbin/ip link set tap4 up master switch
    printf 'cd /root/.ssh\nwrite .ssh/id_ed25519.pub authorized_keys\n' | /sbin/debugfs -w -f - disk
    printf 'Host pi\n HostName 198.19.7.4\n StrictHostKeyChecking accept-new\n ConnectTimeout 20\n' >>.ssh/config";
const EMULATOR: &str =
    "qemu-system-aarch64 -M virt,virtualization=on,gic-version=3 -cpu cortex-a76 -smp 2 -m 2048
    -nodefaults -display none -serial stdio -drive if=virtio,format=raw,cache=unsafe,file=disk
    -netdev tap,id=lan,ifname=tap4,script=no,downscript=no -device virtio-net-pci,netdev=lan,romfile=";

fn power_on(lan: &Lan, debian: &Path, clock: &str) -> Process {
    let mut command = lan.desktop.command();
    command
        .args(EMULATOR.split_whitespace())
        .args(["-rtc", &format!("base={clock}")]);
    command.args([
        "-append",
        "root=/dev/vda ro console=ttyAMA0 quiet cryptomgr.notests systemd.journald.forward_to_console=1",
    ]);
    command
        .arg("-kernel")
        .arg(debian.join("vmlinuz"))
        .arg("-initrd")
        .arg(debian.join("initrd"));
    let log = cache_dir(HOST.name)
        .expect("log directory exists")
        .join("console");
    let emulator = Process::start("the ARM host", &mut command, &log).expect("emulator starts");
    lan.wait_for_output("ssh -q pi getconf PAGESIZE", "16384");
    emulator
}

/// Installs the agent as the desktop app's **Add host** does, and removes it again.
async fn add_and_remove_in_the_app(lan: &Lan, programs: &str) {
    let (home, ssh_dir) = (
        SshClientHome::new().expect("home is created"),
        lan.desktop.home().join(".ssh"),
    );
    for file in ["id_ed25519", "known_hosts"] {
        std::fs::copy(ssh_dir.join(file), home.ssh_path(file)).expect("file is copied");
    }
    // The app runs in this process, which is not on the LAN.
    let proxy = format!(
        "ProxyCommand ip netns exec {} busybox nc %h %p",
        lan.desktop.0.namespace()
    );
    home.write_ssh_file("config", &proxy).expect("file is written");
    let user =
        DesktopUser::with_agent_binaries("/nowhere/api.sock".into(), home.ssh_options(), programs.into())
            .await;
    let request = AddHostRequest {
        address: HostAddress::Ssh {
            host: "198.19.7.4".into(),
            user: None,
            port: None,
            identity_file: None,
        },
        name: None,
        credentials: LoginCredentials::default(),
    };
    let outcome = user.invoke("add", Command::HostAdd { request }).await;
    let Ok(AddHostOutcome::InstallNeeded { proposal }) = outcome else {
        panic!("expected an installation prompt, got {outcome:?}");
    };
    let confirmation = InstallConfirmation {
        proposal: proposal.id,
        plan: 0,
        password: None,
        witness: true,
    };
    let outcome = user
        .invoke("install", Command::AgentInstall { confirmation })
        .await;
    let Ok(AddHostOutcome::Added { host }) = outcome else {
        panic!("expected the host to be added, got {outcome:?}");
    };
    let info = host.info.expect("host is connected");
    assert_eq!((info.arch.as_str(), info.witness), ("aarch64", true));
    let request = UninstallRequest {
        host: host.id,
        keep_instances: false,
        delete_disks: true,
        password: None,
    };
    let outcome: Result<UninstallOutcome, _> =
        user.invoke("remove", Command::AgentUninstall { request }).await;
    assert_eq!(outcome.expect("host is removed"), UninstallOutcome::Uninstalled);
    user.app.shut_down().await;
}

/// Runs a service from an image for two platforms, and waits for an answer from a member of each.
fn serve_from_both_architectures(lan: &Lan) {
    let cli = |line: &str| lan.expect(&format!("millpondctl {line}"), "");
    let (prepared, _registry) = (prepared_images().expect("images are built"), lan.start_registry());
    // Atlas has no package source for a container's kernel.
    let state_dir = lan.hosts[0].agent.state_dir();
    lan.expect(
        &format!("cp -rn {}/images {}", prepared.display(), state_dir.display()),
        "",
    );
    lan.expect(
        &format!("registry={REGISTRY}\n{}", include_str!("push-image.sh")),
        "",
    );
    for host in ["atlas", "pi"] {
        cli(&format!("registry set {REGISTRY} --plain-http --on {host}"));
    }
    cli(&format!(
        "instance create uname --image {REGISTRY}/uname:1 --on atlas --hypervisor qemu --memory 128MiB --disk 32MiB --stopped"
    ));
    cli("service create mixed --like uname --member-port 80 --port 8081 --members 2 --wait --timeout 900");
    for machine in ["x86_64", "aarch64"] {
        lan.wait_for_output("curl -fsS -m 20 http://198.19.7.1:8081/", machine);
    }
}

#[test]
#[ignore = "needs the release builds; run `make test-arm-host`"]
fn witness_enables_a_failover_and_then_runs_guests() {
    let programs = std::env::var("PROGRAMS").expect("the Makefile names the programs");
    let (debian, lan) = (HOST.build_for("arm64").expect("Debian is built"), Lan::new());
    let cli = |line: &str| lan.expect(&format!("millpondctl {line}"), "");
    lan.expect(&format!("cp {}/disk . && {CONNECT}", debian.display()), "");
    let emulator = power_on(&lan, &debian, "utc");
    let runtime = tokio::runtime::Runtime::new().expect("runtime starts");
    runtime.block_on(add_and_remove_in_the_app(&lan, &programs));
    lan.expect(
        &format!("{programs}/host-runner host install root@pi --witness"),
        "",
    );
    cli("host add root@borea --wait");
    cli("host add root@pi --wait");
    cli("ha enable --wait");
    cli("instance create db --image tiny-linux --on borea --memory 128MiB --disk 64MiB");
    lan.expect("! millpondctl replication enable db --to pi", "witness");
    cli("replication enable db --to atlas --sync --failover --wait");
    cli("backup job set nightly --to host:pi --instance db --key-file key.txt");
    cli("backup job run nightly --wait");
    cli("service create shop --like db --member-port 80 --port 8080 --members 1 --wait");
    lan.wait_for_output(
        "curl -fsS -m 20 http://198.19.7.4:8080/ | grep -qs shop- && echo served",
        "served",
    );
    cli("web-console enable --hosts pi");
    let serves_console = || {
        lan.wait_for_output(
            "curl -ks -m 20 -o /dev/null -w '%{http_code}' https://198.19.7.4:4170/",
            "200",
        );
    };
    serves_console();
    lan.expect(
        "ssh pi 'stat -c %U /proc/$(systemctl show -P MainPID millpond-web)' | grep -vx root",
        "",
    );

    // What an SD card has to endure.
    lan.expect(
        r#"ssh pi 'sectors() { sync; set -- $(cat /sys/block/vda/stat); echo $7; }
        before=$(sectors); sleep 60; echo "$((($(sectors) - before) / 2)) KiB written per minute"'"#,
        "",
    );

    // Without a battery, the clock is years behind after a power cut.
    drop(emulator);
    let _emulator = power_on(&lan, &debian, "2020-01-01");
    serves_console();
    lan.wait_for_output("millpondctl ha status | grep -ci '^pi .*ready'", "1");
    lan.hosts[1].netns.cut_power().expect("power is cut");
    lan.wait_for_output(
        "millpondctl instance list --on atlas | grep -c '^db .*running'",
        "1",
    );

    lan.expect("ssh pi \"date -s @$(date +%s) && mv qemu-system-aarch64 /usr/bin && apt-get -q update && host-runner image build-tiny\"", "");
    cli("host set pi --witness false");
    lan.expect("ssh pi systemctl restart host-runner", "");
    serves_console();
    lan.wait_for_output("millpondctl ha status | grep -ci '^pi .*ready'", "1");
    cli("instance create tiny --image tiny-linux --on pi --memory 128MiB --disk 64MiB --port 8082:80 --open");
    cli("instance wait tiny --timeout 900");
    // The page names this folder only if the disk is mounted.
    lan.wait_for_output(
        "curl -fsS -m 20 http://198.19.7.4:8082/ | grep -o /data/www",
        "/data/www",
    );
    lan.expect("millpondctl instance show tiny --json", "aarch64");
    lan.expect("ssh pi 'ls -l /proc/$(pidof qemu-system-aarch64)/fd'", "kvm-vcpu");
    cli("instance stop tiny --timeout 300");
    serve_from_both_architectures(&lan);
}
