//! Expands the [table of operations](crate::operations) to client methods, and to the desktop app's calls.

#![allow(clippy::wildcard_imports, reason = "the table names most wire types")]

use futures::future::BoxFuture;
use serde::Deserialize;
use serde_json::Value;
#[cfg(feature = "typescript")]
use ts_rs::{Config, TS, TypeVisitor};
use uuid::Uuid;

use super::call::ApiCall;
use super::{Client, ClientError, RequestContext, invalid_response, parse_response};
use crate::operations::table::tables;
use crate::operations::{self, Operation};
use crate::types::*;

/// Runs a request whose arguments have been checked, and returns its result as JSON.
pub type PreparedCall =
    Box<dyn FnOnce(Client, RequestContext) -> BoxFuture<'static, Result<Value, ClientError>> + Send>;

/// An operation that the desktop app's UI can send to one host.
#[derive(Debug, Clone, Copy)]
pub struct DesktopCall {
    /// The operation. The command has its name, in lower case.
    pub operation: &'static Operation,
    /// Checks the arguments: an object with the path's parameters, and the body as `request`.
    pub prepare: fn(&Value) -> serde_json::Result<PreparedCall>,
}

impl PartialEq for DesktopCall {
    fn eq(&self, other: &Self) -> bool {
        self.operation.name == other.operation.name
    }
}

/// The TypeScript types of a [`DesktopCall`].
#[cfg(feature = "typescript")]
#[derive(Debug)]
pub struct DesktopSignature {
    /// The operation.
    pub operation: &'static Operation,
    /// The name and the type of each argument.
    pub arguments: Vec<(&'static str, String)>,
    /// The type of the result.
    pub result: String,
}

#[cfg(feature = "typescript")]
fn type_name<T: TS + 'static>(visitor: &mut impl TypeVisitor) -> String {
    visitor.visit::<T>();
    T::name(&Config::new())
}

macro_rules! result_type {
    ([$item:ty]) => { Vec<$item> };
    (($optional:ty)) => { $optional };
    ($other:ty) => { $other };
}

macro_rules! owned_type {
    (Uuid) => {
        Uuid
    };
    (&str) => {
        String
    };
}

macro_rules! parser {
    ((), $what:literal) => {
        |_| Ok(())
    };
    ($result:tt, $what:literal) => {
        |body| parse_response($what, body)
    };
}

macro_rules! method {
    ([] $($row:tt)*) => {};
    (
        [$client:ident $what:literal] [$($doc:literal)+] $name:ident $method:ident $path:literal
        ($($parameter:ident: $type:ty $(= $meaning:literal)?),*) [$(($body:ty))?] $result:tt
    ) => {
        $(#[doc = $doc])+
        #[doc = concat!("\n\n`", stringify!($method), " ", $path, "`")]
        pub async fn $client(
            &self,
            context: &RequestContext,
            $($parameter: $type,)*
            $(request: $body,)?
        ) -> Result<result_type!($result), ClientError> {
            // The code of an `async fn` is generated in every crate that polls it, and that of `PARSE` only here.
            static PARSE: fn(&[u8]) -> Result<result_type!($result), ClientError> = parser!($result, $what);
            let call = ApiCall::new(&operations::$name, $what, &[$(&$parameter),*])
                $(.with_json::<$body>(&request)?)?;
            PARSE(&self.http.call(context, call).await?)
        }
    };
}

macro_rules! desktop_call {
    ($calls:ident [$($client:ident)?] $($row:tt)*) => {};
    (
        $calls:ident [$client:ident desktop] $name:ident
        ($($parameter:ident: $(&$borrowed:ident)? $($owned:ident)? = $meaning:literal),*)
        [$(($(&$borrowed_body:ident)? $($owned_body:ident)?))?]
    ) => {
        $calls.push(DesktopCall {
            operation: &operations::$name,
            prepare: |arguments| {
                #[derive(Deserialize)]
                #[serde(deny_unknown_fields)]
                struct Arguments {
                    $($parameter: owned_type!($(&$borrowed)? $($owned)?),)*
                    $(request: $($borrowed_body)? $($owned_body)?,)?
                }
                #[allow(unused_variables, reason = "an operation may have no arguments")]
                let arguments = Arguments::deserialize(arguments)?;
                Ok(Box::new(move |client, context| Box::pin(async move {
                    let result = client.$client(
                        &context,
                        $(pass!($(&$borrowed)? $($owned)?, arguments.$parameter),)*
                        $(pass!($(&$borrowed_body)? $($owned_body)?, arguments.request))?
                    );
                    serde_json::to_value(result.await?).map_err(|err| invalid_response("read the result", &err))
                })))
            },
        });
    };
}

macro_rules! pass {
    (&$borrowed:ident, $value:expr) => {
        &$value
    };
    ($owned:ident, $value:expr) => {
        $value
    };
}

#[cfg(feature = "typescript")]
macro_rules! desktop_signature {
    ($signatures:ident $visitor:ident [$($client:ident)?] $($row:tt)*) => {};
    (
        $signatures:ident $visitor:ident [$client:ident desktop] $name:ident
        ($($parameter:ident: $type:ty = $meaning:literal),*) [$(($(&)? $body:ident))?] $result:tt
    ) => {
        $signatures.push(DesktopSignature {
            operation: &operations::$name,
            arguments: vec![
                $((stringify!($parameter), "string".to_owned()),)*
                $(("request", type_name::<$body>($visitor)))?
            ],
            result: type_name::<result_type!($result)>($visitor),
        });
    };
}

/// Expands one table.
macro_rules! generate {
    ($table:ident $kind:ident; $(
        $(#[doc = $doc:literal])+
        $name:ident: $method:ident $path:literal $parameters:tt $(body $body:tt)? -> $result:tt {
            $(client: $client:ident $what:literal $($desktop:ident)?;)?
            $(with: $($option:ident $(::<$generic:ty>)? ($($value:expr)?)),+;)?
            $(responses: $($status:literal $($meaning:literal)?),+;)?
        }
    )*) => {
        impl Client {
            $(method!([$($client $what)?] [$($doc)+] $name $method $path $parameters [$($body)?] $result);)*
        }
        desktop!($table $({ [$($client $($desktop)?)?] $name $parameters [$($body)?] $result })*);
    };
}

macro_rules! desktop {
    (ADMINISTRATOR $({ $client:tt $name:ident $parameters:tt $body:tt $result:tt })*) => {
        /// Returns the operations that are marked `desktop`.
        pub fn desktop_calls() -> Vec<DesktopCall> {
            let mut calls = Vec::new();
            $(desktop_call!(calls $client $name $parameters $body);)*
            calls
        }

        /// Returns the signatures of the [`desktop_calls`], and shows `visitor` the types that they name.
        #[cfg(feature = "typescript")]
        #[expect(clippy::vec_init_then_push, reason = "most rows expand to nothing")]
        pub fn desktop_signatures(visitor: &mut impl TypeVisitor) -> Vec<DesktopSignature> {
            let mut signatures = Vec::new();
            $(desktop_signature!(signatures visitor $client $name $parameters $body $result);)*
            signatures
        }
    };
    ($other:ident $($rows:tt)*) => {};
}

tables!(generate);
