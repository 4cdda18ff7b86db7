//! CPU models: which ones a host can run, and the best one for a pool. No I/O.
//!
//! A host's list has its models, and `+NAME` for each feature that it can add to one. A pool's model is a comma-separated
//! list of such entries. Earlier releases thus take a model with added features for one that they lack.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

/// The model that passes the host's CPU through. It needs KVM.
pub const HOST_MODEL: &str = "host";

/// The x86-64 psABI levels under Proxmox's names, each with the features it adds to the previous one. The
/// first adds them to [`LEVEL_BASE`].
const LEVELS: [(&str, &[&str]); 4] = [
    ("x86-64-v2", &["popcnt", "pni", "sse4.1", "sse4.2", "ssse3"]),
    ("x86-64-v2-AES", &["aes"]),
    (
        "x86-64-v3",
        &[
            "avx", "avx2", "bmi1", "bmi2", "f16c", "fma", "abm", "movbe", "xsave",
        ],
    ),
    (
        "x86-64-v4",
        &["avx512f", "avx512bw", "avx512cd", "avx512dq", "avx512vl"],
    ),
];
const LEVEL_BASE: &str = "qemu64";

const INTEL: Option<&str> = Some("GenuineIntel");
const AMD: Option<&str> = Some("AuthenticAMD");

/// Candidates for the default model, best first, with the vendor whose CPUs can run them.
const CANDIDATES: [(&str, Option<&str>); 20] = [
    ("GraniteRapids", INTEL),
    ("SapphireRapids", INTEL),
    ("Icelake-Server", INTEL),
    ("Cooperlake", INTEL),
    ("Cascadelake-Server", INTEL),
    ("Skylake-Server", INTEL),
    ("Skylake-Client", INTEL),
    ("Broadwell", INTEL),
    ("Haswell", INTEL),
    ("EPYC-Turin", AMD),
    ("EPYC-Genoa", AMD),
    ("EPYC-Milan", AMD),
    ("EPYC-Rome", AMD),
    ("EPYC", AMD),
    ("x86-64-v4", None),
    ("x86-64-v3", None),
    ("IvyBridge", INTEL),
    ("SandyBridge", INTEL),
    ("x86-64-v2-AES", None),
    ("x86-64-v2", None),
];

/// Features that named models lack although most hosts have them. Without the mitigations, a guest is either
/// vulnerable or falls back to slower ones. Source: QEMU's `docs/system/cpu-models-x86.rst.inc`.
const ADDED_FEATURES: &str = "spec-ctrl stibp ssbd md-clear flush-l1d bhi-ctrl ibpb ibrs amd-stibp amd-ssbd virt-ssbd \
    amd-no-ssb pcid invpcid pdpe1gb pclmulqdq smep smap fsgsbase erms rdrand rdseed adx sha-ni";
/// The register that tells a guest which mitigations it does not need, and its bits. KVM offers it on AMD too, where
/// Windows crashes with it.
const ADDED_INTEL_FEATURES: &str = "arch-capabilities rdctl-no ibrs-all skip-l1dfl-vmentry ssb-no mds-no \
    pschange-mc-no taa-no sbdr-ssdp-no fbsdp-no psdp-no fb-clear pbrsb-no gds-no rfds-no rfds-clear bhi-no its-no";

/// An entry of `query-cpu-definitions`.
#[derive(Debug, Deserialize)]
pub struct CpuDefinition {
    name: String,
    #[serde(rename = "unavailable-features", default)]
    unavailable_features: Vec<String>,
}

/// Returns the sorted list of a host's models and features. `host` has the properties of QEMU's `max`
/// model: the vendor, and whether each feature is available.
pub fn usable_models(definitions: Vec<CpuDefinition>, host: &BTreeMap<String, Value>) -> Vec<String> {
    let host_vendor = host.get("vendor").and_then(Value::as_str);
    // QEMU compares only features, but a guest that sees one vendor with another's family and model numbers
    // applies the wrong errata.
    let is_foreign = |name: &str| {
        CANDIDATES
            .iter()
            .any(|(family, vendor)| name.starts_with(family) && vendor.is_some() && *vendor != host_vendor)
    };
    let mut models: Vec<String> = definitions
        .into_iter()
        .filter(|definition| definition.unavailable_features.is_empty())
        .map(|definition| definition.name)
        // `base` has no features at all.
        .filter(|name| name != "base" && !is_foreign(name))
        .collect();
    let is_available = |feature: &&str| host.get(*feature) == Some(&Value::Bool(true));
    if models.iter().any(|model| model == LEVEL_BASE) {
        let levels = LEVELS
            .iter()
            .take_while(|(_, features)| features.iter().all(is_available));
        models.extend(levels.map(|(name, _)| (*name).to_owned()));
    }
    let on_intel = (ADDED_INTEL_FEATURES.split_ascii_whitespace()).filter(|_| host_vendor == INTEL);
    let features = ADDED_FEATURES.split_ascii_whitespace().chain(on_intel);
    models.extend(features.filter(is_available).map(|name| format!("+{name}")));
    models.sort_unstable();
    models
}

/// Returns the best model that this host and all its peers can run, with the features that all of them have. If they
/// have no model in common, returns the best one of this host.
pub fn pool_model(own: &[String], peers: &[Vec<String>]) -> Option<String> {
    let choose = |entries: Vec<&String>| {
        let features = entries.iter().filter(|entry| entry.starts_with('+'));
        let parts = std::iter::once(best(&entries)?).chain(features.map(|feature| feature.as_str()));
        Some(parts.collect::<Vec<_>>().join(","))
    };
    let is_common = |entry: &&String| peers.iter().all(|peer| peer.contains(entry));
    choose(own.iter().filter(is_common).collect()).or_else(|| choose(own.iter().collect()))
}

