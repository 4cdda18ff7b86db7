//! Sample images for the tests of unpacking and pulling.

mod pulling;
mod unpacking;

use serde_json::{Value, json};

use crate::Digest;

/// An image's blobs: its layers, its configuration, and last its manifest.
struct SampleImage(Vec<Vec<u8>>);

impl SampleImage {
    fn new(layers: &[Vec<u8>]) -> Self {
        let diff_ids: Vec<_> = layers.iter().map(|layer| Digest::of(layer).to_string()).collect();
        let settings = json!({
            "User": "", "Entrypoint": null, "Cmd": ["serve"], "Env": ["A=b=c"], "Volumes": {"/data/": {}},
            "Healthcheck": {"Test": ["CMD-SHELL", "true"], "Interval": 1_500_000_000},
        });
        let config = json!({"os": "linux", "architecture": "amd64", "config": settings, "rootfs": {"type": "layers", "diff_ids": diff_ids}});
        let config = config.to_string().into_bytes();
        let listed: Vec<_> = layers
            .iter()
            .map(|layer| descriptor("layer.v1.tar", layer))
            .collect();
        let manifest =
            json!({"schemaVersion": 2, "config": descriptor("config.v1+json", &config), "layers": listed});
        Self([layers, &[config, manifest.to_string().into_bytes()]].concat())
    }

    fn manifest(&self) -> &[u8] {
        self.0.last().unwrap()
    }
}

fn descriptor(kind: &str, blob: &[u8]) -> Value {
    json!({"mediaType": format!("application/vnd.oci.image.{kind}"), "digest": Digest::of(blob).to_string(), "size": blob.len()})
}
