//! Looking after machines: who hears of their problems, and their power.

use api::{Health, Instance, PoolPlace, PowerAction};
use millpond::contract::{
    ActivityKind, AddMachineOutcome, BackupAction, BackupStanding, Command, KeptBackups, Link,
    MachineOutcome, PoolPicture,
};
use uuid::Uuid;

use crate::agent::ScriptedAgent;
use crate::desk::{add, bench, create, kinds};

/// An agent that can tell of its problems, in the pool of the others.
fn that_tells(agent: ScriptedAgent) -> ScriptedAgent {
    {
        let host = &mut agent.script().host;
        host.health = Some(Health::default());
        host.pool = Some(PoolPlace {
            id: Uuid::from_u128(4000),
            name: "pond".into(),
            revision: "0".into(),
            number: 1,
            site: None,
            doors: Vec::new(),
            upkeep: None,
            asleep: Vec::new(),
        });
    }
    agent
}

#[tokio::test]
async fn one_address_hears_of_all_machines_also_of_those_that_were_away_when_it_was_given() {
    let bench = bench().await;
    let mut machines = Vec::new();
    for (number, name) in [(2, "boreas"), (3, "castor")] {
        let agent = that_tells(ScriptedAgent::start(bench.folder.path(), name, number));
        bench.dial.know(name, &agent);
        let added = bench.desk.ask::<AddMachineOutcome>(add(name, None)).await;
        assert!(matches!(added, Ok(AddMachineOutcome::Added { .. })), "{added:?}");
        machines.push(agent);
    }
    let (mut castor, boreas) = (machines.remove(1), machines.remove(0));
    castor.stop().await;
    let is_away = |picture: &PoolPicture| {
        let machine = picture.machines.iter().find(|machine| machine.name == "castor");
        machine.is_some_and(|machine| matches!(machine.link, Link::Unreachable { .. }))
    };
    bench.desk.until("castor is away", is_away).await;

    let target = Some("ada@example.org".to_owned());
    let set = Command::NotificationsSet {
        target: target.clone(),
    };
    let outcomes: Vec<MachineOutcome> = bench.desk.ask(set).await.expect("asked");
    // An older agent, as this computer's, tells nobody, and is not asked.
    assert_eq!(outcomes.len(), 1);
    assert_eq!(outcomes[0].error, None);
    assert_eq!(boreas.script().notifications.target, target);
    let tested: Vec<MachineOutcome> = bench
        .desk
        .ask(Command::NotificationsTest {})
        .await
        .expect("asked");
    assert_eq!(tested, outcomes);

    castor.restart();
    bench
        .desk
        .until("castor has heard of it", |_| {
            castor.script().notifications.target == target
        })
        .await;
}

fn keep_on_nas(machine: Uuid, everywhere: bool, holder: Option<Uuid>) -> Command {
    Command::MachineBackups {
        machine,
        action: BackupAction::Keep {
            folder: "/mnt/nas".to_owned(),
            holder,
            every_hours: 24,
            kept: KeptBackups {
                daily: 7,
                weekly: 0,
                monthly: 0,
            },
            only: None,
            everywhere,
        },
    }
}

#[tokio::test]
async fn backups_asked_for_everywhere_are_made_on_each_machine_and_one_key_opens_them_all() {
    let bench = bench().await;
    let mut machines = Vec::new();
    for (number, name) in [(2, "boreas"), (3, "castor")] {
        let agent = ScriptedAgent::start(bench.folder.path(), name, number);
        bench.dial.know(name, &agent);
        let added = bench.desk.ask::<AddMachineOutcome>(add(name, None)).await;
        assert!(matches!(added, Ok(AddMachineOutcome::Added { .. })), "{added:?}");
        machines.push(agent);
    }
    let boreas = bench.desk.connected("boreas").await.id;
    let keep = |everywhere, holder| keep_on_nas(boreas, everywhere, holder);
    let key_of = |agent: &ScriptedAgent| {
        let script = agent.script();
        script.backups.as_ref().map(|keep| keep.recovery_key.clone())
    };

    let alone: BackupStanding = bench.desk.ask(keep(false, None)).await.expect("asked");
    assert!(alone.new_key.is_some());
    assert_eq!((alone.others, key_of(&machines[1])), (vec![], None));

    // The one that keeps the others' cannot keep its own.
    let holder = machines[1].script().host.id;
    let held: BackupStanding = bench.desk.ask(keep(true, Some(holder))).await.expect("asked");
    let told: Vec<Uuid> = held.others.iter().map(|other| other.machine).collect();
    assert_eq!(told, [bench.desk.this_computer().await.id]);

    let all: BackupStanding = bench.desk.ask(keep(true, None)).await.expect("asked");
    assert_eq!(all.new_key, None);
    assert_eq!(all.others.len(), 2);
    assert!(all.others.iter().all(|other| other.error.is_none()));
    assert!(key_of(&machines[0]).is_some());
    assert_eq!(key_of(&machines[0]), key_of(&machines[1]));
}

