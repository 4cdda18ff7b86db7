//! The operations of the agent's API as data. The agent's routes, access rules and audit log, the OpenAPI
//! documents, the [client](crate::client) and the desktop app's calls all derive from the rows in `table.rs`:
//!
//! ```text
//! /// The summary, for the OpenAPI document and the client method.
//! MOVE_DISK: POST "/v1/instances/{id}/disk-move" (id: Uuid = "Instance ID") body(&MoveDisk) -> Instance {
//!     client: move_disk "move a disk" desktop;
//!     with: audit(AuditAction::InstanceSet), peers(), roles(ADMIN);
//!     responses: 202, 404, 409 "The disk is in use";
//! }
//! ```
//!
//! - The result is a type, `[Type]` for a list, `(Option<Type>)` or `()`.
//! - `client` generates a method, and names the operation for error messages. An operation with a query or raw
//!   bytes has a handwritten one instead. With `desktop`, the UI can send `move_disk` as a command.
//! - `with` calls the builder methods of [`Operation`].
//! - In `responses`, a status below 400 carries the result, and any other an [`ApiError`](crate::ApiError).

#![allow(
    clippy::wildcard_imports,
    reason = "the table names most wire types and limits"
)]

pub(crate) mod limits;
mod openapi;
mod parameters;
mod roles;
pub(crate) mod table;

use std::time::Duration;

use hyper::Method;
use utoipa::IntoParams;
use utoipa::openapi::path::{Parameter, ParameterIn};
use uuid::Uuid;

use self::limits::*;
pub use self::openapi::add_to_document;
use self::openapi::{Description, PathParameter};
use self::parameters::{ConsoleUpgrade, EventResumption, GuestSessionUpgrade, InstanceWrite, ScreenUpgrade};
pub use self::parameters::{EditOptions, FileQuery, InstanceFilter};
use self::roles::*;
use crate::types::*;

/// One method on one path.
#[derive(Debug)]
pub struct Operation {
    /// The name of its row, such as `MOVE_DISK`.
    pub name: &'static str,
    /// The HTTP method.
    pub method: Method,
    /// The path, with its parameters in braces.
    pub path: &'static str,
    /// What the audit log records. `None` for ordinary reads, and for what the desktop app sends automatically.
    pub audit: Option<AuditAction>,
    /// Whether other hosts can call this operation of the agent's socket too.
    pub is_open_to_peers: bool,
    /// Whether its body is an [edit](crate::edit), in which a client has to name the settings that it removes.
    pub is_edit: bool,
    /// The roles that may use it through the pool API.
    pub roles: &'static [UserRole],
    /// The size limit of a JSON request.
    pub body_bytes_max: usize,
    pub(crate) response_bytes_max: usize,
    pub(crate) timeout: Duration,
    parameters: fn() -> Vec<Parameter>,
    description: Description,
}

impl Operation {
    /// Returns the names of the query parameters that it accepts.
    pub fn query_parameters(&self) -> Vec<String> {
        let parameters = (self.parameters)().into_iter();
        let in_query = parameters.filter(|parameter| parameter.parameter_in == ParameterIn::Query);
        in_query.map(|parameter| parameter.name).collect()
    }

    /// Returns whether clients wait minutes for its result.
    pub fn is_slow(&self) -> bool {
        self.timeout >= BACKUP_SESSION_TIMEOUT
    }

    const fn audit(mut self, action: AuditAction) -> Self {
        self.audit = Some(action);
        self
    }

    const fn peers(mut self) -> Self {
        self.is_open_to_peers = true;
        self
    }

    const fn edit(mut self) -> Self {
        self.is_edit = true;
        self
    }

    const fn roles(mut self, roles: &'static [UserRole]) -> Self {
        self.roles = roles;
        self
    }

    const fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    const fn body_bytes_max(mut self, bytes: usize) -> Self {
        self.body_bytes_max = bytes;
        self
    }

    const fn response_bytes_max(mut self, bytes: usize) -> Self {
        self.response_bytes_max = bytes;
        self
    }

    /// Lets the result be as large as a list.
    const fn large(self) -> Self {
        self.response_bytes_max(LIST_BYTES_MAX)
    }

    /// Declares the query parameters and headers.
    const fn parameters<T: IntoParams>(mut self) -> Self {
        self.parameters = || T::into_params(|| None);
        self
    }

    /// Keeps a released `operationId` that is not the row's name in lower case.
    const fn id(mut self, id: &'static str) -> Self {
        self.description.id = Some(id);
        self
    }

    /// Declares and describes a request body of raw bytes.
    const fn raw_body(mut self, description: &'static str) -> Self {
        self.description.raw_body = Some(description);
        self
    }

