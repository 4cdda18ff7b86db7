//! The [overruled changes](OverruledChange) of the stores that the cluster network keeps.

use api::{ApiError, ClusterConfig, ErrorCode, OverruledChange};

use super::ClusterNetwork;

impl ClusterNetwork {
    pub fn overruled_changes(&self) -> Vec<OverruledChange> {
        let pool = self.host_info.cluster_config();
        [
            pool.map(|pool| pool.overruled_changes()).unwrap_or_default(),
            self.records.overruled_changes(),
            self.group_firewalls.overruled_changes(),
            self.services.overruled_changes(),
        ]
        .concat()
    }

    pub fn dismiss_overruled(&self) -> Result<(), ApiError> {
        let dismissed = self
            .host_info
            .update_cluster_config(ClusterConfig::without_overruled);
        dismissed.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;

        self.records.dismiss_overruled()?;
        self.group_firewalls.dismiss_overruled()?;
        self.services.dismiss_overruled()
    }
}
