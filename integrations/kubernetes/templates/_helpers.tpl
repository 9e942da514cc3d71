{{- define "ashlar.plugin" -}}
name: plugin
image: {{ required "set image to Ashlar's OCI image in your registry" .Values.image | quote }}
args: [csi, --config, /config/csi.toml, --log, {{ quote .Values.log }}]
resources:
  requests: {cpu: 10m, memory: 32Mi}
{{- end }}

{{- define "ashlar.pullSecrets" -}}
imagePullSecrets: [{{ range .Values.imagePullSecrets }}{name: {{ quote . }}}, {{ end }}]
{{- end }}

{{- define "ashlar.unprivileged" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The configuration is an annotation of the pod, so that changing it replaces the pod. */}}
{{- define "ashlar.configVolume" -}}
name: config
downwardAPI:
  items:
    - path: csi.toml
      fieldRef: {fieldPath: "metadata.annotations['csi.ashlar.io/config']"}
{{- end }}
