//! Browsing a backup, with the real restic and libguestfs.

use std::fs;

use api::ErrorCode;
use hyper::{Method, StatusCode};
use serde_json::json;
use uuid::Uuid;

use crate::support::{AgentOptions, TestAgent};

fn session_path(session: Uuid) -> String {
    format!("/v1/backup-sessions/{session}")
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_agent_has_no_sessions_and_no_unpacked_backups() {
    let mut agent = TestAgent::start(AgentOptions::default()).await;
    let leftover = agent.state_dir().join("backups-scratch/old");
    fs::create_dir_all(&leftover).unwrap();
    agent.sigkill();
    agent.launch().await;
    assert!(!leftover.exists());
    let path = session_path(Uuid::now_v7());
    for path in [format!("{path}/entries?volume=sda&path=/"), path.clone()] {
        let response = agent.call(Method::GET, &path, "").await;
        response.expect_error(StatusCode::NOT_FOUND, ErrorCode::BackupSessionNotFound);
    }
    let body = json!({"backup": "ab", "machine": Uuid::nil()}).to_string();
    (agent.call(Method::PUT, &path, body).await).expect_error(StatusCode::CONFLICT, ErrorCode::BackupFailed);
}

mod long {
    use std::collections::BTreeMap;
    use std::ffi::OsStr;
    use std::io::Read as _;
    use std::os::unix::ffi::OsStrExt as _;
    use std::os::unix::fs::{FileExt as _, MetadataExt as _};
    use std::path::Path;
    use std::process::Command;
    use std::sync::Arc;
    use std::time::Duration;

    use api::client::{BackupSave, Client, ClientError, LocalConnector, RequestContext};
    use api::{
        BackupDownload, BackupEntryKind, BackupListing, BackupListingQuery, BackupSession, BackupStatus,
        DiskSpec, Instance, Mib, RunState, StartBackupDownload, TaskState, VolumeObstacle,
    };

    use super::*;
    use crate::backups::BackupHost;
    use crate::management_cli::run_cli;
    use crate::support::{ApiResponse, DEFAULT_TIMEOUT, eventually, tiny_request};

    /// Allows for building the appliance and booting it on a busy, emulated CPU.
    const OPEN_TIMEOUT: Duration = Duration::from_secs(600);
    const SPARSE_BYTES: u64 = 12 << 20;
    const ODD_NAMES: [&[u8]; 8] = [
        "中文.txt".as_bytes(),
        b"a b",
        b"new\nline",
        b"q\"uo'te\\",
        b"\xff\xfe",
        b"-rf",
        b"!x|$(y)",
        b"100%",
    ];

    /// A GPT disk with ext4, XFS on LVM, swap and LUKS, and an MBR disk with NTFS and FAT. The appliance is killed
    /// while ext4 and XFS are mounted, so that their last files are only in the journals.
    const FORMAT_DISKS: &str = r"
        run
        part-init /dev/sda gpt
        part-add /dev/sda p 2048 131071
        part-add /dev/sda p 131072 819199
        part-add /dev/sda p 819200 827391
        part-add /dev/sda p 827392 835583
        part-init /dev/sdb mbr
        part-add /dev/sdb p 2048 32767
        part-add /dev/sdb p 32768 65535
        mkfs ext4 /dev/sda1 label:root
        pvcreate /dev/sda2
        vgcreate vg /dev/sda2
        lvcreate data vg 320
        mkfs xfs /dev/vg/data
        mkswap /dev/sda3
        upload luks-header /dev/sda4
        mkfs ntfs /dev/sdb1 label:数据
        mkfs vfat /dev/sdb2
        mount /dev/sdb1 /
        write /报告.txt ntfs
        umount /
        mount /dev/sda1 /
        copy-in files /
        mkdir /many
        fill-dir /many 510
        mkdir /xfs
        mount /dev/vg/data /xfs
        write /xfs/last xfs
        write /last ext4
        sync
        kill-subprocess
    ";

    impl BackupHost {
        async fn open_newest(&self, session: Uuid) -> ApiResponse {
            let newest = self.list_backups().await.remove(0);
            let body = json!({"backup": newest.backup, "machine": newest.machine});
            self.agent
                .call(Method::PUT, &session_path(session), body.to_string())
                .await
        }
    }

    fn format_disks(instance_dir: &Path, large: &[u8]) {
        let dir = tempfile::tempdir().unwrap();
        let files = dir.path().join("files");
        fs::create_dir(&files).unwrap();
        for name in ODD_NAMES {
            fs::write(files.join(OsStr::from_bytes(name)), name).unwrap();
        }
        fs::write(files.join("large"), large).unwrap();
        let sparse = fs::File::create(files.join("sparse")).unwrap();
        sparse.write_all_at(b"!", SPARSE_BYTES - 1).unwrap();
        std::os::unix::fs::symlink("/etc/passwd", files.join("link")).unwrap();
        fs::write(dir.path().join("luks-header"), b"LUKS\xba\xbe\0\x01").unwrap();
        fs::write(dir.path().join("script"), FORMAT_DISKS).unwrap();
        let mut guestfish = Command::new("guestfish");
        guestfish.args(["--format=raw", "--file", "script"]);
        for index in 0..2 {
            let disk = host_runner_base::storage::disks::Disk::in_dir(instance_dir, index);
            guestfish.arg("--add").arg(disk.top().unwrap().path);
        }
        let output = guestfish
            .env("LIBGUESTFS_BACKEND", "direct")
            .env("LIBGUESTFS_BACKEND_SETTINGS", "force_tcg")
            .env("LIBGUESTFS_CACHEDIR", dir.path())
            .current_dir(dir.path())
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    /// Backs up an instance with formatted disks. `data` is the content of the file `large`.
    async fn host_with_file_systems() -> BackupHost {
        let agent = TestAgent::start(AgentOptions::default()).await;
        let (instance, mut body) = (Uuid::now_v7(), tiny_request("shop"));
        body.spec.image.clear();
        (body.start, body.spec.disks) = (false, vec![DiskSpec::new(Mib(410)), DiskSpec::new(Mib(32))]);
        body.spec.hardware = Some(serde_json::from_value(json!({"disks": [{}, {}]})).unwrap());
        agent
            .create(instance, &body)
            .await
            .expect::<Instance>(StatusCode::CREATED);
        agent.wait_for_state(instance, RunState::Stopped).await;
        let data: Vec<u8> = std::iter::repeat_with(rand::random).take((5 << 20) + 3).collect();
        format_disks(&agent.state_dir().join(format!("instances/{instance}")), &data);
        let host = BackupHost {
            agent,
            target: tempfile::tempdir().unwrap(),
            instance,
            data,
        };
        host.enable_backups().await.expect::<BackupStatus>(StatusCode::OK);
        let is_done = |status: &BackupStatus| status.instances.iter().any(|backup| backup.taken_at.is_some());
        host.wait_for_status("the first backup exists", is_done).await;
        host
    }

    struct OpenSession {
        client: Client,
        context: RequestContext,
        id: Uuid,
    }

    impl OpenSession {
        async fn open(host: &BackupHost) -> (Self, BackupSession) {
            let id = Uuid::now_v7();
            host.open_newest(id)
                .await
                .expect::<BackupSession>(StatusCode::ACCEPTED);
            let session = eventually("the backup is open", OPEN_TIMEOUT, async || {
                let session: BackupSession = host.agent.get(&session_path(id)).await;
                (session.task.state != TaskState::Running).then_some(session)
            })
            .await;
            assert_eq!(session.task.error, None);
            let socket = host.agent.socket();
            let (client, context) = (
                Client::new(Arc::new(LocalConnector { socket })),
                RequestContext::generate(),
            );
            (Self { client, context, id }, session)
        }

        async fn list(&self, path: &str, offset: u32) -> Result<BackupListing, ClientError> {
            let query = BackupListingQuery {
                volume: "sda1".to_owned(),
                path: path.to_owned(),
                offset,
            };
            self.client
                .list_backup_directory(&self.context, self.id, &query)
                .await
        }

        async fn start(&self, volume: &str, path: &str) -> Result<BackupDownload, ClientError> {
            let request = StartBackupDownload {
                volume: volume.to_owned(),
                path: path.to_owned(),
            };
            self.client
                .start_backup_download(&self.context, self.id, &request)
                .await
        }

        /// Returns the saved content, and the space that it takes.
        async fn save(&self, download: BackupDownload) -> (Vec<u8>, u64) {
            let dir = tempfile::tempdir().unwrap();
            let save = BackupSave {
                session: self.id,
                download,
                folder: dir.path().to_owned(),
            };
            loop {
                if let Some(path) = save.step(&self.client, &self.context).await.unwrap().path {
                    assert_eq!(Path::new(&path).parent(), Some(dir.path()));
                    return (
                        fs::read(&path).unwrap(),
                        fs::metadata(&path).unwrap().blocks() * 512,
                    );
                }
            }
        }

        async fn fetch(&self, volume: &str, path: &str) -> Vec<u8> {
            self.save(self.start(volume, path).await.unwrap()).await.0
        }
    }

    /// Returns the command lines of the processes that refer to the agent's scratch directory.
    fn appliances(agent: &TestAgent) -> Vec<String> {
        let scratch = agent.state_dir().join("backups-scratch");
        let processes = fs::read_dir("/proc").unwrap().flatten();
        let lines = processes.filter_map(|process| fs::read_to_string(process.path().join("cmdline")).ok());
        lines
            .filter(|line| line.contains(scratch.to_str().unwrap()))
            .collect()
    }

    async fn wait_until_nothing_is_left(agent: &TestAgent) {
        eventually("no appliance and no file is left", DEFAULT_TIMEOUT, async || {
            let mut files = fs::read_dir(agent.state_dir().join("backups-scratch"))
                .into_iter()
                .flatten();
            (files.next().is_none() && appliances(agent).is_empty()).then_some(())
        })
        .await;
    }

    async fn check_files(session: &OpenSession, large: &[u8]) {
        assert_eq!(session.fetch("sda1", "/last").await, b"ext4");
        assert_eq!(session.fetch("vg/data", "/last").await, b"xfs");
        assert_eq!(session.fetch("sdb1", "/报告.txt").await, b"ntfs");
        let mut contents = Vec::new();
        for entry in session.list("/files", 0).await.unwrap().entries {
            match entry.name.as_str() {
                "link" => {
                    assert_eq!(entry.kind, BackupEntryKind::Symlink);
                    assert_eq!(entry.link_target.as_deref(), Some("/etc/passwd"));
                    assert!(session.start("sda1", &entry.path).await.is_err());
                }
                "large" => {
                    let is_equal = session.fetch("sda1", &entry.path).await == large;
                    assert!(is_equal);
                }
                "sparse" => {
                    let (content, allocated) = session
                        .save(session.start("sda1", &entry.path).await.unwrap())
                        .await;
                    assert_eq!(
                        (content.len() as u64, content.last()),
                        (SPARSE_BYTES, Some(&b'!'))
                    );
                    assert!(allocated < SPARSE_BYTES / 2);
                }
                _ => contents.push(session.fetch("sda1", &entry.path).await),
            }
        }
        let mut expected = ODD_NAMES.map(<[u8]>::to_vec);
        expected.sort();
        contents.sort();
        assert_eq!(contents, expected);

        let (first, second) = (
            session.list("/many", 0).await.unwrap(),
            session.list("/many", 500).await.unwrap(),
        );
        assert_eq!(
            (first.entries.len(), first.total, first.next),
            (500, 510, Some(500))
        );
        assert_eq!((second.entries[0].name.as_str(), second.next), ("00000500", None));
        for path in ["/..", "/missing", "/last", "/files/link"] {
            assert!(session.list(path, 0).await.is_err(), "{path}");
        }
    }

    async fn check_archives(session: &OpenSession, large: &[u8]) {
        let OpenSession { client, context, id } = session;
        // An archive occupies the appliance until it is ended, here in the middle.
        let cancelled = session.start("sda1", "/").await.unwrap();
        let chunk = || client.backup_chunk(context, *id, &cancelled, 0);
        let is_repeatable = chunk().await.unwrap() == chunk().await.unwrap();
        assert!(is_repeatable);
        assert!(session.list("/", 0).await.is_err());
        client
            .end_backup_download(context, *id, cancelled.id)
            .await
            .unwrap();

        // A download outlives the closing of its session.
        let download = session.start("sda1", "/files").await.unwrap();
        assert_eq!(download.name, "files.tar");
        client.close_backup_session(context, *id).await.unwrap();
        let archive = session.save(download).await.0;
        let mut members = BTreeMap::new();
        for member in tar::Archive::new(archive.as_slice()).entries().unwrap() {
            let (mut member, mut content) = (member.unwrap(), Vec::new());
            member.read_to_end(&mut content).unwrap();
            members.insert(member.path_bytes()[2..].to_vec(), content);
        }
        let is_equal = members[b"large".as_slice()] == large;
        assert!(is_equal);
        assert!(ODD_NAMES.iter().all(|name| members[*name] == *name));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn files_of_every_file_system_are_restored_exactly() {
        let mut host = host_with_file_systems().await;
        let (session, opened) = OpenSession::open(&host).await;
        let volumes = opened.volumes.iter();
        let volumes: Vec<_> = volumes
            .map(|volume| {
                (
                    &*volume.name,
                    &*volume.file_system,
                    &*volume.label,
                    volume.obstacle,
                )
            })
            .collect();
        assert_eq!(
            volumes,
            [
                ("sda1", "ext4", "root", None),
                ("sda3", "swap", "", Some(VolumeObstacle::Swap)),
                ("sda4", "crypto_LUKS", "", Some(VolumeObstacle::Encrypted)),
                ("sdb1", "ntfs", "数据", None),
                ("sdb2", "vfat", "", None),
                ("vg/data", "xfs", "", None),
            ]
        );
        let qemu = appliances(&host.agent).remove(0);
        assert!(qemu.contains("-sandbox") && !qemu.contains("-netdev"), "{qemu}");
        let body = json!({"volume": "sda1", "path": "/last"}).to_string();
        let restores = format!("{}/restores", session_path(session.id));
        let response = host.agent.call(Method::POST, &restores, body).await;
        let refusal = response.expect_error(StatusCode::CONFLICT, ErrorCode::BackupFailed);
        assert!(refusal.message.contains("not running; start it"), "{refusal}");
        Box::pin(check_files(&session, &host.data)).await;
        Box::pin(check_archives(&session, &host.data)).await;
        wait_until_nothing_is_left(&host.agent).await;

        let dir = tempfile::tempdir().unwrap();
        let arguments = [
            "backup",
            "fetch",
            "shop",
            "vg/data",
            "/last",
            "--to",
            dir.path().to_str().unwrap(),
        ];
        let (succeeded, _, errors) = run_cli(&host.agent, &arguments).await;
        assert!(succeeded, "{errors}");
        assert_eq!(fs::read(dir.path().join("last")).unwrap(), b"xfs");
        wait_until_nothing_is_left(&host.agent).await;

        OpenSession::open(&host).await;
        host.agent.sigkill();
        host.agent.launch().await;
        wait_until_nothing_is_left(&host.agent).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn sessions_are_limited_and_can_be_cancelled() {
        let host = BackupHost::start_with(
            TestAgent::start(AgentOptions::with_tiny_image()).await,
            DiskSpec::new(Mib(16)),
        )
        .await;
        let ids = [Uuid::now_v7(), Uuid::now_v7()];
        let task = host
            .open_newest(ids[0])
            .await
            .expect::<BackupSession>(StatusCode::ACCEPTED)
            .task;
        host.open_newest(ids[1])
            .await
            .expect::<BackupSession>(StatusCode::ACCEPTED);
        (host.open_newest(Uuid::now_v7()).await).expect_error(StatusCode::CONFLICT, ErrorCode::BackupFailed);
        host.agent
            .call(Method::DELETE, &format!("/v1/tasks/{}", task.id), "")
            .await;
        host.agent.call(Method::DELETE, &session_path(ids[1]), "").await;
        for id in ids {
            eventually("the task is cancelled", DEFAULT_TIMEOUT, async || {
                let session: BackupSession = host.agent.get(&session_path(id)).await;
                (session.task.state == TaskState::Cancelled).then_some(())
            })
            .await;
        }
        wait_until_nothing_is_left(&host.agent).await;
    }
}
