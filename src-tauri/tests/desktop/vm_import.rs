//! Importing VMs: listing a source, placement, uploads, and what is stored about a request.

use api::{
    AfterImport, ErrorCode, EventBody, ImportSource, ImportSourceKind, InstanceSpec, Mib, SourceServer,
    SourceVm, StartImport, Task,
};
use millpond_backend::commands::Command;
use millpond_backend::contract::{
    CommandError, ImportOutcome, ImportPlacementRequest, ImportUpload, PlacedImport, PlannedImport, PoolHost,
};
use planner::Refusal;
use planner::placement::PlacementPreview;
use uuid::Uuid;

use crate::harness::{Fixture, setup};
use crate::mock_agent::MockAgent;
use crate::mock_imports::FINGERPRINT;

const PASSWORD: &str = "correct horse battery";

/// Makes an agent report that it can import VMs, and waits until every host does.
async fn enable_imports(fixture: &Fixture, agent: &MockAgent) {
    agent.state().host.hardware = Some(Box::default());
    let host = agent.state().host.clone();
    agent.emit(EventBody::HostChanged { host });
    let can_import = |host: &PoolHost| host.info.as_ref().is_some_and(|info| info.hardware.is_some());
    fixture
        .desktop
        .wait_until("the hosts can import", |snapshot| {
            snapshot.hosts.iter().all(can_import)
        })
        .await;
}

/// Starts an app whose local host can import VMs, and returns that host's id.
async fn setup_importing() -> (Fixture, Uuid) {
    let fixture = setup().await;
    enable_imports(&fixture, &fixture.agent).await;
    let host = fixture.desktop.local_host().await.id;
    (fixture, host)
}

fn proxmox(fingerprint: Option<&str>) -> ImportSource {
    ImportSource {
        kind: ImportSourceKind::Proxmox,
        server: Some(SourceServer {
            address: "pve.example".into(),
            port: None,
            user: "root".into(),
            password: Some(PASSWORD.into()),
            fingerprint: fingerprint.map(str::to_owned),
        }),
        path: None,
        upload: None,
    }
}

fn planned(name: &str, host: Option<Uuid>) -> PlannedImport {
    PlannedImport {
        id: Uuid::now_v7(),
        spec: InstanceSpec::new(name, "", 1, Mib(3072)),
        host,
    }
}

async fn place(fixture: &Fixture, request: ImportPlacementRequest) -> Vec<PlacementPreview> {
    let command = Command::ImportPlace { request };
    fixture.desktop.call(command).await.expect("place the VMs")
}

/// Repeats the upload step until the file is complete.
async fn upload(fixture: &Fixture, host: Uuid, name: &str) -> Result<ImportUpload, CommandError> {
    loop {
        let command = Command::ImportUpload {
            host,
            folder: fixture.dir.path().display().to_string(),
            files: vec![name.to_owned()],
        };
        let upload: ImportUpload = fixture.desktop.call(command).await?;
        if upload.is_complete {
            return Ok(upload);
        }
    }
}

#[tokio::test]
async fn scan_reports_the_host_key_until_it_is_confirmed() {
    let (fixture, host) = setup_importing().await;
    let scan = |fingerprint| {
        let source = proxmox(fingerprint);
        fixture
            .desktop
            .call::<Vec<SourceVm>>(Command::ImportScan { host, source })
    };
    let error = scan(None).await.expect_err("the key is unknown").error;
    let error = serde_json::to_value(error).expect("serialize error");
    assert_eq!(error["details"]["fingerprint"], FINGERPRINT);
    assert_eq!(
        scan(Some(FINGERPRINT)).await.expect("list the VMs")[0].name,
        "Shop"
    );
}

#[tokio::test]
async fn several_imports_start_in_order_or_not_at_all_if_a_host_is_unknown() {
    let (fixture, host) = setup_importing().await;
    let placed = |host, vm: &str| PlacedImport {
        host,
        id: Uuid::now_v7(),
        request: StartImport {
            source: proxmox(Some(FINGERPRINT)),
            vm: vm.into(),
            spec: None,
            then: AfterImport::StayStopped,
        },
    };
    let start = async |imports| {
        let command = Command::ImportsStart { imports };
        fixture.desktop.call::<Vec<ImportOutcome>>(command).await
    };

    let refused = start(vec![placed(host, "100"), placed(Uuid::now_v7(), "101")]).await;
    assert!(refused.is_err());
    assert_eq!(fixture.agent.imports.state().started, []);

    let imports = vec![placed(host, "100"), placed(host, "101")];
    let outcomes = start(imports.clone()).await.expect("start the imports");
    assert!(matches!(
        outcomes[..],
        [ImportOutcome::Started { .. }, ImportOutcome::Started { .. }]
    ));
    let sent: Vec<_> = imports
        .into_iter()
        .map(|import| (import.id, import.request))
        .collect();
    assert_eq!(fixture.agent.imports.state().started, sent);
}

