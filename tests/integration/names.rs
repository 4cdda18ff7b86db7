//! The pool's domain and its names, with Pebble, BIND, HAProxy and Chromium.

mod long {
    use serde_json::json;
    use support::Process;

    use crate::browser_tutorial::start_hosts;
    use crate::cli_guides::lan::{Lan, VIRTUAL_IP};

    const DESKTOP: &str = "198.19.7.254";
    const DOMAIN: &str = "home.example.com";
    const TSIG_KEY: &str = "c2VjcmV0IG9mIHRoZSBwb29sJ3MgbmFtZSBzZXJ2ZXI=";

    fn start_pool() -> Lan {
        let lan = start_hosts();
        for line in [
            "host add root@borea --wait",
            "host add root@cygnus --wait",
            &format!("pool set --virtual-ip {VIRTUAL_IP}"),
        ] {
            lan.expect(&format!("millpondctl {line}"), "");
        }
        lan
    }

    /// Starts BIND for example.com, and a Pebble that asks it.
    fn start_authority(lan: &Lan) -> [Process; 2] {
        let home = lan.desktop.home();
        let pebble = json!({"pebble": {
            "listenAddress": format!("{DESKTOP}:14000"), "managementListenAddress": format!("{DESKTOP}:15000"),
            "certificate": "pebble.pem", "privateKey": "pebble.key",
        }});
        let bind = format!(
            r#"options {{ directory "{}"; pid-file none; session-keyfile none; recursion no; dnssec-validation no; notify no; listen-on-v6 {{ none; }}; }};
            controls {{ }};
            key pool {{ algorithm hmac-sha256; secret "{TSIG_KEY}"; }};
            zone example.com {{ type primary; file "zone"; update-policy {{ grant pool zonesub A TXT; }}; }};"#,
            home.display()
        );
        let zone = format!(
            "$TTL 60\n@ SOA ns admin 1 60 60 60 60\n@ NS ns\nns A {DESKTOP}\n*.taken A 192.0.2.7\n\
             _acme-challenge.taken CNAME answers\n_acme-challenge.far CNAME answers.example.net.\n"
        );
        for (name, text) in [
            ("pebble.json", pebble.to_string()),
            ("named.conf", bind),
            ("zone", zone),
        ] {
            std::fs::write(home.join(name), text).expect("file is written");
        }
        lan.expect(
            &format!(
                "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout pebble.key -out pebble.pem -subj /CN=pebble \
                 -addext subjectAltName=IP:{DESKTOP} -addext basicConstraints=critical,CA:FALSE"
            ),
            "",
        );

        let start = |name: &str, line: &str| {
            Process::start(
                name,
                lan.desktop.command().args(line.split(' ')),
                &home.join(name),
            )
            .expect("server starts")
        };
        let servers = [
            start("named.log", "/usr/sbin/named -g -c named.conf"),
            start(
                "pebble.log",
                "PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config pebble.json -dnsserver 127.0.0.1:53",
            ),
        ];
        lan.wait_for_output(
            &format!("curl -fs --cacert pebble.pem -o root.pem https://{DESKTOP}:15000/roots/0"),
            "",
        );
        servers
    }

    /// Returns a command that prints the page of a name, if `root.pem` vouches for it.
    fn fetch(address: &str, host_name: &str) -> String {
        format!("curl -fsS -m 5 --cacert root.pem --connect-to ::{address}: https://{host_name}/")
    }

    fn wait_for_page(lan: &Lan, address: &str, host_name: &str, text: &str) {
        lan.wait_for_output(
            &format!("{} | grep -om1 '{text}'", fetch(address, host_name)),
            text,
        );
    }

