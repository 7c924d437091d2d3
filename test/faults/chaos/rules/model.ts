/**
 * The rules of the workload, its inputs, and the messages that each input must produce. {@link expectedOf} restates the
 * rules in plain code and uses nothing from `src/rules`, so a bug in the evaluator cannot mask itself.
 */
import { hashText } from '../../../../src/base/bytes/hash.ts'

export const RULES = [
  { name: 'legacy', filter: 'rules/old/+', set: { topic: 'rules/in/{topic[2]}' } },
  // Its output precedes the checks below, so a refusal must discard it, and a drop must keep it.
  { name: 'audit', filter: 'rules/in/+', publish: { topic: 'rules/out/audit' } },
  { name: 'valid', filter: 'rules/in/+', require: 'has(payload.temp)' },
  {
    name: 'range',
    filter: 'rules/in/+',
    require: 'payload.temp > -60',
    otherwise: { topic: 'rules/aside/{topic[2]}' },
  },
  {
    name: 'hot',
    filter: 'rules/in/+',
    when: 'payload.temp > 30',
    publish: { topic: 'rules/out/alerts/{topic[2]}', payload: "{'id': payload.id, 'celsius': payload.temp}" },
  },
  {
    name: 'split',
    filter: 'rules/in/+',
    forEach: 'payload.items',
    publish: { topic: 'rules/out/items', payload: "{'id': payload.id, 'item': item}" },
  },
  { name: 'mute', filter: 'rules/in/+', when: 'payload.mute', drop: true },
  // An output meets no rule, so this one must never apply.
  { name: 'trap', filter: 'rules/out/#', drop: true },
] as const

interface Reading {
  id: string
  temp?: number
  items: string[]
  mute: boolean
}

/** Undefined is refused, -80 is set aside, and the last two raise an alert. */
const TEMPERATURES = [undefined, -80, 5, 21.5, 30, 30.5, 45]

function readingOf(id: string): Reading {
  const dice = (name: string, sides: number) => (hashText(`${name} ${id} ${name}`) >>> 8) % sides
  const temp = TEMPERATURES[dice('temp', TEMPERATURES.length)]
  const items = ['x', 'y', 'z'].slice(dice('items', 4))
  return { id, ...(temp !== undefined && { temp }), items, mute: dice('mute', 3) === 0 }
}

/** Returns the payload of the input with this id. */
export function inputOf(id: string): string {
  return JSON.stringify(readingOf(id))
}

export interface Routed {
  topic: string
  payload: string
}

/** Returns what subscribers must receive for an input, with the items of a list in order. It is empty after a refusal. */
export function expectedOf(id: string, topic: string): Routed[] {
  const { temp, items, mute } = readingOf(id)
  if (temp === undefined) return []
  const sensor = topic.split('/').at(-1)
  const payload = inputOf(id)
  const audit = { topic: 'rules/out/audit', payload }
  if (temp <= -60) return [{ topic: `rules/aside/${sensor}`, payload }, audit]
  return [
    ...(mute ? [] : [{ topic: `rules/in/${sensor}`, payload }]),
    audit,
    ...(temp > 30 ? [{ topic: `rules/out/alerts/${sensor}`, payload: JSON.stringify({ id, celsius: temp }) }] : []),
    ...items.map((item) => ({ topic: 'rules/out/items', payload: JSON.stringify({ id, item }) })),
  ]
}

/** Identifies a routed message by its whole topic and payload. The result has no spaces, like any id of a history. */
export function identify({ topic, payload }: Routed): string {
  return `${topic}:${payload.replaceAll(' ', '%20')}`
}
