//! Pulls over links that break, and from registries that fail for a while.

use std::{
    collections::HashSet,
    fs,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use node_agent_runtime::image::{Images, PullPolicy::Always};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use super::{
    Registry,
    model::{Fault, Model, directory, mark, open},
};
use crate::harness::TIMEOUT;

/// Carries a connection to `port`, until all connections together have received a multiple of `period` bytes.
async fn carry(mut near: TcpStream, port: u16, received: Arc<AtomicUsize>, period: usize) -> std::io::Result<()> {
    let mut far = TcpStream::connect(("127.0.0.1", port)).await?;
    let ((mut near_in, mut near_out), (mut far_in, mut far_out)) = (near.split(), far.split());
    let down = async {
        let mut buffer = vec![0; 16 << 10];
        while let read @ 1.. = far_in.read(&mut buffer).await? {
            if received.fetch_add(read, Ordering::Relaxed) % period + read >= period {
                break;
            }
            near_out.write_all(&buffer[..read]).await?;
        }
        Ok(())
    };
    tokio::select! {
        result = down => result,
        result = tokio::io::copy(&mut near_in, &mut far_out) => result.map(drop),
    }
}

#[tokio::test]
async fn an_image_crosses_a_link_that_breaks_twenty_times_with_little_more_than_its_bytes() {
    tls_provider::provider().install_default().ok();
    let (dir, size) = (directory(), 10 << 20);
    let registry = Registry::start(dir.path());
    registry.push("large:1", &vec![7; size], "whole").await;
    let (link, received) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::<AtomicUsize>::default());
    let (name, port, counter) = (format!("{}/large:1", link.local_addr().unwrap()), registry.port, received.clone());
    tokio::spawn(async move {
        while let Ok((near, _)) = link.accept().await {
            tokio::spawn(carry(near, port, counter.clone(), size / 20));
        }
    });
    let images = open(dir.path(), |_| {}).await.unwrap();
    let pulling = images.begin_pull(&name, Always, &[], None).unwrap();
    let image = pulling.finish().await.unwrap().image;
    assert!(fs::read(image.layers[0].join("tool")).unwrap() == vec![7; size]);
    let (received, progress) = (received.load(Ordering::Relaxed), pulling.progress());
    assert!(received <= size + size / 10 && progress.repeats >= 20, "{received} bytes; {progress}");
    assert!(progress.to_string().starts_with("10.0 of 10.0 MiB downloaded, 2 of 2 layers unpacked"), "{progress}");
    assert_eq!(unfinished(dir.path()), 0);
}

fn unfinished(dir: &Path) -> usize {
    fs::read_dir(dir.join("images/tmp/unfinished")).unwrap().count()
}

/// Tags an image whose upper layer is large enough for faults. Returns its name and its mark.
fn push_large(model: &Model, tag: &str) -> (String, String) {
    let content = format!("{tag} ").repeat(200_000);
    model.push(tag, &content, "linux");
    (format!("{}/app:{tag}", model.host), content)
}

#[tokio::test]
async fn a_layer_arrives_whatever_a_registry_makes_of_a_range() {
    let (dir, model) = (directory(), Model::start().await);
    let images = open(dir.path(), |settings| settings.progress_deadline = Duration::from_secs(3)).await.unwrap();
    for (tag, faults, starts) in [
        ("stall", vec![Fault::Stall(1000)], vec![0, 1000]),
        (
            "ignored",
            vec![Fault::End(1000), Fault::IgnoreRange(5000), Fault::IgnoreRange(usize::MAX)],
            vec![0, 1000, 5000],
        ),
        ("changed", vec![Fault::Rubbish(1000)], vec![0, 1000, 0]),
        ("refused", vec![Fault::End(1000), Fault::Status(416, 0)], vec![0, 1000, 0]),
        ("busy", vec![Fault::Status(503, 0), Fault::End(1000), Fault::Status(502, 0)], vec![0, 0, 1000, 1000]),
    ] {
        let (name, content) = push_large(&model, tag);
        model.inject(faults);
        assert!(mark(images.ensure(&name, Always, &[]).await) == content, "{tag}");
        assert_eq!(model.starts(), starts, "{tag}");
    }
}

