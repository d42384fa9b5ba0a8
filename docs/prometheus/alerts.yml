# Alert rules for Prometheus. Name the scrape jobs `warpline-operator` and `warpline-node`.
# An operator serves /metrics at its `--listen` address, and a node at its `--metrics` address.
# docs/sidechain/repair.md describes the repairs.
groups:
  - name: warpline-operators
    rules:
      - alert: PegOperatorDown
        expr: up{job="warpline-operator"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The operator does not answer. Check its process and its two nodes.
      - alert: PegUncovered
        expr: warpline_operator_reserve_sat < 0
        labels: {severity: critical}
        annotations:
          summary: The treasury holds less than the chain owes. Run `warpline peg audit`.
      - alert: PegStopped
        expr: warpline_operator_is_stopped == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The treasury or the chain is wrong. `warpline peg status` gives the reason.
      - alert: PegStalled
        expr: warpline_operator_is_stalled == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Payments do not become final. `warpline peg status` gives the reason.
      - alert: PegOperatorNotSigning
        expr: warpline_operator_is_signing == 0 and warpline_operator_is_stopped == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A node of the operator is away or behind. `warpline peg status` gives the reason.
      - alert: PegProposalsFail
        expr: warpline_operator_failed_turns >= 3
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Proposals keep failing. The nodes may be on different branches. Read `turn_failure` in the status.
      - alert: PegNoQuorum
        expr: warpline_operator_reachable_peers + 1 < warpline_operator_threshold
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Too few operators are reachable for a signature. Check the options `--peer`.
      - alert: PegPeerUnreachable
        expr: warpline_operator_reachable_peers < warpline_operator_peers
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: A peer does not answer. `warpline peg status` names it.
      - alert: PegVoterSilent
        expr: warpline_operator_silent_voters > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: An operator does not vote. `voters` in the status names its key.
      - alert: PegDoubleVote
        expr: warpline_operator_double_votes > 0
        labels: {severity: critical}
        annotations:
          summary: A key has voted twice. It runs in two processes, has a restored disk, or is stolen.
      - alert: PegKeyRunsTwice
        expr: warpline_operator_peers_with_own_key > 0
        labels: {severity: critical}
        annotations:
          summary: A peer has this operator's key. Stop one of the two.
      - alert: PegCertificatesRefused
        expr: warpline_operator_refused_voters > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: A peer has certificates that this operator cannot verify. Compare peg.toml.
      - alert: PegPeerOnOtherRules
        expr: warpline_operator_peers_on_other_rules > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A peer runs with an older peg.toml, and does not vote.
      - alert: PegReserveLow
        expr: 0 <= warpline_operator_reserve_sat < 100000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The reserve is low. Pay to the address of `warpline peg address --reserve`.
      - alert: PegOperatorCoinsLow
        expr: warpline_operator_coins_sat < 1000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The operator needs coins for gas. Send some to the `account` in its status.
      - alert: PegTreasuryNearlyFull
        expr: warpline_operator_treasury_sat > 0.9 * warpline_operator_max_treasury_sat
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Large deposits no longer fit into the treasury.
      - alert: PegWithdrawalsStuck
        expr: warpline_operator_waiting_withdrawals > 0 and warpline_operator_sweep_age_blocks > 18
        for: 3h
        labels: {severity: critical}
        annotations:
          summary: No sweep pays the accepted withdrawals. Read the log of the operator.
      - alert: PegDepositsStuck
        expr: warpline_operator_waiting_deposits > 0 and warpline_operator_sweep_age_blocks > 18
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: No sweep takes the deposits in. Fees may be high, or the treasury full.
      - alert: PegNoSweep
        expr: warpline_operator_sweep_age_blocks > 2016
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: The weekly sweep is missing. After 12,960 blocks, the emergency keys can spend the treasury.
      - alert: PegBitcoinStalled
        expr: changes(warpline_operator_bitcoin_block[1h]) == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The bitcoin node has no new blocks. Check its peers.
  - name: warpline-nodes
    rules:
      - alert: NodeDown
        expr: up{job="warpline-node"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The node does not answer.
      - alert: NodeNotReady
        expr: warpline_ready == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The node is not ready. Its page /ready gives the reason.
      - alert: NodeLacksAnchor
        expr: warpline_peg_has_anchor == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The chain of the node lacks the block that Bitcoin anchors. Read its log.
      - alert: NodeWithoutBitcoin
        expr: warpline_peg_bitcoin_connected == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The node cannot check new credits. Check its bitcoin node.
      - alert: NodeRefusesBlocks
        expr: increase(warpline_peg_refused_blocks_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: The node has refused a block that breaks a rule of the peg. Check the sequencer.
      - alert: NodeRepeatedCredits
        expr: warpline_peg_repeated_credits == 1
        labels: {severity: critical}
        annotations:
          summary: Credits repeat. Read the log of the node, and run `warpline peg audit`.
      - alert: NodeDiskFillsUp
        expr: predict_linear(warpline_storage_free_bytes[6h], 86400) < warpline_storage_reserve_bytes
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: At this rate, the node stops adding blocks within a day. Enlarge the disk, or keep less history.
      - alert: NodeHasManyOpenFiles
        expr: process_open_fds{job="warpline-node"} > process_max_fds / 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The node may soon turn clients away. Raise its hard limit on open files.
      - alert: NodeDamaged
        expr: warpline_storage_is_damaged == 1
        labels: {severity: critical}
        annotations:
          summary: A file of the database is damaged. `/ready` names it.
      - alert: NodeHeadStalled
        expr: warpline_head_age_seconds > 60 and ignoring(state) warpline_txpool_transactions{state="pending"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Transactions wait, and no block comes. Read `/ready` of the sequencer.
      - alert: NodeHeadOld
        expr: warpline_head_age_seconds > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: No block has come for ten minutes. Remove this rule for a chain with `--mine auto`.
      - alert: MempoolNearlyFull
        expr: warpline_txpool_fullness > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The mempool will refuse or evict transactions. Raise the gas limit or the `--txpool` limits.
  - name: warpline-cluster
    rules:
      - alert: ClusterWithoutLeader
        expr: max by (job) (warpline_cluster_is_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No member makes blocks. Run `warpline cluster status`.
      - alert: ClusterMemberUnreachable
        expr: warpline_cluster_reachable_members < warpline_cluster_members
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A member does not answer. Another failure can stop the chain.
      - alert: ClusterMemberFenced
        expr: warpline_cluster_is_fenced == 1
        labels: {severity: critical}
        annotations:
          summary: The member has computed another state than the majority. Replace it.
      - alert: ClusterElectionsRepeat
        expr: delta(warpline_cluster_term[15m]) > 5
        labels: {severity: warning}
        annotations:
          summary: The leader keeps changing. Check the members' logs, clocks and network.
