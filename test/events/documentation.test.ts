import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { DROP_REASONS, EVENTS } from '../../src/events/index.ts'
import { REASON } from '../../src/mqtt/codec/index.ts'
import { endedWord, refusedWord } from '../../src/mqtt/connection/disconnect-reasons.ts'

/** All of src but the catalogue itself. */
function sources(): string {
  const files = readdirSync('src', { recursive: true, encoding: 'utf8' })
  return files
    .filter((file) => file.endsWith('.ts') && file !== join('plugin', 'events.ts'))
    .map((file) => readFileSync(join('src', file), 'utf8'))
    .join('\n')
}

test('every event of the catalogue is reported somewhere, for each of its reasons', () => {
  const text = sources()
  const missing = Object.entries(EVENTS).flatMap(([type, spec]) => {
    const words = [type, ...('reasons' in spec ? spec.reasons : [])]
    return words.filter((word) => !text.includes(`'${word}'`)).map((word) => `${type} ${word}`)
  })
  expect(missing).toEqual([])
  expect(DROP_REASONS.filter((reason) => !text.includes(`'${reason}'`))).toEqual([])
})

test('every event of the catalogue is named by a test', () => {
  const files = readdirSync('test', { recursive: true, encoding: 'utf8' }).filter((file) => file.endsWith('.test.ts'))
  const text = files.map((file) => readFileSync(join('test', file), 'utf8')).join('\n')
  expect(Object.keys(EVENTS).filter((type) => !text.includes(type))).toEqual([])
})

test('connections end for the reasons of the catalogue, and for each of them', () => {
  const codes = Object.values(REASON)
  const refused = new Set([...codes.map(refusedWord), 'auth-aborted'])
  expect([...refused].sort()).toEqual([...EVENTS['client.refused'].reasons].sort())
  const ended = new Set(codes.map(endedWord))
  expect([...ended].sort()).toEqual([...EVENTS['client.disconnected'].reasons].sort())
})

test('the table of what others report names events and reasons that exist', () => {
  const rows = [
    ...readFileSync('src/plugin/README.md', 'utf8').matchAll(/^\| `(?:[A-Z0-9_]+|[a-z]+\.[a-z]+)` \| (.*) \|$/gm),
  ]
  expect(rows).toHaveLength(84 + 19)
  for (const [, ours] of rows) {
    if (ours!.startsWith('left out: ')) continue
    const [type, ...words] = [...ours!.matchAll(/`([^`]+)`/g)].map(([, word]) => word!)
    const spec = EVENTS[type as keyof typeof EVENTS]
    expect([ours, spec !== undefined]).toEqual([ours, true])
    const known = ['reasons' in spec ? spec.reasons : [], Object.keys('detail' in spec ? spec.detail : {})].flat()
    expect(known).toEqual(expect.arrayContaining(words))
  }
})
