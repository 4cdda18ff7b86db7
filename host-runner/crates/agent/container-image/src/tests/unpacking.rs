//! Unpacks layers, and compares the result with that of `umoci`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Cursor, Read};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use support::run;
use tar::{EntryType, Header};
use tempfile::TempDir;

use super::{SampleImage, descriptor};
use crate::{Digest, ImageArchive, Result, RootFileSystem};

/// `cap_dac_override` and `cap_fowner`, which make a line feed.
const CAPABILITIES: &[u8] = b"\x01\0\0\x02\x0a\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0";
/// Mode 0644, and read access for user 7.
const ACL: &[u8] =
    b"\x02\0\0\0\x01\0\x06\0\xff\xff\xff\xff\x02\0\x04\0\x07\0\0\0\x04\0\x04\0\xff\xff\xff\xff\
    \x10\0\x04\0\xff\xff\xff\xff\x20\0\x04\0\xff\xff\xff\xff";

/// Builds a layer from words: `dir/`, `file`, `symlink>target`, `hard-link=target`, `fifo|` and `device#`. Each entry
/// gets its own owner, mode, time and content.
fn layer(entries: &str) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (word, number) in entries
        .split_whitespace()
        .zip(u32::try_from(entries.len()).unwrap()..)
    {
        let (path, target) = word.split_once(['>', '=', '|', '#']).unwrap_or((word, ""));
        let (time, owner) = (format!("{number}.25"), (3_000_000 + number).to_string());
        let mut records = vec![
            ("path", path.as_bytes()),
            ("mtime", time.as_bytes()),
            ("uid", owner.as_bytes()),
        ];
        records.extend((!target.is_empty()).then_some(("linkpath", target.as_bytes())));
        let mut header = Header::new_ustar();
        header.set_mode([0o644, 0o4755, 0o1777][number as usize % 3]);
        header.set_gid(number.into());
        let kind = match word[path.len()..].chars().next() {
            Some('>') => EntryType::Symlink,
            Some('=') => EntryType::Link,
            Some('|') => EntryType::Fifo,
            Some(_) => header
                .set_device_major(1)
                .and(header.set_device_minor(300))
                .map(|()| EntryType::Char)
                .unwrap(),
            None if path.ends_with('/') => EntryType::Directory,
            None => EntryType::Regular,
        };
        let attributes = [
            ("SCHILY.xattr.system.posix_acl_access", ACL),
            ("SCHILY.xattr.security.capability", CAPABILITIES),
            ("SCHILY.xattr.user.note", word.as_bytes()),
        ];
        if kind.is_file() || (kind.is_dir() && number % 3 == 2) {
            records.insert(0, attributes[number as usize % 3]);
        }
        let content = word.repeat(if kind.is_file() {
            number as usize % 4 * 700
        } else {
            0
        });
        header.set_entry_type(kind);
        header.set_size(content.len() as u64);
        builder.append_pax_extensions(records).unwrap();
        builder.append_data(&mut header, "x", content.as_bytes()).unwrap();
    }
    builder.into_inner().unwrap()
}

fn unpack(layers: &[Vec<u8>], disk: &File) -> Result<()> {
    let mut root = RootFileSystem::new(tempfile::tempfile()?);
    for layer in layers {
        root.apply_layer(&mut layer.as_slice(), &Digest::of(layer), &mut || Ok(()))?;
    }
    Ok(disk.set_len(root.write_disk(&mut |bytes, offset| disk.write_all_at(bytes, offset))?)?)
}

