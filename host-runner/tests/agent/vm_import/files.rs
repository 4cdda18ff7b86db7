//! Files on the importing host, and uploaded ones.

use std::fmt::Write as _;

use api::{
    AddStorage, AfterImport, ErrorCode, Firmware, ImportSource, ImportSourceKind, InstanceSpec, Mib,
    RunState, StartImport, Storage, TaskState,
};
use hyper::{Method, StatusCode};
use uuid::Uuid;

use super::{Importer, domain_xml, obstacle, proxmox_config, request, vmx};
use crate::management_cli::run_cli;
use crate::support::{DEFAULT_TIMEOUT, eventually, read_guest_disk};

const MAC: &str = "52:54:00:12:34:56";

/// Returns a descriptor with an 8 MiB disk for each file, which is given by its attributes.
fn ovf(name: &str, files: &[&str]) -> String {
    let (mut references, mut disks, mut items) = (String::new(), String::new(), String::new());
    for (index, file) in files.iter().enumerate() {
        write!(references, "<File ovf:id='f{index}' {file}/>").unwrap();
        write!(
            disks,
            "<Disk ovf:diskId='d{index}' ovf:fileRef='f{index}' ovf:capacity='8388608'/>"
        )
        .unwrap();
        write!(
            items,
            "<Item><rasd:AddressOnParent>{index}</rasd:AddressOnParent><rasd:HostResource>ovf:/disk/d{index}</rasd:HostResource>\
             <rasd:InstanceID>1{index}</rasd:InstanceID><rasd:Parent>3</rasd:Parent><rasd:ResourceType>17</rasd:ResourceType></Item>"
        )
        .unwrap();
    }
    format!(
        "<Envelope xmlns='http://schemas.dmtf.org/ovf/envelope/1' xmlns:ovf='http://schemas.dmtf.org/ovf/envelope/1' \
         xmlns:rasd='http://schemas.dmtf.org/wbem/wscim/1/cim-schema/2/CIM_ResourceAllocationSettingData'>\
         <References>{references}</References><DiskSection>{disks}</DiskSection>\
         <VirtualSystem ovf:id='{name}'><Name>{name}</Name><VirtualHardwareSection>\
         <Item><rasd:InstanceID>1</rasd:InstanceID><rasd:ResourceType>3</rasd:ResourceType><rasd:VirtualQuantity>1</rasd:VirtualQuantity></Item>\
         <Item><rasd:AllocationUnits>byte * 2^20</rasd:AllocationUnits><rasd:InstanceID>2</rasd:InstanceID>\
         <rasd:ResourceType>4</rasd:ResourceType><rasd:VirtualQuantity>128</rasd:VirtualQuantity></Item>\
         <Item><rasd:InstanceID>3</rasd:InstanceID><rasd:ResourceSubType>AHCI</rasd:ResourceSubType><rasd:ResourceType>20</rasd:ResourceType></Item>\
         {items}</VirtualHardwareSection></VirtualSystem></Envelope>"
    )
}

/// Writes the disks `a.raw` and `b.raw`, and an unpacked OVA with both in `ova/`.
fn write_appliance(importer: &Importer) {
    importer.write_disk("a.raw", 8, 1, &[0, 7]);
    importer.write_disk("b.raw", 8, 1, &[3]);
    let files = ["ovf:href='a.vmdk'", "ovf:href='b.vmdk.gz' ovf:compression='gzip'"];
    importer.write("ova/appliance.ovf", ovf("appliance", &files));
    importer.shell(
        r#"cd ova
        for disk in a b; do qemu-img convert -O vmdk -o subformat=streamOptimized ../$disk.raw $disk.vmdk; done
        gzip -1 b.vmdk
        echo "SHA256(a.vmdk)= $(sha256sum <a.vmdk | cut -d ' ' -f 1)" >appliance.mf
        echo "SHA1(b.vmdk.gz)= $(sha1sum <b.vmdk.gz | cut -d ' ' -f 1)" >>appliance.mf"#,
    );
}

