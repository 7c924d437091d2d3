/** Drives a topic's chart in a browser against one node. */
import { setTimeout as delay } from 'node:timers/promises'
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest'
import { FieldsCsv } from '../../../../src/stream/index.ts'
import { builtMain } from '../../../support/build.ts'
import { DAY_MS, type History, loadHistory, MINUTE_MS, type PastMessage, WEEK_MS } from '../../../support/history.ts'
import { sensorWeek } from '../../../support/sensor-week.ts'
import { until } from '../../../support/wait.ts'
import { TOKEN } from '../demo-cluster.ts'
import { Harness, MARKUP } from '../harness.ts'
import { ChartPage } from './chart-page.ts'

const HOUR_MS = 60 * MINUTE_MS
const END_MS = Math.floor(Date.now() / HOUR_MS) * HOUR_MS
const HALL = 'site/berlin/hall/state'
const HALL_MESSAGES = 7 * 1440 - 360
const HOSTILE = `odd/${MARKUP},=1&x\u202e`
/** 01:00 UTC on the last Sunday of last year's October, when Berlin's clocks went back. */
const OCTOBER_END = new Date(Date.UTC(new Date().getUTCFullYear() - 1, 9, 31, 1))
const CHANGE_MS = OCTOBER_END.getTime() - OCTOBER_END.getUTCDay() * DAY_MS

const harness = new Harness()
const { cluster } = harness
const iso = (ms: number) => new Date(ms).toISOString()
const between = (fromMs: number, toMs: number) => ({ range: 'custom', from: iso(fromMs), to: iso(toMs) })
const WEEK = { topic: HALL, ...between(END_MS - WEEK_MS, END_MS) }

function oddMessages(): PastMessage[] {
  const at = (minutesAgo: number, topic: string, payload: unknown) => ({
    timeMs: END_MS - minutesAgo * MINUTE_MS,
    topic,
    payload: typeof payload === 'string' ? payload : JSON.stringify(payload),
  })
  return [
    ...[-90, -30, 30, 90].map((minutes, i) => ({
      timeMs: CHANGE_MS + minutes * MINUTE_MS,
      topic: 'odd/autumn',
      payload: `${i}`,
    })),
    ...Array.from({ length: 2000 }, (_, i) => at(2000, `odd/room${i}/state`, i)),
    at(1900, 'odd/heater', '\ufeff{"w":"0","state":"OFF","t":nan}\0'),
    at(900, 'odd/heater', { w: '2000', state: 'ON' }),
    at(780, 'odd/heater', { w: '0', state: 'OFF' }),
    at(700, 'odd/badge', '0012345'),
    ...[580, 560, 540, 520, 500, 300, 100, 80, 60, 40].map((ago) => at(ago, 'odd/slow', 5)),
    at(30, 'odd/air', { ts: 1, temp: 21, env: { pressure: [101_300] }, retired: 7 }),
    at(20, 'odd/air', { ts: 2, temp: 22, env: { pressure: [101_320] } }),
    at(10, 'odd/door', 'open'),
    at(10, HOSTILE, { [MARKUP]: 1, 'a,"': 2 }),
  ]
}

async function open(query: Record<string, string>, options?: Parameters<Harness['open']>[1]): Promise<ChartPage> {
  return new ChartPage(await harness.open(`/topics?${new URLSearchParams(query)}`, options))
}

const load = async (history: History) =>
  loadHistory({ program: await builtMain(), api: cluster.nodes[0]!.api, token: TOKEN }, history)
const publish = (tenant: string, topic: string, payload: string) =>
  cluster.api('POST', `/tenants/${tenant}/publish`, { topic, payload, qos: 1 })

beforeAll(async () => {
  await harness.start(true)
  await load(sensorWeek(END_MS))
  await load({ tenant: 'odd', name: 'odd', filters: ['odd/#'], retentionMs: 900 * DAY_MS, messages: oddMessages })
})
afterEach(() => harness.endTest())
afterAll(() => harness.stop())

