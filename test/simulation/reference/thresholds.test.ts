import { execFileSync } from 'node:child_process'
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { build } from 'rolldown'
import { expect, onTestFinished, test } from 'vitest'
import { BROADCAST_SIZES, currentBroadcastSizes } from '../../../src/domain/broadcast.ts'
import { THRESHOLD_DEFAULTS, type ThresholdName, thresholds } from '../../../src/domain/thresholds.ts'
import { FIRST_LIMIT } from '../../../src/inbox/feed/core/client-window.ts'
import { STORAGE_WINDOW_MAX } from '../../../src/inbox/feed/core/storage-window.ts'
import { LiveTopics } from '../../../src/mqtt/outbound/live-topics.ts'
import { HOLD_MS_MAX } from '../../../src/mqtt/outbound/send-order.ts'
import { TOPIC_BYTES_MAX } from '../../../src/mqtt/routing/lookup/topic-cache.ts'
import {
  crossings,
  drawThresholds,
  isDrawnRarely,
  readCrossings,
  SMALL_VALUES,
  thresholdEnvironment,
  useThresholds,
} from './thresholds.ts'

const NAMES = Object.keys(THRESHOLD_DEFAULTS) as ThresholdName[]

test('every threshold has small values, all below its default', () => {
  expect(Object.keys(SMALL_VALUES)).toEqual(NAMES)
  expect(NAMES.filter((name) => SMALL_VALUES[name].length === 0)).toEqual([])
  expect(NAMES.filter((name) => Math.max(...SMALL_VALUES[name]) >= THRESHOLD_DEFAULTS[name])).toEqual([])
})

test('src reads and counts every threshold', () => {
  const code = readdirSync('src', { recursive: true, encoding: 'utf8' })
    .filter((path) => path.endsWith('.ts'))
    .map((path) => readFileSync(join('src', path), 'utf8'))
    .join('')
  const missing = (pattern: RegExp) => {
    const found = new Set([...code.matchAll(pattern)].map(([, name]) => name))
    return NAMES.filter((name) => !found.has(name))
  }
  expect(missing(/\b(?:crossed|exceeds|reaches)\(\s*'(\w+)'/g)).toEqual([])
  expect(missing(/(?:(?<!`)\bthresholds\.|\b(?:exceeds|reaches)\(\s*')(\w+)/g)).toEqual([])
})

test('the exported constants have the default values', () => {
  expect([FIRST_LIMIT, HOLD_MS_MAX, STORAGE_WINDOW_MAX, TOPIC_BYTES_MAX]).toEqual([32, 750, 8_192, 256])
  expect({ ...BROADCAST_SIZES }).toEqual({ sessionsMax: 5_000, cleanSessionsMax: 10_000, slice: 128 })
})

test.each([
  [0, 0, []],
  [0.99, 0.95, ['spanEntries']],
  [0.99, 0.5, NAMES.filter((name) => !isDrawnRarely(name))],
  [0.99, 0.1, NAMES],
])('a first draw of %d, and further ones of %d, lower the expected thresholds', (first, further, lowered) => {
  const draws = [first]
  const values = drawThresholds(() => draws.pop() ?? further)
  expect(Object.keys(values)).toEqual(NAMES)
  expect(NAMES.filter((name) => SMALL_VALUES[name].includes(values[name]!))).toEqual(lowered)
})

test('the broker follows the values until they are restored, and counts its crossings', () => {
  const restore = useThresholds({ liveTopicsMax: 1, broadcastSlice: 2 })
  onTestFinished(restore)
  const before = crossings().liveTopicsMax!
  const topics = new LiveTopics()
  expect([topics.note('a', { timestamp: 1 }), topics.note('b', { timestamp: 2 })]).toEqual([null, 'a'])
  expect(crossings().liveTopicsMax).toBe(before + 1)
  expect(currentBroadcastSizes().slice).toBe(2)
  restore()
  expect(thresholds).toEqual(THRESHOLD_DEFAULTS)
})

test('an unknown name is refused', () => {
  expect(() => useThresholds({ slice: 1 })).toThrow('Unknown thresholds: slice')
})

test('other processes get the values, and their counters are summed', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-thresholds-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  await build({ input: 'src/domain/thresholds.ts', output: { file: join(directory, 'table.mjs') } })
  const program = "import('./table.mjs').then(({ exceeds }) => exceeds('heldBytesMax', 65))"
  for (const heldBytesMax of [64, 64, 700]) {
    const env = { ...process.env, ...thresholdEnvironment({ heldBytesMax }, directory) }
    execFileSync(process.execPath, ['-e', program], { env, cwd: directory })
  }
  expect(readCrossings(directory)).toMatchObject({ heldBytesMax: 2, heldPacketsMax: 0 })
})