#[tokio::test]
async fn every_file_format_is_copied_exactly_and_left_unchanged() {
    let importer = Importer::start().await;
    write_appliance(&importer);
    importer.write("vms/vmware/web.vmx", vmx("vmware", "web.vmdk"));
    let disks = [
        ("qcow2", "/var/lib/libvirt/images/top.qcow2"),
        ("raw", "/elsewhere/b.raw"),
    ];
    importer.write("vms/libvirt/web.xml", domain_xml("libvirt", MAC, &disks));
    importer.write(
        "vms/pve/100.conf",
        proxmox_config("pve", "scsi0: local:100/vm-100-disk-0.qcow2,size=8M"),
    );
    let data = std::fs::read(importer.path("a.raw")).unwrap();
    for (name, compress) in [
        ("plain", "true"),
        ("zst", "zstd -q --rm"),
        ("gz", "gzip -1"),
        ("lzo", "lzop -U"),
    ] {
        let config = proxmox_config(
            name,
            "scsi0: local-lvm:vm-100-disk-0,size=8M\n#qmdump#map:scsi0:drive-scsi0:local-lvm:raw:",
        );
        importer.write(
            &format!("vms/{name}.vma"),
            vm_formats::vma::write(&config, &[("drive-scsi0", data.as_slice())]),
        );
        importer.shell(&format!("{compress} vms/{name}.vma"));
    }
    importer.shell(
        "tar -C ova -cf vms/appliance.ova appliance.ovf appliance.mf a.vmdk b.vmdk.gz
        qemu-img convert -O vmdk -o subformat=monolithicFlat a.raw vms/vmware/web.vmdk
        qemu-img convert -O qcow2 -c a.raw vms/pve/vm-100-disk-0.qcow2
        cp a.raw b.raw vms/libvirt
        qemu-img create -f qcow2 -b a.raw -F raw vms/libvirt/top.qcow2
        qemu-io -c 'write 512k 1M' vms/libvirt/top.qcow2",
    );
    let checksums = || importer.shell("find vms -type f | sort | xargs cksum");
    let (before, source) = (checksums(), importer.files("vms"));
    let expected: [(&str, &[&str]); 8] = [
        ("appliance.ova", &["a.raw", "b.raw"]),
        ("gz.vma.gz", &["a.raw"]),
        ("libvirt/web.xml", &["vms/libvirt/top.qcow2", "b.raw"]),
        ("lzo.vma.lzo", &["a.raw"]),
        ("plain.vma", &["a.raw"]),
        ("pve/100.conf", &["a.raw"]),
        ("vmware/web.vmx", &["a.raw"]),
        ("zst.vma.zst", &["a.raw"]),
    ];
    let vms = importer.scan(&source).await;
    let listed: Vec<_> = vms.iter().map(|vm| (vm.id.as_str(), obstacle(vm))).collect();
    assert_eq!(listed, expected.map(|(id, _)| (id, "")));
    let mut tasks = Vec::new();
    for (id, _) in expected {
        tasks.push(importer.try_start(&request(&source, id)).await.unwrap());
    }
    for (task, (_, originals)) in tasks.iter().zip(expected) {
        let id = importer.succeeds(task).await;
        assert_eq!(importer.agent.instance(id).await.state, RunState::Stopped);
        for (original, copy) in originals.iter().zip(["disk.raw", "disk-2.raw"]) {
            importer.assert_copied(original, &importer.instance_file(id, copy));
        }
    }
    assert_eq!(checksums(), before);
}

#[tokio::test]
async fn definitions_cannot_reach_files_outside_their_folder() {
    let importer = Importer::start().await;
    importer.write_disk("private.raw", 8, 1, &[0]);
    let private = importer.path("private.raw").display().to_string();
    for (name, format, disk) in [
        ("path", "raw", private.as_str()),
        ("link", "raw", "/images/link.raw"),
        ("backing", "qcow2", "/images/absolute.qcow2"),
        ("parent", "qcow2", "/images/relative.qcow2"),
        ("fifo", "raw", "/images/fifo.raw"),
    ] {
        importer.write(
            &format!("vm/{name}.xml"),
            domain_xml(name, MAC, &[(format, disk)]),
        );
    }
    importer.write("vm/extent.vmx", vmx("extent", "extent.vmdk"));
    importer.write(
        "vm/extent.vmdk",
        "# Disk DescriptorFile\nRW 16384 FLAT \"../private.raw\" 0\n",
    );
    importer.shell(&format!(
        "cd vm; ln -s ../private.raw link.raw; mkfifo fifo.raw
        qemu-img create -f qcow2 -b {private} -F raw absolute.qcow2
        qemu-img create -f qcow2 -b ../private.raw -F raw relative.qcow2"
    ));
    let source = importer.files("vm");
    let vms = importer.scan(&source).await;
    assert_eq!(vms.len(), 6);
    for vm in vms {
        let cause = match vm.name.as_str() {
            "link" => "outside the VM's folder",
            "fifo" => "not a regular file",
            _ => "vm/private.raw: No such file",
        };
        assert!(obstacle(&vm).contains(cause), "{vm:?}");
        let error = importer.try_start(&request(&source, &vm.id)).await.unwrap_err();
        assert_eq!(error.code, ErrorCode::ImportFailed);
    }
    importer.assert_nothing_remains().await;
}

