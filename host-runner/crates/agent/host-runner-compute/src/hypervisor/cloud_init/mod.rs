//! Builds the cloud-init seed disk (NoCloud data source) that configures a guest at first boot.
//!
//! The seed is a FAT file system labelled `CIDATA`. It is attached as a disk because the kernels of some
//! distributions have no CD-ROM driver. It stays attached for the life of the instance: cloud-init looks for
//! it on every boot, and without it the second boot has no network. Later changes to the name and the SSH
//! keys reach the guest the same way, so the disk is rebuilt whenever its contents would differ.
//!
//! ```text
//! STATE/instances/ID/first-boot.img      seed disk
//! STATE/instances/ID/console-password    password for console logins; SSH accepts only keys
//! ```

#[cfg(test)]
mod guest_tests;
mod ssh_key;
mod time_zone;
mod validate;

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::Ipv4Addr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use api::{CloudInitSettings, NicAttachment};
use fatfs::{FileSystem, FormatVolumeOptions, FsOptions, format_volume};
use serde_json::{Value, json};
use sha_crypt::{PasswordHasher as _, ShaCrypt};
use uuid::Uuid;

use crate::hypervisor::console::first_boot::RESULT_MARKER;
use crate::hypervisor::instance_dir::CONSOLE_PASSWORD_FILE;
use crate::network::shared_source_networks;
use crate::state::db::InstanceRecord;
use crate::state::mac_address::MacAddress;
use crate::state::user_data;
use crate::sys::architecture::with_serial_port;
use crate::sys::fs::{FileError, file_error, rename, write_private};

pub use self::validate::validate;
pub use crate::hypervisor::instance_dir::SEED_DISK_FILE;

/// Large enough for the SSH keys and user-data of the largest valid spec.
const SEED_DISK_BYTES: u64 = 1024 * 1024;
/// Omits characters that are easily confused with others.
const PASSWORD_ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
const PASSWORD_CHARS: usize = 12;
/// Encodes to 16 characters, the limit of crypt(3). A longer salt yields a hash that matches no password.
const SALT_BYTES: usize = 12;
/// Unused accounts that some distributions ship. Such an account is removed if the login user has the same
/// name.
const PLACEHOLDER_ACCOUNTS: [&str; 2] = ["operator", "guest"];
/// Appends the vendor-data's lists to the user-data's. By default, `users` in the user-data would replace the
/// login user.
const MERGE_LISTS: &str = "list(append)+dict(no_replace,recurse_list)+str()";

/// Whether the first boot installs `qemu-guest-agent`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GuestAgentPolicy {
    /// For catalogue images.
    Install,
    /// For custom images, whose packages are the user's choice.
    Skip,
}

/// The cloud-init seed disk of an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeedDisk {
    pub path: PathBuf,
    /// Whether the disk was just created, so that no guest has booted with it yet.
    pub is_new: bool,
}

/// Returns a script that prints cloud-init's result to the serial console. The script runs within
/// cloud-init's final stage, so it waits for the result in the background.
fn report_result_script() -> String {
    let serial_port = with_serial_port("/dev/ttyS0");
    format!(
        "#!/bin/sh\n\
         (\n\
         \x20 result=/run/cloud-init/result.json console={serial_port}\n\
         \x20 [ -c $console ] || console=/dev/console\n\
         \x20 until [ -s $result ]; do sleep 1; done\n\
         \x20 printf '\\n{RESULT_MARKER}%s\\n' \"$(tr -d '\\n' < $result)\" > $console\n\
         ) < /dev/null > /dev/null 2>&1 &\n"
    )
}

/// Returns a boothook that updates `authorized_keys` if the configured SSH keys have changed.
fn update_keys_script(settings: &CloudInitSettings) -> String {
    let keys: String = settings
        .ssh_keys
        .iter()
        .flat_map(|key| [key.as_str(), "\n"])
        .collect();
    // Substitute the keys last, so that a placeholder inside a key stays literal.
    include_str!("change-keys.sh")
        .replace("@USER@", &settings.user)
        .replace("@KEYS@", &keys)
}

