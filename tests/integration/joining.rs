//! Machines that only have SSH get their agent from the app: clean Debians of their own, behind real SSH servers.

use std::path::{Path, PathBuf};
use std::process::Command as Program;
use std::time::Duration;

use api::ErrorCode;
use millpond::contract::{
    AddMachine, AddMachineOutcome, Command, CommandError, InstallAnswer, InstallQuestion, InstallRights,
    InstallWay, LeaveMachine, LeaveOutcome, LoginAnswers, MachineAddress, PoolMachine,
};
use packages::AgentPrograms;
use support::{
    AgentOptions, AgentProcess, DebianRoot, Desktop, Inputs, KeyKind, Machine, PASSWORD, Place, Process,
    Record, SshKey, SshServer, SshServerOptions, Trouble, USER, debian_release_of, run, wait_until_async,
};

use crate::person::{Person, is_connected};
use crate::systemd_machine::{PROGRAMS, SystemdMachine, stripped_programs};

const DEBIAN_12: DebianRoot = DebianRoot::clean("bookworm");
const DEBIAN_13: DebianRoot = DebianRoot::clean("trixie");

/// How soon a machine is back in the picture. What is sent there are programs with all that a debugger reads, ten times as large as a release, beside other tests.
const JOIN_DEADLINE: Duration = Duration::from_secs(240);

/// Room for what is installed.
const DISK_MIB: u32 = 2000;

/// The folders of the app's part in it.
const SOURCES: [&str; 4] = [
    "host-runner/api/src/client/ssh",
    "host-runner/packages/src",
    "src-tauri/src/joining",
    "src-tauri/src/machines",
];

/// The source files of a folder.
fn rust_files(folder: &str) -> Vec<String> {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let entries = std::fs::read_dir(repository.join(folder))
        .expect("a folder of sources")
        .flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    let mut files: Vec<String> = names
        .filter(|name| {
            Path::new(name)
                .extension()
                .is_some_and(|extension| extension == "rs")
        })
        .map(|name| format!("{folder}/{name}"))
        .collect();
    files.sort();
    files
}

/// What decides how it goes that a machine joins.
fn inputs() -> Inputs {
    let scripts = ["install.sh", "leave.sh", "look.sh"].map(|name| format!("src-tauri/src/joining/{name}"));
    let packaged = ["postinst", "prerm", "postrm"].map(|name| format!("host-runner/packages/agent/{name}"));
    Inputs::default()
        .programs(PROGRAMS)
        .files([file!()])
        .files(scripts)
        .files(packaged)
        .files(SOURCES.into_iter().flat_map(rust_files))
        .answer("Debian 12", || debian_release_of(DEBIAN_12.suite))
        .answer("Debian 13", || debian_release_of(DEBIAN_13.suite))
}

struct Scene {
    person: Person,
    // Dropped in this order: the machine goes last, and ends what still runs there.
    server: SshServer,
    machine: Machine,
    desktop: Desktop,
    /// Who may log in.
    key: String,
}

/// A machine with this system, whose SSH server lets the person in with their key as [`USER`]; `prepare` is run there by root before.
async fn scene(debian: DebianRoot, disk_mib: u32, prepare: &str) -> Scene {
    let desktop = Desktop::new().expect("a desktop");
    let key = SshKey::make(&desktop.ssh_path("id_ed25519"), KeyKind::Ed25519, "").expect("a key");
    let target = Path::new(env!("CARGO_TARGET_TMPDIR"))
        .parent()
        .expect("the target directory");
    let root = debian.folder(target).expect("a Debian");
    let machine = Machine::with_system(&root, disk_mib).expect("a machine");
    run(machine.command("sh").args(["-ec", prepare])).expect("prepared");
    let options = SshServerOptions {
        authorized: vec![key.public.clone()],
        ..SshServerOptions::default()
    };
    let server = SshServer::start(Place::Machine(&machine), &options).expect("an SSH server");
    desktop
        .know(&machine.address().to_string(), &server)
        .expect("known");
    let person = Person::bringing("/nowhere/api.sock".into(), desktop.options(), programs()).await;
    Scene {
        person,
        server,
        machine,
        desktop,
        key: key.public,
    }
}

