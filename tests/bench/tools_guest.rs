//! Builds a guest that runs fio and iperf3: an initramfs that loads the device drivers, and a disk that holds
//! the programs.

use std::error::Error;
use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use support::{cpio_archive, tiny_image_state};

/// Size of the tools disk, with space to spare.
const TOOLS_MIB: u32 = 256;
const TOOLS: [&str; 2] = ["fio", "iperf3"];

/// Returns the path of the blob that holds one part of an image.
pub fn blob_path(state: &Path, image: &str, part: &str) -> Result<PathBuf, Box<dyn Error>> {
    let manifest = fs::read_to_string(state.join(format!("images/manifests/{image}.json")))?;
    let manifest: serde_json::Value = serde_json::from_str(&manifest)?;
    let digest = manifest[part]["sha256"]
        .as_str()
        .ok_or_else(|| format!("the image has no {part}"))?;
    Ok(state.join(format!("images/blobs/sha256-{digest}")))
}

/// Writes `tools-initrd`, which is the Tiny Linux initramfs with the given init script, and `tools` to `dir`.
pub fn prepare(dir: &Path, init: &str) -> Result<(), Box<dyn Error>> {
    let tiny_initrd = fs::File::open(blob_path(&tiny_image_state()?, "tiny-linux", "initrd")?)?;
    let mut unpacked = Vec::new();
    flate2::read::GzDecoder::new(tiny_initrd).read_to_end(&mut unpacked)?;
    // An appended archive adds to the first one and overrides its files.
    unpacked.resize(unpacked.len().next_multiple_of(512), 0);
    let root = tempfile::tempdir()?;
    fs::write(root.path().join("init"), init)?;
    unpacked.extend(cpio_archive(root.path())?);
    fs::write(dir.join("tools-initrd"), unpacked)?;
    build_tools_disk(&dir.join("tools"))
}

/// Creates an ext4 image that holds the programs and their shared libraries at their usual paths.
fn build_tools_disk(path: &Path) -> Result<(), Box<dyn Error>> {
    let root = tempfile::tempdir()?;
    for dest in ["dev", "proc", "tmp"] {
        fs::create_dir(root.path().join(dest))?;
    }
    for tool in TOOLS {
        let program = Path::new("/usr/bin").join(tool);
        let output = Command::new("ldd").arg(&program).output()?;
        if !output.status.success() {
            return Err(format!("{} is missing: install the package {tool}", program.display()).into());
        }
        let libraries = String::from_utf8(output.stdout)?;
        let libraries = libraries
            .split_whitespace()
            .filter(|word| word.starts_with('/'))
            .map(PathBuf::from);
        for file in libraries.chain([program]) {
            let dest = root.path().join(file.strip_prefix("/")?);
            fs::create_dir_all(dest.parent().ok_or("the destination has no parent directory")?)?;
            fs::copy(&file, dest)?;
        }
    }
    let status = Command::new("mkfs.ext4")
        .args(["-q", "-F", "-d"])
        .arg(root.path())
        .arg(path)
        .arg(format!("{TOOLS_MIB}M"))
        .stdout(Stdio::null())
        .status()?;
    if status.success() {
        Ok(())
    } else {
        Err("mkfs.ext4 failed to create the tools disk".into())
    }
}