test('a topic with only history is reached from its stream, and its whole week is drawn without scrolling', async () => {
  const page = await harness.open('/streams/telemetry', { context: { viewport: { width: 1280, height: 800 } } })
  const chart = new ChartPage(page)
  await page.getByRole('link', { name: HALL }).first().waitFor()
  await page.getByLabel('Topic filter').fill(HALL)
  await page.getByRole('link', { name: 'Chart this topic' }).click()
  await chart.interval('5 min')
  await page.getByLabel('Time range').selectOption('all')
  await chart.loaded(HALL_MESSAGES)
  await chart.interval('30 min')
  expect((await chart.legend())[0]).toMatch(/^temp \| [\d.]+ \| [\d.]+ \| [\d.]+ \| 38.5 \| 9,720 \| 0 \| 0$/)
  const card = (await page.locator('.history').boundingBox())!
  expect([await page.evaluate('scrollY'), card.y + card.height <= 800]).toEqual([0, true])

  // The spike is near 5/7 of the week, far above the line. The gap of 6 hours begins at 3/7.
  expect(await chart.bluePixels(0.7, 0.73, 0.1, 0.25)).toBeGreaterThan(20)
  expect(await chart.bluePixels(0, 0.69, 0.1, 0.25)).toBe(0)
  expect(await chart.bluePixels(0.435, 0.455)).toBe(0)
  expect(await chart.bluePixels(0.4, 0.42)).toBeGreaterThan(10)
  await harness.checkAccessibility(page)
  await page.emulateMedia({ colorScheme: 'dark' })
  await page.setViewportSize({ width: 390, height: 844 })
  await chart.interval('1 h')
  await chart.loaded(HALL_MESSAGES)
  await harness.checkAccessibility(page)
})

test('a slow device has a connected line, gaps at its outages, and a visible isolated point', {
  tags: 'long',
}, async () => {
  const chart = await open({ tenant: 'odd', topic: 'odd/slow', ...between(END_MS - 600 * MINUTE_MS, END_MS) })
  await chart.loaded(10)
  const isDrawn = async (share: number) => (await chart.bluePixels(share - 0.005, share + 0.005)) > 0
  expect(await Promise.all([0.05, 0.3, 0.5, 0.7, 0.85].map(isDrawn))).toEqual([true, false, true, false, true])
})

test('a heater is drawn as steps with a time-weighted mean, and downloaded for a German spreadsheet', {
  tags: 'long',
}, async () => {
  const view = { tenant: 'odd', topic: 'odd/heater', ...between(END_MS - 25 * HOUR_MS, END_MS) }
  const chart = await open(view, { context: { locale: 'de-DE' } })
  const { page } = chart
  await chart.loaded(2)
  expect((await chart.legend())[0]).toBe('w | 0 | 0 | 1,000 | 2,000 | 2 | 0 | 0')
  await chart.button('Steps').click()
  await page.getByText('Time-weighted mean').waitFor()
  expect(await chart.legend()).toEqual(['w | 0 | 0 | 160 | 2,000 | 2 | 0 | 0', 'state | 0 | 0 | 0.08 | 1 | 2 | 0 | 0'])
  // The heater is on from 0.4 to 0.48 of the width. A ramp would cross the middle of the lane.
  await until(async () => expect(await chart.bluePixels(0.45, 0.47, 0.08, 0.14)).toBeGreaterThan(10))
  expect(await chart.bluePixels(0.42, 0.46, 0.2, 0.4)).toBe(0)
  await harness.checkAccessibility(page)
  expect((await chart.download(/^What the chart shows/))[1]).toContain(';odd/heater;0;0;0;0;0;0;0;0;300000;')

  await chart.button('CSV').click()
  await page.getByLabel('Interval', { exact: true }).selectOption('1mo')
  const footer = JSON.stringify(new FieldsCsv([], {}).footer(new Set(['expired'])))
  await chart.replaceBody(
    'every=1mo',
    `{ start(out) { out.enqueue(original); out.enqueue(new TextEncoder().encode(${footer})); out.close() } }`,
  )
  await chart.button(/^Statistics per month/).click()
  await page.getByText('The saved file is incomplete.').waitFor()
  await page.keyboard.press('Escape')

  await page.evaluate("location.hash = '/topics?tenant=odd&topic=odd/badge'")
  await page.getByText('No numbers to chart.').waitFor()
  // A state gets steps by default, and has a value in a range without messages.
  await page.evaluate("location.hash = '/topics?tenant=odd&topic=odd/heater&fields=state&range=1h'")
  await until(async () => expect(await chart.legend.bind(chart)()).toEqual(['state | 0 | 0 | 0 | 0 | 0 | 0 | 0']))
})

