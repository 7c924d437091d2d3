import { Histogram } from '../../../base/metrics.ts'

/** The underlay's counters, as plain fields. The driver exports them as metrics. */
export class UnderlayCounters {
  datagramsSent = 0
  datagramBytesSent = 0
  datagramsReceived = 0
  datagramBytesReceived = 0
  exchangesOpened = 0
  exchangesFailed = 0
  exchangesAnswered = 0
  exchangeBytesSent = 0
  exchangeBytesReceived = 0

  /** Packets dropped because they could not be decoded, by reason. */
  oversized = 0
  otherVersion = 0
  malformed = 0
  /** Packets with another cluster name, packets with our name but another cluster id, and messages of unknown types. */
  foreignName = 0
  foreignCluster = 0
  unknownMessages = 0
  /**
   * Member records, TCP exchanges and ping requests refused at a limit, and payloads dropped because their destination
   * is down.
   */
  hostsRefused = 0
  exchangesRefused = 0
  relaysRefused = 0
  payloadsDropped = 0

  probes = 0
  probesFailed = 0
  indirectProbes = 0
  /** Probes that were answered only over TCP, which suggests that UDP is blocked. */
  probesByTcp = 0
  nacksMissed = 0
  /** Round-trip time of direct probes, in seconds. */
  readonly probeSeconds = new Histogram([0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1])

  /** State changes of other members in the local view, and accusations that this node refuted. */
  suspected = 0
  died = 0
  stopped = 0
  left = 0
  refutations = 0
  /** Number and total delay of steps that ran late because the process stalled. */
  stalls = 0
  stallMs = 0
  payloadsSent = 0
  payloadsReceived = 0
}