/// Describes a model for a message.
pub fn describe(model: &str) -> String {
    match model.split_once(",+") {
        Some((name, features)) => format!("{name} (added features: {})", features.split(',').count()),
        None => model.to_owned(),
    }
}

/// Returns the newest version of the best candidate. Later versions add mitigations and drop features that
/// microcode updates have disabled.
fn best<'a>(models: &[&'a String]) -> Option<&'a str> {
    CANDIDATES.iter().find_map(|(family, vendor)| {
        let version = |model: &str| match (model.strip_prefix(family)?, vendor) {
            ("", None) => Some(0),
            (suffix, _) => suffix.strip_prefix("-v")?.parse::<u32>().ok(),
        };
        let versions = models
            .iter()
            .copied()
            .filter_map(|model| Some((version(model)?, model)));
        versions.max().map(|(_, model)| model.as_str())
    })
}

/// Returns the model in the syntax of `-cpu`.
pub fn qemu_syntax(model: &str) -> String {
    let name = model.split(',').next().unwrap_or(model);
    let Some(level) = LEVELS.iter().position(|(level, _)| *level == name) else {
        return model.to_owned();
    };
    let features = LEVELS.iter().take(level + 1).flat_map(|(_, features)| *features);
    let parts: Vec<&str> = std::iter::once(&LEVEL_BASE).chain(features).copied().collect();
    model.replacen(name, &parts.join(",+"), 1)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn strings(names: &str) -> Vec<String> {
        names.split(' ').map(str::to_owned).collect()
    }

    #[test]
    fn usable_models_have_all_features_and_the_hosts_vendor() {
        let definitions = json!([
            { "name": "base" }, { "name": "qemu64" }, { "name": "Westmere" }, { "name": "Haswell-v2" },
            { "name": "EPYC-v3" }, { "name": "EPYC-Milan-v1", "unavailable-features": ["pcid"] },
        ]);
        let host = json!({
            "vendor": "AuthenticAMD", "popcnt": true, "pni": true, "sse4.1": true, "sse4.2": true,
            "ssse3": true, "aes": true, "avx": false,
        });
        let models = usable_models(
            serde_json::from_value(definitions).unwrap(),
            &serde_json::from_value(host).unwrap(),
        );
        assert_eq!(models, strings("EPYC-v3 Westmere qemu64 x86-64-v2 x86-64-v2-AES"));
    }

    #[test]
    fn pool_model_is_the_best_that_every_host_runs() {
        let milan = strings("host EPYC EPYC-v1 EPYC-v3 EPYC-Milan EPYC-Milan-v1 x86-64-v2 x86-64-v3");
        let naples = strings("host EPYC EPYC-v1 EPYC-v3 x86-64-v2 x86-64-v3");
        let haswell = strings("host Haswell-v4 x86-64-v2 x86-64-v3");
        let core2 = strings("host qemu64");
        assert_eq!(pool_model(&milan, &[]).as_deref(), Some("EPYC-Milan-v1"));
        assert_eq!(
            pool_model(&milan, std::slice::from_ref(&naples)).as_deref(),
            Some("EPYC-v3")
        );
        assert_eq!(
            pool_model(&milan, &[naples, haswell]).as_deref(),
            Some("x86-64-v3")
        );
        assert_eq!(pool_model(&core2, &[]), None);
        assert_eq!(pool_model(&milan, &[core2]).as_deref(), Some("EPYC-Milan-v1"));
    }

    #[test]
    fn level_includes_the_features_of_lower_levels() {
        assert_eq!(
            qemu_syntax("x86-64-v2-AES"),
            "qemu64,+popcnt,+pni,+sse4.1,+sse4.2,+ssse3,+aes"
        );
        assert!(qemu_syntax("x86-64-v2,+smep").ends_with(",+ssse3,+smep"));
        assert_eq!(qemu_syntax("EPYC-Rome,+ibpb"), "EPYC-Rome,+ibpb");
    }

    #[test]
    fn pool_model_has_the_mitigations_that_every_host_has() {
        let offer = |vendor: &str, features: &str| {
            let mut host: BTreeMap<_, _> = (strings(features).into_iter())
                .map(|name| (name, json!(true)))
                .collect();
            host.insert("vendor".into(), json!(vendor));
            let definitions = json!([{ "name": "Skylake-Client-v4" }, { "name": "EPYC-v3" }]);
            usable_models(serde_json::from_value(definitions).unwrap(), &host)
        };
        let n100 = offer("GenuineIntel", "md-clear arch-capabilities rdctl-no vmx");
        let kaby_lake = offer("GenuineIntel", "md-clear arch-capabilities");
        let earlier_release = strings("Skylake-Client-v4");
        let with = |peer: &Vec<String>| pool_model(&n100, std::slice::from_ref(peer)).unwrap();

        assert_eq!(
            with(&n100),
            "Skylake-Client-v4,+arch-capabilities,+md-clear,+rdctl-no"
        );
        assert_eq!(with(&kaby_lake), "Skylake-Client-v4,+arch-capabilities,+md-clear");
        assert_eq!(with(&earlier_release), "Skylake-Client-v4");
        assert_eq!(
            api::cpu_compatibility::missing_part(&with(&n100), &kaby_lake),
            Some("+rdctl-no")
        );
        assert_eq!(
            offer("AuthenticAMD", "ibpb arch-capabilities rdctl-no"),
            strings("+ibpb EPYC-v3")
        );
    }
}