/// Everything that the seed files are generated from, except the password.
#[derive(Debug, Clone, Copy)]
struct SeedInputs<'a> {
    id: Uuid,
    name: &'a str,
    macs: &'a [MacAddress],
    /// The network of each NIC.
    attachments: &'a [NicAttachment<'a>],
    /// The guest's address in the pool network.
    address: Option<Ipv4Addr>,
    shell: &'static str,
    guest_agent: GuestAgentPolicy,
    settings: &'a CloudInitSettings,
}

/// Returns the login shell for an image. Alpine has no bash, and sshd rejects a user whose shell does not
/// exist.
fn login_shell(image: &str) -> &'static str {
    if image.contains("alpine") {
        "/bin/ash"
    } else {
        "/bin/bash"
    }
}

/// Creates the seed disk in the instance directory `dir`, or rebuilds it if it is out of date. Returns `None`
/// if the instance has no cloud-init settings. `address` is the guest's in the pool network.
pub fn ensure_seed_disk(
    dir: &Path,
    record: &InstanceRecord,
    guest_agent: GuestAgentPolicy,
    address: Option<Ipv4Addr>,
) -> Result<Option<SeedDisk>, FileError> {
    let Some(settings) = &record.spec.first_boot else {
        return Ok(None);
    };
    let path = dir.join(SEED_DISK_FILE);
    let is_new = !path.exists();
    if record.intent.rehearsal.is_some() && !is_new {
        // With its original's disk, the guest does not take itself for a new machine.
        return Ok(Some(SeedDisk { path, is_new }));
    }

    let password = match console_password(dir)? {
        Some(password) if !is_new => password,
        // The password file is gone. Leave the disk unchanged: the guest would not accept a new password.
        None if !is_new => return Ok(Some(SeedDisk { path, is_new })),
        _ => {
            let password = generate_password();
            write_private(&dir.join(CONSOLE_PASSWORD_FILE), password.as_bytes())?;
            password
        }
    };
    let attachments: Vec<_> = record.spec.nic_attachments().collect();
    let inputs = SeedInputs {
        id: record.id,
        name: &record.spec.name,
        macs: &record.guest_macs(),
        attachments: &attachments,
        address,
        shell: login_shell(&record.spec.image),
        guest_agent,
        settings,
    };
    let files = seed_files(
        inputs,
        &hash_password(&password, record.id).map_err(file_error("write", &path))?,
    );
    if !is_up_to_date(&path, &files) {
        let temp_path = dir.join(format!("{SEED_DISK_FILE}.new"));
        write_disk(&temp_path, &files).map_err(file_error("write", &temp_path))?;
        rename(&temp_path, &path)?;
    }
    Ok(Some(SeedDisk { path, is_new }))
}

/// Reads the console password from the instance directory `dir`, if there is one.
pub fn console_password(dir: &Path) -> Result<Option<String>, FileError> {
    let path = dir.join(CONSOLE_PASSWORD_FILE);
    match std::fs::read_to_string(&path) {
        Ok(password) => Ok(Some(password)),
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(err) => Err(file_error("read", &path)(err)),
    }
}

/// Returns a random password that is easy to type.
pub fn generate_password() -> String {
    let random: [u8; PASSWORD_CHARS] = rand::random();
    let letters = random
        .iter()
        .filter_map(|byte| PASSWORD_ALPHABET.get(usize::from(byte % 32)));
    letters.map(|letter| char::from(*letter)).collect()
}

/// Hashes a password for `/etc/shadow`, which saves the guest the work and keeps the plain text off the seed
/// disk. The salt comes from the instance ID, so the result is reproducible.
fn hash_password(password: &str, id: Uuid) -> io::Result<String> {
    let (_, salt) = id.as_bytes().split_at(id.as_bytes().len() - SALT_BYTES);
    let hash = ShaCrypt::default().hash_password_with_salt(password.as_bytes(), salt);
    hash.map(|hash| hash.as_str().to_owned())
        .map_err(io::Error::other)
}

