//! Stacks on real agents: role start order, routing to the primary, and stateful members.
//!
//! Tiny Linux stands in for a database. The scripts of the built-in templates are tested separately.

use std::collections::BTreeSet;

use api::{
    CreateInstance, ErrorCode, RestoreInstance, Role, ServiceMember, ServiceState, StackPlan, StackTemplate,
    StopInstance, TokenRight,
};
use millpond_backend::commands::Command;
use support::{SshClientHome, host_runner, run, wait_until_async};

use crate::agent_host::{AgentHost, BOOT_TIMEOUT, SETTLE_TIMEOUT};
use crate::cluster_setup::{form_cluster, wait_for_peers};
use crate::desktop_user::DesktopUser;
use crate::guest_console::run_in_guest;
use crate::pool_api::{create_token, pool_request};

/// A two-role stack. The `db` member that serves `/primary` is the primary.
pub const TEMPLATE: &str = r#"
version = 1
name = "shop"

[[roles]]
name = "first"
members = 1
image = "tiny-linux"
vcpus = 1
memory_mib = 128
disk_mib = 64
member_port = 80
script = "true"

[[roles]]
name = "db"
members = 2
after = ["first"]
image = "tiny-linux"
vcpus = 1
memory_mib = 128
disk_mib = 64
keeps_data = true
port = 8080
member_port = 80
check_port = 80
check_path = "/"
primary_path = "/primary"
secrets = ["password", "unshared-kubernetes-ca"]
script = "true"
"#;

/// Runs `millpondctl stack` on the host with `template` on stdin. Returns stdout and stderr, even if the
/// command fails.
fn run_stack_command(host: &AgentHost, arguments: &str, template: &str) -> String {
    let mut command = host.netns.command("sh");
    let line = format!(r#"printf %s "$TEMPLATE" | "$0" stack {arguments} 2>&1; true"#);
    command
        .args(["-c", &line])
        .arg(host_runner().expect("agent binary is built"));
    run(command.env("TEMPLATE", template).env("HOME", host.netns.dir())).expect("shell runs")
}

/// Waits until either host reports a state for the `db` role that satisfies `condition`.
async fn wait_for_db_role(
    pool: [&AgentHost; 2],
    description: &str,
    mut condition: impl FnMut(&ServiceState) -> bool,
) -> ServiceState {
    let mut last = Vec::new();
    let wait = wait_until_async(description, BOOT_TIMEOUT, async || {
        last = [pool[0].info().await.services, pool[1].info().await.services].concat();
        last.iter()
            .find(|state| state.name == "shop-db" && condition(state))
            .cloned()
    });
    let outcome = wait.await;
    outcome.unwrap_or_else(|err| {
        let logs = pool.map(|host| host.agent.log()).join("\n\n");
        panic!("{err}; last seen: {last:#?}\n{logs}")
    })
}

fn both_healthy(state: &ServiceState) -> bool {
    state.members.len() == 2 && state.members.iter().all(|member| member.answers)
}

async fn host_of<'a>([atlas, borea]: [&'a AgentHost; 2], member: &ServiceMember) -> &'a AgentHost {
    if atlas.info().await.id == member.machine {
        atlas
    } else {
        borea
    }
}

/// Makes a member report itself as the primary, and waits until both hosts forward only to it.
async fn promote(pool: [&AgentHost; 2], member: &ServiceMember) {
    let host = host_of(pool, member).await;
    host.wait_until_ready(member.instance).await;
    run_in_guest(&mut host.shell(member.instance).await, "touch /www/primary").await;
    let is_new_primary = |candidate: &ServiceMember| {
        candidate.instance == member.instance && candidate.is_primary == Some(true)
    };
    wait_for_db_role(pool, "the member is the primary", |state| {
        state.members.iter().any(is_new_primary)
    })
    .await;
    let title = format!("<h1>{}</h1>", member.name);
    for host in pool {
        let forwarded = wait_until_async(
            "the host forwards only to the primary",
            SETTLE_TIMEOUT,
            async || {
                (0..8)
                    .all(|_| host.http_get("127.0.0.1:8080").contains(&title))
                    .then_some(())
            },
        );
        forwarded
            .await
            .unwrap_or_else(|err| panic!("{err}\n{}", host.agent.log()));
    }
}

