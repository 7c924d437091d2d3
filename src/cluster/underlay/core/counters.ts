import { Histogram } from '../../../base/metrics.ts'

/** Counters of the SWIM membership layer, as plain fields. Its driver exports them as metrics. */
export class UnderlayCounters {
  datagramsSent = 0
  datagramBytesSent = 0
  datagramsReceived = 0
  datagramBytesReceived = 0
  exchangesOpened = 0
  exchangesFailed = 0
  exchangeBytesSent = 0
  exchangeBytesReceived = 0

  /** Packets dropped because they could not be decoded, by reason. */
  oversized = 0
  otherVersion = 0
  malformed = 0
  /** Packets dropped because they carry another cluster name. */
  foreignName = 0
  /** Packets that carry the same cluster name but another cluster id. */
  foreignCluster = 0
  unknownMessages = 0
  /** New members rejected because the member table was full. */
  membersRefused = 0
  /** Gossip exchanges over TCP that were refused because too many were already in flight. */
  exchangesRefused = 0
  /** Requests for an indirect probe that were refused because too many were in flight. */
  relaysRefused = 0
  /** Outgoing payloads dropped because their destination node is down. */
  payloadsDropped = 0

  probes = 0
  probesFailed = 0
  indirectProbes = 0
  /** Probes that were answered only over TCP, which suggests that UDP is blocked. */
  probesByTcp = 0
  /** Round-trip time of direct probes, in seconds. */
  readonly probeSeconds = new Histogram([0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1])

  /** How often another member became suspect in the local view. */
  suspected = 0
  died = 0
  stopped = 0
  left = 0
  /** How often this node refuted a report that it is suspect or dead. */
  refutations = 0
  /** How often SWIM's timers ran late because this process stalled. `stallMs` is the sum of these delays. */
  stalls = 0
  stallMs = 0
  payloadsSent = 0
  payloadsReceived = 0
}
