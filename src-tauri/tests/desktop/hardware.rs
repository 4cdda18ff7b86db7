//! Tests of the commands that change virtual hardware, and of templates that have a hardware section.

use api::{ErrorCode, EventBody, Firmware, HardwareConfig, Instance, Mib, NicHardware};
use millpond_backend::commands::Command;
use millpond_backend::contract::{SavedFile, Template};
use serde_json::json;
use uuid::Uuid;

use crate::harness::{Fixture, create_command, setup, tiny_request_with};

/// Creates an instance and gives it more memory and UEFI. Returns its host, and the instance with that change
/// pending.
async fn create_with_pending_change(fixture: &Fixture) -> (Uuid, Instance) {
    let desktop = &fixture.desktop;
    let host = desktop.local_host().await.id;
    fixture.agent.state().host.hardware = Some(Box::default());
    let info = fixture.agent.state().host.clone();
    fixture.agent.emit(EventBody::HostChanged { host: info });
    desktop
        .wait_until("the host supports hardware settings", |snapshot| {
            let mut infos = snapshot.hosts.iter().filter_map(|host| host.info.as_ref());
            infos.any(|info| info.hardware.is_some())
        })
        .await;
    let created: Instance = desktop
        .call(create_command(Some(host)))
        .await
        .expect("create instance");
    let mut config = HardwareConfig {
        memory_mib: Mib(512),
        ..created.spec.hardware_config()
    };
    config.hardware.firmware = Some(Firmware::Uefi);
    let set = Command::HardwareSet {
        host,
        instance: created.id,
        config: Box::new(config.clone()),
    };
    let changed: Instance = desktop.call(set).await.expect("set hardware");
    assert_eq!(changed.pending_hardware.as_deref(), Some(&config));
    (host, changed)
}

#[tokio::test]
async fn pending_change_is_stored_and_discarded_on_the_agent() {
    let fixture = setup().await;
    let (host, changed) = create_with_pending_change(&fixture).await;
    let discard = async |id: Uuid| {
        let args = json!({"host": host, "id": id});
        (fixture
            .desktop
            .call_agent::<Instance>("discard_pending_hardware", args))
        .await
    };

    let restored = discard(changed.id).await.expect("discard changes");
    assert_eq!(restored.pending_hardware, None);
    assert_eq!(
        discard(Uuid::from_u128(404)).await,
        Err(ErrorCode::InstanceNotFound)
    );
}

#[tokio::test]
async fn template_keeps_hardware_but_not_its_identifiers() {
    let fixture = setup().await;
    let desktop = &fixture.desktop;
    let request = tiny_request_with(|spec| {
        let hardware = spec.hardware_mut();
        hardware.tpm = true;
        hardware.smbios_uuid = Some(Uuid::from_u128(7));
        hardware.nics.push(NicHardware {
            mac: Some("bc:24:11:a3:da:b1".to_owned()),
            ..NicHardware::default()
        });
    });
    let title = "Hardware".to_owned();
    let saved: Template = desktop
        .call(Command::TemplateSave { title, request })
        .await
        .expect("save template");
    let hardware = saved.spec.hardware();
    assert_eq!(
        (hardware.tpm, hardware.smbios_uuid, hardware.nic(0).mac),
        (true, None, None)
    );

    let export = Command::TemplateExport {
        id: saved.id,
        with_scripts: false,
    };
    let SavedFile { path } = desktop.call(export).await.expect("export template");
    let text = std::fs::read_to_string(&path).expect("read exported file");
    let read = Command::TemplateRead { path: path.clone() };
    let imported: Template = desktop.call(read).await.expect("import template");
    std::fs::remove_file(path).expect("remove exported file");
    assert!(text.contains(r#""millpond_template": 3"#), "{text}");
    assert_eq!(imported.spec, saved.spec);
}
