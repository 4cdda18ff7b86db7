//! Installing, upgrading and removing the agent from the desktop app, on clean Debian hosts that are
//! reachable only through a real SSH server.

use std::path::Path;
use std::process::Command as Program;
use std::time::Duration;

use api::ErrorCode;
use millpond_backend::commands::Command;
use millpond_backend::contract::{
    AddHostOutcome, AddHostRequest, CommandError, HostAddress, InstallConfirmation, InstallMethod,
    InstallPrivileges, InstallProposal, LoginCredentials, PoolHost, UninstallOutcome, UninstallRequest,
};
use packages::AgentBinaries;
use support::{
    AgentOptions, AgentProcess, DebianRootfs, ExecTarget, KeyKind, PASSWORD, Process, SshClientHome, SshKey,
    SshServer, SshServerOptions, TestError, TestHost, USER, run, wait_until_async,
};

use crate::desktop_user::{DesktopUser, is_connected};
use crate::systemd_host::{AGENT_BINARIES, SystemdHost, stripped_binaries};

const DEBIAN_12: DebianRootfs = DebianRootfs::clean("bookworm");
const DEBIAN_13: DebianRootfs = DebianRootfs::clean("trixie");

/// Time allowed for an installation or a reconnection. Generous, because the test uploads debug binaries, ten
/// times the size of release ones, while other tests run.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(240);

/// Disk size that leaves enough space for the installed packages.
const DISK_MIB: u32 = 2000;

struct Fixture {
    user: DesktopUser,
    // Drop order matters: dropping the host after its services kills any process that is left on it.
    server: SshServer,
    host: TestHost,
    desktop: SshClientHome,
    /// The public key that the SSH server accepts.
    public_key: String,
    binaries: tempfile::TempDir,
}

/// Starts a Debian host whose SSH server accepts the user's key for [`USER`]. The script `prepare` runs on
/// the host as root first.
async fn setup(debian: DebianRootfs, disk_mib: u32, prepare: &str) -> Fixture {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let key =
        SshKey::generate(&desktop.ssh_path("id_ed25519"), KeyKind::Ed25519, "").expect("key is generated");
    let target = Path::new(env!("CARGO_TARGET_TMPDIR"))
        .parent()
        .expect("temporary directory is in the target directory");
    let root = debian.ensure_built(target).expect("Debian root is built");
    let host = TestHost::with_rootfs(&root, disk_mib).expect("host is created");
    run(host.command("sh").args(["-ec", prepare])).expect("preparation script succeeds");
    let options = SshServerOptions {
        authorized_keys: vec![key.public.clone()],
        ..SshServerOptions::default()
    };
    let server = SshServer::start(ExecTarget::TestHost(&host), &options).expect("sshd starts");
    desktop
        .trust_host_keys(&host.address().to_string(), &server)
        .expect("host key is recorded");
    let binaries = stripped_binaries().expect("stripped binaries are built");
    let user = DesktopUser::with_agent_binaries(
        "/nowhere/api.sock".into(),
        desktop.ssh_options(),
        binaries.path().into(),
    )
    .await;
    Fixture {
        user,
        server,
        host,
        desktop,
        public_key: key.public,
        binaries,
    }
}

/// Adds a host, logging in as [`USER`] and accepting the given host key fingerprint, if any.
async fn add_host(
    user: &DesktopUser,
    host: &str,
    port: Option<u16>,
    accepted_fingerprint: Option<String>,
) -> Result<AddHostOutcome, CommandError> {
    let request = AddHostRequest {
        address: HostAddress::Ssh {
            host: host.into(),
            user: Some(USER.into()),
            port,
            identity_file: None,
        },
        name: None,
        credentials: LoginCredentials {
            accepted_fingerprints: accepted_fingerprint.into_iter().collect(),
            ..LoginCredentials::default()
        },
    };
    user.invoke("add", Command::HostAdd { request }).await
}

