# shellcheck shell=bash

local_cluster --single
create <<END
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: pools.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: pools, kind: Pool}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
$(print_page how-to/validation-rules 'x-kubernetes-validations' | sed 's/^/          /')
END
eventually kubectl get pools
FAILS=apply run_page how-to/validation-rules 'kubectl apply'
create <<<'{apiVersion: example.com/v1, kind: Pool, metadata: {name: db}, spec: {min: 3, max: 3}}'
