import { type Clock, systemClock } from '../../base/time/clock.ts'

/**
 * Returns a system clock whose `close` cancels all its timers, including any that are set later. A stopped broker may
 * leave a timer pending, such as a retry. That is harmless if the process exits, but not if the broker is embedded in
 * an application that keeps running.
 */
export function closableClock(): Clock & { close(): void } {
  const pending = new Set<() => void>()
  let isClosed = false
  return {
    ...systemClock,
    after(delayMs, callback) {
      if (isClosed) return () => {}
      const cancel = systemClock.after(delayMs, () => {
        pending.delete(cancel)
        callback()
      })
      pending.add(cancel)
      return () => {
        pending.delete(cancel)
        cancel()
      }
    },
    close() {
      isClosed = true
      for (const cancel of pending) cancel()
      pending.clear()
    },
  }
}
