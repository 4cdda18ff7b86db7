//! The Windows preset, with stand-ins for the installer and the driver CD.

use api::{
    ConsoleLogin, CreateInstance, DiskSpec, ErrorCode, Firmware, Image, Instance, Mib, VIRTIO_WIN_IMAGE,
    WindowsSetup,
};
use hyper::StatusCode;
use support::https_server::{MockHttpsServer, ok_response};
use uuid::Uuid;

use crate::boot_loader::import_image;
use crate::console::Console;
use crate::management_cli::run_cli;
use crate::support::{AgentOptions, DEFAULT_TIMEOUT, TestAgent, eventually, tiny_request};
use crate::uefi::{PARTITION_START, SECTOR_BYTES, uefi_disk};

const CD_SECTOR_BYTES: usize = 2048;

/// Machine code that loops until the firmware's console has a key.
const WAIT_FOR_KEY: [u8; 24] = [
    0x48, 0x8b, 0x5a, 0x30, // mov rbx, [rdx + ConIn]
    0x48, 0x83, 0xec, 0x38, // sub rsp, 0x38
    0x48, 0x89, 0xd9, // again: mov rcx, rbx
    0x48, 0x8d, 0x54, 0x24, 0x20, // lea rdx, [rsp + 0x20]
    0xff, 0x53, 0x08, // call [rbx + ReadKeyStroke]
    0x48, 0x85, 0xc0, // test rax, rax
    0x75, 0xf0, // jnz again
];

/// Builds a CD without files. If it `is_installer`, its UEFI boot loader waits for a key, as Microsoft's does.
fn cd_image(is_installer: bool) -> Vec<u8> {
    let mut cd = vec![0; 512 * CD_SECTOR_BYTES];
    let mut put = |sector: usize, offset: usize, bytes: &[u8]| {
        cd[sector * CD_SECTOR_BYTES + offset..][..bytes.len()].copy_from_slice(bytes);
    };
    put(16, 0, b"\x01CD001\x01");
    put(16, 80, &[0, 2, 0, 0, 0, 0, 2, 0]);
    put(18, 0, b"\xffCD001\x01");
    if is_installer {
        put(17, 0, b"\0CD001\x01EL TORITO SPECIFICATION");
        put(17, 71, &[20]);
        // The boot catalogue: a validation entry for EFI, and 1024 disk sectors from CD sector 32.
        put(20, 0, &[1, 0xef]);
        put(20, 28, &[0xaa, 0x66, 0x55, 0xaa]);
        put(20, 32, &[0x88, 0, 0, 0, 0, 0, 0, 4, 32]);
        let disk = uefi_disk(&WAIT_FOR_KEY);
        put(
            32,
            0,
            &disk[PARTITION_START * SECTOR_BYTES..][..1024 * SECTOR_BYTES],
        );
    }
    cd
}

fn import_installer(agent: &TestAgent) {
    let file = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    std::fs::write(&file, cd_image(true)).unwrap();
    import_image(&file, &agent.state_dir());
}

#[tokio::test]
async fn preset_downloads_the_driver_cd_from_which_no_instance_is_created() {
    let server = MockHttpsServer::start().await;
    server.respond_with("/drivers.iso", [ok_response(cd_image(false))]);
    let certificate = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&certificate, &server.certificate).unwrap();
    let agent = TestAgent::start(AgentOptions {
        environment: vec![
            ("SSL_CERT_FILE".into(), certificate.path().into()),
            (
                "HOST_RUNNER_VIRTIO_WIN_URL".into(),
                server.url("/drivers.iso").into(),
            ),
        ],
        ..AgentOptions::default()
    })
    .await;
    import_installer(&agent);
    let command = "instance create desk --image by-itself --windows --unattended ada --memory 256MiB --disk 64MiB --stopped";
    let (succeeded, _, errors) = run_cli(&agent, &command.split(' ').collect::<Vec<_>>()).await;
    assert!(succeeded, "{errors}");

    let instances: Vec<Instance> = agent.get("/v1/instances").await;
    let hardware = instances[0].spec.hardware();
    assert_eq!(
        (hardware.firmware, hardware.tpm),
        (Some(Firmware::SecureBoot), true)
    );
    assert_eq!(
        hardware.cd_images().collect::<Vec<_>>(),
        ["by-itself", VIRTIO_WIN_IMAGE]
    );
    let drivers = eventually("the driver CD has arrived", DEFAULT_TIMEOUT, async || {
        let images: Vec<Image> = agent.get("/v1/images").await;
        images.into_iter().find(|image| image.name == VIRTIO_WIN_IMAGE)
    });
    assert!(drivers.await.is_data_cd);

    let mut body = tiny_request("drivers");
    body.spec.image = VIRTIO_WIN_IMAGE.into();
    let refused = agent.create(Uuid::now_v7(), &body).await;
    refused.expect_error(StatusCode::UNPROCESSABLE_ENTITY, ErrorCode::InvalidName);
}

mod long {
    use super::*;

    #[tokio::test]
    async fn installer_gets_its_key_press_and_its_answers() {
        let agent = TestAgent::start(AgentOptions::default()).await;
        import_installer(&agent);
        let setup = WindowsSetup {
            user: "ada".to_owned(),
            locale: "en-US".to_owned(),
            edition: None,
        };
        let mut spec = api::windows_spec("desk", "by-itself", None, Some(setup));
        (spec.vcpus, spec.memory_mib, spec.disks) = (1, Mib(256), vec![DiskSpec::new(Mib(64))]);
        // The stand-in is not signed.
        spec.hardware_mut().firmware = Some(Firmware::Uefi);
        let body = CreateInstance {
            generation: 1,
            spec,
            start: true,
        };
        let id = Uuid::now_v7();
        agent
            .create(id, &body)
            .await
            .expect::<Instance>(StatusCode::CREATED);
        Console::open(&agent, id)
            .await
            .read_until("STARTED BY UEFI")
            .await;

        let login: ConsoleLogin = agent.get(&format!("/v1/instances/{id}/console-login")).await;
        let cd = std::fs::read(
            agent
                .state_dir()
                .join(format!("instances/{id}/windows-setup.iso")),
        )
        .unwrap();
        assert_eq!(login.user, "ada");
        assert!(String::from_utf8_lossy(&cd).contains(&format!("<Value>{}</Value>", login.password)));
        assert!(String::from_utf8_lossy(&cd).contains("RealTimeIsUniversal"));
    }
}
