/** Checks the event catalogue against the source, and generates the tables of docs/reference/events.md. Update them with `-u`. */
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { DROP_REASONS, type DropReason, EVENTS } from '../../../src/events/index.ts'
import { REASON } from '../../../src/mqtt/codec/index.ts'
import { disconnectEventReason, refusalEventReason } from '../../../src/mqtt/metrics/disconnect-reasons.ts'
import { withGeneratedBlocks } from '../config/generated-page.ts'
import { markdownTable } from '../config/markdown.ts'

const PAGE = 'docs/reference/events.md'
const CATALOGUE = join('events', 'catalogue.ts')

/** Returns all source code except the catalogue itself. */
function sources(): string {
  const files = readdirSync('src', { recursive: true, encoding: 'utf8' })
  return files
    .filter((file) => file.endsWith('.ts') && file !== CATALOGUE)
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

test('the reason codes map to exactly the connection reasons in the catalogue', () => {
  const codes = Object.values(REASON)
  const refused = new Set([...codes.map(refusalEventReason), 'auth-aborted'])
  expect([...refused].sort()).toEqual([...EVENTS['client.refused'].reasons].sort())
  const ended = new Set(codes.map(disconnectEventReason))
  expect([...ended].sort()).toEqual([...EVENTS['client.disconnected'].reasons].sort())
})

test('the comparison with other brokers names only events and reasons that exist', () => {
  const section = readFileSync('docs/reference/other-brokers.md', 'utf8').split('\n## Events\n')[1]!
  const rows = [...section.matchAll(/^\| `(?:[A-Z0-9_]+|[a-z]+\.[a-z]+)` \| (.*) \|$/gm)]
  expect(rows).toHaveLength(84 + 19)
  for (const [, ours] of rows) {
    if (ours!.startsWith('No equivalent: ')) continue
    const [type, ...words] = [...ours!.matchAll(/`([^`]+)`/g)].map(([, word]) => word!)
    const spec = EVENTS[type as keyof typeof EVENTS]
    expect([ours, spec !== undefined]).toEqual([ours, true])
    const known = ['reasons' in spec ? spec.reasons : [], Object.keys('detail' in spec ? spec.detail : {})].flat()
    expect(known).toEqual(expect.arrayContaining(words))
  }
})

test('the tables of the event reference are current', async () => {
  const blocks = {
    types: typeTable(),
    'connection-reasons': connectionReasonTable(),
    'drop-reasons': dropReasonTable(),
  }
  await expect(withGeneratedBlocks(PAGE, blocks)).toMatchFileSnapshot(`../../../${PAGE}`)
})

function codeList(words: readonly string[]): string {
  return words.map((word) => `\`${word}\``).join(', ')
}

/** The types whose reasons have a section of their own. */
const REASON_LINKS: Record<string, string> = {
  'client.refused': '[connection reasons](#connection-reasons)',
  'client.disconnected': '[connection reasons](#connection-reasons)',
  'message.dropped': '[drop reasons](#drop-reasons)',
}

function typeTable(): string {
  const rows = Object.entries(EVENTS).map(([type, spec]) => {
    const fields = Object.keys('detail' in spec ? spec.detail : {}).map((name) => codeList([name]))
    if ('reasons' in spec) fields.push(`\`reason\` (${REASON_LINKS[type] ?? codeList(spec.reasons)})`)
    return [codeList([type]), 'perMessage' in spec ? 'per message' : spec.level, spec.sentence, fields.join(', ')]
  })
  return markdownTable(['Type', 'Log level', 'Meaning', 'Detail fields'], rows)
}

function connectionReasonTable(): string {
  const codes = [...new Set(Object.values(REASON))]
  const reasons = new Set(codes.flatMap((code) => [refusalEventReason(code), disconnectEventReason(code)]))
  reasons.delete('internal')
  const hex = (code: number) => `0x${code.toString(16).toUpperCase().padStart(2, '0')}`
  const rows = [...reasons].map((reason) => [
    codeList([reason]),
    ...[refusalEventReason, disconnectEventReason].map((reasonOf) =>
      codes
        .filter((code) => reasonOf(code) === reason)
        .map(hex)
        .join(', '),
    ),
  ])
  return markdownTable(['Reason', '`client.refused`', '`client.disconnected`'], rows)
}

/** What must have allowed the loss of an acknowledged message. A new reason does not compile without an answer. */
const DROPS_ALLOWED_BY: Record<DropReason, string> = {
  'slow-consumer': 'QoS 0',
  offline: 'QoS 0',
  'queue-full': 'a limit, a clean session or QoS 0',
  'too-large': "the subscriber's limit",
  expired: "the publisher's expiry",
  'session-ended': "the session's expiry, a clean session or Clean Start, or a command",
  'not-authorized': 'a permission or a ban',
  unroutable: 'a clean session, or the removal of a plugin',
  unavailable: 'QoS 0, a lower `durability`, or a plugin with `acknowledges: false`',
  'slow-node': 'QoS 0 or a clean session',
  'link-lost': 'QoS 0 or a clean session',
  quota: 'a quota',
  rate: 'a rate limit or quota. The publish was not acknowledged',
  overload: 'QoS 0, or a plugin with `acknowledges: false`',
  undeliverable: 'a closed feature gate',
  loop: "a connector's mappings",
  'no-rule': "a connector's mappings",
  'invalid-topic': 'QoS 0. Any other publish is refused, and not acknowledged',
  'rule-refused': 'a message rule',
  'rule-dropped': 'a message rule',
}

/** Each drop reason is described by the comment next to it in the catalogue. */
function dropReasonTable(): string {
  const source = readFileSync(join('src', CATALOGUE), 'utf8')
  const described = [...source.matchAll(/^ {2}'([a-z-]+)', \/\/ (.+)$/gm)]
  expect(described.map(([, reason]) => reason)).toEqual([...DROP_REASONS])
  return markdownTable(
    ['Reason', 'Meaning', 'Allowed by'],
    described.map(([, reason, meaning]) => [codeList([reason!]), meaning!, DROPS_ALLOWED_BY[reason as DropReason]]),
  )
}
