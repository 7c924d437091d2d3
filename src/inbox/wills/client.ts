import { backoffMs } from '../../base/scheduling/backoff.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { WillCalls } from '../contract.ts'
import { type InboxRanges, inboxKey, queryAt } from '../ranges.ts'
import { decodeWill } from './store/will-record.ts'

/** Minimum and maximum interval in ms between polls that check whether a will message has been published. */
const WILL_POLL_MS_MIN = 4
const WILL_POLL_MS_MAX = 250

export function willCalls(ranges: InboxRanges, clock: Clock): WillCalls {
  return {
    async whenWillPublished(key, msMax) {
      const start = inboxKey(key)
      const untilMs = clock.monotonic() + msMax
      for (let polls = 1; ; polls++) {
        const deadlineMs = untilMs - clock.monotonic()
        if (deadlineMs <= 0) return
        const query = { type: 'head', key: start, wills: true } as const
        if ((await ranges.query(start, query, { deadlineMs }).catch(() => null)) !== 'will-pending') return
        // A slow response means that the leader is busy, and more polls would only delay the will.
        const leftMs = untilMs - clock.monotonic()
        const tookMs = deadlineMs - leftMs
        const pauseMs = Math.max(backoffMs(polls, WILL_POLL_MS_MIN, WILL_POLL_MS_MAX), Math.min(tookMs, leftMs))
        await new Promise<void>((resolve) => void clock.after(pauseMs, resolve))
      }
    },

    async will(key) {
      const response = await queryAt(ranges, { type: 'head', key: inboxKey(key), withWill: true })
      if (response === null) return null
      if (typeof response !== 'object' || !('value' in response)) return 'unknown'
      return response.value && decodeWill(response.value)
    },
  }
}