/// Where the build has put the agent's programs.
fn programs() -> PathBuf {
    let program = support::host_runner().expect("a built agent");
    program.parent().expect("a folder").to_owned()
}

/// Adds a machine as [`USER`], whose host key has this fingerprint.
async fn add(
    person: &Person,
    host: &str,
    port: Option<u16>,
    accepted: Option<String>,
) -> Result<AddMachineOutcome, CommandError> {
    let request = AddMachine {
        address: MachineAddress::Ssh {
            host: host.into(),
            user: Some(USER.into()),
            port,
            identity_file: None,
        },
        name: None,
        answers: LoginAnswers {
            accepted_fingerprints: accepted.into_iter().collect(),
            ..LoginAnswers::default()
        },
    };
    person.ask("add", Command::MachineAdd { request }).await
}

/// Says yes to a plan.
async fn says_yes(
    person: &Person,
    question: &InstallQuestion,
    plan: u32,
    password: Option<&str>,
) -> Result<Option<AddMachineOutcome>, CommandError> {
    let answer = InstallAnswer {
        question: question.id,
        plan,
        password: password.map(str::to_owned),
    };
    let command = Command::MachineInstall { answer };
    person.ask("install", command).await
}

impl Scene {
    async fn is_asked(&self) -> InstallQuestion {
        match add(&self.person, &self.machine.address().to_string(), None, None).await {
            Ok(AddMachineOutcome::InstallNeeded { question }) => question,
            other => panic!(
                "a machine without an agent is a question, not {other:?}\n{}",
                self.server.log()
            ),
        }
    }

    async fn joins(&self, question: &InstallQuestion, plan: u32, password: Option<&str>) -> PoolMachine {
        match says_yes(&self.person, question, plan, password).await {
            Ok(Some(AddMachineOutcome::Added { machine })) => machine,
            other => panic!("the machine joins, not {other:?}\n{}", self.server.log()),
        }
    }

    /// What there is of an agent, and of its installation.
    fn left(&self) -> String {
        self.there(
            "ls -d /usr/bin/host-runner /usr/bin/microvm /var/lib/millpond /run/host-runner /opt/millpond 2>/dev/null
            getent group millpond; getent passwd millpond-guest; true",
        )
    }

    /// What a command there prints.
    fn there(&self, script: &str) -> String {
        run(self.machine.command("sh").args(["-c", script])).unwrap_or_else(|err| panic!("{err}"))
    }
}

/// Who may change the machine with their password.
const SUDO: &str = "echo 'miller ALL=(ALL) ALL' > /etc/sudoers.d/miller";
/// The same where all that guests run on is there already, as far as anybody looks.
const SUDO_AND_HELPERS: &str = "echo 'miller ALL=(ALL) ALL' > /etc/sudoers.d/miller
for file in qemu-system-x86_64 qemu-img passt xz zstd; do ln -sf /bin/true /usr/bin/$file; done
for file in nft dnsmasq; do ln -sf /bin/true /usr/sbin/$file; done
ln -sf /bin/true /bin/busybox; mkdir -p /usr/share/OVMF";

