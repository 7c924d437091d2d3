import { Histogram } from '../../../base/metrics.ts'

const SIZES = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000, 2_000]
const SECONDS = [0.0001, 0.0003, 0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1, 3, 10]

/** Counters for all RPC links that carry one kind of traffic, such as Raft or message delivery. */
export class LinkMetrics {
  framesSent = 0
  framesReceived = 0
  bytesSent = 0
  bytesReceived = 0
  messagesSent = 0
  messagesReceived = 0
  /** The number of RPC frames that were sent again after a reconnect. */
  framesResent = 0
  /** The number of received RPC frames that were dropped as duplicates. */
  framesDuplicate = 0
  acksAlone = 0
  connectionsOpened = 0
  connectionsBroken = 0
  attemptsFailed = 0
  /** The number of protocol violations on RPC links. Each one closes its connection. */
  violations = 0
  refusals = 0
  sessionsLost = 0
  /**
   * The number of RPC messages discarded because the connection to the peer broke and could not be resumed. They may or
   * may not have reached the peer.
   */
  messagesDiscarded = 0
  bytesDiscarded = 0
  /** The number of RPC messages rejected because the link's send buffer was full. */
  messagesRefused = 0
  /**
   * How long messages wait in an RPC link's send queue. It is measured once per frame, from the queuing of its first
   * message to its first write to a connection.
   */
  readonly queueSeconds = new Histogram(SECONDS)
  readonly batchMessages = new Histogram(SIZES)
}