/// Confirms the installation plan at index `plan`.
async fn confirm_install(
    user: &DesktopUser,
    proposal: &InstallProposal,
    plan: u32,
    password: Option<&str>,
) -> Result<Option<AddHostOutcome>, CommandError> {
    let confirmation = InstallConfirmation {
        proposal: proposal.id,
        plan,
        password: password.map(str::to_owned),
        witness: false,
    };
    let command = Command::AgentInstall { confirmation };
    user.invoke("install", command).await
}

impl Fixture {
    async fn expect_install_prompt(&self) -> InstallProposal {
        match add_host(&self.user, &self.host.address().to_string(), None, None).await {
            Ok(AddHostOutcome::InstallNeeded { proposal }) => proposal,
            other => panic!(
                "expected an installation prompt for a host without an agent, got {other:?}\n{}",
                self.server.log()
            ),
        }
    }

    async fn install_agent(&self, proposal: &InstallProposal, plan: u32, password: Option<&str>) -> PoolHost {
        match confirm_install(&self.user, proposal, plan, password).await {
            Ok(Some(AddHostOutcome::Added { host })) => host,
            other => panic!(
                "expected the host to be added, got {other:?}\n{}",
                self.server.log()
            ),
        }
    }

    /// Lists the files, users and groups of an agent installation. Returns an empty string on a clean host.
    fn installation_traces(&self) -> String {
        self.exec(
            "ls -d /usr/bin/host-runner /usr/bin/microvm /var/lib/millpond /run/host-runner /opt/millpond 2>/dev/null
            getent group millpond; getent passwd millpond-guest; true",
        )
    }

    /// Runs a shell script on the host and returns its output.
    fn exec(&self, script: &str) -> String {
        run(self.host.command("sh").args(["-c", script])).unwrap_or_else(|err| panic!("{err}"))
    }
}

/// Gives the user sudo rights that require a password.
const SUDO: &str = "echo 'miller ALL=(ALL) ALL' > /etc/sudoers.d/miller";
/// Like [`SUDO`], and adds stubs for the agent's runtime dependencies so that no packages need installing.
const SUDO_AND_STUBS: &str = "echo 'miller ALL=(ALL) ALL' > /etc/sudoers.d/miller
for file in qemu-system-x86_64 qemu-img passt xz zstd; do ln -sf /bin/true /usr/bin/$file; done
for file in nft dnsmasq; do ln -sf /bin/true /usr/sbin/$file; done
ln -sf /bin/true /bin/busybox; mkdir -p /usr/share/OVMF";

#[tokio::test(flavor = "multi_thread")]
async fn unresponsive_host_does_not_block_adding_other_hosts() {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let key =
        SshKey::generate(&desktop.ssh_path("id_ed25519"), KeyKind::Ed25519, "").expect("key is generated");
    let options = SshServerOptions {
        authorized_keys: vec![key.public],
        ..SshServerOptions::default()
    };
    let mut healthy_hosts = Vec::new();
    for _host in 0..2 {
        let host = TestHost::new().expect("host is created");
        let place = ExecTarget::TestHost(&host);
        host.install_binary(&support::host_runner().expect("agent binary is built"))
            .expect("agent binary is installed");
        let agent = AgentProcess::start(place, AgentOptions::default()).expect("agent starts");
        let server = SshServer::start(place, &options).expect("sshd starts");
        desktop
            .trust_host_keys(&host.address().to_string(), &server)
            .expect("host key is recorded");
        // Drop order matters: the host must be dropped last.
        healthy_hosts.push((agent, server, host));
    }
    let user = DesktopUser::start("/nowhere/api.sock".into(), desktop.ssh_options()).await;
    let unresponsive = std::net::TcpListener::bind("127.0.0.1:0").expect("listener binds");
    let port = unresponsive.local_addr().expect("listener has an address").port();
    let addresses: Vec<String> = healthy_hosts
        .iter()
        .map(|(_, _, host)| host.address().to_string())
        .collect();
    let root_request = |address: &str| AddHostRequest {
        address: HostAddress::Ssh {
            host: address.to_owned(),
            user: Some("root".to_owned()),
            port: None,
            identity_file: None,
        },
        name: None,
        credentials: LoginCredentials::default(),
    };
    let add_as_root = async |address: &str| {
        let request = root_request(address);
        user.invoke::<AddHostOutcome>("add", Command::HostAdd { request })
            .await
    };
    let (timed_out, first, second) = tokio::join!(
        add_host(&user, "127.0.0.1", Some(port), None),
        add_as_root(&addresses[0]),
        add_as_root(&addresses[1])
    );
    let timed_out = timed_out.expect_err("unresponsive host times out");
    assert_eq!(timed_out.error.code, ErrorCode::TimedOut, "{timed_out:?}");
    for outcome in [first, second] {
        assert!(
            matches!(&outcome, Ok(AddHostOutcome::Added { host }) if is_connected(host)),
            "{outcome:?}"
        );
    }
    user.app.shut_down().await;
}

