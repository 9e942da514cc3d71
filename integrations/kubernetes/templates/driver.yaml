{{- if and .Values.storageCapacity (empty .Values.zones) }}
{{- fail "storageCapacity needs zones, because Kubernetes tracks capacity by topology" }}
{{- end }}
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: csi.ashlar.io
spec:
  attachRequired: true
  fsGroupPolicy: File
  # Each volume is its own file system, so the kubelet can label it with a mount option instead of file by file.
  seLinuxMount: true
  storageCapacity: {{ .Values.storageCapacity }}
