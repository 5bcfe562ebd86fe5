//! One admission policy and one webhook for all histories. A label of the namespace says what each does there.
//!
//! The value `CREATE.pods` refuses that request, and `CREATE.pods.1` only for a name that ends in `-1`. The webhook also
//! knows the values of [`mutation`]. Neither touches the history's own requests.

use std::{
    fs,
    io::{self, BufReader, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream},
    path::Path,
    sync::Arc,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rustls::{
    ServerConfig, ServerConnection, StreamOwned,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use serde_json::{Value, json};

use super::actions::post;
use crate::{
    catalog::text,
    error::{Error, Result, in_file},
    http,
    server::Server,
    users::ADMINISTRATOR,
};

pub(super) const POLICY_LABEL: &str = "policy";
pub(super) const WEBHOOK_LABEL: &str = "webhook";

/// The resource whose new objects this value of the label changes, and the JSON patch.
fn mutation(rule: &str) -> Option<(&'static str, Value)> {
    let add = |path: &str, value: Value| json!([{ "op": "add", "path": path, "value": value }]);
    Some(match rule {
        "label-pods" => ("pods", add("/metadata/labels/injected", json!("yes"))),
        "inject-sidecar" => ("pods", add("/spec/containers/-", json!({ "name": "sidecar", "image": "proxy" }))),
        "unselect-pods" => ("pods", add("/metadata/labels/app", json!("other"))),
        "label-claims" => ("persistentvolumeclaims", add("/metadata/labels/injected", json!("yes"))),
        "label-revisions" => ("controllerrevisions", add("/metadata/labels/injected", json!("yes"))),
        "label-replicasets" => ("replicasets", add("/metadata/labels/injected", json!("yes"))),
        "change-replicasets" => ("replicasets", add("/spec/template/spec/hostname", json!("injected"))),
        "suspend-jobs" => ("jobs", add("/spec/suspend", json!(true))),
        _ => return None,
    })
}

pub(super) struct Webhook {
    pub(super) listener: TcpListener,
    port: u16,
    tls: Arc<ServerConfig>,
}

impl Webhook {
    /// Listens with the API server's certificate, and configures the webhook and the policy.
    pub(super) fn install(api: &mut Server, pki: &Path) -> Result<Self> {
        let read = |name: &str| fs::read(pki.join(name)).map_err(in_file(pki.join(name)));
        let chain = CertificateDer::pem_slice_iter(&read("apiserver.crt")?).flatten().collect();
        let key = PrivateKeyDer::from_pem_slice(&read("apiserver.key")?);
        let key = key.map_err(|error| Error::Webhook(io::Error::other(error)))?;
        let builder = ServerConfig::builder_with_provider(Arc::new(tls_provider::provider()));
        let tls = builder.with_safe_default_protocol_versions()?.with_no_client_auth().with_single_cert(chain, key)?;

        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(Error::Webhook)?;
        let port = listener.local_addr().map_err(Error::Webhook)?.port();
        let client = json!({ "url": format!("https://127.0.0.1:{port}/"), "caBundle": STANDARD.encode(read("cluster-ca.crt")?) });
        for (resource, object) in configuration(&client) {
            api.require(&post(&format!("/apis/admissionregistration.k8s.io/v1/{resource}"), object))?;
        }
        Ok(Self { listener, port, tls: Arc::new(tls) })
    }

    /// Ends a wait for the next connection.
    pub(super) fn wake(&self) {
        drop(TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)));
    }

    /// Responds until the connection ends. `rule_in` returns the value of a namespace's label.
    pub(super) fn serve(&self, socket: TcpStream, rule_in: impl Fn(&str) -> String) -> io::Result<()> {
        socket.set_nodelay(true)?;
        let session = ServerConnection::new(self.tls.clone()).map_err(io::Error::other)?;
        let mut stream = BufReader::new(StreamOwned::new(session, socket));
        loop {
            let review: Value = serde_json::from_slice(&http::read_request(&mut stream)?)?;
            let response = respond(&review["request"], &rule_in(text(&review["request"]["namespace"])));
            let body =
                json!({ "apiVersion": review["apiVersion"], "kind": review["kind"], "response": response }).to_string();

            let head = format!("HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
            stream.get_mut().write_all(format!("{head}\r\n\r\n{body}").as_bytes())?;
            stream.get_mut().flush()?;
        }
    }
}

fn respond(request: &Value, rule: &str) -> Value {
    let operation = text(&request["operation"]);
    let resource = text(&request["resource"]["resource"]);
    let suffix = text(&request["name"]).rsplit('-').next().unwrap_or_default();
    let is_refused = rule == format!("{operation}.{resource}") || rule == format!("{operation}.{resource}.{suffix}");

    let mut response = json!({ "uid": request["uid"], "allowed": !is_refused });
    if let Some((mutated, patch)) = mutation(rule)
        && (operation, resource) == ("CREATE", mutated)
    {
        response["patchType"] = "JSONPatch".into();
        response["patch"] = STANDARD.encode(patch.to_string()).into();
    }
    response
}

fn configuration(client: &Value) -> [(&'static str, Value); 3] {
    let rules = json!([{
        "apiGroups": ["", "apps", "batch"],
        "apiVersions": ["v1"],
        "operations": ["CREATE", "UPDATE", "DELETE"],
        "resources": ["pods", "persistentvolumeclaims", "replicasets", "controllerrevisions", "jobs"],
    }]);
    let with_label = |key: &str| json!({ "matchExpressions": [{ "key": key, "operator": "Exists" }] });
    let from_controllers =
        json!([{ "name": "controllers", "expression": format!("request.userInfo.username != '{ADMINISTRATOR}'") }]);

    let request = "request.operation + '.' + request.resource.resource";
    let suffix = "(has(request.name) ? request.name.substring(request.name.lastIndexOf('-') + 1) : '')";
    let expression =
        format!("!(namespaceObject.metadata.labels.{POLICY_LABEL} in [{request}, {request} + '.' + {suffix}])");
    let policy = json!({
        "matchConstraints": { "resourceRules": rules, "namespaceSelector": with_label(POLICY_LABEL) },
        "matchConditions": from_controllers,
        "validations": [{ "expression": expression }],
    });
    let binding = json!({ "policyName": "histories", "validationActions": ["Deny"] });
    let webhook = json!({
        "name": "histories.example.com",
        "clientConfig": client,
        "rules": rules,
        "namespaceSelector": with_label(WEBHOOK_LABEL),
        "matchConditions": from_controllers,
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "timeoutSeconds": 30,
    });

    let metadata = json!({ "name": "histories" });
    [
        ("validatingadmissionpolicies", json!({ "metadata": metadata, "spec": policy })),
        ("validatingadmissionpolicybindings", json!({ "metadata": metadata, "spec": binding })),
        ("mutatingwebhookconfigurations", json!({ "metadata": metadata, "webhooks": [webhook] })),
    ]
}
