//! Looks up vendor and product names in the host's `pci.ids` and `usb.ids`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use super::sysfs;

/// Where distributions install the lists, relative to the root directory.
const LIST_DIRS: [&str; 3] = ["usr/share/misc", "usr/share/hwdata", "usr/share"];
/// A USB device can claim any ID, so the cache needs a bound.
const CACHED_NAMES_MAX: usize = 1024;

/// Results by list and model. A list has over a megabyte, and the devices are scanned every few seconds.
static CACHE: Mutex<BTreeMap<(PathBuf, String), ListedName>> = Mutex::new(BTreeMap::new());

/// What a list knows about a model.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListedName {
    pub vendor: Option<String>,
    pub product: Option<String>,
}

/// Looks up a model such as `10de:2204` in the list with this file name.
pub fn look_up(root: &Path, list: &str, model: &str) -> ListedName {
    let mut paths = LIST_DIRS.iter().map(|dir| root.join(dir).join(list));
    let Some(path) = paths.find(|path| path.exists()) else {
        return ListedName::default();
    };
    let mut cache = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    if cache.len() >= CACHED_NAMES_MAX {
        cache.clear();
    }
    let name = cache
        .entry((path, model.to_owned()))
        .or_insert_with_key(|(path, model)| find(&sysfs::read(path), model).unwrap_or_default());
    name.clone()
}

/// A vendor's line is `ID  NAME`. Its products follow in the same form, indented by one tab.
fn find(list: &str, model: &str) -> Option<ListedName> {
    let (vendor_id, product_id) = model.split_once(':')?;
    let mut lines = list.split_once(&format!("\n{vendor_id}  "))?.1.lines();
    let vendor = lines.next()?;
    let prefix = format!("\t{product_id}  ");
    let product = lines
        .take_while(|line| line.starts_with(['\t', '#']))
        .find_map(|line| line.strip_prefix(&prefix));
    Some(ListedName {
        vendor: Some(vendor.to_owned()),
        product: product.map(str::to_owned),
    })
}
