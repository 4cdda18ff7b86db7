//! Import of VMs from files and from other hypervisors.

mod files;
mod interruptions;
mod servers;

use std::fmt::Write as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use api::client::{Client, LocalConnector, RequestContext};
use api::{
    AfterImport, ApiError, ImportEffect, ImportSource, ImportSourceKind, SourceVm, StartImport, Task,
    TaskState,
};
use uuid::Uuid;

use crate::support::{AgentOptions, BOOT_TIMEOUT, TestAgent, eventually};

const MIB: u64 = 1 << 20;

/// An agent, and a folder for the files of a source.
struct Importer {
    agent: TestAgent,
    client: Client,
    context: RequestContext,
    folder: tempfile::TempDir,
}

impl Importer {
    async fn start() -> Self {
        Self::with_agent(TestAgent::start(AgentOptions::default()).await)
    }

    fn with_agent(agent: TestAgent) -> Self {
        Self {
            client: Client::new(Arc::new(LocalConnector {
                socket: agent.socket(),
            })),
            context: RequestContext::generate(),
            folder: tempfile::tempdir().unwrap(),
            agent,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        std::fs::write(self.path(name), content).unwrap();
    }

    /// Creates a sparse raw disk with `data_mib` of random data at each of the offsets, which are in MiB.
    fn write_disk(&self, name: &str, size_mib: u64, data_mib: u64, offsets: &[u64]) {
        self.write(name, "");
        let file = std::fs::File::options()
            .write(true)
            .open(self.path(name))
            .unwrap();
        file.set_len(size_mib * MIB).unwrap();
        let mut data = vec![0; usize::try_from(data_mib * MIB).unwrap()];
        for offset in offsets {
            std::io::Read::read_exact(&mut std::fs::File::open("/dev/urandom").unwrap(), &mut data).unwrap();
            file.write_all_at(&data, offset * MIB).unwrap();
        }
    }

    /// Runs a script in the folder and returns its output.
    fn shell(&self, script: &str) -> String {
        let output = Command::new("sh")
            .args(["-ec", script])
            .current_dir(&self.folder)
            .output()
            .unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn files(&self, name: &str) -> ImportSource {
        ImportSource {
            kind: ImportSourceKind::Files,
            server: None,
            path: Some(self.path(name).display().to_string()),
            upload: None,
        }
    }

    async fn scan(&self, source: &ImportSource) -> Vec<SourceVm> {
        self.client
            .scan_import_source(&self.context, source)
            .await
            .unwrap()
    }

    async fn try_start(&self, request: &StartImport) -> Result<Task, ApiError> {
        Ok(self
            .client
            .start_import(&self.context, Uuid::now_v7(), request)
            .await?)
    }

    async fn task_when(&self, task: &Task, condition: impl Fn(&Task) -> bool) -> Task {
        eventually(
            "the import reaches the expected state",
            BOOT_TIMEOUT,
            async || Some(self.client.task(&self.context, task.id).await.ok()?).filter(&condition),
        )
        .await
    }

    async fn outcome(&self, task: &Task) -> Task {
        self.task_when(task, |task| task.state != TaskState::Running)
            .await
    }

    /// Waits for an import to succeed, and returns the instance's ID.
    async fn succeeds(&self, task: &Task) -> Uuid {
        let task = self.outcome(task).await;
        assert_eq!(task.state, TaskState::Succeeded, "{task:?}");
        task.target.instance.unwrap()
    }

    async fn import(&self, source: &ImportSource, vm: &str) -> Uuid {
        self.succeeds(&self.try_start(&request(source, vm)).await.unwrap())
            .await
    }

    fn instance_file(&self, id: Uuid, name: &str) -> PathBuf {
        self.agent.state_dir().join(format!("instances/{id}/{name}"))
    }

    /// Asserts that `copy` has what a guest reads from the source's disk `original`, and is mostly holes.
    fn assert_copied(&self, original: &str, copy: &Path) {
        self.shell(&format!(
            "qemu-img compare -F raw \"{original}\" {}",
            copy.display()
        ));
        let metadata = copy.metadata().unwrap();
        assert!(
            metadata.blocks() * 512 < metadata.len() / 2,
            "{original} is not sparse"
        );
    }

    async fn assert_nothing_remains(&self) {
        assert_eq!(self.client.instances(&self.context).await.unwrap(), []);
        for dir in ["imports/jobs", "instances"] {
            let entries = std::fs::read_dir(self.agent.state_dir().join(dir))
                .into_iter()
                .flatten();
            let names: Vec<_> = entries
                .map(|entry| entry.unwrap().file_name())
                .filter(|name| name != "deleted")
                .collect();
            assert!(names.is_empty(), "{dir}: {names:?}");
        }
    }
}

fn request(source: &ImportSource, vm: &str) -> StartImport {
    StartImport {
        source: source.clone(),
        vm: vm.to_owned(),
        spec: None,
        then: AfterImport::StayStopped,
    }
}

/// Returns why a VM cannot be imported.
fn obstacle(vm: &SourceVm) -> &str {
    let note = vm.notes.iter().find(|note| note.effect == ImportEffect::Blocked);
    note.map_or("", |note| note.message.as_str())
}

/// Returns a libvirt domain with these disks, each given by its format and path.
fn domain_xml(name: &str, mac: &str, disks: &[(&str, &str)]) -> String {
    let mut devices = String::new();
    for ((format, path), letter) in disks.iter().zip('a'..) {
        write!(
            devices,
            "<disk type='file' device='disk'><driver name='qemu' type='{format}'/><source file=\"{path}\"/>\
             <target dev='vd{letter}' bus='virtio'/></disk>"
        )
        .unwrap();
    }
    format!(
        "<domain type='kvm'><name>{name}</name><memory unit='MiB'>128</memory><vcpu>1</vcpu>\
         <os><type arch='x86_64' machine='q35'>hvm</type></os><devices>{devices}\
         <interface type='network'><mac address='{mac}'/><source network='default'/><model type='virtio'/></interface>\
         </devices></domain>"
    )
}

fn vmx(name: &str, disk: &str) -> String {
    format!(
        "config.version = \"8\"\nvirtualHW.version = \"19\"\ndisplayName = \"{name}\"\nmemSize = \"128\"\n\
         sata0.present = \"TRUE\"\nsata0:0.present = \"TRUE\"\nsata0:0.fileName = \"{disk}\"\n"
    )
}

fn proxmox_config(name: &str, drives: &str) -> String {
    format!("name: {name}\nmemory: 128\ncores: 1\nostype: l26\nscsihw: virtio-scsi-pci\n{drives}\n")
}
