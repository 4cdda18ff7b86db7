//! Runs the built-in stacks' setup scripts against Debian's packages and systemd in containers, without an
//! agent or VMs.

mod members;
pub mod templates;

use serde_json::Value;
use support::{TestError, USER};

use self::members::{TestStack, secret, wait_for};
use self::templates::{JOB, POSTGRESQL, SPARK, load_template, wheels_dir};

const ETCD: [&str; 3] = ["etcd-1", "etcd-2", "etcd-3"];
const DB: [&str; 2] = ["db-1", "db-2"];
const WORKERS: [&str; 2] = ["worker-1", "worker-2"];
/// Port of Patroni's REST API, which reports a member's role.
const PATRONI_PORT: u16 = 8008;

mod long {
    use super::*;

    #[test]
    fn postgresql_keeps_data_on_debian_12() {
        check_postgresql("bookworm");
    }

    #[test]
    fn spark_runs_job_on_debian_12() {
        check_spark("bookworm");
    }

    #[test]
    fn postgresql_keeps_data_when_members_fail_or_are_replaced() {
        check_postgresql("trixie");
    }

    #[test]
    fn spark_runs_job_after_master_is_replaced() {
        check_spark("trixie");
    }
}

/// Runs SQL on a member over the network as the superuser.
fn psql(stack: &TestStack, name: &str, password: &str, sql: &str) -> Result<String, TestError> {
    let member = stack.member(name);
    let conninfo = format!("host={} user=postgres sslmode=require", member.address);
    let output = member.run(&format!(
        "PGPASSWORD={password} psql '{conninfo}' -qAtc \"{sql}\""
    ));
    output.map(|output| output.trim().to_owned())
}

fn insert_row(stack: &TestStack, primary: &str, row: u32) {
    let sql = format!("create table if not exists sold (n int); insert into sold values ({row})");
    psql(stack, primary, &secret("password"), &sql).expect("insert a row");
}

fn read_rows(stack: &TestStack, name: &str) -> Option<String> {
    let sql = "select string_agg(n::text, ' ' order by n) from sold";
    psql(stack, name, &secret("password"), sql).ok()
}

/// Waits until one of the members passes the primary check that the load balancers use, and returns it.
fn wait_for_primary<'a>(stack: &TestStack, candidates: &[&'a str]) -> &'a str {
    let path = stack.template.roles[1]
        .primary_path
        .as_deref()
        .expect("the role has a primary check");
    let is_primary = |name: &&str| stack.http_get(name, PATRONI_PORT, path).is_some();
    let primary = wait_for("a primary is elected", || {
        candidates.iter().copied().find(is_primary)
    });
    // Patroni reports the election result shortly before PostgreSQL accepts writes.
    wait_for(&format!("{primary} accepts writes"), || {
        let in_recovery = psql(stack, primary, &secret("password"), "select pg_is_in_recovery()");
        in_recovery.ok().filter(|output| output == "f")
    });
    primary
}

/// Waits until a replica is synchronous, which makes it eligible for promotion.
fn wait_until_synchronous(stack: &TestStack, replica: &str) {
    wait_for(&format!("{replica} is synchronous"), || {
        stack.http_get(replica, PATRONI_PORT, "/synchronous")
    });
}