    #[test]
    fn name_gets_its_certificate_by_dns_and_follows_its_instance() {
        let lan = start_pool();
        let cli = |line: &str, text: &str| lan.expect(&format!("millpondctl {line}"), text);
        let _authority = start_authority(&lan);
        cli(
            "instance create page --image tiny-linux --on borea --memory 128MiB --disk 64MiB",
            "",
        );

        let set = |domain: &str, key: &str| {
            format!(
                "echo {key} | millpondctl domain set {domain} --dns rfc2136 --server {DESKTOP} --key-id pool --secret-file - --propagation 0 \
                 --directory https://{DESKTOP}:14000/dir --directory-ca pebble.pem --wait"
            )
        };
        lan.expect(&format!("! {}", set(DOMAIN, "d3Jvbmc=")), "refuses the update");
        lan.expect(
            &format!("! {}", set("far.example.com", TSIG_KEY)),
            "is a CNAME for answers.example.net",
        );
        lan.expect(&set("taken.example.com", TSIG_KEY), "valid until");
        lan.wait_for_output(
            "millpondctl domain show | grep -o 'another record'",
            "another record",
        );
        lan.expect(&set(DOMAIN, TSIG_KEY), "points at");

        // Neither a wrong key nor an option given alone costs the domain that works.
        lan.expect(
            &format!("! {}", set("new.example.com", "d3Jvbmc=")),
            "nothing was changed",
        );
        cli(
            "domain set --lan-network 198.51.100.0/24 --wait",
            &format!("rfc2136\nDNS record:   *.{DOMAIN} points at"),
        );

        let dig = |name: &str, kind: &str| format!("dig +short @127.0.0.1 {name} {kind}");
        lan.wait_for_output(&dig(&format!("any.{DOMAIN}"), "A"), VIRTUAL_IP);
        lan.expect(&dig("any.taken.example.com", "A"), "192.0.2.7");
        lan.wait_for_output(&dig(&format!("_acme-challenge.{DOMAIN}"), "TXT"), "");
        lan.expect(&format!("! millpondctl domain show --json | grep {TSIG_KEY}"), "");

        let page = format!("page.{DOMAIN}");
        cli("name publish page --port 80", &format!("https://{page}"));
        for address in ["198.19.7.1", "198.19.7.2", "198.19.7.3", VIRTUAL_IP] {
            wait_for_page(&lan, address, &page, "<h1>page</h1>");
        }
        lan.expect_in_browser(&page, "<h1>page");

        // A client outside the LAN, as through a port forward of the router.
        lan.expect("/usr/sbin/ip address add 203.0.113.9/32 dev switch; ssh atlas ip route add 203.0.113.9 via 198.19.7.254", "");
        let outsider = format!(
            "{} --interface 203.0.113.9 -o /dev/null -w '%{{http_code}}' || true",
            fetch("198.19.7.1", &page)
        );
        lan.wait_for_output(&outsider, "404");
        cli("name expose page", "now answers");
        lan.wait_for_output(&outsider, "200");
        cli("name unexpose page", "");
        lan.wait_for_output(&outsider, "404");

        // The instance's rules judge the client, although only a host connects to it.
        let status = format!(
            "{} -o /dev/null -w '%{{http_code}}' || true",
            fetch("198.19.7.1", &page)
        );
        cli(&format!("firewall add page in drop --cidr {DESKTOP}"), "");
        lan.wait_for_output(&status, "403");
        cli("firewall remove page 1", "");
        lan.wait_for_output(&status, "200");

        // A rule for the client is enough, through every host.
        cli("firewall policy page --inbound drop", "");
        lan.wait_for_output(&status, "403");
        cli(&format!("firewall add page in accept --cidr {DESKTOP}"), "");
        for address in ["198.19.7.1", "198.19.7.2"] {
            wait_for_page(&lan, address, &page, "<h1>page</h1>");
        }
        cli("firewall policy page --inbound accept", "");

        cli("instance migrate page --to cygnus --wait", "");
        wait_for_page(&lan, "198.19.7.1", &page, "<h1>page</h1>");
        cli("instance reinstall page --yes", "");
        lan.wait_for_output(
            "millpondctl name list | grep -o 'page:80 *LAN *answers' | cut -c 1-7",
            "page:80",
        );

        cli("ha enable --wait", "");
        cli("replication enable page --to atlas --failover --wait", "");
        lan.hosts[2].netns.cut_power().expect("power is cut");
        lan.wait_for_output(
            "millpondctl instance list --on atlas 2>/dev/null | grep -o '^page'",
            "page",
        );
        wait_for_page(&lan, VIRTUAL_IP, &page, "<h1>page</h1>");

        cli("pool set --virtual-ip none", "");
        lan.wait_for_output(&format!("{} | grep -c '^198.19.7.[12]$'", dig(&page, "A")), "1");
        cli("domain show", "points at 198.19.7.");
        cli("domain show", "the names depend on that host");
    }

