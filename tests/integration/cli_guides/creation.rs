//! The guides' commands for creating several instances, copying files and saving an image, from a desktop.

mod long {
    use std::path::PathBuf;
    use std::process::Command;
    use std::time::Duration;

    use serde_json::Value;
    use support::{host_runner, run, wait_until_async};

    use crate::agent_host::AgentHost;
    use crate::cli_guides::lan::Lan;
    use crate::lab::cloud_image::build_cloud_image;

    /// An emulated guest has to start Python a dozen times.
    const FIRST_BOOT_TIMEOUT: Duration = Duration::from_secs(900);
    const INSTANCES: &str = include_str!("../../../host-runner/docs/instances.md");
    const IMAGES: &str = include_str!("../../../host-runner/docs/images.md");

    /// Returns the arguments of the example in `page` that contains `marker`.
    fn example(page: &'static str, marker: &str) -> &'static str {
        let mut examples = page.lines().filter_map(|line| line.strip_prefix("millpondctl "));
        examples
            .find(|line| line.contains(marker))
            .expect("the example exists")
    }

    fn succeed(lan: &Lan, line: &str) -> String {
        lan.cli(line).unwrap_or_else(|err| panic!("{err}"))
    }

    fn fail(lan: &Lan, line: &str, cause: &str) {
        let error = lan.cli(line).expect_err(line).to_string();
        assert!(error.contains(cause), "{error}");
    }

    /// Returns the host of each instance in a JSON list, sorted.
    fn hosts_of(list: &str) -> Vec<String> {
        let items: Vec<Value> = serde_json::from_str(list).expect("output is a list");
        let hosts = items.iter().filter_map(|item| item["machine_name"].as_str());
        let mut hosts: Vec<String> = hosts.map(str::to_owned).collect();
        hosts.sort();
        hosts
    }

    /// Returns the file that holds the disk of an image.
    fn image_disk(host: &AgentHost, name: &str) -> PathBuf {
        let store = host.agent.state_dir().join("images");
        let manifest = std::fs::read(store.join(format!("manifests/{name}.json"))).expect("image exists");
        let manifest: Value = serde_json::from_slice(&manifest).expect("manifest is JSON");
        let digest = (manifest["disk"]["fsverity"].as_str()).or(manifest["disk"]["sha256"].as_str());
        let digest = digest.expect("image has a disk");
        let blobs = std::fs::read_dir(store.join("blobs")).expect("store is readable");
        let mut blobs = blobs.flatten().map(|blob| blob.path());
        blobs
            .find(|blob| blob.to_string_lossy().contains(digest))
            .expect("disk exists")
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn instances_with_anti_affinity_get_a_host_each_or_are_not_created() {
        let lan = Lan::new();
        succeed(&lan, "host add root@borea --timeout 90");
        let line = example(INSTANCES, "--anti-affinity").replace("debian-13", "tiny-linux");
        fail(&lan, &line, "cannot place 1 of 3 instances");
        assert_eq!(hosts_of(&succeed(&lan, "instance list -A --json")), [""; 0]);

        succeed(&lan, "host add root@cygnus --timeout 90");
        // Without the rule, this policy would choose one host for all.
        let packed = line.replace("spread", "pack");
        let created = succeed(&lan, &format!("{packed} --json"));
        assert_eq!(hosts_of(&created), ["atlas", "borea", "cygnus"]);
        fail(&lan, &line, "already exists on");
        let fourth = "instance create web-4 --image tiny-linux --group web --anti-affinity --place pack";
        fail(&lan, fourth, "cannot place web-4");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn guest_exchanges_files_and_is_saved_without_its_identity() {
        let cloud_image = build_cloud_image().expect("cloud image is built");
        let lan = Lan::new();
        let (borea, home) = (&lan.hosts[1], lan.desktop.home());
        succeed(&lan, "host add root@borea --timeout 90");
        let mut import = Command::new(host_runner().expect("agent binary is built"));
        import
            .args(["image", "import", "--name", "cloud", "--disk"])
            .arg(cloud_image);
        run(import.arg("--state-dir").arg(borea.agent.state_dir())).expect("image is imported");
        succeed(
            &lan,
            "instance create web-1 --image cloud --memory 768MiB --user ada --on borea",
        );
        let ssh = |script: &str| {
            let options = "-o StrictHostKeyChecking=accept-new -o ConnectTimeout=30";
            lan.cli(&format!("instance ssh web-1 {options} -- {script}"))
        };
        let booted = async || ssh("cloud-init status --wait").ok();
        let booted = wait_until_async("the first boot ends", FIRST_BOOT_TIMEOUT, booted).await;
        booted.unwrap_or_else(|err| panic!("{err}: {:?}", ssh("cloud-init status --long")));

        std::fs::create_dir(home.join("site")).expect("directory is created");
        for file in ["app.conf", "site/it's a page"] {
            std::fs::write(home.join(file), file).expect("file is written");
        }
        for marker in ["scp app.conf", "scp -r", "scp web-1:"] {
            succeed(&lan, example(INSTANCES, marker));
        }
        let copied = ssh("cat app.conf /tmp/site/*").expect("files are in the guest");
        assert_eq!(copied, "app.confsite/it's a page");
        let release = std::fs::read_to_string(home.join("os-release")).expect("file is downloaded");
        assert!(release.contains("bookworm"), "{release}");
        fail(&lan, "instance scp app.conf web-1:/etc/", "Permission denied");
        fail(&lan, "instance scp app.conf web-1", "INSTANCE:PATH");

        let identity = "/etc/machine-id /etc/ssh/ssh_host_ed25519_key /home/ada/.ssh/authorized_keys \
                        /var/lib/cloud/data/instance-id";
        let digests = || ssh(&format!("sudo sha256sum {identity}")).expect("guest has its identity");
        let before = digests();
        let save = example(IMAGES, "--remove-identity");
        fail(
            &lan,
            &format!("{save} --user nobody"),
            "cannot exclude the instance's keys",
        );
        succeed(&lan, save);
        assert_eq!(digests(), before);
        assert_eq!(succeed(&lan, "snapshot list web-1 --json").trim(), "[]");

        // The root partition starts at 1 MiB. `debugfs` prints nothing for a missing file.
        let root = format!("{}?offset={}", image_disk(borea, "web-base").display(), 1 << 20);
        let read = |file: &str| {
            let output = Command::new("debugfs")
                .args(["-R", &format!("cat {file}"), &root])
                .output();
            output.expect("debugfs runs").stdout
        };
        assert_eq!(read("/home/ada/app.conf"), b"app.conf");
        for file in identity.split(' ') {
            assert!(read(file).is_empty(), "the image contains {file}");
        }
    }
}
