/**
 * The relations between the timeouts of different modules. Each timeout is declared next to its mechanism, and this is
 * the one place that checks them against each other, as TigerBeetle's `constants.zig` does.
 */

import { assert } from '../base/assert.ts'
import { STRETCH_MAX } from '../base/scheduling/queueing-delay.ts'
import { TOLERANCE_MS } from '../cluster/time/cluster-clock.ts'
import { LAN } from '../cluster/underlay/core/options.ts'
import { suspicionRange } from '../cluster/underlay/core/timeouts.ts'
import { ATTEMPT_MS, MATCH_WAIT_MS } from '../dist/index.ts'
import { RESTORE_LEASE_MS } from '../features/backup/restore/state.ts'
import {
  FIRING_MS,
  FREE_MS,
  LEASE_WAIT_MS,
  OWNERSHIP_OPTIONS,
  PINGS_AFTER_MS,
  PRESENCE_LINGER_MS,
  PRESENCE_RETRY_MS,
  RECENT_MS,
  SLEPT_MS,
  WILL_HANDOVER_MS,
  WILL_WAIT_MS,
} from '../inbox/index.ts'
import { HOLD_MS, LINGER_MS } from '../kv/client/client.ts'
import { CUT_OFF_MS, NO_QUORUM_MS } from '../kv/client/range-monitor.ts'
import { grantMaxMs, MATCH_LEASE, NODE_LEASE, onLeadersClock } from '../kv/lease/index.ts'
import { BULK_OVERDUE_MS } from '../kv/lease/node-holder.ts'
import { ACTIVE_MS, GRACE_MS, SILENT_MS } from '../kv/lease/takeover.ts'
import { RAFT_LIMITS } from '../kv/raft/index.ts'
import { SLOW_MS } from '../kv/store/batch-scheduler.ts'
import { FALLBACK_MS } from '../kv/store/store-heartbeats.ts'
import { TICK_MS } from '../kv/store/ticker.ts'
import { LAZY_SYNC_MS } from '../kv/store/write-batch.ts'
import { REQUEST_WEIGHT, WAIT_MS_MAX } from '../mqtt/admission/admission-control.ts'
import { TARGET_MS_MAX } from '../mqtt/admission/limit.ts'
import { BROKER_MS_MAX } from '../mqtt/admission/ticket.ts'
import { REGISTRY } from '../mqtt/client-registry/registry.ts'
import { RECEIPT_MS_MAX } from '../mqtt/forward/receipts.ts'
import { CLEAN_START_MS, READY_MS } from '../mqtt/lifecycle/attach.ts'
import { SETTLE_MS } from '../mqtt/lifecycle/session-driver.ts'
import { TOMBSTONE_MS } from '../retain/index.ts'
import { LINK_OPTIONS } from '../rpc/link/core/options.ts'
import { KNOWN_MS_MAX } from '../rpc/no-response.ts'
import { BROADCAST_MS_MAX, ROUND_MS_MAX } from '../rpc/peers/batch-pacer.ts'
import { LATE_MS } from './wills.ts'

/** Within this time, writes resume after a node's failure (docs/start/exceptions.md), and a node that is cut off refuses them. */
const FAILOVER_MS = 5_000
/** The usual time for which an MQTT client waits for its CONNACK. */
const CLIENT_TIMEOUT_MS = 30_000
/** docs/operations/deployment.md: the longest supported round trip between two nodes. */
const ROUND_TRIP_MS_MAX = 150
/** The number of `BatchPacer` rounds that a write passes. */
const ROUNDS_PER_WRITE = 5