/// Name and content of each file on the seed disk.
type SeedFiles = [(&'static str, String); 4];

/// Returns whether the seed disk exists and its files have exactly this content.
fn is_up_to_date(path: &Path, files: &SeedFiles) -> bool {
    let compare = || -> io::Result<bool> {
        // `fatfs` requires write access, although it writes nothing when only reading.
        let disk = FileSystem::new(
            File::options().read(true).write(true).open(path)?,
            FsOptions::new(),
        )?;
        for (name, text) in files {
            let mut actual = Vec::new();
            disk.root_dir().open_file(name)?.read_to_end(&mut actual)?;
            if actual != text.as_bytes() {
                return Ok(false);
            }
        }
        Ok(true)
    };
    compare().unwrap_or(false)
}

fn write_disk(path: &Path, files: &SeedFiles) -> io::Result<()> {
    let open = || {
        File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path)
    };
    let file = open()?;
    file.set_len(0)?;
    file.set_len(SEED_DISK_BYTES)?;
    format_volume(&file, FormatVolumeOptions::new().volume_label(*b"CIDATA     "))?;
    let disk = FileSystem::new(open()?, FsOptions::new())?;
    {
        let root = disk.root_dir();
        for (name, text) in files {
            root.create_file(name)?.write_all(text.as_bytes())?;
        }
    }
    disk.unmount()?;
    file.sync_all()
}

/// Generates the files that cloud-init reads. They are serialized as JSON, a subset of YAML, so that no key
/// or name can inject syntax.
fn seed_files(inputs: SeedInputs<'_>, password_hash: &str) -> SeedFiles {
    [
        ("meta-data", meta_data(inputs).to_string()),
        // Supplied by the user. The file must exist even if there is no user-data.
        (
            "user-data",
            (inputs.settings.user_data.as_deref())
                .map_or("#cloud-config\n{}\n", user_data::normalize)
                .to_owned(),
        ),
        (
            "vendor-data",
            format!("#cloud-config-archive\n{}\n", vendor_data(inputs, password_hash)),
        ),
        (
            "network-config",
            network_config(inputs.macs, inputs.attachments).to_string(),
        ),
    ]
}

/// Builds the vendor-data: Millpond's own configuration and scripts, which apply in addition to the
/// user-data.
fn vendor_data(inputs: SeedInputs<'_>, password_hash: &str) -> Value {
    let config = format!("#cloud-config\n{}\n", cloud_config(inputs, password_hash));
    let user = inputs.settings.user.as_str();
    let script = |name: &str, content: &str| json!({ "type": "text/x-shellscript", "filename": name, "content": content });
    let boothook = |name: &str, content: &str| json!({ "type": "text/cloud-boothook", "filename": name, "content": content });
    // Scripts run in the order of their names.
    let mut parts = vec![
        json!({ "type": "text/cloud-config", "content": config }),
        script("millpond-first-boot", &report_result_script()),
        boothook("millpond-keys", &update_keys_script(inputs.settings)),
        script(
            "millpond-finish-login",
            &include_str!("finish-login.sh").replace("@USER@", user),
        ),
    ];
    if PLACEHOLDER_ACCOUNTS.contains(&user) {
        let content = include_str!("free-user-name.sh").replace("@USER@", user);
        parts.push(boothook("millpond-free-user-name", &content));
    }
    if inputs.guest_agent == GuestAgentPolicy::Install {
        parts.push(script(
            "millpond-guest-agent",
            include_str!("install-guest-agent.sh"),
        ));
    }
    if let Some(mac) = inputs.macs.get(1) {
        let content = include_str!("lan-card.sh").replace("@MAC@", &mac.to_string());
        parts.push(boothook("millpond-lan-card", &content));
    }
    if let Some(address) = inputs.address {
        let sources = shared_source_networks(address).join(",");
        let content = include_str!("ssh-penalties.sh").replace("@SOURCES@", &sources);
        parts.push(boothook("millpond-ssh-penalties", &content));
    }
    parts.into()
}

fn meta_data(inputs: SeedInputs<'_>) -> Value {
    json!({ "instance-id": inputs.id, "local-hostname": inputs.name })
}

fn cloud_config(inputs: SeedInputs<'_>, password_hash: &str) -> Value {
    let settings = inputs.settings;
    let login = json!({
        "name": settings.user,
        // Otherwise useradd creates a group of the user's name, and fails if that exists, as `admin` and `staff` do.
        "primary_group": settings.user,
        "groups": "adm, sudo, wheel",
        "sudo": "ALL=(ALL) NOPASSWD:ALL",
        "shell": inputs.shell,
        "lock_passwd": false,
        "hashed_passwd": password_hash,
        "ssh_authorized_keys": settings.ssh_keys,
    });
    let mut config = json!({
        // cloud-init merges twice: the parts of the vendor-data with each other, then the result with the user-data. Each pass removes
        // the first of these two keys that it finds.
        "merge_how": MERGE_LISTS,
        "merge_type": MERGE_LISTS,
        "ssh_pwauth": false,
        "disable_root": true,
    });
    if settings
        .user_data
        .as_deref()
        .is_some_and(user_data::has_non_list_users)
    {
        // This redefines the default user, whom cloud-init then adds to `users` of any form.
        config["user"] = login;
    } else {
        config["users"] = json!([login]);
    }
    if let Some(zone) = &settings.time_zone {
        config["timezone"] = time_zone::current_name(zone).into();
    }
    config
}

/// Builds the network configuration. NICs are matched by MAC address and keep their kernel names, because a
/// name assigned by cloud-init lasts only as long as cloud-init keeps running.
fn network_config(macs: &[MacAddress], attachments: &[NicAttachment<'_>]) -> Value {
    let nic_entry = |(index, mac): (usize, &MacAddress)| {
        let mut settings = json!({ "match": { "macaddress": mac.to_string() }, "dhcp4": true });
        let attachment = attachments.get(index);
        if matches!(attachment, Some(NicAttachment::Isolated(_))) {
            // The network may have no DHCP server, so booting must not wait for an address.
            settings["optional"] = true.into();
        }
        if attachment == Some(&NicAttachment::Pool) {
            // Otherwise systemd-resolved does not search the pool's domain, and cannot resolve other
            // instances by their short names.
            settings["dhcp4-overrides"] = json!({ "use-domains": true });
        } else {
            // Otherwise the DHCP client ID comes from the disk, and the LAN's router gives every clone of
            // that disk the same address.
            settings["dhcp-identifier"] = "mac".into();
        }
        (format!("card{index}"), settings)
    };
    let ethernets: serde_json::Map<String, Value> = macs.iter().enumerate().map(nic_entry).collect();
    json!({ "version": 2, "ethernets": ethernets })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;
    use crate::state::testing::record;

    pub(super) fn record_with_cloud_init() -> InstanceRecord {
        let mut record = record(512, 1_000);
        record.macs = vec![MacAddress::random([7; 5]).unwrap()];
        record.spec.first_boot = Some(CloudInitSettings {
            user: "ada".into(),
            ssh_keys: vec!["ssh-ed25519 AAAA ada's \"laptop\": #1".into()],
            time_zone: Some("Europe/Zurich".into()),
            user_data: Some("#!/bin/sh\ntouch /made\n".into()),
        });
        record
    }

    pub(super) fn read_seed_file(disk: &Path, name: &str) -> String {
        let disk = FileSystem::new(
            File::options().read(true).write(true).open(disk).unwrap(),
            FsOptions::new(),
        )
        .unwrap();
        let mut text = String::new();
        disk.root_dir()
            .open_file(name)
            .unwrap()
            .read_to_string(&mut text)
            .unwrap();
        text
    }

    #[test]
    fn seed_disk_has_user_keys_and_network_config() {
        let dir = tempfile::tempdir().unwrap();
        let record = record_with_cloud_init();
        let SeedDisk { path, is_new } = ensure_seed_disk(dir.path(), &record, GuestAgentPolicy::Skip, None)
            .unwrap()
            .unwrap();
        assert!(
            is_new
                && !ensure_seed_disk(dir.path(), &record, GuestAgentPolicy::Skip, None)
                    .unwrap()
                    .unwrap()
                    .is_new
        );
        let image = std::fs::read(&path).unwrap();
        assert!(
            image[446..510].iter().all(|byte| *byte == 0),
            "the disk must have no partition table"
        );
        let json = |name: &str| -> Value {
            let text = read_seed_file(&path, name);
            serde_json::from_str(text.trim_start_matches("#cloud-config-archive\n")).unwrap()
        };
        assert_eq!(read_seed_file(&path, "user-data"), "#!/bin/sh\ntouch /made\n");
        assert_eq!(json("meta-data")["local-hostname"], "tiny-1");
        let parts = json("vendor-data");
        let config = parts[0]["content"].as_str().unwrap();
        let config: Value = serde_json::from_str(config.trim_start_matches("#cloud-config\n")).unwrap();
        let user = &config["users"][0];
        assert_eq!(
            user["ssh_authorized_keys"][0],
            "ssh-ed25519 AAAA ada's \"laptop\": #1"
        );
        let hash: Vec<&str> = user["hashed_passwd"].as_str().unwrap().split('$').collect();
        assert_eq!(
            (hash[1], hash[hash.len() - 2].len()),
            ("6", 16),
            "expected a SHA-512 crypt hash with a 16-character salt"
        );
        let nic = &json("network-config")["ethernets"]["card0"];
        assert_eq!(nic["match"]["macaddress"], record.macs[0].to_string());
        assert_eq!(nic["dhcp4-overrides"]["use-domains"], true);
    }

    #[test]
    fn report_script_prints_cloud_init_result() {
        use crate::hypervisor::console::first_boot::FirstBootScanner;
        let dir = tempfile::tempdir().unwrap();
        let (result, console) = (dir.path().join("result.json"), dir.path().join("console"));
        std::fs::write(&result, "{\n \"v1\": {\n  \"errors\": [\"100 % \\\\n\"]\n }\n}\n").unwrap();
        let script = report_result_script()
            .replace("/run/cloud-init/result.json", result.to_str().unwrap())
            .replace("[ -c $console ]", &format!("console={}; true", console.display()))
            .replace("2>&1 &", "2>&1");
        let status = std::process::Command::new("sh").args(["-c", &script]).status();
        assert!(status.unwrap().success());
        let progress = FirstBootScanner::default().feed(&std::fs::read(&console).unwrap());
        assert_eq!(progress.unwrap().errors, ["100 % \\n"]);
    }

    #[test]
    fn seed_disk_is_rebuilt_only_when_contents_change() {
        let dir = tempfile::tempdir().unwrap();
        let mut record = record_with_cloud_init();
        let SeedDisk { path, .. } = ensure_seed_disk(dir.path(), &record, GuestAgentPolicy::Skip, None)
            .unwrap()
            .unwrap();
        let (inode, password) = (
            std::fs::metadata(&path).unwrap().ino(),
            console_password(dir.path()).unwrap(),
        );
        ensure_seed_disk(dir.path(), &record, GuestAgentPolicy::Skip, None).unwrap();
        assert_eq!(
            std::fs::metadata(&path).unwrap().ino(),
            inode,
            "an up-to-date disk must not be rewritten"
        );

        record.spec.name = "renamed".into();
        record.spec.first_boot.as_mut().unwrap().ssh_keys = vec!["ssh-ed25519 BBBB".into()];
        assert!(
            !ensure_seed_disk(dir.path(), &record, GuestAgentPolicy::Skip, None)
                .unwrap()
                .unwrap()
                .is_new
        );
        assert!(read_seed_file(&path, "meta-data").contains("renamed"));
        assert!(read_seed_file(&path, "vendor-data").contains("BBBB"));
        assert_eq!(console_password(dir.path()).unwrap(), password);
    }

    #[test]
    fn key_update_preserves_keys_added_in_the_guest() {
        let root = tempfile::tempdir().unwrap();
        let guest_path = |path: &str| root.path().join(path);
        for dir in ["etc", "run", "var/lib/cloud", "home/ada"] {
            std::fs::create_dir_all(guest_path(dir)).unwrap();
        }
        let user = std::fs::metadata(root.path()).unwrap();
        let line = format!(
            "ada:x:{}:{}::{}:/bin/sh\n",
            user.uid(),
            user.gid(),
            guest_path("home/ada").display()
        );
        let authorized_keys = guest_path("home/ada/.ssh/authorized_keys");
        let boot = |ssh_keys: &[&str]| {
            let mut settings = record_with_cloud_init().spec.first_boot.unwrap();
            settings.ssh_keys = ssh_keys.iter().map(|key| (*key).to_owned()).collect();
            let mut script = update_keys_script(&settings);
            for dir in ["/etc/", "/run/", "/var/"] {
                script = script.replace(dir, &format!("{}{dir}", root.path().display()));
            }
            let status = std::process::Command::new("sh").args(["-c", &script]).status();
            assert!(status.unwrap().success());
            let text = std::fs::read_to_string(&authorized_keys).unwrap_or_default();
            text.lines().map(str::to_owned).collect::<Vec<_>>()
        };
        let (laptop, desk) = ("ssh-ed25519 AAAAlaptop ada's $(laptop)", "ssh-ed25519 AAAAdesk");
        std::fs::write(guest_path("etc/passwd"), "root:x:0:0::/root:/bin/sh\n").unwrap();
        assert_eq!(boot(&[laptop]), [""; 0], "the user does not exist yet");

        std::fs::write(guest_path("etc/passwd"), line).unwrap();
        std::fs::create_dir(guest_path("home/ada/.ssh")).unwrap();
        let colleague = "no-pty ssh-rsa AAAAcolleague";
        std::fs::write(
            &authorized_keys,
            format!("ssh-ed25519  AAAAlaptop\n{colleague}\n"),
        )
        .unwrap();
        assert_eq!(
            boot(&[laptop]).len(),
            2,
            "unchanged keys must leave the file untouched"
        );
        assert_eq!(boot(&[desk]), [colleague, desk]);
        let restricted = "no-pty ssh-rsa AAAArestricted";
        assert_eq!(boot(&[restricted]), [colleague, restricted]);
        assert_eq!(boot(&[]), [colleague]);
        assert_eq!(boot(&[desk, laptop]), [colleague, desk, laptop]);
        std::fs::remove_dir_all(guest_path("home/ada/.ssh")).unwrap();
        assert_eq!(boot(&[laptop]), [laptop]);
    }

    #[test]
    fn login_shell_exists_in_the_image() {
        assert_eq!(
            (login_shell("alpine"), login_shell("debian-13")),
            ("/bin/ash", "/bin/bash")
        );
    }

    #[test]
    fn console_password_is_stable_and_private() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(
            ensure_seed_disk(dir.path(), &record(16, 0), GuestAgentPolicy::Skip, None).unwrap(),
            None
        );
        assert_eq!(console_password(dir.path()).unwrap(), None);
        let record = record_with_cloud_init();
        ensure_seed_disk(dir.path(), &record, GuestAgentPolicy::Skip, None).unwrap();
        let password = console_password(dir.path()).unwrap().unwrap();
        assert_eq!(password.len(), PASSWORD_CHARS);
        ensure_seed_disk(dir.path(), &record, GuestAgentPolicy::Skip, None).unwrap();
        assert_eq!(console_password(dir.path()).unwrap().unwrap(), password);
        let mode = std::fs::metadata(dir.path().join(CONSOLE_PASSWORD_FILE))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn dhcp_settings_follow_each_nics_network() {
        let lan = NicAttachment::Lan {
            network: None,
            vlan: None,
            trunk: &[],
            fixed_address: None,
        };
        let config = network_config(
            &[MacAddress::default(); 2],
            &[lan, NicAttachment::Isolated("lab")],
        );
        let nics = &config["ethernets"];
        assert_eq!(nics["card0"]["dhcp-identifier"], "mac");
        assert_eq!(
            (&nics["card0"]["optional"], &nics["card1"]["optional"]),
            (&Value::Null, &json!(true))
        );
    }
}
