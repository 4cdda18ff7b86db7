//! Calls about the backups of a machine's instances.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use uuid::Uuid;

use super::http::Call;
use super::{
    BoxedStream, Client, ClientError, ITEM_BYTES_MAX, LIST_BYTES_MAX, PIECE_DEADLINE, RequestContext, get,
    send,
};
use crate::{
    BackupPlace, Backups, BroughtBack, FoundBackup, HeldBackups, KeepBackups, KeptTemplates, RecoveryKey,
    RestoreBackup, RestoreRequest,
};

/// To read what is in a folder on a slow share takes its time.
const FIND_DEADLINE: Duration = Duration::from_secs(30);

impl Client {
    /// How the backups of its instances stand: `GET /v1/backups`.
    ///
    /// # Errors
    /// As all calls.
    pub async fn backups(&self, context: &RequestContext) -> Result<Backups, ClientError> {
        self.json(
            context,
            get("read the backups", "/v1/backups".into(), LIST_BYTES_MAX),
        )
        .await
    }

    /// Has its instances backed up: `PUT /v1/backups`. The first ones are made at once.
    ///
    /// # Errors
    /// Refused with [`BackupFailed`](crate::ErrorCode::BackupFailed) where nothing can be kept there.
    pub async fn keep_backups(
        &self,
        context: &RequestContext,
        keep: &KeepBackups,
    ) -> Result<Backups, ClientError> {
        let call = send("keep backups", Method::PUT, "/v1/backups".into(), Some(keep))?;
        let call = Call {
            deadline: FIND_DEADLINE,
            ..call
        };
        self.json(context, call).await
    }

    /// Has no more made: `DELETE /v1/backups`. Those that there are stay.
    ///
    /// # Errors
    /// As all calls.
    pub async fn end_backups(&self, context: &RequestContext) -> Result<Backups, ClientError> {
        let path = "/v1/backups".into();
        self.json(
            context,
            send("end the backups", Method::DELETE, path, None::<&()>)?,
        )
        .await
    }

    /// Has one made of each instance now: `POST /v1/backups/run`.
    ///
    /// # Errors
    /// As all calls.
    pub async fn run_backups(&self, context: &RequestContext) -> Result<Backups, ClientError> {
        let path = "/v1/backups/run".into();
        self.json(context, send("run the backups", Method::POST, path, None::<&()>)?)
            .await
    }

    /// Starts a check of all data in the repository: `POST /v1/backups/check`. `GET /v1/backups` has the result.
    ///
    /// # Errors
    /// Refused with [`BackupFailed`](crate::ErrorCode::BackupFailed) if backups are disabled.
    pub async fn check_backups(&self, context: &RequestContext) -> Result<Backups, ClientError> {
        let path = "/v1/backups/check".into();
        self.json(
            context,
            send("check the backups", Method::POST, path, None::<&()>)?,
        )
        .await
    }

    /// Starts removing the backups that a check found damaged: `DELETE /v1/backups/damaged`.
    ///
    /// # Errors
    /// Refused with [`BackupFailed`](crate::ErrorCode::BackupFailed) if backups are disabled.
    pub async fn remove_damaged_backups(&self, context: &RequestContext) -> Result<Backups, ClientError> {
        let path = "/v1/backups/damaged".into();
        self.json(
            context,
            send("remove damaged backups", Method::DELETE, path, None::<&()>)?,
        )
        .await
    }

    /// A new recovery key: `POST /v1/backups/key`. The machine forgets it at once.
    ///
    /// # Errors
    /// As all calls.
    pub async fn recovery_key(&self, context: &RequestContext) -> Result<RecoveryKey, ClientError> {
        let path = "/v1/backups/key".into();
        self.json(context, send("make a key", Method::POST, path, None::<&()>)?)
            .await
    }

    /// The backups that there are: `POST /v1/backups/find`.
    ///
    /// # Errors
    /// Refused with [`BackupFailed`](crate::ErrorCode::BackupFailed) where there are none, or the key does not open them.
    pub async fn find_backups(
        &self,
        context: &RequestContext,
        place: &BackupPlace,
    ) -> Result<Vec<FoundBackup>, ClientError> {
        let call = send(
            "find backups",
            Method::POST,
            "/v1/backups/find".into(),
            Some(place),
        )?;
        let call = Call {
            deadline: FIND_DEADLINE,
            ..call
        };
        self.json(context, call).await
    }

    /// Brings an instance back: `POST /v1/backups/restore`. Answers at once; `GET /v1/backups` tells how far it is.
    ///
    /// # Errors
    /// Refused with [`WrongState`](crate::ErrorCode::WrongState) while another one is brought back.
    pub async fn restore_backup(
        &self,
        context: &RequestContext,
        order: &RestoreBackup,
    ) -> Result<Backups, ClientError> {
        self.restore_backup_to(context, &order.clone().into()).await
    }

