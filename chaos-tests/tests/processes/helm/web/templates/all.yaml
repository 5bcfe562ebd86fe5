apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
data:
  words: {{ toJson .Values.words | quote }}
  revision: {{ .Release.Revision | quote }}
  {{- if eq .Values.mode "Invalid" }}
  "no key": refused by the API
  {{- end }}
{{- if .Values.clusterRole }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Name }}
{{- end }}
