//! The Kubernetes stack, with one worker. A second computer on the host's LAN serves the programs and
//! container images, and runs `kubectl`.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use api::{Mib, StackTemplate};
use catalogue::stacks::TemplateFile;
use support::{AgentOptions, DebianRecipe, Process, TestHost, host_runner, run};

use super::{DeployedStack, STACK, import_image};
use crate::agent_host::AgentHost;
use crate::stack_scripts::templates::target_dir;

const TEMPLATE: &str = "host-runner/crates/shared/catalogue/stacks/kubernetes.toml";
const MIRROR: &str = "tests/integration/stack_guests/long/kubernetes/mirror.py";
const WORKLOAD: &str = "tests/integration/stack_guests/long/kubernetes/web.yaml";
const QEMU_WRAPPER: &str = "tests/integration/stack_guests/long/kubernetes/qemu-system-x86_64";
/// The version that `host-runner/tools/setup.sh` installs. The template's default has to match, or its downloads fail.
const VERSION: &str = "v1.34.3";
const RECIPE: DebianRecipe = DebianRecipe {
    name: "kubernetes",
    suite: "trixie",
    packages: "iproute2,openssh-server,sudo,systemd-resolved",
    customize_script: include_str!("kubernetes/image.sh"),
    disk_size: "3G",
};

fn source_path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file)
}

/// Returns the directory with the Kubernetes programs.
fn programs_dir() -> PathBuf {
    let installed = || target_dir().join(format!("tools/kubernetes-{VERSION}/bin"));
    let dir = std::env::var_os("MILLPOND_TEST_KUBERNETES").map_or_else(installed, PathBuf::from);
    assert!(
        dir.exists(),
        "{} is missing; run host-runner/tools/setup.sh test-long",
        dir.display()
    );
    dir
}

fn start_host() -> AgentHost {
    let netns = TestHost::new().expect("create the host");
    let installed = netns.install_binary(&source_path(QEMU_WRAPPER));
    installed.expect("install the QEMU wrapper");
    AgentHost::start(netns, AgentOptions::default())
}

fn start_mirror(computer: &TestHost, address: Ipv4Addr) -> Process {
    let mut serve = computer.command("python3");
    serve.arg(source_path(MIRROR)).arg(address.to_string());
    serve.arg(programs_dir()).arg(VERSION);
    Process::start("the mirror", &mut serve, &computer.dir().join("mirror.log")).expect("start the mirror")
}

fn template_with_mirror(address: Ipv4Addr) -> StackTemplate {
    let text = std::fs::read_to_string(source_path(TEMPLATE)).expect("read the template");
    let mut file = TemplateFile::parse(&text).expect("parse the template");
    for parameter in ["mirror", "registry"] {
        file.set(parameter, &format!("http://{address}"))
            .expect("set the parameter");
    }
    let mut template = file.into_template();
    for role in &mut template.roles {
        // The memory that a guest leaves untouched makes room in its cgroup for the translation cache.
        (role.members, role.memory_mib) = (1, Mib(3072));
    }
    template
}

/// Saves the stack's kubeconfig with the CLI, and returns its path.
fn save_kubeconfig(host: &AgentHost, server: Ipv4Addr) -> PathBuf {
    let path = host.netns.dir().join("kubeconfig");
    let mut save = host.netns.command(host_runner().expect("find the agent binary"));
    save.args(["stack", "kubeconfig", STACK, "--server", &server.to_string()]);
    run(save.arg("--output").arg(&path)).expect("save the kubeconfig");
    path
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_become_ready_and_deployment_answers_through_load_balancer() {
    let (host, computer) = (start_host(), TestHost::new().expect("create the second computer"));
    let [host_address, computer_address] = host.netns.connect(&computer).expect("connect the computers");
    let _mirror = start_mirror(&computer, computer_address);
    let template = template_with_mirror(computer_address);
    import_image(&host, &template.roles[0].image, &RECIPE).expect("import the image");
    let stack = DeployedStack::deploy_on(host, template).await;

    let kubeconfig = save_kubeconfig(&stack.host, host_address);
    let kubectl = |arguments: &[&str]| {
        let mut kubectl = computer.command(programs_dir().join("kubectl"));
        kubectl.env("KUBECONFIG", &kubeconfig).env("HOME", computer.dir());
        kubectl.env("NO_PROXY", "*").arg("--request-timeout=60s");
        run(kubectl.args(arguments)).inspect_err(|err| eprintln!("{err}"))
    };
    stack.wait_for_healthy("control", 1).await;
    stack.wait_for_healthy("worker", 1).await;
    let readiness = r#"jsonpath={.items[*].status.conditions[?(@.type=="Ready")].status}"#;
    let are_ready = async || (kubectl(&["get", "nodes", "-o", readiness]).ok()? == "True True").then_some(());
    stack.wait_for("both nodes are Ready", are_ready).await;

    let workload = source_path(WORKLOAD).display().to_string();
    let apply = async || kubectl(&["apply", "--validate=false", "-f", &workload]).ok();
    stack.wait_for("the API server accepts the workload", apply).await;
    let mut pods = BTreeSet::new();
    let both_answer = async || {
        let mut curl = computer.command("curl");
        curl.args(["-fsS", "-m", "20", "--noproxy", "*"]);
        pods.insert(run(curl.arg(format!("http://{host_address}:30080/"))).ok()?);
        (pods.len() == 2).then_some(())
    };
    stack
        .wait_for("both pods answer at the host's port", both_answer)
        .await;
    assert!(pods.iter().all(|name| name.starts_with("web-")), "{pods:?}");
}
