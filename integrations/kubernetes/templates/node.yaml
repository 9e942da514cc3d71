{{- $directory := printf "%s/plugins/csi.ashlar.io" .Values.kubeletDirectory | clean }}
{{- range $zone := .Values.zones | default (list "") }}
{{- $name := printf "%s-node" $.Release.Name }}
{{- if $zone }}
{{- $name = printf "%s-%s" $name (sha256sum $zone | trunc 8) }}
{{- end }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ $name }}}
      annotations:
        csi.ashlar.io/config: |
          socket = "{{ $directory }}/csi.sock"
          topology = {{ not (empty $zone) }}
          [node]
          mount_namespace = "/proc/1/ns/mnt"
          state_directory = "{{ $directory }}/volumes"
          multipath = {{ $.Values.multipath }}
          {{- if $.Values.ublk }}
          gateway_config = "/etc/ashlar/gateway.toml"
          {{- end }}
          {{- with $zone }}
          zone = {{ quote . }}
          {{- end }}
    spec:
      automountServiceAccountToken: false
      priorityClassName: system-node-critical
      # For the host's mount namespace, the abstract sockets of iscsid and multipathd, and udev's semaphores.
      hostPID: true
      hostNetwork: true
      hostIPC: true
      nodeSelector:
        kubernetes.io/os: linux
        {{- with $zone }}
        topology.kubernetes.io/zone: {{ quote . }}
        {{- end }}
      {{- include "ashlar.pullSecrets" $ | nindent 6 }}
      tolerations:
        - operator: Exists
      securityContext: {runAsUser: 0, runAsGroup: 0}
      containers:
        - {{ include "ashlar.plugin" $ | indent 10 | trim }}
          securityContext: {privileged: true}
          env:
            - {name: PATH, value: "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
          volumeMounts:
            - {name: config, mountPath: /config}
        - name: registrar
          image: {{ quote $.Values.sidecars.registrar }}
          args: [--csi-address=/csi/csi.sock, "--kubelet-registration-path={{ $directory }}/csi.sock"]
          {{- include "ashlar.unprivileged" $ | nindent 10 }}
            # SELinux denies an ordinary container the kubelet's directories and the privileged plugin's socket.
            seLinuxOptions: {type: {{ $.Values.seLinuxType | default "spc_t" | quote }}}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: registration, mountPath: /registration}
      volumes:
        - {name: socket, hostPath: {path: {{ quote $directory }}, type: DirectoryOrCreate}}
        - {name: registration, hostPath: {path: "{{ $.Values.kubeletDirectory }}/plugins_registry", type: Directory}}
        - {{ include "ashlar.configVolume" $ | indent 10 | trim }}
{{- end }}
