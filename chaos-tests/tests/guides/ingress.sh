# shellcheck shell=bash

local_cluster --single
run_page how-to/ingress '$ kubectl create deployment hello'

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=secure.test -keyout secure.key -out secure.crt 2>/dev/null
run_page how-to/ingress '$ kubectl create secret tls'
same "$(curl -s -o /dev/null -w '%{http_code}' -H 'Host: secure.test' "http://$ADDRESS/")" 308

FAILS='kontiki why' run_page how-to/ingress '$ kontiki why ingress/typo'

kubectl create namespace blog
kubectl -n blog create ingress hello --rule='hello.test/*=hello:80'
run_page how-to/ingress '$ kubectl patch hostclaim'
eventually eval 'kubectl get hostclaim hello.test | grep "Held by blog"'
