//! In-memory registry of the host's instances, written through to the instance database.
//!
//! A single lock protects all records, which makes admission atomic and keeps events in order.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use api::{EventBody, EventCursor, Instance, InstanceSpec, InstanceUsage};
use tokio::sync::{Mutex, mpsc};
use uuid::Uuid;

use crate::state::db::{InstanceDb, InstanceDbError, InstanceRecord, QuarantinedRow};
use crate::state::events::EventLog;

/// Instance records by id.
pub type InstanceRecords = BTreeMap<Uuid, InstanceRecord>;

/// The change that [`InstanceRegistry::upsert`] should make.
#[derive(Debug)]
pub enum UpsertAction {
    /// The instance exists and already matches the request.
    Unchanged(InstanceRecord),
    /// Replace the existing record with this one.
    Update(InstanceRecord),
    /// Add a new instance.
    Insert(InstanceRecord),
}

/// Prepares a record that a previous agent process stored, and returns it with its id.
fn prepare_loaded(mut record: InstanceRecord) -> (Uuid, InstanceRecord) {
    // The host may offer less than before, so an instance that ran before must be admitted again unless its
    // guest is still running.
    record.runtime.awaits_admission = record.launch.is_some();
    (record.id, record)
}

/// Returns the API view of an instance, or `None` for an incoming migration that is not committed yet.
fn visible_instance(record: &InstanceRecord) -> Option<Instance> {
    (!record.is_incoming()).then(|| record.to_api())
}

/// Returns the API views of instances, oldest first.
fn visible_instances<'a>(records: impl Iterator<Item = &'a InstanceRecord>) -> Vec<Instance> {
    let mut instances: Vec<Instance> = records.filter_map(visible_instance).collect();
    // UUIDv7 ids sort by creation time, but clients may use other UUID versions.
    instances.sort_by_key(|instance| (instance.created_at, instance.id));
    instances
}

/// Owns the host's instance records. All changes go through it.
#[derive(Debug)]
pub struct InstanceRegistry {
    db: InstanceDb,
    events: Arc<EventLog>,
    records: Mutex<InstanceRecords>,
    quarantined_rows: Vec<QuarantinedRow>,
    removals: OnceLock<mpsc::Sender<InstanceRecord>>,
}

impl InstanceRegistry {
    /// Loads all records from the database. Invalid rows are logged and quarantined.
    pub async fn load(db: InstanceDb, events: Arc<EventLog>) -> Result<Self, InstanceDbError> {
        let loaded = db.load().await?;
        for row in &loaded.quarantined {
            tracing::error!(
                database = %db.path().display(),
                row = row.id,
                name = row.name,
                error = %row.error,
                remedy = "stop host-runner, repair or delete the row with sqlite3, and start host-runner again; \
                          the instance's disks are in its directory under instances/",
                "invalid row in the instance database; leaving the row and its instance untouched"
            );
        }
        let records = loaded.records.into_iter().map(prepare_loaded).collect();
        Ok(Self {
            db,
            events,
            records: Mutex::new(records),
            quarantined_rows: loaded.quarantined,
            removals: OnceLock::new(),
        })
    }

    /// Adds an instance that was recovered from its manifest because the database lacked it.
    pub async fn adopt(&self, record: InstanceRecord) -> Result<(), InstanceDbError> {
        let mut records = self.records.lock().await;
        self.db.save(&record).await?;
        let (_, record) = prepare_loaded(record);
        self.store_and_publish(&mut records, record);
        Ok(())
    }

    /// Returns the database rows that could not be loaded. Their ids and names stay reserved.
    pub fn quarantined_rows(&self) -> &[QuarantinedRow] {
        &self.quarantined_rows
    }

    /// Returns a copy of an instance's record.
    pub async fn get(&self, id: Uuid) -> Option<InstanceRecord> {
        self.records.lock().await.get(&id).cloned()
    }

    /// Calls `inspect` with a consistent view of all records. It runs under the lock and must be quick.
    pub async fn read<T>(&self, inspect: impl FnOnce(&InstanceRecords) -> T) -> T {
        inspect(&*self.records.lock().await)
    }

    /// Returns all instances, oldest first, and the event cursor that matches this state.
    pub async fn snapshot(&self) -> (Vec<Instance>, EventCursor) {
        let records = self.records.lock().await;
        (visible_instances(records.values()), self.events.cursor())
    }

    /// Returns the instances whose spec satisfies `predicate`, oldest first.
    pub async fn filter(&self, predicate: impl Fn(&InstanceSpec) -> bool) -> Vec<Instance> {
        let records = self.records.lock().await;
        visible_instances(records.values().filter(|record| predicate(&record.spec)))
    }

    /// Atomically updates or inserts one instance and returns its resulting record. `decide` sees all records
    /// and returns the new one, or `None` for no change. The change takes effect only once it is durable.
    pub async fn transact<E>(
        &self,
        id: Uuid,
        decide: impl FnOnce(&InstanceRecords) -> Result<Option<InstanceRecord>, E>,
    ) -> Result<Option<InstanceRecord>, E>
    where
        E: From<InstanceDbError>,
    {
        let mut records = self.records.lock().await;
        if let Some(record) = decide(&records)? {
            self.db.save(&record).await?;
            self.store_and_publish(&mut records, record);
        }
        Ok(records.get(&id).cloned())
    }

