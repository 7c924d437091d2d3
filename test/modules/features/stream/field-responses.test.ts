/** Long queries over HTTP: slow clients, cancellation, keepalives and slots. The store generates its records. */

import { get, type IncomingMessage } from 'node:http'
import { text } from 'node:stream/consumers'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest'
import type { Api, ApiRoute } from '../../../../src/api/index.ts'
import { BrokerError } from '../../../../src/base/errors.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import { FieldQueries } from '../../../../src/features/stream/field-queries.ts'
import { KEEPALIVE_MS } from '../../../../src/features/stream/field-responses.ts'
import { type StreamDependencies, streamRoutes } from '../../../../src/features/stream/routes.ts'
import type { PartitionRead } from '../../../../src/stream/contract.ts'
import { realScheduler } from '../../../support/scheduler.ts'
import { until } from '../../../support/wait.ts'
import { openTestApi, token } from '../../api/helpers.ts'
import { ManualClock } from '../../plugin/helpers.ts'
import { messageOf, STREAM } from '../../stream/store/harness.ts'

const [ACME, OPERATOR] = [token('acme', 'publish', 'acme'), token('operator', 'admin')]
const OTHERS = ['b', 'c', 'd', 'e', 'f'].map((name) => token(name, 'publish', name))
const MESSAGE = messageOf('t', 'x'.repeat(30_000))

/** Each read returns one record. The filter `none` matches nothing, and `last` only the last record. */
class GeneratedStore {
  records = 2 ** 40
  reads = 0
  /** The offsets below it are in a lost segment. */
  lostEnd = 0
  beforeRead: () => unknown = () => {}
  seek = async () => 0

  async read(_stream: unknown, partition: number, { filter, start, end }: PartitionRead) {
    await nextTurn()
    if (end !== 0) {
      this.reads++
      await this.beforeRead()
    }
    const next = start + 1
    const matches = end !== 0 && (filter === null || (filter === 'last' && next === this.records))
    const records = matches ? [{ partition, offset: start, timeMs: start, message: MESSAGE }] : []
    const firstOffset = end === 0 ? 0 : this.lostEnd
    return { records, next, examinedMs: start, done: next >= end!, firstOffset, nextOffset: this.records }
  }
}

let api: Api
let clock: ManualClock
let store: GeneratedStore
let open: number
const complaints = vi.fn()

beforeEach(async () => {
  clock = new ManualClock()
  store = new GeneratedStore()
  open = 0
  const queries = new FieldQueries(store, clock, realScheduler())
  const fields: Pick<FieldQueries, 'open'> = {
    open: async (...parts) => {
      const query = await queries.open(...parts)
      let isOpen = true
      open++
      const close = () => {
        if (isOpen) open--
        isOpen = false
        query.close()
      }
      return { ...query, close }
    },
  }
  const log = { ...silentLogger, warn: complaints, error: complaints, child: () => log }
  const names = { replaceIds: (text: string) => text.replace('node-id', 'alpha') }
  const services = { admin: { find: async () => STREAM }, fields, clock, log, names } as unknown as StreamDependencies
  const backup = { method: 'GET', path: '/backup', role: 'admin', tag: 'backup', summary: 'Downloads.' } as const
  const routes: ApiRoute[] = [...streamRoutes(services), { ...backup, download: () => ({ body: Buffer.from('ok') }) }]
  api = await openTestApi({ clock, log, routes, tokens: [ACME, OPERATOR, ...OTHERS] })
  complaints.mockReset()
})

afterEach(() => api.stop())

/** Resolves with a response that is not being read. */
function request(path: string, as = ACME): Promise<IncomingMessage> {
  const url = `${api.address}/api/v1${path.startsWith('/') ? path : `/tenants/${as.tenant ?? 'acme'}/streams/s/${path}`}`
  return new Promise((resolve, reject) => {
    const options = { agent: false, headers: { authorization: `Bearer ${as.token}` } }
    get(url, options, (response) => resolve(response.on('error', () => {}))).on('error', reject)
  })
}

/** Waits until the store is no longer read. A running query reads in every turn of the event loop. */
async function untilIdle(): Promise<void> {
  for (let before = -1; before !== store.reads;) {
    before = store.reads
    for (let turn = 0; turn < 200; turn++) await nextTurn()
  }
}

test('a gap is reported once, before the rows that follow it', async () => {
  Object.assign(store, { records: 3, lostEnd: 2 })
  const body = await text(await request('fields?every=1h'))
  expect(body.match(/(?<=^event: )\w+/gm)).toEqual(['start', 'gap', 'rows', 'end'])
  expect(body).toContain('{"cause":"lost"}')
})

