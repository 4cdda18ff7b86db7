//! Sign-in to the web console with the accounts of OpenLDAP, and of Samba's domain controller.

mod console;

use serde_json::{Value, json};

use self::console::{Console, Enrolled, PASSWORD, SPARE_ADDRESS, code_for, why};
use crate::pool_cli::CommandLine as _;

const LOCAL_PASSWORD: &str = "a local password";

/// Locks `ada`, deletes `mei`, and promotes `omar`.
const OPENLDAP_CHANGES: &str = "ldapmodify -x -H ldap://127.0.0.1 -D cn=root,dc=corp,dc=example -w root <<END
dn: uid=ada,dc=corp,dc=example
changetype: modify
add: pwdAccountLockedTime
pwdAccountLockedTime: 000001010000Z

dn: uid=mei,dc=corp,dc=example
changetype: delete

dn: cn=it,dc=corp,dc=example
changetype: modify
add: member
member: uid=omar,dc=corp,dc=example
END";

/// Returns the request that sets a password, with a new authenticator app.
fn set_password(console: &Console, token: &str) -> Value {
    let totp = console.request("account/totp", token, Some(&json!({})));
    let secret = totp["secret"].as_str().expect("console offers a secret");
    json!({"kind": "set_password", "password": LOCAL_PASSWORD, "totp_secret": secret, "code": code_for(secret)})
}

/// Adds a local administrator, and returns a proof with which they can sign in once.
fn add_local_administrator(console: &Console, name: &str) -> Value {
    let key = console.succeed(&format!("user add {name} --role admin"));
    let grant = console.log_in(&json!({"key": key.trim()}));
    let token = grant["token"].as_str().expect("key signs in");

    let recovery_codes = console.request("account", token, Some(&set_password(console, token)));
    json!({"name": name, "password": LOCAL_PASSWORD, "code": recovery_codes[0]})
}

/// Saves the settings for OpenLDAP, after some that must be refused.
fn set_openldap(console: &Console) {
    let servers =
        format!("web-console ldap --servers {SPARE_ADDRESS},ldap://127.0.0.1 --password-file password");
    let untrusted = format!("{servers} --user cn=reader,dc=corp,dc=example --admin-group it");
    let working = format!("{untrusted} --ca-file tls.pem");

    console.expect_refusal(&untrusted, "certificate is not trusted");
    console.expect_refusal(
        &working.replace("cn=reader", "cn=other"),
        "refuses the service account",
    );
    console.expect_refusal(&format!("{working} --viewer-group sales"), "finds no group sales");
    console.expect_refusal(&format!("{working} --viewer-group staff"), "several groups");

    let saved = console.succeed(&format!(
        "{working} --viewer-group cn=staff,dc=corp,dc=example --json"
    ));
    assert!(saved.contains("cn=it,dc=corp,dc=example"), "{saved}");
    assert!(!(saved + &console.succeed("web-console status --json")).contains("Reader-password"));
    console.expect_refusal("web-console ldap --servers 127.0.0.1", "needs the password again");
    console.wait_until_directory_is_offered();
}

/// Checks that the directory's password and the second factor are both needed, and that nothing can replace them.
fn check_both_factors_are_needed(console: &Console, ada: &Enrolled) {
    let code = &ada.recovery_codes[0];
    // `guest` is in a group that only has the name of one with a role.
    for (account, password) in [("ada", ""), ("ad*", PASSWORD), ("guest", PASSWORD)] {
        let response = console.log_in_to_directory(account, password, code);
        assert_eq!(why(&response), "wrong_password", "{account}");
    }
    let local = console.log_in(&json!({"name": "ada2", "password": PASSWORD, "code": code}));
    assert_eq!(why(&local), "wrong_password");

    let change = set_password(console, &ada.token);
    assert_eq!(
        why(&console.request("account", &ada.token, Some(&change))),
        "managed_by_provider"
    );
    let enrolled_again = console.log_in(
        &json!({"account": "ada", "password": PASSWORD, "code": change["code"], "totp_secret": change["totp_secret"]}),
    );
    assert_eq!(why(&enrolled_again), "wrong_password");

    assert_eq!(
        console.log_in_to_directory("ADA", PASSWORD, code)["scope"],
        "console"
    );

    let secret = change["totp_secret"].as_str().expect("change has a secret");
    let replacement = json!({"kind": "set_authenticator", "totp_secret": secret, "code": code_for(secret)});
    let new_codes = console.request("account", &ada.token, Some(&replacement));
    let new_code = new_codes[0].as_str().expect("user gets new recovery codes");
    assert_eq!(
        console.log_in_to_directory("ada", PASSWORD, new_code)["scope"],
        "console"
    );
}

