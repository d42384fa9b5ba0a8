# promtool test rules docs/prometheus/alerts.test.yml
rule_files: [alerts.yml]
tests:
  - name: only the broken operator raises alerts
    interval: 1m
    input_series:
      - {series: 'warpline_operator_reserve_sat{instance="sound"}', values: 900000+0x200}
      - {series: 'warpline_operator_is_stopped{instance="sound"}', values: 0+0x200}
      - {series: 'warpline_operator_is_stalled{instance="sound"}', values: 0+0x200}
      - {series: 'warpline_operator_is_signing{instance="sound"}', values: 1+0x200}
      - {series: 'warpline_operator_reachable_peers{instance="sound"}', values: 1+0x200}
      - {series: 'warpline_operator_peers{instance="sound"}', values: 1+0x200}
      - {series: 'warpline_operator_threshold{instance="sound"}', values: 2+0x200}
      - {series: 'warpline_operator_waiting_withdrawals{instance="sound"}', values: 1+0x200}
      - {series: 'warpline_operator_sweep_age_blocks{instance="sound"}', values: 5+0x200}
      - {series: 'warpline_operator_reserve_sat{instance="broken"}', values: -1+0x200}
      - {series: 'warpline_operator_is_stopped{instance="broken"}', values: 1+0x200}
      - {series: 'warpline_operator_is_stalled{instance="broken"}', values: 1+0x200}
      - {series: 'warpline_operator_is_signing{instance="broken"}', values: 0+0x200}
      - {series: 'warpline_operator_reachable_peers{instance="broken"}', values: 0+0x200}
      - {series: 'warpline_operator_peers{instance="broken"}', values: 1+0x200}
      - {series: 'warpline_operator_threshold{instance="broken"}', values: 2+0x200}
      - {series: 'warpline_operator_waiting_withdrawals{instance="broken"}', values: 1+0x200}
      - {series: 'warpline_operator_sweep_age_blocks{instance="broken"}', values: 19+0x200}
      - {series: 'warpline_operator_failed_turns{instance="sound"}', values: 1+0x200}
      - {series: 'warpline_operator_failed_turns{instance="broken"}', values: 0+1x200}
      - {series: 'warpline_operator_silent_voters{instance="sound"}', values: 0+0x200}
      - {series: 'warpline_operator_silent_voters{instance="broken"}', values: 1+0x200}
      - {series: 'warpline_operator_double_votes{instance="sound"}', values: 0+0x200}
      - {series: 'warpline_operator_double_votes{instance="broken"}', values: 1+0x200}
      - {series: 'warpline_operator_peers_with_own_key{instance="sound"}', values: 0+0x200}
      - {series: 'warpline_operator_peers_with_own_key{instance="broken"}', values: 1+0x200}
      - {series: 'warpline_operator_refused_voters{instance="sound"}', values: 0+0x200}
      - {series: 'warpline_operator_refused_voters{instance="broken"}', values: 1+0x200}
      - {series: 'warpline_operator_peers_on_other_rules{instance="sound"}', values: 0+0x200}
      - {series: 'warpline_operator_peers_on_other_rules{instance="broken"}', values: 1+0x200}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 190m
        exp_samples:
          - {labels: '{alertname="PegUncovered", instance="broken"}', value: 1}
          - {labels: '{alertname="PegStopped", instance="broken"}', value: 1}
          - {labels: '{alertname="PegStalled", instance="broken"}', value: 1}
          - {labels: '{alertname="PegNoQuorum", instance="broken"}', value: 1}
          - {labels: '{alertname="PegPeerUnreachable", instance="broken"}', value: 1}
          - {labels: '{alertname="PegWithdrawalsStuck", instance="broken"}', value: 1}
          - {labels: '{alertname="PegProposalsFail", instance="broken"}', value: 1}
          - {labels: '{alertname="PegVoterSilent", instance="broken"}', value: 1}
          - {labels: '{alertname="PegDoubleVote", instance="broken"}', value: 1}
          - {labels: '{alertname="PegKeyRunsTwice", instance="broken"}', value: 1}
          - {labels: '{alertname="PegCertificatesRefused", instance="broken"}', value: 1}
          - {labels: '{alertname="PegPeerOnOtherRules", instance="broken"}', value: 1}
  - name: a stalled cluster raises alerts, and an idle node does not
    interval: 1m
    input_series:
      - {series: 'warpline_head_age_seconds{instance="idle"}', values: 300+0x20}
      - {series: 'warpline_txpool_transactions{instance="idle",state="pending"}', values: 0+0x20}
      - {series: 'warpline_head_age_seconds{instance="stalled"}', values: 0+60x20}
      - {series: 'warpline_txpool_transactions{instance="stalled",state="pending"}', values: 9500+0x20}
      - {series: 'warpline_txpool_fullness{instance="stalled"}', values: 0.95+0x20}
      - {series: 'warpline_storage_is_damaged{instance="stalled"}', values: 1+0x20}
      - {series: 'warpline_cluster_is_leader{instance="stalled"}', values: 0+0x20}
      - {series: 'warpline_cluster_is_fenced{instance="stalled"}', values: 1+0x20}
      - {series: 'warpline_cluster_term{instance="stalled"}', values: 1+1x20}
      - {series: 'warpline_cluster_members{instance="stalled"}', values: 3+0x20}
      - {series: 'warpline_cluster_reachable_members{instance="stalled"}', values: 1+0x20}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{instance="stalled"}', value: 7}
          - {labels: '{}', value: 1}
  - name: scarce resources raise alerts
    interval: 1m
    input_series:
      - {series: 'warpline_storage_free_bytes{instance="ample"}', values: 9000-1x60}
      - {series: 'warpline_storage_reserve_bytes{instance="ample"}', values: 2000+0x60}
      - {series: 'process_open_fds{job="warpline-node",instance="ample"}', values: 600+0x60}
      - {series: 'process_max_fds{job="warpline-node",instance="ample"}', values: 65536+0x60}
      - {series: 'warpline_storage_free_bytes{instance="scarce"}', values: 9000-6x60}
      - {series: 'warpline_storage_reserve_bytes{instance="scarce"}', values: 2000+0x60}
      - {series: 'process_open_fds{job="warpline-node",instance="scarce"}', values: 600+0x60}
      - {series: 'process_max_fds{job="warpline-node",instance="scarce"}', values: 1024+0x60}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - {labels: '{instance="scarce"}', value: 2}