fn check_postgresql(suite: &'static str) {
    let mut stack = TestStack::new(load_template(POSTGRESQL), suite, 8);
    stack.create_members(&ETCD);
    stack.wait_until_healthy(&ETCD);
    stack.create_members(&DB);
    stack.wait_until_healthy(&DB);
    let first = wait_for_primary(&stack, &DB);
    let second = if first == DB[0] { DB[1] } else { DB[0] };
    wait_until_synchronous(&stack, second);
    insert_row(&stack, first, 1);
    let refused = psql(&stack, first, "guessed", "select 1").expect_err("a wrong password is rejected");
    assert!(
        refused.to_string().contains("password authentication failed"),
        "{refused}"
    );
    let default_clusters = stack.member(first).run("pg_lsclusters --no-header");
    assert_eq!(
        default_clusters.expect("list PostgreSQL clusters"),
        "",
        "the Debian package should not create a cluster"
    );
    let listed = stack.member(first).run("runuser -l root -c 'patronictl list'");
    assert!(listed.expect("list Patroni members").contains("Sync Standby"));

    replace_first_etcd_member_during_outage(&mut stack, first);

    // From here on, etcd has quorum only with its new member.
    stack.power_off(&["etcd-2"]);
    wait_until_synchronous(&stack, second);
    insert_row(&stack, first, 3);
    stack.power_off(&[first]);
    wait_for_primary(&stack, &[second]);
    assert_eq!(read_rows(&stack, second).as_deref(), Some("1 2 3"));
    insert_row(&stack, second, 4);
    stack.power_on(&[first, "etcd-2"]);
    wait_until_synchronous(&stack, first);

    // Replace the primary with an empty member, and add a third.
    stack.template.roles[1].members = 3;
    stack.create_members(&[second, "db-3"]);
    wait_for_primary(&stack, &[first]);
    insert_row(&stack, first, 5);
    let wait_for_rows = |stack: &TestStack, name: &str, expected: &str| {
        wait_for(&format!("{name} has rows {expected}"), || {
            read_rows(stack, name).filter(|rows| rows == expected)
        });
    };
    for name in [second, "db-3"] {
        wait_for_rows(&stack, name, "1 2 3 4 5");
    }

    let databases = ["db-1", "db-2", "db-3"];
    let expected = [databases, ETCD].concat();
    stack.power_off(&expected);
    stack.power_on(&expected);
    stack.wait_until_healthy(&expected);
    insert_row(&stack, wait_for_primary(&stack, &databases), 6);
    for name in databases {
        wait_for_rows(&stack, name, "1 2 3 4 5 6");
    }
}

/// Replaces the member that bootstrapped etcd while the others are down. It finds no peers, just as it did
/// the first time, but must not bootstrap a second cluster.
fn replace_first_etcd_member_during_outage(stack: &mut TestStack, primary: &str) {
    let ids = |stack: &TestStack| {
        let status = stack.member("etcd-1").run("etcdctl endpoint status -w json");
        let status: Value =
            serde_json::from_str(&status.expect("get the etcd status")).expect("parse the etcd status");
        ["cluster_id", "member_id"].map(|id| {
            status[0]["Status"]["header"][id]
                .as_u64()
                .expect("the ID is a number")
        })
    };
    let [cluster, member] = ids(stack);
    stack.power_off(&ETCD);
    stack.create_members(&["etcd-1"]);
    stack
        .member("etcd-1")
        .wait_for_log("etcd", "waiting for the cluster");
    stack
        .member(primary)
        .wait_for_log("patroni", "because failsafe mode is enabled");
    insert_row(stack, primary, 2);

    stack.power_on(&ETCD[1..]);
    stack.wait_until_healthy(&ETCD);
    let [new_cluster, new_member] = ids(stack);
    assert_eq!(new_cluster, cluster);
    assert_ne!(
        new_member, member,
        "the replacement must not vote under the old member ID"
    );
    let listed = stack
        .member("etcd-1")
        .run("etcdctl member list")
        .expect("list etcd members");
    assert_eq!(listed.lines().count(), 3, "{listed}");
}

fn check_spark(suite: &'static str) {
    let wait_for_workers = |stack: &TestStack| {
        wait_for("both workers are registered", || {
            let page: Value = serde_json::from_str(&stack.http_get("master-1", 8080, "/json/")?).ok()?;
            (page["aliveworkers"] == 2).then_some(())
        });
    };
    let mut stack = TestStack::new(load_template(SPARK), suite, 4);
    stack.serve_wheels(&wheels_dir());
    stack.create_members(&["master-1"]);
    stack.wait_until_healthy(&["master-1"]);
    stack.create_members(&WORKERS);
    stack.wait_until_healthy(&WORKERS);
    wait_for_workers(&stack);
    for name in ["master-1", "worker-1"] {
        let users = stack
            .member(name)
            .run("ps -C java -o user=")
            .expect("list Java processes");
        assert_eq!(users.trim(), "spark");
    }

    // One worker keeps running and must detect the new master on its own. The other worker and the new master
    // are rebooted.
    stack.power_off(&["master-1", "worker-2"]);
    stack.create_members(&["master-1"]);
    stack.power_off(&["master-1"]);
    stack.power_on(&["master-1", "worker-2"]);
    wait_for_workers(&stack);

    let submit =
        format!("cat > /tmp/job.py <<'END'\n{JOB}END\nrunuser -l {USER} -c 'spark-submit /tmp/job.py 2'");
    let output = stack.member("master-1").run(&submit);
    let output = output.unwrap_or_else(|err| panic!("{err}"));
    assert!(
        output.contains("sum: 499500 from shop-worker-1 shop-worker-2\n"),
        "{output}"
    );
}
