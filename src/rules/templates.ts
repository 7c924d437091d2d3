/** The templates of topics and user properties. The syntax is the connectors', and a placeholder may be any expression. */

import { encodeDisallowed, isValidTopicName, TOPIC_BYTES_MAX } from '../domain/topic.ts'
import { hasControlCharacters } from '../mqtt/codec/index.ts'
import type { RuleHost } from './contract.ts'
import { Fault, Mistake } from './errors.ts'
import { compileLevel, compileOutput, type Expression, type Place } from './expression.ts'
import { toJson } from './json.ts'
import { TEMPLATE_LENGTH_MAX, templateTokens } from './text-template.ts'
import { COST, type Work } from './work.ts'

type Part = string | Expression<string>

const LEVEL = /^topic\[(\d{1,3})\]$/
const LEVELS = /^topic\[(-?\d{1,3})?:(-?\d{1,3})?\]$/
/** Marks a range without levels while a topic is built. No other part of a topic can have this character. */
const NO_LEVELS = '#'
const LONE_SURROGATE = /\p{Surrogate}/u
const NOT_PLAIN = /[^ -~]/
/** V8 copies a shorter substring by itself. */
const SUBSTRING_LENGTH_MIN = 13

/** Whether a text that is written in a rule can be sent in an MQTT string. */
export function isSendable(text: string): boolean {
  return !hasControlCharacters(text) && !LONE_SURROGATE.test(text)
}

/** Whether a valid template has no placeholder but `{topic}`, `{topic[N]}` and `{topic[N:M]}`. */
export function readsOnlyTopic(template: string): boolean {
  return templateTokens(template).every(
    ({ kind, text }) => kind === 'literal' || text === 'topic' || LEVEL.test(text) || LEVELS.test(text),
  )
}

export function compileText(text: string, place: Place): Expression<string> {
  return joined(compileParts(text, place, false))
}

/** Compiles a topic. No value can add a level, a wildcard or a leading `$`, and the host approves every result. */
export function compileTopic(text: string, place: Place, host: RuleHost, rule: string): Expression<string> {
  const parts = compileParts(text, place, true)
  if (parts.every((part) => typeof part === 'string')) {
    const problem = host.topicProblem(parts.join(''), rule)
    if (problem !== null) throw new Mistake(problem)
  }
  warnOfUnusable(text, place, host, rule)
  const render = joined(parts)
  const mayStartWithDollar = text.startsWith('$') || text.startsWith('{topic}')
  return (scope) => {
    const topic = withoutEmptyRanges(render(scope), scope)
    if (topic === '') throw new Fault('the topic is empty')
    if (!mayStartWithDollar && topic[0] === '$') throw new Fault('a value cannot begin a topic with $', null, topic)
    const problem = scope.host.topicProblem(topic, rule)
    if (problem !== null) throw new Fault(problem, null, topic)
    return topic
  }
}

