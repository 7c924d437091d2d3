/** Programs, and their text form. README.md describes both. */
import { THRESHOLD_DEFAULTS } from '../../../src/domain/thresholds.ts'
import type { QoS, Settings } from './model/session.ts'
import type { Shape } from './targets/target.ts'

/** The fields of all steps, with the values that they have if a step omits them. */
export const DEFAULTS = {
  /** What the next step waits for: this step's responses (`all`), only if it is this client's too (`self`), or nothing. */
  wait: 'all' as 'all' | 'self' | 'no',
  /** Chooses the node and the worker. */
  at: 0,
  version: 5 as 4 | 5,
  /** The Session Expiry Interval in seconds. MQTT 3.1.1 only knows whether it is above 0. */
  session: 0,
  cleanStart: false,
  receiveMaximum: 0,
  /** A will's topic. It takes `qos`, `retain`, `expiry` and `delay` from its step. */
  will: '',
  how: 'disconnect' as 'disconnect' | 'close' | 'reset',
  /** Topics or filters, separated by commas. Several messages take the topics in turn, with their number in place of a `*`. */
  topic: '',
  qos: 0 as QoS,
  retain: false,
  empty: false,
  expiry: 0,
  delay: 0,
  /** The number of messages, or of the sessions in a crowd. */
  count: 1,
  bytes: 0,
  /** The length of a sleep, or the pause between messages. */
  ms: 0,
  noLocal: false,
  retainAsPublished: false,
  retainHandling: 0 as 0 | 1 | 2,
  id: 0,
}

export type Fields = typeof DEFAULTS

const CHOICES: Partial<Record<keyof Fields, unknown[]>> = {
  wait: ['all', 'self', 'no'],
  version: [4, 5],
  how: ['disconnect', 'close', 'reset'],
  qos: [0, 1, 2],
  retainHandling: [0, 1, 2],
}

const SETTINGS: (keyof Settings)[] = [
  'durability',
  'queueMessagesMax',
  'queueBytesMax',
  'queueDropPolicy',
  'persistentSessionBytesMax',
  'retainTopicsMax',
  'inboundMessagesPerSecondMax',
  'persistentFanoutBytesPerSecondMax',
]

const VERBS = [
  ...['connect', 'leave', 'subscribe', 'unsubscribe', 'publish', 'ping', 'stop-acks', 'stop-reads', 'resume'],
  ...['batch', 'crowd', 'drain', 'restart', 'rebalance', 'sleep'],
] as const

export interface Step extends Partial<Fields> {
  /** A client id, or the name of the caller or operator. */
  who: string
  does: (typeof VERBS)[number]
}

export interface Program {
  settings: Settings
  steps: Step[]
}

function printFields(fields: object, defaults: Record<string, unknown> = {}): string[] {
  return Object.entries(fields)
    .filter(([name, value]) => value !== undefined && value !== defaults[name])
    .map(([name, value]) => (value === true ? name : `${name}=${value}`))
}

function parseFields(words: string[]): Record<string, string | number | boolean> {
  const parse = (text: string | undefined) => text === undefined || (Number.isNaN(Number(text)) ? text : Number(text))
  return Object.fromEntries(words.map((word) => word.split('=')).map(([name, text]) => [name, parse(text)]))
}

export function printProgram({ settings: { moves = {}, ...settings }, steps }: Program): string {
  const tenant = printFields(settings)
  return [
    ...(tenant.length > 0 ? [['tenant', ...tenant]] : []),
    ...Object.entries(moves).map((move) => ['move', ...move]),
    ...steps.map(({ who, does, ...fields }) => [who, does, ...printFields(fields, DEFAULTS)]),
  ]
    .map((words) => words.join(' '))
    .join('\n')
}

export function parseProgram(text: string): Program {
  const program: Program = { settings: {}, steps: [] }
  for (const line of text.split('\n')) {
    const [who, ...words] = line.trim().split(/\s+/) as [string, ...string[]]
    if (who === '' || who.startsWith('#')) continue
    if (who === 'tenant') Object.assign(program.settings, parseSettings(words, line.trim()))
    else if (who === 'move') program.settings.moves = { ...program.settings.moves, [words[0]!]: words[1]! }
    else program.steps.push(parseStep(who, words, line.trim()))
  }
  return program
}

function parseSettings(words: string[], line: string): Settings {
  const settings = parseFields(words)
  const unknown = Object.keys(settings).find((name) => !SETTINGS.includes(name as keyof Settings))
  if (unknown !== undefined) throw new Error(`Cannot read "${line}": the model has no setting "${unknown}"`)
  return settings
}

function parseStep(who: string, [verb, ...words]: string[], line: string): Step {
  const does = VERBS.find((each) => each === verb)
  if (does === undefined) throw new Error(`Cannot read "${line}": the second word must be one of ${VERBS.join(', ')}`)
  const fields = parseFields(words)
  for (const [name, value] of Object.entries(fields)) {
    if (!(name in DEFAULTS)) throw new Error(`Cannot read "${line}": a step has no field "${name}"`)
    const type = typeof DEFAULTS[name as keyof Fields]
    if (typeof value !== type) throw new Error(`Cannot read "${line}": "${name}" must be a ${type}`)
    const choices = CHOICES[name as keyof Fields]
    if (choices && !choices.includes(value))
      throw new Error(`Cannot read "${line}": "${name}" must be one of ${choices.join(', ')}`)
  }
  if (['subscribe', 'unsubscribe', 'publish', 'batch', 'crowd'].includes(does) && !fields.topic)
    throw new Error(`Cannot read "${line}": the step needs a topic`)
  return { who, does, ...fields }
}

/** A program, and the cluster that it runs on. */
export interface Case {
  shape: Shape
  program: Program
}

export function printCase({ shape: { thresholds, ...counts }, program }: Case): string {
  const fields = printFields(
    { ...counts, ...thresholds },
    { nodes: 1, workers: 0, diskMs: 5, clientMs: 5, ...THRESHOLD_DEFAULTS },
  )
  return [...(fields.length > 0 ? [`cluster ${fields.join(' ')}`] : []), printProgram(program)].join('\n')
}

export function parseCase(text: string): Case {
  const [line = '', fields = ''] = /^\s*cluster (.*)/m.exec(text) ?? []
  const {
    nodes = 1,
    workers = 0,
    diskMs = 5,
    clientMs = 5,
    ...thresholds
  } = parseFields(fields.split(/\s+/).filter(Boolean))
  if ((nodes !== 1 && nodes !== 3) || (workers !== 0 && workers !== 2))
    throw new Error(`Cannot read "${line.trim()}": a cluster has 1 or 3 nodes, and 0 or 2 workers`)
  return {
    shape: {
      nodes,
      workers,
      diskMs: Number(diskMs),
      clientMs: Number(clientMs),
      thresholds: thresholds as Shape['thresholds'],
    },
    program: parseProgram(text.replace(line, '')),
  }
}
