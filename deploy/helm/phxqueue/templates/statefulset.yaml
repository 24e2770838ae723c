{{- $name := include "phxqueue.name" . -}}
{{- $tls_secret := include "phxqueue.tlsSecret" . -}}
{{- $restores := (.Values.restore).from -}}
{{- $oidc_secret := and (.Values.oidc).issuer (.Values.oidc).existingSecret -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{ include "phxqueue.labels" . }}
  annotations: { phxqueue/members: "{{ .Values.replicas }}"{{ if include "phxqueue.isRecovering" . }}, phxqueue/recovery: "true"{{ end }} }
spec:
  serviceName: {{ $name }}-peers
  {{- /* Under Helm, the hook in recover.yaml stops the nodes. Other tools keep no revisions. */}}
  replicas: {{ if and (include "phxqueue.isRecovering" .) (include "phxqueue.isOffline" .) }}0{{ else }}{{ .Values.replicas }}{{ end }}
  # No node becomes ready alone, so the pods must start together.
  podManagementPolicy: Parallel
  # With Parallel, a RollingUpdate may delete a pod while another one is unready, and so lose the majority. After a
  # change, the chart's hook or rollout.sh evicts the pods instead.
  updateStrategy: { type: OnDelete }
  minReadySeconds: {{ int .Values.minReadySeconds }}
  selector:
    matchLabels: {{ include "phxqueue.labels" . }}
  template:
    metadata:
      labels: {{- merge (include "phxqueue.labels" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      {{- with include "phxqueue.restoreAccount" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- include "phxqueue.pod" . | nindent 6 }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      # The preStop hook takes 10 s, and a graceful stop at most 25 s.
      terminationGracePeriodSeconds: 40
      affinity:
        podAntiAffinity:
          {{- if eq .Values.spread.machines "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ include "phxqueue.labels" . }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{ include "phxqueue.labels" . }}
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          {{- if gt (int .Values.spread.minZones) 1 }}
          minDomains: {{ int .Values.spread.minZones }}
          whenUnsatisfiable: DoNotSchedule
          {{- else }}
          whenUnsatisfiable: {{ eq .Values.spread.zones "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          {{- end }}
          labelSelector:
            matchLabels: {{ include "phxqueue.labels" . }}
      {{- if or (not $tls_secret) $restores }}
      initContainers:
      {{- end }}
      {{- if not $tls_secret }}
        # Helm cannot put a node's role into a certificate. Only this container sees the authority's key.
        - name: certificate
          {{- include "phxqueue.container" . | nindent 10 }}
          command:
            - sh
            - -ec
            - |
              cd /etc/phxqueue
              cp -f /etc/authority/ca.crt .
              ln -sf /etc/authority/ca.key .
              phxqueue certs issue "$POD_NAME" --role node --hosts "$HOSTS" --days 3650 --dir . --force
              rm -f ca.key
              mv -f "$POD_NAME.crt" tls.crt
              mv -f "$POD_NAME.key" tls.key
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: HOSTS
              value: {{ include "phxqueue.hosts" . }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: authority, mountPath: /etc/authority, readOnly: true }
            - { name: tls, mountPath: /etc/phxqueue }
      {{- end }}
      {{- if $restores }}
        {{- include "phxqueue.restoreContainer" . | nindent 8 }}
      {{- end }}
      containers:
        - name: phxqueue
          {{- include "phxqueue.container" . | nindent 10 }}
          args: {{ prepend .Values.extraArgs "serve" | toJson }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            {{- if .Values.ipv6 }}
            - name: PHXQUEUE_LISTEN
              value: "[::]:7400"
            {{- end }}
            {{- include "phxqueue.peerEnv" . | nindent 12 }}
            {{- with include "phxqueue.extraCaEnv" . }}{{ nindent 12 . }}{{ end }}
            - name: PHXQUEUE_ADMIN_KEY
              valueFrom:
                secretKeyRef: { name: {{ include "phxqueue.adminSecret" . }}, key: key }
            {{- /* JSON writes a large number without an exponent. */}}
            {{- with dig "historyBytes" "" .Values.AsMap | toJson | trimAll "\"" }}
            - name: PHXQUEUE_HISTORY_BYTES
              value: {{ quote . }}
            {{- end }}
            {{- if (.Values.oidc).issuer }}
            {{- include "phxqueue.oidcEnv" .Values.oidc | nindent 12 }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: api, containerPort: 7400 }
            - { name: peer, containerPort: 7401 }
          # The Service routes requests to a terminating pod for a few more seconds.
          lifecycle:
            preStop:
              exec: { command: [sleep, "10"] }
          # Reading a large log can block the store for a while, which the liveness probe tolerates for two minutes.
          livenessProbe:
            httpGet: { path: /healthz, port: api, scheme: HTTPS }
            periodSeconds: 10
            timeoutSeconds: 6
            failureThreshold: 12
          # A returning node is not ready until it has copied what it missed, so no other probe may use /readyz.
          readinessProbe:
            httpGet: { path: /readyz, port: api, scheme: HTTPS }
            # A new pod serves soon after it is ready, but a running one stays in the Service through an election.
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/phxqueue }
            - { name: tls, mountPath: /etc/phxqueue, readOnly: true }
            {{- with include "phxqueue.extraCaMount" . }}{{ nindent 12 . }}{{ end }}
            {{- if $oidc_secret }}
            - { name: oidc, mountPath: /etc/oidc, readOnly: true }
            {{- end }}
      volumes:
        {{- with include "phxqueue.extraCaVolume" . }}{{ nindent 8 . }}{{ end }}
        # The mode 288 is 0440.
        {{- if $oidc_secret }}
        - name: oidc
          secret: { secretName: {{ quote $oidc_secret }}, defaultMode: 288 }
        {{- end }}
        {{- if $tls_secret }}
        - name: tls
          secret: { secretName: {{ $tls_secret }}, defaultMode: 288 }
        {{- else }}
        - name: authority
          secret: { secretName: {{ $name }}-ca-key, defaultMode: 288 }
        - name: tls
          emptyDir: { medium: Memory, sizeLimit: 1Mi }
        {{- end }}
        {{- if $restores }}
        {{- include "phxqueue.restoreVolumes" . | trim | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: {{ .Values.persistence.size }} }
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
