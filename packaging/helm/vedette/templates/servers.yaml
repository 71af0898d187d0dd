{{- $name := include "vedette.fullname" . }}
{{- $server := .Values.server }}
{{- $file := "/etc/vedette/config/server.conf" }}
{{- $host := printf "$(POD_NAME).%s" (include "vedette.serverDomain" .) }}
{{- $files := include "vedette.files" (list . (dict "POD_SERVER_CONF" (include "vedette.serverConfig" .)) $host) }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-server-headless
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "server") | nindent 4 }}
spec:
  clusterIP: None
  # A server becomes ready only after the sentinels have reached it by name.
  publishNotReadyAddresses: true
  selector: {{- include "vedette.selector" (list . "server") | nindent 4 }}
  ports:
    - { name: redis, port: 6379, targetPort: redis }
{{- if .Values.shards }}
---
# The seed address for cluster clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-cluster
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "vedette.labels" (list . "server") | nindent 4 }}
spec:
  selector: {{- include "vedette.selector" (list . "server") | nindent 4 }}
  ports:
    - { name: redis, port: 6379, targetPort: redis }
{{- end }}
{{- range $group := include "vedette.groups" . | fromJsonArray }}
{{- $selector := include "vedette.selector" (list $ "server" $group) }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $group.statefulSet }}
  namespace: {{ quote $.Release.Namespace }}
  labels: {{- include "vedette.labels" (list $ "server" $group) | nindent 4 }}
spec:
  serviceName: {{ $name }}-server-headless
  replicas: {{ $server.replicas }}
  # After a loss of all pods, none is ready until the sentinels have compared the data of all of them.
  # Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (fromYaml $selector) $server.podLabels | toYaml | nindent 8 }}
      annotations: {{- toYaml $server.podAnnotations | nindent 8 }}
    spec:
      {{- include "vedette.pod" (list $ $server) | nindent 6 }}
      {{- include "vedette.affinity" (list $ $server $selector) | nindent 6 }}
      {{- include "vedette.zoneSpread" (list $ $server $selector "StatefulSet") | nindent 6 }}
      containers:
        - name: server
          {{- include "vedette.container" (list $ $server) | nindent 10 }}
          args: [kubernetes, run, server, {{ $file }}]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: VEDETTE_MACHINE
              valueFrom:
                fieldRef: { fieldPath: spec.nodeName }
            {{- include "vedette.zoneEnv" (list "POD_ZONE" $server) | nindent 12 }}
            - { name: POD_ADDRESS, value: "{{ $host }}:6379" }
            {{- $files | nindent 12 }}
            - name: VEDETTE_SERVER_REPLICA_ANNOUNCE_IP
              value: {{ $host }}
            - name: VEDETTE_SERVER_INITIAL_MASTER
              value: {{ first $group.hosts }} 6379
            {{- if $.Values.shards }}
            - name: VEDETTE_SERVER_CLUSTER_ANNOUNCE_HOSTNAME
              value: {{ $host }}
            {{- end }}
            {{- with $server.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: redis, containerPort: 6379 }
          {{- include "vedette.probes" (list $ "server" $file 6379 (print "vedette health server --ready " $file)) | nindent 10 }}
          lifecycle:
            preStop:
              exec:
                command:
                  - vedette
                  - kubernetes
                  - server-pre-stop
                  - --timeout={{ div $server.terminationGracePeriodSeconds 2 }}
                  - --server-password-file=/etc/vedette/secrets/data.pass
                  {{- if include "vedette.dialsTls" $ }}
                  - --server-tls
                  - --server-cacert=/etc/vedette/tls/ca.crt
                  - --server-cert=/etc/vedette/tls/tls.crt
                  - --server-key=/etc/vedette/tls/tls.key
                  {{- end }}
          volumeMounts:
            - { name: data, mountPath: /data }
            {{- include "vedette.mounts" (list $ $server) | nindent 12 }}
      volumes:
        {{- include "vedette.volumes" (list $ $server (list "data.pass" "data.extra")) | nindent 8 }}
        {{- if not $server.persistence.enabled }}
        - { name: data, emptyDir: {} }
        {{- end }}
  {{- include "vedette.claimTemplates" $server.persistence | nindent 2 }}
{{ include "vedette.disruptionBudget" (list $ $group.statefulSet (list $ "server" $group)) }}
{{- end }}
