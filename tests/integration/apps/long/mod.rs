//! The site of the tests, and an app with a database.

mod home_server;

use std::fs;
use std::path::{Path, PathBuf};

use support::{DebianRecipe, Process};

use crate::cli_guides::lan::{Lan, REGISTRY, VIRTUAL_IP};
use crate::lab::cloud_image::{CLOUD_RECIPE, build_bootable_image};

const START_DB: &str = r#"set -e
[ -e /data/PG_VERSION ] || echo "$PGPASSWORD" | { cat >/dev/shm/password; initdb -N -A password --pwfile /dev/shm/password /data; sync; }
echo 'host all all all password' >/data/pg_hba.conf
rm -f /data/postmaster.pid
exec postgres -D /data -h '*' -c jit=off
"#;

struct Site {
    _registry: Process,
    lan: Lan,
    image: PathBuf,
}

impl Site {
    fn new(programs: &[&Path]) -> Self {
        let recipe = DebianRecipe {
            name: "apps",
            suite: "trixie",
            customize_script: format!(
                "{}\n{}",
                CLOUD_RECIPE.customize_script,
                include_str!("../image.sh")
            )
            .leak(),
            disk_size: "3G",
            ..CLOUD_RECIPE
        };
        let (image, lan) = (
            build_bootable_image(&recipe).expect("image is built"),
            Lan::with_programs(programs),
        );
        let home = lan.desktop.home();
        fs::create_dir(home.join("shop")).expect("folder is created");
        for (name, text) in [
            (
                "user-data",
                format!(
                    "#!/bin/sh\nmkdir -p /etc/docker\necho '{{\"insecure-registries\": [\"{REGISTRY}\"]}}' >/etc/docker/daemon.json"
                ),
            ),
            ("shop/compose.yaml", include_str!("../compose.yaml").to_owned()),
            ("shop/.env", format!("REGISTRY={REGISTRY}")),
            ("shop/start-db.sh", START_DB.to_owned()),
        ] {
            fs::write(home.join(name), text).expect("file is written");
        }
        Self {
            _registry: lan.start_registry(),
            lan,
            image,
        }
    }

    #[track_caller]
    fn cli(&self, line: &str) {
        self.lan.expect(&format!("millpondctl {line}"), "");
    }

    /// Makes a pool with a virtual IP, and gives it the test's image under this name.
    fn join_hosts(&self, image: &str) {
        self.cli("host add root@borea --wait");
        self.cli("host add root@cygnus --wait");
        self.cli(&format!("pool set --virtual-ip {VIRTUAL_IP}"));
        self.cli(&format!(
            "image upload {image} {} --on atlas --wait",
            self.image.display()
        ));
    }

    /// Pushes an image whose `/start.sh` is `script`.
    fn push_image(&self, name: &str, script: &str) {
        fs::write(self.lan.desktop.home().join("start.sh"), script).expect("script is written");
        let base = self.image.with_file_name("postgres.tar");
        let copy = format!(
            "skopeo copy -q --dest-tls-verify=false tarball:{}:start.tar docker://{REGISTRY}/{name}",
            base.display()
        );
        self.lan
            .expect(&format!("tar -cf start.tar start.sh && {copy}"), "");
    }

    fn release(&self, version: &str) {
        self.push_image("web", &format!("echo {version} | tee index.html; exec httpd -f"));
    }

    /// Waits for the page of `version`, and adds a row, which must make `rows`.
    #[track_caller]
    fn check(&self, version: &str, rows: u32) {
        self.lan.wait_for_page(8080, version);
        let sql = "create table if not exists sold (); insert into sold default values; select 'rows', count(*) from sold";
        self.lan.expect(
            &format!("echo \"{sql}\" | millpondctl app exec shop web psql -qAt"),
            &format!("rows|{rows}\n"),
        );
    }
}

