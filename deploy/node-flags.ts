/**
 * The Node.js flags that a broker runs with, which make garbage collection less frequent. The benchmarks use this
 * list, and a test checks that every deployment file has the same flags.
 */
export const NODE_FLAGS: readonly string[] = ['--max-semi-space-size=32', '--initial-heap-size=256']