async fn check_oversized_stack_is_refused(host: &AgentHost) {
    let too_large = TEMPLATE
        .replace("members = 2", "members = 50")
        .replace("= 128", "= 4096");
    let report = run_stack_command(host, "apply -", &too_large);
    assert!(report.contains("cannot place shop-db-"), "{report}");
    let services = host.client.services(&host.context).await;
    assert_eq!(
        services.expect("services are listed"),
        [],
        "a refused stack must create no service"
    );
}

async fn check_member_cannot_be_renamed(host: &AgentHost, member: &ServiceMember) {
    let mut spec = host
        .client
        .instance(&host.context, member.instance)
        .await
        .expect("stopped member still exists")
        .spec;
    "mine".clone_into(&mut spec.name);
    let renamed = CreateInstance {
        generation: 2,
        spec,
        start: false,
    };
    let refused = host.client.create(&host.context, member.instance, &renamed).await;
    assert!(refused.is_err_and(|err| {
        err.to_string()
            .contains("cannot change the name of this instance")
    }));
}

/// The password appears in the service and in its members' cloud-init settings. Checks that a read-only token
/// sees it in neither.
async fn check_secrets_need_write_access(host: &AgentHost) {
    let output = run_stack_command(host, "secrets shop", "");
    let password = output
        .split_whitespace()
        .skip_while(|word| *word != "password")
        .nth(1)
        .expect("output contains a password");
    assert_eq!(password.len(), 24, "{output}");
    let read_token = create_token(host, &[TokenRight::Look], &[]).await;
    let write_token = create_token(host, &[TokenRight::Look, TokenRight::Change], &[]).await;
    for path in ["/v1/services", "/v1/instances"] {
        let (status, body) = pool_request(host, Some(&read_token.secret), "GET", path, "");
        assert!(
            status == 200 && body.contains("shop-db") && !body.contains(password),
            "{body}"
        );
        let (_, body) = pool_request(host, Some(&write_token.secret), "GET", path, "");
        assert!(body.contains(password), "{body}");
    }
}

async fn check_kubeconfig_points_at_host(host: &AgentHost) {
    let kubeconfig = run_stack_command(host, "kubeconfig shop", "");
    let server = format!("https://{}:8080", host.info().await.addresses[0]);
    assert!(kubeconfig.contains(&server), "{kubeconfig}");
}

