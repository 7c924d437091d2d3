import { describe, expect, test, vi } from 'vitest'
import { FilterIndex } from '../../../../src/domain/filter-index.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { Qos0Router } from '../../../../src/inbox/queue/qos0-router.ts'
import { PendingWrite } from '../../../../src/inbox/queue/topic-writes.ts'
import { ClosedInput } from '../../../../src/mqtt/connection/closed-input.ts'
import { ANY_TOPIC, SubscribeBarrier } from '../../../../src/mqtt/connection/subscribe-barrier.ts'
import { RetainedScan } from '../../../../src/mqtt/outbound/retained-scan.ts'
import { RetainedStream } from '../../../../src/mqtt/outbound/retained-stream.ts'
import { SessionBroadcasts } from '../../../../src/mqtt/routing/broadcast/session-broadcasts.ts'
import { parseCase } from '../program.ts'
import { SIMULATED } from '../targets/simulated.ts'
import type { Venue } from '../targets/venue.ts'
import { WAITING_PROGRAMS } from './programs.ts'
import { RegressionSearch } from './regressions.ts'

const TRIES = 2

/** Both builds share their classes, so the bug exists only while this one runs. */
const planted = (plant: () => void): Venue => ({
  ...SIMULATED,
  open: async (shape, seed) => {
    const target = await SIMULATED.open(shape, seed)
    return {
      ...target,
      run: (work) => {
        plant()
        return target.run(work).finally(() => vi.restoreAllMocks())
      },
    }
  },
})

const keepRatedPublishes = () => vi.spyOn(ClosedInput.prototype, 'awaited').mockReturnValue()

/** Each bug has the finding that it causes, with the client that suffers from it. */
const BUGS: [name: string, finding: string, program: keyof typeof WAITING_PROGRAMS, plant: () => void][] = [
  ['a stop routes the publishes that wait for a rate', 'lost message: away1', 'stopUnderRate', keepRatedPublishes],
  ['the next connection waits for them', 'later message: watcher', 'alarmAfterBacklog', keepRatedPublishes],
  ['a will waits for them', 'later will: watcher', 'willAfterBacklog', keepRatedPublishes],
  [
    'retained messages hold back every subscription like their own',
    'later message: a',
    'commandsBesideRetained',
    () => {
      const { add } = FilterIndex.prototype
      // The index of the other subscriptions marks them with `true`.
      vi.spyOn(FilterIndex.prototype, 'add').mockImplementation(function (this: FilterIndex<unknown>, filter, value) {
        return add.call(this, filter, value === true ? false : value)
      })
    },
  ],
  [
    'the next connection skips the retained messages at QoS 0',
    'lost retained message: a',
    'brokenDuringRetained',
    () => {
      const add = vi.spyOn(RetainedStream.prototype, 'add')
      const { next } = RetainedScan.prototype
      vi.spyOn(RetainedScan.prototype, 'next').mockImplementation(async function (this: RetainedScan) {
        return (await next.call(this)).filter(({ qos }) => qos > 0 || !add.mock.lastCall![2]?.isResumed)
      })
    },
  ],
  [
    'the next connection does not complete a SUBSCRIBE',
    'lost retained message: a',
    'repeatedSubscribe',
    () => {
      const { add } = RetainedStream.prototype
      vi.spyOn(RetainedStream.prototype, 'add').mockImplementation(function (this: RetainedStream, ...job) {
        if (!job[2]?.isResumed) add.apply(this, job)
      })
    },
  ],
  [
    'each broadcast has a job of its own',
    'later message: watcher',
    'manyBroadcasters',
    () => {
      const { start } = SessionBroadcasts.prototype
      vi.spyOn(SessionBroadcasts.prototype, 'start').mockImplementation(function (this: SessionBroadcasts, broadcast) {
        start.call(this, broadcast)
        broadcast.isOpen = false
      })
    },
  ],
  [
    'a subscription change waits for every publish',
    'later response to a subscribe: a',
    'changesAfterBroadcasts',
    () => {
      const { lastMatch } = SubscribeBarrier.prototype
      vi.spyOn(SubscribeBarrier.prototype, 'lastMatch').mockImplementation(function (this: SubscribeBarrier) {
        return lastMatch.call(this, { type: 'unsubscribe', filters: ['#'] } as never)
      })
    },
  ],
  [
    'a publish waits for every UNSUBSCRIBE',
    'later message: watcher',
    'publishAfterUnsubscribe',
    () => {
      const { holds } = SubscribeBarrier.prototype
      vi.spyOn(SubscribeBarrier.prototype, 'holds').mockImplementation(function (this: SubscribeBarrier, _, ticket) {
        return holds.call(this, ANY_TOPIC, ticket)
      })
    },
  ],
  [
    'a copy at QoS 0 waits for the commit of the write before it',
    'later response to a batch: the caller',
    'alternatingBatch',
    () => {
      const { mutateWith, deliverQos0 } = Qos0Router.prototype
      let last: PendingWrite | null = null
      vi.spyOn(Qos0Router.prototype, 'mutateWith').mockImplementation(function (
        this: Qos0Router,
        key,
        command,
        done,
        ...rest
      ) {
        const write = (last = new PendingWrite('' as TenantId, '', []))
        const ended: typeof done = (...outcome) => {
          write.end()
          done(...outcome)
        }
        mutateWith.call(this, key, command, ended, ...rest)
      })
      vi.spyOn(Qos0Router.prototype, 'deliverQos0').mockImplementation(function (this: Qos0Router, ...copy) {
        if (last?.hasEnded === false) copy[5] = last
        return deliverQos0.apply(this, copy)
      })
    },
  ],
]

describe('a comparison with the correct broker finds a wait that is planted in it', () => {
  test.each(BUGS)('%s: %s', async (_, finding, name, plant) => {
    const { shape, program } = parseCase(WAITING_PROGRAMS[name])
    const search = new RegressionSearch({ older: SIMULATED, newer: planted(plant), tries: TRIES, intended: [] })
    const [compared] = await search.run(shape, 1, [program])
    expect(compared!.regressions.map(({ kind, newer }) => `${kind}: ${newer.name.split(':')[0]}`)).toContain(finding)
  })
})
