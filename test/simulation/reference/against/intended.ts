/** What the current build delivers later than a release, or not at all, on purpose. CHANGELOG.md announces each change. */
import type { Release } from '../../../compat/release.ts'
import { connectionsOf, maintenanceMs, type Request } from '../model/history.ts'
import type { IntendedChange } from './regressions.ts'

export const PREVIOUS_RELEASE: Release = '5243c3a9'

export const INTENDED_CHANGES: readonly IntendedChange[] = [
  {
    name: 'publishes that wait for a rate are dropped for a will, a next connection or a stop',
    explains: ({ newer: { hasArrived, message } }, history) => {
      const { inboundMessagesPerSecondMax, persistentFanoutBytesPerSecondMax } = history.settings
      if ((inboundMessagesPerSecondMax ?? persistentFanoutBytesPerSecondMax) === undefined) return false
      if (message?.request?.result !== null) return false
      const connections = connectionsOf(history, message.publisher)
      // A dropped publish arrives only as its client's retransmission.
      const isRepeat = ({ repeats }: Request) => repeats === message.request
      if (hasArrived && !connections.some(({ requests }) => requests.some(isRepeat))) return false
      const own = connections.find(({ requests }) => requests.includes(message.request!))
      if (own === undefined || Math.min(own.leftMs, own.closedMs) === Infinity) return false
      return (
        (own.will !== null && own.leftBy !== 'disconnect') ||
        own !== connections.at(-1) ||
        maintenanceMs(history, own.node, { fromMs: message.request.sentMs, untilMs: Infinity }) < Infinity
      )
    },
  },
]
