# shellcheck shell=bash
# Machines: m1

# Pebble, a CA for tests, stands in for Let's Encrypt. It runs on the machine's router, with a DNS server of its own.
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble -keyout pebble.key -out pebble.crt \
	-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:10.0.0.254 2>/dev/null
echo '{"pebble": {"listenAddress": "10.0.0.254:14000", "managementListenAddress": "10.0.0.254:15000",
	"certificate": "pebble.crt", "privateKey": "pebble.key", "httpPort": 80, "certificateValidityPeriod": 7776000}}' >pebble.json
pebble-challtestsrv -dns01=127.0.0.1:8053 -management=127.0.0.1:8055 -http01= -https01= -tlsalpn01= -defaultIPv4= -defaultIPv6= >dns.log 2>&1 &
PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 pebble -config=pebble.json -dnsserver=127.0.0.1:8053 >pebble.log 2>&1 &
eventually curl -fsS --cacert pebble.crt -o root.crt https://10.0.0.254:15000/roots/0

add_record() { eventually curl -fsS --data "{\"host\": \"$1\", \"addresses\": [\"10.0.0.1\"]}" http://127.0.0.1:8055/add-a; }
printf '%s\n' "cacert = $WORK/root.crt" 'resolve = hello.example.com:443:10.0.0.1' >.curlrc

print_page how-to/https 'acme-agree-tos' letsencrypt https://10.0.0.254:14000/dir | on_machine m1 'install -D -m 600 /dev/stdin /etc/kontiki/config.yaml'
installed_cluster --acme-ca-file "$WORK/pebble.crt"
demo_application hello

add_record hello.example.com
run_page how-to/https '$ kubectl get acmecertificates'

FAILS='kontiki why' run_page how-to/https '$ kontiki why ingress/blog'
add_record blog.example.com
run_page how-to/https '$ kubectl annotate --overwrite'
