//! The data source `millpond_hosts`.

use api::{HostSnapshot, Mib};
use serde::Serialize;
use uuid::Uuid;

use crate::error::Result;
use crate::plugin::{Attribute, Object, Schema, Type};
use crate::pool::{Host, Pool};

pub const TYPE_NAME: &str = "millpond_hosts";

#[derive(Debug, Serialize)]
struct HostList<'a> {
    hosts: Vec<HostEntry<'a>>,
}

#[derive(Debug, Serialize)]
struct HostEntry<'a> {
    id: Uuid,
    name: &'a str,
    site: Option<&'a str>,
    reachable: bool,
    draining: Option<bool>,
    threads: Option<u32>,
    memory_mib: Option<Mib>,
}

impl<'a> HostEntry<'a> {
    fn new(host: &'a Host, snapshot: Option<&HostSnapshot>) -> Self {
        let info = snapshot.map(|snapshot| &snapshot.host);
        Self {
            id: host.id,
            name: host.name(),
            site: host.site.as_deref(),
            reachable: info.is_some(),
            draining: info.map(|info| info.draining == Some(true)),
            threads: info.map(|info| info.threads),
            memory_mib: info.map(|info| info.memory_offered_mib),
        }
    }
}

pub fn schema() -> Schema {
    let host = [
        Attribute::new("id", Type::String, "Host ID."),
        Attribute::new("name", Type::String, "The host's name in the pool."),
        Attribute::new("site", Type::String, "The host's location."),
        Attribute::new("reachable", Type::Bool, "Whether the host answers."),
        Attribute::new("draining", Type::Bool, "Whether the host refuses new instances."),
        Attribute::new("threads", Type::Number, "Number of hardware threads."),
        Attribute::new("memory_mib", Type::Number, "Memory for instances, in MiB."),
    ];
    let hosts = Type::Objects(host.map(Attribute::computed).into());
    Schema(vec![
        Attribute::new("hosts", hosts, "The pool's hosts, sorted by name.").computed(),
    ])
}

pub async fn read(pool: &Pool) -> Result<Object> {
    let survey = pool.survey().await?;
    let reachable = (survey.reachable.iter()).map(|(host, snapshot)| HostEntry::new(host, Some(snapshot)));
    let unreachable = survey.unreachable.iter().map(|host| HostEntry::new(host, None));
    let mut hosts: Vec<_> = reachable.chain(unreachable).collect();
    hosts.sort_by_key(|host| (host.name, host.id));
    Ok(Object::from_typed(&HostList { hosts })?)
}
