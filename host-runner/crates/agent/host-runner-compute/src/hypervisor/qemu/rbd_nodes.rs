//! QEMU's block nodes and secret objects for RBD images.

use serde_json::{Value, json};

use crate::storage::rbd_image::RbdImage;

/// Returns the image's writable layer, without a node name. The `raw` node on top makes it look like any
/// other active layer.
pub fn layer_node(image: &RbdImage) -> Value {
    let servers = image.pool.qemu_servers().into_iter();
    let servers: Vec<Value> = servers
        .map(|(host, port)| json!({ "host": host, "port": port }))
        .collect();
    json!({
        "driver": "raw", "discard": "unmap", "detect-zeroes": "unmap",
        "file": {
            "driver": "rbd", "pool": image.pool.pool, "image": image.name, "server": servers,
            "user": image.pool.user, "key-secret": secret_id(image), "auth-client-required": ["cephx"],
            // The host's own ceph.conf may describe another cluster.
            "conf": "/dev/null",
            // Turns off librbd's cache, so that an acknowledged write survives the loss of this host.
            "cache": { "direct": true },
            "discard": "unmap",
        },
    })
}

pub fn secret_id(image: &RbdImage) -> String {
    format!("key-{}", image.name)
}

/// Returns the secret object for the command line. It only names the key's file, which QEMU reads before it
/// drops its privileges.
pub fn secret_from_file(image: &RbdImage) -> Value {
    let file = image.pool.key_file.to_string_lossy();
    json!({ "qom-type": "secret", "id": secret_id(image), "format": "base64", "file": file })
}

/// Returns the secret object for a running QEMU, which can no longer read the key's file.
pub fn secret_with_key(image: &RbdImage, key: &str) -> Value {
    json!({ "qom-type": "secret", "id": secret_id(image), "format": "base64", "data": key })
}
