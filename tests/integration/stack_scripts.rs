//! The scripts of the ready stacks, as they stand in their files: with Debian's packages under Debian's systemd, and without an agent or guests.

mod members;
pub mod templates;

use serde_json::Value;
use support::{Inputs, Record, Trouble, USER, debian_release_of};

use self::members::{Stack, secret, until};
use self::templates::{JOB, POSTGRESQL, SPARK, template, wheels};

const ETCD: [&str; 3] = ["etcd-1", "etcd-2", "etcd-3"];
const DB: [&str; 2] = ["db-1", "db-2"];
const WORKERS: [&str; 2] = ["worker-1", "worker-2"];
/// Where Patroni says what a member is.
const PATRONI_PORT: u16 = 8008;

/// A release: its name, and what says which point release it is at.
type Debian = (&'static str, fn() -> Result<String, Trouble>);
const DEBIAN_13: Debian = ("trixie", || debian_release_of("trixie"));

/// Runs a test of a template on a Debian, unless it has passed with both.
fn recorded(file: &str, (suite, release): Debian, test: fn(&'static str)) {
    let inputs = Inputs::default()
        .files([file!(), file])
        .files(members::SOURCES)
        .files(templates::SOURCES)
        .answer(suite, release);
    if let Some(record) = Record::unless_passed(inputs) {
        test(suite);
        record.passed();
    }
}

#[test]
fn postgresql_keeps_its_rows_whichever_member_dies_or_is_made_anew() {
    recorded(POSTGRESQL, DEBIAN_13, postgresql);
}

#[test]
fn spark_runs_a_job_on_two_workers_that_find_a_new_master() {
    recorded(SPARK, DEBIAN_13, spark);
}

mod long {
    use super::{Debian, POSTGRESQL, SPARK, debian_release_of, postgresql, recorded, spark};

    const DEBIAN_12: Debian = ("bookworm", || debian_release_of("bookworm"));

    #[test]
    fn postgresql_does_the_same_on_debian_12() {
        recorded(POSTGRESQL, DEBIAN_12, postgresql);
    }

    #[test]
    fn spark_does_the_same_on_debian_12() {
        recorded(SPARK, DEBIAN_12, spark);
    }
}

/// Asks a member over the network, as the superuser.
fn psql(stack: &Stack, name: &str, password: &str, sql: &str) -> Result<String, Trouble> {
    let member = stack.member(name);
    let place = format!("host={} user=postgres sslmode=require", member.address);
    let said = member.run(&format!("PGPASSWORD={password} psql '{place}' -qAtc \"{sql}\""));
    said.map(|said| said.trim().to_owned())
}

fn write(stack: &Stack, primary: &str, row: u32) {
    let sql = format!("create table if not exists sold (n int); insert into sold values ({row})");
    psql(stack, primary, &secret("password"), &sql).expect("a row");
}

fn rows(stack: &Stack, name: &str) -> Option<String> {
    let sql = "select string_agg(n::text, ' ' order by n) from sold";
    psql(stack, name, &secret("password"), sql).ok()
}

/// Waits until one of them says that it is the primary, as the machines ask them.
fn primary<'a>(stack: &Stack, among: &[&'a str]) -> &'a str {
    let path = stack.template.roles[1].primary_path.as_deref().expect("a path");
    let is_it = |name: &&str| stack.page(name, PATRONI_PORT, path).is_some();
    let primary = until("there is a primary", || among.iter().copied().find(is_it));
    // It says so once it has won, a moment before PostgreSQL takes rows.
    until(&format!("{primary} takes rows"), || {
        let recovers = psql(stack, primary, &secret("password"), "select pg_is_in_recovery()");
        recovers.ok().filter(|said| said == "f")
    });
    primary
}

/// Waits until commits wait for a replica, which may take over from then on.
fn until_in_step(stack: &Stack, replica: &str) {
    until(&format!("{replica} is in step"), || {
        stack.page(replica, PATRONI_PORT, "/synchronous")
    });
}

