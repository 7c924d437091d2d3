/**
 * Runs before every test file. `vi.waitFor` gives up after one second by default, which a loaded machine can exceed for
 * any condition. Vitest has no setting for that default, so this replaces it.
 */
import { vi } from 'vitest'
import { WAIT_MS_MAX } from './timeouts.ts'

// A worker runs this again for each file, and keeps the same `vi`.
const ORIGINAL = Symbol.for('flockmq.waitFor')
const waitFor = ((vi as { [ORIGINAL]?: typeof vi.waitFor })[ORIGINAL] ??= vi.waitFor)

vi.waitFor = (callback, options = {}) => {
  // With fake timers the timeout is in simulated time, and so it is part of what the test asserts.
  if (typeof options === 'number' || vi.isFakeTimers()) return waitFor(callback, options)
  return waitFor(callback, { timeout: WAIT_MS_MAX, ...options })
}