#[tokio::test]
async fn damaged_files_fail_the_import_and_leave_nothing() {
    let importer = Importer::start().await;
    write_appliance(&importer);
    let data = std::fs::read(importer.path("a.raw")).unwrap();
    let config = proxmox_config("cut", "scsi0: local-lvm:vm-100-disk-0,size=8M");
    importer.write(
        "cut.vma",
        vm_formats::vma::write(&config, &[("drive-scsi0", data.as_slice())]),
    );
    importer.write(
        "cut.xml",
        domain_xml("cut", MAC, &[("qcow2", "/images/cut.qcow2")]),
    );
    importer.shell(
        "printf damage | dd of=ova/a.vmdk bs=1 seek=500000 conv=notrunc
        qemu-img convert -O qcow2 a.raw cut.qcow2
        truncate -s -500k cut.qcow2 cut.vma",
    );
    for (file, cause) in [
        ("ova/appliance.ovf", "digest"),
        ("cut.vma", "incomplete"),
        ("cut.xml", "truncated"),
    ] {
        let id = file.trim_start_matches("ova/");
        let task = importer
            .try_start(&request(&importer.files(file), id))
            .await
            .unwrap();
        let task = importer.outcome(&task).await;
        assert!(task.state == TaskState::Failed && task.can_retry, "{task:?}");
        assert!(task.error.as_ref().unwrap().message.contains(cause), "{task:?}");
        importer.assert_nothing_remains().await;
    }
}

#[tokio::test]
async fn admission_is_checked_before_anything_is_copied() {
    let importer = Importer::start().await;
    importer.write_disk("web.raw", 8, 1, &[0]);
    importer.write("web.xml", domain_xml("web", MAC, &[("raw", "/images/web.raw")]));
    let source = importer.files("web.xml");
    let (id, first) = (Uuid::now_v7(), request(&source, "web.xml"));
    let task = importer
        .client
        .start_import(&importer.context, id, &first)
        .await
        .unwrap();
    importer.succeeds(&task).await;
    let repeated = importer.client.start_import(&importer.context, id, &first).await;
    assert_eq!(repeated.unwrap().id, task.id);

    let proposed = importer.scan(&source).await.remove(0).spec.unwrap();
    let refusal = async |change: fn(&mut InstanceSpec)| {
        let mut spec = InstanceSpec {
            name: "other".into(),
            ..proposed.clone()
        };
        change(&mut spec);
        importer
            .try_start(&StartImport {
                spec: Some(spec),
                ..first.clone()
            })
            .await
            .unwrap_err()
    };
    assert_eq!(
        refusal(|spec| spec.name = "web".into()).await.code,
        ErrorCode::NameTaken
    );
    assert!(refusal(|_| {}).await.message.contains(MAC));
    assert_eq!(
        refusal(|spec| spec.disks[0].size_mib = Mib(7)).await.code,
        ErrorCode::MalformedRequest
    );
    let too_large = refusal(|spec| {
        spec.clear_identity();
        spec.disks[0].size_mib = Mib(15 << 20);
    });
    assert!(matches!(
        too_large.await.code,
        ErrorCode::InsufficientDisk | ErrorCode::OutOfRange
    ));
    assert_eq!(importer.client.tasks(&importer.context).await.unwrap().len(), 1);
}

