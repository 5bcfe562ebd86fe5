//! Seccomp and AppArmor profiles, and the stop signal.

use std::{fs, path::Path};

use node_agent_runtime::runtime::{AppArmor, ContainerSpec, SeccompProfile};

use crate::harness::{TIMEOUT, node};

#[tokio::test(flavor = "multi_thread")]
async fn a_seccomp_profile_binds_the_program_and_not_the_runtime() {
    let node = node().await;
    node.pod("p").await;
    let profile = br#"{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [
        {"names": ["setgroups", "setresuid", "capset"], "action": "SCMP_ACT_KILL_PROCESS"},
        {"names": ["exit_group"], "action": "SCMP_ACT_KILL_PROCESS", "args": [{"index": 0, "value": 5, "op": "SCMP_CMP_GT"}]},
        {"names": ["getcwd"], "action": "SCMP_ACT_ERRNO", "errnoRet": 28}]}"#;
    let filtered = |spec| ContainerSpec { seccomp_profile: Some(SeccompProfile::parse(profile).unwrap()), ..spec };
    let (exit, text) = node.run("p", &filtered(node.spec("errno", &["env"]).await)).await;
    assert!(exit.code == 1 && text.contains("No space left"), "{text}");
    for (code, expected) in [("5", 5), ("6", 128 + 31)] {
        assert_eq!(node.run("p", &filtered(node.spec(code, &["exit", code]).await)).await.0.code, expected);
    }
    node.finish().await;
}

/// A whole x86 executable of 32 bits. It makes one system call, and exits with the negated result.
#[cfg(target_arch = "x86_64")]
fn program_of_32_bits(call: u32, [first, second]: [u32; 2]) -> Vec<u8> {
    let header = [0x464c_457f, 0x01_0101, 0, 0, 0x3_0002, 1, 0x0804_8054, 52, 0, 0, 0x20_0034, 1, 0];
    let segment = [1, 0, 0x0804_8000, 0x0804_8000, 112, 112, 5, 4096];
    let mut program = Vec::from_iter(header.into_iter().chain(segment).flat_map(u32::to_le_bytes));
    // mov eax, ebx and ecx
    for (opcode, value) in [(0xb8, call), (0xbb, first), (0xb9, second)] {
        program.push(opcode);
        program.extend(value.to_le_bytes());
    }
    // int 0x80; neg eax; mov ebx, eax; mov eax, 1; int 0x80
    program.extend([0xcd, 0x80, 0xf7, 0xd8, 0x89, 0xc3, 0xb8, 1, 0, 0, 0, 0xcd, 0x80]);
    program
}

#[cfg(target_arch = "x86_64")]
#[tokio::test(flavor = "multi_thread")]
async fn a_program_of_32_bits_is_filtered_and_not_killed() {
    let node = node().await;
    for (pod, program) in [("own", None), ("runc", Some("runc"))] {
        node.pod_run_by(pod, program).await;
        // Without a filter, `unshare` with no flags succeeds, `socket` of no type fails with EINVAL, and `socketcall`
        // without arguments with EFAULT.
        for (name, call, arguments, errno) in [
            ("close", 6, [99, 0], 9),
            ("unshare", 310, [0, 0], 1),
            ("socket", 359, [38, 99], 1),
            ("socketcall", 102, [1, 0], 14),
            ("refused", 102, [1, 0], 38),
        ] {
            let path = node.dir.path().join(format!("{pod}-{name}"));
            fs::write(&path, program_of_32_bits(call, arguments)).unwrap();
            fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
            let mut spec = node.spec(name, &[]).await;
            spec.command = vec!["/program".to_owned()];
            spec.mounts = vec![node_agent_runtime::runtime::Mount::new(&path, "/program", true)];
            spec.refuse_socketcall = name == "refused";
            assert_eq!(node.run(pod, &spec).await.0.code, errno, "{name} under {pod}");
        }
    }
    node.finish().await;
}

