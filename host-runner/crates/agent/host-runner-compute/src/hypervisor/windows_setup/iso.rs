//! Writes an ISO 9660 file system that holds one file. Source: ECMA-119.

const SECTOR_BYTES: usize = 2048;
/// The size never varies, because a guest that is migrated must find the same medium.
const SECTORS: u32 = 64;
const DESCRIPTOR_SECTOR: u32 = 16;
const PATH_TABLE_SECTORS: [u32; 2] = [18, 19];
const PATH_TABLE_BYTES: u32 = 10;
const ROOT_SECTOR: u32 = 20;
const FILE_SECTOR: u32 = 21;

/// Numbers are stored in both byte orders.
fn both_orders(number: u32) -> Vec<u8> {
    [number.to_le_bytes(), number.to_be_bytes()].concat()
}

fn directory_record(name: &[u8], sector: u32, length: u32) -> Vec<u8> {
    const RECORDED_AT: [u8; 7] = [100, 1, 1, 0, 0, 0, 0];
    let flags = if sector == ROOT_SECTOR { 2 } else { 0 };
    let mut record = vec![0, 0];
    record.extend(both_orders(sector));
    record.extend(both_orders(length));
    record.extend(RECORDED_AT);
    // No interleaving, and volume 1.
    record.extend([flags, 0, 0, 1, 0, 0, 1]);
    record.push(u8::try_from(name.len()).unwrap_or(0));
    record.extend(name);
    record.resize(record.len().next_multiple_of(2), 0);
    record[0] = u8::try_from(record.len()).unwrap_or(0);
    record
}

/// Returns a CD image with the `file`, given as its upper-case name and contents, or an empty one. Returns
/// `None` if the file does not fit.
pub fn build(label: &str, file: Option<(&str, &[u8])>) -> Option<Vec<u8>> {
    let mut image = vec![0; SECTORS as usize * SECTOR_BYTES];
    let mut put = |sector: u32, offset: usize, bytes: &[u8]| {
        let start = sector as usize * SECTOR_BYTES + offset;
        image
            .get_mut(start..start + bytes.len())
            .map(|target| target.copy_from_slice(bytes))
    };
    let root = |name: u8| directory_record(&[name], ROOT_SECTOR, 2048);
    let [little_table, big_table] = PATH_TABLE_SECTORS;
    let unspecified_date = b"0000000000000000\0";
    for (offset, bytes) in [
        (0, b"\x01CD001\x01".to_vec()),
        (8, format!("{:32}{label:32}", "").into_bytes()),
        (80, both_orders(SECTORS)),
        // One volume, of which this is the first, with 2048-byte blocks.
        (120, vec![1, 0, 0, 1, 1, 0, 0, 1, 0, 8, 8, 0]),
        (132, both_orders(PATH_TABLE_BYTES)),
        (140, little_table.to_le_bytes().to_vec()),
        (148, big_table.to_be_bytes().to_vec()),
        (156, root(0)),
        (190, vec![b' '; 623]),
        (813, unspecified_date.repeat(4)),
        (881, vec![1]),
    ] {
        put(DESCRIPTOR_SECTOR, offset, &bytes)?;
    }
    put(DESCRIPTOR_SECTOR + 1, 0, b"\xffCD001\x01")?;
    put(
        little_table,
        0,
        &[&[1, 0][..], &ROOT_SECTOR.to_le_bytes(), &[1, 0]].concat(),
    )?;
    put(
        big_table,
        0,
        &[&[1, 0][..], &ROOT_SECTOR.to_be_bytes(), &[0, 1]].concat(),
    )?;
    // The directory itself and its parent come first.
    let mut directory = [root(0), root(1)].concat();
    if let Some((name, contents)) = file {
        let length = u32::try_from(contents.len()).ok()?;
        directory.extend(directory_record(
            format!("{name};1").as_bytes(),
            FILE_SECTOR,
            length,
        ));
        put(FILE_SECTOR, 0, contents)?;
    }
    put(ROOT_SECTOR, 0, &directory)?;
    Some(image)
}
