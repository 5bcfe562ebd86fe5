# shellcheck shell=bash

# define KIND PLURAL SCOPE: stands in for a CRD of Gateway API, without its schema.
define() {
	create <<<"{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
	  metadata: {name: $2.gateway.networking.k8s.io, annotations: {api-approved.kubernetes.io: 'unapproved, for a test'}},
	  spec: {group: gateway.networking.k8s.io, scope: $3, names: {kind: $1, plural: $2}, versions: [{name: v1, served: true, storage: true,
	    subresources: {status: {}}, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}"
}

local_cluster --single
define GatewayClass gatewayclasses Cluster
define Gateway gateways Namespaced
define HTTPRoute httproutes Namespaced
demo_application hello
eventually kubectl get gatewayclass kontiki

print_page how-to/gateway-api 'kind: HTTPRoute' >gateway.yaml
run_page how-to/gateway-api '$ kubectl apply -f gateway.yaml'
FAILS='kontiki why' run_page how-to/gateway-api '$ kontiki why httproute/hello'
