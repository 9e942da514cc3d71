{{- $sidecars := dict "attacher" list "resizer" (list "--handle-volume-inuse-error=false") }}
{{- $_ := set $sidecars "provisioner" (list "--default-fstype=ext4" "--extra-create-metadata" "--strict-topology" (printf "--enable-capacity=%t" .Values.storageCapacity) "--capacity-ownerref-level=2") }}
{{- if .Values.snapshots }}
{{- $_ := set $sidecars "snapshotter" (list "--extra-create-metadata" (printf "--feature-gates=CSIVolumeGroupSnapshot=%t" (not (empty .Values.groupType)))) }}
{{- else if .Values.groupType }}
{{- fail "groupType needs snapshots=true" }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-controller
  namespace: {{ .Release.Namespace }}
spec:
  # The plugin's locks are in its process.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/name: {{ .Release.Name }}-controller}
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ .Release.Name }}-controller}
      annotations:
        csi.ashlar.io/config: |
          socket = "/csi/csi.sock"
          controller = true
          failover = {{ .Values.failover }}
          topology = {{ not (empty .Values.zones) }}
    spec:
      serviceAccountName: {{ .Release.Name }}-controller
      priorityClassName: system-cluster-critical
      nodeSelector: {kubernetes.io/os: linux}
      {{- include "ashlar.pullSecrets" . | nindent 6 }}
      # No volume can leave a dead node while the controller is on it.
      tolerations:
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 15}
        - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 15}
      securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532}
      containers:
        - {{ include "ashlar.plugin" . | indent 10 | trim }}
          {{- include "ashlar.unprivileged" . | nindent 10 }}
          envFrom:
            - secretRef: {name: {{ quote .Values.credentialSecret }}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: config, mountPath: /config}
          {{- if .Values.caConfigMap }}
            - {name: ca, mountPath: /ca}
          env:
            - {name: OS_CACERT, value: /ca/ca.crt}
          {{- end }}
        {{- range $name, $arguments := $sidecars }}
        - name: {{ $name }}
          image: {{ get $.Values.sidecars $name | quote }}
          args: {{ concat (list "--csi-address=/csi/csi.sock" "--leader-election" "--timeout=120s") $arguments | toJson }}
          {{- include "ashlar.unprivileged" $ | nindent 10 }}
          env:
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
        {{- end }}
      volumes:
        - {name: socket, emptyDir: {}}
        - {{ include "ashlar.configVolume" . | indent 10 | trim }}
        {{- with .Values.caConfigMap }}
        - {name: ca, configMap: {name: {{ quote . }}}}
        {{- end }}
