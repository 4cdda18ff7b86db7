//! Edits a valid VMA archive and checks the reader's guarantees on the result. The property test and the fuzz target
//! share it: random bytes would never get past the checksums.

use md5::{Digest as _, Md5};
use vm_formats::vma::{self, Reader};

const HEADER_BYTES: usize = 12_800;
const EXTENT_HEADER_BYTES: usize = 512;

/// Applies `edits`, each two bytes of position and one of value, repairs the checksums, and reads the archive.
pub fn check(edits: &[u8]) {
    let mut disk = vec![0; 70_000];
    disk[5_000..5_010].fill(1);
    disk[69_999] = 2;
    let mut archive = vma::write("scsi0: a:b\n", &[("drive-scsi0", &disk), ("vmstate", &[3])]);
    for edit in edits.as_chunks::<3>().0 {
        let position = usize::from(u16::from_be_bytes([edit[0], edit[1]]));
        archive[position % (HEADER_BYTES + EXTENT_HEADER_BYTES)] = edit[2];
    }
    seal(&mut archive[..HEADER_BYTES], 32);
    seal(&mut archive[HEADER_BYTES..][..EXTENT_HEADER_BYTES], 24);
    let Ok(mut reader) = Reader::new(archive.as_slice()) else {
        return;
    };
    let header = reader.header().clone();
    drop(header.vm("vm"));
    let mut seen = Vec::new();
    while let Ok(Some(run)) = reader.next_run() {
        let (start, end) = (run.offset, run.offset + run.data.len() as u64);
        assert!(
            header
                .devices
                .iter()
                .any(|device| device.id == run.device && end <= device.size_bytes)
        );
        assert!(
            seen.iter()
                .all(|&(device, from, to)| device != run.device || end <= from || to <= start)
        );
        seen.push((run.device, start, end));
    }
}

fn seal(header: &mut [u8], sum_at: usize) {
    header[sum_at..][..16].fill(0);
    let sum = Md5::digest(&*header);
    header[sum_at..][..16].copy_from_slice(&sum);
}
