/** The messages between `work` and the preload of its node. Each is one line of JSON on this file descriptor. */
export const CONTROL_FD = 3

export type Request =
  /** Advances the node's clock, and runs the node until it is idle. */
  | { type: 'step'; ms: number }
  /** Starts to count. Sampling the allocations adds to their sum. */
  | { type: 'begin'; samples: boolean }
  /** Responds with the {@link Work} since `begin`. */
  | { type: 'end' }

export interface Work {
  /** The bytes that the main thread allocated on the heap. */
  heapBytes: number
  /** The bytes of the buffers that it allocated outside the heap. */
  bufferBytes: number
  /** The calls and loop iterations of each function of the build and its libraries. */
  operations: Record<string, number>
  /** The sampled heap bytes of each function, with those of the built-in functions that it calls. */
  allocations: Record<string, number>
  /** The group commits of the storage engine, and their bytes. */
  writes: number
  writtenBytes: number
}
