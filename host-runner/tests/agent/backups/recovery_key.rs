//! Replacing the recovery key while a host that has left the pool still backs up.

use super::*;
use crate::management_cli::run_cli;

impl BackupHost {
    /// Replaces the recovery key, and returns the new private key.
    async fn replace_key(&self) -> String {
        let (succeeded, stdout, stderr) = run_cli(&self.agent, &["backup", "replace-key", "--yes"]).await;
        assert!(succeeded, "{stderr}");
        stdout.trim().to_owned()
    }

    fn catalog_path(&self) -> PathBuf {
        self.agent.state_dir().join("backups-catalog.json")
    }

    fn catalog(&self) -> Value {
        serde_json::from_slice(&fs::read(self.catalog_path()).unwrap()).unwrap()
    }

    /// Lists the repository of another host, as the catalog of a pool does after that host has left.
    async fn list_repository_of(&mut self, other: &Self) {
        self.agent.sigterm().await;

        let mut catalog = self.catalog();
        for (key, entry) in other.catalog()["shared"]["repositories"].as_object().unwrap() {
            catalog["shared"]["repositories"][key] = entry.clone();
        }
        fs::write(self.catalog_path(), catalog.to_string()).unwrap();

        self.agent.launch().await;
    }

    async fn is_opened_by(&self, private_key: &str) -> bool {
        let location = json!({"folder": self.target.path(), "key": private_key});
        self.post("find", location).await.status == StatusCode::OK
    }
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn pool_and_a_host_that_has_left_it_both_open_that_hosts_repository() {
        let (mut pool, left) = tokio::join!(BackupHost::start(), BackupHost::start());
        let own_key = left.replace_key().await;
        pool.list_repository_of(&left).await;

        let first_key = pool.replace_key().await;
        eventually("the pool's key opens the repository", BOOT_TIMEOUT, async || {
            left.is_opened_by(&first_key).await.then_some(())
        })
        .await;
        left.back_up_again().await;
        assert!(left.is_opened_by(&own_key).await, "the host's key");
        assert!(left.is_opened_by(&first_key).await, "the pool's key");

        let second_key = pool.replace_key().await;
        eventually("the replaced key no longer opens it", BOOT_TIMEOUT, async || {
            (!left.is_opened_by(&first_key).await).then_some(())
        })
        .await;
        left.back_up_again().await;
        assert!(left.is_opened_by(&own_key).await, "the host's key");
        assert!(left.is_opened_by(&second_key).await, "the pool's second key");
    }
}
