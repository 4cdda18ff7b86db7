//! Decides whether a running guest can move between two CPUs. No I/O.

/// Models whose features depend on the host.
const HOST_DEPENDENT_MODELS: [&str; 2] = ["host", "max"];
/// In lower case, because product names differ in it: fifth-generation Xeons report `INTEL(R) XEON(R)`.
const VENDORS: [&str; 3] = ["intel", "amd", "hygon"];

/// The CPUs at both ends of a live migration with hardware virtualization.
#[derive(Debug, Clone, Copy)]
pub struct MigrationCpus<'a> {
    /// Product name of the source host's CPU.
    pub source: &'a str,
    /// Product name of the destination host's CPU.
    pub destination: &'a str,
    /// The guest's QEMU CPU model; `None` for a microVM, which sees the host's CPU.
    pub guest_model: Option<&'a str>,
    /// The QEMU CPU models that the destination can run, and the features that it can add.
    pub destination_models: &'a [String],
}

impl MigrationCpus<'_> {
    /// Returns why the guest cannot continue on the destination, if it cannot.
    pub fn obstacle(&self) -> Option<String> {
        let (source, destination) = (self.source, self.destination);
        if source == destination {
            return None;
        }
        let Some(model) = self
            .guest_model
            .filter(|model| !HOST_DEPENDENT_MODELS.contains(model))
        else {
            return Some(format!(
                "the hosts have different CPU models: {source} and {destination}"
            ));
        };
        // Under KVM a guest sees the host's vendor whatever its model, and has chosen its system call and
        // hypercall instructions accordingly.
        let names = [source, destination].map(str::to_lowercase);
        let is_shared = |vendor: &&str| names.iter().all(|name| name.contains(*vendor));
        if !VENDORS.iter().any(is_shared) {
            return Some(format!(
                "the hosts have CPUs of different vendors: {source} and {destination}"
            ));
        }
        let missing = missing_part(model, self.destination_models)?;
        Some(match missing.strip_prefix('+') {
            Some(feature) => format!("the destination lacks the guest's CPU feature {feature}"),
            None => format!("the destination does not support the guest's CPU model, {missing}"),
        })
    }
}

/// Returns the first part of `model` that a host's list lacks.
pub fn missing_part<'a>(model: &'a str, offered: &[String]) -> Option<&'a str> {
    (model.split(',')).find(|part| !offered.iter().any(|entry| entry == part))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vendor_is_recognized_in_any_case() {
        let cpus = MigrationCpus {
            source: "INTEL(R) XEON(R) GOLD 6526Y",
            destination: "Intel(R) Xeon(R) Gold 6230",
            guest_model: Some("x86-64-v3"),
            destination_models: &["x86-64-v3".to_owned()],
        };
        assert_eq!(cpus.obstacle(), None);
    }

    #[test]
    fn different_cpus_need_a_named_model_that_the_destination_supports() {
        const MILAN: &str = "AMD EPYC 7443P 24-Core Processor";
        const ROME: &str = "AMD EPYC 7302P 16-Core Processor";
        const XEON: &str = "Intel(R) Xeon(R) Gold 6230";
        for (source, guest_model, expected) in [
            (ROME, Some("host"), None),
            (MILAN, Some("EPYC-Rome-v2"), None),
            (MILAN, Some("host"), Some("different CPU models")),
            (MILAN, None, Some("different CPU models")),
            (MILAN, Some("EPYC-Milan-v1"), Some("does not support")),
            (XEON, Some("x86-64-v3"), Some("different vendors")),
        ] {
            let cpus = MigrationCpus {
                source,
                destination: ROME,
                guest_model,
                destination_models: &["host", "EPYC-Rome-v2", "x86-64-v3"].map(str::to_owned),
            };
            match (cpus.obstacle(), expected) {
                (Some(obstacle), Some(expected)) => assert!(obstacle.contains(expected), "{obstacle}"),
                (obstacle, expected) => assert_eq!(obstacle.as_deref(), expected),
            }
        }
    }
}
