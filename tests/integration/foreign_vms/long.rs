//! Boots the same two-disk UEFI VM after each import and after an export, and logs in to it over the LAN.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use api::{AfterImport, ImportSource, ImportSourceKind, RunState, StartImport, StopInstance, TaskState};
use support::{TestHost, run, wait_until, wait_until_async};
use uuid::Uuid;

use super::debian_vm::{self, MAC};
use super::libvirt::{self, LibvirtHost};
use crate::agent_host::{AgentHost, BOOT_TIMEOUT};

const DOMAIN: &str = "File_Server";
const SMBIOS_UUID: &str = "7b1f6c52-3d0e-4c4a-9a51-0c8f2e6d4b17";
const MARKER_VARIABLE: &str = "/sys/firmware/efi/efivars/Marker-7b1f6c52-3d0e-4c4a-9a51-0c8f2e6d4b17";
/// An emulated guest boots through UEFI and systemd while other tests run.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(400);

/// What the guest reports about itself.
#[derive(Debug, Clone, PartialEq, Eq)]
struct GuestFacts {
    /// The name and MAC address of its NIC.
    nic: String,
    /// The marker files on both disks.
    files: String,
    smbios_uuid: String,
    /// The marker in the UEFI variable store. Empty if it is lost.
    uefi_variable: String,
}

/// A libvirt host and a pool host on one LAN, and the directory with the VM's disks.
struct Site {
    pool: AgentHost,
    source: LibvirtHost,
    dir: tempfile::TempDir,
    key: PathBuf,
}

impl Site {
    async fn new() -> Self {
        let [source, pool] = [(); 2].map(|()| TestHost::new().expect("host namespace is created"));
        source
            .add_veth_pair("lan", &pool, "lan")
            .expect("hosts are connected");
        let route = format!(
            "ip addr add 198.19.9.3/24 dev lan && ip route add default via {}",
            libvirt::ADDRESS
        );
        run(pool.command("sh").args(["-c", &route])).expect("pool host joins the LAN");
        let pool = AgentHost::in_netns(pool, None);
        let import_key = pool
            .client
            .import_key(&pool.context)
            .await
            .expect("import key is returned");
        let dir = tempfile::tempdir().expect("directory is created");
        Self {
            key: debian_vm::create_disks(dir.path()),
            source: LibvirtHost::start(source, import_key.public_key),
            pool,
            dir,
        }
    }

    /// Runs a shell script in the directory with the VM's disks.
    fn script(&self, script: &str) -> String {
        run(Command::new("sh")
            .args(["-ec", script])
            .current_dir(self.dir.path()))
        .expect("script succeeds")
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.dir.path().join(name);
        fs::create_dir_all(path.parent().expect("path has a parent")).expect("directory is created");
        fs::write(&path, text).expect("file is written");
        path
    }

    /// Runs a command in the guest over SSH, from the LAN.
    fn ssh(&self, command: &str) -> Option<String> {
        let mut ssh = self.source.netns.command("ssh");
        ssh.args(["-q", "-F", "none", "-i"]).arg(&self.key);
        for option in [
            "BatchMode=yes",
            "ConnectTimeout=20",
            "StrictHostKeyChecking=no",
            "UserKnownHostsFile=/dev/null",
        ] {
            ssh.args(["-o", option]);
        }
        run(ssh.arg(format!("root@{}", debian_vm::ADDRESS)).arg(command)).ok()
    }

    /// Waits until the guest accepts a login, and asks it about itself.
    fn guest_facts(&self) -> GuestFacts {
        let script = format!(
            "cd /sys/class/net; echo en* $(cat en*/address); echo $(cat /root/marker /srv/marker); \
             cat /sys/class/dmi/id/product_uuid; echo $(cut -c 5- {MARKER_VARIABLE})"
        );
        let output = wait_until("the guest answers over SSH", LOGIN_TIMEOUT, || self.ssh(&script));
        let output = output.unwrap_or_else(|err| panic!("{err}\n{}", self.pool.agent.log()));
        let mut lines = output.lines().map(str::to_owned);
        let mut next = || lines.next().unwrap_or_default();
        GuestFacts {
            nic: next(),
            files: next(),
            smbios_uuid: next(),
            uefi_variable: next(),
        }
    }

    /// Imports the only VM of a source, starts it and returns the instance's ID.
    async fn import(&self, source: ImportSource) -> Uuid {
        let AgentHost { client, context, .. } = &self.pool;
        let vms = client
            .scan_import_source(context, &source)
            .await
            .expect("source is scanned");
        let [vm] = vms.as_slice() else { panic!("{vms:#?}") };
        assert!(vm.can_import(), "{vm:#?}");
        let request = StartImport {
            source,
            vm: vm.id.clone(),
            spec: None,
            then: AfterImport::Start,
        };
        let id = Uuid::now_v7();
        let task = client
            .start_import(context, id, &request)
            .await
            .expect("import starts");
        let finished = wait_until_async("the import has finished", BOOT_TIMEOUT, async || {
            let task = client.task(context, task.id).await.ok()?;
            (task.state != TaskState::Running).then_some(task)
        });
        let task = finished.await.expect("import finishes");
        assert_eq!(task.state, TaskState::Succeeded, "{task:#?}");
        self.wait_for_state(id, Some(RunState::Running)).await;
        id
    }

    /// Imports the VM that a file defines, and deletes it again once it has answered.
    async fn facts_after_import_of(&self, file: &Path) -> GuestFacts {
        let id = self.import(ImportSource {
            kind: ImportSourceKind::Files,
            server: None,
            path: Some(file.display().to_string()),
            upload: None,
        });
        let id = id.await;
        let facts = self.guest_facts();
        self.delete(id).await;
        facts
    }