    /// Creates or updates an instance, as chosen by `decide`, and returns its record and whether it is new.
    ///
    /// For a new instance, `prepare` runs before the database write, so that a recorded instance without
    /// files always means data loss. If the write fails, `undo` reverts `prepare`.
    ///
    /// The lock is held throughout, so the same resources cannot be allocated twice. Not cancel-safe.
    pub async fn upsert<E, Prepared>(
        &self,
        decide: impl FnOnce(&InstanceRecords) -> Result<UpsertAction, E>,
        prepare: impl FnOnce(&InstanceRecord) -> Prepared,
        undo: impl FnOnce(&InstanceRecord),
    ) -> Result<(InstanceRecord, bool), E>
    where
        E: From<InstanceDbError>,
        Prepared: Future<Output = Result<(), E>>,
    {
        let mut records = self.records.lock().await;
        let record = match decide(&records)? {
            UpsertAction::Unchanged(record) => return Ok((record, false)),
            UpsertAction::Update(record) => {
                self.db.save(&record).await?;
                self.store_and_publish(&mut records, record.clone());
                return Ok((record, false));
            }
            UpsertAction::Insert(record) => record,
        };
        prepare(&record).await?;
        if let Err(error) = self.db.save(&record).await {
            undo(&record);
            return Err(error.into());
        }
        self.store_and_publish(&mut records, record.clone());
        Ok((record, true))
    }

    /// Modifies an instance's record, if it still exists. The change is durable before it becomes visible.
    pub async fn update(
        &self,
        id: Uuid,
        modify: impl FnOnce(&mut InstanceRecord),
    ) -> Result<(), InstanceDbError> {
        self.transact(id, |records| {
            Ok::<_, InstanceDbError>(records.get(&id).cloned().map(|mut record| {
                modify(&mut record);
                record
            }))
        })
        .await
        .map(|_| ())
    }

    /// Allocates an instance's resources if `decide`, which sees all records, succeeds. Otherwise marks the
    /// instance as awaiting admission.
    pub async fn allocate<E>(
        &self,
        id: Uuid,
        decide: impl FnOnce(&InstanceRecords) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut records = self.records.lock().await;
        let decision = decide(&records);
        if let Some(record) = records.get_mut(&id) {
            record.runtime.awaits_admission = decision.is_err();
        }
        decision
    }

    /// Records observed state. An observation holds even if the disk is full, so a failed database write is
    /// only logged. The reconciler's next pass observes the same state again.
    pub async fn record_observed(&self, id: Uuid, modify: impl FnOnce(&mut InstanceRecord)) {
        let mut records = self.records.lock().await;
        let Some(mut record) = records.get(&id).cloned() else {
            return;
        };
        modify(&mut record);
        let Some(old) = records.get(&id) else { return };
        let needs_saving =
            (&old.intent, &old.launch, &old.status) != (&record.intent, &record.launch, &record.status);
        if needs_saving && let Err(error) = self.db.save(&record).await {
            tracing::warn!(instance = %id, error = &error as &dyn std::error::Error, "cannot save observed state to the instance database");
        }
        self.store_and_publish(&mut records, record);
    }

    fn store_and_publish(&self, records: &mut InstanceRecords, record: InstanceRecord) {
        let new = visible_instance(&record);
        let old = records.insert(record.id, record);
        let Some(new) = new else { return };
        let old = old.as_ref().and_then(visible_instance);
        // Usage samples are published as separate events.
        let is_unchanged = old.is_some_and(|mut old| {
            old.usage.clone_from(&new.usage);
            old == new
        });
        if !is_unchanged {
            self.events.publish(&EventBody::InstanceChanged { instance: new });
        }
    }

    /// Stores the latest usage samples, skipping instances that no longer exist.
    pub async fn update_usage(&self, samples: &[(Uuid, InstanceUsage)]) {
        let mut records = self.records.lock().await;
        for (id, usage) in samples {
            if let Some(record) = records.get_mut(id) {
                record.runtime.usage = Some(usage.clone());
            }
        }
    }

    /// Removes an instance's record. Its files must already have been removed.
    pub async fn remove(&self, id: Uuid) -> Result<(), InstanceDbError> {
        let mut records = self.records.lock().await;
        self.db.remove(id).await?;
        let Some(record) = records.remove(&id) else {
            return Ok(());
        };

        if !record.is_incoming() {
            self.events.publish(&EventBody::InstanceDeleted { id });
        }
        if let Some(removals) = self.removals.get() {
            let _dropped_if_full = removals.try_send(record);
        }
        Ok(())
    }

    /// Sends the last state of each removed record to `removals`, before any reader finds the record missing. Only the
    /// first call has an effect.
    #[doc(hidden)]
    pub fn report_removals_to(&self, removals: mpsc::Sender<InstanceRecord>) {
        self.removals.get_or_init(|| removals);
    }

    /// Closes the instance database.
    pub async fn close(&self) {
        self.db.close().await;
    }
}
