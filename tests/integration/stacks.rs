//! Stacks as agents keep them: the order of roles, a primary that has all the work, and members that keep data. Tiny Linux stands in for a database; the ready
//! templates' own scripts have their own tests.

use std::collections::BTreeSet;

use api::{
    CreateInstance, ErrorCode, RestoreInstance, Role, ServiceMember, ServiceState, StackPlan, StackTemplate,
    StopInstance, TokenRight,
};
use millpond::contract::Command;
use support::{Desktop, host_runner, run, wait_until_async};

use crate::guest_console::output;
use crate::linked::{link, until_it_hears};
use crate::person::Person;
use crate::pool_scene::{BOOT_DEADLINE, SOON, Scene};
use crate::whole_pool::{ask, token};

/// Whichever of `db` has the page `/primary` is the primary.
const TEMPLATE: &str = r#"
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
secrets = ["password"]
script = "true"
"#;

/// All that `host-runner stack` says on a machine, whether or not it does what was asked for.
fn stack(scene: &Scene, arguments: &str, template: &str) -> String {
    let mut command = scene.machine.command("sh");
    let line = format!(r#"printf %s "$TEMPLATE" | "$0" stack {arguments} 2>&1; true"#);
    command
        .args(["-c", &line])
        .arg(host_runner().expect("it is built"));
    run(command
        .env("TEMPLATE", template)
        .env("HOME", scene.machine.folder()))
    .expect("it runs")
}

/// Waits until one of the machines says of the role `db` what is to be so.
async fn until(pool: [&Scene; 2], what: &str, mut holds: impl FnMut(&ServiceState) -> bool) -> ServiceState {
    let mut last = Vec::new();
    let waited = wait_until_async(what, BOOT_DEADLINE, async || {
        last = [pool[0].facts().await.services, pool[1].facts().await.services].concat();
        last.iter()
            .find(|seen| seen.name == "shop-db" && holds(seen))
            .cloned()
    });
    let outcome = waited.await;
    outcome.unwrap_or_else(|err| {
        let logs = pool.map(|scene| scene.agent.log()).join("\n\n");
        panic!("{err}; last seen: {last:#?}\n{logs}")
    })
}

fn both_answer(seen: &ServiceState) -> bool {
    seen.members.len() == 2 && seen.members.iter().all(|member| member.answers)
}

async fn machine_of<'a>([atlas, borea]: [&'a Scene; 2], member: &ServiceMember) -> &'a Scene {
    if atlas.facts().await.id == member.machine {
        atlas
    } else {
        borea
    }
}

