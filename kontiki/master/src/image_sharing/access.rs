//! Decides which repositories a node may get from other nodes: those that its pods name.

use anyhow::{Context as _, Result, ensure};
use apimachinery::{
    facts::pod::MIRROR,
    view::{View as _, core::v1::Pod},
};
use kontiki_access::objects;
use kontiki_api::{
    image_reference::Reference,
    image_sharing::{Question, Survey},
};
use serde::Deserialize;
use serde_json::Value;

#[derive(Deserialize)]
struct PodList {
    items: Vec<Value>,
}

/// The repository that a survey is about. All its parts must agree, since only this one is checked.
pub(super) fn repository_of(survey: &Survey) -> Result<String> {
    let asked = match &survey.question {
        Question::Name(name) => Reference::parse(name)?.repository(),
        Question::Parts { repository, .. } => repository.clone(),
    };
    let is_consistent = survey.claim.as_ref().is_none_or(|claim| claim.repository == asked);
    ensure!(is_consistent, "the survey claims another repository than it asks about");
    Ok(asked)
}

/// The local replica is read first, which needs no quorum. It may not have a new pod yet, so a refusal rests on a consistent list.
pub(super) async fn may_read(kube: &kube::Client, node: &str, repository: &str) -> Result<bool> {
    kontiki_host::machine::check_name(node)?;
    for consistency in ["&resourceVersion=0", ""] {
        let path = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}{consistency}");
        let pods: PodList = objects::get(kube, &path).await.context("cannot list the node's pods")?;
        if pods.items.iter().any(|pod| names(Pod::of(pod), repository)) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn names(pod: Pod<'_>, repository: &str) -> bool {
    // A node writes its mirror pods itself.
    if pod.metadata().annotations().get(MIRROR).is_some() {
        return false;
    }

    let spec = pod.spec();
    let containers = spec.containers().iter().chain(spec.init_containers()).map(|container| container.image());
    let ephemeral = spec.ephemeral_containers().iter().map(|container| container.image());
    let volumes = spec.volumes().iter().map(|volume| volume.image().reference());
    let mut references = containers.chain(ephemeral).chain(volumes).filter_map(|image| Reference::parse(image).ok());
    references.any(|reference| reference.repository() == repository)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_gives_its_node_the_repositories_of_its_images_unless_it_is_a_mirror() {
        let spec = json!({
            "containers": [{"image": "web"}],
            "initContainers": [{"image": "r.test/init:1"}],
            "ephemeralContainers": [{"image": "r.test/debug:1"}],
            "volumes": [{"emptyDir": {}}, {"image": {"reference": "r.test/model:1"}}],
        });
        let pod = json!({"spec": spec});
        let mirror = json!({"metadata": {"annotations": {MIRROR: ""}}, "spec": spec});

        for own in ["docker.io/library/web", "r.test/init", "r.test/debug", "r.test/model"] {
            assert!(names(Pod::of(&pod), own) && !names(Pod::of(&mirror), own), "{own}");
        }
        for other in ["r.test/secret", "r.test", "r.test/init:1", ""] {
            assert!(!names(Pod::of(&pod), other), "{other}");
        }
    }

    #[test]
    fn a_survey_is_judged_by_what_it_asks_about() {
        let survey = |question: Value, claim: Value| {
            let survey = json!({"question": question, "repository": "r.test/own", "skip": [], "claim": claim, "fingerprints": []});
            repository_of(&serde_json::from_value(survey).unwrap()).ok()
        };
        assert_eq!(survey(json!({"name": "r.test/other:1"}), Value::Null).unwrap(), "r.test/other");

        let parts = json!({"parts": {"repository": "r.test/own", "parts": []}});
        let claim = json!({"repository": "r.test/other", "digest": "", "node": "", "failed": [], "isSlow": false});
        assert_eq!(survey(parts, claim), None);
    }
}
