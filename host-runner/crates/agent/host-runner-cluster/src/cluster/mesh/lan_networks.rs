//! Stores the pool's named LAN networks as [records](crate::cluster::records), and applies their
//! [rules](crate::cluster::lan_networks).

use api::{
    ApiError, ErrorCode, HostLanNetwork, HostSnapshot, InstanceSpec, LAN_NETWORK_RECORDS, LanNetworkSettings,
    NamedLanNetwork, PoolRecord, SetLanNetwork,
};
use serde_json::{Value, json};
use uuid::Uuid;

use super::ClusterNetwork;
use crate::cluster::lan_networks::{LAN_NETWORKS_MAX, LanError, LanSurvey};
use crate::state::validation::check_lan_network;

fn record_key(name: &str) -> String {
    format!("{LAN_NETWORK_RECORDS}{name}")
}

fn parse_record(record: &PoolRecord) -> Option<NamedLanNetwork> {
    let name = record.key.strip_prefix(LAN_NETWORK_RECORDS)?.to_owned();
    let settings = record.parse()?;

    // Records also arrive from other hosts and from backups.
    check_lan_network(&name, &settings).ok()?;
    Some(NamedLanNetwork { name, settings })
}

impl ClusterNetwork {
    /// Lists the pool's networks, ordered by name.
    pub fn lan_networks(&self) -> Vec<NamedLanNetwork> {
        let records = self.records.list(LAN_NETWORK_RECORDS);
        records.iter().filter_map(parse_record).collect()
    }

    pub fn lan_network_settings(&self, name: &str) -> Option<LanNetworkSettings> {
        self.records.get(&record_key(name))
    }

    /// Updates this host's networks in its facts, from which placement, admission and each launch take them.
    pub(super) fn assign_lan_networks(&self) {
        let host = self.host_info.current().id;
        let on_this_host = |NamedLanNetwork { name, settings }| {
            Some(HostLanNetwork {
                name,
                interface: settings.interface_on(host)?.to_owned(),
                vlan: settings.vlan,
            })
        };

        self.host_info
            .assign_lan_networks(|| self.lan_networks().into_iter().filter_map(on_this_host).collect());
    }

    /// Combines the `snapshots` of the hosts that respond with what this host knows of the others.
    pub fn survey_lans<'a>(&self, snapshots: &'a [HostSnapshot]) -> Result<LanSurvey<'a>, ApiError> {
        let pool = self.host_info.cluster_config();
        let pool = pool.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;

        let register = self.instance_register.list(&pool);
        Ok(LanSurvey::new(pool, snapshots, register))
    }

    /// Checks that the pool has not given out the fixed addresses of an instance that comes from a backup or from
    /// another pool.
    pub fn check_arriving_addresses(&self, id: Uuid, spec: &InstanceSpec) -> Result<(), ApiError> {
        for lan in spec.lans().filter(|lan| lan.fixed_address.is_some()) {
            self.survey_lans(&[])?.check_address_free(id, lan)?;
        }
        Ok(())
    }

    /// Adds or changes a network. `snapshots` are those of the hosts that respond.
    pub async fn set_lan_network(
        &self,
        name: &str,
        request: SetLanNetwork,
        snapshots: &[HostSnapshot],
    ) -> Result<(), ApiError> {
        let SetLanNetwork { mut settings, force } = request;
        check_lan_network(name, &settings).map_err(LanError::Invalid)?;

        let stored = self.lan_network_settings(name);
        let survey = self.survey_lans(snapshots)?;
        survey.settle_hosts(&mut settings, stored.as_ref())?;

        match &stored {
            Some(stored) if !force => survey.check_change(name, stored, &settings)?,
            None if self.lan_networks().len() >= LAN_NETWORKS_MAX as usize => {
                return Err(LanError::TooMany.into());
            }
            _ => {}
        }

        let record = self.records.edit(&record_key(name), json!(settings));
        self.publish(vec![record]).await
    }

    /// Removes a network that no instance is on. `snapshots` are those of the hosts that respond.
    pub async fn remove_lan_network(&self, name: &str, snapshots: &[HostSnapshot]) -> Result<(), ApiError> {
        if self.lan_network_settings(name).is_none() {
            return Ok(());
        }
        self.survey_lans(snapshots)?.check_removal(name)?;

        let deletion = self.records.edit(&record_key(name), Value::Null);
        self.publish(vec![deletion]).await
    }
}