    /// Declares a result that is not JSON.
    const fn media_type(mut self, media_type: &'static str) -> Self {
        self.description.media_type = Some(media_type);
        self
    }
}

/// Expands a table to a static for each row, and a list of them.
macro_rules! declare {
    ($table:ident $kind:ident; $(
        $(#[doc = $doc:literal])+
        $name:ident: $method:ident $path:literal $parameters:tt $(body $body:tt)? -> $result:tt {
            $(client: $client:ident $what:literal $(desktop)?;)?
            $(with: $($option:ident $(::<$generic:ty>)? ($($value:expr)?)),+;)?
            $(responses: $($status:literal $($meaning:literal)?),+;)?
        }
    )*) => {
        #[doc = concat!("All operations of the table `", stringify!($table), "`.")]
        pub static $table: &[&Operation] = &[$(&$name),*];
        $(
            $(#[doc = $doc])+
            pub static $name: Operation = Operation {
                name: stringify!($name),
                method: Method::$method,
                path: $path,
                audit: None,
                is_open_to_peers: false,
                is_edit: false,
                roles: &[],
                body_bytes_max: BODY_BYTES_MAX,
                response_bytes_max: response_bytes_max!($result),
                timeout: DEFAULT_TIMEOUT,
                parameters: Vec::new,
                description: Description {
                    lines: &[$($doc),+],
                    responses: &[$($(($status, concat!($($meaning)?))),+)?],
                    ..describe_types!($kind $parameters [$($body)?] $result)
                },
            }
            $($(.$option $(::<$generic>)? ($($value)?))+)?;
        )*
    };
}

macro_rules! response_bytes_max {
    ([$item:ty]) => {
        LIST_BYTES_MAX
    };
    ($other:tt) => {
        ITEM_BYTES_MAX
    };
}

macro_rules! describe_types {
    (internal $($types:tt)*) => { Description::EMPTY };
    (documented ($($name:ident: $type:ty = $meaning:literal),*) [$($body:tt)?] $result:tt) => {
        Description {
            path_parameters: &[$((stringify!($name), $meaning, <$type as PathParameter>::schema)),*],
            body: schema!($($body)?),
            result: schema!($result),
            ..Description::EMPTY
        }
    };
}

macro_rules! schema {
    ($(())?) => {
        None
    };
    (String) => {
        Some(openapi::text)
    };
    ([$item:ident]) => {
        Some(openapi::list::<$item>)
    };
    ((Option<$value:ident>)) => {
        Some(openapi::optional::<$value>)
    };
    (($(&)? $body:ident)) => {
        schema!($body)
    };
    ($named:ident) => {
        Some(openapi::named::<$named>)
    };
}

table::tables!(declare);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_mutating_operation_is_audited_unless_exempt() {
        // Dry runs and inspections, upload chunks (the request that starts the upload is audited), the end of reading
        // a backup, and the desktop app's automatic updates.
        let exempt = [
            &PLAN_STACK,
            &PREVIEW_ROLLING_UPDATE,
            &PREVIEW_HOST_REPLACEMENT,
            &PREVIEW_PROTECTION,
            &PREVIEW_CERTIFICATE,
            &GET_LAB_CAPACITY,
            &INSPECT_WAITING_HOST,
            &CHECK_WAITING_HOST,
            &UPLOAD_IMAGE_CHUNK,
            &UPLOAD_IMPORT_CHUNK,
            &DELETE_UPLOAD,
            &CLOSE_BACKUP_SESSION,
            &END_BACKUP_DOWNLOAD,
            &JOIN_POOL,
            &UPLOAD_TEMPLATES,
            &MERGE_RECORDS,
        ];
        for operation in ADMINISTRATOR
            .iter()
            .filter(|operation| operation.method != Method::GET)
        {
            let is_exempt = exempt.iter().any(|exempt| exempt.name == operation.name);
            assert_eq!(operation.audit.is_none(), is_exempt, "{}", operation.name);
        }
    }

    #[test]
    fn operations_with_roles_can_be_forwarded_to_their_host() {
        for operation in ADMINISTRATOR {
            assert!(
                operation.roles.is_empty() || operation.is_open_to_peers,
                "{}",
                operation.name
            );
        }
    }

    #[test]
    fn declared_parameters_are_those_of_the_path() {
        for operation in ADMINISTRATOR {
            let in_path = operation
                .path
                .split('{')
                .skip(1)
                .filter_map(|rest| Some(rest.split_once('}')?.0));
            let declared = operation
                .description
                .path_parameters
                .iter()
                .map(|(name, ..)| *name);
            assert!(declared.eq(in_path), "{}", operation.name);
        }
    }
}
