{{/* The end of a worker's container, and its pod's volumes. Takes (list $ WORKER_VALUES). */}}
{{- define "punctual.workerPod" }}
{{- $root := first . }}
{{- $worker := last . }}
          env:
            - name: PUNCTUAL_SERVER
              value: {{ include "punctual.scheme" $root }}://{{ include "punctual.host" $root }}:7070
            {{- if $root.Values.tls.secretName }}
            - name: PUNCTUAL_CA_FILE
              value: /etc/punctual/tls/ca.crt
            {{- end }}
            - name: {{ empty $worker.tokenSecret | ternary "PUNCTUAL_JWT_FILE" "PUNCTUAL_TOKEN_FILE" }}
              value: /etc/punctual/worker/token
            {{- with $worker.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          resources: {{- $worker.resources | default dict | toYaml | nindent 12 }}
          securityContext: {{- toYaml $root.Values.securityContext | nindent 12 }}
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
            - { name: token, mountPath: /etc/punctual/worker, readOnly: true }
            {{- if $root.Values.tls.secretName }}
            - { name: tls, mountPath: /etc/punctual/tls, readOnly: true }
            {{- end }}
      volumes:
        - { name: tmp, emptyDir: {} }
        - name: token
          {{- if $worker.tokenSecret }}
          secret: { secretName: {{ $worker.tokenSecret | quote }}, defaultMode: 288 } # 0440
          {{- else }}
          # With its own audience, the token gives jobs no access to the Kubernetes API.
          projected:
            sources:
              - serviceAccountToken: { path: token, audience: {{ $worker.audience | default "punctual" | quote }} }
          {{- end }}
        {{- with $root.Values.tls.secretName }}
        # Mount only the CA certificate: jobs must not be able to read the nodes' key.
        - name: tls
          secret: { secretName: {{ . | quote }}, items: [{ key: ca.crt, path: ca.crt }] }
        {{- end }}
{{- end }}
