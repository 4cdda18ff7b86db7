//! Machines that are linked, as desktops link them.

use std::time::Duration;

use api::membership::{Joining, together};
use api::{HostFacts, LinkHost, PeerState, Timestamp};
use support::wait_until_async;

use crate::pool_scene::Scene;

/// How soon machines find each other.
pub const FOUND: Duration = Duration::from_secs(90);

/// Takes the machines into one pool and tells each what the others know, as a desktop does.
async fn settle(scenes: &[&Scene]) {
    loop {
        let mut known = Vec::new();
        for (index, scene) in scenes.iter().enumerate() {
            let joining = Joining {
                machine: scene.facts().await.id,
                name: format!("machine-{}", index + 1),
                address: None,
            };
            known.push((joining, scene.client.pool(&scene.context).await.expect("a pool")));
        }
        let told = together(&known, Timestamp::from_unix_ms(0).expect("a time"));
        if told.is_empty() {
            return;
        }
        for (machine, pool) in told {
            let index = known.iter().position(|(joining, _)| joining.machine == machine);
            let scene = scenes[index.expect("known")];
            let taken = scene.client.join_pool(&scene.context, pool).await;
            taken.expect("taken");
        }
    }
}

/// Links machines that have a cable between them.
pub async fn link(scenes: &[&Scene]) {
    settle(scenes).await;
    for scene in scenes {
        let linked = scene.client.link(&scene.context, &LinkHost::default()).await;
        linked.unwrap_or_else(|err| panic!("{err:?}\n{}", scene.agent.log()));
    }
    settle(scenes).await;
}

/// Waits until a machine hears all others that are linked, of which there are this many.
pub async fn until_it_hears(scene: &Scene, others: usize) -> HostFacts {
    let mut last = None;
    let heard = wait_until_async("the machine hears the others", FOUND, async || {
        let facts = scene.facts().await;
        last.clone_from(&facts.links);
        let links = facts.links.as_ref()?;
        let up = links.machines.iter().filter(|other| other.state == PeerState::Up);
        (up.count() == others && links.machines.len() == others).then_some(facts)
    });
    let heard = heard.await;
    heard.unwrap_or_else(|err| panic!("{err}; last seen: {last:?}\n{}", scene.agent.log()))
}

/// Whether an address answers a machine's ping.
pub fn answers(scene: &Scene, address: &str) -> bool {
    let ping = scene.there("busybox", &["ping", "-c", "1", "-W", "2", address]);
    ping.contains(" 0% packet loss")
}

/// Says where linked machines stand, and waits until each knows it of all.
pub async fn stand_at(sites: &[(&Scene, &str)]) {
    for (scene, site) in sites {
        let pool = scene.client.pool(&scene.context).await.expect("a pool");
        let mut member = pool.member(scene.facts().await.id).expect("in it").clone();
        (member.site, member.generation) = (Some((*site).to_owned()), member.generation + 1);
        let taken = scene.client.join_pool(&scene.context, pool.changed(member)).await;
        taken.expect("taken");
    }
    for (scene, _) in sites {
        let known = wait_until_async("the machine knows where all stand", FOUND, async || {
            let pool = scene.client.pool(&scene.context).await.ok()?;
            pool.present().all(|member| member.site.is_some()).then_some(())
        });
        known.await.expect("it does");
    }
}