    #[test]
    fn own_authority_serves_the_console_and_a_service() {
        let lan = start_pool();
        let cli = |line: &str, text: &str| lan.expect(&format!("millpondctl {line}"), text);
        cli(
            "instance create page --image tiny-linux --on atlas --memory 128MiB --disk 0 --stopped",
            "",
        );
        cli(
            "service create shop --like page --member-port 80 --port 443 --check-path / --members 1 --wait",
            "",
        );
        lan.expect("! millpondctl domain set", "port 443 is used by shop");
        cli("service export shop | sed s/443/8080/ >shop.json", "");
        cli("service apply shop.json", "");
        lan.wait_for_output("millpondctl domain set --wait >/dev/null", "");
        cli("domain authority >root.pem", "");

        cli("name publish shop --service shop", "");
        wait_for_page(&lan, VIRTUAL_IP, "shop.millpond.internal", "<h1>shop");
        lan.expect_in_browser("shop.millpond.internal", "<h1>shop");

        cli("web-console enable", "");
        cli("name publish console --web-console", "");
        wait_for_page(&lan, VIRTUAL_IP, "console.millpond.internal", "<title>Millpond");
        cli("web-console status", "https://console.millpond.internal");

        let login = format!(
            "{}api/login -H content-type:application/json -d '{{}}' -o /dev/null -w '%{{http_code}}'",
            fetch(VIRTUAL_IP, "console.millpond.internal")
        );
        lan.expect(
            &format!("! {login} -H Origin:https://shop.millpond.internal"),
            "403",
        );
        lan.expect(
            "! millpondctl domain set other.internal",
            "unpublish its name first",
        );

        lan.expect(
            "! millpondctl web-console enable --hosts atlas",
            "unpublish the name first",
        );
        cli("web-console disable", "");
        cli("web-console enable", "");
        wait_for_page(&lan, VIRTUAL_IP, "console.millpond.internal", "<title>Millpond");

        // A deleted instance's name passes on, without its exposure.
        cli("name publish old --instance page --port 80", "");
        cli("name publish old && millpondctl name list | grep old", "page:80");
        cli("name expose old", "");
        lan.expect("! millpondctl name publish old --service shop", "already leads");
        cli("instance delete page --yes", "");
        lan.wait_for_output(
            "millpondctl name publish old --service shop",
            "https://old.millpond.internal",
        );
        cli("name list | grep old", "LAN");

        cli("name unpublish shop", "");
        cli("name unpublish console", "");
        lan.expect(
            "! millpondctl name publish console --service shop",
            "never have had the same name",
        );
        lan.expect(
            "! millpondctl name publish shop --web-console",
            "never have had the same name",
        );

        lan.expect(
            "! millpondctl web-console enable --domain shop.millpond.internal",
            "never have had the same name",
        );

        cli("service delete shop", "");
        lan.expect("! millpondctl name list | grep old", "");

        // Devices still trust a domain that comes back.
        cli("domain set other.internal --wait", "");
        cli("domain set millpond.internal --wait", "");
        cli("domain authority | cmp - root.pem", "");

        cli("domain remove --yes", "");
        lan.wait_for_output(&format!("curl -sk -m 5 https://{VIRTUAL_IP}/ || echo $?"), "7");
    }
}
