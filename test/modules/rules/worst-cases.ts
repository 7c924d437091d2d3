/** The most expensive rules and messages that are known, one for each kind of work. Each repeats its step until the budget ends. */
import type { Message } from '../../../src/domain/message.ts'
import { encodeForwarded } from '../../../src/mqtt/codec/index.ts'
import { RULE_LIMITS } from '../../../src/rules/contract.ts'
import { messageOf } from './core.ts'

const { payloadBytes, outputsPerMessage } = RULE_LIMITS
const ITEMS = Array(outputsPerMessage).fill(0)

/** Returns a JSON list or map of nearly `bytes` bytes. */
function filled(brackets: string, item: (index: number) => string, bytes: number = payloadBytes): string {
  const items: string[] = []
  for (let length = 100; length < bytes - 100; length += items.at(-1)!.length + 1) items.push(item(items.length))
  return `${brackets[0]}${items.join()}${brackets[1]}`
}

/** Evaluates `term` for each item of the longest list that a rule may have. */
function repeated(
  term: string,
  value: unknown,
  copies = 8,
  rulesMax: number = RULE_LIMITS.rulesPerTenant,
): [object[], Message] {
  const payload = `size([${Array(copies).fill(term).join()}])`
  const rule = { forEach: 'payload.items', publish: { topic: 'o', payload } }
  const count = Math.min(rulesMax, Math.floor(60_000 / (payload.length + 150)))
  const json = typeof value === 'function' ? value() : JSON.stringify(value)
  return [Array(count).fill(rule), messageOf('t', `{"items":[${ITEMS}],"v":${json}}`)]
}

/** Parses the payload again in each rule. */
function reparsed(json: string): [object[], Message] {
  const rule = { when: "type(payload) != 'null'", set: { payload: 'bytes.slice(0, size(bytes))' } }
  return [Array(RULE_LIMITS.rulesPerTenant).fill(rule), messageOf('t', json)]
}

const keys = (index: number) => `"k${index.toString(36)}":1`
const noise = Array.from({ length: 300 }, (_, index) => 'ab'[((index * index) % 7) % 2]).join('')
const properties = encodeForwarded({ userProperties: Array.from({ length: 2_000 }, (_, index) => [`${index}`, '']) })

export const WORST_CASES: Readonly<Record<string, () => [rules: object[], message: Message]>> = {
  'parsing keys': () => reparsed(filled('{}', keys)),
  'parsing shapes': () => reparsed(filled('[]', (index) => `{${keys(index)}}`, 100_000)),
  'parsing numeric keys': () => reparsed(filled('[]', (index) => `{"${index % 1_000}":1}`, 100_000)),
  'parsing empty lists': () => reparsed(filled('[]', () => '[]')),
  'parsing strings': () => reparsed(filled('[]', (index) => `"${index.toString(36)}"`)),
  'parsing doubles': () => reparsed(filled('[]', (index) => `${index}e-320`)),
  'parsing long integers': () => reparsed(filled('[]', () => '9'.repeat(17), 100_000)),
  'parsing long decimals': () => reparsed(filled('[]', (index) => `[${index}.${'9'.repeat(20)}]`, 100_000)),
  'parsing nan': () => reparsed(filled('[]', () => 'nan', 100_000)),
  'writing doubles': () => repeated('json(payload.v)', () => filled('[]', (index) => `${index}.1e-300`, 50_000)),
  'writing escapes': () => repeated('json(json(json(payload.v)))', '\u0001'.repeat(5_000)),
  'writing maps': () => repeated('json(payload.v)', () => filled('{}', keys, 50_000)),
  merging: () => repeated('merge(payload.v, payload.v)', () => filled('{}', keys, 50_000)),
  'merging numeric keys': () => repeated('merge(payload.v, payload.v)', { 1000: 1, 2000: 1, 3000: 1, 4000: 1 }),
  'counting keys': () => repeated('size(payload.v)', () => filled('{}', keys, 100_000)),
  comparing: () => repeated('payload.v == payload.v', () => filled('[]', () => '{}', 50_000)),
  'map literals': () => repeated('{1000: 1, 2000: 2}', 0, 40),
  arithmetic: () => repeated('time * 3 % 7', 0, 40),
  'caught faults': () => repeated('payload.x || true', 0, 40),
  concatenating: () => repeated("(payload.v + 'ā' + payload.v) < payload.v", 'a'.repeat(100_000)),
  'joining lists': () => repeated('payload.v + payload.items', Array(20_000).fill(0.5)),
  searching: () => repeated(`payload.v.contains('aaaab')`, 'a'.repeat(10_000)),
  splitting: () => repeated("payload.v.split(',')", 'ā,'.repeat(5_000)),
  'splitting into characters': () => repeated("payload.v.split('')", 'ā'.repeat(5_000)),
  substrings: () => repeated('payload.v.substring(1)', 'ā'.repeat(5_000)),
  'changing case': () => repeated('payload.v.upperAscii()', '€'.repeat(5_000)),
  encoding: () => repeated('string(bytes(payload.v))', '€'.repeat(5_000)),
  'small buffers': () => repeated("bytes('a').hex()", 0, 40),
  'long arithmetic': () => repeated('payload.v / 7.0 + payload.v % 11.0', () => '9'.repeat(79), 20),
  'decoding hex': () => repeated('payload.v.fromHex()', 'a1 '.repeat(5_000)),
  'decoding base64': () => repeated('payload.v.fromBase64()', 'a\n'.repeat(5_000)),
  replacing: () => repeated("payload.v.replace('', 'ā')", 'ā'.repeat(5_000)),
  trimming: () => repeated('payload.v.trim()', `a${'\u3000'.repeat(5_000)}`),
  finding: () => repeated("has(payload.v.find('n', 1))", Array(16).fill({ n: `${'1'.repeat(39)}x` })),
  'ordering code points': () => repeated('payload.v < payload.v', '😀'.repeat(5_000)),
  'ranges of levels': () => [Array(64).fill({ set: { topic: '{topic[0:]}' } }), messageOf('ā/'.repeat(10_000), '')],
  dates: () => repeated('isoTime', 0, 100),
  'large patterns': () => repeated("payload.v.test('[ab]{0,150}[ab]{150}[0-9]')", noise, 1, 8),
  'small patterns': () => repeated("payload.v.test('[^0]*[0-9]')", 'ā'.repeat(40_000), 1),
  templates: () => [
    Array(20).fill({ forEach: 'payload.items', publish: { topic: 'o/{payload.v}/{index}' } }),
    messageOf('t', JSON.stringify({ items: ITEMS, v: '\u0001'.repeat(1_000) })),
  ],
  stamping: () => [
    Array(64).fill({ when: 'size(properties) > 0', set: { userProperties: { a: 'b' } } }),
    messageOf('t', '', { properties }),
  ],
  filters: () => [Array(64).fill({ filter: '+/x', drop: true }), messageOf(`${'ā'.repeat(32_000)}/y`, '')],
}