#[tokio::test]
async fn uploaded_vm_boots_for_a_test_with_a_snapshot_and_no_network() {
    let importer = Importer::start().await;
    let (client, context, upload) = (&importer.client, &importer.context, Uuid::now_v7());
    importer.write_disk("web 1.raw", 16, 1, &[1, 9]);
    importer.write("web.xml", domain_xml("web", MAC, &[("raw", "/images/web 1.raw")]));
    let source = ImportSource {
        kind: ImportSourceKind::Upload,
        server: None,
        path: None,
        upload: Some(upload),
    };
    client
        .upload_import_file(context, upload, &importer.path("web.xml"), |_| {})
        .await
        .unwrap();
    assert!(obstacle(&importer.scan(&source).await[0]).contains("web 1.raw"));
    client
        .upload_import_file(context, upload, &importer.path("web 1.raw"), |_| {})
        .await
        .unwrap();

    let test_boot = StartImport {
        then: AfterImport::TestBoot,
        ..request(&source, "web.xml")
    };
    let task = importer.try_start(&test_boot).await.unwrap();
    client.delete_upload(context, upload).await.unwrap();
    let id = importer.succeeds(&task).await;
    let instance = importer.agent.wait_for_state(id, RunState::Running).await;
    let nic = instance.spec.hardware().nic(0);
    assert!(nic.disconnected && nic.mac.as_deref() == Some(MAC), "{nic:?}");
    assert!(instance.snapshots[0].consistency.is_some());
    let copy = read_guest_disk(&importer.agent, id);
    assert!(copy == std::fs::read(importer.path("web 1.raw")).unwrap());
    eventually("the upload is deleted", DEFAULT_TIMEOUT, async || {
        client
            .uploaded_files(context, upload)
            .await
            .unwrap()
            .is_empty()
            .then_some(())
    })
    .await;
}

#[tokio::test]
async fn backing_store_of_a_domain_overrides_the_header() {
    let importer = Importer::start().await;
    importer.write_disk("stale.raw", 8, 1, &[1]);
    importer.write_disk("base.raw", 8, 1, &[2]);
    importer.shell(
        "qemu-img create -f qcow2 -b stale.raw -F raw top.qcow2
        qemu-io -c 'write 4M 64k' top.qcow2
        cp top.qcow2 expected.qcow2; qemu-img rebase -u -b base.raw -F raw expected.qcow2",
    );
    let source = |backing_store: &str| {
        let xml = domain_xml("web", MAC, &[("qcow2", "/images/top.qcow2")]);
        importer.write(
            "web.xml",
            xml.replace("</disk>", &format!("{backing_store}</disk>")),
        );
        importer.files("web.xml")
    };
    let based_on = |path: &str| {
        format!(
            "<backingStore type='file'><format type='raw'/><source file='{path}'/><backingStore/></backingStore>"
        )
    };
    for (backing_store, cause) in [
        ("<backingStore/>".to_owned(), "ends the backing chain"),
        (based_on("/templates/top.qcow2"), "two files of a backing chain"),
    ] {
        let vms = importer.scan(&source(&backing_store)).await;
        assert!(obstacle(&vms[0]).contains(cause), "{vms:?}");
    }
    let id = importer
        .import(&source(&based_on("/images/base.raw")), "web.xml")
        .await;
    importer.assert_copied("expected.qcow2", &importer.instance_file(id, "disk.raw"));
}

#[tokio::test]
async fn domains_in_one_folder_do_not_share_a_tpm_state() {
    let importer = Importer::start().await;
    let add_domain = |name: &str| {
        let tpm = format!(
            "<uuid>{}</uuid><devices><tpm><backend type='emulator' version='2.0'/></tpm>",
            Uuid::now_v7()
        );
        importer.write(
            &format!("vms/{name}.xml"),
            domain_xml(name, MAC, &[]).replace("<devices>", &tpm),
        );
    };
    let is_copied = async || {
        let vms = importer.scan(&importer.files("vms")).await;
        let is_kept = |note: &api::ImportNote| {
            (note.topic, note.effect) == (api::ImportTopic::Tpm, api::ImportEffect::Kept)
        };
        vms.iter()
            .map(|vm| vm.notes.iter().any(is_kept))
            .collect::<Vec<_>>()
    };
    add_domain("db");
    importer.write("vms/tpm2-00.permall", [1; 512]);
    assert_eq!(is_copied().await, [true]);
    add_domain("web");
    assert_eq!(is_copied().await, [false, false]);
    importer.shell("mv vms/tpm2-00.permall vms/web.permall");
    assert_eq!(is_copied().await, [false, true]);
}

