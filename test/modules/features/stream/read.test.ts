/** `flockmq streams read` with fields, intervals and time zones, against a real node. A proxy in between injects faults. */
import { once } from 'node:events'
import { createServer, get, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { setTimeout as delay } from 'node:timers/promises'
import { parse } from 'csv-parse/sync'
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest'
import { apiEvents } from '../../../../src/command/api-client.ts'
import { targetOf } from '../../../../src/command/target.ts'
import { hintFor } from '../../../../src/features/stream/cli/field-warnings.ts'
import { parseFields } from '../../../../src/stream/index.ts'
import { startBroker, type TestBroker } from '../../../support/broker.ts'
import { builtMain } from '../../../support/build.ts'
import { DAY_MS, loadHistory, type PastMessage } from '../../../support/history.ts'
import { until } from '../../../support/wait.ts'
import { type RunOptions, runCli, spawnCli } from '../../cli/run-cli.ts'

const HALL = 'site/a/hall/state'
const LAB = 'site/a/lab/state'
/** Berlin's clocks went back from 03:00 to 02:00 at 01:00 UTC on this day. */
const at = (time: string) => Date.parse(`2025-10-26T${time}Z`)
const BULK = 2_100
const MESSAGES: PastMessage[] = [
  { timeMs: at('00:10'), topic: HALL, payload: '{"temp":20,"hum":40}' },
  { timeMs: at('00:20'), topic: HALL, payload: '{"temp":23,"hum":null}' },
  { timeMs: at('00:30'), topic: LAB, payload: '{"temp":"error","hum":50}' },
  { timeMs: at('01:10'), topic: HALL, payload: '{"temp":-1.5,"hum":42}' },
  { timeMs: at('02:00'), topic: 'meter', payload: '7.5' },
  { timeMs: at('02:01'), topic: 'odd', payload: '{"messages":3,"__proto__":4}' },
  ...Array.from({ length: BULK }, (_, n) => ({
    timeMs: at('03:00') + 1_000 * Math.floor(n / 7),
    topic: `bulk/${n % 7}`,
    payload: `{"n":${n}}`,
  })),
]
const SITE = '--filter site/+/+/state'
/** Makes each reading of the command's clock a minute later than the last. */
const SLOW_CLOCK = 'let now = 0; performance.now = () => (now += 6e4);'
let broker: TestBroker

beforeAll(async () => {
  broker = await startBroker()
  const history = { name: 's', filters: ['#'], retentionMs: 36_500 * DAY_MS, messages: () => MESSAGES }
  await loadHistory({ program: await builtMain(), api: broker.api }, history)
})

afterAll(() => broker.stop())

/** Splits a command line at spaces. A `~` stands for a space inside a word. */
function wordsOf(line: string, api: string): string[] {
  return ['streams', ...line.split(' ').map((word) => word.replaceAll('~', ' ')), '--api', api]
}

function cli(line: string, { api = broker.api, ...options }: RunOptions & { api?: string } = {}) {
  return runCli(wordsOf(line, api), { env: { TZ: 'Asia/Tokyo' }, ...options })
}

function linesOf(stdout: string): Record<string, unknown>[] {
  return stdout.split('\n').flatMap((line) => (line === '' ? [] : JSON.parse(line)))
}

async function serve(respond: (request: IncomingMessage, response: ServerResponse) => void): Promise<string> {
  const server = createServer(respond).listen(0, '127.0.0.1')
  await once(server, 'listening')
  onTestFinished(() => void server.close().closeAllConnections())
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}

/** Starts a proxy that hands the node's complete events to `forward`. */
function proxy(forward: (events: string[], response: ServerResponse) => unknown): Promise<string> {
  return serve((request, response) =>
    get(broker.api + request.url, async (upstream) => {
      if (!request.url!.includes('/fields')) return void upstream.pipe(response)
      const text = (await upstream.setEncoding('utf8').toArray()).join('')
      await forward(
        text.split(/(?<=\n\n)/).filter((block) => /^event: (start|rows|end)/.test(block)),
        response,
      )
    }),
  )
}

const event = (name: string, data: object) => `event: ${name}\ndata: ${JSON.stringify(data)}\n\n`

test('fields are keys of JSON lines, or columns, and missing values are reported', async () => {
  const [json, csv, odd] = await Promise.all([
    cli(`read s ${SITE} --fields ~temp~,~hum --fields topic[2]`),
    cli(`read s ${SITE} --fields temp,hum --csv`),
    cli('read s --filter odd --fields messages,__proto__'),
  ])
  expect(json.stdout.split('\n')).toEqual([
    `{"time":"2025-10-26T00:10:00.000Z","topic":"${HALL}","temp":20,"hum":40,"topic[2]":"hall"}`,
    `{"time":"2025-10-26T00:20:00.000Z","topic":"${HALL}","temp":23,"hum":null,"topic[2]":"hall"}`,
    `{"time":"2025-10-26T00:30:00.000Z","topic":"${LAB}","temp":"error","hum":50,"topic[2]":"lab"}`,
    `{"time":"2025-10-26T01:10:00.000Z","topic":"${HALL}","temp":-1.5,"hum":42,"topic[2]":"hall"}`,
    '',
  ])
  expect(json).toMatchObject({ code: 0, stderr: 'flockmq: warning: field hum was missing in 1 of 4 messages\n' })
  expect(parse(csv.stdout, { columns: true })).toMatchObject([
    { time: '2025-10-26 00:10:00', time_iso: '2025-10-26T00:10:00.000Z', topic: HALL, temp: '20', hum: '40' },
    { temp: '23', hum: '' },
    { temp: 'error', hum: '50' },
    { temp: '-1.5', hum: '42' },
  ])
  expect(odd.stdout).toBe('{"time":"2025-10-26T02:01:00.000Z","topic":"odd","messages":3,"__proto__":4}\n')
})

test('intervals have statistics, and CSV keeps the hour that repeats in autumn', async () => {
  const [csv, json, bare, odd, none] = await Promise.all([
    cli(`read s ${SITE} --fields temp,hum --every 1h --time-zone Europe/Berlin --csv`),
    cli(`read s --filter ${HALL} --fields temp --every 1d --time-zone europe/berlin`),
    cli('read s --filter meter --every 1h'),
    cli('read s --filter odd --fields messages --every 1h'),
    cli('read s --filter none --fields temp --every 1h --csv'),
  ])
  expect(parse(csv.stdout, { columns: true })).toMatchObject([
    {
      time: '2025-10-26 02:00:00',
      time_iso: '2025-10-26T02:00:00.000+02:00',
      topic: HALL,
      temp_mean: '21.5',
      hum_missing: '1',
    },
    {
      time: '2025-10-26 02:00:00',
      time_iso: '2025-10-26T02:00:00.000+02:00',
      topic: LAB,
      temp_mean: '',
      temp_invalid: '1',
    },
    { time: '2025-10-26 02:00:00', time_iso: '2025-10-26T02:00:00.000+01:00', topic: HALL, temp_min: '-1.5' },
  ])
  expect(csv.stderr.split('\n')).toEqual([
    'flockmq: warning: field temp was not a number in 1 of 4 messages',
    'flockmq: warning: field hum was missing in 1 of 4 messages',
    '',
  ])
  const temp = { count: 3, min: -1.5, mean: 13.8333333333333, max: 23, last: -1.5, missing: 0, invalid: 0 }
  expect(linesOf(json.stdout)).toEqual([{ time: '2025-10-26T00:00:00.000+02:00', topic: HALL, messages: 3, temp }])
  expect(linesOf(bare.stdout)).toMatchObject([{ payload: { mean: 7.5 } }])
  expect(linesOf(odd.stdout)).toMatchObject([{ messages: 1, 'payload.messages': { last: 3 } }])
  expect(none).toMatchObject({ code: 0, stdout: expect.stringMatching(/^time,topic,messages,.*\n$/), stderr: '' })
})

test('a heater that reports on change has a time-weighted mean, per day and per month', async () => {
  const report = (timeMs: number, w: number) => ({
    timeMs,
    topic: 'h',
    payload: `{"w":${w},"on":"${w ? 'ON' : 'OFF'}"}`,
  })
  const messages = () => [report(at('00:00') - 40 * DAY_MS, 0), report(at('06:00'), 2000), report(at('08:00'), 0)]
  await loadHistory(
    { program: await builtMain(), api: broker.api },
    { name: 'h', filters: ['h'], retentionMs: 36_500 * DAY_MS, messages },
  )
  const read = 'read h --time-zone Europe/Berlin --fields w,on'
  const [day, months, unweighted, plain] = await Promise.all([
    cli(`${read} --every 1d --steps --from 2025-10-26 --to 2025-10-27 --decimal-comma`),
    cli(`${read} --every 1mo --steps --from 2025-10-01 --to 2025-12-01`),
    cli(`${read} --every 1y --convert --from 2025-10-01`),
    cli('read s --filter meter --csv --delimiter ; --decimal-comma'),
  ])
  expect(day.stdout).toMatch(/^\ufefftime;topic;messages;/)
  expect(parse(day.stdout, { columns: true, delimiter: ';' })).toMatchObject([
    { w_mean: '160', on_mean: '0,08', on_held_ms: '90000000' },
  ])
  expect(linesOf(months.stdout)).toMatchObject([
    { time: '2025-10-01T00:00:00.000+02:00', messages: 2, w: { mean: expect.closeTo(4000 / 745, 9) } },
    { time: '2025-11-01T00:00:00.000+01:00', messages: 0, w: { mean: 0, heldMs: 30 * DAY_MS } },
  ])
  expect(linesOf(unweighted.stdout)).toMatchObject([{ w: { mean: 1000 }, on: { mean: 0.5 } }])
  expect(plain.stdout).toContain('Z;meter;7,5;utf8;')
})

test('--limit and --last count rows, and the warnings cover only those', async () => {
  const [first, last, intervals] = await Promise.all([
    cli('read s --filter bulk/# --fields n --limit 2'),
    cli('read s --filter bulk/# --fields n --last 2000'),
    cli(`read s ${SITE} --fields temp,hum --every 1h --limit 1`),
  ])
  expect(linesOf(first.stdout).map(({ n }) => n)).toEqual([0, 1])
  expect(linesOf(last.stdout).map(({ n }) => n)).toEqual(Array.from({ length: 2_000 }, (_, i) => BULK - 2_000 + i))
  expect(linesOf(intervals.stdout)).toMatchObject([{ topic: HALL, messages: 2 }])
  expect(intervals).toMatchObject({ code: 0, stderr: 'flockmq: warning: field hum was missing in 1 of 2 messages\n' })
})

test('--time-zone alone sets the zone of dates and of the output, and silences the warning', async () => {
  const range = '--from 2025-10-26T09:15 --to 2025-10-26~09:25'
  const [local, utc, plain] = await Promise.all([
    cli(`read s ${range} --time-zone Local`),
    cli(`read s ${range}`),
    cli('read s --filter meter --csv'),
  ])
  expect(linesOf(local.stdout)).toMatchObject([{ time: '2025-10-26T09:20:00.000+09:00', offset: 1 }])
  expect(local.stderr).toBe('')
  expect(utc).toMatchObject({ stdout: '', stderr: expect.stringContaining('09:15+09:00 or add --time-zone local\n') })
  expect(plain.stdout).toBe(
    'time,topic,payload,encoding,qos,retain,client_id,partition,offset\n2025-10-26T02:00:00.000Z,meter,7.5,utf8,1,false,device,0,4\n',
  )
})

test('a purge shows and deletes the times of its zone', async () => {
  const messages = () => MESSAGES.slice(0, 4)
  const history = { name: 'p', filters: ['p'], retentionMs: 36_500 * DAY_MS, messages }
  await loadHistory({ program: await builtMain(), api: broker.api }, history)
  const purge = 'purge p --to 2025-10-25T20:25 --time-zone America/New_York'
  expect((await cli(purge)).stderr).toMatch(
    /^flockmq: Stream p has 4 .* deletes 2 messages before 2025-10-26 00:25:00 UTC \(2025-10-25 20:25:00 in America\/New_York\): repeat/,
  )
  expect(await cli(`${purge} --yes`)).toEqual({ code: 0, stdout: 'purged 2 messages from stream p\n', stderr: '' })
})

test.each([
  ['--every 1h --last 3', '--last cannot be used with --every'],
  ['--steps', 'add an interval'],
  ['--every 5', 'with a unit'],
  ['--fields time,temp', 'write payload.time'],
  ['--fields temp, hum', 'without spaces'],
  ['--time-zone Berlin', 'such as Europe/Berlin'],
  ['--time-zone BST', 'such as Europe/Berlin'],
])('%s is refused with advice', async (options, advice) => {
  expect(await cli(`read s ${options} --csv`)).toEqual({ code: 2, stdout: '', stderr: expect.stringContaining(advice) })
})

test('messages that a query left out are reported', async () => {
  const api = await proxy((events, response) =>
    response.end(events.toSpliced(1, 0, event('gap', { cause: 'lost' })).join('')),
  )
  const stderr = expect.stringContaining('warning: the stream has lost messages')
  expect(await cli('read s --filter meter --every 1h --limit 1', { api })).toMatchObject({ code: 0, stderr })
})

test('a field that never had a value gets a hint from a payload', async () => {
  expect(await cli(`read s ${SITE} --fields tmep --every 1h`)).toMatchObject({
    code: 0,
    stderr: 'flockmq: warning: field tmep never had a number: it was missing in 4 of 4 messages. Did you mean temp?\n',
  })
})

test.each([
  ['Temp', '{"temp":1}', 'Did you mean temp?'],
  ['temp', '{"temperature":1}', 'Did you mean temperature?'],
  ['temp', '{"data":[{"temp":1}]}', "Did you mean 'data[0].temp'?"],
  ['a.b', '{"a.b":1}', `Did you mean 'payload["a.b"]'?`],
  ['temp', ' -21.5\n', 'The payload is a bare number: use --fields payload'],
  ['temp', 'ON', 'The payload is not a JSON object: --fields payload shows it'],
  ['payload', '21,5', 'The payload is text. A number has a decimal point and no unit, as in 21.5'],
  ['temp', '{"temp":"21.5"}', expect.stringContaining('Add --convert')],
  ['payload', '89490200001234567891', 'It is an id, which is listed without --every'],
  ['temp', '{"temp":"hot"}', 'It is a string, which is listed without --every'],
  ['payload', '{"temp":1,"time":2}', 'One payload has these: --fields temp,payload.time'],
  ['temp;hum', '{"temp":1,"hum":2}', 'One payload has these: --fields temp,hum'],
  ['temp', '{"temp":null,"hum":2}', null],
  ['temp', '', null],
])('the hint for %s in %j', (name, payload, hint) => {
  expect(hintFor(parseFields(name)[0]!, payload)).toEqual(hint)
})

const FAULTS: Record<string, (response: ServerResponse) => void> = {
  'the connection was closed': (response) => response.write('event: rows\ndata: {"ro', () => response.destroy()),
  'closed the connection before the query ended': (response) => response.end(),
  'no quorum': (response) => response.end(event('error', { code: 'UNAVAILABLE', message: 'Range has no quorum' })),
}

test.each([
  ['the connection was closed', '--limit 1900', ''],
  ['closed the connection before the query ended', '--from 2025-10-26T03:00:01Z', '--every 2s'],
  ['no quorum', '--from 2025-10-26T03:00:01Z', '--every 1h'],
])('after "%s", the advice completes the output', async (cause, range, shape) => {
  const api = await proxy(([start, rows], response) => {
    const some = JSON.parse(rows!.split('data: ')[1]!).rows.slice(0, 5)
    response.write(start + event('rows', { rows: some }))
    FAULTS[cause]!(response)
  })
  const read = `read s --filter bulk/# --fields n ${shape}`.trim()
  const [whole, broken] = await Promise.all([cli(`${read} ${range}`), cli(`${read} ${range}`, { api })])
  expect(broken).toMatchObject({
    code: 1,
    stderr: expect.stringMatching(`${cause}\n.*incomplete: it ends after 5 rows`),
  })
  const [, options, skipped] = /command with (.*), and skip its first (\d+) rows/.exec(broken.stderr)!
  const rest = linesOf((await cli(`${read} ${options}`)).stdout).slice(Number(skipped))
  expect([...linesOf(broken.stdout), ...rest]).toEqual(linesOf(whole.stdout))
})

test.each(['--limit 1900', '--every 2s'])('with %s, a query that is cut during a pause is reopened', async (shape) => {
  // The first two responses end after some rows. The second then lacks the row before the cut, if `purges` is set.
  const cutting = (purges: boolean) => {
    let requests = 0
    return proxy(([start, first, ...rest], response) => {
      const { rows } = JSON.parse(first!.split('data: ')[1]!)
      if (++requests > 2) return response.end([start, first, ...rest].join(''))
      const some = rows.slice(purges && requests === 2 ? 1 : 0, 10)
      response.write(start + event('rows', { rows: some.slice(0, 2) }) + event('rows', { rows: some.slice(2) }), () =>
        response.destroy(),
      )
    })
  }
  const read = `read s --filter bulk/# --fields n,none ${shape}`
  const [whole, reopened, changed] = await Promise.all([
    cli(read),
    cli(read, { api: await cutting(false), preload: SLOW_CLOCK }),
    cli(read, { api: await cutting(true), preload: SLOW_CLOCK }),
  ])
  expect(reopened).toEqual(whole)
  expect(changed).toMatchObject({ code: 1, stderr: expect.stringMatching(/changed or expired.*\n.*after 10 rows/) })
})

test('a reader that pauses holds the query back, and one that leaves cancels it quietly', async () => {
  let sentBytes = 0
  let upstream: ServerResponse | undefined
  const api = await proxy(([start, rows], response) => {
    upstream = response
    const fill = () => {
      do sentBytes += rows!.length
      while (response.write(rows))
    }
    response.on('drain', fill).write(start)
    fill()
  })
  const reading = await spawnCli(wordsOf('read s --filter bulk/# --fields n', api))
  await reading.waitFor(/\n/)
  reading.child.stdout!.pause()
  // The response is endless, so the count comes to rest only if the command stops reading.
  await until('the command stops reading', async () => {
    const beforeBytes = sentBytes
    await delay(500)
    return sentBytes === beforeBytes
  })
  const closed = once(upstream!, 'close')
  reading.child.stdout!.destroy()
  expect(await reading.finished).toMatchObject({ code: 0, stderr: '' })
  await closed
})

test('only a silent node times out, not a long query or a slow reader', async () => {
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] })
  onTestFinished(() => void vi.useRealTimers())
  let node: ServerResponse | undefined
  const beat = event('progress', { fraction: 0, messages: 0 })
  const api = await serve((_, response) => {
    node = response
    response.write(beat)
  })
  const request = { to: 'read a stream', params: { tenant: 'default', name: 's' } }
  const events = apiEvents(targetOf({ api }), 'GET /tenants/{tenant}/streams/{name}/fields', request)
  await events.next()
  for (let round = 0; round < 3; round++) {
    vi.advanceTimersByTime(3_600_000)
    const next = events.next()
    await new Promise(setImmediate)
    vi.advanceTimersByTime(42_000)
    node!.write(beat)
    expect((await next).value).toMatchObject({ event: 'progress' })
  }
  const next = events.next()
  await new Promise(setImmediate)
  vi.advanceTimersByTime(72_000)
  await expect(next).rejects.toThrow('it sent nothing for a minute')
})

test('progress is shown only on a terminal, and is erased before rows enter a pipe', async () => {
  const api = await proxy(([start, ...rest], response) => {
    const progress = (fraction: number) => event('progress', { fraction, messages: 12 })
    response.end([start, progress(0.259), rest[0], progress(0.5), ...rest.slice(1)].join(''))
  })
  const line = 'read s --filter meter --fields payload'
  const [terminal, log] = await Promise.all([
    cli(line, { api, preload: `${SLOW_CLOCK} process.stderr.isTTY = true` }),
    cli(line, { api, preload: SLOW_CLOCK }),
  ])
  expect(terminal.stderr).toBe('\r\x1b[K25%: read 12 messages\r\x1b[K')
  expect(log).toEqual({ code: 0, stdout: terminal.stdout, stderr: '' })
  expect(linesOf(log.stdout)).toMatchObject([{ payload: 7.5 }])
})