    async fn delete(&self, id: Uuid) {
        self.pool
            .client
            .delete(&self.pool.context, id)
            .await
            .expect("deletion is accepted");
        self.wait_for_state(id, None).await;
    }

    /// Waits until the instance has this state, or for `None` no longer exists.
    async fn wait_for_state(&self, id: Uuid, state: Option<RunState>) {
        let mut last = None;
        let reached = wait_until_async("the instance changes its state", BOOT_TIMEOUT, async || {
            last = self.pool.client.instance(&self.pool.context, id).await.ok();
            (last.as_ref().map(|instance| instance.state) == state).then_some(())
        });
        let reached = reached.await;
        reached.unwrap_or_else(|err| panic!("{err}; wanted {state:?}, last seen: {last:#?}"));
    }

    /// Boots the VM in libvirt, marks its disks and its UEFI variables, and shuts it down.
    fn use_vm_in_libvirt(&self) -> GuestFacts {
        let xml = include_str!("domain.xml").replace("@DIR@", &self.dir.path().to_string_lossy());
        self.source
            .define_and_start(DOMAIN, &self.write("domain.xml", &xml));
        // The first four bytes of a variable are its attributes: non-volatile, and accessible at all times.
        let mark = format!(
            "echo system > /root/marker && echo data > /srv/marker && mountpoint -q /srv && \
             printf '\\007\\000\\000\\000kept' > /run/marker && cat /run/marker > {MARKER_VARIABLE}"
        );
        wait_until("the guest accepts the markers", LOGIN_TIMEOUT, || self.ssh(&mark))
            .expect("guest boots in libvirt");
        let facts = self.guest_facts();
        self.source.shut_down(DOMAIN, BOOT_TIMEOUT);
        facts
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn libvirt_vm_keeps_its_identity_through_import_and_export() {
    let site = Site::new().await;
    let original = site.use_vm_in_libvirt();
    let expected = GuestFacts {
        nic: format!("enp1s0 {MAC}"),
        files: "system data".to_owned(),
        smbios_uuid: SMBIOS_UUID.to_owned(),
        uefi_variable: "kept".to_owned(),
    };
    assert_eq!(original, expected);
    let source_state = || {
        (
            site.script("sha256sum *.qcow2 variables.fd"),
            site.source.virsh(&["dumpxml", DOMAIN]),
        )
    };
    let before = source_state();

    let id = site.import(ImportSource {
        kind: ImportSourceKind::Libvirt,
        server: Some(site.source.server()),
        path: None,
        upload: None,
    });
    let id = id.await;
    assert_eq!(site.guest_facts(), original);
    site.ssh("echo pool >> /srv/marker")
        .expect("guest writes to its disk");
    let AgentHost { client, context, .. } = &site.pool;
    client
        .stop(context, id, &StopInstance::graceful())
        .await
        .expect("stop is accepted");
    site.wait_for_state(id, Some(RunState::Stopped)).await;
    assert_eq!(source_state(), before, "the import must not change its source");

    let exported = site.dir.path().join("exported");
    let mut export = site
        .pool
        .netns
        .command(support::host_runner().expect("agent is built"));
    run(export
        .args(["instance", "export", "file-server", "--format", "libvirt", "--to"])
        .arg(&exported))
    .expect("export succeeds");
    site.delete(id).await;
    // The test must also run on computers without hardware virtualization.
    site.script(r#"sed -i 's/<domain type="kvm">/<domain type="qemu">/' exported/file-server.xml"#);
    site.source.virsh(&["undefine", "--keep-nvram", DOMAIN]);
    site.source
        .define_and_start("file-server", &exported.join("file-server.xml"));
    let files = "system data pool".to_owned();
    assert_eq!(site.guest_facts(), GuestFacts { files, ..original });
}

#[tokio::test(flavor = "multi_thread")]
async fn same_vm_boots_from_proxmox_vmware_and_ova_files() {
    let site = Site::new().await;
    let original = site.use_vm_in_libvirt();
    let with_nic = |name: &str| GuestFacts {
        nic: format!("{name} {MAC}"),
        ..original.clone()
    };

    let config = site.write("proxmox/104.conf", include_str!("104.conf"));
    site.script(
        "cp variables.fd proxmox/vm-104-disk-0; truncate -s 4M proxmox/vm-104-disk-0
         ln system.qcow2 proxmox/vm-104-disk-1.qcow2; ln data.qcow2 proxmox/vm-104-disk-2.qcow2",
    );
    assert_eq!(site.facts_after_import_of(&config).await, with_nic("enp6s18"));

    // VMware's variable store has another format, so the guest boots from the fallback path.
    let vmx = site.write("vmware/server.vmx", include_str!("server.vmx"));
    site.script("for disk in system data; do qemu-img convert -O vmdk -o subformat=monolithicFlat $disk.qcow2 vmware/$disk.vmdk; done");
    let expected = GuestFacts {
        uefi_variable: String::new(),
        ..with_nic("ens192")
    };
    assert_eq!(site.facts_after_import_of(&vmx).await, expected);

    site.write("ova/server.ovf", include_str!("server.ovf"));
    site.script(
        "for disk in system data; do qemu-img convert -O vmdk -o subformat=streamOptimized $disk.qcow2 ova/$disk.vmdk; done
         cd ova; sha256sum --tag server.ovf *.vmdk | sed 's/ (/(/; s/ = /= /' > server.mf
         tar --format=ustar -cf ../server.ova server.ovf server.mf system.vmdk data.vmdk",
    );
    let from_ova = site
        .facts_after_import_of(&site.dir.path().join("server.ova"))
        .await;
    assert!(from_ova.nic.ends_with(MAC), "{from_ova:?}");
    assert_eq!(from_ova.files, original.files);
}
