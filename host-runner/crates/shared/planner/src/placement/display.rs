//! Text rendering of placement explanations, for the CLI and golden-file tests.

use std::fmt;

use super::filters::FilterName;
use super::selection::{Explanation, NoValidHost};

/// Prints the host's score and its terms, or one line with the reasons for rejection.
impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, score, .. } = self;
        let refusals: Vec<String> = self.refusals().into_iter().map(ToString::to_string).collect();
        match (&self.compared_with, self.fits) {
            (_, false) => return writeln!(f, "{name} is rejected: {}", refusals.join("; ")),
            (Some(other), true) => {
                let (lead, other_name) = (score - other.score, &other.name);
                match lead {
                    lead if lead > 0.0 => {
                        writeln!(f, "{name} scores {score:.3}, {lead:.3} higher than {other_name}")?;
                    }
                    lead if lead < 0.0 => writeln!(
                        f,
                        "{name} scores {score:.3}, {:.3} lower than {other_name}",
                        -lead
                    )?,
                    _ => writeln!(f, "{name} scores {score:.3}, the same as {other_name}")?,
                }
            }
            (None, true) => writeln!(f, "{name} scores {score:.3} and is the only valid host")?,
        }
        for term in &self.terms {
            let term_name = term.name.to_string();
            write!(
                f,
                "  {term_name:<12} {:.3}, weight {:>2.0} %",
                term.value,
                term.weight * 100.0
            )?;
            match term.difference {
                Some(difference) => writeln!(f, ", {difference:+.3}")?,
                None => writeln!(f)?,
            }
        }
        Ok(())
    }
}

impl NoValidHost {
    /// Returns a multi-line report: the closest host with its refusals, then the rejections per filter.
    pub fn detailed_report(&self) -> String {
        let mut lines = vec![self.to_string()];
        for refused in &self.refused_by {
            let plural = if refused.machines == 1 { "" } else { "s" };
            lines.push(format!("  {} host{plural}: {}", refused.machines, refused.filter));
        }
        lines.join("\n") + "\n"
    }
}

impl fmt::Display for FilterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::State => "not accepting instances",
            Self::Pin => "not the pinned host",
            Self::Hardware => "wrong hardware class",
            Self::Engine => "no suitable hypervisor",
            Self::Features => "feature unavailable",
            Self::Devices => "no free device",
            Self::Image => "image unavailable",
            Self::Sites => "wrong site",
            Self::Tags => "tag mismatch",
            Self::Threads => "too few threads",
            Self::Vcpus => "insufficient vCPUs",
            Self::Memory => "insufficient memory",
            Self::Cpu => "insufficient idle CPU",
            Self::Disks => "insufficient disk space",
            Self::Name => "instance name in use",
            Self::Together => "affinity rule violated",
            Self::Apart => "anti-affinity rule violated",
            Self::Neighbours => "another instance's placement rule violated",
            Self::Recovery => "capacity needed for N+1 redundancy",
        })
    }
}
