# shellcheck shell=bash

# shellcheck source=chaos-tests/tests/guides/tls-server.sh
. "$TREE/chaos-tests/tests/guides/tls-server.sh"

local_cluster --single
kontiki image import "$IMAGES/nginx.tar" >/dev/null
kubectl create namespace wardle
certificate tls DNS:api.wardle.svc
tls_server wardle api <<'END'
location / { return 404; }
location = /apis/wardle.example.com/v1 {
  return 200 '{"apiVersion": "v1", "kind": "APIResourceList", "groupVersion": "wardle.example.com/v1",
    "resources": [{"name": "flunders", "singularName": "flunder", "kind": "Flunder", "namespaced": false, "verbs": ["list"]}]}';
}
location = /apis/wardle.example.com/v1/flunders {
  return 200 '{"apiVersion": "wardle.example.com/v1", "kind": "FlunderList", "metadata": {}, "items": [
    {"apiVersion": "wardle.example.com/v1", "kind": "Flunder", "metadata": {"name": "first", "creationTimestamp": "$time_iso8601"}}]}';
}
END

run_page how-to/aggregated-apis 'kind: APIService'
run_page how-to/aggregated-apis 'wardle-delegator'

kubectl -n wardle delete pod api
kubectl wait --for=condition=Available=False apiservice/v1.wardle.example.com --timeout=2m
run_page how-to/aggregated-apis 'kubectl get apiservice'