/// Written by the systemd host once its SSH server is listening.
const READY_MARKER: &str = "up";
/// Generous, because the host boots on an emulated CPU while other tests run.
const EMULATED_BOOT_TIMEOUT: Duration = Duration::from_secs(300);

/// Adds the emulated host, retrying whenever the connection times out because the host is slow.
async fn add_host_with_retry(
    user: &DesktopUser,
    port: u16,
    accepted_fingerprint: Option<String>,
) -> Result<AddHostOutcome, CommandError> {
    wait_until_async("the host responds in time", EMULATED_BOOT_TIMEOUT, async || {
        let outcome = add_host(user, "127.0.0.1", Some(port), accepted_fingerprint.clone()).await;
        let timed_out = matches!(&outcome, Err(err) if err.error.code == ErrorCode::TimedOut);
        (!timed_out).then_some(outcome)
    })
    .await
    .expect("host responds")
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn user_without_sudo_gets_an_agent_in_their_home_directory() {
        let fixture = setup(DEBIAN_13, DISK_MIB, "true").await;
        // Reach the host through a jump host: the inner server listens on loopback only.
        let inner_options = SshServerOptions {
            port: 2201,
            listen: "127.0.0.1",
            authorized_keys: vec![fixture.public_key.clone()],
            ..SshServerOptions::default()
        };
        let inner =
            SshServer::start(ExecTarget::TestHost(&fixture.host), &inner_options).expect("sshd starts");
        fixture
            .desktop
            .trust_host_keys("[127.0.0.1]:2201", &inner)
            .expect("host key is recorded");
        let ssh_config = format!(
            "Host inner\n HostName 127.0.0.1\n Port 2201\n ProxyJump {USER}@{}\n",
            fixture.host.address()
        );
        fixture
            .desktop
            .write_ssh_file("config", &ssh_config)
            .expect("SSH config is written");
        let outcome = add_host(&fixture.user, "inner", None, None).await;
        let Ok(AddHostOutcome::InstallNeeded { proposal }) = outcome else {
            panic!("expected an installation prompt for a host without an agent, got {outcome:?}");
        };
        let home_plan = proposal
            .plans
            .iter()
            .position(|plan| plan.method == InstallMethod::Home);
        let home_plan = u32::try_from(home_plan.expect("a plan without sudo is offered"))
            .expect("plan index fits in u32");
        let host = fixture.install_agent(&proposal, home_plan, None).await;
        assert!(!host.info.expect("host info is available").privileged);
        let request = UninstallRequest {
            host: host.id,
            keep_instances: false,
            delete_disks: true,
            password: None,
        };
        let removal: UninstallOutcome = fixture
            .user
            .invoke("leave", Command::AgentUninstall { request })
            .await
            .expect("host is removed");
        assert_eq!(removal, UninstallOutcome::Uninstalled);
        assert_eq!(
            fixture.exec("find /home/miller -path '*millpond*' -o -name 'host-runner*'"),
            ""
        );
        fixture.user.app.shut_down().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn command_line_installs_the_agent_and_saves_it_as_a_remote() {
        use std::os::unix::fs::{PermissionsExt as _, symlink};

        let fixture = setup(
            DEBIAN_13,
            DISK_MIB,
            &SUDO_AND_STUBS.replace(") ALL", ") NOPASSWD: ALL"),
        )
        .await;
        let ssh_dir = fixture.desktop.ssh_path("");
        // `ssh` takes the home directory from the user database, so it has to be told where the test's files are.
        // The wrapper also adds a VM to the probe's output. A real one would be seen by the other tests' hosts too.
        let wrapper = format!(
            "#!/bin/sh\necho \"$*\" >>{0}commands\n[ \"$1\" != -T ] || echo guest=512\n\
             exec /usr/bin/ssh -F none -i {0}id_ed25519 -o UserKnownHostsFile={0}known_hosts \"$@\"\n",
            ssh_dir.display()
        );
        std::fs::write(ssh_dir.join("ssh"), wrapper).unwrap();
        std::fs::set_permissions(ssh_dir.join("ssh"), std::fs::Permissions::from_mode(0o755)).unwrap();
        symlink(support::host_runner().unwrap(), ssh_dir.join("millpondctl")).unwrap();
        let millpondctl = |line: &str| {
            let mut command = Program::new(ssh_dir.join("millpondctl"));
            command
                .env_clear()
                .env("HOME", ssh_dir.parent().unwrap())
                .env("PATH", &ssh_dir);
            run(command.args(line.split(' '))).unwrap_or_else(|err| panic!("{err}"))
        };
        let address = format!("{USER}@{}", fixture.host.address());
        millpondctl(&format!("host install {address} --dry-run"));
        assert_eq!(fixture.exec("command -v millpondctl; true"), "");

        for _repeated in 0..2 {
            millpondctl(&format!("host install {address}"));
        }
        millpondctl(&format!("remote add office {address}"));
        millpondctl("remote switch office");
        assert_eq!(millpondctl("ls --json").trim(), "[]");
        assert_eq!(fixture.exec("millpondctl ls --json").trim(), "[]");

        let offer = fixture.exec("cat /etc/systemd/system/host-runner.service.d/offer.conf");
        assert!(offer.contains("HOST_RUNNER_OFFER_MEMORY_MIB="), "{offer}");

        // The test hosts share /tmp, so other tests' uploads are there too.
        let commands = std::fs::read_to_string(ssh_dir.join("commands")).unwrap();
        let uploads: Vec<&str> = commands
            .lines()
            .filter(|line| line.contains("/agent.deb'"))
            .filter_map(|line| line.split_once("millpond-join-")?.1.get(..6))
            .collect();
        assert_eq!(uploads.len(), 1, "{commands}");
        let left = fixture.exec("ls /tmp | grep millpond-join; true");
        assert!(!uploads.iter().any(|name| left.contains(name)), "{left}");
        fixture.user.app.shut_down().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn agent_installs_on_clean_debian_with_a_sudo_password() {
        for (debian, name) in [(DEBIAN_12, "bookworm"), (DEBIAN_13, "trixie")] {
            let fixture = setup(debian, DISK_MIB, SUDO).await;
            let proposal = fixture.expect_install_prompt().await;
            assert!(proposal.probe.os.contains(name), "{:?}", proposal.probe);
            let plan = &proposal.plans[0];
            assert_eq!(
                (plan.method, plan.privileges),
                (InstallMethod::Package, InstallPrivileges::SudoPassword)
            );
            assert!(plan.packages.contains(&"qemu-system-x86".to_owned()), "{plan:?}");
            assert_eq!(
                fixture.installation_traces(),
                "",
                "inspecting the host must not change it"
            );

            let refused = confirm_install(&fixture.user, &proposal, 0, Some("wrong")).await;
            let Ok(Some(AddHostOutcome::InstallNeeded { proposal })) = refused else {
                panic!("expected another prompt after a wrong password, got {refused:?}");
            };
            assert!(proposal.sudo_error.is_some());
            let host = fixture.install_agent(&proposal, 0, Some(PASSWORD)).await;
            assert!(is_connected(&host), "{:?}", host.connection);
            let info = host.info.expect("host info is available");
            assert!(
                info.privileged && !info.engines.is_empty(),
                "{:?}",
                info.capabilities
            );
            assert_eq!(fixture.exec("dpkg --verify millpond-agent"), "");
            assert!(fixture.exec("id -nG miller").contains("millpond"));
            let doctor = fixture.exec("runuser -l miller -c 'host-runner doctor'; true");
            assert!(doctor.contains("/var/lib/millpond"), "{doctor}");
            fixture.user.app.shut_down().await;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn failed_upgrade_rolls_back_and_removal_leaves_the_host_clean() {
        let fixture = setup(DEBIAN_13, DISK_MIB, SUDO_AND_STUBS).await;
        let proposal = fixture.expect_install_prompt().await;
        let host = fixture.install_agent(&proposal, 0, Some(PASSWORD)).await;

        let broken_dir = tempfile::tempdir().expect("temporary directory is created");
        for name in AGENT_BINARIES {
            std::fs::copy("/bin/false", broken_dir.path().join(name))
                .expect("failing stand-in binary is copied");
        }
        let package = AgentBinaries::read(broken_dir.path()).and_then(|binaries| binaries.build_deb("9.9.9"));
        std::fs::write(
            broken_dir.path().join("agent.deb"),
            package.expect("package is built"),
        )
        .expect("package file is written");
        let script = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../host-runner/crates/shared/packages/agent/install.sh");
        std::fs::copy(script, broken_dir.path().join("script")).expect("install script is copied");
        let dir = broken_dir.path().display();
        let output = fixture.exec(&format!(
            "sum=$(sha256sum {dir}/agent.deb); sh {dir}/script package {dir}/agent.deb ${{sum%% *}} 9.9.9 miller 0; true"
        ));
        assert!(output.contains("millpond failed went_back"), "{output}");
        let reconnected =
            fixture
                .user
                .wait_for_view("the host is connected again", INSTALL_TIMEOUT, |view| {
                    let current = view.hosts.iter().find(|current| current.id == host.id)?;
                    is_connected(current).then(|| current.clone())
                });
        assert_eq!(
            reconnected.await.info.map(|info| info.id),
            host.info.map(|info| info.id)
        );

        let uninstall_command = |password: Option<&str>| Command::AgentUninstall {
            request: UninstallRequest {
                host: host.id,
                keep_instances: false,
                delete_disks: true,
                password: password.map(str::to_owned),
            },
        };
        let outcome: UninstallOutcome = fixture
            .user
            .invoke("leave-1", uninstall_command(None))
            .await
            .expect("removal asks for a password");
        assert_eq!(outcome, UninstallOutcome::PasswordNeeded { sudo_error: None });
        let removal: UninstallOutcome = fixture
            .user
            .invoke("leave-2", uninstall_command(Some(PASSWORD)))
            .await
            .expect("host is removed");
        assert_eq!(removal, UninstallOutcome::Uninstalled);
        assert_eq!(
            fixture.installation_traces(),
            "",
            "removal must leave no trace of the agent"
        );
        fixture.user.app.shut_down().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn concurrent_installs_from_two_desktops_start_one_agent() {
        let fixture = setup(DEBIAN_13, DISK_MIB, SUDO_AND_STUBS).await;
        let address = fixture.host.address().to_string();
        let other_user = DesktopUser::with_agent_binaries(
            "/nowhere/api.sock".into(),
            fixture.desktop.ssh_options(),
            fixture.binaries.path().into(),
        )
        .await;
        let proposal = fixture.expect_install_prompt().await;
        let other_prompt = add_host(&other_user, &address, None, None).await;
        let Ok(AddHostOutcome::InstallNeeded {
            proposal: other_proposal,
        }) = other_prompt
        else {
            panic!("expected an installation prompt on both desktops, got {other_prompt:?}");
        };
        let (first, second) = tokio::join!(
            confirm_install(&fixture.user, &proposal, 0, Some(PASSWORD)),
            confirm_install(&other_user, &other_proposal, 0, Some(PASSWORD))
        );
        let is_added = |outcome: &Result<_, _>| matches!(outcome, Ok(Some(AddHostOutcome::Added { .. })));
        assert!(is_added(&first) || is_added(&second), "{first:?}\n{second:?}");
        let mut agents = Vec::new();
        for (user, outcome) in [(&fixture.user, first), (&other_user, second)] {
            let host = match outcome {
                Ok(Some(AddHostOutcome::Added { host })) => host,
                // The desktop that lost the race retries, and finds the agent already installed.
                _ => match add_host(user, &address, None, None).await {
                    Ok(AddHostOutcome::Added { host }) => host,
                    retry => panic!("expected the agent to be installed already, got {retry:?}"),
                },
            };
            assert!(is_connected(&host), "{:?}", host.connection);
            agents.push(host.info.expect("host info is available").id);
        }
        assert_eq!(agents[0], agents[1], "both desktops must see the same host");
        // Poll, because a child of the agent looks like a second agent between fork and exec. A desktop
        // may also be connected through a `host-runner connect` relay, which is not an agent.
        let mut agents = String::new();
        let single_agent = wait_until_async("exactly one agent is running", INSTALL_TIMEOUT, async || {
            agents = fixture.exec(
                r#"own=$(readlink /proc/self/ns/mnt)
            for process in /proc/[0-9]*; do
              case $(readlink "$process/exe") in */host-runner*) ;; *) continue ;; esac
              [ "$(readlink "$process/ns/mnt")" != "$own" ] || echo "$process $(tr '\0' ' ' <"$process/cmdline")"
            done"#,
            );
            let serving = agents.lines().filter(|process| process.contains(" serve"));
            (serving.count() == 1).then_some(())
        });
        let single_agent = single_agent.await;
        single_agent.unwrap_or_else(|err| panic!("{err}; agent processes: {agents}"));
        other_user.app.shut_down().await;
        fixture.user.app.shut_down().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn install_checks_disk_space_first_and_survives_a_disconnect() {
        let prepare = format!("{SUDO_AND_STUBS}\nfallocate -l {}M /fill", DISK_MIB - 100);
        let fixture = setup(DEBIAN_13, DISK_MIB, &prepare).await;
        let address = fixture.host.address().to_string();
        let refused = add_host(&fixture.user, &address, None, None)
            .await
            .expect_err("the disk is full");
        assert_eq!(refused.error.details["why"], "disk".into(), "{refused:?}");
        fixture.exec("rm /fill");

        let proposal = fixture.expect_install_prompt().await;
        let install_started = wait_until_async("the agent is being installed", INSTALL_TIMEOUT, async || {
            fixture
                .exec("ls /usr/bin/host-runner 2>/dev/null; true")
                .contains("host-runner")
                .then_some(())
        });
        let (interrupted, ()) = tokio::join!(
            confirm_install(&fixture.user, &proposal, 0, Some(PASSWORD)),
            async {
                install_started.await.expect("installation starts");
                fixture.host.cut_link().expect("link goes down");
            }
        );
        assert!(interrupted.is_err(), "{interrupted:?}");
        fixture.host.restore_link().expect("link comes back up");
        let added = wait_until_async(
            "the host has finished the installation unattended",
            INSTALL_TIMEOUT,
            async || match add_host(&fixture.user, &address, None, None).await {
                Ok(AddHostOutcome::Added { host }) => Some(host),
                _ => None,
            },
        );
        assert!(is_connected(&added.await.expect("host is added")));
        fixture.user.app.shut_down().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn systemd_host_runs_the_agent_as_a_boot_service() {
        let desktop = SshClientHome::new().expect("desktop home is created");
        let key = SshKey::generate(&desktop.ssh_path("id_ed25519"), KeyKind::Ed25519, "")
            .expect("key is generated");
        let host = SystemdHost::new(|files| {
            let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("lab/joins");
            run(Program::new("cp").arg(script).arg(files.join("run")))?;
            let hash = run(Program::new("openssl").args(["passwd", "-6", PASSWORD]))?;
            for (name, text) in [("user", USER), ("hash", hash.trim()), ("key", &key.public)] {
                std::fs::write(files.join(name), text)
                    .map_err(TestError::io("write the host's setup files"))?;
            }
            Ok(())
        })
        .expect("systemd host is prepared");
        let port = SshServer::free_port().expect("free port is found");
        let argv = host.command().expect("QEMU command line is built");
        let mut qemu = Program::new(&argv[0]);
        qemu.args(&argv[1..]);
        // `restrict=on` blocks all outbound traffic.
        let network = format!("user,restrict=on,model=virtio-net-pci,hostfwd=tcp:127.0.0.1:{port}-:22");
        qemu.args(["-nic", &network]);
        let mut process = Process::start("the emulated host", &mut qemu, &desktop.ssh_path("qemu.log"))
            .expect("QEMU starts");
        let status = host.report_path();
        let is_up = || std::fs::read_to_string(&status).is_ok_and(|status| status.contains(READY_MARKER));
        process
            .wait_ready(EMULATED_BOOT_TIMEOUT, is_up)
            .expect("sshd starts listening");

        let binaries = stripped_binaries().expect("stripped binaries are built");
        let user = DesktopUser::with_agent_binaries(
            "/nowhere/api.sock".into(),
            desktop.ssh_options(),
            binaries.path().into(),
        )
        .await;
        let console = || std::fs::read_to_string(host.console_path()).unwrap_or_default();
        let outcome = add_host_with_retry(&user, port, None).await;
        let Ok(AddHostOutcome::ConfirmHostKey { host_key: prompt }) = outcome else {
            panic!("expected a host key confirmation, got {outcome:?}\n{}", console());
        };
        let outcome = add_host_with_retry(&user, port, Some(prompt.fingerprint)).await;
        let Ok(AddHostOutcome::InstallNeeded { proposal: prompt }) = outcome else {
            panic!(
                "expected an installation prompt for a host without an agent, got {outcome:?}\n{}",
                console()
            );
        };
        assert!(
            prompt.probe.hardware_virtualization && prompt.plans[0].starts_at_boot,
            "{prompt:?}"
        );
        let installed = confirm_install(&user, &prompt, 0, Some(PASSWORD)).await;
        let Ok(Some(AddHostOutcome::Added { host: atlas })) = installed else {
            panic!("expected the host to be added, got {installed:?}\n{}", console());
        };
        assert!(is_connected(&atlas), "{:?}", atlas.connection);

        let request = UninstallRequest {
            host: atlas.id,
            keep_instances: false,
            delete_disks: true,
            password: Some(PASSWORD.to_owned()),
        };
        let removal: Result<UninstallOutcome, _> =
            user.invoke("leave", Command::AgentUninstall { request }).await;
        assert_eq!(removal.expect("host is removed"), UninstallOutcome::Uninstalled);
        let outcome = add_host_with_retry(&user, port, None).await;
        let Ok(AddHostOutcome::InstallNeeded { proposal: prompt }) = outcome else {
            panic!("expected an installation prompt after removing the agent, got {outcome:?}");
        };
        assert_eq!(prompt.probe.agent_version, None);
        user.app.shut_down().await;
    }
}