/// Has a member say that it is the primary, and waits until both machines lead to it alone.
async fn promote(pool: [&Scene; 2], member: &ServiceMember) {
    let scene = machine_of(pool, member).await;
    scene.until_ready(member.instance).await;
    output(&mut scene.shell(member.instance).await, "touch /www/primary").await;
    let is_it = |one: &ServiceMember| one.instance == member.instance && one.is_primary == Some(true);
    until(pool, "it is the primary", |seen| seen.members.iter().any(is_it)).await;
    let title = format!("<h1>{}</h1>", member.name);
    for scene in pool {
        let leads = wait_until_async("the machine leads to the primary alone", SOON, async || {
            (0..8)
                .all(|_| scene.page("127.0.0.1:8080").contains(&title))
                .then_some(())
        });
        leads
            .await
            .unwrap_or_else(|err| panic!("{err}\n{}", scene.agent.log()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_start_in_their_order_a_primary_has_the_work_and_only_people_replace_a_member_with_data() {
    let (atlas, borea) = (Scene::new(), Scene::new());
    let pool = [&atlas, &borea];
    atlas.machine.connect(&borea.machine).expect("a cable");
    link(&pool).await;
    for scene in pool {
        until_it_hears(scene, 1).await;
    }
    let too_large = TEMPLATE
        .replace("members = 2", "members = 50")
        .replace("= 128", "= 4096");
    let said = stack(&atlas, "apply -", &too_large);
    assert!(said.contains("there is no place for shop-db-"), "{said}");
    let services = atlas.client.services(&atlas.context).await;
    assert_eq!(services.expect("a list"), [], "none of it is made");

    let said = stack(&atlas, "apply -", TEMPLATE);
    assert!(
        said.contains("shop-db-2") && said.contains("on its way"),
        "{said}"
    );
    let waits = |seen: &ServiceState| seen.role.as_ref().is_some_and(|role| role.waits_for == ["first"]);
    until(pool, "the second role waits", waits).await;
    let seen = until(pool, "both members answer", both_answer).await;
    let machines: BTreeSet<_> = seen.members.iter().map(|member| member.machine).collect();
    assert_eq!(machines.len(), 2, "they are far from each other");
    let said = stack(&borea, "apply -", TEMPLATE);
    assert!(said.contains("shop is as the file says"), "{said}");

    let [first, second] = [&seen.members[0], &seen.members[1]];
    let its = machine_of(pool, first).await;
    its.until_ready(first.instance).await;
    let fetched = output(
        &mut its.shell(first.instance).await,
        "wget -q -O - http://shop-first-1/",
    )
    .await;
    assert!(
        fetched.contains("<h1>shop-first-1"),
        "roles reach each other: {fetched}"
    );
    passwords_are_for_who_may_change_it(its).await;
    a_desktop_finds_another_one_a_name(its).await;

    promote(pool, first).await;
    let off = its
        .client
        .stop(&its.context, first.instance, &StopInstance::force())
        .await;
    off.expect("it is off");
    promote(pool, second).await;
    let stays =
        |seen: &ServiceState| (seen.problem.as_ref()).is_some_and(|it| it.code == ErrorCode::WrongState);
    let said = until(pool, "people are told that it stays", stays).await.problem;
    assert!(said.is_some_and(|said| said.message.starts_with("shop-db-1 does not run")));

    let mut spec = its
        .client
        .instance(&its.context, first.instance)
        .await
        .expect("it")
        .spec;
    "mine".clone_into(&mut spec.name);
    let renamed = CreateInstance {
        generation: 2,
        spec,
        start: false,
    };
    let refused = its.client.create(&its.context, first.instance, &renamed).await;
    assert!(refused.is_err_and(|err| err.to_string().contains("name of this instance cannot change")));

    its.client
        .delete(&its.context, first.instance)
        .await
        .expect("it goes");
    let is_new = |one: &ServiceMember| one.name == first.name && one.instance != first.instance;
    until(pool, "a new one has its name", |seen| {
        seen.members.iter().any(is_new)
    })
    .await;

    assert!(stack(&borea, "end shop", "").contains("shop ends"));
    let its = machine_of(pool, second).await;
    let back = wait_until_async("its data comes back", BOOT_DEADLINE, async || {
        let how = RestoreInstance::default();
        its.client.restore(&its.context, second.instance, &how).await.ok()
    });
    let back = back
        .await
        .unwrap_or_else(|err| panic!("{err}\n{}", its.agent.log()));
    assert_eq!(back.spec.placement.service, None, "as an instance of its own");
}

/// The password is in the service and in what its members are told; a token that may only look sees it in neither.
async fn passwords_are_for_who_may_change_it(scene: &Scene) {
    let said = stack(scene, "secrets shop", "");
    let password = said.split_whitespace().last().expect("a password");
    assert_eq!(password.len(), 24, "{said}");
    let looks = token(scene, &[TokenRight::Look], &[]).await;
    let changes = token(scene, &[TokenRight::Look, TokenRight::Change], &[]).await;
    for path in ["/v1/services", "/v1/instances"] {
        let (status, body) = ask(scene, Some(&looks.secret), "GET", path, "");
        assert!(
            status == 200 && body.contains("shop-db") && !body.contains(password),
            "{body}"
        );
        let (_, body) = ask(scene, Some(&changes.secret), "GET", path, "");
        assert!(body.contains(password), "{body}");
    }
}

/// The same template once more is another stack to the window, which also shows the first one's password.
async fn a_desktop_finds_another_one_a_name(scene: &Scene) {
    let desktop = Desktop::new().expect("a desktop");
    let person = Person::start(scene.machine.run_path("host-runner/api.sock"), desktop.options()).await;
    let machine = person.this_computer().await.id;
    let offered: Vec<StackTemplate> = person
        .ask("offered", Command::StackTemplates {})
        .await
        .expect("a list");
    let mut template = offered.into_iter().next().expect("one");
    "shop".clone_into(&mut template.name);
    for role in &mut template.roles {
        (role.image, role.vcpus) = ("tiny-linux".to_owned(), 1);
    }
    let plan: StackPlan = person
        .ask("plan", Command::StackPlan { machine, template })
        .await
        .expect("a plan");
    assert_eq!((plan.name.as_str(), plan.members.len()), ("shop2", 5));
    let stack = "shop".to_owned();
    let roles: Vec<Role> = person
        .ask("secrets", Command::StackSecrets { machine, stack })
        .await
        .expect("its roles");
    assert!(
        roles.iter().any(|role| role.secrets.contains_key("password")),
        "{roles:?}"
    );
}