#[tokio::test]
async fn retry_after_is_waited_for_or_left_to_the_caller() {
    let (dir, model) = (directory(), Model::start().await);
    let (images, (name, content)) = (open(dir.path(), |_| {}).await.unwrap(), push_large(&model, "1"));
    model.inject(vec![Fault::Status(429, 3600)]);
    let pulling = images.begin_pull(&name, Always, &[], None).unwrap();
    assert!(pulling.finish().await.unwrap_err().to_string().contains("retry after 3600 s"));
    assert_eq!(pulling.progress().retry_after, Duration::from_secs(3600));
    model.inject(vec![Fault::Status(429, 1)]);
    let began = Instant::now();
    assert!(mark(images.ensure(&name, Always, &[]).await) == content && began.elapsed() >= Duration::from_secs(1));
}

#[tokio::test]
async fn the_next_attempt_continues_after_a_sweep_and_a_restart() {
    let (dir, model) = (directory(), Model::start().await);
    let (name, content) = push_large(&model, "1");
    for (faults, expected) in [
        (vec![Fault::End(1000), Fault::Portal], "the manifest names"),
        (vec![Fault::IgnoreRange(1000)], "ignores Range requests"),
        (vec![Fault::End(1000), Fault::Status(404, 0)], "not found"),
    ] {
        let images = open(dir.path(), |_| {}).await.unwrap();
        model.inject(faults);
        let error = images.ensure(&name, Always, &[]).await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert_eq!(images.collect(&HashSet::new()).await.unwrap(), 0);
    }
    drop((model.requests(), model.starts()));
    let images = open(dir.path(), |_| {}).await.unwrap();
    assert!(mark(images.ensure(&name, Always, &[]).await) == content);
    assert_eq!((model.requests().len(), model.starts()), (2, vec![2000]), "one HEAD, and the rest of one layer");
}

#[tokio::test]
async fn a_registry_continues_what_its_mirror_began() {
    let (dir, mirror, origin) = (directory(), Model::start().await, Model::start().await);
    let (images, (name, content)) = (open(dir.path(), |_| {}).await.unwrap(), push_large(&origin, "1"));
    push_large(&mirror, "1");
    let text = format!("mirrors: {{'*': {{endpoint: ['http://{}']}}}}", mirror.host);
    fs::write(dir.path().join("registries.yaml"), text).unwrap();
    mirror.inject(vec![Fault::End(1000), Fault::Status(503, 0)]);
    assert!(mark(images.ensure(&name, Always, &[]).await) == content);
    assert_eq!((mirror.starts(), origin.starts()), (vec![0, 1000], vec![1000]));
}

#[tokio::test]
async fn two_names_of_an_image_share_one_download() {
    let (dir, model) = (directory(), Model::start().await);
    let (images, (name, content)) = (open(dir.path(), |_| {}).await.unwrap(), push_large(&model, "1"));
    let pinned = format!("{}/app@{}", model.host, model.push("1", &content, "linux"));
    let (first, second) = tokio::join!(images.ensure(&name, Always, &[]), images.ensure(&pinned, Always, &[]));
    assert!(mark(first) == content && mark(second) == content);
    assert_eq!(model.requests().iter().filter(|request| request.starts_with("GET")).count(), 5);
}

async fn snapshots_after_discarding(images: &Images, dir: &Path) -> usize {
    images.discard_unfinished(Duration::ZERO).await.unwrap();
    images.collect(&HashSet::new()).await.unwrap();
    fs::read_dir(dir.join("images/snapshots")).unwrap().count()
}

#[tokio::test]
async fn a_short_disk_gets_back_what_no_running_pull_needs() {
    let (dir, model) = (directory(), Model::start().await);
    let (images, (name, _)) = (open(dir.path(), |_| {}).await.unwrap(), push_large(&model, "1"));
    model.inject(vec![Fault::Stall(1000)]);
    let pulling = images.begin_pull(&name, Always, &[], None).unwrap();
    let meanwhile = async {
        testing::eventually(TIMEOUT, async || (pulling.progress().unpacked == 1).then_some(()).ok_or("no layer")).await;
        snapshots_after_discarding(&images, dir.path()).await
    };
    tokio::select! {
        _ = pulling.finish() => panic!("it was to stall"),
        snapshots = meanwhile => assert_eq!((snapshots, unfinished(dir.path())), (2, 1)),
    }
    drop(pulling);
    assert_eq!((snapshots_after_discarding(&images, dir.path()).await, unfinished(dir.path())), (1, 0));
}
