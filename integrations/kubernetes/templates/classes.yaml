{{- range .Values.storageClasses }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ quote .name }}
  annotations:
    storageclass.kubernetes.io/is-default-class: {{ .default | default false | quote }}
provisioner: csi.ashlar.io
allowVolumeExpansion: true
volumeBindingMode: WaitForFirstConsumer
reclaimPolicy: {{ .reclaimPolicy | default "Delete" }}
mountOptions: {{ .mountOptions | default list | toJson }}
parameters:
  csi.storage.k8s.io/fstype: {{ .fsType | default "ext4" }}
  {{- with .type }}
  type: {{ quote . }}
  {{- end }}
  {{- with .protocol }}
  protocol: {{ quote . }}
  {{- end }}
  {{- if .encrypted }}
  encrypted: "true"
  {{- end }}
{{- end }}
{{- if .Values.snapshots }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata:
  name: ashlar
driver: csi.ashlar.io
deletionPolicy: Delete
{{- end }}
{{- with .Values.groupType }}
---
apiVersion: groupsnapshot.storage.k8s.io/v1beta2
kind: VolumeGroupSnapshotClass
metadata:
  name: ashlar
driver: csi.ashlar.io
deletionPolicy: Delete
parameters:
  groupType: {{ quote . }}
{{- end }}