/// `tools/vm-test` runs this on a kernel with AppArmor, where it has loaded the profile `kontiki-test`.
#[tokio::test(flavor = "multi_thread")]
async fn an_apparmor_profile_is_applied_or_the_container_does_not_start() {
    let node = node().await;
    node.pod("p").await;
    let with = |apparmor, spec| ContainerSpec { apparmor, ..spec };
    let absent = with(AppArmor::Localhost("no-such-profile".to_owned()), node.spec("absent", &["id"]).await);
    let error = node.runtime.start_container("p", absent).await.unwrap_err();
    assert!(error.reason() == "CreateContainerError" && error.to_string().contains("not loaded"), "{error}");

    let spec = node.spec("default", &["sleep", "600"]).await;
    let started = node.runtime.start_container("p", with(AppArmor::RuntimeDefault, spec)).await;
    let loaded = fs::read_to_string("/sys/kernel/security/apparmor/profiles");
    let Some(loaded) = loaded.ok().filter(|_| Path::new("/sbin/apparmor_parser").exists()) else {
        assert!(started.unwrap_err().to_string().contains("default AppArmor profile"));
        let optional = with(AppArmor::DefaultIfAvailable, node.spec("optional", &["exit", "0"]).await);
        assert_eq!(node.run("p", &optional).await.0.code, 0);
        return node.finish().await;
    };
    let args = ["/demo", "cat", "/proc/self/attr/current", "/proc/1/attr/current"].map(str::to_owned).into();
    let ran = node.runtime.exec_sync("p", &started.unwrap().id, args, TIMEOUT).await.unwrap();
    assert_eq!(ran.output, "kontiki-default (enforce)\n".repeat(2));
    if loaded.contains("kontiki-test (enforce)") {
        let mut spec = node.spec("local", &["write", "/tmp/denied", "x"]).await;
        spec.security.allow_privilege_escalation = false;
        let (exit, text) = node.run("p", &with(AppArmor::Localhost("kontiki-test".to_owned()), spec)).await;
        assert!(exit.code == 1 && text.contains("Permission denied"), "{text}");
        // A container that covers its `/proc` does not get the profile's name in place of the kernel.
        let cover = node.dir.path().join("cover");
        fs::create_dir_all(cover.join("thread-self/attr/apparmor")).unwrap();
        fs::write(cover.join("thread-self/attr/apparmor/exec"), "marker").unwrap();
        let mut spec = node.spec("covered", &["sleep", "600"]).await;
        spec.security.privileged = true;
        spec.mounts = vec![node_agent_runtime::runtime::Mount::new(&cover, "/proc", false)];
        spec.apparmor = AppArmor::Localhost("kontiki-test".to_owned());
        let id = node.runtime.start_container("p", spec).await.unwrap().id;
        let args = ["/demo", "write", "/tmp/denied", "x"].map(str::to_owned).into();
        let output = node.runtime.exec_sync("p", &id, args, TIMEOUT).await.unwrap().output;
        assert!(output.contains("Permission denied"), "{output}");
    }
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pods_stop_signal_replaces_the_images() {
    let node = node().await;
    node.pod("p").await;
    let mut spec = node.spec("main", &["sleep", "600"]).await;
    spec.stop_signal = Some("SIGKILL".to_owned());
    let id = node.runtime.start_container("p", spec.clone()).await.unwrap().id;
    node.wrote(&spec, "waiting").await;
    // The program answers SIGTERM with exit code 0.
    assert_eq!(node.runtime.stop_container("p", &id, TIMEOUT).await.unwrap().signal, Some(9));
    node.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_last_line_is_logged_as_partial() {
    let node = node().await;
    node.pod("p").await;
    let mut spec = node.spec("main", &["write", "/dev/stdout", "one\nno end"]).await;
    spec.partial_last_line = true;
    assert_eq!(node.run("p", &spec).await.1, "one\nno end");
    node.finish().await;
}