#[tokio::test]
async fn vhdx_that_a_checkpoint_has_superseded_is_refused() {
    let importer = Importer::start().await;
    importer.shell(
        "qemu-img create -f vhdx web.vhdx 8M; cp web.vhdx 'web_my data.vhdx'
        touch 'WEB_my data_0A1B2C3D-0000-4000-8000-0123456789AB.avhdx'",
    );
    let vms = importer.scan(&importer.files("web.vhdx")).await;
    assert!(vms[0].can_import(), "{vms:?}");
    let disks = [("vhdx", "/images/web_my data.vhdx")];
    importer.write("web.xml", domain_xml("web", MAC, &disks));
    for file in ["web_my data.vhdx", "web.xml"] {
        let vms = importer.scan(&importer.files(file)).await;
        assert!(obstacle(&vms[0]).contains("has a checkpoint"), "{vms:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn command_imports_a_vhdx_onto_a_storage_pool() {
    let importer = Importer::start().await;
    importer.write_disk("a.raw", 8, 1, &[2]);
    importer.shell("qemu-img convert -O vhdx -o block_size=1M a.raw Server.vhdx; mkdir nas");
    let storage = AddStorage {
        path: importer.path("nas").display().to_string(),
        name: Some("nas".into()),
    };
    let added = importer
        .agent
        .call(
            Method::POST,
            "/v1/storages",
            serde_json::to_string(&storage).unwrap(),
        )
        .await;
    added.expect::<Storage>(StatusCode::OK);
    let file = importer.path("Server.vhdx").display().to_string();
    let (_, listing, log) = run_cli(&importer.agent, &["import", "list", &file]).await;
    assert!(
        listing.contains("Server.vhdx") && listing.contains("ready"),
        "{listing}{log}"
    );

    let options = [
        "--name",
        "dc",
        "--storage",
        "nas",
        "--network",
        "pool",
        "--generation",
        "1",
    ];
    let arguments = [&["import", "start", file.as_str()][..], &options[..]].concat();
    let (succeeded, output, log) = run_cli(&importer.agent, &arguments).await;
    assert!(succeeded && output == "dc: imported\n", "{output}{log}");
    let spec = importer
        .client
        .instances(&importer.context)
        .await
        .unwrap()
        .remove(0)
        .spec;
    assert_ne!(spec.hardware().firmware, Some(Firmware::Uefi));
    assert_eq!(spec.networks[0].lan, None);
    let copy = importer.shell("ls nas/millpond/instances/*/disk.raw");
    importer.assert_copied("a.raw", &importer.path(copy.trim()));

    let (succeeded, _, log) = run_cli(&importer.agent, &arguments).await;
    assert!(!succeeded && log.contains("dc"), "{log}");
}

#[tokio::test]
async fn packed_and_chunked_appliances_are_imported_with_the_firmware_of_their_disk() {
    let importer = Importer::start().await;
    importer.write_disk("a.raw", 8, 1, &[3]);
    importer.write("ova/vm.ovf", ovf("vm", &["ovf:href='disks/My%20Disk.VMDK'"]));
    importer.shell(
        r"printf '\356' | dd of=a.raw bs=1 seek=450 conv=notrunc; printf '\125\252' | dd of=a.raw bs=1 seek=510 conv=notrunc
        qemu-img convert -O vmdk -o subformat=streamOptimized a.raw 'ova/my disk.vmdk'
        mkdir vms chunks; cp ova/vm.ovf chunks; split -b 300k -d -a 9 'ova/my disk.vmdk' 'chunks/my disk.vmdk.'
        tar -C ova -czf vms/gzip.ova .; tar -C chunks -cf vms/chunks.ova .; python3 -m zipfile -c vms/zip.ova ova; mv chunks vms",
    );
    let source = importer.files("vms");
    let vms = importer.scan(&source).await;
    assert_eq!(vms.len(), 4, "{vms:?}");
    for (index, vm) in vms.iter().enumerate() {
        let spec = vm.spec.clone().map(|spec| InstanceSpec {
            name: format!("vm-{index}"),
            ..spec
        });
        let request = StartImport {
            spec,
            ..request(&source, &vm.id)
        };
        let id = importer
            .succeeds(&importer.try_start(&request).await.unwrap())
            .await;
        importer.assert_copied("a.raw", &importer.instance_file(id, "disk.raw"));
        let instance = importer
            .agent
            .call(Method::GET, &format!("/v1/instances/{id}"), String::new())
            .await;
        let firmware = instance
            .expect::<api::Instance>(StatusCode::OK)
            .spec
            .hardware()
            .firmware;
        assert_eq!(firmware, Some(Firmware::Uefi), "{}", vm.id);
    }
}

#[tokio::test]
async fn raw_file_that_is_shorter_than_declared_is_refused() {
    let importer = Importer::start().await;
    importer.write_disk("vm-100-disk-0.raw", 5, 1, &[0]);
    importer.write(
        "100.conf",
        proxmox_config("web", "virtio0: local:100/vm-100-disk-0.raw,size=8M"),
    );
    let vms = importer.scan(&importer.files("100.conf")).await;
    assert!(
        obstacle(&vms[0]).contains("8 MiB, but it has only 5 MiB"),
        "{vms:?}"
    );
}
