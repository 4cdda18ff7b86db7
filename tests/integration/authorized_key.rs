//! A machine that was added with a password is given the person's key, behind a real SSH server.

use millpond::contract::{
    AddMachine, AddMachineOutcome, Command, CommandError, LoginAnswers, MachineAddress,
};
use support::{
    AgentOptions, AgentProcess, Desktop, KeyKind, Machine, PASSWORD, Place, SshKey, SshServer,
    SshServerOptions, USER, run,
};
use uuid::Uuid;

use crate::person::Person;

/// Where `sshd` looks unless it is told otherwise.
const USUAL: &str = "AuthorizedKeysFile .ssh/authorized_keys";

struct Scene {
    // Dropped in this order: the machine goes last, and ends what still runs there.
    _server: SshServer,
    _agent: AgentProcess,
    machine: Machine,
    desktop: Desktop,
}

impl Scene {
    /// A machine whose SSH server takes passwords, and has this `config` besides.
    fn new(config: &str) -> Self {
        let machine = Machine::new().expect("a machine");
        let place = Place::Machine(&machine);
        let program = support::host_runner().expect("a built agent");
        machine.install(&program).expect("installed");
        let agent = AgentProcess::start(place, AgentOptions::default()).expect("an agent");
        run(machine.command("chmod").arg("666").arg(agent.socket())).expect("open to the user");
        let options = SshServerOptions {
            config: format!("PasswordAuthentication yes\n{config}"),
            ..SshServerOptions::default()
        };
        let server = SshServer::start(place, &options).expect("an SSH server");
        let desktop = Desktop::new().expect("a desktop");
        let address = machine.address().to_string();
        desktop.know(&address, &server).expect("known");
        Self {
            _server: server,
            _agent: agent,
            machine,
            desktop,
        }
    }

    /// What a script of the user's prints in their home folder.
    fn there(&self, script: &str) -> String {
        let mut command = self.machine.command("runuser");
        run(command.args(["-u", USER, "--", "sh", "-ec", &format!("cd ~{USER}; {script}")]))
            .unwrap_or_else(|err| panic!("{err}"))
    }

    async fn add(&self, person: &Person, answers: LoginAnswers) -> AddMachineOutcome {
        let request = AddMachine {
            address: MachineAddress::Ssh {
                host: self.machine.address().to_string(),
                user: Some(USER.into()),
                port: None,
                identity_file: None,
            },
            name: None,
            answers,
        };
        let outcome = person.ask("add", Command::MachineAdd { request }).await;
        outcome.expect("an outcome")
    }

    /// Starts the app, which knows no password; answers how adding the machine begins.
    async fn start(&self) -> (Person, AddMachineOutcome) {
        let person = Person::start("/nowhere/api.sock".into(), self.desktop.options()).await;
        let outcome = self.add(&person, LoginAnswers::default()).await;
        (person, outcome)
    }

    /// Adds the machine with the password, and has it take the key, twice.
    async fn authorize(&self) -> Result<(), CommandError> {
        let (person, AddMachineOutcome::PasswordNeeded { login, .. }) = self.start().await else {
            panic!("it asks for a password at first");
        };
        let answers = LoginAnswers {
            secrets: [(login, PASSWORD.to_owned())].into(),
            ..LoginAnswers::default()
        };
        let AddMachineOutcome::Added { machine } = self.add(&person, answers).await else {
            panic!("the password lets the person in");
        };
        let done = authorize(&person, machine.id).await;
        let done = done.and(authorize(&person, machine.id).await);
        person.app.shut_down().await;
        done
    }
}

async fn authorize(person: &Person, machine: Uuid) -> Result<(), CommandError> {
    person.ask("key", Command::MachineKeyAuthorize { machine }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn who_had_no_key_is_asked_for_no_password_at_the_next_start() {
    let scene = Scene::new(USUAL);
    scene.there("rmdir .ssh");
    scene.authorize().await.expect("the key is taken");
    assert_eq!(scene.there("stat -c %a .ssh .ssh/authorized_keys"), "700\n600\n");
    let (person, outcome) = scene.start().await;
    assert!(matches!(outcome, AddMachineOutcome::Added { .. }), "{outcome:?}");
    person.app.shut_down().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_gets_one_line_of_its_own_behind_the_others_whatever_is_said_of_it() {
    let scene = Scene::new(USUAL);
    let key = SshKey::make(&scene.desktop.ssh_path("id_ed25519"), KeyKind::Ed25519, "secret").expect("a key");
    let line = format!(r#"{} Ada's "$(laptop)" \n *"#, key.public);
    std::fs::write(scene.desktop.ssh_path("id_ed25519.pub"), &line).expect("written");
    scene.there("printf '# no end of line' > .ssh/authorized_keys");
    scene
        .authorize()
        .await
        .expect("a key with a passphrase is taken, too");
    assert_eq!(
        scene.there("cat .ssh/authorized_keys"),
        format!("# no end of line\n{line}\n")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn it_is_told_where_the_key_cannot_be_kept_or_is_not_enough() {
    let no_keys = Scene::new("PubkeyAuthentication no");
    let no_file = Scene::new(USUAL);
    no_file.there("chmod 500 .ssh");
    for (scene, why) in [(no_keys, "key_not_enough"), (no_file, "key_not_kept")] {
        let refused = scene.authorize().await.expect_err("a refusal");
        assert_eq!(refused.error.details["why"], why.into(), "{refused:?}");
    }
}