/// Returns a directory that has the image as the OCI layout `image:1`.
fn layout(layers: &[Vec<u8>]) -> TempDir {
    let (dir, image) = (TempDir::new().unwrap(), SampleImage::new(layers));
    let write = |name: &str, content: &[u8]| fs::write(dir.path().join("image").join(name), content).unwrap();
    fs::create_dir_all(dir.path().join("image/blobs/sha256")).unwrap();
    for blob in &image.0 {
        write(&format!("blobs/sha256/{}", Digest::of(blob).hex()), blob);
    }
    let mut entry = descriptor("manifest.v1+json", image.manifest());
    entry["annotations"] = json!({"org.opencontainers.image.ref.name": "1"});
    write(
        "index.json",
        json!({"schemaVersion": 2, "manifests": [entry]})
            .to_string()
            .as_bytes(),
    );
    write("oci-layout", br#"{"imageLayoutVersion": "1.0.0"}"#);
    dir
}

fn shell(dir: &TempDir, script: &str) -> Result<String, support::TestError> {
    run(Command::new("sh").args(["-ec", script]).current_dir(dir))
}

/// Describes everything below `root`. A directory has the time of unpacking if `umoci` has added an implied one to it.
fn describe(root: &Path) -> BTreeMap<PathBuf, String> {
    let (mut files, mut pending) = (BTreeMap::new(), vec![root.to_owned()]);
    while let Some(path) = pending.pop() {
        let meta = fs::symlink_metadata(&path).unwrap();
        let attributes = ["system.posix_acl_access", "security.capability", "user.note"].map(|name| {
            let mut value = [0; 512];
            rustix::fs::lgetxattr(&path, name, &mut value)
                .ok()
                .map(|length| value[..length].escape_ascii().to_string())
        });
        let content = meta.is_file().then(|| Digest::of(&fs::read(&path).unwrap()));
        let leaf = (!meta.is_dir()).then(|| {
            (
                meta.nlink(),
                meta.rdev(),
                meta.modified().unwrap(),
                content,
                fs::read_link(&path).ok(),
            )
        });
        if meta.is_dir() {
            pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        }
        files.insert(
            path.strip_prefix(root).unwrap().to_owned(),
            format!(
                "{:o} {}:{} {leaf:?} {attributes:?}",
                meta.mode(),
                meta.uid(),
                meta.gid()
            ),
        );
    }
    files
}

/// Returns a layer that a builder could have written: each directory comes before its entries, and each name once.
fn random_entries(random: &mut rand::rngs::StdRng, directory: &str, depth: u32) -> String {
    let mut entries = vec![directory.to_owned()];
    entries.extend(
        random
            .random_bool(0.15)
            .then(|| format!("{directory}.wh..wh..opq")),
    );
    for name in ["a", "b", "c"] {
        let kinds = ["", "D.wh.N", "DN", "DN Dlink-N=DN", "DN>../a", "DN|"];
        entries.push(if depth > 0 && random.random_bool(0.6) {
            random_entries(random, &format!("{directory}{name}/"), depth - 1)
        } else {
            kinds
                .choose(random)
                .unwrap()
                .replace('D', directory)
                .replace('N', name)
        });
    }
    entries.join(" ")
}

#[test]
fn root_file_system_equals_that_of_umoci() {
    let long = "名".repeat(80);
    let crowd: Vec<_> = (0..600).map(|number| format!("crowd/{number}")).collect();
    let mut layers = vec![
        layer(&format!(
            "./ usr/ usr/lib/ lib>usr/lib up>../../.. abs>/usr lost+found/ dev/null# {long}/{long} far>{long}"
        )),
        layer(
            "lib/a up/b abs/lib/c ../../d /e same=lib/a old/ old/x old/sub/ old/sub/y old/sub/z kept/ kept/x",
        ),
        layer(
            "old/sub/ old/sub/y old/.wh..wh..opq lib/.wh.a twice=same new .wh.new .wh.absent kept/y .wh.kept",
        ),
        layer(&crowd.join(" ")),
    ];
    let mut random = rand::rngs::StdRng::seed_from_u64(1);
    layers.extend((0..6).map(|_| {
        layer(
            &(0..20)
                .map(|tree| random_entries(&mut random, &format!("{tree}/"), 3) + " ")
                .collect::<String>(),
        )
    }));
    let dir = layout(&layers);
    unpack(&layers, &File::create(dir.path().join("disk")).unwrap()).unwrap();
    shell(&dir, "/sbin/e2fsck -fn disk").unwrap();
    if let Err(error) = shell(&dir, "mkdir ours; mount -o loop,ro disk ours") {
        return prerequisites::skip(format_args!(
            "comparing with umoci needs root and a loop device: {error}"
        ));
    }
    let ours = std::panic::catch_unwind(|| describe(&dir.path().join("ours/rootfs")));
    shell(
        &dir,
        "umount ours; umask 022; umoci raw unpack --image image:1 theirs",
    )
    .unwrap();
    let (ours, theirs) = (ours.unwrap(), describe(&dir.path().join("theirs")));
    assert!(theirs.len() > 1_000);
    for path in ours.keys().chain(theirs.keys()) {
        assert_eq!(ours.get(path), theirs.get(path), "{}", path.display());
    }
}

#[test]
fn same_layers_give_the_same_disk() {
    let [first, second] = [(); 2].map(|()| {
        let disk = tempfile::NamedTempFile::new().unwrap();
        unpack(&[layer("a b c/ c/d e=a f>g")], disk.as_file()).unwrap();
        Digest::of(&fs::read(disk).unwrap())
    });
    assert_eq!(first, second);
}

#[test]
fn malformed_or_oversized_layer_is_refused_with_its_cause() {
    let endless = |kind, size| -> Box<dyn Read> {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_size(size);
        header.set_cksum();
        Box::new(Cursor::new(*header.as_bytes()).chain(io::repeat(b'a')))
    };
    let finite = |entries: &str| -> Box<dyn Read> { Box::new(Cursor::new(layer(entries))) };
    let deep: Vec<_> = (0..1_001)
        .map(|top| format!("{top}/{}", "a/".repeat(500)))
        .collect();
    for (mut content, cause) in [
        (endless(EntryType::Regular, 33 << 30), "32 GiB"),
        (endless(EntryType::GNULongName, 1 << 40), "oversized header"),
        (endless(EntryType::XHeader, 1 << 40), "oversized header"),
        (Box::new(io::repeat(0)), "oversized header or trailer"),
        (finite(&deep.join(" ")), "500,000 files"),
        (finite(&"a".repeat(256)), "255 bytes"),
        (finite("a>b b>a a/c"), "512 directories and symbolic links"),
        (finite("a a/b"), "a/b is inside a file"),
        (finite("a=../../etc/passwd"), "which is not a file"),
        (finite("a/ a/b=a"), "which is not a file"),
        (finite("a"), "does not match its digest"),
    ] {
        let mut root = RootFileSystem::new(tempfile::tempfile().unwrap());
        let error = root
            .apply_layer(&mut content, &Digest::of(b""), &mut || Ok(()))
            .unwrap_err();
        assert!(error.to_string().contains(cause), "{cause}: {error}");
    }
}

#[test]
fn damaged_layer_never_panics() {
    let (intact, mut random) = (
        layer("a/ a/b c>a d=a/b e# .wh.f"),
        rand::rngs::StdRng::seed_from_u64(1),
    );
    let written: Vec<usize> = (0..intact.len())
        .filter(|position| intact[*position] != 0)
        .collect();
    let accepted = (0..200).filter(|_| {
        let mut damaged = intact.clone();
        damaged[*written.choose(&mut random).unwrap()] = random.random();
        damaged.truncate(random.random_range(0..4 * intact.len()));
        unpack(&[damaged], &tempfile::tempfile().unwrap()).is_ok()
    });
    assert!((1..200).contains(&accepted.count()));
}

#[test]
fn every_kind_of_archive_yields_the_same_layers() {
    if prerequisites::lacks_program("skopeo") || prerequisites::lacks_program("umoci") {
        return;
    }

    let layers = [layer("a"), layer("b"), layer("a")];
    let dir = layout(&layers);
    let resolve = |script: &str| {
        shell(&dir, &format!("rm -f out; {script}")).unwrap();
        ImageArchive::open(File::open(dir.path().join("out"))?)?.resolve()
    };
    for script in [
        "skopeo copy -q oci:image:1 docker-archive:out:web:1",
        "skopeo copy -q oci:image:1 oci-archive:out",
        "umoci tag --image image:1 latest; tar -C image --format=pax -cf out .",
    ] {
        let digests: Vec<_> = resolve(script)
            .unwrap()
            .layers
            .into_iter()
            .map(|(_, digest)| digest)
            .collect();
        assert_eq!(
            digests,
            layers.each_ref().map(|layer| Digest::of(layer)),
            "{script}"
        );
    }
    for (script, cause) in [
        ("tar -C image -c index.json | head -c 600 >out", "truncated"),
        ("tar -cf out image", "not `docker export`"),
        ("yes | head -c 2000 >out", "not a tar archive"),
        (
            "umoci new --image image:other; tar -C image -cf out .",
            "exactly one image",
        ),
    ] {
        assert!(
            resolve(script).unwrap_err().to_string().contains(cause),
            "{script}"
        );
    }
}
