//! Tests of rates and formats, on made-up samples.

use jiff::Timestamp;
use node_agent_runtime::cgroup::Statistics;
use node_agent_runtime::runtime::Stats;

use super::sample::{ContainerSample, OomKills, PodSample, Rate, Usage};
use super::*;
use crate::node::eviction::ContainerDiskUsage;

const NET_DEV: &str = "Inter-|   Receive  |  Transmit\n face |bytes packets\n\
    lo: 9 9 0 0 0 0 0 0 9 9 0 0 0 0 0 0\n  eth0: 100 2 3 4 0 0 0 0 500 6 7 8 0 0 0 0\n\
    kt0123456789ab: 1 1 0 0 0 0 0 0 1 1 0 0 0 0 0 0\n";

/// A sample `second` seconds after `origin`, of a pod that started at `started` and has used so much CPU time.
fn sample(origin: Instant, second: u32, started: i64, cpu_millis: u64) -> Sample {
    let usage = |id: &str, started: Option<Timestamp>| {
        let basic = Stats { cpu_nanos: cpu_millis * 1_000_000, memory_working_set: 4096, ..Stats::default() };
        let cgroup = Statistics { id: id.to_owned(), basic, cpu_limit: Some(250), ..Statistics::default() };
        Usage { cgroup, read_at: origin + Duration::from_secs(second.into()), started, rate: None }
    };
    let started = Some(Timestamp::from_second(1000 + started).unwrap());
    let container =
        ContainerSample { name: "c".into(), id: "ab".into(), image: "a\"b".into(), usage: usage("/pod/ab", started) };
    let pod = PodSample {
        namespace: "shop".into(),
        name: "web".into(),
        uid: "u".into(),
        usage: usage("/pod", started),
        interfaces: network::parse(NET_DEV),
        containers: vec![container],
    };
    let time = Timestamp::from_second(1000 + i64::from(second)).unwrap();
    let (names, container) = (["shop", "web"].map(String::from), ["c", "a\"b", "ab"].map(String::from));
    let oom_kills = vec![OomKills { cgroup: "/pod/ab".into(), pod: names, container, count: 2 }];
    Sample { time, node: usage("/", None), interfaces: Vec::new(), pods: vec![pod], oom_kills }
}

#[test]
fn a_rate_is_taken_from_the_latest_reading_that_is_old_enough() {
    let (origin, mut rates) = (Instant::now(), Rates::default());
    for (second, cpu_millis, expected) in [
        (0, 1000, None),
        // A burst is spread over a whole window, however often somebody asks.
        (5, 1150, None),
        (10, 1150, None),
        (15, 1150, Some((10, 15))),
        (21, 7550, Some((400, 16))),
        (35, 11150, Some((500, 20))),
        // The counter begins again.
        (40, 10, None),
        (55, 15010, Some((1000, 15))),
    ] {
        let mut sample = sample(origin, second, -500, cpu_millis);
        rates.fill_in(&mut sample);
        let expected = expected
            .map(|(millis, window)| Rate { nano_cores: millis * 1_000_000, window: Duration::from_secs(window) });
        assert_eq!((sample.node.rate, sample.pods[0].containers[0].usage.rate), (expected, expected), "{second}");
    }
}

#[test]
fn a_young_container_has_the_average_since_its_start() {
    let mut sample = sample(Instant::now(), 16, 0, 4000);
    Rates::default().fill_in(&mut sample);
    let expected = Rate { nano_cores: 250_000_000, window: Duration::from_secs(16) };
    assert_eq!((sample.node.rate, sample.pods[0].containers[0].usage.rate), (None, Some(expected)));
}

#[test]
fn the_agents_own_usage_is_read_whatever_its_name() {
    let stat = "7 (a) b) S 1 7 7 0 -1 4194560 900 0 0 0 150 50 9 9 20 0 3";
    let usage = super::sample::process_usage(stat, "VmRSS:\t 9000 kB\nRssAnon:\t 2048 kB\n");
    assert_eq!(usage, (2_000_000_000, 2 << 20));
}

#[test]
fn the_formats_have_the_kubelets_names() {
    let mut sample = sample(Instant::now(), 8, -8, 2500);
    Rates::default().fill_in(&mut sample);
    let amounts = capacity::amounts(&std::env::temp_dir());
    let containers = [("c".to_owned(), ContainerDiskUsage { written: 7, logs: 2 })].into();
    let disk = PodDiskUsage { time: sample.time, total: 9, containers, volumes: BTreeMap::new() };
    let disks = Disks::from([("u".to_owned(), disk)]);

    let text = prometheus::resource(&sample) + &prometheus::cadvisor(&sample, &amounts, &disks);
    let labels = r#"container="c",id="/pod/ab",image="a\"b",name="ab",namespace="shop",pod="web""#;
    for line in [
        "# TYPE node_cpu_usage_seconds_total counter",
        "node_cpu_usage_seconds_total 2.5 1008000",
        r#"container_memory_working_set_bytes{container="c",namespace="shop",pod="web"} 4096 1008000"#,
        r#"container_start_time_seconds{container="c",namespace="shop",pod="web"} 992 1008000"#,
        &format!("container_cpu_usage_seconds_total{{{labels},cpu=\"total\"}} 2.5 1008000"),
        &format!("container_spec_cpu_quota{{{labels}}} 25000 1008000"),
        &format!("container_oom_events_total{{{labels}}} 2 1008000"),
        &format!("container_fs_usage_bytes{{{labels}}} 7 1008000"),
    ] {
        assert!(text.lines().any(|one| one == line), "{line}\n{text}");
    }
    let transmitted = Vec::from_iter(text.lines().filter(|line| line.starts_with("container_network_transmit_bytes")));
    assert!(matches!(transmitted[..], [line] if line.ends_with("interface=\"eth0\"} 500 1008000")), "{text}");

    let pod = &summary::document("n1", &sample, &amounts, Some(&disks))["pods"][0];
    assert_eq!(pod["containers"][0]["cpu"]["usageNanoCores"], 156_250_000);
    assert_eq!(pod["containers"][0]["logs"]["usedBytes"], 2);
    assert_eq!(pod["network"]["rxBytes"], 100);
    assert!(summary::document("n1", &sample, &amounts, None)["pods"][0]["network"].is_null());
}
