//! ARM hosts and witnesses in a pool of x86-64 hosts.

mod emulated_host;

mod long {
    use support::DebianRecipe;

    use crate::cli_guides::lan::Lan;

    const GUEST: DebianRecipe = DebianRecipe {
        name: "arm-cloud",
        suite: "bookworm",
        packages: "iproute2",
        customize_script: include_str!("guest.sh"),
        disk_size: "768M",
    };
    const ASSEMBLE_DISK: &str = "truncate -s 834M arm.raw
        printf 'label: gpt\n1MiB,64MiB,U\n65MiB,768MiB,L\n' | /sbin/sfdisk -q arm.raw
        dd if=$from/esp.fat of=arm.raw bs=1M seek=1 conv=notrunc,sparse
        dd if=$from/disk of=arm.raw bs=1M seek=65 conv=notrunc,sparse";

    #[test]
    fn cloud_image_boots_and_moves_only_between_arm_hosts() {
        let debian = GUEST.build_for("arm64").expect("Debian is built");
        let lan = Lan::with_arm_hosts(&["borea", "cygnus"]);
        let cli = |line: &str| lan.expect(&format!("millpondctl {line}"), "");
        let refused = |line: &str, reason| lan.expect(&format!("! millpondctl {line}"), reason);
        lan.expect(&format!("from={}; {ASSEMBLE_DISK}", debian.display()), "");
        cli("host add root@borea --wait");
        cli("host add root@cygnus --wait");
        cli("image upload arm arm.raw --on borea --wait");
        lan.expect(r"printf '#!/bin/sh\necho $(hostname) $(uname -m) $(ls -d /sys/firmware/efi) >/mark\n' >user-data", "");
        cli("instance create web --image arm --on borea --memory 512MiB --disk 1GiB --user-data user-data");
        let has_mark = |name: &str| {
            lan.wait_for_output(
                &format!("millpondctl exec {name} -- cat /mark"),
                "web aarch64 /sys/firmware/efi",
            );
        };
        has_mark("web");

        cli("exec web -- touch /run/same-boot");
        cli("snapshot create web marked --memory");
        cli("exec web -- rm /mark");
        cli("snapshot rollback web marked --yes");
        has_mark("web");
        refused("instance migrate web --to atlas --wait", "atlas cannot run web");
        refused("replication enable web --to atlas", "atlas cannot run web");
        cli("instance migrate web --to cygnus --wait");
        lan.wait_for_output("millpondctl exec web -- ls /run/same-boot", "/run/same-boot");
        refused("host set cygnus --witness true", "move them");

        cli("instance stop web");
        refused("instance export web --format ova --to .", "libvirt");
        lan.expect("millpondctl instance export web --format libvirt --to . && virt-xml-validate web.xml && cat web.xml", "aarch64");
        cli("backup job set nightly --to host:atlas --instance web --key-file key.txt");
        cli("backup job run nightly --wait");
        refused("backup restore web --as wrong --on atlas --wait", "ARM64");
        cli("backup restore web --as restored --on borea --wait");
        lan.wait_for_output("millpondctl exec restored -- grep -c aarch64 /mark", "1");
    }
}
