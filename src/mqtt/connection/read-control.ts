import type { ClientCloser } from './client-info.ts'

/**
 * Pauses reading from one client, to keep its packets in order. Calls nest: reads continue once every `pause` has had its
 * `resume`. A limit that slows a publisher uses `BackpressureControl` instead.
 */
export interface ReadControl {
  pause(): void
  resume(): void
}

/** Counts one client's pending storage requests. Reads from the client pause while there are too many. */
export interface RequestLimit {
  /** @param bytes the memory of the request, unless that follows from its size */
  requestBegan(size: number, bytes?: number): void
  requestEnded(size: number, bytes?: number): void
}

/**
 * Pauses reads from a client until `result` has resolved and `then` has run, so that no later packet overtakes the one
 * that waits. If either fails, the client's connection is closed.
 */
export function pauseUntil<Value>(
  reads: ReadControl,
  client: Pick<ClientCloser, 'closeOnError'>,
  result: Promise<Value>,
  then: (value: Value) => void,
): void {
  reads.pause()
  result
    .then((value) => {
      then(value)
      reads.resume()
    })
    .catch((error: unknown) => client.closeOnError(error))
}