test('shows progress, and never takes a response that was cut off as complete', { tags: 'long' }, async () => {
  const chart = await open(WEEK)
  await chart.loaded(HALL_MESSAGES)
  const progress = JSON.stringify('event: progress\ndata: {"fraction":0.4,"messages":1234}\n\n')
  await chart.replaceBody(
    '/fields?',
    `{ start(output) {
    output.enqueue(new TextEncoder().encode(${progress}))
    window.cut = () => { output.enqueue(original.subarray(0, original.length / 2)); output.close() }
  } }`,
  )
  await chart.button('hum').click()
  await chart.page.getByText('40 % · 1,234 messages read').waitFor()
  expect(await chart.button('CSV').isDisabled()).toBe(true)
  // The retry after 2 s removes the error, so it is held until the error has been seen.
  const seen = chart.page.getByText('The response was cut off.').waitFor()
  await chart.page.route(/\/fields\?/, async (route) => {
    await seen.catch(() => {})
    await route.continue()
  })
  await Promise.all([seen, chart.page.evaluate('cut()')])
  await chart.loaded(HALL_MESSAGES)
  expect(await chart.legend()).toHaveLength(1)
})

test('zooms by dragging and by keyboard to finer data, and returns', { tags: 'long' }, async () => {
  const chart = await open(WEEK)
  const { page } = chart
  await chart.interval('30 min')
  const [from, to] = [await chart.pointAt(0.69), await chart.pointAt(0.74)]
  await page.mouse.move(from.x, from.y)
  await page.mouse.down()
  await page.mouse.move(to.x, to.y, { steps: 3 })
  await page.mouse.up()
  await chart.interval('2 min')
  expect((await chart.legend())[0]).toContain('| 38.5 |')
  await chart.plot.press('+')
  await chart.interval('1 min')
  await chart.plot.press('ArrowLeft')
  await page.locator('.history-readout').getByText('temp').waitFor()
  await harness.checkAccessibility(page)
  await page.goBack()
  await chart.interval('2 min')
  await chart.button('Reset zoom').click()
  await chart.loaded(HALL_MESSAGES)
  expect(await chart.button('Reset zoom').count()).toBe(0)
})

test('reads values and zooms by touch', { tags: 'long' }, async () => {
  const chart = await open(WEEK, { width: 390, context: { hasTouch: true } })
  await chart.interval('1 h')
  await chart.plot.tap({ position: { x: 40, y: 100 } })
  await chart.page.locator('.history-readout').getByText('hum').waitFor()
  const session = await chart.page.context().newCDPSession(chart.page)
  for (const [type, share] of [
    ['touchStart', 0.2],
    ['touchMove', 0.3],
    ['touchMove', 0.4],
  ] as const) {
    await session.send('Input.dispatchTouchEvent', { type, touchPoints: [await chart.pointAt(share)] })
  }
  // The finger rests before it is lifted. Otherwise the browser starts a fling, which the next tap only stops.
  await delay(200)
  await session.send('Input.dispatchTouchEvent', { type: 'touchEnd', touchPoints: [] })
  await chart.interval('15 min')
  await chart.button('Zoom out').tap()
  await chart.interval('30 min')
})

test('discovers nested fields, and gives each its own axis', {
  tags: 'long',
}, async () => {
  const chart = await open({ tenant: 'odd', topic: 'odd/air', range: '24h', stream: 'odd', fields: 'env.pressure[0]' })
  await chart.loaded(2)
  expect(await chart.legend()).toEqual(['env.pressure[0] | 101,320 | 101,300 | 101,310 | 101,320 | 2 | 0 | 0'])
  const labels = await chart.watchLabels()
  await chart.button('temp').click()
  await until(async () => expect(await labels()).toMatch(/101,300 .*101,320 21 .*22$/))
  await chart.button('Fields').click()
  await chart.page.keyboard.type('ret')
  await chart.page.keyboard.press('Enter')
  await chart.button('Done').click()
  await until(async () => expect(await chart.legend.bind(chart)()).toContain('retired | 7 | 7 | 7 | 7 | 1 | 1 | 0'))
  await chart.page.evaluate("location.hash = '/topics?tenant=odd&topic=odd/slow&fields=payload&range=all'")
  await until(async () => expect(await chart.legend.bind(chart)()).toEqual(['payload | 5 | 5 | 5 | 5 | 10 | 0 | 0']))
})

