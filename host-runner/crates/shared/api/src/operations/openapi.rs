//! Describes operations in an OpenAPI document.

use hyper::Method;
use utoipa::openapi::path::{HttpMethod, OperationBuilder, ParameterBuilder, ParameterIn};
use utoipa::openapi::request_body::RequestBodyBuilder;
use utoipa::openapi::schema::{
    ArrayBuilder, KnownFormat, ObjectBuilder, OneOfBuilder, Schema, SchemaFormat, Type,
};
use utoipa::openapi::{Content, OpenApi, Ref, RefOr, Required, ResponseBuilder};
use utoipa::{PartialSchema, ToSchema};
use uuid::Uuid;

use super::Operation;
use crate::ApiError;

const JSON: &str = "application/json";

type NamedSchemas = Vec<(String, RefOr<Schema>)>;
/// Returns the schema of a value, and adds the named schemas that it refers to.
type SchemaOf = fn(&mut NamedSchemas) -> RefOr<Schema>;

/// What only the document needs to know about an operation.
#[derive(Debug)]
pub(super) struct Description {
    pub id: Option<&'static str>,
    /// The doc comment, whose first paragraph is the summary.
    pub lines: &'static [&'static str],
    /// Each with its name and meaning.
    pub path_parameters: &'static [(&'static str, &'static str, SchemaOf)],
    pub body: Option<SchemaOf>,
    pub raw_body: Option<&'static str>,
    pub result: Option<SchemaOf>,
    pub media_type: Option<&'static str>,
    pub responses: &'static [(u16, &'static str)],
}

impl Description {
    pub const EMPTY: Self = Self {
        id: None,
        lines: &[],
        path_parameters: &[],
        body: None,
        raw_body: None,
        result: None,
        media_type: None,
        responses: &[],
    };
}

pub(super) trait PathParameter {
    fn schema(schemas: &mut NamedSchemas) -> RefOr<Schema>;
}

impl PathParameter for &str {
    fn schema(schemas: &mut NamedSchemas) -> RefOr<Schema> {
        text(schemas)
    }
}

impl PathParameter for Uuid {
    fn schema(_: &mut NamedSchemas) -> RefOr<Schema> {
        let format = SchemaFormat::KnownFormat(KnownFormat::Uuid);
        ObjectBuilder::new()
            .schema_type(Type::String)
            .format(Some(format))
            .into()
    }
}

pub(super) fn text(_: &mut NamedSchemas) -> RefOr<Schema> {
    <String as PartialSchema>::schema()
}

pub(super) fn named<T: ToSchema>(schemas: &mut NamedSchemas) -> RefOr<Schema> {
    if schemas.iter().all(|(name, _)| *name != T::name()) {
        schemas.push((T::name().into_owned(), T::schema()));
        T::schemas(schemas);
    }
    Ref::from_schema_name(T::name()).into()
}

pub(super) fn list<T: ToSchema>(schemas: &mut NamedSchemas) -> RefOr<Schema> {
    ArrayBuilder::new().items(named::<T>(schemas)).into()
}

pub(super) fn optional<T: ToSchema>(schemas: &mut NamedSchemas) -> RefOr<Schema> {
    let null = ObjectBuilder::new().schema_type(Type::Null);
    OneOfBuilder::new().item(named::<T>(schemas)).item(null).into()
}

/// Adds operations to a document, with the schemas that they refer to.
pub fn add_to_document(document: &mut OpenApi, operations: &[&Operation]) {
    let mut schemas = Vec::new();
    for operation in operations {
        let method = match operation.method {
            Method::PUT => HttpMethod::Put,
            Method::POST => HttpMethod::Post,
            Method::PATCH => HttpMethod::Patch,
            Method::DELETE => HttpMethod::Delete,
            _ => HttpMethod::Get,
        };
        let described = describe(operation, &mut schemas);
        (document.paths).add_path_operation(operation.path, vec![method], described);
    }
    document
        .components
        .get_or_insert_default()
        .schemas
        .extend(schemas);
}

fn describe(operation: &Operation, schemas: &mut NamedSchemas) -> OperationBuilder {
    let description = &operation.description;
    let lines: Vec<&str> = description.lines.iter().map(|line| line.trim()).collect();
    let text = lines.join("\n");
    let mut paragraphs = text.splitn(2, "\n\n");
    let id = (description.id).map_or_else(|| operation.name.to_ascii_lowercase(), str::to_owned);
    let mut described = OperationBuilder::new()
        .summary(paragraphs.next())
        .description(paragraphs.next())
        .operation_id(Some(id));
    for (name, meaning, schema) in description.path_parameters {
        let parameter = ParameterBuilder::new()
            .name(*name)
            .parameter_in(ParameterIn::Path);
        let parameter = parameter.required(Required::True).description(Some(*meaning));
        described = described.parameter(parameter.schema(Some(schema(schemas))));
    }
    for parameter in (operation.parameters)() {
        described = described.parameter(parameter);
    }
    let raw_body = || {
        Some((
            "application/octet-stream",
            description.raw_body.map(|_| Vec::<u8>::schema())?,
        ))
    };
    if let Some((media_type, schema)) = description
        .body
        .map(|body| (JSON, body(schemas)))
        .or_else(raw_body)
    {
        let body = RequestBodyBuilder::new().description(description.raw_body);
        let body = body.content(media_type, Content::new(Some(schema)));
        described = described.request_body(Some(body.required(Some(Required::True)).build()));
    }
    for (status, meaning) in description.responses {
        let (media_type, schema) = match status {
            400.. => (None, Some(named::<ApiError>(schemas))),
            _ => (
                description.media_type,
                description.result.map(|result| result(schemas)),
            ),
        };
        let mut response = ResponseBuilder::new().description(*meaning);
        if media_type.is_some() || schema.is_some() {
            response = response.content(media_type.unwrap_or(JSON), Content::new(schema));
        }
        described = described.response(status.to_string(), response);
    }
    described
}
