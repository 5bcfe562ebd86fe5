//! The group certificates.k8s.io.

use apiserver::UserInfo;
use http::Method;
use serde_json::json;

use super::{Case, named, yaml};
use crate::harness::{Fixture, SOON};

pub(super) const CASES: &[Case] = &[Case {
    path: "certificates.k8s.io/v1/namespaces/default/podcertificaterequests",
    object: "spec: {signerName: example.com/serving, podName: p, podUID: u, serviceAccountName: s, serviceAccountUID: u, nodeName: a, nodeUID: u, stubPKCS10Request: MH8wMwIBADAAMCowBQYDK2VwAyEAaOvdb5QXUW+MSChqE1W+wPU/YZu4Nb27arkvXFGFT6+gADAFBgMrZXADQQBwqhHOA5MyOhjMlJ2U3bMVc1VMXBByIhU3VSzGykPuw9rAq8/Uc+SpbL/kRMFdFdBQdBVP7aqgO4Oyece63EQH}",
    filled: &[("/spec/maxExpirationSeconds", "86400")],
    columns: "Name PodName ServiceAccountName NodeName SignerName State Age",
    status: "{conditions: [{type: Denied, status: 'True', reason: Refused, message: '', lastTransitionTime: '2026-01-01T00:00:00Z'}]}",
    bad: (
        "spec: {signerName: example.com/serving, podName: p, podUID: u, serviceAccountName: s, serviceAccountUID: u, nodeName: a, nodeUID: u}",
        "PodCertificateRequest.certificates.k8s.io \"bad\" is invalid: spec.stubPKCS10Request: Required value: must not be empty",
    ),
}];

#[tokio::test(flavor = "multi_thread")]
async fn only_its_signer_resolves_a_pod_certificate_request() {
    const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
    let (api, case) = (Fixture::start().await, &CASES[0]);
    let role = "rules: [{apiGroups: [certificates.k8s.io], resources: [podcertificaterequests/status], verbs: [patch]}, \
        {apiGroups: [certificates.k8s.io], resources: [signers], resourceNames: ['example.com/*'], verbs: [sign]}]";
    api.post(&format!("{RBAC}/clusterroles"), &named(role, "signer")).await.expect(201);
    let binding = "{roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: signer}, \
        subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: signer}]}";
    api.post(&format!("{RBAC}/clusterrolebindings"), &named(binding, "signer")).await.expect(201);
    for (domain, code, expected) in [("example.com", 200, "Denied"), ("example.org", 422, "is not permitted to")] {
        let request = named(&case.object.replace("example.com", domain), domain);
        api.post(&format!("/apis/{}", case.path), &request).await.expect(201);
        let (path, denial) = (format!("/apis/{}/{domain}/status", case.path), json!({ "status": yaml(case.status) }));
        let body = testing::eventually(SOON, async || {
            let user = Some(UserInfo::new("signer", Vec::<String>::new()));
            let response = api.send_as(user, Method::PATCH, &path, "application/merge-patch+json", &denial).await;
            if response.code == 403 { Err(response.text()) } else { Ok(response.expect(code)) }
        })
        .await;
        assert!(body.to_string().contains(expected), "{body}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_malformed_stub_or_chain_is_refused() {
    const TIME: &str = "2026-01-01T00:00:00Z";
    let (api, case) = (Fixture::start().await, &CASES[0]);
    let (path, mut request) = (format!("/apis/{}", case.path), named(case.object, "bad"));
    request["spec"]["stubPKCS10Request"] = json!("MAA=");
    assert!(api.post(&path, &request).await.refusal(422).contains("PKCS#10"));
    api.post(&path, &named(case.object, "one")).await.expect(201);
    let issued = json!({ "status": {
        "conditions": [{ "type": "Issued", "status": "True", "reason": "Issued", "lastTransitionTime": TIME }],
        "certificateChain": "text", "notBefore": TIME, "beginRefreshAt": TIME, "notAfter": TIME,
    } });
    assert!(api.merge(&format!("{path}/one/status"), &issued).await.refusal(422).contains("X.509"));
}
