//! Tokens, users' kubeconfigs, revocations and backups from the laptop.

use std::{fs, os::unix::fs::PermissionsExt as _};

use chaos_tests::cluster::TIMEOUT;
use serde_json::{Value, json};
use testing::eventually_blocking;

use super::{fails_with, json, site::Site};

fn audit_log(site: &Site) -> String {
    (1..=3).map(|n| fs::read_to_string(site.server_dir(n).join("audit/audit.log")).unwrap_or_default()).collect()
}

#[track_caller]
fn is_audited(site: &Site, user: &str, url: &str, code: u16) {
    let matches = |event: Value| {
        event["user"]["username"] == user
            && event["requestURI"].as_str().is_some_and(|uri| uri.starts_with(&format!("/kontiki/v1/{url}")))
            && event["responseStatus"]["code"] == code
    };
    assert!(audit_log(site).lines().map(json).any(matches), "no event of {user} for {url} with {code}");
}

pub(super) fn daily_work_needs_no_login_and_is_audited(site: &Site) {
    let admin =
        |words: &str| site.ok(&format!("umask 022; unset KONTIKI_SERVER_DIR; KUBECONFIG=admin.yaml kontiki {words}"));
    let secret_in = |file: &str| {
        let path = site.home().join(file);
        assert_eq!(fs::metadata(&path).expect("the file").permissions().mode() & 0o777, 0o600, "{file}");
        fs::read_to_string(path).expect("the file")
    };

    admin("token create --role master --uses 7 > master.token");
    let token = secret_in("master.token");
    let [_, _, id, secret] = token.trim().split('.').collect::<Vec<_>>()[..] else { panic!("it is no token") };
    assert!(admin("token list").contains(id));
    admin("token delete @master.token");
    fails_with(&site.laptop("kontiki token --kubeconfig admin.yaml delete @master.token"), "there is no token");

    admin("kubeconfig --user bob --group 'a&b' --lifetime 1h --server 10.77.0.1 > bob.yaml");
    assert!(secret_in("bob.yaml").contains("https://10.77.0.3:6443"));
    site.ok("kubectl --kubeconfig bob.yaml get --raw /version");
    admin("revoke certificate bob.yaml");
    eventually_blocking(TIMEOUT, || {
        let said = site.laptop("kubectl --kubeconfig bob.yaml get --raw /version");
        if said.err.contains("was revoked") { Ok(()) } else { Err(said.all()) }
    });
    admin("revoke user bob");
    assert_eq!(admin("revoke list").matches(" bob ").count(), 2);
    admin("kubeconfig --user bob --server 10.77.0.1 > bob.yaml");
    site.eventually("kubectl --kubeconfig bob.yaml get --raw /version");

    let saved = admin("backup save");
    let listed = json(&admin("backup list -o json"));
    let backups = listed["items"].as_array().expect("backups");
    assert!(backups.iter().any(|backup| saved.contains(backup["name"].as_str().expect("a name"))), "{saved}{listed}");
    admin("backup key > recovery.key");
    let key = secret_in("recovery.key");
    assert!(site.on(1, "kontiki backup verify --recovery-key home/recovery.key").success);

    for url in [
        "admin/create-token?role=master&hours=24&uses=7",
        &format!("admin/delete-token?id={id}"),
        "admin/issue-certificate?user=bob&group=a%26b&seconds=3600",
        "admin/revoke-certificate?name=bob&key=",
        "admin/revoke-user?name=bob",
        "admin/save-backup",
        "backups/list",
        "backups/key",
    ] {
        is_audited(site, "kubernetes-admin", url, 200);
    }
    is_audited(site, "kontiki:root", "admin/issue-certificate?user=alice&group=dev&group=ops", 200);
    let log = audit_log(site);
    assert!(!log.contains(secret) && !log.contains(key.lines().last().expect("the key")));

    fails_with(&site.laptop("kontiki token list --dir elsewhere --kubeconfig admin.yaml"), "give either --dir");
}

pub(super) fn only_an_administrator_may_do_it(site: &Site) {
    // Every request goes to the first master, so each sees the roles.
    let kubectl = "kubectl --kubeconfig admin.yaml --context kontiki-m1";
    site.ok("kontiki kubeconfig --kubeconfig admin.yaml --user eve --group system:nodes --server 10.77.0.1 > eve.yaml");
    let role = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRole",
        "metadata": {"name": "broad"},
        "rules": [
            {"verbs": ["*"], "nonResourceURLs": ["*"]},
            {"verbs": ["get", "list", "watch", "create"], "apiGroups": ["*"], "resources": ["*"]},
            {"verbs": ["*"], "apiGroups": ["certificates.k8s.io"], "resources": ["*"]},
        ],
    });
    site.ok(&format!("echo '{role}' | {kubectl} create --validate=false -f -"));
    site.ok(&format!("{kubectl} create rolebinding eve -n default --clusterrole cluster-admin --user eve"));
    site.ok(&format!("{kubectl} create clusterrolebinding eve --clusterrole broad --user eve"));
    site.eventually("kontiki store status --kubeconfig eve.yaml");

    for command in
        ["token create", "token list", "kubeconfig", "revoke user bob", "backup save", "backup list", "backup key"]
    {
        let said = site.laptop(&format!("kontiki {command} --kubeconfig eve.yaml"));
        fails_with(&said, "only administrators");
        assert_eq!(said.out, "");
    }
    is_audited(site, "eve", "admin/issue-certificate?user=kubernetes-admin&group=system%3Amasters", 403);

    let post = |client: &str, operation: &str| {
        site.laptop(&format!("echo '\"list-tokens\"' | {client} create --raw /kontiki/v1/admin/{operation} -f -"))
    };
    assert!(post(kubectl, "list-tokens").success);
    fails_with(&post(kubectl, "list-revocations"), "the URL must be");
    fails_with(&post(&format!("{kubectl} --as eve"), "list-tokens"), "only administrators");
    fails_with(
        &post(&format!("{kubectl} --as system:node:w1 --as-group system:nodes"), "list-tokens"),
        "only administrators",
    );
    fails_with(
        &post("kubectl --kubeconfig eve.yaml --as eve --as-group system:masters", "list-tokens"),
        "cannot impersonate",
    );
}

pub(super) fn a_masters_own_kubeconfig_needs_no_server(site: &Site, stopped: usize) {
    let pki = format!("m{stopped}/pki");
    let cluster = json!({"server": "https://127.0.0.1:6443", "certificate-authority": format!("{pki}/cluster-ca.crt")});
    let user = json!({"client-certificate": format!("{pki}/admin.crt"), "client-key": format!("{pki}/admin.key")});
    let file = json!({
        "current-context": "own",
        "clusters": [{"name": "own", "cluster": cluster}],
        "users": [{"name": "own", "user": user}],
        "contexts": [{"name": "own", "context": {"cluster": "own", "user": "own"}}],
    });
    let said = site.on(stopped, &format!("echo '{file}' > own.yaml; kontiki backup list --kubeconfig own.yaml"));
    assert!(said.success, "{}", said.all());
}