#[tokio::test(flavor = "multi_thread")]
async fn a_clean_debian_joins_after_a_look_a_password_and_a_yes() {
    let Some(record) = Record::unless_passed(inputs()) else {
        return;
    };
    for (debian, name) in [(DEBIAN_12, "bookworm"), (DEBIAN_13, "trixie")] {
        let scene = scene(debian, DISK_MIB, SUDO).await;
        let question = scene.is_asked().await;
        assert!(question.look.os.contains(name), "{:?}", question.look);
        let plan = &question.plans[0];
        assert_eq!(
            (plan.way, plan.rights),
            (InstallWay::Package, InstallRights::SudoPassword)
        );
        assert!(plan.packages.contains(&"qemu-system-x86".to_owned()), "{plan:?}");
        assert_eq!(scene.left(), "", "a look changes nothing");

        let refused = says_yes(&scene.person, &question, 0, Some("wrong")).await;
        let Ok(Some(AddMachineOutcome::InstallNeeded { question })) = refused else {
            panic!("a wrong password is asked for again: {refused:?}");
        };
        assert!(question.refused.is_some());
        let machine = scene.joins(&question, 0, Some(PASSWORD)).await;
        assert!(is_connected(&machine), "{:?}", machine.link);
        let host = machine.host.expect("facts");
        assert!(
            host.privileged && !host.engines.is_empty(),
            "{:?}",
            host.capabilities
        );
        assert_eq!(scene.there("dpkg --verify millpond-agent"), "");
        assert!(scene.there("id -nG miller").contains("millpond"));
        let doctor = scene.there("runuser -l miller -c 'host-runner doctor'; true");
        assert!(doctor.contains("/var/lib/millpond"), "{doctor}");
        scene.person.app.shut_down().await;
    }
    record.passed();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_that_does_not_start_makes_way_for_the_one_before_and_a_machine_that_leaves_is_clean() {
    let Some(record) = Record::unless_passed(inputs()) else {
        return;
    };
    let scene = scene(DEBIAN_13, DISK_MIB, SUDO_AND_HELPERS).await;
    let question = scene.is_asked().await;
    let machine = scene.joins(&question, 0, Some(PASSWORD)).await;

    let broken = tempfile::tempdir().expect("a folder");
    for name in PROGRAMS {
        std::fs::copy("/bin/false", broken.path().join(name)).expect("a program that ends at once");
    }
    let package = AgentPrograms::read(broken.path()).and_then(|programs| programs.package("9.9.9"));
    std::fs::write(broken.path().join("agent.deb"), package.expect("a package")).expect("written");
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../src-tauri/src/joining/install.sh");
    std::fs::copy(script, broken.path().join("script")).expect("the script");
    let folder = broken.path().display();
    let told = scene.there(&format!(
        "sum=$(sha256sum {folder}/agent.deb); sh {folder}/script package {folder}/agent.deb ${{sum%% *}} 9.9.9 miller 0; true"
    ));
    assert!(told.contains("millpond failed went_back"), "{told}");
    let back = scene
        .person
        .until("the machine is connected again", JOIN_DEADLINE, |picture| {
            let now = picture.machines.iter().find(|now| now.id == machine.id)?;
            is_connected(now).then(|| now.clone())
        });
    assert_eq!(
        back.await.host.map(|host| host.id),
        machine.host.map(|host| host.id)
    );

    let leave = |password: Option<&str>| Command::MachineLeave {
        request: LeaveMachine {
            machine: machine.id,
            leave_instances: false,
            delete_disks: true,
            password: password.map(str::to_owned),
        },
    };
    let asked: LeaveOutcome = scene.person.ask("leave-1", leave(None)).await.expect("asked");
    assert_eq!(asked, LeaveOutcome::PasswordNeeded { refused: None });
    let left: LeaveOutcome = scene
        .person
        .ask("leave-2", leave(Some(PASSWORD)))
        .await
        .expect("left");
    assert_eq!(left, LeaveOutcome::Left);
    assert_eq!(scene.left(), "", "nothing of it is left");
    scene.person.app.shut_down().await;
    record.passed();
}

#[tokio::test(flavor = "multi_thread")]
async fn who_may_not_change_the_machine_gets_an_agent_of_their_own() {
    let Some(record) = Record::unless_passed(inputs()) else {
        return;
    };
    let scene = scene(DEBIAN_13, DISK_MIB, "true").await;
    // Behind a jump host, whose own network it is in.
    let behind = SshServerOptions {
        port: 2201,
        listen: "127.0.0.1",
        authorized: vec![scene.key.clone()],
        ..SshServerOptions::default()
    };
    let inner = SshServer::start(Place::Machine(&scene.machine), &behind).expect("an SSH server");
    scene.desktop.know("[127.0.0.1]:2201", &inner).expect("known");
    let jump = format!(
        "Host inner\n HostName 127.0.0.1\n Port 2201\n ProxyJump {USER}@{}\n",
        scene.machine.address()
    );
    scene.desktop.write_ssh("config", &jump).expect("a configuration");
    let asked = add(&scene.person, "inner", None, None).await;
    let Ok(AddMachineOutcome::InstallNeeded { question }) = asked else {
        panic!("a machine without an agent is a question, not {asked:?}");
    };
    let own = question
        .plans
        .iter()
        .position(|plan| plan.way == InstallWay::Home);
    let own = u32::try_from(own.expect("a plan without sudo")).expect("a small number");
    let machine = scene.joins(&question, own, None).await;
    assert!(!machine.host.expect("facts").privileged);
    let request = LeaveMachine {
        machine: machine.id,
        leave_instances: false,
        delete_disks: true,
        password: None,
    };
    let left: LeaveOutcome = scene
        .person
        .ask("leave", Command::MachineLeave { request })
        .await
        .expect("left");
    assert_eq!(left, LeaveOutcome::Left);
    assert_eq!(
        scene.there("find /home/miller -path '*millpond*' -o -name 'host-runner*'"),
        ""
    );
    scene.person.app.shut_down().await;
    record.passed();
}

#[tokio::test(flavor = "multi_thread")]
async fn two_desktops_that_add_one_machine_at_once_both_have_it_with_one_agent() {
    let Some(record) = Record::unless_passed(inputs()) else {
        return;
    };
    let scene = scene(DEBIAN_13, DISK_MIB, SUDO_AND_HELPERS).await;
    let host = scene.machine.address().to_string();
    let other = Person::bringing("/nowhere/api.sock".into(), scene.desktop.options(), programs()).await;
    let question = scene.is_asked().await;
    let asked = add(&other, &host, None, None).await;
    let Ok(AddMachineOutcome::InstallNeeded { question: same }) = asked else {
        panic!("both are asked, not {asked:?}");
    };
    let (first, second) = tokio::join!(
        says_yes(&scene.person, &question, 0, Some(PASSWORD)),
        says_yes(&other, &same, 0, Some(PASSWORD))
    );
    let joined = |outcome: &Result<_, _>| matches!(outcome, Ok(Some(AddMachineOutcome::Added { .. })));
    assert!(joined(&first) || joined(&second), "{first:?}\n{second:?}");
    let mut agents = Vec::new();
    for (person, outcome) in [(&scene.person, first), (&other, second)] {
        let machine = match outcome {
            Ok(Some(AddMachineOutcome::Added { machine })) => machine,
            // Who came second adds a machine that has its agent by now.
            _ => match add(person, &host, None, None).await {
                Ok(AddMachineOutcome::Added { machine }) => machine,
                again => panic!("it has its agent by now: {again:?}"),
            },
        };
        assert!(is_connected(&machine), "{:?}", machine.link);
        agents.push(machine.host.expect("facts").id);
    }
    assert_eq!(agents[0], agents[1], "one machine");
    // A program that an agent starts is an agent itself until it becomes that program.
    let mut agents = String::new();
    let alone = wait_until_async("there is one agent", JOIN_DEADLINE, async || {
        agents = scene.there(
            r#"own=$(readlink /proc/self/ns/mnt)
            for process in /proc/[0-9]*; do
              case $(readlink "$process/exe") in */host-runner*) ;; *) continue ;; esac
              [ "$(readlink "$process/ns/mnt")" != "$own" ] || echo "$process $(tr '\0' ' ' <"$process/cmdline")"
            done"#,
        );
        (agents.lines().count() == 1).then_some(())
    });
    let alone = alone.await;
    alone.unwrap_or_else(|err| panic!("{err}, not {agents}"));
    other.app.shut_down().await;
    scene.person.app.shut_down().await;
    record.passed();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_that_accepts_and_never_answers_keeps_nobody_from_the_others() {
    let desktop = Desktop::new().expect("a desktop");
    let key = SshKey::make(&desktop.ssh_path("id_ed25519"), KeyKind::Ed25519, "").expect("a key");
    let options = SshServerOptions {
        authorized: vec![key.public],
        ..SshServerOptions::default()
    };
    let mut good = Vec::new();
    for _machine in 0..2 {
        let machine = Machine::new().expect("a machine");
        let place = Place::Machine(&machine);
        machine
            .install(&support::host_runner().expect("a built agent"))
            .expect("installed");
        let agent = AgentProcess::start(place, AgentOptions::default()).expect("an agent");
        let server = SshServer::start(place, &options).expect("an SSH server");
        desktop
            .know(&machine.address().to_string(), &server)
            .expect("known");
        // Dropped in this order: the machine goes last.
        good.push((agent, server, machine));
    }
    let person = Person::start("/nowhere/api.sock".into(), desktop.options()).await;
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = silent.local_addr().expect("an address").port();
    let addresses: Vec<String> = good
        .iter()
        .map(|(_, _, machine)| machine.address().to_string())
        .collect();
    let as_root = |host: &str| AddMachine {
        address: MachineAddress::Ssh {
            host: host.to_owned(),
            user: Some("root".to_owned()),
            port: None,
            identity_file: None,
        },
        name: None,
        answers: LoginAnswers::default(),
    };
    let join = async |host: &str| {
        let request = as_root(host);
        person
            .ask::<AddMachineOutcome>("add", Command::MachineAdd { request })
            .await
    };
    let (never, first, second) = tokio::join!(
        add(&person, "127.0.0.1", Some(port), None),
        join(&addresses[0]),
        join(&addresses[1])
    );
    let never = never.expect_err("it says nothing");
    assert_eq!(never.error.code, ErrorCode::TimedOut, "{never:?}");
    for joined in [first, second] {
        assert!(
            matches!(&joined, Ok(AddMachineOutcome::Added { machine }) if is_connected(machine)),
            "{joined:?}"
        );
    }
    person.app.shut_down().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_is_told_before_anything_is_sent_and_a_cut_link_hinders_nothing_that_has_begun() {
    let Some(record) = Record::unless_passed(inputs()) else {
        return;
    };
    let prepare = format!("{SUDO_AND_HELPERS}\nfallocate -l {}M /fill", DISK_MIB - 100);
    let scene = scene(DEBIAN_13, DISK_MIB, &prepare).await;
    let host = scene.machine.address().to_string();
    let full = add(&scene.person, &host, None, None)
        .await
        .expect_err("the disk is full");
    assert_eq!(full.error.details["why"], "disk".into(), "{full:?}");
    scene.there("rm /fill");

    let question = scene.is_asked().await;
    let begun = wait_until_async("the agent is being installed", JOIN_DEADLINE, async || {
        scene
            .there("ls /usr/bin/host-runner 2>/dev/null; true")
            .contains("host-runner")
            .then_some(())
    });
    let (cut_off, ()) = tokio::join!(says_yes(&scene.person, &question, 0, Some(PASSWORD)), async {
        begun.await.expect("begun");
        scene.machine.cut_link().expect("cut");
    });
    assert!(cut_off.is_err(), "{cut_off:?}");
    scene.machine.restore_link().expect("restored");
    let joined = wait_until_async(
        "the machine has done it by itself",
        JOIN_DEADLINE,
        async || match add(&scene.person, &host, None, None).await {
            Ok(AddMachineOutcome::Added { machine }) => Some(machine),
            _ => None,
        },
    );
    assert!(is_connected(&joined.await.expect("joined")));
    scene.person.app.shut_down().await;
    record.passed();
}

/// What the machine with systemd says once its SSH server listens.
const UP: &str = "up";
/// It boots on an emulated processor, beside other tests.
const UP_DEADLINE: Duration = Duration::from_secs(300);

/// Adds the emulated machine as who has seen that it is slow does: once more where the first connection took too long.
async fn add_slow(
    person: &Person,
    port: u16,
    accepted: Option<String>,
) -> Result<AddMachineOutcome, CommandError> {
    wait_until_async("the machine answers in time", UP_DEADLINE, async || {
        let asked = add(person, "127.0.0.1", Some(port), accepted.clone()).await;
        let too_slow = matches!(&asked, Err(err) if err.error.code == ErrorCode::TimedOut);
        (!too_slow).then_some(asked)
    })
    .await
    .expect("an answer")
}

#[tokio::test(flavor = "multi_thread")]
async fn on_a_machine_with_systemd_the_agent_is_a_service_that_starts_with_it() {
    let inputs = inputs()
        .files(["tests/integration/systemd_machine.rs", "tests/lab/joins"])
        .packages(["qemu-system-x86"]);
    let Some(record) = Record::unless_passed(inputs) else {
        return;
    };
    let desktop = Desktop::new().expect("a desktop");
    let key = SshKey::make(&desktop.ssh_path("id_ed25519"), KeyKind::Ed25519, "").expect("a key");
    let machine = SystemdMachine::new(|files| {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("lab/joins");
        run(Program::new("cp").arg(script).arg(files.join("run")))?;
        let hash = run(Program::new("openssl").args(["passwd", "-6", PASSWORD]))?;
        for (name, text) in [("user", USER), ("hash", hash.trim()), ("key", &key.public)] {
            std::fs::write(files.join(name), text).map_err(Trouble::io("write what the machine gets"))?;
        }
        Ok(())
    })
    .expect("a machine");
    let port = SshServer::free_port().expect("a port");
    let words = machine.command().expect("its command");
    let mut qemu = Program::new(&words[0]);
    qemu.args(&words[1..]);
    // Nothing leads out of it.
    let network = format!("user,restrict=on,model=virtio-net-pci,hostfwd=tcp:127.0.0.1:{port}-:22");
    qemu.args(["-nic", &network]);
    let mut process =
        Process::start("the machine", &mut qemu, &desktop.ssh_path("qemu.log")).expect("started");
    let told = machine.told_path();
    let is_up = || std::fs::read_to_string(&told).is_ok_and(|told| told.contains(UP));
    process
        .wait_up(UP_DEADLINE, is_up)
        .expect("its SSH server listens");

    let programs = stripped_programs().expect("programs");
    let person = Person::bringing(
        "/nowhere/api.sock".into(),
        desktop.options(),
        programs.path().into(),
    )
    .await;
    let console = || std::fs::read_to_string(machine.console_path()).unwrap_or_default();
    let asked = add_slow(&person, port, None).await;
    let Ok(AddMachineOutcome::ConfirmHostKey { question }) = asked else {
        panic!("an unknown host key is a question, not {asked:?}\n{}", console());
    };
    let asked = add_slow(&person, port, Some(question.fingerprint)).await;
    let Ok(AddMachineOutcome::InstallNeeded { question }) = asked else {
        panic!(
            "a machine without an agent is a question, not {asked:?}\n{}",
            console()
        );
    };
    assert!(
        question.look.hardware_virtualization && question.plans[0].starts_with_machine,
        "{question:?}"
    );
    let joined = says_yes(&person, &question, 0, Some(PASSWORD)).await;
    let Ok(Some(AddMachineOutcome::Added { machine: atlas })) = joined else {
        panic!("the machine joins, not {joined:?}\n{}", console());
    };
    assert!(is_connected(&atlas), "{:?}", atlas.link);

    let request = LeaveMachine {
        machine: atlas.id,
        leave_instances: false,
        delete_disks: true,
        password: Some(PASSWORD.to_owned()),
    };
    let left: Result<LeaveOutcome, _> = person.ask("leave", Command::MachineLeave { request }).await;
    assert_eq!(left.expect("it leaves"), LeaveOutcome::Left);
    let asked = add_slow(&person, port, None).await;
    let Ok(AddMachineOutcome::InstallNeeded { question }) = asked else {
        panic!("nothing is left of the agent, not {asked:?}");
    };
    assert_eq!(question.look.agent, None);
    person.app.shut_down().await;
    record.passed();
}
