# shellcheck shell=bash

# shellcheck source=chaos-tests/tests/guides/tls-server.sh
. "$TREE/chaos-tests/tests/guides/tls-server.sh"

local_cluster --single
kontiki image import "$IMAGES/nginx.tar" >/dev/null
kubectl create namespace policy
certificate tls DNS:tags.policy.svc
tls_server policy tags <<'END'
location /validate {
  set $verdict '"allowed": true';
  if ($http_x_body ~ ':latest"') { set $verdict '"allowed": false, "status": {"message": "the tag latest is not allowed"}'; }
  if ($http_x_body ~ '"request":\{"uid":"([^"]+)"') { set $uid $1; }
  return 200 '{"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": {"uid": "$uid", $verdict}}';
}
END

run_page how-to/webhooks 'kind: ValidatingWebhookConfiguration'
eventually refused 'denied the request' kubectl run web --image=nginx:latest --dry-run=server
FAILS=latest run_page how-to/webhooks 'kubectl run web'
kubectl run web --image=kontiki.io/demo:1
