import type { Logger } from '../base/logging.ts'
import type { Clock } from '../base/time/clock.ts'

const WINDOW_MS = 10_000
/** Maximum warnings with the same text, tenant, listener and reason that are logged per rate limit window. */
const LINES_MAX = 10
/**
 * Maximum distinct warnings that are rate limited separately. Further ones are grouped by their text only, regardless
 * of tenant, listener and reason.
 */
const KINDS_MAX = 100

interface Window {
  sinceMs: number
  /** The number of warnings in the current rate limit window, whether logged or suppressed. */
  count: number
}

/**
 * Returns a logger that limits repeated warnings, because a hundred thousand clients can cause the same warning at
 * once. Warnings with the same text, tenant, listener and reason are logged at most ten times in a ten-second window.
 *
 * When the window ends, the number of suppressed warnings is logged in the field `leftOut`. If `clock` cannot set
 * timers, that number is logged with the next such warning instead.
 */
export function rateLimitedLogger(
  log: Logger,
  clock: Pick<Clock, 'monotonic'> & Partial<Pick<Clock, 'after'>>,
): Logger {
  const windows = new Map<string, Window>()
  const keyOf = (kind: object, message: string, nowMs: number): string => {
    const key = JSON.stringify([message, kind])
    if (windows.has(key) || windows.size < KINDS_MAX) return key
    for (const [other, { sinceMs }] of windows) if (nowMs - sinceMs >= WINDOW_MS) windows.delete(other)
    return windows.size < KINDS_MAX ? key : message
  }
  const takeLeftOut = (window: Window | undefined): number => {
    if (window === undefined || window.count <= LINES_MAX) return 0
    const leftOut = window.count - LINES_MAX
    window.count = LINES_MAX
    return leftOut
  }
  return {
    debug: (fields, message) => log.debug(fields, message),
    info: (fields, message) => log.info(fields, message),
    error: (fields, message) => log.error(fields, message),
    warn: (fields, message) => {
      const nowMs = clock.monotonic()
      const { tenant, listener, reason } = fields as Record<string, unknown>
      const kind = Object.fromEntries(
        Object.entries({ tenant, listener, reason }).filter(([, value]) => value !== undefined),
      )
      const key = keyOf(kind, message, nowMs)
      const window = windows.get(key)
      if (window === undefined || nowMs - window.sinceMs >= WINDOW_MS) {
        windows.set(key, { sinceMs: nowMs, count: 1 })
        const leftOut = takeLeftOut(window)
        return log.warn(leftOut > 0 ? { ...fields, leftOut } : fields, message)
      }
      if (++window.count <= LINES_MAX) return log.warn(fields, message)
      if (window.count > LINES_MAX + 1) return
      clock.after?.(window.sinceMs + WINDOW_MS - nowMs, () => {
        const leftOut = takeLeftOut(window)
        if (leftOut === 0) return
        log.warn({ ...(key !== message && kind), warning: message, leftOut }, 'Similar log lines were suppressed')
      })
    },
  }
}
