//! `kontiki chaos --via` on three installed machines, through OpenSSH's server.

use std::path::Path;

use chaos_tests::{chaos::refused, cluster::TIMEOUT, offline::close_network};
use testing::eventually_blocking;

use crate::hosts::Host;

/// Like sudo, `env` drops the variable that has the session's port. Only the test's own keys and settings are used.
const VIA: &str = "--via 'ssh -F /run/ssh/client {address} env -u SSH_CONNECTION'";

/// Starts sshd at port 2222. The one key of the test is that of the host and of root.
fn serve_ssh(host: &Host, key: &str) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/tools/sshd");
    assert!(root.exists(), "sshd is missing: run tools/bootstrap sshd");
    host.ok(&format!(
        r#"mkdir -m 700 /run/ssh /run/sshd; cd /run/ssh
        echo '{key}' > key; chmod 600 key; ssh-keygen -y -f key > public; echo "* $(cat public)" > known
        id sshd || echo 'sshd:x:990:65534::/run/sshd:/bin/false' >> /etc/passwd
        echo 'root:*:1::::::' > /etc/shadow
        printf '%s\n' 'Port 2222' 'IdentityFile /run/ssh/key' 'UserKnownHostsFile /run/ssh/known' 'BatchMode yes' > client
        printf '%s\n' 'Port 2222' 'HostKey /run/ssh/key' 'AuthorizedKeysFile /run/ssh/public' 'StrictModes no' \
            'PasswordAuthentication no' "SetEnv PATH=$PATH" > server
        LD_LIBRARY_PATH=$(echo '{root}'/usr/lib/*-linux-gnu) '{root}/usr/sbin/sshd' -f /run/ssh/server -E /run/ssh/log"#,
        root = root.display()
    ));
}

fn eventually(host: &Host, script: &str) {
    eventually_blocking(TIMEOUT, || {
        let said = host.run(script);
        if said.success { Ok(()) } else { Err(format!("{script}: {}", said.all())) }
    });
}

/// Starts a fault in the background, and gives the ID of its command's process group.
fn begin(operator: &Host, fault: &str) -> String {
    let pid = operator.ok(&format!(": > said; setsid kontiki chaos {fault} --yes {VIA} > said 2>&1 & echo $!"));
    eventually(operator, "cat said; grep -q 'has begun' said");
    pid.trim().to_owned()
}

#[test]
fn faults_reach_installed_machines_through_ssh_and_end_by_themselves() {
    close_network();
    let hosts = [("m1", 1), ("m2", 2), ("m3", 3)].map(|(name, number)| Host::boot(name, 0, number));
    let [m1, m2, m3] = &hosts;
    let printed = m1.ok("kontiki install server --init");
    let token = printed.split_whitespace().find(|word| word.starts_with("kontiki1.")).expect("the masters' token");
    for host in [m2, m3] {
        host.ok(&format!("kontiki install server --join https://10.0.0.1:6443 --token {token}"));
    }
    let key = m1.ok("ssh-keygen -q -t ed25519 -N '' -f /run/key; cat /run/key");
    hosts.iter().for_each(|host| serve_ssh(host, &key));
    let is_whole = || eventually(m1, "test $(kontiki store status | grep -c follower) = 2");
    is_whole();
    mistakes_and_a_no_change_nothing(m1, m2);
    a_cut_separates_pods_even_at_the_port_of_ssh(m1, m2);
    a_cut_that_drops_nothing_fails(m1, m2);
    is_whole();

    let pids = || ["server", "agent"].map(|role| m2.pid(role));
    let reach = "curl --silent --insecure --max-time 2 https://10.0.0.2:6443/livez";
    for fault in ["pause", "cut", "kill"] {
        // The operator is on a machine from which the victim is cut off, and can still end the fault.
        let (before, command) = (pids(), begin(m1, &format!("{fault} m2 --for 1h")));
        assert!(!m1.run(reach).success && !m3.run(reach).success, "m2 serves despite the {fault}");
        assert!(m1.run(&format!("kontiki chaos kill m3 {VIA}")).out.contains("no quorum"));
        if fault == "cut" {
            assert!(m2.ok("nft list table inet kontiki_chaos").contains("expires"));
            refused(&m1.run(&format!("kontiki chaos pause m2 --yes {VIA}")), 1, "another fault is under way");
        }
        m1.ok(&format!("kill -TERM {command}"));
        eventually(m1, "cat said; grep -q 'm2 is back' said");
        assert_eq!([0, 1].map(|at| pids()[at] != before[at]), [fault == "kill"; 2], "{fault}");
        assert_eq!(m2.ok("ls /run/kontiki-chaos"), "");

        let command = begin(m1, &format!("{fault} m2 --for 8s"));
        m1.ok(&format!("kill -KILL -- -{command}"));
        eventually(m2, "cd /run/kontiki-chaos/*; cat log; test -e ended -a ! -e failed -a ! -e cancelled; rm -r $PWD");
        assert!(!m2.ok("nft list tables").contains("kontiki_chaos"));
        eventually(m1, reach);
        is_whole();
    }
    an_interrupted_start_leaves_no_fault(m1, m2);
    is_whole();
    let said = m1.ok(&at_terminal("y", "pause leader --for 2s --kubeconfig /root/.kube/config"));
    assert!(said.contains(" is back.") && !said.contains("no quorum"), "{said}");
}

fn a_cut_separates_pods_even_at_the_port_of_ssh(m1: &Host, m2: &Host) {
    for node in ["m1", "m2"] {
        let spec = serde_json::json!({ "spec": { "nodeName": node } });
        eventually(m1, &format!("kubectl run {node} --image=kontiki.io/demo:1 --overrides='{spec}'"));
    }
    m1.ok("kubectl wait pod m1 m2 --for=condition=Ready --timeout=90s");
    let in_pod = "nsenter --net --target $(pgrep --oldest --full ^/demo)";
    let redirect = "chain in { type nat hook prerouting priority -100; tcp dport 22 redirect to 8080; }";
    m2.ok(&format!("{in_pod} nft 'table ip test {{ {redirect}; }}'"));
    let address = m1.ok("kubectl get pod m2 -o jsonpath={.status.podIP}");
    let requests = [22, 8080].map(|port| format!("{in_pod} curl --silent --max-time 1 http://{address}:{port}/"));
    requests.iter().for_each(|request| eventually(m1, request));
    let command = begin(m1, "cut m2 --for 1h");
    assert_eq!(requests.map(|request| m1.run(&request).success), [false; 2]);
    m1.ok(&format!("kill -TERM {command}"));
    eventually(m1, "cat said; grep -q 'm2 is back' said");
}

/// An earlier filter leaves it nothing to drop.
fn a_cut_that_drops_nothing_fails(m1: &Host, m2: &Host) {
    let chains = [("prerouting", "dport"), ("postrouting", "sport")].map(|(hook, port)| {
        format!("chain {hook} {{ type filter hook {hook} priority -400; tcp {port} 2222 accept; drop; }};")
    });
    m2.ok(&format!("nft 'table inet planted {{ {} }}'", chains.concat()));
    refused(&m1.run(&format!("kontiki chaos cut m2 --for 1s --yes {VIA}")), 1, "the cut dropped no packet");
    assert!(!m2.ok("nft delete table inet planted; nft list tables").contains("kontiki_chaos"));
}

/// The signal comes while the command hangs after its first login, and while its first login is held back.
fn an_interrupted_start_leaves_no_fault(operator: &Host, victim: &Host) {
    let interrupt_at = |first_call: &str, waited: &str| {
        let script =
            format!("ssh='ssh -F /run/ssh/client 10.0.0.2 sh'; mkdir first || exec $ssh; {first_call}; sleep 600");
        operator.ok(&format!("rm -rf first; cat > via <<'END'\n{script}\nEND"));
        let pid = operator.ok("setsid kontiki chaos cut m2 --for 1h --yes --via 'sh via' > said 2>&1 & echo $!");
        eventually(operator, waited);
        operator.ok(&format!("kill -TERM -- -{}", pid.trim()));
        eventually(operator, "cat said; grep -q 'm2 is back' said");
        assert!(!victim.ok("nft list tables").contains("kontiki_chaos"));
    };
    interrupt_at("$ssh; touch first/sent", "test -e first/sent");
    interrupt_at("cat > first/input; touch first/held", "test -e first/held");
    refused(&operator.run("ssh -F /run/ssh/client 10.0.0.2 sh < first/input"), 1, "cancelled before it began");
    assert_eq!(victim.ok("ls /run/kontiki-chaos"), "");
}

fn at_terminal(answer: &str, fault: &str) -> String {
    format!("echo {answer} | script --quiet --return --command \"kontiki chaos {fault} {VIA}\" /dev/null")
}

fn mistakes_and_a_no_change_nothing(operator: &Host, victim: &Host) {
    let ssh = "ssh -F /run/ssh/client";
    for (flags, code, fix) in [
        (format!("m2 {VIA}"), 2, "add --yes"),
        (format!("m9 --yes {VIA}"), 2, "one of m1, m2, m3"),
        ("m2 --for 5s".to_owned(), 1, "--via"),
        (format!("m3 --yes --via '{ssh} 10.0.0.2'"), 1, "does not have the address 10.0.0.3"),
        (format!("m2 --yes --via '{ssh} -n {{address}}'"), 1, "standard input"),
        (format!("m2 --yes --via '{ssh} {{address}} setpriv --reuid 65534'"), 1, "sudo -n"),
    ] {
        refused(&operator.run(&format!("kontiki chaos kill {flags}")), code, fix);
    }
    let said = operator.run(&at_terminal("n", "kill m2"));
    assert!(!said.success && said.out.contains("Go on?") && said.out.contains("nothing was done"), "{}", said.all());
    victim.ok("test ! -e /run/kontiki-chaos");
}
