/**
 * Keeps `process.exit` from terminating the storage thread inside an LMDB write transaction, because the process would
 * then hang in its cleanup. The exit waits for the current transaction, and no further one begins.
 */
import { SIGNAL } from './signals.ts'

const IDLE = 0
const WRITING = 1
const EXITING = 2
/** If a transaction takes longer than this, the disk is stalled, and the process kills itself. */
const WAIT_MS_MAX = 10_000

/** The signals of the open engines. They share one listener. */
const engines = new Set<Int32Array>()

/** Runs a write transaction on the storage thread. If the process is exiting, blocks until the thread is terminated. */
export function withoutExit(signals: Int32Array, transact: () => void): void {
  if (Atomics.compareExchange(signals, SIGNAL.transaction, IDLE, WRITING) === EXITING) blockThread(signals)
  try {
    transact()
  } finally {
    Atomics.compareExchange(signals, SIGNAL.transaction, WRITING, IDLE)
    Atomics.notify(signals, SIGNAL.transaction)
  }
}

/** Makes an exit of the process wait for the storage thread's transaction. Returns a function that undoes this. */
export function delayExit(signals: Int32Array): () => void {
  if (engines.size === 0) process.on('exit', awaitTransactions)
  engines.add(signals)
  return () => {
    if (engines.delete(signals) && engines.size === 0) process.off('exit', awaitTransactions)
  }
}

function awaitTransactions(): void {
  for (const signals of engines) {
    while (Atomics.compareExchange(signals, SIGNAL.transaction, IDLE, EXITING) === WRITING) {
      if (Atomics.wait(signals, SIGNAL.transaction, WRITING, WAIT_MS_MAX) === 'timed-out')
        process.kill(process.pid, 'SIGKILL')
    }
  }
}

function blockThread(signals: Int32Array): never {
  for (;;) Atomics.wait(signals, SIGNAL.transaction, EXITING)
}
