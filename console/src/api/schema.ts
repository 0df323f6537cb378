// Made from OpenAPI by types.js: do not edit.

import type { Int } from "./json";

export interface components {
  schemas: {
    Acl: {
      host: string;
      mirror?: string | null;
      operation: string;
      pattern_type: string;
      permission: string;
      principal: string;
      resource_name: string;
      resource_type: string;
      unmatched?: string | null;
    };
    AclChanges: {
      acls: components["schemas"]["Acl"][];
      exact_names?: boolean;
      validate_only?: boolean;
    };
    AclExplanation: {
      acl?: components["schemas"]["Acl"] | null;
      allowed: boolean;
      groups?: components["schemas"]["GroupRole"][];
      notes: string[];
      reason: string;
    };
    Acls: {
      acls: components["schemas"]["Acl"][];
      next_page_token?: string | null;
    };
    AlteredQuota: {
      changed: boolean;
      quota: components["schemas"]["Quota"];
    };
    Balancer: {
      down_brokers: components["schemas"]["DownBroker"][];
      excluded_topic_count: number;
      excluded_topics: string[];
      leader_racks: string[];
      mode: components["schemas"]["BalancerMode"];
      moves: components["schemas"]["BalancerMoves"][];
      obstacles: components["schemas"]["BalancerObstacle"][];
      paused?: string | null;
    };
    BalancerChange: {
      exclude?: string[];
      include?: string[];
      leader_racks?: string[] | null;
      mode?: components["schemas"]["BalancerMode"] | null;
    };
    BalancerMode: "off" | "heal" | "full";
    BalancerMoves: {
      active_count: number;
      task: string;
      waiting_count: number;
    };
    BalancerObstacle: {
      broker_id?: number | null;
      detail: string;
      examples: string[];
      partition_count: number;
      task: string;
    };
    Broker: {
      broker_epoch: Int;
      broker_id: number;
      disk?: components["schemas"]["Disk"] | null;
      drain: components["schemas"]["DrainKind"];
      fenced: boolean;
      incarnation_id: string;
      leader_count: number;
      problems?: components["schemas"]["HealthProblem"][];
      rack?: string | null;
      replica_count: number;
      rpc_address: string;
      version?: string | null;
      wal_disk?: components["schemas"]["Disk"] | null;
    };
    BrokerAddresses: {
      form: string;
      listener: string;
      value?: string | null;
    };
    Brokers: {
      brokers: components["schemas"]["Broker"][];
      next_page_token?: string | null;
    };
    BrokerStats: components["schemas"]["Rates"] & {
      broker_id: number;
      disk?: components["schemas"]["Disk"] | null;
      disk_bytes?: Int | null;
      file_system?: string | null;
      fsync_ms?: number | null;
      process?: components["schemas"]["ProcessUsage"] | null;
      wal_disk?: components["schemas"]["Disk"] | null;
      wal_file_system?: string | null;
    };
    CatchUp: {
      broker_id: number;
      lacking_bytes?: Int | null;
      method: components["schemas"]["CatchUpMethod"];
      remaining_bytes?: Int | null;
      state: components["schemas"]["CatchUpState"];
      time_left_ms?: Int | null;
    };
    CatchUpMethod: "entries" | "copy" | "repair";
    CatchUpState: "catching-up" | "waiting" | "unknown" | "not-catching-up" | "no-room";
    CatchUpSummary: {
      progress_age_ms?: Int | null;
      remaining_bytes: Int;
      replica_count: number;
      state: components["schemas"]["CatchUpState"];
      time_left_ms?: Int | null;
      unknown_count: number;
    };
    ChosenTopic: {
      fingerprint?: string | null;
      name?: string | null;
      topic_id: string;
    };
    Cluster: {
      broker_count: number;
      cluster_id: string;
      controller_count: number;
      controller_leader?: Int | null;
      fenced_broker_count: number;
      gateway_count: number;
      leaderless_partition_count: number;
      offline_partition_count?: number | null;
      partition_count: number;
      reassigning_partition_count: number;
      revision: Int;
      topic_count: number;
      under_replicated_partition_count: number;
    };
    ClusterHealth: {
      catch_up?: components["schemas"]["CatchUpSummary"] | null;
      healthy: boolean;
      problems: components["schemas"]["HealthProblem"][];
      warnings?: components["schemas"]["HealthProblem"][];
    };
    ClusterSettings: {
      connection_limits?: {
        [key: string]: string;
      };
      leader_balance_enable: boolean;
      reassignment_bytes_per_second?: Int | null;
      reassignment_parallel_max: number;
    };
    ClusterSettingsChange: {
      connection_limits?: {
        [key: string]: string | null;
      };
      leader_balance_enable?: boolean | null;
      reassignment_bytes_per_second?: Int | null;
      reassignment_parallel_max?: number | null;
    };
    ClusterStats: components["schemas"]["Rates"] & {
      available_bytes?: Int | null;
      disk_bytes?: Int | null;
      group_count?: Int | null;
      lag?: Int | null;
      lag_incomplete?: boolean;
    };
    ConfigChanges: {
      append?: {
        [key: string]: string;
      };
      configs?: {
        [key: string]: string | null;
      };
      expected?: {
        [key: string]: string;
      };
      subtract?: {
        [key: string]: string;
      };
      validate_only?: boolean;
    };
    Controller: {
      controller_id: Int;
      ip?: string | null;
      is_leader: boolean;
      is_up: boolean;
      is_voter: boolean;
      rest_address: string;
      rpc_address: string;
    };
    Controllers: {
      controllers: components["schemas"]["Controller"][];
      next_page_token?: string | null;
    };
    CopyProgress: {
      copied_bytes: Int;
      total_bytes: Int;
    };
    DeletedOffsets: {
      topics: components["schemas"]["TopicPartitions"][];
    };
    DeletedRange: {
      end_offset: Int;
      error?: string | null;
      old_start_offset: Int;
      partition: number;
      start_offset: Int;
    };
    DeletedRecords: {
      partitions: components["schemas"]["DeletedRange"][];
      topic_id?: string | null;
    };
    Disk: {
      available_bytes: Int;
      reserve_bytes: Int;
      total_bytes: Int;
    };
    DownBroker: {
      broker_id: number;
      detail: string;
      replica_count: number;
    };
    Drain: {
      broker_id: number;
      catch_up?: components["schemas"]["CatchUpSummary"] | null;
      done: boolean;
      drain: components["schemas"]["DrainKind"];
      last_copy_check?: components["schemas"]["LastCopyCheck"] | null;
      leader_count: number;
      moving_count: number;
      replica_count: number;
      stuck_leader_count: number;
      waits_for?: string | null;
    };
    DrainKind: "none" | "leaders" | "replicas";
    Endpoint: {
      host: string;
      listener?: string | null;
      port: number;
      protocol?: string | null;
    };
    Event: {
      category: string;
      index: number;
      kind: string;
      message: string;
      revision: Int;
      severity: string;
      subject?: string | null;
      time_ms: Int;
    };
    Events: {
      events: components["schemas"]["Event"][];
      next_page_token?: string | null;
      revision: Int;
    };
    ForgottenTopic: {
      configs: {
        [key: string]: string;
      };
      fingerprint?: string | null;
      later_configs?: {
        [key: string]: string;
      };
      missing_count: number;
      moved_count: number;
      name: string;
      obstacle?: string | null;
      topic_id: string;
    };
    ForgottenTopics: {
      deletions_paused?: boolean;
      topics: components["schemas"]["ForgottenTopic"][];
      unreachable_brokers: number[];
    };
    FormattedBytes: {
      error?: string | null;
      is_json: boolean;
      text?: string | null;
      truncated: boolean;
    };
    FoundRecord: {
      compression: string;
      header_count: number;
      headers: components["schemas"]["RecordHeader"][];
      key?: components["schemas"]["RecordBytes"] | null;
      offset: Int;
      partition: number;
      timestamp_ms?: Int | null;
      transactional: boolean;
      value?: components["schemas"]["RecordBytes"] | null;
    };
    FoundRecords: {
      cursor: string;
      done: boolean;
      follow_cursor?: string | null;
      open_transactions?: components["schemas"]["OpenTransaction"][];
      problems: components["schemas"]["SearchProblem"][];
      records: components["schemas"]["FoundRecord"][];
      remaining_offsets: Int;
      scanned_bytes: Int;
      scanned_records: Int;
      undecoded_cause?: string | null;
      undecoded_records?: Int;
    };
    Gateway: {
      broker_addresses?: components["schemas"]["BrokerAddresses"][];
      endpoints: components["schemas"]["Endpoint"][];
      gateway_id: string;
      incarnation_id: string;
      rack?: string | null;
      rest_url?: string | null;
    };
    Gateways: {
      gateways: components["schemas"]["Gateway"][];
      next_page_token?: string | null;
    };
    GatewayStats: {
      bytes_in_per_second?: number | null;
      bytes_out_per_second?: number | null;
      connection_count?: Int | null;
      gateway_id: string;
      process?: components["schemas"]["ProcessUsage"] | null;
      requests_per_second?: number | null;
    };
    GroupConfig: {
      brokers_may_differ: boolean;
      documentation: string;
      has_effect: boolean;
      name: string;
      source: string;
      value: string;
    };
    GroupConfigList: {
      configs: components["schemas"]["GroupConfig"][];
    };
    GroupDetails: {
      assignor?: string | null;
      coordinator: number;
      group_epoch?: number | null;
      group_id: string;
      group_type: string;
      lag?: Int | null;
      lag_incomplete?: boolean;
      members: components["schemas"]["GroupMember"][];
      partitions: components["schemas"]["GroupPartition"][];
      protocol_type?: string | null;
      skipped_offsets?: Int | null;
      state: string;
    };
    GroupMember: {
      assignment?: components["schemas"]["TopicPartitions"][] | null;
      client_id: string;
      host: string;
      instance_id?: string | null;
      member_epoch?: number | null;
      member_id: string;
      target_assignment?: components["schemas"]["TopicPartitions"][] | null;
    };
    GroupPartition: {
      beyond_end?: boolean;
      end_offset?: Int | null;
      lag?: Int | null;
      member_ids: string[];
      offset?: Int | null;
      open_transaction_offset?: Int | null;
      partition: number;
      skipped_offsets?: Int | null;
      start_offset?: Int | null;
      topic: string;
      topic_id?: string | null;
    };
    GroupRole: {
      name: string;
      role?: string | null;
    };
    GroupRoles: {
      groups: components["schemas"]["GroupRole"][];
      next_page_token?: string | null;
    };
    Groups: {
      complete: boolean;
      groups: components["schemas"]["GroupSummary"][];
      next_page_token?: string | null;
      sampled_at_ms: Int;
      total_count: number;
    };
    GroupSummary: {
      consumed_per_second?: number | null;
      coordinator?: number | null;
      group_id: string;
      group_type: string;
      lag?: Int | null;
      lag_incomplete?: boolean;
      member_count?: Int | null;
      skipped_offsets?: Int | null;
      state: string;
      topics: string[];
    };
    HangingTransaction: {
      last_timestamp_ms?: Int | null;
      partition: number;
      producer_epoch: number;
      producer_id: Int;
      start_offset: Int;
      topic: string;
    };
    HangingTransactions: {
      next_page_token?: string | null;
      transactions: components["schemas"]["HangingTransaction"][];
      unchecked_partition_count: number;
    };
    HealthProblem: {
      count: number;
      detail: string;
      kind: components["schemas"]["ProblemKind"];
    };
    History: {
      interval_ms: Int;
      points: components["schemas"]["HistoryPoint"][];
    };
    HistoryPoint: components["schemas"]["Rates"] & {
      consumed_per_second?: number | null;
      disk_bytes?: Int | null;
      lag?: Int | null;
      time_ms: Int;
    };
    Identity: {
      cluster_id: string;
      groups?: string[];
      login_required: boolean;
      name: string;
      role?: string | null;
      serves_records?: boolean;
      source?: string | null;
      without_controller?: boolean;
    };
    LastCopyCheck: "running" | "failed" | "skipped";
    LetterProgress: {
      next_offset: Int;
      partition: number;
    };
    LetterRange: {
      end_offset: Int;
      partition: number;
      start_offset: Int;
    };
    MayStop: {
      catch_up?: components["schemas"]["CatchUpSummary"] | null;
      may_stop: boolean;
      problems: components["schemas"]["HealthProblem"][];
      warnings: components["schemas"]["HealthProblem"][];
    };
    Mirror: {
      acls: boolean;
      bytes_per_second?: Int | null;
      credentials?: string | null;
      exclude_groups: string[];
      exclude_topics: string[];
      findings: components["schemas"]["MirrorFinding"][];
      groups: string[];
      name: string;
      progress: components["schemas"]["MirrorProgress"];
      replication_factor?: number | null;
      source: string[];
      source_cluster_id: string;
      state: string;
      synced_ms?: Int | null;
      topic_configs: {
        [key: string]: string;
      };
      topic_count: number;
      topics: string[];
    };
    MirrorChange: {
      acls?: boolean | null;
      bytes_per_second?: Int | null;
      credentials?: string | null;
      exclude_groups?: string[] | null;
      exclude_topics?: string[] | null;
      groups?: string[] | null;
      replication_factor?: number | null;
      retry?: boolean;
      source?: string[] | null;
      topic_configs?: {
        [key: string]: string;
      } | null;
      topics?: string[] | null;
    };
    MirrorCheck: {
      acl_count: number;
      broker_count: number;
      findings: components["schemas"]["MirrorFinding"][];
      group_count: number;
      partition_count: number;
      source_cluster_id: string;
      topic_count: number;
    };
    MirrorFinding: {
      count: number;
      kind: string;
      message: string;
      severity: string;
      subjects: string[];
    };
    MirrorPartition: {
      contact_seconds?: number | null;
      end_offset?: Int | null;
      lag_offsets?: Int | null;
      lag_seconds?: number | null;
      lost_offsets: Int;
      open_transaction_count: number;
      partition: number;
      reason?: string | null;
      source_end_offset?: Int | null;
      state: string;
    };
    MirrorProgress: {
      failed_count: number;
      lag_offsets?: Int | null;
      lag_seconds?: number | null;
      lost_offsets: Int;
      partition_count: number;
      stopped_count: number;
      unknown_count: number;
    };
    Mirrors: {
      mirrors: components["schemas"]["Mirror"][];
    };
    MirrorSwitch: {
      findings: components["schemas"]["MirrorFinding"][];
      outcome: string;
      plan_id?: string | null;
      topics: components["schemas"]["MirrorTopic"][];
    };
    MirrorTopic: {
      name: string;
      partitions: components["schemas"]["MirrorPartition"][];
      progress: components["schemas"]["MirrorProgress"];
      source_topic_id: string;
      state: string;
    };
    MirrorTopics: {
      next_page_token?: string | null;
      topics: components["schemas"]["MirrorTopic"][];
    };
    MoveProgress: {
      log_entries: Int;
      replicas: components["schemas"]["ReplicaProgress"][];
    };
    NewAbort: {
      started_at_ms?: Int | null;
    };
    NewDrain: {
      decommission?: boolean;
    };
    NewElections: {
      partitions?: components["schemas"]["PartitionRef"][] | null;
      timeout_ms?: number | null;
      unclean?: boolean;
    };
    NewGroupOffset: {
      offset: Int;
      old_offset?: Int | null;
      partition: number;
      topic: string;
      topic_id?: string | null;
    };
    NewGroupRole: {
      role: string;
    };
    NewHangingAbort: {
      partition: number;
      start_offset: Int;
      topic: string;
    };
    NewHeader: {
      name: string;
      value?: string | null;
      value_base64?: string | null;
    };
    NewMirror: {
      acls?: boolean;
      bytes_per_second?: Int | null;
      credentials?: string | null;
      exclude_groups?: string[];
      exclude_topics?: string[];
      groups?: string[] | null;
      name: string;
      replication_factor?: number | null;
      source: string[];
      topic_configs?: {
        [key: string]: string;
      };
      topics: string[];
    };
    NewMirrorCheck: {
      credentials?: string | null;
      exclude_topics?: string[];
      source: string[];
      topics?: string[] | null;
    };
    NewMirrorSwitch: {
      copied_back?: string[];
      dry_run?: boolean;
      plan_id?: string | null;
      timeout_ms?: Int | null;
      topics?: string[] | null;
    };
    NewOffsetReset: {
      create?: string | null;
      dry_run?: boolean;
      from_group?: string | null;
      offsets?: components["schemas"]["NewGroupOffset"][] | null;
      shift_by?: Int | null;
      to?: string | null;
      to_offset?: Int | null;
      to_time_ms?: Int | null;
      topics?: components["schemas"]["TopicSelection"][] | null;
    };
    NewPartitions: {
      assignments?: number[][];
      timeout_ms?: number | null;
      total_count: number;
      validate_only?: boolean;
    };
    NewReassignment: {
      partition: number;
      planned_from?: number[] | null;
      replicas: number[];
      topic: string;
      topic_id?: string | null;
    };
    NewReassignments: {
      partitions: components["schemas"]["NewReassignment"][];
      validate_only?: boolean;
    };
    NewRebalance: {
      dry_run: boolean;
      include_excluded?: boolean;
      moves?: components["schemas"]["NewReassignment"][] | null;
    };
    NewRecord: {
      headers?: components["schemas"]["NewHeader"][];
      key?: string | null;
      key_base64?: string | null;
      partition?: number | null;
      timestamp_ms?: Int | null;
      value?: string | null;
      value_base64?: string | null;
    };
    NewRecords: {
      allow_expired?: boolean;
      compression?: string | null;
      key_format?: components["schemas"]["RecordFormat"] | null;
      key_schema?: components["schemas"]["SchemaChoice"] | null;
      records: components["schemas"]["NewRecord"][];
      skip_key_search?: boolean;
      timeout_ms?: number | null;
      value_format?: components["schemas"]["RecordFormat"] | null;
      value_schema?: components["schemas"]["SchemaChoice"] | null;
    };
    NewResend: {
      dry_run?: boolean;
      end_offset: Int;
      group?: string | null;
      partition: number;
      skip_unsendable?: boolean;
      start_offset: Int;
      topic_id?: string | null;
    };
    NewSession: {
      name: string;
      password: string;
    };
    NewSignOn: {
      console_url: string;
    };
    NewTopic: {
      assignments?: number[][];
      configs?: {
        [key: string]: string;
      };
      name: string;
      partition_count?: number | null;
      replication_factor?: number | null;
      timeout_ms?: number | null;
      validate_only?: boolean;
    };
    NewTopicRecoveries: {
      keep_restored?: boolean;
      resume_deletions?: boolean;
      topics: components["schemas"]["ChosenTopic"][];
    };
    NewUser: {
      logins?: string[] | null;
      name: string;
      password?: string | null;
      role?: string | null;
    };
    OffsetDeletion: {
      topics: components["schemas"]["TopicSelection"][];
    };
    OffsetReset: {
      executed: boolean;
      member_count: number;
      partitions: components["schemas"]["ResetPartition"][];
    };
    OpenTransaction: {
      partition: number;
      producer_id?: Int | null;
      start_offset: Int;
      transactional_id?: string | null;
      waiting_offsets: Int;
    };
    Partition: {
      adding: number[];
      isr: number[];
      leader?: number | null;
      leader_epoch: number;
      offline?: boolean;
      partition: number;
      partition_epoch: number;
      raft_group_id: Int;
      removing: number[];
      replicas: number[];
      target?: number[] | null;
    };
    PartitionCut: {
      before_offset: Int;
      partition?: number | null;
    };
    PartitionOffsets: {
      end_offset?: Int | null;
      last_stable_offset?: Int | null;
      leader?: number | null;
      offline?: boolean;
      partition: number;
      replicas: components["schemas"]["ReplicaOffsets"][];
      size_bytes?: Int | null;
      start_offset?: Int | null;
      target?: number[] | null;
    };
    PartitionOfTopic: components["schemas"]["Partition"] & {
      catch_ups?: components["schemas"]["CatchUp"][];
      min_insync_replicas: number;
      topic: string;
      topic_id?: string | null;
    };
    PartitionRef: {
      partition: number;
      topic: string;
    };
    PartitionResult: {
      partition: number;
      problem?: components["schemas"]["Problem"] | null;
      topic: string;
    };
    PartitionResults: {
      partitions: components["schemas"]["PartitionResult"][];
    };
    Partitions: {
      next_page_token?: string | null;
      partitions: components["schemas"]["PartitionOfTopic"][];
    };
    PartitionState:
      "under-replicated" | "under-min-isr" | "at-min-isr" | "offline" | "reassigning" | "not-preferred-leader";
    Problem: {
      detail: string;
      instance: string;
      status: number;
      title: string;
      type: string;
    };
    ProblemKind:
      | "no-controller-leader"
      | "controllers-down"
      | "no-brokers"
      | "brokers-down"
      | "no-gateways"
      | "partitions-offline"
      | "partitions-under-min-isr"
      | "partitions-under-replicated"
      | "topics-forgotten"
      | "groups-forgotten"
      | "offsets-restoring"
      | "logs-kept"
      | "controllers-lagging"
      | "controllers-disagree"
      | "controllers-behind"
      | "controllers-found-alone"
      | "deletions-paused"
      | "brokers-unreachable"
      | "peers-unreachable"
      | "gateways-cut-off"
      | "disks-full"
      | "disks-stuck"
      | "logs-damaged"
      | "copies-without-room"
      | "replicas-not-running"
      | "replicas-incomplete"
      | "partitions-too-few-replicas"
      | "partitions-two-replicas"
      | "files-set-aside"
      | "mirrors-stalled"
      | "mirrors-failed"
      | "mirrors-incomplete"
      | "healing-blocked"
      | "relief-blocked"
      | "drain-blocked"
      | "tier-failing"
      | "backups-failing"
      | "objects-kept"
      | "upgrade-not-finalized"
      | "memory-pools-stalled"
      | "memory-over-budget"
      | "broker-ports-unbound"
      | "oauth-keys-missing"
      | "oauth-keys-outdated"
      | "oauth-keys-unknown"
      | "dead-letters-failing"
      | "retention-holds-near-limit"
      | "retention-holds-exceeded";
    ProcessUsage: {
      certificate_expiry_ms?: Int | null;
      clock_offset_ms?: Int | null;
      cpu_cores?: number | null;
      memory_budget_bytes?: Int | null;
      memory_bytes?: Int | null;
      open_files?: Int | null;
      open_files_max?: Int | null;
      round_trip_ms?: Int | null;
    };
    ProducedRecord: {
      also_written?: components["schemas"]["RecordPosition"][];
      error?: string | null;
      key_not_found?: boolean;
      offset?: Int | null;
      outcome: components["schemas"]["ProduceOutcome"];
      partition: number;
    };
    ProducedRecords: {
      results: components["schemas"]["ProducedRecord"][];
    };
    ProduceOutcome: "written" | "refused" | "unknown";
    Quota: {
      entity: {
        [key: string]: string | null;
      };
      unmatched?: string | null;
      values: {
        [key: string]: number;
      };
    };
    QuotaChange: {
      entity: {
        [key: string]: string | null;
      };
      exact_names?: boolean;
      validate_only?: boolean;
      values: {
        [key: string]: number | null;
      };
    };
    Quotas: {
      next_page_token?: string | null;
      quotas: components["schemas"]["Quota"][];
    };
    Rates: {
      bytes_in_per_second?: number | null;
      bytes_out_per_second?: number | null;
      records_in_per_second?: number | null;
    };
    ReadableTopic: {
      name: string;
      partition_count: number;
    };
    ReadableTopics: {
      topics: components["schemas"]["ReadableTopic"][];
    };
    Reassignment: {
      active: boolean;
      adding: number[];
      cause: string;
      original: number[];
      partition: number;
      progress?: components["schemas"]["MoveProgress"] | null;
      removing: number[];
      target: number[];
      topic: string;
    };
    Reassignments: {
      catch_up?: components["schemas"]["CatchUpSummary"] | null;
      next_page_token?: string | null;
      reassignments: components["schemas"]["Reassignment"][];
    };
    Rebalance: {
      excluded_topic_count?: number;
      executed: boolean;
      moves: components["schemas"]["RebalanceMove"][];
    };
    RebalanceMove: {
      from: number[];
      partition: number;
      to: number[];
      topic: string;
      topic_id?: string | null;
    };
    RecordBytes: {
      base64?: string | null;
      formatted?: components["schemas"]["FormattedBytes"] | null;
      schema?: components["schemas"]["RecordSchema"] | null;
      size_bytes: number;
      text?: string | null;
      truncated: boolean;
    };
    RecordDeletion: {
      partitions: components["schemas"]["PartitionCut"][];
      topic_id?: string | null;
      validate_only?: boolean;
    };
    RecordFormat:
      | "text"
      | "hex"
      | "base64"
      | "json"
      | "registry"
      | "msgpack"
      | "cbor"
      | "uuid"
      | "int8"
      | "int16"
      | "int32"
      | "int64"
      | "uint8"
      | "uint16"
      | "uint32"
      | "uint64"
      | "float32"
      | "float64";
    RecordHeader: {
      name: string;
      value?: components["schemas"]["RecordBytes"] | null;
    };
    RecordPosition: {
      offset: Int;
      partition: number;
    };
    RecordSchema: {
      error?: string | null;
      format?: string | null;
      id: number;
      json?: string | null;
      truncated: boolean;
    };
    RecordSearch: {
      cursor?: string | null;
      end_offset?: Int | null;
      end_time_ms?: Int | null;
      fields?: string[];
      follow?: boolean;
      from?: components["schemas"]["SearchStart"] | null;
      group?: string | null;
      header?: string | null;
      header_value?: string | null;
      key?: string | null;
      key_format?: components["schemas"]["RecordFormat"] | null;
      limit?: number | null;
      offset?: Int | null;
      partitions?: number[];
      preview_bytes?: number | null;
      raw?: boolean;
      read_uncommitted?: boolean;
      regex?: string | null;
      text?: string | null;
      time_ms?: Int | null;
      unmerged?: boolean;
      value_format?: components["schemas"]["RecordFormat"] | null;
      whole?: boolean;
    };
    ReferencedSchema: {
      name: string;
      schema: string;
    };
    ReplicaOffsets: {
      applied_index?: Int | null;
      broker_id: number;
      catch_up?: components["schemas"]["CatchUp"] | null;
      commit_index?: Int | null;
      in_sync: boolean;
      lag?: Int | null;
      last_log_index?: Int | null;
      log_end_offset?: Int | null;
      resting?: boolean | null;
      size_bytes?: Int | null;
      term?: Int | null;
    };
    ReplicaProgress: {
      broker_id: number;
      catch_up?: components["schemas"]["CatchUp"] | null;
      copy?: components["schemas"]["CopyProgress"] | null;
      lag_entries?: Int | null;
    };
    ResentLetters: {
      error?: string | null;
      next_offset: Int;
      resumed?: boolean;
      skipped: components["schemas"]["SkippedLetter"][];
      topics: components["schemas"]["ResentTopic"][];
    };
    ResentTopic: {
      copy_count: Int;
      original_count: Int;
      topic: string;
    };
    ResetPartition: {
      clamped: boolean;
      end_offset: Int;
      new_offset: Int;
      old_offset?: Int | null;
      partition: number;
      start_offset: Int;
      topic: string;
      topic_id?: string | null;
    };
    Rights: {
      alter_configs: boolean;
      delete: boolean;
      topic: string;
      write: boolean;
    };
    Routes: {
      "DELETE /v1/brokers/{broker_id}/drain": {
        path: {
          broker_id: number;
        };
        response: components["schemas"]["Drain"];
      };
      "DELETE /v1/group-roles/{name}": {
        path: {
          name: string;
        };
        response: null;
      };
      "DELETE /v1/groups/{group_id}": {
        path: {
          group_id: string;
        };
        query?: {
          id?: string;
          offset_count?: number;
        };
        response: null;
      };
      "DELETE /v1/mirrors/{name}": {
        path: {
          name: string;
        };
        response: null;
      };
      "DELETE /v1/reassignments": {
        query?: {
          partition?: number;
          target?: string;
          topic?: string;
        };
        response: components["schemas"]["PartitionResults"];
      };
      "DELETE /v1/session": {
        response: null;
      };
      "DELETE /v1/topics/{name}": {
        path: {
          name: string;
        };
        query?: {
          topic_id?: string;
        };
        response: null;
      };
      "DELETE /v1/users/{name}": {
        path: {
          name: string;
        };
        response: null;
      };
      "DELETE /v1/users/{name}/sessions": {
        path: {
          name: string;
        };
        response: null;
      };
      "GET /v1/acls": {
        query?: {
          page_size?: number;
          page_token?: string;
          principal?: string;
          resource_name?: string;
          resource_type?: string;
        };
        response: components["schemas"]["Acls"];
      };
      "GET /v1/acls/explain": {
        query: {
          groups?: string;
          host?: string;
          operation: string;
          principal: string;
          resource_name: string;
          resource_type: string;
          source?: string;
        };
        response: components["schemas"]["AclExplanation"];
      };
      "GET /v1/balancer": {
        response: components["schemas"]["Balancer"];
      };
      "GET /v1/brokers": {
        query?: {
          page_size?: number;
          page_token?: string;
        };
        response: components["schemas"]["Brokers"];
      };
      "GET /v1/brokers/{broker_id}": {
        path: {
          broker_id: number;
        };
        response: components["schemas"]["Broker"];
      };
      "GET /v1/brokers/{broker_id}/drain": {
        path: {
          broker_id: number;
        };
        response: components["schemas"]["Drain"];
      };
      "GET /v1/brokers/{broker_id}/may-stop": {
        path: {
          broker_id: number;
        };
        response: components["schemas"]["MayStop"];
      };
      "GET /v1/cluster": {
        response: components["schemas"]["Cluster"];
      };
      "GET /v1/cluster/health": {
        response: components["schemas"]["ClusterHealth"];
      };
      "GET /v1/cluster/security": {
        response: components["schemas"]["SecurityStatus"];
      };
      "GET /v1/cluster/settings": {
        response: components["schemas"]["ClusterSettings"];
      };
      "GET /v1/controllers": {
        query?: {
          page_size?: number;
          page_token?: string;
        };
        response: components["schemas"]["Controllers"];
      };
      "GET /v1/events": {
        query?: {
          after_revision?: Int;
          category?: string;
          page_size?: number;
          page_token?: string;
          search?: string;
          severity?: string;
          since_ms?: Int;
          subject?: string;
        };
        response: components["schemas"]["Events"];
      };
      "GET /v1/gateways": {
        query?: {
          page_size?: number;
          page_token?: string;
        };
        response: components["schemas"]["Gateways"];
      };
      "GET /v1/group-roles": {
        query?: {
          page_size?: number;
          page_token?: string;
        };
        response: components["schemas"]["GroupRoles"];
      };
      "GET /v1/groups": {
        query?: {
          fresh?: boolean;
          group_type?: string;
          order?: "ascending" | "descending";
          page_size?: number;
          page_token?: string;
          search?: string;
          sort?: "name" | "members" | "lag" | "consumed";
          state?: string;
          topic?: string;
        };
        response: components["schemas"]["Groups"];
      };
      "GET /v1/groups/{group_id}": {
        path: {
          group_id: string;
        };
        query?: {
          id?: string;
        };
        response: components["schemas"]["GroupDetails"];
      };
      "GET /v1/groups/{group_id}/configs": {
        path: {
          group_id: string;
        };
        query?: {
          id?: string;
        };
        response: components["schemas"]["GroupConfigList"];
      };
      "GET /v1/hanging-transactions": {
        query?: {
          idle_ms_min?: Int;
          page_size?: number;
          page_token?: string;
          topic?: string;
        };
        response: components["schemas"]["HangingTransactions"];
      };
      "GET /v1/mirrors": {
        response: components["schemas"]["Mirrors"];
      };
      "GET /v1/mirrors/{name}": {
        path: {
          name: string;
        };
        response: components["schemas"]["Mirror"];
      };
      "GET /v1/mirrors/{name}/topics": {
        path: {
          name: string;
        };
        query?: {
          page_size?: number;
          page_token?: string;
          topic?: string;
        };
        response: components["schemas"]["MirrorTopics"];
      };
      "GET /v1/partitions": {
        query?: {
          broker?: number;
          internal?: boolean;
          page_size?: number;
          page_token?: string;
          state?: components["schemas"]["PartitionState"];
          topic?: string;
        };
        response: components["schemas"]["Partitions"];
      };
      "GET /v1/quotas": {
        query?: {
          page_size?: number;
          page_token?: string;
        };
        response: components["schemas"]["Quotas"];
      };
      "GET /v1/readable-topics": {
        response: components["schemas"]["ReadableTopics"];
      };
      "GET /v1/reassignments": {
        query?: {
          page_size?: number;
          page_token?: string;
        };
        response: components["schemas"]["Reassignments"];
      };
      "GET /v1/recovery/topics": {
        response: components["schemas"]["ForgottenTopics"];
      };
      "GET /v1/rights": {
        query?: {
          subject?: string;
          topic?: string;
        };
        response: components["schemas"]["Rights"];
      };
      "GET /v1/sso": {
        response: components["schemas"]["SignOnOffer"];
      };
      "GET /v1/stats": {
        response: components["schemas"]["Stats"];
      };
      "GET /v1/stats/history": {
        query?: {
          after_ms?: Int;
          broker?: number;
          group?: string;
          topic?: string;
        };
        response: components["schemas"]["History"];
      };
      "GET /v1/stats/topics": {
        query?: {
          fresh?: boolean;
          holds_schemas?: boolean;
          internal?: boolean;
          order?: "ascending" | "descending";
          page_size?: number;
          page_token?: string;
          search?: string;
          sort?: "name" | "partitions" | "size" | "records-in" | "bytes-in" | "bytes-out" | "lag";
          topic?: string;
        };
        response: components["schemas"]["TopicStatsList"];
      };
      "GET /v1/tier": {
        query?: {
          topic?: string;
        };
        response: components["schemas"]["TierStatus"];
      };
      "GET /v1/topics": {
        query?: {
          page_size?: number;
          page_token?: string;
        };
        response: components["schemas"]["Topics"];
      };
      "GET /v1/topics/{name}/configs": {
        path: {
          name: string;
        };
        response: components["schemas"]["TopicConfigList"];
      };
      "GET /v1/topics/{name}/offsets": {
        path: {
          name: string;
        };
        query?: {
          page_size?: number;
          page_token?: string;
        };
        response: components["schemas"]["TopicOffsets"];
      };
      "GET /v1/topics/{name}/records/{partition}/{offset}": {
        path: {
          name: string;
          offset: Int;
          partition: number;
        };
        query?: {
          decoded?: boolean;
          format?:
            | "text"
            | "hex"
            | "base64"
            | "json"
            | "registry"
            | "msgpack"
            | "cbor"
            | "uuid"
            | "int8"
            | "int16"
            | "int32"
            | "int64"
            | "uint8"
            | "uint16"
            | "uint32"
            | "uint64"
            | "float32"
            | "float64";
          header_index?: number;
          part?: "value" | "key" | "header";
          read_uncommitted?: boolean;
        };
        response: null;
      };
      "GET /v1/topics/{name}/records/dead-letters": {
        path: {
          name: string;
        };
        query?: {
          group?: string;
        };
        response: components["schemas"]["WaitingLetters"];
      };
      "GET /v1/topics/{name}/schemas": {
        path: {
          name: string;
        };
        query?: {
          key_version?: number;
          value_version?: number;
        };
        response: components["schemas"]["TopicSchemas"];
      };
      "GET /v1/topics/{name}/schemas/sample": {
        path: {
          name: string;
        };
        query?: {
          id?: number;
          message?: string;
          part?: "key" | "value";
        };
        response: components["schemas"]["SchemaSample"];
      };
      "GET /v1/transactions": {
        query?: {
          open_ms_min?: Int;
          page_size?: number;
          page_token?: string;
          partition?: number;
          search?: string;
          sort?: string;
          state?: string;
          topic?: string;
        };
        response: components["schemas"]["Transactions"];
      };
      "GET /v1/transactions/{transactional_id}": {
        path: {
          transactional_id: string;
        };
        query?: {
          id?: string;
        };
        response: components["schemas"]["Transaction"];
      };
      "GET /v1/users": {
        query?: {
          page_size?: number;
          page_token?: string;
        };
        response: components["schemas"]["Users"];
      };
      "GET /v1/whoami": {
        response: components["schemas"]["Identity"];
      };
      "PATCH /v1/balancer": {
        body: components["schemas"]["BalancerChange"];
        response: components["schemas"]["Balancer"];
      };
      "PATCH /v1/cluster/settings": {
        body: components["schemas"]["ClusterSettingsChange"];
        response: components["schemas"]["ClusterSettings"];
      };
      "PATCH /v1/groups/{group_id}/configs": {
        body: components["schemas"]["ConfigChanges"];
        path: {
          group_id: string;
        };
        query?: {
          id?: string;
        };
        response: components["schemas"]["GroupConfigList"];
      };
      "PATCH /v1/mirrors/{name}": {
        body: components["schemas"]["MirrorChange"];
        path: {
          name: string;
        };
        response: components["schemas"]["Mirror"];
      };
      "PATCH /v1/quotas": {
        body: components["schemas"]["QuotaChange"];
        response: components["schemas"]["AlteredQuota"];
      };
      "PATCH /v1/topics/{name}/configs": {
        body: components["schemas"]["ConfigChanges"];
        path: {
          name: string;
        };
        query?: {
          topic_id?: string;
        };
        response: components["schemas"]["Topic"];
      };
      "PATCH /v1/users/{name}": {
        body: components["schemas"]["UserChange"];
        path: {
          name: string;
        };
        response: components["schemas"]["User"];
      };
      "POST /v1/acls": {
        body: components["schemas"]["AclChanges"];
        response: components["schemas"]["Acls"];
      };
      "POST /v1/acls/delete": {
        body: components["schemas"]["AclChanges"];
        response: components["schemas"]["Acls"];
      };
      "POST /v1/brokers/{broker_id}/drain": {
        body: components["schemas"]["NewDrain"];
        path: {
          broker_id: number;
        };
        response: components["schemas"]["Drain"];
      };
      "POST /v1/groups/{group_id}/offsets/delete": {
        body: components["schemas"]["OffsetDeletion"];
        path: {
          group_id: string;
        };
        query?: {
          id?: string;
        };
        response: components["schemas"]["DeletedOffsets"];
      };
      "POST /v1/groups/{group_id}/reset": {
        body: components["schemas"]["NewOffsetReset"];
        path: {
          group_id: string;
        };
        query?: {
          id?: string;
        };
        response: components["schemas"]["OffsetReset"];
      };
      "POST /v1/hanging-transactions/abort": {
        body: components["schemas"]["NewHangingAbort"];
        response: components["schemas"]["HangingTransaction"];
      };
      "POST /v1/leader-elections": {
        body: components["schemas"]["NewElections"];
        response: components["schemas"]["PartitionResults"];
      };
      "POST /v1/mirror-checks": {
        body: components["schemas"]["NewMirrorCheck"];
        response: components["schemas"]["MirrorCheck"];
      };
      "POST /v1/mirrors": {
        body: components["schemas"]["NewMirror"];
        response: components["schemas"]["Mirror"];
      };
      "POST /v1/mirrors/{name}/failover": {
        body: components["schemas"]["NewMirrorSwitch"];
        path: {
          name: string;
        };
        response: components["schemas"]["MirrorSwitch"];
      };
      "POST /v1/mirrors/{name}/promote": {
        body: components["schemas"]["NewMirrorSwitch"];
        path: {
          name: string;
        };
        response: components["schemas"]["MirrorSwitch"];
      };
      "POST /v1/reassignments": {
        body: components["schemas"]["NewReassignments"];
        response: components["schemas"]["PartitionResults"];
      };
      "POST /v1/rebalance": {
        body: components["schemas"]["NewRebalance"];
        response: components["schemas"]["Rebalance"];
      };
      "POST /v1/recovery/topics": {
        body: components["schemas"]["NewTopicRecoveries"];
        response: components["schemas"]["ForgottenTopics"];
      };
      "POST /v1/session": {
        body: components["schemas"]["NewSession"];
        response: components["schemas"]["Identity"];
      };
      "POST /v1/sso/finish": {
        body: components["schemas"]["SignOnCode"];
        response: components["schemas"]["Identity"];
      };
      "POST /v1/sso/start": {
        body: components["schemas"]["NewSignOn"];
        response: components["schemas"]["SignOnRedirect"];
      };
      "POST /v1/topics": {
        body: components["schemas"]["NewTopic"];
        response: components["schemas"]["Topic"];
      };
      "POST /v1/topics/{name}/partitions": {
        body: components["schemas"]["NewPartitions"];
        path: {
          name: string;
        };
        query?: {
          topic_id?: string;
        };
        response: components["schemas"]["Topic"];
      };
      "POST /v1/topics/{name}/records": {
        body: components["schemas"]["NewRecords"];
        path: {
          name: string;
        };
        response: components["schemas"]["ProducedRecords"];
      };
      "POST /v1/topics/{name}/records/dead-letters": {
        body: components["schemas"]["NewResend"];
        path: {
          name: string;
        };
        response: components["schemas"]["ResentLetters"];
      };
      "POST /v1/topics/{name}/records/delete": {
        body: components["schemas"]["RecordDeletion"];
        path: {
          name: string;
        };
        response: components["schemas"]["DeletedRecords"];
      };
      "POST /v1/topics/{name}/records/search": {
        body: components["schemas"]["RecordSearch"];
        path: {
          name: string;
        };
        response: components["schemas"]["FoundRecords"];
      };
      "POST /v1/transactions/{transactional_id}/abort": {
        body: components["schemas"]["NewAbort"];
        path: {
          transactional_id: string;
        };
        query?: {
          id?: string;
        };
        response: components["schemas"]["Transaction"];
      };
      "POST /v1/users": {
        body: components["schemas"]["NewUser"];
        response: components["schemas"]["User"];
      };
      "PUT /v1/group-roles/{name}": {
        body: components["schemas"]["NewGroupRole"];
        path: {
          name: string;
        };
        response: components["schemas"]["GroupRole"];
      };
    };
    SchemaChoice: {
      id?: number | null;
      message?: string | null;
    };
    SchemaSample: {
      id: number;
      json: string;
    };
    SearchProblem: {
      detail: string;
      partition: number;
      retried: boolean;
    };
    SearchStart: "newest" | "oldest" | "offset" | "time" | "end";
    SecurityFinding: {
      advice: string;
      detail: string;
      kind: string;
      subject_count: number;
      subjects: string[];
    };
    SecurityListener: {
      authenticates: boolean;
      name: string;
      protocol: string;
    };
    SecurityMember: {
      acls?: string | null;
      audit_log?: boolean | null;
      certificate_expiry_ms?: Int | null;
      http_login?: boolean | null;
      http_tls?: string | null;
      id: string;
      listeners: components["schemas"]["SecurityListener"][];
      revision?: Int | null;
      role: string;
      service_tls?: string | null;
    };
    SecurityStatus: {
      members: components["schemas"]["SecurityMember"][];
      open: components["schemas"]["SecurityFinding"][];
      secured: boolean;
      security_revision: Int;
      warnings: components["schemas"]["SecurityFinding"][];
    };
    SignOnCode: {
      code?: string | null;
      console_url: string;
      error?: string | null;
      error_description?: string | null;
      state: string;
    };
    SignOnOffer: {
      enabled: boolean;
    };
    SignOnRedirect: {
      url: string;
    };
    SkippedLetter: {
      offset: Int;
      partition: number;
      reason: string;
    };
    Stats: {
      brokers: components["schemas"]["BrokerStats"][];
      cluster: components["schemas"]["ClusterStats"];
      gateways: components["schemas"]["GatewayStats"][];
      interval_ms: Int;
      sampled_at_ms: Int;
    };
    SubjectSchema: {
      error?: string | null;
      format: string;
      id: number;
      messages: string[];
      references: components["schemas"]["ReferencedSchema"][];
      schema: string;
      subject: string;
      version: number;
      versions: number[];
    };
    TierPartition: {
      bucket_bytes?: Int | null;
      bucket_end_offset?: Int | null;
      failure?: string | null;
      high_watermark?: Int | null;
      local_bytes?: Int | null;
      local_start_offset?: Int | null;
      log_start_offset?: Int | null;
      partition: number;
      waiting_bytes?: Int | null;
      waiting_ms?: Int | null;
    };
    TierStatus: {
      topics: components["schemas"]["TierTopic"][];
      url?: string | null;
    };
    TierTopic: {
      bucket_bytes?: Int | null;
      failing_count: number;
      failure?: string | null;
      local_bytes?: Int | null;
      mode: string;
      name: string;
      partitions?: components["schemas"]["TierPartition"][] | null;
      waiting_bytes?: Int | null;
      waiting_ms?: Int | null;
    };
    Topic: {
      configs: {
        [key: string]: string;
      };
      configs_without_effect?: string[];
      internal: boolean;
      mirror?: string | null;
      name: string;
      partition_count: number;
      partitions: components["schemas"]["Partition"][];
      replication_factor: number;
      tiered?: boolean;
      topic_id: string;
      warnings?: string[];
    };
    TopicConfig: {
      documentation: string;
      has_effect: boolean;
      name: string;
      source: string;
      value: string;
    };
    TopicConfigList: {
      configs: components["schemas"]["TopicConfig"][];
      topic_id?: string | null;
    };
    TopicOffsets: {
      next_page_token?: string | null;
      partitions: components["schemas"]["PartitionOffsets"][];
      topic: string;
      topic_id?: string | null;
    };
    TopicPartitions: {
      partitions: number[];
      topic: string;
    };
    TopicRetention: {
      compacts: boolean;
      deletes: boolean;
      size_bytes?: Int | null;
      time_ms?: Int | null;
    };
    Topics: {
      next_page_token?: string | null;
      topics: components["schemas"]["TopicSummary"][];
    };
    TopicSchemas: {
      has_registry: boolean;
      key?: components["schemas"]["SubjectSchema"] | null;
      value?: components["schemas"]["SubjectSchema"] | null;
    };
    TopicSelection: {
      partitions?: number[] | null;
      topic: string;
      topic_id?: string | null;
    };
    TopicStats: components["schemas"]["TopicUsage"] & {
      holds_schemas?: boolean;
      internal: boolean;
      leaderless_count: number;
      mirror?: string | null;
      name: string;
      offline_count?: number | null;
      partition_count: number;
      replication_factor: number;
      retention?: components["schemas"]["TopicRetention"] | null;
      takes_dead_letters?: boolean;
      tiered?: boolean;
      topic_id: string;
      under_replicated_count: number;
    };
    TopicStatsList: {
      next_page_token?: string | null;
      sampled_at_ms: Int;
      topics: components["schemas"]["TopicStats"][];
      total_count: number;
    };
    TopicSummary: {
      holds_schemas?: boolean;
      internal: boolean;
      mirror?: string | null;
      name: string;
      offline_count?: number | null;
      partition_count: number;
      replication_factor: number;
      retention?: components["schemas"]["TopicRetention"] | null;
      tiered?: boolean;
      topic_id: string;
    };
    TopicUsage: components["schemas"]["Rates"] & {
      disk_bytes?: Int | null;
      group_count?: Int | null;
      lag?: Int | null;
      lag_incomplete?: boolean;
      offset_count?: Int | null;
      size_bytes?: Int | null;
      total_bytes?: Int | null;
    };
    Transaction: {
      coordinator: number;
      open_ms?: Int | null;
      producer_epoch: number;
      producer_id: Int;
      started_at_ms?: Int | null;
      state: string;
      timeout_ms: number;
      topics?: components["schemas"]["TopicPartitions"][] | null;
      transactional_id: string;
    };
    Transactions: {
      complete: boolean;
      next_page_token?: string | null;
      total_count: number;
      transactions: components["schemas"]["Transaction"][];
    };
    User: {
      logins?: string[] | null;
      mechanisms: string[];
      name: string;
      role?: string | null;
    };
    UserChange: {
      logins?: string[] | null;
      password?: string | null;
      remove_password?: boolean;
      role?: string | null;
    };
    Users: {
      next_page_token?: string | null;
      users: components["schemas"]["User"][];
    };
    WaitingLetters: {
      progress?: components["schemas"]["LetterProgress"][];
      progress_group: string;
      ranges: components["schemas"]["LetterRange"][];
      topic_id: string;
    };
  };
  responses: never;
  parameters: never;
  requestBodies: never;
  headers: never;
  pathItems: never;
}