#[test]
fn app_keeps_its_rows_through_updates_migration_failover_and_restore() {
    let site = Site::new(&[]);
    site.join_hosts("debian");
    site.push_image("postgres", "");

    let apply = "millpondctl app apply shop --on atlas --image debian --user-data user-data --vcpus 1 --memory 1GiB --data-disk 1GiB";
    site.lan.expect(&format!("! {apply}"), "DB_PASSWORD has no value");
    site.lan.expect(
        &format!("! {apply} --generate-passwords"),
        "cannot pull the images",
    );
    site.release("v1");
    site.lan.expect(apply, &format!("{VIRTUAL_IP}:8080"));
    site.check("v1", 1);
    site.lan.expect("millpondctl app logs shop web | grep ^web", "v1");
    site.lan
        .expect("millpondctl app exec -tn shop web tty", "/dev/pts/");
    check_commands_and_files(&site);
    site.lan.expect("millpondctl app update shop", "up to date");

    site.push_image("web", "psql -c 'delete from sold'; exit 3");
    site.lan.expect(
        "! millpondctl app update shop",
        "web exited with status 3; the app was rolled back",
    );
    site.check("v1", 2);
    site.lan.expect("millpondctl app show shop", "DELETE 1");

    let boot_id = "millpondctl instance exec shop cat /proc/sys/kernel/random/boot_id";
    let before = site.lan.try_shell(boot_id).expect("boot ID is read");
    site.cli("instance migrate shop --to borea --wait");
    site.lan.expect(boot_id, &before);
    site.release("v2");
    site.lan.expect("millpondctl app update shop", "succeeded");
    site.check("v2", 3);

    site.cli("backup job set nightly --to host:cygnus --key-file key.txt");
    site.cli("exec shop -- sh -c 'cd /srv; echo old >a.txt; chown 7:8 a.txt; chmod 640 a.txt; touch -d @1000 a.txt'");
    site.cli("backup job run nightly --wait");
    site.check("v2", 4);
    check_file_restore(&site);
    site.cli("backup restore shop --replace --on borea --wait");
    site.check("v2", 4);

    site.cli("ha enable --wait");
    site.cli("replication enable shop --to atlas --sync --failover --wait");
    site.check("v2", 5);
    site.lan.hosts[1].netns.cut_power().expect("power is cut");
    site.check("v2", 6);

    // This needs the generated password, which has followed the instance.
    let dockerfile = format!("FROM {REGISTRY}/web\nRUN sed -i s/v2/built/ /start.sh");
    site.lan
        .expect(&format!("echo '{dockerfile}' >shop/Dockerfile"), "");
    site.lan.expect(
        "echo 'services: {web: {build: ., image: built}}' >shop/compose.override.yaml",
        "",
    );
    site.lan.expect(apply, "succeeded");
    site.check("built", 7);
}

fn check_commands_and_files(site: &Site) {
    site.lan.expect("millpondctl exec shop --user nobody --cwd /tmp --env A=b -- sh -c 'echo $(id -un) $PWD $A; exit 7' || echo $?", "nobody /tmp b\n7");
    site.lan.expect("millpondctl exec shop yes | head -n 1", "y");
    site.lan.expect("head -c 1000000 /dev/urandom >random", "");
    site.cli("instance file push random shop/tmp/new/");
    site.cli("instance file pull shop/tmp/new/random copy && cmp random copy");
    site.cli("instance file push -r shop shop:/tmp");
    site.cli("instance file pull -r shop/tmp/shop pulled && diff -r shop pulled/shop");
    // A snapshot's freeze and a session share the guest agent.
    let snapshot = "millpondctl snapshot create shop busy >&2; echo survived";
    site.lan.expect(
        &format!("(cat random; {snapshot}) | millpondctl exec shop tail -c 9"),
        "survived",
    );
    site.lan.expect("millpondctl snapshot list shop --json", "frozen");
}

fn check_file_restore(site: &Site) {
    site.cli("exec shop -- sh -c 'echo new >/srv/a.txt'");
    site.lan.expect(
        "millpondctl backup restore-file shop sda1 /srv/a.txt",
        "/srv/a.backup-20",
    );

    let show = "cd /srv; echo $(cat a.txt a.backup-*.txt; stat -c %u:%g:%a:%Y a.backup-*.txt)";
    site.lan.expect(
        &format!("millpondctl exec shop -- sh -c '{show}'"),
        "new old 7:8:640:1000",
    );
}