#[tokio::test]
async fn a_machine_that_was_switched_off_sleeps_until_it_answers_and_one_that_fails_is_lost() {
    let bench = bench().await;
    let mut boreas = bench.with_boreas().await;
    let id = bench.desk.connected("boreas").await.id;
    for (switched, sleeps) in [(false, false), (true, true), (false, false)] {
        if switched {
            let off = Command::MachineSwitch {
                machine: id,
                action: PowerAction::Off,
            };
            bench.desk.ask::<()>(off).await.expect("asked");
        }
        boreas.stop().await;
        let away = bench.desk.until("boreas is away", |picture| {
            picture
                .machines
                .iter()
                .any(|machine| machine.id == id && matches!(machine.link, Link::Unreachable { .. }))
        });
        let away = away.await;
        let machine = away.machines.iter().find(|machine| machine.id == id);
        assert_eq!(machine.map(|machine| machine.asleep), Some(sleeps));
        boreas.restart();
        assert!(!bench.desk.connected("boreas").await.asleep);
    }
}

#[tokio::test]
async fn what_a_machine_was_told_to_do_is_told_as_that_and_as_no_fault() {
    let bench = bench().await;
    let mut boreas = bench.with_boreas().await;
    for (action, kind) in [
        (PowerAction::Restart, ActivityKind::MachineRestarts),
        (PowerAction::Off, ActivityKind::MachineAsleep),
    ] {
        let machine = bench.desk.connected("boreas").await.id;
        let switch = Command::MachineSwitch { machine, action };
        bench.desk.ask::<()>(switch).await.expect("asked");
        boreas.stop().await;
        bench
            .desk
            .activity_until("it is told", |entry| entry.kind == kind)
            .await;
        boreas.restart();
        assert!(!bench.desk.connected("boreas").await.restarts);
    }
    assert!(!kinds(&bench.desk.activity().await).contains(&ActivityKind::MachineUnreachable));
}

#[tokio::test]
async fn a_machine_that_the_pool_has_sent_to_sleep_is_not_lost() {
    let bench = bench().await;
    let castor = that_tells(ScriptedAgent::start(bench.folder.path(), "castor", 3));
    let boreas = that_tells(ScriptedAgent::start(bench.folder.path(), "boreas", 2));
    let sleeper = castor.script().host.id;
    if let Some(place) = &mut boreas.script().host.pool {
        place.asleep = vec![sleeper];
    }
    let mut all = [("castor", castor), ("boreas", boreas)];
    for (name, agent) in &all {
        bench.dial.know(name, agent);
        let added = bench.desk.ask::<AddMachineOutcome>(add(name, None)).await;
        assert!(matches!(added, Ok(AddMachineOutcome::Added { .. })), "{added:?}");
    }
    assert!(!bench.desk.connected("castor").await.asleep, "it answers");
    all[0].1.stop().await;
    let sleeps = |picture: &PoolPicture| {
        let machine = picture.machines.iter().find(|machine| machine.name == "castor");
        machine.is_some_and(|machine| machine.asleep && matches!(machine.link, Link::Unreachable { .. }))
    };
    bench.desk.until("castor sleeps", sleeps).await;
}

#[tokio::test]
async fn a_sleeping_machine_that_is_to_take_an_instance_is_woken_first() {
    let bench = bench().await;
    let mut boreas = bench.with_boreas().await;
    let machine = bench.desk.connected("boreas").await.id;
    let action = PowerAction::Sleep;
    let asked = bench.desk.ask::<()>(Command::MachineSwitch { machine, action });
    asked.await.expect("asked");
    boreas.stop().await;
    let sleeps = |picture: &PoolPicture| picture.machines.iter().any(|machine| machine.asleep);
    bench.desk.until("boreas sleeps", sleeps).await;

    // It has no card that could be called.
    let refused = bench.desk.ask::<Instance>(create(Some(machine))).await;
    let refused = refused.expect_err("nothing wakes it").error;
    assert_eq!(refused.details.get("why"), Some(&"wake".into()), "{refused:?}");
}

#[tokio::test]
async fn an_agent_of_a_user_without_instances_is_not_sent_to_where_roots_backups_are() {
    let bench = bench().await;
    let agent = ScriptedAgent::start(bench.folder.path(), "boreas", 2);
    agent.script().host.privileged = true;
    bench.dial.know("boreas", &agent);
    let added = bench.desk.ask::<AddMachineOutcome>(add("boreas", None)).await;
    added.expect("it joins");
    let machine = bench.desk.connected("boreas").await.id;
    let here = bench.desk.this_computer().await.id;
    let others = async |holder| {
        let kept = bench
            .desk
            .ask::<BackupStanding>(keep_on_nas(machine, true, holder));
        let others = kept.await.expect("asked").others;
        others.iter().map(|other| other.machine).collect::<Vec<Uuid>>()
    };
    for holder in [None, Some(Uuid::max())] {
        assert_eq!(others(holder).await, Vec::<Uuid>::new());
    }
    bench
        .desk
        .ask::<Instance>(create(Some(here)))
        .await
        .expect("made");
    assert_eq!(others(None).await, [here], "now it has something to lose");
}