/** Throws if a timeout contradicts another. */
export function assertTimeouts(): void {
  const heartbeatMs = RAFT_LIMITS.heartbeatTicks * TICK_MS
  /** The longest pause in a leader's messages: an append's acknowledgement can restart the interval in its last tick. */
  const leaderPauseMs = 2 * heartbeatMs - TICK_MS
  const electionMs = RAFT_LIMITS.electionTicks * TICK_MS
  const electionMsMax = 2 * electionMs
  const link = LINK_OPTIONS.raft
  /** A silent leader's followers notice the broken link, and then campaign early. */
  const replacementMs = link.silenceMsMax + RAFT_LIMITS.suspectTicksMax * TICK_MS
  const deadMs = LAN.probeIntervalMs + suspicionRange(3, LAN).minMs
  /** The longest queueing delay of a write that admission control aims at. */
  const queueingMs = Math.round((TARGET_MS_MAX * STRETCH_MAX) / REQUEST_WEIGHT)
  /** A renewal travels to the leader, which confirms its leadership with a quorum. */
  const renewalMs = 2 * ROUND_TRIP_MS_MAX

  // Elections and suspicion
  fits(
    leaderPauseMs + 3 * heartbeatMs + ROUND_TRIP_MS_MAX,
    electionMs,
    'Three lost heartbeats must not start an election',
  )
  fits(electionMsMax, FAILOVER_MS, 'An election must begin within the failover time')
  fits(
    replacementMs + MATCH_LEASE.leaseMs,
    FAILOVER_MS,
    "A silent leader's successor must serve within the failover time",
  )
  fits(2 * link.keepaliveMs, link.silenceMsMax, 'A link must get a ping before it counts as broken')
  fits(link.silenceMsMax, deadMs, 'A link must break before gossip declares its node dead')
  fits(ROUND_TRIP_MS_MAX, LAN.probeTimeoutMs, 'A distant node must answer a direct probe in time')
  fits(electionMs, SLOW_MS, 'A disk must not count as slow before Raft considers it stalled')
  fits(LAZY_SYNC_MS, electionMs / 2, 'A deferred sync must not look like a stalled disk')

  // Leases
  fits(onLeadersClock(ACTIVE_MS, NODE_LEASE) + SLEPT_MS, SILENT_MS, 'A node must suspend its sessions before its fence')
  fits(SILENT_MS, NODE_LEASE.leaseMs, 'An early fence must precede the expiry of the lease')
  fits(
    NODE_LEASE.renewMs + link.silenceMsMax + electionMsMax + NODE_LEASE.closeMs,
    grantMaxMs(NODE_LEASE),
    'A node lease must outlast the replacement of its leader',
  )
  fits(2 * MATCH_LEASE.renewMs + renewalMs, grantMaxMs(MATCH_LEASE), 'A match lease must survive one lost renewal')
  fits(NODE_LEASE.renewMs + renewalMs, BULK_OVERDUE_MS, 'A distant bulk renewal must not be overdue')
  fits(BULK_OVERDUE_MS + NODE_LEASE.renewMs + renewalMs, ACTIVE_MS, 'A failed bulk renewal must not suspend sessions')
  fits(ROUND_TRIP_MS_MAX, FALLBACK_MS, 'A distant store heartbeat must not wake Raft')
  fits(FALLBACK_MS, NODE_LEASE.renewMs, 'A failed store heartbeat must wake Raft before the next renewal')
  fits(NODE_LEASE.renewMs + ROUND_TRIP_MS_MAX, GRACE_MS, 'A healthy node must renew its lease before an early fence')
  fits(NO_QUORUM_MS, PINGS_AFTER_MS, 'A node that is cut off must know that before it answers suspended clients')
  fits(2 * FAILOVER_MS, RESTORE_LEASE_MS, "A restore's lease must survive a failover between two renewals")

  // Request deadlines
  fits(link.silenceMsMax, CUT_OFF_MS, 'A call must not fail before a broken link shows')
  fits(CUT_OFF_MS, FAILOVER_MS, 'A node that is cut off must fail a call within the failover time')
  fits(MATCH_WAIT_MS, FAILOVER_MS, 'A node that is cut off must refuse a publish within the failover time')
  fits(MATCH_LEASE.leaseMs + renewalMs, ATTEMPT_MS, 'A route change must not be resent while a new leader waits')
  fits(NODE_LEASE.leaseMs + electionMsMax, FREE_MS, "A CONNECT must outwait the fence of its session's node")
  fits(NODE_LEASE.leaseMs + electionMsMax, HOLD_MS, 'A request must outwait an election and a fence')
  fits(REGISTRY.closeMs + renewalMs, REGISTRY.responseTimeoutMs, 'A claim must outwait the takeover that it causes')
  fits(READY_MS, FAILOVER_MS, 'A node that is cut off must refuse a CONNECT within the failover time')
  fits(LEASE_WAIT_MS, FAILOVER_MS, 'A node without a lease must refuse a CONNECT within the failover time')
  fits(CLEAN_START_MS, FAILOVER_MS, 'A node that is cut off must accept a Clean Start within the failover time')
  fits(READY_MS + OWNERSHIP_OPTIONS.deadlineMs, CLIENT_TIMEOUT_MS, 'An attach must end before its client gives up')
  fits(FAILOVER_MS, KNOWN_MS_MAX, 'An operation that needs a definite result must outwait a failover')

  // Order and repeats
  fits(replacementMs + renewalMs, CLEAN_START_MS, 'A Clean Start must outwait an election, or it would miss its will')
  fits(replacementMs + WILL_HANDOVER_MS, WILL_WAIT_MS, "A new leader must try a will before its client's node does")
  fits(
    LATE_MS + TOLERANCE_MS,
    WILL_WAIT_MS,
    'A repeated will must be older than what its client retains after the wait',
  )
  fits(FIRING_MS + HOLD_MS, RECENT_MS, 'A queue must remember a will until its repeat has arrived')
  fits(HOLD_MS, TOMBSTONE_MS, 'A deleted retained message must be remembered while an older write is pending')
  fits(2 * PRESENCE_RETRY_MS + HOLD_MS, PRESENCE_LINGER_MS, 'An offline state must outlive a late older one')
  fits(ROUND_TRIP_MS_MAX, RECEIPT_MS_MAX, 'An acknowledgement must outwait the receipt of a distant node')
  fits(RECEIPT_MS_MAX, SETTLE_MS, 'A closed connection must outwait the receipts of its publishes')
  fits(SETTLE_MS + renewalMs, REGISTRY.closeMs, "A takeover must outwait the old connection's publishes and detach")

  // Admission control and pacing
  fits(TARGET_MS_MAX, LAN.probeTimeoutMs, 'A node in a storm must answer a direct probe in time')
  fits(queueingMs + MATCH_LEASE.renewMs, MATCH_LEASE.leaseMs, 'A storm must not outlast a match lease')
  fits(queueingMs + NODE_LEASE.renewMs, ACTIVE_MS, 'A storm must not suspend sessions')
  fits(queueingMs + leaderPauseMs, electionMs, 'A storm must not start an election')
  fits(2 * queueingMs, BROKER_MS_MAX, 'An arrival must not count as stalled while its lookup and its attach queue')
  fits(WAIT_MS_MAX + BROKER_MS_MAX, CLIENT_TIMEOUT_MS, 'A waiting client must get a response before it gives up')
  fits(ROUND_MS_MAX * STRETCH_MAX, TICK_MS, 'A round must not hold a Raft tick until the next')
  fits(ROUNDS_PER_WRITE * ROUND_MS_MAX + LINGER_MS, TARGET_MS_MAX / 2, 'Batching alone must not look like overload')
  fits(BROADCAST_MS_MAX, TARGET_MS_MAX, 'A broadcast must not wait longer than the write beside it')
}

function fits(ms: number, limitMs: number, rule: string): void {
  assert(ms <= limitMs, `${rule}: ${ms} ms exceeds ${limitMs} ms`)
}
