//! Tells a new version of an app's project from another project, which would take over the app's volumes.

use std::collections::BTreeSet;

use api::AppProject;

use crate::invocation::ComposeInvocation;
use crate::review::review;

/// What a project is recognized by.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProjectIdentity {
    /// The name that it declares.
    pub name: Option<String>,
    pub services: BTreeSet<String>,
}

impl ProjectIdentity {
    pub fn of(project: &AppProject) -> Self {
        Self {
            name: ComposeInvocation::of(project).name,
            services: review(project).unwrap_or_default().services.into_keys().collect(),
        }
    }

    /// Returns whether this may be a later version of `deployed`: it keeps that project's name, if there is one,
    /// and at least one of its services.
    pub fn continues(&self, deployed: &Self) -> bool {
        let keeps_name = deployed.name.is_none() || self.name == deployed.name;
        let keeps_service = deployed.services.is_empty() || !self.services.is_disjoint(&deployed.services);
        keeps_name && keeps_service
    }
}
