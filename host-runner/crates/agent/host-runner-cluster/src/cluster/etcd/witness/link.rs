//! A host's link to the witness container: invites it, keeps it assigned, and relays etcd's connections.
//!
//! The container is untrusted. All that it can reach through the link is the peer port of this host's etcd.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use api::{
    CERTIFICATE_CHARS_MAX, ClusterConfig, ClusterStoreConfig, WitnessContainer, WitnessInvitation,
    WitnessState, WitnessStatus,
};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::ServerName;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::code::{CODE_LIFETIME, JoinCode, compose_file, digest, parse_address};
use super::protocol::{
    Assignment, CONNECTIONS_MAX, RETRY_DELAY, Report, Request, Vote, in_time, receive, relay, send, serve,
};
use super::{etcd_address, to_member};
use crate::cluster::etcd::members::{EtcdMember, JoinStep, join_step, with_witness};
use crate::cluster::etcd::server::InitialCluster;
use crate::cluster::etcd::{
    ClusterStore, StoreError, StoreStatus, bootstrap_cluster, decode_certificate, decode_der, elects_quickly,
    etcd_members, host_name, lock,
};
use crate::cluster::mesh::{EtcdCredentials, PinnedCertificates, client_config_from_der, fingerprint};
use crate::network::{ETCD_CLIENT_PORT, ETCD_PEER_PORT};
use crate::sys::clock::now;
use crate::sys::periodic::Periodic;
use crate::sys::steady_clock::has_elapsed;

const ASSIGNMENT_INTERVAL: Duration = Duration::from_secs(2);
/// An unused offer is renewed this often, because a NAS that has lost its power does not close it.
const OFFER_LIFETIME: Duration = Duration::from_secs(5);
const TROUBLE_CHARS_MAX: usize = 300;

/// The state of this host's link.
#[derive(Debug, Default)]
pub struct WitnessLink {
    /// They last as long as the agent's process, which still needs quorum while it shuts down.
    relays: Option<(Connector, JoinSet<()>)>,
    trouble: Option<Trouble>,
}

#[derive(Debug)]
struct Trouble {
    witness: Uuid,
    since: Instant,
    reason: String,
}

/// Opens connections to the container.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Connector {
    witness: WitnessContainer,
    credentials: EtcdCredentials,
}

impl Connector {
    /// Sends a request. Also returns the container's certificate, which is any until it has joined.
    async fn open(&self, request: &Request) -> io::Result<(TlsStream<TcpStream>, String)> {
        in_time(async {
            let mut stream = TcpStream::connect(self.witness.address.as_str()).await?;
            stream.set_nodelay(true)?;

            let presented: String = receive(&mut stream).await?;
            let pinned = self.witness.certificate.as_ref();
            if pinned.is_some_and(|pinned| *pinned != presented) {
                return Err(io::Error::other(
                    "the container lacks the key with which it joined; give it its volume back, or replace the witness",
                ));
            }
            let certificate = decode_der(&presented)
                .filter(|_| presented.len() <= CERTIFICATE_CHARS_MAX)
                .ok_or_else(|| io::Error::other("its certificate is malformed"))?;

            let pins = PinnedCertificates::new(BTreeSet::from([fingerprint(&certificate)]));
            let config = client_config_from_der(self.credentials.certificate(), self.credentials.key(), pins);
            let tls = TlsConnector::from(Arc::new(config.map_err(io::Error::other)?));
            let name = ServerName::IpAddress(etcd_address(self.witness.id).into());
            let mut stream = tls.connect(name, stream).await?;

            send(&mut stream, request).await?;
            Ok((stream, presented))
        })
        .await
    }

    async fn assign(
        &self,
        assignment: Assignment,
        initial_cluster: Option<InitialCluster>,
    ) -> io::Result<Report> {
        let request = Request::Assign {
            assignment,
            initial_cluster,
        };
        let (mut stream, _) = self.open(&request).await?;
        in_time(receive(&mut stream)).await
    }

    /// Makes the container's etcd reachable at its address, and this host's etcd reachable for it.
    async fn start_relays(&self) -> io::Result<JoinSet<()>> {
        let mut relays = JoinSet::new();
        for port in [ETCD_CLIENT_PORT, ETCD_PEER_PORT] {
            let listener = TcpListener::bind((etcd_address(self.witness.id), port)).await?;
            let connector = self.clone();
            relays.spawn(serve(listener, move |local| {
                connector.clone().relay_to_container(local, port)
            }));
        }
        relays.spawn(self.clone().keep_offering());
        Ok(relays)
    }

    async fn relay_to_container(self, local: TcpStream, port: u16) -> io::Result<()> {
        let (tunnel, _) = self.open(&Request::Connect { port }).await?;
        relay(local, tunnel).await
    }

