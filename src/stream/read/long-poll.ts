import { BrokerError } from '../../base/errors.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { NodeId } from '../../domain/ids.ts'
import { CHANNEL, type IncomingCall, jsonCodec, type Peers, type RequestChannel } from '../../rpc/index.ts'
import type { StreamRef, StreamStore } from '../contract.ts'

/** How long a node holds a poll before it responds with an unchanged offset. */
const HOLD_MS = 10_000
const DEADLINE_MS = HOLD_MS + 5_000

interface Poll extends StreamRef {
  partition: number
  nextOffset: number
}

/** The response is the next offset in the responder's replica, or null if it has none. */
export const TAIL_CHANNEL: RequestChannel<Poll, number | null> = {
  type: 'request',
  number: CHANNEL.streamTail,
  name: 'stream-tail',
  kind: 'deliveries',
  dropOnDisconnect: true,
  request: jsonCodec(),
  answer: jsonCodec(),
}

type Store = Pick<StreamStore, 'watch' | 'localNextOffset'>

/** Lets a node wait until another node's replica of a partition grows. Only offsets are sent, never records. */
export class LongPolls {
  readonly #peers: Peers
  readonly #store: Store
  readonly #clock: Clock

  constructor(peers: Peers, store: Store, clock: Clock) {
    this.#peers = peers
    this.#store = store
    this.#clock = clock
    peers.handleRequests(TAIL_CHANNEL, (poll, call) => this.#hold(poll, call))
  }

  /**
   * Calls `done` with the next offset on `node` once it exceeds the poll's, or after a while. A failure gives null.
   * Returns a function that cancels the poll, or null if `node` is not another node.
   */
  start(node: string, poll: Poll, done: (nextOffset: number | null) => void): (() => void) | null {
    if (node === '' || node === this.#peers.node) return null
    let isCancelled = false
    const call = this.#peers.request(node as NodeId, TAIL_CHANNEL, poll, { deadlineMs: DEADLINE_MS }, (_, offset) => {
      if (!isCancelled) done(Number.isSafeInteger(offset) ? offset : null)
    })
    return () => {
      isCancelled = true
      call.cancel()
    }
  }

  #hold(poll: Poll, call: IncomingCall<number | null>): void {
    if (!isPoll(poll)) return call.fail(new BrokerError('INVALID_ARGUMENT', 'Malformed poll of a stream partition'))
    const current = () => this.#store.localNextOffset(poll, poll.partition)
    const nextOffset = current()
    if (nextOffset === null || nextOffset > poll.nextOffset) return call.answer(nextOffset)
    const release = () => {
      unwatch()
      cancelTimer()
    }
    const answer = (offset: number | null) => {
      release()
      call.answer(offset)
    }
    const unwatch = this.#store.watch(poll, poll.partition, (offset) => {
      if (offset > poll.nextOffset) answer(offset)
    })
    const cancelTimer = this.#clock.after(HOLD_MS, () => answer(current()))
    call.onCancel = release
  }
}

function isPoll(poll: Partial<Poll> | null): boolean {
  if (typeof poll?.tenant !== 'string' || typeof poll.id !== 'string') return false
  return [poll.partitions, poll.partition, poll.nextOffset].every((each) => Number.isSafeInteger(each) && each! >= 0)
}