test('a download with a gap ends with a row that says so', async () => {
  Object.assign(store, { records: 3, lostEnd: 2 })
  const body = await text(await request('fields.csv?fields=v&decimalComma=true'))
  expect(body).toMatch(/Z\nINCOMPLETE: the stream has lost messages in this time range;;;\n$/)
})

describe.each(['fields', 'fields.csv'])('%s', (route) => {
  test.each<[string, (response: IncomingMessage) => unknown]>([
    ['its client disconnects', (response) => response.destroy()],
    ['its token is revoked', () => api.setTokens([OPERATOR])],
    ['the node stops', () => api.stop()],
  ])('a query ends quietly, and never looks complete, when %s', async (_, cancel) => {
    const responses = [await request(`${route}?fields=payload&filter=none`), await request(`${route}?fields=payload`)]
    expect(open).toBe(2)
    await Promise.all(responses.map(cancel))
    await until(() => expect(open).toBe(0))
    await untilIdle()
    for (const response of responses) {
      const body = await text(response).catch(() => null)
      expect(body === null || (route === 'fields' && !body.includes('event: end'))).toBe(true)
    }
    expect(complaints).not.toHaveBeenCalled()
  })

  test('a query waits for a slow client, which loses no row', async () => {
    store.records = 1_000
    const response = await request(`${route}?fields=payload`)
    await untilIdle()
    expect(store.reads).toBeLessThan(store.records / 2)
    const body = await text(response)
    expect(body.match(/1970-01-01T00:00:00\.\d+Z(\n|","topic)/g)).toHaveLength(store.records)
    await until(() => expect(open).toBe(0))
  })
})

test('a client that reads no events for over a minute is disconnected', async () => {
  await request('fields?fields=payload')
  await untilIdle()
  for (let beat = 0; beat < 5; beat++) clock.advance(15_000)
  await until(() => expect(open).toBe(0))
})

test('a failure midway is an error event, or breaks the download', async () => {
  store.beforeRead = () => store.reads % 5 === 0 && Promise.reject(new BrokerError('NO_QUORUM', 'No node-id'))
  const events = await text(await request('fields?fields=payload'))
  expect(events).toMatch(/event: error\ndata: {"code":"NO_QUORUM","message":"No alpha"}\n\n$/)
  await expect(text(await request('fields.csv?fields=payload'))).rejects.toThrow('aborted')
})

test('progress is reported twice a second, also while nothing matches', async () => {
  store.records = 100
  store.beforeRead = () => clock.advance(50)
  const events = await text(await request('fields?every=1h&filter=none'))
  const fractions = [...events.matchAll(/"fraction":([\d.]+)/g)].map(([, each]) => Math.round(Number(each) * 10))
  expect(fractions).toEqual([1, 2, 3, 4, 5, 6, 7, 8, 9])
})

test.each([
  [12, ''],
  [26, '\n\n'],
])('a download that finds nothing in %i keepalive periods sends a byte in each', async (records, emptyLines) => {
  store.records = records
  let received = ''
  let isStarted = false
  store.beforeRead = async () => {
    if (isStarted) await until(() => expect(received).toHaveLength(store.reads - 2))
    isStarted = true
    clock.advance(KEEPALIVE_MS)
  }
  const response = await request('fields.csv?fields=v&filter=last')
  for await (const chunk of response) received += chunk
  expect(received).toBe(
    `time,topic,v,time_iso\n${emptyLines}1970-01-01 00:00:00,t,,1970-01-01T00:00:00.0${records - 1}Z\n`,
  )
})

test('tenants share the slots for queries, and downloads of CSV leave those of backups free', async () => {
  const start = (as = ACME) => request('fields.csv?every=1h&filter=none', as)
  const startAll = async (as = ACME) => {
    const responses: IncomingMessage[] = []
    for (let each = await start(as); each.statusCode === 200; each = await start(as)) responses.push(each)
    return responses
  }
  const first = await startAll()
  expect(first).toHaveLength(14)
  for (const other of OTHERS) expect((await startAll(other)).length).toBeGreaterThanOrEqual(3)
  await until(() => expect(open).toBeLessThanOrEqual(28))
  await expect(text(first.at(-1)!)).rejects.toThrow('aborted')
  expect((await start(OPERATOR)).statusCode).toBe(200)
  expect(await text(await request('/backup', OPERATOR))).toBe('ok')
})