test('compares siblings of any level, counts bad values, and copies a link that restores the view', {
  tags: 'long',
}, async () => {
  const elsewhere = 'lab/berlin/hall/state'
  await cluster.api('PUT', '/tenants/default/retained/message', { topic: elsewhere, payload: '1' })
  const chart = await open({ ...WEEK, fields: 'temp' }, { context: { timezoneId: 'Asia/Kolkata' } })
  const { page } = chart
  await chart.button('Compare').click()
  await chart.button(/^site\/berlin\/ ?lab/).click()
  await chart.button(/^site\/ ?lyon/).click()
  await chart.button(/^lab.*Not recorded by this stream$/).click()
  await harness.checkAccessibility(page)
  await chart.button('Done').click()
  await page.getByText(`The stream telemetry does not record ${elsewhere}.`).waitFor()
  await chart.button(`Remove ${elsewhere}`).click()
  await until(async () => expect((await chart.legend()).length).toBe(3))
  const legend = await chart.legend()
  expect(legend[1]).toMatch(/^temp berlin\/lab .* 10,060 \| 15 \| 5$/)
  const markers = await page
    .locator('.history-legend path[fill]')
    .evaluateAll((paths) => paths.map((path) => path.getAttribute('d')))
  expect(new Set(markers).size).toBe(3)

  await page.evaluate('navigator.clipboard.writeText = async (text) => { window.copied = text }; null')
  await chart.button('Copy link').click()
  const link = await page.evaluate<string>('copied')
  expect(link).toContain('tenant=default')
  const other = new ChartPage(await harness.open(link.split('#')[1]!, { context: { timezoneId: 'America/Lima' } }))
  await other.loaded()
  expect(await other.legend()).toEqual(legend)
  await other.button('Time zone: Asia/Kolkata').waitFor()
})

test('finds one of many stored siblings, and states the limit', { tags: 'long' }, async () => {
  const compare = [1, 2, 3, 4].map((i) => `odd/room${i}/state`).join()
  const chart = await open({ tenant: 'odd', topic: 'odd/room0/state', compare })
  await chart.button('Compare').click()
  await chart.page.getByText('Type to find others.').waitFor()
  expect(await chart.page.getByRole('dialog').getByRole('listitem').count()).toBeLessThan(50)
  await chart.page.keyboard.type('OM77')
  await chart.button(/room777/).click()
  await chart.page.getByText('6 of at most 6 topics.').waitFor()
  expect(await chart.button(/room778/).isDisabled()).toBe(true)
  await chart.loaded(6)
})

test('applies a time zone to the axis, cursor, range, messages and CSV, across the end of daylight saving', {
  tags: 'long',
}, async () => {
  const day = iso(CHANGE_MS).slice(0, 10)
  const chart = await open(
    { tenant: 'odd', topic: 'odd/autumn', ...between(CHANGE_MS - 3 * HOUR_MS, CHANGE_MS + 3 * HOUR_MS) },
    { context: { timezoneId: 'America/New_York' } },
  )
  const { page } = chart
  await chart.loaded(4)
  const labels = await chart.watchLabels()
  await chart.button('Time zone: America/New_York').click()
  await page.keyboard.type('berl')
  await page.keyboard.press('Enter')
  await until(async () => expect(await labels()).toContain('01:00 02:00 02:00 03:00'))
  expect(await page.getByLabel('To', { exact: true }).inputValue()).toBe(day)
  expect(await page.getByLabel('To time').inputValue()).toBe('05:00')
  const times = () => page.getByRole('table', { name: 'Stored messages' }).getByRole('button').allTextContents()
  await until(async () =>
    expect(await times()).toEqual(
      ['03:30:00', '02:30:00 +01:00', '02:30:00 +02:00', '01:30:00'].map((time) => `${day} ${time}`),
    ),
  )
  for (const _ of [1, 2]) await chart.plot.press('ArrowLeft')
  await page.locator('.history-readout').getByText(`${day} 02:30 UTC+01:00`).waitFor()
  await page.getByLabel('From', { exact: true }).fill(day)
  await page.getByLabel('From time').fill('01:45')
  await chart.loaded(3)
  const lines = await chart.download(/^Single messages/)
  expect(lines.slice(1).map((line) => /T(\S{5})[\d:.]+(\+\d\d)/.exec(line)!.slice(1).join(''))).toEqual([
    '02:30+02',
    '02:30+01',
    '03:30+01',
  ])
})

