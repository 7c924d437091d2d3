/**
 * Makes V8 optimize functions sooner on Node.js 20. A stored message passes through hundreds of short functions, each of
 * which runs about once. By default, V8 optimizes one only after thousands of calls, so at a low rate most of the path
 * stays unoptimized for minutes (benchmark: `ordinary`).
 */
import { setFlagsFromString } from 'node:v8'

/** The bytes of bytecode that a function runs between V8's checks of whether it is hot. V8's default is 67,584. */
const INTERRUPT_BUDGET = 8_000

/**
 * Returns the flag for this version of Node.js, or null. Later versions have no such flag.
 * @param execArgv the process's own flags, which take precedence
 */
export function optimizationFlag(nodeVersion: string, execArgv: readonly string[]): string | null {
  if (!nodeVersion.startsWith('20.') || execArgv.some((flag) => /^--interrupt[-_]budget=/.test(flag))) return null
  return `--interrupt-budget=${INTERRUPT_BUDGET}`
}

/**
 * Affects all threads of the process, so only FlockMQ's own programs call it, and the library does not. Call it once the
 * node has started: the code of the start is not worth optimizing, and a changed flag invalidates Node.js's code cache.
 */
export function optimizeEarly(): void {
  const flag = optimizationFlag(process.versions.node, process.execArgv)
  if (flag !== null) setFlagsFromString(flag)
}
