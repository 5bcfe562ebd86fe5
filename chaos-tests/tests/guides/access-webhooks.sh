# shellcheck shell=bash
# Machines: m1

# shellcheck source=chaos-tests/tests/guides/tls-server.sh
. "$TREE/chaos-tests/tests/guides/tls-server.sh"

certificate tls IP:10.0.0.1
certificate master DNS:m1
for hook in tokens access events; do
	print_page how-to/access-webhooks 'kind: Config' auth.example.com/authenticate "10.0.0.1:8443/$hook" >"$hook.yaml"
done
print_page how-to/access-webhooks 'audit-policy-file' >config.yaml
echo '{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata, users: [alice]}]}' >audit.yaml
tar -c ./*.yaml ca.crt master.* | on_machine m1 'mkdir /etc/kontiki; tar -xC /etc/kontiki'

installed_cluster
on_machine m1 "kontiki image import $IMAGES/nginx.tar"
tls_server default hooks 'hostNetwork: true' <<'END'
location /tokens {
  set $result '"authenticated": false';
  if ($http_x_body ~ '"token":"sesame"') { set $result '"authenticated": true, "user": {"username": "alice", "groups": ["dev"]}'; }
  return 200 '{"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "status": {$result}}';
}
location /access {
  set $allowed false;
  if ($http_x_body ~ '"resource":"pods"') { set $allowed true; }
  return 200 '{"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "status": {"allowed": $allowed}}';
}
location /events { return 200; }
END

eventually kubectl get configmap kube-root-ca.crt
field configmap/kube-root-ca.crt '.data.ca\.crt' >cluster-ca.crt
TOKEN=sesame FAILS=secrets run_page how-to/access-webhooks 'auth whoami'