/** Returns a topic that matches the filter, with `level` for each wildcard. */
export function exampleTopic(filter: string, level: string): string {
  return filter.replace(/[+#]/g, level)
}

/** Warns if the host refuses a topic whatever its placeholders hold. Two short values stand for all. */
function warnOfUnusable(template: string, { filter, findings }: Place, host: RuleHost, rule: string): void {
  const [problem, other] = ['x', 'y'].map((value) => {
    const topic = exampleTopic(filter, value)
    const parts = templateTokens(template).map(({ kind, text }) => {
      if (kind === 'literal') return text
      return text === 'topic' ? topic : topic.split('/')[Number(LEVEL.exec(text)?.[1])] || value
    })
    return host.topicProblem(parts.join(''), rule)
  })
  if (problem && other) findings.slips.push(new Mistake(problem, null, 'the rule fails whenever it writes there'))
  const prefix = /^\$(?:stream|o?share)\//.exec(template)?.[0]
  if (prefix) findings.slips.push(new Mistake(`${prefix} is a prefix for subscribing`, 0, 'write the topic without it'))
}

/** Compiles `topic[N:M]`, which gives `none` if the topic has no such levels. */
function compileLevels(range: RegExpExecArray, place: Place, at: number, none: string): Expression<string> {
  const [from, to] = [Number(range[1] ?? 0), Number(range[2] ?? Number.POSITIVE_INFINITY)]
  const isEmpty = place.filter.endsWith('#')
    ? to === 0 || (from >= to && (from < 0 || to > 0))
    : place.filter.split('/').slice(from, to).length === 0
  if (isEmpty) throw new Mistake('the range has no level', at, 'topic[1:3] has the levels 1 and 2, counted from 0')
  return (scope) => {
    scope.spend(COST.step + 3 * scope.message.topic.length)
    const levels = scope.message.topic.split('/').slice(from, to)
    return levels.length === 0 ? none : levels.join('/')
  }
}

/** Removes each range that has no levels, with its slash: `new/{topic[1:]}` turns `old` into `new`. */
function withoutEmptyRanges(topic: string, work: Work): string {
  if (!topic.includes(NO_LEVELS)) return topic
  work.spend(3 * topic.length)
  const levels = topic.split('/').filter((level) => level !== NO_LEVELS)
  return levels.join('/').replaceAll(NO_LEVELS, '')
}

function compileParts(text: string, place: Place, isTopic: boolean): Part[] {
  if (text.length > TEMPLATE_LENGTH_MAX)
    throw new Mistake(`the template is longer than ${TEMPLATE_LENGTH_MAX} characters`)
  return templateTokens(text).map(({ kind, text: token, index }) => {
    if (kind === 'unmatched')
      throw new Mistake(`unmatched "${token}"`, index, `write "${token}${token}" for a literal brace`)
    if (kind === 'literal') {
      if (!isSendable(token)) throw new Mistake('the text has a control character', index)
      if (isTopic && !isValidTopicName(token)) {
        const hint = 'write {topic[1]} for a level of the original topic, or {topic[1:]} for all from there on'
        throw new Mistake('a topic cannot have a wildcard', index + token.search(/[+#]/), hint)
      }
      return token
    }
    if (isTopic && text[index - 1] === '$') throw new Mistake('a placeholder has no $', index - 1, `write {${token}}`)
    if (isTopic && token === 'topic') return (scope) => scope.message.topic
    const range = LEVELS.exec(token)
    if (range !== null) {
      const read = compileLevels(range, place, index + 1, isTopic ? NO_LEVELS : '')
      return isTopic ? read : placeholder(read, index + 1, false)
    }
    const level = LEVEL.exec(token)
    if (level === null)
      return placeholder(
        compileOutput(token, place, SCALARS, index + 1),
        index + 1,
        isTopic,
        token.startsWith('topic.') ? USE_RANGE : '',
      )
    const read = compileLevel(Number(level[1]), place, index + 1)
    // A level of a valid topic is safe in another topic.
    return isTopic ? read : placeholder(read, index + 1, false)
  })
}

const USE_RANGE = ' (write {topic[1:]} for several levels)'
const SCALARS = ['string', 'number', 'bool'] as const

function placeholder(read: Expression, at: number, isTopic: boolean, hint = ''): Expression<string> {
  return (scope) => {
    const given = read(scope)
    // A number is checked too, because 1e21 is written as `1e+21`.
    const value = typeof given === 'string' ? given : toJson(given, scope)
    if (value.length > TOPIC_BYTES_MAX) throw tooLong()
    scope.spend(value.length)
    if (isTopic && /[/+#\0]/.test(value))
      throw new Fault(`a value in a topic cannot have /, +, # or U+0000${hint}`, at, value)
    if (!NOT_PLAIN.test(value)) return isTopic ? detached(value) : value
    scope.spend(value.length * 4 * COST.step)
    if (LONE_SURROGATE.test(value)) throw new Fault('the value is not valid Unicode', at)
    return detached(encodeDisallowed(value))
  }
}

/** Copies a text. In V8, a substring keeps the whole payload's text alive for as long as its topic is cached or queued. */
function detached(text: string): string {
  return text.length < SUBSTRING_LENGTH_MIN ? text : Buffer.from(text).toString()
}

function joined(parts: readonly Part[]): Expression<string> {
  return (scope) => {
    let text = ''
    for (let index = 0; index < parts.length; index++) {
      const part = parts[index]!
      text += typeof part === 'string' ? part : part(scope)
      if (text.length > TOPIC_BYTES_MAX) throw tooLong()
    }
    scope.spend(parts.length * COST.step + text.length)
    if (text.length * 3 > TOPIC_BYTES_MAX && Buffer.byteLength(text) > TOPIC_BYTES_MAX) throw tooLong()
    return text
  }
}

function tooLong(): Fault {
  return new Fault(`the text is longer than ${TOPIC_BYTES_MAX} bytes`)
}
