//! A service account token Secret is filled in, and is deleted with its account.

use std::time::Duration;

use serde_json::{Value, json};
use testing::eventually;

use crate::fixture::{Fixture, NODE_GRACE_LONG};

const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const SOON: Duration = Duration::from_secs(60);

/// Whom the API server takes the holder of a token for.
async fn holder(cluster: &Fixture, token: &str) -> Value {
    let review = json!({"spec": {"token": token}});
    let review = cluster.post("/apis/authentication.k8s.io/v1/tokenreviews", &review).await;
    review["status"]["user"]["username"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_secret_is_filled_in_and_goes_with_its_account() {
    let cluster = Fixture::start(NODE_GRACE_LONG, &[]).await;
    cluster.post(ACCOUNTS, &json!({"metadata": {"name": "bot"}, "secrets": [{"name": "first"}, {"name": "x"}]})).await;
    let secret = |name: &str, account: &str| {
        let annotations = json!({"kubernetes.io/service-account.name": account});
        json!({"metadata": {"name": name, "annotations": annotations}, "type": "kubernetes.io/service-account-token"})
    };
    for name in ["first", "second"] {
        cluster.post(SECRETS, &secret(name, "bot")).await;
    }
    let token = async |name: &str| {
        let path = format!("{SECRETS}/{name}");
        let data = eventually(SOON, async || match cluster.get(&path).await["data"].take() {
            Value::Null => Err("nothing yet"),
            data => Ok(data),
        })
        .await;
        let text = |key: &str| {
            let k8s_openapi::ByteString(bytes) = serde_json::from_value(data[key].clone()).unwrap();
            String::from_utf8(bytes).unwrap()
        };
        assert_eq!((text("ca.crt"), text("namespace")), (cluster.ca.clone(), "default".to_owned()));
        text("token")
    };
    let (first, second) = (token("first").await, token("second").await);
    assert_eq!(holder(&cluster, &first).await, "system:serviceaccount:default:bot");
    cluster.quiet_for(Duration::from_secs(1)).await;

    let refused = async |token: &str| {
        eventually(SOON, async || match holder(&cluster, token).await {
            Value::Null => Ok(()),
            user => Err(user),
        })
        .await;
    };
    cluster.delete(&format!("{SECRETS}/first")).await;
    refused(&first).await;
    eventually(SOON, async || {
        let account = cluster.get(&format!("{ACCOUNTS}/bot")).await;
        if account["secrets"] == json!([{"name": "x"}]) { Ok(()) } else { Err(account) }
    })
    .await;
    assert_eq!(holder(&cluster, &second).await, "system:serviceaccount:default:bot");

    cluster.post(SECRETS, &secret("orphan", "nobody")).await;
    cluster.gone(&format!("{SECRETS}/orphan")).await;
    cluster.delete(&format!("{ACCOUNTS}/bot")).await;
    cluster.gone(&format!("{SECRETS}/second")).await;
    refused(&second).await;
}