test('downloads what is shown, and saves nothing of a download that is cut off or too large', {
  tags: 'long',
}, async () => {
  const chart = await open(WEEK)
  await chart.loaded(HALL_MESSAGES)
  const [header, ...rows] = await chart.download(/^What the chart shows/)
  expect(header).toContain('time,topic,messages,temp_count,temp_min')
  expect([rows.length, rows.reduce((sum, row) => sum + Number(row.split(',')[2]), 0)]).toEqual([
    7 * 48 - 12,
    HALL_MESSAGES,
  ])

  let saved = 0
  chart.page.on('download', () => saved++)
  await chart.button('CSV').click()
  await chart.page.getByText('A file can have up to 256 MiB.').waitFor()
  await chart.replaceBody(
    '.csv',
    "{ start: (output) => output.enqueue(original), pull: (output) => output.error(new TypeError('network error')) }",
  )
  await chart.button(/^Single messages/).click()
  await chart.page.getByText('The download was cut off, and nothing was saved.').waitFor()
  await chart.replaceBody(
    '.csv',
    '{ pull: (output) => output.enqueue(new Uint8Array(2 ** 28 + 1)) }, { highWaterMark: 0 }',
  )
  await chart.button(/^Single messages/).click()
  await chart.page.getByText('The file would exceed 256 MiB, so nothing was saved.').waitFor()
  await harness.checkAccessibility(chart.page)
  expect(saved).toBe(0)
})

test('explains malformed links, empty ranges, texts and a missing role, and shows hostile names as text', {
  tags: 'long',
}, async () => {
  const chart = await open({ tenant: 'odd', topic: HOSTILE, range: 'soon', tz: MARKUP, compare: 'a/+', stream: 'none' })
  const { page } = chart
  const go = (query: Record<string, string>) =>
    page.evaluate(`location.hash = '/topics?tenant=odd&${new URLSearchParams(query)}'`)
  await chart.loaded(1)
  expect(await page.locator('.history .notice').innerText()).toMatch(
    /not a time zone.*not a time range.*no stream “none”.*wildcard/,
  )
  expect((await chart.legend()).map((row) => row.split(' | ', 2).join('='))).toEqual([
    `payload["${MARKUP}"]=1`,
    `payload['a,"']=2`,
  ])
  await chart.plot.press('ArrowLeft')
  await page.setViewportSize({ width: 390, height: 844 })
  await until(async () => expect(await page.evaluate('document.documentElement.scrollWidth')).toBe(390))
  await harness.checkAccessibility(page)

  harness.allowFailedRequest(/400.*\/fields/)
  await go({ topic: 'odd/air', fields: 'a[' })
  await page.getByText('Could not load the chart.').waitFor()
  await chart.button('Reset view').click()
  await chart.loaded(2)
  await go({ topic: 'odd/autumn', range: '1h' })
  await page.getByText('Nothing was recorded in this time range').waitFor()
  await chart.button('Show all time').click()
  await chart.loaded(4)
  await go({ topic: 'odd/door' })
  await page.getByText('No numbers to chart.').waitFor()
  expect((await chart.download(/^Single messages/))[1]).toContain(',odd/door,open')

  const viewer = await open({ topic: 'odd/air' }, { token: await cluster.createToken('chart-viewer', 'read', 'odd') })
  await viewer.page.getByText('Charts and stored messages require the API role “publish”.').waitFor()
})

test('a silent topic with subtopics has its chart', { tags: 'long' }, async () => {
  await cluster.api('PUT', '/tenants/odd/retained/message', { topic: 'odd/slow/config', payload: 'x' })
  const chart = await open({ tenant: 'odd', topic: 'odd/slow' })
  await chart.page.getByText('Messages in this subtree').waitFor()
  await chart.loaded(10)
})

test('all time stays complete while the status of the stream cannot be read', { tags: 'long' }, async () => {
  const chart = await open({ tenant: 'odd', topic: 'odd/slow', range: 'all' })
  const { page } = chart
  await chart.loaded(10)
  await page.route(/\/streams$/, async (route) => {
    const { streams, ...rest } = await cluster.api<{ streams: object[] }>('GET', '/tenants/odd/streams')
    const unread = { messages: null, bytes: null, oldestAt: null, newestAt: null, error: 'No quorum' }
    await route.fulfill({ json: { ...rest, streams: streams.map((stream) => ({ ...stream, ...unread })) } })
  })
  await page.reload()
  await chart.loaded(10)
  await page.unrouteAll({ behavior: 'ignoreErrors' })
})

test('the chart loads although the sample of fields fails, and reports messages that the node left out', {
  tags: 'long',
}, async () => {
  const chart = await open({ tenant: 'odd', topic: 'odd/air', range: 'all' })
  const { page } = chart
  await chart.loaded(2)
  harness.allowFailedRequest(/\/messages\?/)
  await page.route(/\/messages\?/, (route) => route.abort())
  await page.route(/\/fields\?/, async (route) => {
    const response = await route.fetch()
    const body = (await response.text()).replace('event: end', 'event: gap\ndata: {"cause":"lost"}\n\nevent: end')
    await route.fulfill({ response, body })
  })
  await page.reload()
  await chart.loaded(2)
  await page.getByText('The stream has lost messages in this time range').waitFor()
  await page.unrouteAll({ behavior: 'ignoreErrors' })
})

