//! Backups: what was on a server's disk comes back, on its own machine and on another one.

use std::path::Path;

use api::client::ClientError;
use api::{
    BackupChoice, BackupPlace, Backups, DiskSpec, ErrorCode, FoundBackup, InstanceSpec, KeepBackups, Mib,
    RecoveryKey, RestoreBackup, Timestamp,
};
use rustix::process::Signal;
use support::{Place, wait_until_async};
use uuid::Uuid;

use crate::pool_scene::{BOOT_DEADLINE, Scene, read, write};

async fn until(scene: &Scene, what: &str, holds: impl Fn(&Backups) -> bool) -> Backups {
    let mut last = None;
    let waited = wait_until_async(what, BOOT_DEADLINE, async || {
        last = scene.client.backups(&scene.context).await.ok();
        last.clone().filter(&holds)
    });
    let outcome = waited.await;
    outcome.unwrap_or_else(|err| panic!("{err}; last seen: {last:#?}\n{}", scene.agent.log()))
}

/// Waits for a backup of the server that is newer than `before`.
pub async fn until_taken(scene: &Scene, server: Uuid, before: Option<Timestamp>) -> Timestamp {
    let taken_at = |backups: &Backups| {
        let of_server = backups.instances.iter().find(|one| one.instance == server);
        of_server
            .and_then(|one| one.taken_at)
            .filter(|at| Some(*at) != before)
    };
    let backups = until(scene, "there is a backup", |seen| taken_at(seen).is_some()).await;
    taken_at(&backups).expect("just seen")
}

fn order(from: &FoundBackup, place: &BackupPlace, new_name: Option<&str>) -> RestoreBackup {
    RestoreBackup {
        backup: from.backup.clone(),
        machine: from.machine,
        instance: from.instance,
        place: place.clone(),
        new_name: new_name.map(str::to_owned),
    }
}

pub async fn bring_back(
    scene: &Scene,
    from: &FoundBackup,
    place: &BackupPlace,
    new_name: Option<&str>,
) -> Result<(), ClientError> {
    let order = order(from, place, new_name);
    scene.client.restore_backup(&scene.context, &order).await?;
    let done = until(scene, "the server is back", |seen| seen.work.is_none()).await;
    assert_eq!(done.problem, None, "{}", scene.agent.log());
    Ok(())
}

pub fn daily(folder: &Path, key: &RecoveryKey) -> KeepBackups {
    KeepBackups {
        folder: folder.display().to_string(),
        machine: None,
        every_hours: 24,
        daily: 7,
        weekly: 0,
        monthly: 0,
        recovery_key: key.public.clone(),
        only: None,
    }
}