    /// Keeps one connection waiting at the container, which cannot open any itself.
    async fn keep_offering(self) {
        let address = self.credentials.address;
        let mut connections = JoinSet::new();
        loop {
            let taken = tokio::time::timeout(OFFER_LIFETIME, async {
                let (mut tunnel, _) = self.open(&Request::Offer { address }).await?;
                receive::<()>(&mut tunnel).await?;
                Ok::<_, io::Error>(tunnel)
            });
            let Ok(taken) = taken.await else { continue };

            while connections.try_join_next().is_some() {}
            match taken {
                Ok(tunnel) if connections.len() < CONNECTIONS_MAX => {
                    let source = etcd_address(self.witness.id);
                    connections.spawn(Box::pin(relay_to_host(tunnel, source, address)));
                }
                _ => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }
}

async fn relay_to_host(tunnel: TlsStream<TcpStream>, source: Ipv4Addr, host: Ipv4Addr) -> io::Result<()> {
    // etcd accepts a peer only from the address in its certificate.
    let socket = TcpSocket::new_v4()?;
    socket.bind((source, 0).into())?;
    let local = in_time(socket.connect((host, ETCD_PEER_PORT).into())).await?;
    relay(local, tunnel).await
}

impl ClusterStore {
    /// Issues the join code for a witness container at `address`. It replaces any earlier witness.
    ///
    /// # Errors
    /// Fails if the address is invalid, this host is not on the cluster network, or the quorum depends on the earlier
    /// witness.
    pub fn invite_witness(
        &self,
        address: &str,
        id: Uuid,
        secret: u128,
    ) -> Result<WitnessInvitation, StoreError> {
        let (address, port) = parse_address(address.trim()).ok_or(StoreError::InvalidWitnessAddress)?;
        let pool = self.host_info.cluster_config()?;
        let local_host = self.host_info.current().id;
        let credentials = (self.cluster_network.etcd_credentials()).ok_or_else(|| StoreError::NotJoined {
            host: host_name(&pool, local_host),
        })?;

        let code = JoinCode {
            witness: id,
            host_fingerprint: fingerprint(&credentials.certificate()),
            secret,
        };
        self.change_witness(Some(WitnessContainer {
            id,
            address,
            invited_by: local_host,
            invited_at: now(),
            code_digest: digest(&code.to_string()),
            certificate: None,
        }))?;
        Ok(WitnessInvitation {
            compose: compose_file(&code, port),
        })
    }

    /// Removes the witness container, if any. Its vote becomes a vacancy.
    ///
    /// # Errors
    /// Fails if the quorum depends on it.
    pub fn remove_witness(&self) -> Result<(), StoreError> {
        self.change_witness(None)
    }

    fn change_witness(&self, witness: Option<WitnessContainer>) -> Result<(), StoreError> {
        let pool = self.host_info.cluster_config()?;
        let voting = self.health().voting.unwrap_or_default();
        let voters = pool.store.as_ref().map_or(0, |store| store.machines.len());
        let is_voting = pool.joined_witness().is_some_and(|id| voting.contains(&id));
        if is_voting && (voting.len() - 1) * 2 <= voters {
            return Err(StoreError::WitnessNeeded);
        }

        self.update_config(|before| with_witness(before, witness))?;
        self.wake.notify_one();
        Ok(())
    }

    /// Returns the state of the witness container, or `None` if the pool has none.
    ///
    /// # Errors
    /// Fails if the cluster configuration cannot be read.
    pub fn witness_status(&self) -> Result<Option<WitnessStatus>, StoreError> {
        let pool = self.host_info.cluster_config()?;
        let Some(witness) = pool.witness_container() else {
            return Ok(None);
        };

        let trouble = self.witness_trouble(witness.id).map(|(_, reason)| reason);
        let voting = self.health().voting.unwrap_or_default();
        let state = match witness.certificate {
            None if has_elapsed(witness.invited_at, CODE_LIFETIME) => WitnessState::Expired,
            None => WitnessState::Invited,
            Some(_) if trouble.is_some() => WitnessState::Unavailable,
            Some(_) if voting.contains(&witness.id) => WitnessState::Voting,
            Some(_) => WitnessState::Standby,
        };
        Ok(Some(WitnessStatus {
            address: witness.address.clone(),
            state,
            trouble,
        }))
    }

    /// Returns for how long this witness has been unavailable, and why.
    pub fn witness_trouble(&self, witness: Uuid) -> Option<(Duration, String)> {
        let link = lock(&self.witness_link);
        let trouble = link
            .trouble
            .as_ref()
            .filter(|trouble| trouble.witness == witness)?;
        Some((trouble.since.elapsed(), trouble.reason.clone()))
    }

    /// Keeps the link in line with the cluster configuration until `cancel` fires.
    pub(in crate::cluster::etcd) async fn maintain_witness_link(&self, cancel: &CancellationToken) {
        let mut schedule = Periodic::fixed_delay(ASSIGNMENT_INTERVAL, cancel);
        while schedule.next_pass().await {
            let Ok(pool) = self.host_info.cluster_config() else {
                continue;
            };
            let credentials = self.cluster_network.etcd_credentials();
            let (Some(witness), Some(credentials)) = (pool.witness_container(), credentials) else {
                *lock(&self.witness_link) = WitnessLink::default();
                continue;
            };

            let connector = Connector {
                witness: witness.clone(),
                credentials,
            };
            let pass = Box::pin(self.tend_witness(&pool, connector));
            if let Some(result) = cancel.run_until_cancelled(pass).await {
                self.note_witness_trouble(witness.id, result.err());
            }
        }
    }

    fn note_witness_trouble(&self, witness: Uuid, error: Option<io::Error>) {
        let mut link = lock(&self.witness_link);
        let earlier = link.trouble.take().filter(|trouble| trouble.witness == witness);
        link.trouble = error.map(|error| {
            // Part of the text may come from the container.
            let text = error.to_string();
            let printable = text.chars().filter(|letter| !letter.is_control());
            Trouble {
                witness,
                since: earlier.map_or_else(Instant::now, |earlier| earlier.since),
                reason: printable.take(TROUBLE_CHARS_MAX).collect(),
            }
        });
    }

    async fn tend_witness(&self, pool: &ClusterConfig, connector: Connector) -> io::Result<()> {
        let has_relays = {
            let mut link = lock(&self.witness_link);
            link.relays.take_if(|(relayed, _)| *relayed != connector);
            link.relays.is_some()
        };
        let (Some(store), Some(member)) = (&pool.store, to_member(&connector.witness)) else {
            return self.admit_witness(&connector).await;
        };
        if !has_relays {
            let relays = connector.start_relays().await?;
            lock(&self.witness_link).relays = Some((connector.clone(), relays));
        }

        let assignment = build_assignment(pool, store, &member);
        let is_voter = assignment.vote.is_some();
        let report = connector.assign(assignment.clone(), None).await?;
        if is_voter && report.lacks_data {
            let initial_cluster = self.witness_initial_cluster(pool, store, &member).await?;
            connector.assign(assignment, Some(initial_cluster)).await?;
        }

        // Without quorum nobody votes, which says nothing about the witness.
        let voting = self.health().voting.unwrap_or_default();
        if is_voter && !voting.is_empty() && !voting.contains(&member.host) {
            let reason = report
                .error
                .unwrap_or_else(|| "its etcd is catching up".to_owned());
            return Err(io::Error::other(reason));
        }
        Ok(())
    }

    /// Pins the certificate of the container at the witness's address, if it has the join code.
    async fn admit_witness(&self, connector: &Connector) -> io::Result<()> {
        let invited = &connector.witness;
        if invited.invited_by != self.host_info.current().id || has_elapsed(invited.invited_at, CODE_LIFETIME)
        {
            return Ok(());
        }

        let (mut stream, certificate) = connector.open(&Request::Join).await?;
        let code = in_time(receive::<String>(&mut stream)).await;
        // A container with another host's code ends the handshake instead of replying.
        if !code.is_ok_and(|code| digest(&code) == invited.code_digest) {
            return Err(io::Error::other(
                "the container has another join code; start it with the latest Compose file",
            ));
        }

        // Only this host admits, and only while no certificate is pinned, so the code works once.
        let joined = WitnessContainer {
            certificate: Some(certificate),
            ..invited.clone()
        };
        let updated = self.update_config(|before| {
            if before.witness.as_deref() == Some(invited) {
                with_witness(before, Some(joined))
            } else {
                before.clone()
            }
        });
        updated.map_err(io::Error::other)?;
        tracing::info!(address = invited.address, "the witness container has joined");
        Ok(())
    }

    /// Returns the members with which the witness starts. Fails until the HA leader has added it.
    async fn witness_initial_cluster(
        &self,
        pool: &ClusterConfig,
        store: &ClusterStoreConfig,
        member: &EtcdMember,
    ) -> io::Result<InitialCluster> {
        if store.since.is_none() {
            return Ok(bootstrap_cluster(pool, store));
        }

        let listed = match self.current_status() {
            StoreStatus::Enabled(client) => client.list_members().await.map_err(io::Error::other)?,
            _ => Vec::new(),
        };
        match join_step(member, &listed) {
            JoinStep::Start(entries) => Ok(InitialCluster::Existing(entries)),
            JoinStep::Wait => Err(io::Error::other("the hosts have not added it to etcd yet")),
            // Every host gets here, and one with an outdated report would remove a member that has just started.
            JoinStep::Leave(_) => Err(io::Error::other("it has lost etcd's data; replace the witness")),
        }
    }
}

fn build_assignment(pool: &ClusterConfig, store: &ClusterStoreConfig, witness: &EtcdMember) -> Assignment {
    let position = etcd_members(pool, store)
        .iter()
        .position(|member| member == witness);
    let certificates = pool.active_members().filter_map(decode_certificate);

    Assignment {
        generation: store.generation,
        pool_id: pool.id.to_string(),
        host_certificates: certificates.map(|der| STANDARD.encode(der)).collect(),
        vote: position.map(|position| Vote {
            initial_generation: store.initial_generation(),
            elects_quickly: elects_quickly(pool),
            restart_turn: u32::try_from(position).unwrap_or_default(),
        }),
    }
}