test('an open chart of a past range loses purged messages', { tags: 'long' }, async () => {
  const chart = await open({
    tenant: 'odd',
    topic: 'odd/room1999/state',
    ...between(END_MS - WEEK_MS, END_MS - HOUR_MS),
  })
  await chart.loaded(1)
  await cluster.api('DELETE', '/tenants/odd/streams/odd/messages?filter=odd/room1999/state')
  await chart.page.clock.setFixedTime(Date.now() + HOUR_MS)
  await chart.loaded(0)
})

test('hidden tabs leave connections for further tabs, and continue when they are shown', { tags: 'long' }, async () => {
  const first = await open({ tenant: 'odd', topic: 'odd/air' })
  const badge = (text: string) =>
    first.page.locator('.card', { hasText: 'Recent messages' }).getByText(text, { exact: true })
  await badge('Live').waitFor()
  await first.setHidden(true)
  // These are the announcements of three other tabs.
  await first.page.evaluate("for (const id of [1, 2, 3]) new BroadcastChannel('flockmq.topic-tabs').postMessage(id)")
  await badge('Paused').waitFor()
  await first.page.evaluate(
    "new BroadcastChannel('flockmq.topic-tabs').onmessage = () => { window.isAnnounced = true }; null",
  )
  await first.setHidden(false)
  await badge('Live').waitFor()
  await until(async () => expect(await first.page.evaluate('window.isAnnounced')).toBe(true))
})

// This test comes last, because it kills the node.
test('shows live values, switches to a new stream, and stays exact through a hidden tab, an outage and a restart', {
  tags: 'long',
}, async () => {
  const [tenant, topic] = ['live', 'plant/line1/level']
  const chart = await open({ tenant, topic })
  const { page } = chart
  // The chart reloads the whole range once a minute, which never becomes due on this clock.
  await page.clock.setFixedTime(Date.now())
  await page.locator('.badge').getByText('Live').waitFor()
  await publish(tenant, topic, '{"level":41.5}')
  await page.locator('.history-last').getByText('41.5').waitFor()
  await harness.checkAccessibility(page)
  await chart.button('Create stream').click()
  expect(await page.getByLabel('Topic filters').inputValue()).toBe('plant/#')
  await chart.button('Create').click()
  await page.getByText('Nothing was recorded in this time range').waitFor()

  const froms: string[] = []
  page.on(
    'request',
    (request) => request.url().includes('/fields?') && froms.push(new URL(request.url()).searchParams.get('from')!),
  )
  let count = 0
  const send = () => publish(tenant, topic, `{"level":${++count}}`)
  const caption = () => page.locator('.history-caption').innerText()
  const startAtFirst = (await caption()).slice(0, 19)
  await send()
  await chart.loaded(1)
  expect((await caption()).slice(0, 19) > startAtFirst).toBe(true)

  // A hidden tab sends no request, so time passes by the samples that the node pushes twice a second.
  await chart.setHidden(true)
  const requestsBefore = froms.length
  for (let i = 0; i < 6; i++) {
    await send()
    await page.getByRole('table', { name: 'Messages', exact: true }).getByText(`{"level":${count}}`).waitFor()
  }
  expect(froms.length).toBe(requestsBefore)
  await chart.setHidden(false)
  await chart.loaded(count)

  // While one query hangs, no other is sent, although the page's other polls go on.
  const held: (() => Promise<void>)[] = []
  await page.route(/\/fields\?/, (route) => void held.push(() => route.abort()))
  await until(() => expect(held.length).toBe(1))
  for (const _ of [1, 2, 3, 4]) await page.waitForResponse(/\/topics\?.*limit=1&/)
  expect(held).toHaveLength(1)
  harness.allowFailedRequest(/./)
  await send()
  await held[0]!()
  await page.getByText('The chart is not up to date.').waitFor()
  await page.unrouteAll()
  await cluster.kill(0)
  await cluster.restart(0)
  await send()
  await chart.loaded(9)
  expect(await chart.legend()).toEqual(['level | 9 | 1 | 5 | 9 | 9 | 0 | 0'])
  expect(froms.filter((from) => from.startsWith('-'))).toEqual([])
  expect(froms[0]).not.toMatch(/^-/)
})