#[test]
fn openldap_decides_who_signs_in_and_stays_signed_in() {
    if ["slapd", "ldapmodify"]
        .into_iter()
        .any(prerequisites::lacks_program)
    {
        return;
    }
    let console = Console::start();
    console.shell(include_str!("openldap.sh"));
    let mut slapd =
        console.start_directory(&["slapd", "-d", "0", "-f", "slapd.conf", "-h", "ldap:/// ldaps:///"]);
    set_openldap(&console);

    // The directory's `ada` does not become the local user of that name.
    let local_proof = add_local_administrator(&console, "ada");
    let ada = console.enroll("ada");
    assert_eq!(console.role_of("ada2"), "admin");
    check_both_factors_are_needed(&console, &ada);

    let omar = console.enroll("omar");
    let mei = console.enroll("mei");
    assert_eq!(console.role_of("omar"), "viewer");

    // A change of the settings has the accounts checked at once.
    console.shell(OPENLDAP_CHANGES);
    console.succeed("web-console ldap --instances 3");
    console.wait_until("the sessions follow the directory", || {
        !console.is_signed_in(&ada) && !console.is_signed_in(&mei) && console.role_of("omar") == "admin"
    });
    assert!(console.is_signed_in(&omar));

    // A reset yields no link, but a new enrollment. The second server answers that, because the first is gone.
    assert_eq!(console.succeed("user secret omar"), "");
    console.shell(&format!("ip address del {SPARE_ADDRESS}/32 dev lo"));
    let omar = console.enroll("omar");

    slapd.kill();
    let refused = console.log_in_to_directory("omar", PASSWORD, &omar.recovery_codes[0]);
    assert_eq!(why(&refused), "ldap_unavailable");
    assert_eq!(console.log_in(&local_proof)["scope"], "console");
    assert!(console.is_signed_in(&omar));

    console.succeed("web-console ldap --off");
    console.wait_until("the directory's sessions end", || !console.is_signed_in(&omar));
}

mod long {
    use super::*;

    #[test]
    fn active_directory_has_nested_groups_and_locks_out_disabled_accounts() {
        if ["samba", "samba-tool", "ldapsearch"]
            .into_iter()
            .any(prerequisites::lacks_program)
        {
            return;
        }
        let console = Console::start();
        console.shell(include_str!("samba.sh"));
        let _samba = console.start_directory(&["samba", "-i", "-M", "single", "-s", "dc/etc/smb.conf"]);
        let samba_tool = |line: &str| console.shell(&format!("samba-tool {line} -s dc/etc/smb.conf"));

        let settings = "web-console ldap --servers 127.0.0.1,ldap://127.0.0.1 --ca-file tls.pem \
            --user reader@corp.example --password-file password --admin-group it";
        console.expect_refusal(&format!("{settings} --viewer-group news"), "security group");
        console.succeed(&format!("{settings} --viewer-group staff"));
        console.wait_until_directory_is_offered();

        // `ada` is in `helpdesk`, which is in `it`.
        let ada = console.enroll("ada");
        for (account, code) in ["ada@corp.example", r"CORP\ada"]
            .into_iter()
            .zip(&ada.recovery_codes)
        {
            assert_eq!(
                console.log_in_to_directory(account, PASSWORD, code)["scope"],
                "console",
                "{account}"
            );
        }
        let wrong = console.log_in_to_directory("ada", "wrong", &ada.recovery_codes[2]);
        assert_eq!(why(&wrong), "wrong_password");

        // A renamed account is the same user, and a removed user stays out.
        let omar = console.enroll("omar");
        samba_tool("user rename omar --samaccountname=omar.new");
        let renamed = console.log_in_to_directory("omar.new", PASSWORD, &omar.recovery_codes[0]);
        assert_eq!(renamed["scope"], "portal");

        console.enroll("mei");
        console.succeed("user remove mei");
        assert_eq!(why(&console.log_in_to_directory("mei", PASSWORD, "")), "removed");
        console.succeed("web-console admit mei");
        let mei = console.enroll("mei");

        samba_tool("user disable ada");
        samba_tool("user setexpiry mei --days 0");
        samba_tool("group addmembers helpdesk omar.new");
        console.wait_until("the sessions follow the directory", || {
            !console.is_signed_in(&ada) && !console.is_signed_in(&mei) && console.role_of("omar") == "admin"
        });
        assert!(console.is_signed_in(&omar));
    }
}
