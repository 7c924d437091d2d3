import { type Clock, systemClock } from '../../base/clock.ts'

/**
 * Returns a system clock whose `close` cancels all its timers, present and future. Modules may leave a retry or a last
 * tick pending when they stop. That is harmless in a process that then exits, but not in one that continues.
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