pub async fn named(scene: &Scene, name: &str) -> Uuid {
    let all = scene.client.instances(&scene.context).await.expect("instances");
    let found = all.iter().find(|one| one.spec.name == name);
    found.unwrap_or_else(|| panic!("no {name} among {all:#?}")).id
}

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_tells_whether_its_backups_would_be_lost_with_its_own_disk() {
    let atlas = Scene::new();
    let key = (atlas.client.recovery_key(&atlas.context).await).expect("a key");
    for (within, is_own) in [(atlas.machine.folder(), true), (Path::new("/dev/shm"), false)] {
        let folder = tempfile::tempdir_in(within).expect("a folder");
        let keep = daily(folder.path(), &key);
        let kept = atlas.client.keep_backups(&atlas.context, &keep).await;
        assert_eq!(kept.expect("they are made").is_on_own_disk, is_own, "{keep:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_comes_back_as_it_was_here_and_where_its_machine_is_lost_with_the_recovery_key() {
    let shelf = tempfile::tempdir().expect("a folder");
    let (atlas, borea) = (Scene::new(), Scene::new());
    let with_disk = |spec: &mut InstanceSpec| spec.disks = vec![DiskSpec::new(Mib(64))];
    let server = atlas.create_as("web-1", with_disk).await;
    atlas.until_ready(server).await;
    write(&atlas, server, "first").await;
    let key = (atlas.client.recovery_key(&atlas.context).await).expect("a key");
    // Somebody changes their mind while the first one is made, which then does not count.
    let mistyped = tempfile::tempdir().expect("a folder");
    let kept = atlas
        .client
        .keep_backups(&atlas.context, &daily(mistyped.path(), &key))
        .await;
    kept.expect("they are made");
    let held_up = wait_until_async("a backup is under way", BOOT_DEADLINE, async || {
        (atlas.machine.signal("\0backup\0", Signal::STOP) > 0).then_some(())
    });
    held_up.await.expect("one is");
    let keep = daily(shelf.path(), &key);
    let kept = atlas.client.keep_backups(&atlas.context, &keep).await;
    kept.unwrap_or_else(|err| panic!("{err:?}\n{}", atlas.agent.log()));
    atlas.machine.signal("\0backup\0", Signal::CONT);
    let first_at = until_taken(&atlas, server, None).await;
    write(&atlas, server, "second").await;
    atlas.client.run_backups(&atlas.context).await.expect("begun");
    let second_at = until_taken(&atlas, server, Some(first_at)).await;

    let own = BackupPlace::default();
    let found = atlas
        .client
        .find_backups(&atlas.context, &own)
        .await
        .expect("found");
    let [second, first] = found.as_slice() else {
        panic!("{found:#?}")
    };
    assert!(
        second.taken_at.unix_ms() >= second_at.unix_ms() && first.taken_at.unix_ms() < second_at.unix_ms()
    );

    // As another server, beside the one that there is.
    bring_back(&atlas, first, &own, Some("web-old"))
        .await
        .expect("another one");
    let other = named(&atlas, "web-old").await;
    atlas.until_ready(other).await;
    assert!(read(&atlas, other).await.contains("first"));

    // In its place: what was there stays under another name.
    write(&atlas, server, "third").await;
    bring_back(&atlas, second, &own, None).await.expect("itself");
    atlas.until_ready(server).await;
    assert!(read(&atlas, server).await.contains("second"));
    let before = named(&atlas, "web-1-before").await;
    atlas.client.start(&atlas.context, before).await.expect("started");
    atlas.until_ready(before).await;
    assert!(read(&atlas, before).await.contains("third"));

    // A machine that has never seen it brings it back with the key, and with no other.
    let with_key = |private: String| BackupPlace {
        folder: Some(shelf.path().display().to_string()),
        machine: None,
        key: Some(private),
    };
    let wrong = borea.client.recovery_key(&borea.context).await.expect("a key");
    let refused = borea
        .client
        .find_backups(&borea.context, &with_key(wrong.private))
        .await;
    let Err(ClientError::Refused { error, .. }) = refused else {
        panic!("{refused:#?}")
    };
    assert_eq!(error.code, ErrorCode::BackupFailed);
    let place = with_key(key.private);
    bring_back(&borea, first, &place, None).await.expect("on borea");
    borea.until_ready(server).await;
    assert!(read(&borea, server).await.contains("first"));
}

/// Waits until a server is on its way out, to make room for its backup.
async fn until_it_makes_way(scene: &Scene, server: Uuid) {
    let leaves = wait_until_async("the server makes way", BOOT_DEADLINE, async || {
        let seen = scene.client.instance(&scene.context, server).await.ok()?;
        (!seen.wanted_running).then_some(())
    });
    let leaves = leaves.await;
    leaves.unwrap_or_else(|err| panic!("{err}\n{}", scene.agent.log()));
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_begun_anew_in_a_folder_whose_disk_is_not_attached() {
    let (shelf, scene) = (tempfile::tempdir().expect("a folder"), Scene::new());
    let key = (scene.client.recovery_key(&scene.context).await).expect("a key");
    let keep = daily(shelf.path(), &key);
    let kept = scene.client.keep_backups(&scene.context, &keep).await;
    kept.expect("there is a folder");
    // At one moment, as a disk goes, whatever is being written there.
    let away = tempfile::tempdir().expect("another folder");
    let taken_away = std::fs::rename(shelf.path().join("millpond-backups"), away.path().join("disk"));
    taken_away.expect("its disk is taken away");
    let again = scene.client.keep_backups(&scene.context, &keep).await;
    let Err(ClientError::Refused { error, .. }) = again else {
        panic!("{again:#?}")
    };
    assert_eq!(error.code, ErrorCode::BackupFailed);
    let left = std::fs::read_dir(shelf.path()).expect("a folder").count();
    assert_eq!(left, 0, "{}", error.message);
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_server_comes_back_though_the_agent_ends_and_is_what_it_was_where_its_backup_does_not_come() {
        let (shelf, mut atlas) = (tempfile::tempdir().expect("a folder"), Scene::new());
        let with_disk = |spec: &mut InstanceSpec| spec.disks = vec![DiskSpec::new(Mib(64))];
        let server = atlas.create_as("web-1", with_disk).await;
        let address = atlas.until_ready(server).await.address;
        write(&atlas, server, "first").await;
        let key = (atlas.client.recovery_key(&atlas.context).await).expect("a key");
        let keep = daily(shelf.path(), &key);
        let kept = atlas.client.keep_backups(&atlas.context, &keep).await;
        kept.expect("kept");
        until_taken(&atlas, server, None).await;
        write(&atlas, server, "second").await;
        let own = BackupPlace::default();
        let found = atlas.client.find_backups(&atlas.context, &own).await;
        let found = found.expect("found");
        let order = order(&found[0], &own, None);

        // The agent ends between the two.
        let begun = atlas.client.restore_backup(&atlas.context, &order).await;
        begun.expect("begun");
        until_it_makes_way(&atlas, server).await;
        atlas.agent.kill();
        let place = Place::Machine(&atlas.machine);
        atlas.agent.start_again(place).expect("the agent starts again");
        let done = until(&atlas, "the server is back", |seen| seen.work.is_none()).await;
        assert_eq!(done.problem, None, "{}", atlas.agent.log());
        atlas.until_ready(server).await;
        assert!(read(&atlas, server).await.contains("first"));
        let before = named(&atlas, "web-1-before").await;

        // What was restored is lost before it has the place.
        write(&atlas, server, "third").await;
        let begun = atlas.client.restore_backup(&atlas.context, &order).await;
        begun.expect("begun");
        until_it_makes_way(&atlas, server).await;
        let restored = atlas.agent.state_dir().join(format!("copies/{server}/copy.json"));
        std::fs::remove_file(restored).expect("it was there");
        let failed = until(&atlas, "it is told", |seen| seen.work.is_none()).await;
        assert_eq!(failed.failed.map(|failed| failed.len()), Some(1));
        let back = atlas.until_ready(server).await;
        assert_eq!((back.spec.name.as_str(), back.address), ("web-1", address));
        assert!(read(&atlas, server).await.contains("third"));
        let all = atlas.client.instances(&atlas.context).await.expect("instances");
        let all: Vec<Uuid> = all.iter().map(|one| one.id).collect();
        assert!(all.len() == 2 && all.contains(&before), "{all:?}");

        // It is asked for again.
        let again = atlas.client.restore_again(&atlas.context).await;
        again.expect("begun");
        let done = until(&atlas, "the server is back", |seen| seen.work.is_none()).await;
        assert_eq!(done.failed, None, "{}", atlas.agent.log());
        atlas.until_ready(server).await;
        assert!(read(&atlas, server).await.contains("first"));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_chosen_server_is_still_backed_up_after_a_reset() {
        let (scene, shelf) = (Scene::new(), tempfile::tempdir().expect("a folder"));
        let with_disk = |spec: &mut InstanceSpec| spec.disks = vec![DiskSpec::new(Mib(64))];
        let (server, anew) = (scene.create_as("web-1", with_disk).await, Uuid::now_v7());
        let key = (scene.client.recovery_key(&scene.context).await).expect("a key");
        let keep = KeepBackups {
            only: Some(BackupChoice {
                instances: vec![server],
                groups: Vec::new(),
            }),
            ..daily(shelf.path(), &key)
        };
        scene
            .client
            .keep_backups(&scene.context, &keep)
            .await
            .expect("kept");
        scene
            .client
            .reset(&scene.context, server, anew)
            .await
            .expect("reset");
        until_taken(&scene, anew, None).await;
    }
}
