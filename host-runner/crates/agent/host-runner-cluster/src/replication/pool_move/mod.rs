//! Moving an instance to a host of another pool.
//!
//! A move is an offline [migration](super::migration) whose destination is reached over SSH. The two pools share no
//! ownership claims, so a two-phase commit takes their place: the destination keeps an [arrival](arrivals) that ends
//! as either committed or aborted, and once the source has persisted the handover, only that answer lets it go on.
//!
//! ```text
//! STATE/pool-moves/ARRIVAL/     source: how to log in to the destination, see `link`
//! STATE/pool-arrivals.json      destination: the arrivals
//! STATE/copies/ID/              destination: the disks, as a replica that only the commit can promote
//! ```

mod arrivals;
mod destination;
mod link;
mod source;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::arrivals::ArrivalTable;
use self::link::LinkStore;
use super::ReplicationManager;
use crate::sys::periodic::Periodic;

const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);

/// State of this host's moves to and from other pools, apart from the instance records.
#[derive(Debug)]
pub(super) struct PoolMoves {
    arrivals: ArrivalTable,
    links: LinkStore,
    /// Moves that have a link, but are not yet in their instance's record.
    starting: Mutex<BTreeSet<Uuid>>,
}

impl PoolMoves {
    pub(super) fn open(state_dir: &Path) -> Self {
        Self {
            arrivals: ArrivalTable::open(state_dir),
            links: LinkStore::new(state_dir),
            starting: Mutex::default(),
        }
    }
}

impl ReplicationManager {
    /// Looks after arrivals, and after the links of moves that have ended, until cancelled.
    pub(super) async fn run_pool_move_upkeep(&self, cancel: &CancellationToken) {
        let destination = async {
            let mut schedule = Periodic::fixed_delay(UPKEEP_INTERVAL, cancel);
            while schedule.next_pass().await {
                self.maintain_arrivals().await;
            }
        };
        let source = async {
            let (mut schedule, mut retry_at) =
                (Periodic::fixed_delay(UPKEEP_INTERVAL, cancel), BTreeMap::new());
            while schedule.next_pass().await {
                self.release_ended_moves(&mut retry_at).await;
            }
        };
        tokio::join!(
            cancel.run_until_cancelled(destination),
            cancel.run_until_cancelled(source)
        );
    }
}
