//! Names of an instance's devices, shared by the hypervisors, the instance database and the disk files.

/// Returns the name of the device of `kind` at the zero-based `index`: `disk`, `disk-2` and so on.
pub fn device_name(kind: &str, index: usize) -> String {
    match index {
        0 => kind.to_owned(),
        _ => format!("{kind}-{}", index + 1),
    }
}