    /// Like [`restore_backup`](Self::restore_backup), with a choice of storage.
    ///
    /// # Errors
    /// Also refused with [`StorageLost`](crate::ErrorCode::StorageLost) if the host cannot use that storage.
    pub async fn restore_backup_to(
        &self,
        context: &RequestContext,
        order: &RestoreRequest,
    ) -> Result<Backups, ClientError> {
        let path = "/v1/backups/restore".into();
        let call = send("restore a backup", Method::POST, path, Some(order))?;
        let call = Call {
            deadline: FIND_DEADLINE,
            ..call
        };
        self.json(context, call).await
    }

    /// Brings back what did not come back the last time: `POST /v1/backups/restore/again`.
    ///
    /// # Errors
    /// Refused with [`BackupFailed`](crate::ErrorCode::BackupFailed) where there is nothing of the kind.
    pub async fn restore_again(&self, context: &RequestContext) -> Result<Backups, ClientError> {
        let path = "/v1/backups/restore/again".into();
        self.json(
            context,
            send("restore a backup", Method::POST, path, None::<&()>)?,
        )
        .await
    }

    /// Brings all instances of a place back that are not in the pool: `POST /v1/backups/restore/all`. Answers at once; `GET /v1/backups` tells how far it is.
    ///
    /// # Errors
    /// As [`find_backups`](Self::find_backups) and [`restore_backup`](Self::restore_backup).
    pub async fn restore_all(
        &self,
        context: &RequestContext,
        place: &BackupPlace,
    ) -> Result<BroughtBack, ClientError> {
        let path = "/v1/backups/restore/all".into();
        let call = Call {
            deadline: FIND_DEADLINE,
            answer_bytes_max: LIST_BYTES_MAX,
            ..send("restore all backups", Method::POST, path, Some(place))?
        };
        self.json(context, call).await
    }

    /// Hands over the templates of a desktop, which the machine keeps beside its backups: `PUT /v1/backups/templates`.
    ///
    /// # Errors
    /// Refused with [`NoSuchEndpoint`](crate::ErrorCode::NoSuchEndpoint) by agents that keep none.
    pub async fn keep_templates(
        &self,
        context: &RequestContext,
        templates: &KeptTemplates,
    ) -> Result<(), ClientError> {
        let path = "/v1/backups/templates".into();
        let call = Call {
            deadline: PIECE_DEADLINE,
            ..send("hand templates over", Method::PUT, path, Some(templates))?
        };
        self.http.call(context, call).await.map(drop)
    }

    /// Asks a linked machine whose backups it holds: `GET /v1/held-backups`.
    ///
    /// # Errors
    /// As all calls.
    pub async fn held_backups(&self, context: &RequestContext) -> Result<Vec<HeldBackups>, ClientError> {
        let call = get("ask for backups", "/v1/held-backups".into(), LIST_BYTES_MAX);
        self.json(context, call).await
    }

    /// Has a linked machine keep a note beside this one's backups: `PUT /v1/held-backups/notes/{name}`.
    ///
    /// # Errors
    /// It has no room.
    pub async fn keep_backup_note(
        &self,
        context: &RequestContext,
        name: &str,
        content: Bytes,
    ) -> Result<(), ClientError> {
        let octets = HeaderValue::from_static("application/octet-stream");
        let path = format!("/v1/held-backups/notes/{name}");
        let call = Call {
            method: Method::PUT,
            body: content,
            headers: vec![(CONTENT_TYPE, octets)],
            deadline: PIECE_DEADLINE,
            ..get("keep a note beside backups", path, ITEM_BYTES_MAX)
        };
        self.http.call(context, call).await.map(drop)
    }

    /// Asks a linked machine what is known of the pool beside the backups of `owner`: `GET /v1/held-backups/{machine}/pool`. Sealed, in Base64.
    ///
    /// # Errors
    /// As all calls.
    pub async fn backup_knowledge(
        &self,
        context: &RequestContext,
        owner: Uuid,
    ) -> Result<Option<String>, ClientError> {
        let path = format!("/v1/held-backups/{owner}/pool");
        let call = Call {
            deadline: PIECE_DEADLINE,
            ..get("ask what is known of a pool", path, LIST_BYTES_MAX)
        };
        self.json(context, call).await
    }

    /// A stream to the agent, for a program that speaks HTTP with it by itself.
    ///
    /// # Errors
    /// It is not reached.
    pub async fn open(&self) -> Result<BoxedStream, ClientError> {
        self.http.open().await
    }
}
