//! The provider's resource types, and the conversion between their typed states and the protocol's objects.

mod guest;
pub mod hosts;
mod image;
mod instance;
mod service;

use std::marker::PhantomData;

use async_trait::async_trait;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};
use crate::plugin::proto::Diagnostic;
use crate::plugin::{Object, Schema};
use crate::pool::Pool;

pub const ALL: [(&str, &dyn ResourceType); 3] = [
    ("millpond_image", &Typed::<image::ImageResource>(PhantomData)),
    (
        "millpond_instance",
        &Typed::<instance::InstanceResource>(PhantomData),
    ),
    (
        "millpond_service",
        &Typed::<service::ServiceResource>(PhantomData),
    ),
];

pub fn find(type_name: &str) -> Result<&'static dyn ResourceType> {
    let found = ALL.into_iter().find(|(name, _)| *name == type_name);
    found
        .map(|(_, resource)| resource)
        .ok_or_else(|| Error::UnknownType(type_name.to_owned()))
}

/// Refreshes a retained argument that an empty string clears. That spelling stays, or it would be drift.
fn read_clearable(argument: &mut Option<String>, stored: Option<&str>) {
    if stored.is_some() || argument.as_deref() != Some("") {
        *argument = stored.map(str::to_owned);
    }
}

/// The state of one resource, with a field for each attribute of its schema.
#[async_trait]
trait Resource: Serialize + DeserializeOwned + Send + Sync {
    fn schema() -> Schema;

    /// Checks a plan. `prior` is absent unless the resource is updated in place. May return a warning.
    ///
    /// An error also blocks `-replace` and `destroy`, which plan the update first. So an update that is only
    /// impossible in place gets a warning here, and fails in [`update`](Self::update).
    fn review(prior: Option<&Object>, planned: &Object) -> Result<Option<Diagnostic>>;

    /// Creates the object and sets the computed fields. Sets `id` as soon as the object may exist, so that
    /// it is not lost if the rest fails or is cancelled.
    async fn create(&mut self, pool: &Pool) -> Result<()>;

    /// Updates the fields from the pool. Returns whether the object still exists.
    async fn refresh(&mut self, pool: &Pool) -> Result<bool>;

    /// Makes the object match `self`, and sets the computed fields.
    async fn update(&mut self, pool: &Pool, prior: &Self) -> Result<()>;

    async fn delete(&self, pool: &Pool) -> Result<()>;

    async fn import(pool: &Pool, name_or_id: &str) -> Result<Self>;
}

/// A [`Resource`] in terms of the protocol's objects.
#[async_trait]
pub trait ResourceType: Sync {
    fn schema(&self) -> Schema;
    fn review(&self, prior: Option<&Object>, planned: &Object) -> Result<Option<Diagnostic>>;
    /// Returns the state if anything was created, and whether the creation was completed.
    async fn create(
        &self,
        pool: &Pool,
        planned: &Object,
        stop: &CancellationToken,
    ) -> Result<(Option<Object>, Result<()>)>;
    async fn read(&self, pool: &Pool, prior: &Object) -> Result<Option<Object>>;
    async fn update(&self, pool: &Pool, prior: &Object, planned: &Object) -> Result<Object>;
    async fn delete(&self, pool: &Pool, prior: &Object) -> Result<()>;
    async fn import(&self, pool: &Pool, name_or_id: &str) -> Result<Object>;
}

struct Typed<R>(PhantomData<R>);

#[async_trait]
impl<R: Resource> ResourceType for Typed<R> {
    fn schema(&self) -> Schema {
        R::schema()
    }

    fn review(&self, prior: Option<&Object>, planned: &Object) -> Result<Option<Diagnostic>> {
        R::review(prior, planned)
    }

    async fn create(
        &self,
        pool: &Pool,
        planned: &Object,
        stop: &CancellationToken,
    ) -> Result<(Option<Object>, Result<()>)> {
        let mut resource: R = planned.to_typed()?;
        let result = stop.run_until_cancelled(resource.create(pool)).await;
        let state = Some(Object::from_typed(&resource)?).filter(|state| !state.get("id").is_nil());
        Ok((state, result.unwrap_or(Err(Error::Interrupted))))
    }

    async fn read(&self, pool: &Pool, prior: &Object) -> Result<Option<Object>> {
        let mut resource: R = prior.to_typed()?;
        let exists = resource.refresh(pool).await?;
        Ok(exists.then(|| Object::from_typed(&resource)).transpose()?)
    }

    async fn update(&self, pool: &Pool, prior: &Object, planned: &Object) -> Result<Object> {
        let (prior, mut resource): (R, R) = (prior.to_typed()?, planned.to_typed()?);
        resource.update(pool, &prior).await?;
        Ok(Object::from_typed(&resource)?)
    }

    async fn delete(&self, pool: &Pool, prior: &Object) -> Result<()> {
        prior.to_typed::<R>()?.delete(pool).await
    }

    async fn import(&self, pool: &Pool, name_or_id: &str) -> Result<Object> {
        Ok(Object::from_typed(&R::import(pool, name_or_id).await?)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool::Settings;

    fn assert_fields_match_schema<R: Resource + Default>() {
        let state = Object::from_typed(&R::default()).unwrap();
        assert_eq!(R::schema().upgrade(&state), state);
    }

    #[test]
    fn states_have_exactly_the_attributes_of_their_schemas() {
        assert_fields_match_schema::<image::ImageResource>();
        assert_fields_match_schema::<instance::InstanceResource>();
        assert_fields_match_schema::<service::ServiceResource>();
    }

    #[test]
    fn cleared_argument_is_no_drift_until_someone_sets_it() {
        for (before, stored, after) in [
            (Some(""), None, Some("")),
            (Some(""), Some("shop"), Some("shop")),
            (Some("shop"), None, None),
        ] {
            let mut argument = before.map(str::to_owned);
            read_clearable(&mut argument, stored);
            assert_eq!(argument.as_deref(), after);
        }
    }

    #[test]
    fn every_attribute_is_documented() {
        let docs = include_str!("../../README.md");
        let resources = ALL.map(|(name, resource)| (format!("`{name}`"), resource.schema()));
        for (heading, schema) in resources
            .into_iter()
            .chain([("Connect".to_owned(), Settings::schema())])
        {
            let section = docs
                .split("\n## ")
                .find(|section| section.starts_with(&heading))
                .unwrap();
            for name in schema.0.iter().map(|attribute| attribute.name) {
                assert!(section.contains(&format!("`{name}`")), "{heading} lacks {name}");
            }
        }
    }
}
