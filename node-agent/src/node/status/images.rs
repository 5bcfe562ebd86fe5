//! `status.images` of the Node, by which the scheduler prefers nodes that have a pod's images.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::ContainerImage;
use node_agent_runtime::image::Image;

/// The kubelet's limits.
const IMAGES_MAX: usize = 50;
const NAMES_MAX: usize = 5;

/// The largest images, each with its digests and then its tags. The order is stable, so that no patch is sent for nothing.
pub(super) fn largest(images: &[Arc<Image>]) -> Vec<ContainerImage> {
    let mut by_id: BTreeMap<_, BTreeSet<(bool, &String)>> = BTreeMap::new();
    for image in images {
        let names = image.repo_digest.iter().chain([&image.reference]);
        let known = by_id.entry((Reverse(image.size), &image.id)).or_default();
        known.extend(names.map(|name| (!name.contains('@'), name)));
    }
    let listed = by_id.into_iter().take(IMAGES_MAX).map(|((Reverse(size), _), names)| ContainerImage {
        names: Some(names.into_iter().take(NAMES_MAX).map(|(_, name)| name.clone()).collect()),
        // The API omits a zero.
        size_bytes: i64::try_from(size).ok().filter(|size| *size > 0),
    });
    listed.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_agent_runtime::image::ImageConfig;

    fn image(reference: &str, size: u64) -> Arc<Image> {
        let (id, repo_digest) = (format!("sha256:{size}"), Some(format!("r@sha256:{size}")));
        let (config, layers) = (ImageConfig::default(), Vec::new());
        Arc::new(Image { reference: reference.to_owned(), id, repo_digest, size, config, layers })
    }

    #[test]
    fn the_fifty_largest_images_are_listed_once_each() {
        let mut images: Vec<_> = (1..=60).map(|size| image(&format!("r:{size}"), size)).collect();
        images.push(image("r:latest", 60));
        let listed = largest(&images);
        assert_eq!(listed[0].names.as_deref().unwrap(), ["r@sha256:60", "r:60", "r:latest"]);
        assert_eq!((listed.len(), listed[49].size_bytes), (50, Some(11)));
    }
}