/// Checks that the desktop app gives a second stack from the same template a new name, and can show the first
/// stack's password and kubeconfig.
async fn check_desktop_stack_commands(host: &AgentHost) {
    let desktop = SshClientHome::new().expect("desktop home is created");
    let user = DesktopUser::start(host.netns.run_path("host-runner/api.sock"), desktop.ssh_options()).await;
    let host_id = user.local_host().await.id;
    let templates: Vec<StackTemplate> = user
        .invoke("offered", Command::StackTemplates {})
        .await
        .expect("stack templates are listed");
    let mut template = templates.into_iter().next().expect("a built-in template exists");
    "shop".clone_into(&mut template.name);
    for role in &mut template.roles {
        (role.image, role.vcpus) = ("tiny-linux".to_owned(), 1);
    }
    let plan: StackPlan = user
        .invoke(
            "plan",
            Command::StackPlan {
                host: host_id,
                template,
            },
        )
        .await
        .expect("stack is planned");
    assert_eq!((plan.name.as_str(), plan.members.len()), ("shop2", 5));
    let stack = "shop".to_owned();
    let roles: Vec<Role> = user
        .invoke("secrets", Command::StackSecrets { host: host_id, stack })
        .await
        .expect("secrets are returned");
    assert!(
        roles.iter().any(|role| role.secrets.contains_key("password")),
        "{roles:?}"
    );
    let command = Command::StackKubeconfig {
        host: host_id,
        stack: "shop".to_owned(),
        server: "atlas".to_owned(),
    };
    let kubeconfig: String = (user.invoke("kubeconfig", command).await).expect("kubeconfig is issued");
    assert!(kubeconfig.contains("https://atlas:8080"), "{kubeconfig}");
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn stack_orders_roles_routes_to_primary_and_keeps_stateful_members() {
        let (atlas, borea) = (AgentHost::new(), AgentHost::new());
        let pool = [&atlas, &borea];
        atlas.netns.connect(&borea.netns).expect("hosts are connected");
        form_cluster(&pool).await;
        for host in pool {
            wait_for_peers(host, 1).await;
        }
        check_oversized_stack_is_refused(&atlas).await;
        let report = run_stack_command(&atlas, "apply - --set mirror=x", TEMPLATE);
        assert!(report.contains("has no parameter \"mirror\""), "{report}");

        let report = run_stack_command(&atlas, "apply -", TEMPLATE);
        assert!(
            report.contains("shop-db-2") && report.contains("applying stack shop"),
            "{report}"
        );
        let is_waiting = |state: &ServiceState| {
            state
                .role
                .as_ref()
                .is_some_and(|role| role.waits_for == ["first"])
        };
        wait_for_db_role(pool, "the second role is waiting for the first", is_waiting).await;
        let state = wait_for_db_role(pool, "both members are healthy", both_healthy).await;
        let host_ids: BTreeSet<_> = state.members.iter().map(|member| member.machine).collect();
        assert_eq!(host_ids.len(), 2, "members must be spread across hosts");
        let report = run_stack_command(&borea, "apply -", TEMPLATE);
        assert!(report.contains("stack shop is up to date"), "{report}");

        let [first, second] = [&state.members[0], &state.members[1]];
        let member_host = host_of(pool, first).await;
        member_host.wait_until_ready(first.instance).await;
        let fetched = run_in_guest(
            &mut member_host.shell(first.instance).await,
            "wget -q -O - http://shop-first-1/",
        )
        .await;
        assert!(
            fetched.contains("<h1>shop-first-1"),
            "roles must reach each other: {fetched}"
        );
        check_secrets_need_write_access(member_host).await;
        check_kubeconfig_points_at_host(member_host).await;
        check_desktop_stack_commands(member_host).await;

        promote(pool, first).await;
        let stopped = member_host
            .client
            .stop(&member_host.context, first.instance, &StopInstance::force())
            .await;
        stopped.expect("stop is accepted");
        promote(pool, second).await;
        let reports_stopped_member = |state: &ServiceState| {
            (state.problem.as_ref()).is_some_and(|problem| problem.code == ErrorCode::WrongState)
        };
        let report = wait_for_db_role(
            pool,
            "the stopped member is reported instead of replaced",
            reports_stopped_member,
        )
        .await
        .problem;
        assert!(report.is_some_and(|report| report.message.starts_with("shop-db-1 is not running")));

        check_member_cannot_be_renamed(member_host, first).await;

        member_host
            .client
            .delete(&member_host.context, first.instance)
            .await
            .expect("delete is accepted");
        let is_new =
            |candidate: &ServiceMember| candidate.name == first.name && candidate.instance != first.instance;
        wait_for_db_role(pool, "a new member has the same name", |state| {
            state.members.iter().any(is_new)
        })
        .await;

        assert!(run_stack_command(&borea, "delete shop", "").contains("deleted stack shop"));
        let member_host = host_of(pool, second).await;
        let restored = wait_until_async(
            "the member is restored from the recycle bin",
            BOOT_TIMEOUT,
            async || {
                let request = RestoreInstance::default();
                member_host
                    .client
                    .restore(&member_host.context, second.instance, &request)
                    .await
                    .ok()
            },
        );
        let restored = restored
            .await
            .unwrap_or_else(|err| panic!("{err}\n{}", member_host.agent.log()));
        assert_eq!(
            restored.spec.placement.service, None,
            "a restored member must be a standalone instance"
        );
    }
}