#[tokio::test]
async fn request_survives_a_restart_but_its_password_is_stored_nowhere() {
    let (fixture, host) = setup_importing().await;
    let id = Uuid::now_v7();
    let mut request = StartImport {
        source: proxmox(Some(FINGERPRINT)),
        vm: "100".into(),
        spec: None,
        then: AfterImport::TestBoot,
    };
    let start = Command::ImportStart {
        host,
        id,
        request: Box::new(request.clone()),
    };
    assert!(!format!("{start:?}").contains(PASSWORD));
    fixture
        .desktop
        .call::<Task>(start)
        .await
        .expect("start the import");
    assert_eq!(fixture.agent.imports.state().started, [(id, request.clone())]);

    let desktop = fixture.desktop.restart(&fixture.dialer).await;
    let saved: Option<StartImport> = desktop
        .call(Command::ImportRequestGet { id })
        .await
        .expect("get the request");
    request.source.server.as_mut().expect("has a server").password = None;
    assert_eq!(saved, Some(request));
    for entry in std::fs::read_dir(desktop.dir.path().join("data")).expect("list the data directory") {
        let bytes = std::fs::read(entry.expect("read the entry").path()).unwrap_or_default();
        assert!(!String::from_utf8_lossy(&bytes).contains(PASSWORD));
    }
}

#[tokio::test]
async fn placement_counts_earlier_and_running_imports_and_only_the_given_hosts() {
    let (fixture, atlas) = setup_importing().await;
    let agent = fixture.add_boreas().await;
    enable_imports(&fixture, &agent).await;
    let boreas = fixture.desktop.connected_host("boreas").await.id;
    // Each host has 4 GiB free, and each VM needs 3 GiB.
    let request = |hosts: &[Uuid], is_cumulative| ImportPlacementRequest {
        running: Vec::new(),
        vms: vec![planned("a", Some(boreas)), planned("b", None), planned("c", None)],
        hosts: hosts.to_vec(),
        is_cumulative,
    };
    let together = place(&fixture, request(&[atlas, boreas], true)).await;
    assert_eq!((together[1].best, together[2].best), (Some(atlas), None));
    let refusal = &together[2].verdicts[0].refusals[0];
    assert!(matches!(refusal, Refusal::InsufficientMemory { .. }), "{refusal}");

    let alone = place(&fixture, request(&[boreas], false)).await;
    assert!(alone.iter().all(|preview| preview.best == Some(boreas)));

    let behind_running = ImportPlacementRequest {
        running: vec![planned("running", Some(boreas))],
        ..request(&[boreas], false)
    };
    assert_eq!(place(&fixture, behind_running).await[0].best, None);
}

#[tokio::test]
async fn upload_resumes_after_a_failure_and_starts_afresh_for_a_changed_file() {
    let (fixture, host) = setup_importing().await;
    let (name, imports) = ("my vm.ova", &fixture.agent.imports);
    let content = [vec![1; 3 << 20], vec![0; 5 << 20], vec![2; 7]].concat();
    std::fs::write(fixture.dir.path().join(name), &content).expect("write the file");
    imports.state().chunk_limit = Some(1);
    let failure = upload(&fixture, host, name).await.expect_err("the disk is full");
    assert_eq!(failure.error.code, ErrorCode::DiskFull);

    imports.state().chunk_limit = None;
    let first = upload(&fixture, host, name).await.expect("resume the upload").id;
    let is_intact = imports.state().files[&(first, name.to_owned())].0 == content;
    assert!(is_intact);
    assert!(
        imports.state().chunks.is_sorted_by(|a, b| a < b),
        "a chunk was sent twice"
    );

    std::fs::write(fixture.dir.path().join(name), "changed").expect("write the file");
    let second = upload(&fixture, host, name).await.expect("upload again").id;
    let discard = Command::ImportUploadDiscard { host, upload: first };
    fixture
        .desktop
        .call::<()>(discard)
        .await
        .expect("discard the upload");
    let remaining: Vec<Uuid> = imports.state().files.keys().map(|(id, _)| *id).collect();
    assert_eq!(remaining, [second]);

    let failure = upload(&fixture, host, "../vm.ova")
        .await
        .expect_err("not a file name");
    assert_eq!(failure.error.code, ErrorCode::InvalidName);
}