fn postgresql(suite: &'static str) {
    let mut stack = Stack::new(template(POSTGRESQL), suite, 8);
    stack.make(&ETCD);
    stack.until_they_answer(&ETCD);
    stack.make(&DB);
    stack.until_they_answer(&DB);
    let first = primary(&stack, &DB);
    let second = if first == DB[0] { DB[1] } else { DB[0] };
    until_in_step(&stack, second);
    write(&stack, first, 1);
    let refused = psql(&stack, first, "guessed", "select 1").expect_err("no way in");
    assert!(
        refused.to_string().contains("password authentication failed"),
        "{refused}"
    );
    let of_debian = stack.member(first).run("pg_lsclusters --no-header");
    assert_eq!(of_debian.expect("a list"), "", "Debian has made no database");
    let listed = stack.member(first).run("runuser -l root -c 'patronictl list'");
    assert!(listed.expect("a list").contains("Sync Standby"));

    the_founder_of_etcd_is_made_anew_while_the_others_are_off(&mut stack, first);

    // From here on nothing is decided without the new member of etcd.
    stack.switch_off(&["etcd-2"]);
    until_in_step(&stack, second);
    write(&stack, first, 3);
    stack.switch_off(&[first]);
    primary(&stack, &[second]);
    assert_eq!(rows(&stack, second).as_deref(), Some("1 2 3"));
    write(&stack, second, 4);
    stack.switch_on(&[first, "etcd-2"]);
    until_in_step(&stack, first);

    // The primary is made anew, empty, and there is to be one more.
    stack.template.roles[1].members = 3;
    stack.make(&[second, "db-3"]);
    primary(&stack, &[first]);
    write(&stack, first, 5);
    let has_all = |stack: &Stack, name: &str, all: &str| {
        until(&format!("{name} has {all}"), || {
            rows(stack, name).filter(|rows| rows == all)
        });
    };
    for name in [second, "db-3"] {
        has_all(&stack, name, "1 2 3 4 5");
    }

    let databases = ["db-1", "db-2", "db-3"];
    let all = [databases, ETCD].concat();
    stack.switch_off(&all);
    stack.switch_on(&all);
    stack.until_they_answer(&all);
    write(&stack, primary(&stack, &databases), 6);
    for name in databases {
        has_all(&stack, name, "1 2 3 4 5 6");
    }
}

/// The one that has begun the cluster finds nobody, as it did then: it must not begin another.
fn the_founder_of_etcd_is_made_anew_while_the_others_are_off(stack: &mut Stack, primary: &str) {
    let ids = |stack: &Stack| {
        let status = stack.member("etcd-1").run("etcdctl endpoint status -w json");
        let status: Value = serde_json::from_str(&status.expect("a status")).expect("JSON");
        ["cluster_id", "member_id"].map(|id| status[0]["Status"]["header"][id].as_u64().expect("an id"))
    };
    let [cluster, member] = ids(stack);
    stack.switch_off(&ETCD);
    stack.make(&["etcd-1"]);
    stack
        .member("etcd-1")
        .until_it_says("etcd", "waiting for the cluster");
    stack
        .member(primary)
        .until_it_says("patroni", "because failsafe mode is enabled");
    write(stack, primary, 2);

    stack.switch_on(&ETCD[1..]);
    stack.until_they_answer(&ETCD);
    let [cluster_now, member_now] = ids(stack);
    assert_eq!(cluster_now, cluster);
    assert_ne!(member_now, member, "it does not vote as the one that it was");
    let listed = stack.member("etcd-1").run("etcdctl member list").expect("a list");
    assert_eq!(listed.lines().count(), 3, "{listed}");
}

fn spark(suite: &'static str) {
    let until_both_work = |stack: &Stack| {
        until("the master has both workers", || {
            let page: Value = serde_json::from_str(&stack.page("master-1", 8080, "/json/")?).ok()?;
            (page["aliveworkers"] == 2).then_some(())
        });
    };
    let mut stack = Stack::new(template(SPARK), suite, 4);
    stack.serve_wheels(&wheels());
    stack.make(&["master-1"]);
    stack.until_they_answer(&["master-1"]);
    stack.make(&WORKERS);
    stack.until_they_answer(&WORKERS);
    until_both_work(&stack);
    for name in ["master-1", "worker-1"] {
        let users = stack.member(name).run("ps -C java -o user=").expect("a list");
        assert_eq!(users.trim(), "spark");
    }

    // One worker has to notice by itself that the master is another; the other one boots, as the new master does again.
    stack.switch_off(&["master-1", "worker-2"]);
    stack.make(&["master-1"]);
    stack.switch_off(&["master-1"]);
    stack.switch_on(&["master-1", "worker-2"]);
    until_both_work(&stack);

    let submit =
        format!("cat > /tmp/job.py <<'END'\n{JOB}END\nrunuser -l {USER} -c 'spark-submit /tmp/job.py 2'");
    let said = stack.member("master-1").run(&submit);
    let said = said.unwrap_or_else(|err| panic!("{err}"));
    assert!(
        said.contains("sum: 499500 from shop-worker-1 shop-worker-2\n"),
        "{said}"
    );
}
