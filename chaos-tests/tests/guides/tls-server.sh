# shellcheck shell=bash
# An HTTPS server in a pod, which stands in for a user's webhook or API server. Guides source this file.

# certificate NAME ALTERNATIVE_NAME: writes NAME.crt, NAME.key and the ca.crt that has signed them.
certificate() {
	local new=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes)
	[ -e ca.crt ] || "${new[@]}" -subj /CN=ca -keyout ca.key -out ca.crt 2>/dev/null
	"${new[@]}" -subj "/CN=$1" -keyout "$1.key" -out "$1.crt" -CA ca.crt -CAkey ca.key \
		-addext basicConstraints=CA:FALSE -addext "subjectAltName=$2" 2>/dev/null
}

# tls_server NAMESPACE NAME [FIELDS OF THE POD]: runs nginx with tls.crt on port 8443, behind a Service on port 443.
# Standard input has nginx's locations. They find the request's body in $http_x_body, since nginx reads a body only to pass it on.
tls_server() {
	cat >server.conf <<-END
		server {
		  listen 8443 ssl;
		  ssl_certificate /etc/nginx/conf.d/tls.crt;
		  ssl_certificate_key /etc/nginx/conf.d/tls.key;
		  client_body_buffer_size 1m;
		  location / { proxy_pass http://unix:/tmp/inner.sock; proxy_set_header X-Body \$request_body; }
		}
		server {
		  listen unix:/tmp/inner.sock;
		  large_client_header_buffers 2 1m;
		  default_type application/json;
		  $(cat)
		}
	END
	kubectl -n "$1" create secret generic "$2" --from-file=server.conf --from-file=tls.crt --from-file=tls.key
	eventually kubectl -n "$1" get serviceaccount default
	create <<<"{apiVersion: v1, kind: Pod, metadata: {namespace: $1, name: $2, labels: {app: $2}}, spec: {${3:+$3,}
    terminationGracePeriodSeconds: 0, volumes: [{name: files, secret: {secretName: $2}}],
    containers: [{name: nginx, image: 'nginx:1', volumeMounts: [{name: files, mountPath: /etc/nginx/conf.d}],
      readinessProbe: {tcpSocket: {port: 8443}, periodSeconds: 1}}]}}"
	kubectl -n "$1" expose pod "$2" --port=443 --target-port=8443
	kubectl -n "$1" wait "pod/$2" --for=condition=Ready --timeout=2m
}
