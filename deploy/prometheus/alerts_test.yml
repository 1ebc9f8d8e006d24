# What each alert fires on, and that none does while all is well: promtool test rules deploy/prometheus/alerts_test.yml
rule_files:
  - alerts.yml
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - { series: 'up{instance="a1",job="meshnode"}', values: '0x30' }
    alert_rule_test:
      - eval_time: 5m
        alertname: MeshNodeDown
        exp_alerts:
          - exp_labels: { instance: a1, job: meshnode, severity: critical }
            exp_annotations:
              summary: "a1 is not responding"
              runbook: See MeshNodeDown on the page "Monitoring" of MeshNode's manual

  - interval: 1m
    input_series:
      - { series: 'meshnode_ready{instance="a1",job="meshnode"}', values: '0x30' }
    alert_rule_test:
      - eval_time: 10m
        alertname: MeshNodeNotReady
        exp_alerts:
          - exp_labels: { instance: a1, job: meshnode, severity: critical }
            exp_annotations:
              summary: "a1 is running but not ready for requests"
              runbook: See MeshNodeNotReady on the page "Monitoring" of MeshNode's manual

  - interval: 1m
    input_series:
      - { series: 'meshnode_job_problems{instance="a1",job="meshnode",model="m",kind="held"}', values: '1x30' }
      - { series: 'meshnode_job_problems{instance="a1",job="meshnode",model="m",kind="stuck"}', values: '0x30' }
      - { series: 'meshnode_scheduler_up{instance="a1",job="meshnode",model="m"}', values: '1 0x30' }
    alert_rule_test:
      - eval_time: 1m
        alertname: MeshNodeJobsNeedAttention
        exp_alerts:
          - exp_labels: { instance: a1, job: meshnode, model: m, kind: held, severity: warning }
            exp_annotations:
              summary: "The jobs of m at a1 need a person: held"
              runbook: See MeshNodeJobsNeedAttention on the page "Monitoring" of MeshNode's manual
      - { eval_time: 1m, alertname: MeshNodeSchedulerDown }
      - eval_time: 2m
        alertname: MeshNodeSchedulerDown
        exp_alerts:
          - exp_labels: { instance: a1, severity: warning }
            exp_annotations:
              summary: "a1 cannot reach its scheduler, and starts no job"
              runbook: See MeshNodeSchedulerDown on the page "Monitoring" of MeshNode's manual

  - interval: 1m
    input_series:
      - { series: 'meshnode_revoked{instance="a1",job="meshnode"}', values: '1x30' }
    alert_rule_test:
      - eval_time: 1m
        alertname: MeshNodeRevoked
        exp_alerts:
          - exp_labels: { instance: a1, job: meshnode, severity: critical }
            exp_annotations:
              summary: "The federation has revoked a1"
              runbook: See MeshNodeRevoked on the page "Monitoring" of MeshNode's manual

  - interval: 1m
    input_series:
      - { series: 'meshnode_certificate_renewal_failures{instance="a1",job="meshnode"}', values: '4x60' }
    alert_rule_test:
      - eval_time: 20m
        alertname: MeshNodeCertificateNotRenewed
        exp_alerts:
          - exp_labels: { instance: a1, job: meshnode, severity: warning }
            exp_annotations:
              summary: "a1 cannot renew its certificate: 4 attempts have failed"
              runbook: See MeshNodeCertificateNotRenewed on the page "Monitoring" of MeshNode's manual

  - interval: 1m
    input_series:
      - { series: 'meshnode_certificate_expires_timestamp_seconds{instance="a1",job="meshnode"}', values: '7200x60' }
    alert_rule_test:
      - eval_time: 1h
        alertname: MeshNodeCertificateExpires
        exp_alerts:
          - exp_labels: { instance: a1, job: meshnode, severity: critical }
            exp_annotations:
              summary: "The certificate of a1 expires in 1h 0m 0s"
              runbook: See MeshNodeCertificateExpires on the page "Monitoring" of MeshNode's manual

  - interval: 1m
    input_series:
      - { series: 'meshnode_inference_requests_total{instance="a1",site="b",outcome="interrupted"}', values: '0+1x60' }
    alert_rule_test:
      - eval_time: 20m
        alertname: MeshNodeStreamsBreak
        exp_alerts:
          - exp_labels: { site: b, severity: warning }
            exp_annotations:
              summary: "15 responses from b were interrupted in 15 minutes"
              runbook: See MeshNodeStreamsBreak on the page "Monitoring" of MeshNode's manual

  - interval: 1m
    input_series:
      - { series: 'meshnode_admission_wait_seconds_bucket{instance="a1",job="meshnode",model="m",le="10.0"}', values: '0x60' }
      - { series: 'meshnode_admission_wait_seconds_bucket{instance="a1",job="meshnode",model="m",le="30.0"}', values: '0+10x60' }
      - { series: 'meshnode_admission_wait_seconds_bucket{instance="a1",job="meshnode",model="m",le="+Inf"}', values: '0+10x60' }
    alert_rule_test:
      - eval_time: 30m
        alertname: MeshNodeQueueLong
        exp_alerts:
          - exp_labels: { instance: a1, model: m, severity: warning }
            exp_annotations:
              summary: "One in ten requests for m waits over 28s at a1"
              runbook: See MeshNodeQueueLong on the page "Monitoring" of MeshNode's manual

  - interval: 1m
    input_series:
      - { series: 'meshnode_time_to_first_token_seconds_bucket{instance="a1",job="meshnode",model="m",site="b",le="30.0"}', values: '0x60' }
      - { series: 'meshnode_time_to_first_token_seconds_bucket{instance="a1",job="meshnode",model="m",site="b",le="60.0"}', values: '0+10x60' }
      - { series: 'meshnode_time_to_first_token_seconds_bucket{instance="a1",job="meshnode",model="m",site="b",le="+Inf"}', values: '0+10x60' }
    alert_rule_test:
      - eval_time: 30m
        alertname: MeshNodeFirstTokenSlow
        exp_alerts:
          - exp_labels: { model: m, site: b, severity: warning }
            exp_annotations:
              summary: "m at b takes 58.5s to its first token"
              runbook: See MeshNodeFirstTokenSlow on the page "Monitoring" of MeshNode's manual

  - interval: 1m
    input_series:
      - { series: 'meshnode_gossip_greylisted_total{instance="a1",job="meshnode"}', values: '0x10 1x50' }
    alert_rule_test:
      - eval_time: 12m
        alertname: MeshNodePeerGreylisted
        exp_alerts:
          - exp_labels: { instance: a1, job: meshnode, severity: critical }
            exp_annotations:
              summary: "A peer of a1 sends forged or invalid data"
              runbook: See MeshNodePeerGreylisted on the page "Monitoring" of MeshNode's manual

  - interval: 1m
    input_series:
      - { series: 'meshnode_state_free_bytes{instance="a1",job="meshnode"}', values: '536870912x60' }
    alert_rule_test:
      - eval_time: 10m
        alertname: MeshNodeDiskFull
        exp_alerts:
          - exp_labels: { instance: a1, job: meshnode, severity: critical }
            exp_annotations:
              summary: "a1 has 512MiB left for its state"
              runbook: See MeshNodeDiskFull on the page "Monitoring" of MeshNode's manual

  - interval: 1m
    input_series:
      - { series: 'meshnode_state_failures_total{instance="a1",job="meshnode",file="usage.db"}', values: '0x10 1x50' }
    alert_rule_test:
      - eval_time: 12m
        alertname: MeshNodeStateNotWritten
        exp_alerts:
          - exp_labels: { instance: a1, file: usage.db, severity: critical }
            exp_annotations:
              summary: "a1 cannot use usage.db"
              runbook: See MeshNodeStateNotWritten on the page "Monitoring" of MeshNode's manual

  - interval: 1m
    input_series:
      - { series: 'meshnode_accounts_compared_total{instance="a1",job="meshnode",result="disputed"}', values: '0x10 1x50' }
    alert_rule_test:
      - eval_time: 12m
        alertname: MeshNodeAccountsDisputed
        exp_alerts:
          - exp_labels: { instance: a1, job: meshnode, result: disputed, severity: warning }
            exp_annotations:
              summary: "a1 and another node disagree on the usage of requests"
              runbook: See MeshNodeAccountsDisputed on the page "Monitoring" of MeshNode's manual

  - interval: 1m
    input_series:
      - { series: 'process_open_fds{instance="a1",job="meshnode"}', values: '900x60' }
      - { series: 'process_max_fds{instance="a1",job="meshnode"}', values: '1000x60' }
    alert_rule_test:
      - eval_time: 10m
        alertname: MeshNodeFilesRunOut
        exp_alerts:
          - exp_labels: { instance: a1, job: meshnode, severity: warning }
            exp_annotations:
              summary: "a1 has 90% of its open file limit in use"
              runbook: See MeshNodeFilesRunOut on the page "Monitoring" of MeshNode's manual

  - interval: 1m
    input_series:
      - { series: 'meshnode_trace_spans_dropped_total{instance="a1",job="meshnode"}', values: '0x10 1x50' }
    alert_rule_test:
      - eval_time: 12m
        alertname: MeshNodeTracesLost
        exp_alerts:
          - exp_labels: { instance: a1, job: meshnode, severity: info }
            exp_annotations:
              summary: "a1 is dropping traces"
              runbook: See MeshNodeTracesLost on the page "Monitoring" of MeshNode's manual

  - name: a bad day, on which c1 is cut off and d1 dies
    interval: 1m
    input_series:
      - { series: 'meshnode_findings{instance="a1",site="a",node="a1"}', values: '1x60' }
      - { series: 'meshnode_findings{instance="b1",site="b",node="b1"}', values: '1x60' }
      - { series: 'meshnode_findings{instance="c1",site="c",node="c1"}', values: '1x60' }
      - { series: 'meshnode_findings{instance="d1",site="d",node="d1"}', values: '0 stale' }
      - { series: 'up{instance="d1",job="meshnode"}', values: '1 0x60' }
      - { series: 'meshnode_finding{instance="c1",alert="nodeLost",site="a",node="a1"}', values: '1x60' }
      - { series: 'meshnode_finding{instance="a1",alert="nodeLost",site="d",node="d1"}', values: '1x60' }
      - { series: 'meshnode_finding{instance="b1",alert="nodeLost",site="d",node="d1"}', values: '1x60' }
      - { series: 'meshnode_finding{instance="a1",alert="modelLost",model="m"}', values: '1x60' }
      - { series: 'meshnode_finding{instance="b1",alert="modelLost",model="m"}', values: '1x60' }
      - { series: 'meshnode_finding{instance="a1",alert="requestsFail",model="r"}', values: '1x60' }
      - { series: 'meshnode_finding{instance="b1",alert="requestsFail",model="r"}', values: '1x60' }
      - { series: 'meshnode_finding{instance="a1",alert="usersWait",model="w"}', values: '1x60' }
      - { series: 'meshnode_finding{instance="b1",alert="usersWait",model="w"}', values: '1x60' }
      - { series: 'meshnode_finding{instance="c1",alert="usersWait",model="m"}', values: '1x60' }
      - { series: 'meshnode_finding{instance="a1",alert="siteFails",site="e"}', values: '1x60' }
      - { series: 'meshnode_finding{instance="b1",alert="siteFails",site="e"}', values: '1x60' }
    alert_rule_test:
      - { eval_time: 20m, alertname: MeshNodeDown }
      - eval_time: 20m
        alertname: MeshNodePeersAway
        exp_alerts:
          - exp_labels: { site: d, node: d1, severity: critical }
            exp_annotations:
              summary: "The mesh has lost d/d1"
              runbook: See MeshNodePeersAway on the page "Monitoring" of MeshNode's manual
      - eval_time: 20m
        alertname: MeshNodeModelAway
        exp_alerts:
          - exp_labels: { model: m, severity: warning }
            exp_annotations:
              summary: "m is available at no site"
              runbook: See MeshNodeModelAway on the page "Monitoring" of MeshNode's manual
      - eval_time: 20m
        alertname: MeshNodeRequestsFail
        exp_alerts:
          - exp_labels: { model: r, severity: critical }
            exp_annotations:
              summary: "More than one in twenty requests for r fail"
              runbook: See MeshNodeRequestsFail on the page "Monitoring" of MeshNode's manual
      - { eval_time: 4m, alertname: MeshNodeUsersWait }
      - eval_time: 20m
        alertname: MeshNodeUsersWait
        exp_alerts:
          - exp_labels: { model: w, severity: critical }
            exp_annotations:
              summary: "Users of w wait much longer than they were told"
              runbook: See MeshNodeUsersWait on the page "Monitoring" of MeshNode's manual
      - eval_time: 20m
        alertname: MeshNodeSiteFails
        exp_alerts:
          - exp_labels: { site: e, severity: critical }
            exp_annotations:
              summary: "e fails much more often than other sites"
              runbook: See MeshNodeSiteFails on the page "Monitoring" of MeshNode's manual

  - name: all is well
    interval: 1m
    input_series:
      - { series: 'up{instance="a1",job="meshnode"}', values: '1x60' }
      - { series: 'meshnode_ready{instance="a1",job="meshnode"}', values: '1x60' }
      - { series: 'meshnode_revoked{instance="a1",job="meshnode"}', values: '0x60' }
      - { series: 'meshnode_certificate_renewal_failures{instance="a1",job="meshnode"}', values: '0x60' }
      - { series: 'meshnode_certificate_expires_timestamp_seconds{instance="a1",job="meshnode"}', values: '200000x60' }
      - { series: 'meshnode_state_free_bytes{instance="a1",job="meshnode"}', values: '5000000000x60' }
      - { series: 'process_open_fds{instance="a1",job="meshnode"}', values: '100x60' }
      - { series: 'process_max_fds{instance="a1",job="meshnode"}', values: '1000x60' }
      - { series: 'meshnode_findings{instance="a1",site="a",node="a1"}', values: '0x60' }
    alert_rule_test:
      - { eval_time: 50m, alertname: MeshNodeSiteFails }
      - { eval_time: 50m, alertname: MeshNodeDown }
      - { eval_time: 50m, alertname: MeshNodeNotReady }
      - { eval_time: 50m, alertname: MeshNodeRevoked }
      - { eval_time: 50m, alertname: MeshNodeCertificateNotRenewed }
      - { eval_time: 50m, alertname: MeshNodeCertificateExpires }
      - { eval_time: 50m, alertname: MeshNodeModelAway }
      - { eval_time: 50m, alertname: MeshNodeRequestsFail }
      - { eval_time: 50m, alertname: MeshNodeUsersWait }
      - { eval_time: 50m, alertname: MeshNodeStreamsBreak }
      - { eval_time: 50m, alertname: MeshNodeQueueLong }
      - { eval_time: 50m, alertname: MeshNodeFirstTokenSlow }
      - { eval_time: 50m, alertname: MeshNodePeersAway }
      - { eval_time: 50m, alertname: MeshNodePeerGreylisted }
      - { eval_time: 50m, alertname: MeshNodeDiskFull }
      - { eval_time: 50m, alertname: MeshNodeStateNotWritten }
      - { eval_time: 50m, alertname: MeshNodeAccountsDisputed }
      - { eval_time: 50m, alertname: MeshNodeFilesRunOut }
      - { eval_time: 50m, alertname: MeshNodeTracesLost }
