//! Finds the paths of storage volumes on a hypervisor.

use api::shell_quote;

use super::error::VmImportError;
use super::host::SourceHost;

/// `pvesm` has no command for this. Mapping gives a Ceph volume a block device, and does nothing to others.
const ACTIVATE: &str = "my $config = PVE::Storage::config(); my ($volume) = @ARGV;
    PVE::Storage::activate_volumes($config, [$volume]);
    my $path = PVE::Storage::map_volume($config, $volume) // PVE::Storage::path($config, $volume);
    print qq(\\n$path\\n)";
/// Fails harmlessly on a volume that a guest has opened in the meantime.
const DEACTIVATE: &str = "my $config = PVE::Storage::config();
    for my $volume (@ARGV) { eval {
        PVE::Storage::unmap_volume($config, $volume); PVE::Storage::deactivate_volumes($config, [$volume]) } }";

/// Resolves volumes. Those that it had to activate are deactivated when it is dropped.
pub struct Volumes<'a> {
    host: &'a dyn SourceHost,
    /// Quoted volume IDs.
    activated: Vec<String>,
}

impl<'a> Volumes<'a> {
    pub fn new(host: &'a dyn SourceHost) -> Self {
        Self {
            host,
            activated: Vec::new(),
        }
    }

    /// Returns the path of a libvirt volume.
    pub fn libvirt_path(&self, pool: &str, volume: &str) -> Result<String, VmImportError> {
        let (pool, volume) = (shell_quote(pool), shell_quote(volume));
        self.path_from(&format!(
            "virsh -c \"${{LIBVIRT_DEFAULT_URI:-qemu:///system}}\" vol-path --pool {pool} --vol {volume}"
        ))
    }

    /// Returns the path of a Proxmox VE volume, which may not exist or be a `rbd:` address.
    pub fn proxmox_path(&self, volume: &str) -> Result<String, VmImportError> {
        self.path_from(&format!("pvesm path {}", shell_quote(volume)))
    }

    /// Returns a readable path of a Proxmox VE volume. The LVM and Ceph volumes of a stopped VM have none until
    /// they are activated.
    pub fn activate_proxmox(&mut self, volume: &str) -> Result<String, VmImportError> {
        let path = self.proxmox_path(volume)?;
        if path.starts_with('/') && !self.host.stat(&path).is_err_and(|error| error.is_not_found()) {
            return Ok(path);
        }
        let volume = shell_quote(volume);
        let script = format!("perl -MPVE::Storage -e {} -- {volume}", shell_quote(ACTIVATE));
        self.activated.push(volume);
        self.path_from(&script)
    }

    fn path_from(&self, script: &str) -> Result<String, VmImportError> {
        let output = self.host.run(script)?;
        let output = String::from_utf8_lossy(&output);
        Ok(output
            .trim_end()
            .lines()
            .next_back()
            .unwrap_or_default()
            .to_owned())
    }
}

impl Drop for Volumes<'_> {
    fn drop(&mut self) {
        if !self.activated.is_empty() {
            let (program, volumes) = (shell_quote(DEACTIVATE), self.activated.join(" "));
            self.host
                .clean_up(&format!("perl -MPVE::Storage -e {program} -- {volumes}"));
        }
    }
}
