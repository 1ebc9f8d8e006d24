# Prometheus alerts for MeshNode. Each alert's runbook is a section of the manual, which says what it means and what to do.
# A finding of /mesh/health becomes one alert if at least half of the scraped nodes have it: a node that is cut off has lost all others.
groups:
  - name: meshnode
    rules:
      - alert: MeshNodePeersAway
        expr: count by (site, node) (meshnode_finding{alert="nodeLost"}) >= scalar(count(meshnode_findings)) / 2
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The mesh has lost {{ $labels.site }}/{{ $labels.node }}"
          runbook: See MeshNodePeersAway on the page "Monitoring" of MeshNode's manual

      - alert: MeshNodeDown
        expr: |
          up{job="meshnode"} == 0 unless on (instance)
            (last_over_time(meshnode_findings[1d]) and on (site, node) ALERTS{alertname="MeshNodePeersAway"})
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is not responding"
          runbook: See MeshNodeDown on the page "Monitoring" of MeshNode's manual

      - alert: MeshNodeNotReady
        expr: meshnode_ready == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is running but not ready for requests"
          runbook: See MeshNodeNotReady on the page "Monitoring" of MeshNode's manual

      - alert: MeshNodeRevoked
        expr: meshnode_revoked == 1
        labels: { severity: critical }
        annotations:
          summary: "The federation has revoked {{ $labels.instance }}"
          runbook: See MeshNodeRevoked on the page "Monitoring" of MeshNode's manual

      - alert: MeshNodeCertificateNotRenewed
        expr: meshnode_certificate_renewal_failures >= 3
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot renew its certificate: {{ $value }} attempts have failed"
          runbook: See MeshNodeCertificateNotRenewed on the page "Monitoring" of MeshNode's manual

      - alert: MeshNodeCertificateExpires
        expr: meshnode_certificate_expires_timestamp_seconds - time() < 6 * 3600
        labels: { severity: critical }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          runbook: See MeshNodeCertificateExpires on the page "Monitoring" of MeshNode's manual

      - alert: MeshNodeModelAway
        expr: count by (model) (meshnode_finding{alert="modelLost"}) >= scalar(count(meshnode_findings)) / 2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.model }} is available at no site"
          runbook: See MeshNodeModelAway on the page "Monitoring" of MeshNode's manual

      - alert: MeshNodeRequestsFail
        expr: count by (model) (meshnode_finding{alert="requestsFail"}) >= scalar(count(meshnode_findings)) / 2
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "More than one in twenty requests for {{ $labels.model }} fail"
          runbook: See MeshNodeRequestsFail on the page "Monitoring" of MeshNode's manual

      - alert: MeshNodeUsersWait
        expr: count by (model) (meshnode_finding{alert="usersWait"}) >= scalar(count(meshnode_findings)) / 2
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Users of {{ $labels.model }} wait much longer than they were told"
          runbook: See MeshNodeUsersWait on the page "Monitoring" of MeshNode's manual

      - alert: MeshNodeSiteFails
        expr: count by (site) (meshnode_finding{alert="siteFails"}) >= scalar(count(meshnode_findings)) / 2
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.site }} fails much more often than other sites"
          runbook: See MeshNodeSiteFails on the page "Monitoring" of MeshNode's manual

      - alert: MeshNodeStreamsBreak
        expr: |
          sum by (site) (increase(meshnode_inference_requests_total{outcome="interrupted"}[15m])) > 5
            unless on (site) ALERTS{alertname=~"MeshNodePeersAway|MeshNodeSiteFails"}
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanize }} responses from {{ $labels.site }} were interrupted in 15 minutes"
          runbook: See MeshNodeStreamsBreak on the page "Monitoring" of MeshNode's manual

      - alert: MeshNodeQueueLong
        expr: |
          histogram_quantile(0.9, sum by (instance, model, le) (rate(meshnode_admission_wait_seconds_bucket[10m]))) > 10
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "One in ten requests for {{ $labels.model }} waits over {{ $value | humanizeDuration }} at {{ $labels.instance }}"
          runbook: See MeshNodeQueueLong on the page "Monitoring" of MeshNode's manual

      - alert: MeshNodeFirstTokenSlow
        expr: |
          histogram_quantile(0.95, sum by (model, site, le) (rate(meshnode_time_to_first_token_seconds_bucket[10m]))) > 30
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.model }} at {{ $labels.site }} takes {{ $value | humanizeDuration }} to its first token"
          runbook: See MeshNodeFirstTokenSlow on the page "Monitoring" of MeshNode's manual

      - alert: MeshNodePeerGreylisted
        expr: increase(meshnode_gossip_greylisted_total[15m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "A peer of {{ $labels.instance }} sends forged or invalid data"
          runbook: See MeshNodePeerGreylisted on the page "Monitoring" of MeshNode's manual

      - alert: MeshNodeDiskFull
        expr: meshnode_state_free_bytes < 1e9
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B left for its state"
          runbook: See MeshNodeDiskFull on the page "Monitoring" of MeshNode's manual

      - alert: MeshNodeStateNotWritten
        expr: sum by (instance, file) (increase(meshnode_state_failures_total[10m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot use {{ $labels.file }}"
          runbook: See MeshNodeStateNotWritten on the page "Monitoring" of MeshNode's manual

      - alert: MeshNodeAccountsDisputed
        expr: increase(meshnode_accounts_compared_total{result="disputed"}[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} and another node disagree on the usage of requests"
          runbook: See MeshNodeAccountsDisputed on the page "Monitoring" of MeshNode's manual

      - alert: MeshNodeJobsNeedAttention
        expr: meshnode_job_problems > 0
        labels: { severity: warning }
        annotations:
          summary: "The jobs of {{ $labels.model }} at {{ $labels.instance }} need a person: {{ $labels.kind }}"
          runbook: See MeshNodeJobsNeedAttention on the page "Monitoring" of MeshNode's manual

      - alert: MeshNodeSchedulerDown
        expr: min by (instance) (meshnode_scheduler_up) == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot reach its scheduler, and starts no job"
          runbook: See MeshNodeSchedulerDown on the page "Monitoring" of MeshNode's manual

      - alert: MeshNodeFilesRunOut
        expr: process_open_fds{job="meshnode"} / process_max_fds{job="meshnode"} > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its open file limit in use"
          runbook: See MeshNodeFilesRunOut on the page "Monitoring" of MeshNode's manual

      - alert: MeshNodeTracesLost
        expr: increase(meshnode_trace_spans_dropped_total[15m]) > 0
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.instance }} is dropping traces"
          runbook: See MeshNodeTracesLost on the page "Monitoring" of MeshNode's manual
