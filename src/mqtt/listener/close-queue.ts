/**
 * Spreads the closing of sockets over event loop turns. libuv reports up to 49,000 sockets in one turn, and closing that
 * many takes seconds, in which the process would not renew its leases. The queue belongs to the process, like the event
 * loop. Each entry is an open connection, so the limit on connections bounds it.
 */
import { Fifo } from '../../base/fifo.ts'
import type { Handle } from './node-internals.ts'

/** Closing this many sockets takes about 10 ms. */
export const CLOSES_PER_TURN = 256

type Closed = (this: Handle) => void

const waiting = new Fifo<{ handle: Handle; closed: Closed }>()
let closedInTurn = 0

/** Closes a handle whose peer has closed, now or in a later turn. libuv has already stopped reading it. */
export function closeInTurn(handle: Handle, closed: Closed): void {
  if (closedInTurn === CLOSES_PER_TURN) return waiting.push({ handle, closed })
  if (closedInTurn++ === 0) setImmediate(nextTurn)
  handle.close(closed)
}

function nextTurn(): void {
  closedInTurn = 0
  while (waiting.length > 0 && closedInTurn < CLOSES_PER_TURN) {
    const { handle, closed } = waiting.shift()!
    closeInTurn(handle, closed)
  }
}
