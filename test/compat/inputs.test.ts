import { readFileSync } from 'node:fs'
import { isDeepStrictEqual } from 'node:util'
import { gunzipSync } from 'node:zlib'
import { expect, test } from 'vitest'
import * as program from '../../src/cli/program.ts'
import * as config from '../../src/config/index.ts'
import * as requests from '../../src/mqtt/subscriptions/stream-requests.ts'
import * as postgres from '../../src/postgres-client/postgres.ts'
import { temporaryFolder } from '../modules/plugin/helpers.ts'
import { CORRECTIONS } from './inputs/corrections.ts'
import { Readers, type Recorded } from './inputs/readers.ts'
import { fixtureOf, hasStreams, RELEASES } from './release.ts'

/** Of the releases before the previous one, only the inputs that a cluster stores are recorded. Most inputs are the same for several releases. */
const meanings = new Map<string, unknown>()

test.each(RELEASES.filter(hasStreams))(
  'what %s accepted means the same today, apart from the listed corrections',
  async (release) => {
    const readers = new Readers({ ...postgres, ...program, ...config, ...requests }, temporaryFolder())
    const lines = String(gunzipSync(readFileSync(fixtureOf(release, 'inputs.jsonl.gz')))).split('\n')
    const corrections = CORRECTIONS.filter(({ releases }) => releases.includes(release))
    const unused = new Set(corrections)
    const differences: string[] = []
    for (const line of lines) {
      const [kind, subject, value, before] = JSON.parse(line) as Recorded
      const key = `${kind} ${subject} ${value}`
      if (!meanings.has(key)) meanings.set(key, await readers.read([kind, subject, value]))
      const today = meanings.get(key)
      if (isDeepStrictEqual(today, before)) continue
      const correction = corrections.find(
        ({ kinds, input, isRight }) =>
          kinds.includes(kind) && input.test(`${subject} ${value}`) && isRight(today, before),
      )
      if (correction === undefined) differences.push(`${key}: was ${before}, is ${today}`)
      else unused.delete(correction)
    }
    expect(lines.length).toBeGreaterThan(release === RELEASES.at(-1) ? 200 : 20)
    expect(differences).toEqual([])
    expect([...unused]).toEqual([])
  },
)

test('the upgrade guide lists every correction', () => {
  const guide = ['CHANGELOG.md', 'docs/operations/upgrading.md'].map((path) => readFileSync(path, 'utf8')).join('\n')
  expect(CORRECTIONS.filter(({ documented }) => !guide.includes(documented))).toEqual([])
})
