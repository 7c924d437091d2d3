import { BrokerError } from '../base/errors.ts'
import { findStray, findStrayInPattern, strayWarnings } from '../domain/stray-characters.ts'
import { isShared, isValidTopicFilter } from '../domain/topic.ts'
import { type AclEntry, type AclMode, ClientAcl } from './acl.ts'
import type { AclSubject } from './acl-template.ts'
import { splitUserName, type UserNameReader } from './identity.ts'

const ACCESS = ['read', 'write', 'readwrite', 'deny'] as const

interface Rule {
  access: (typeof ACCESS)[number]
  topic: string
}

const SHARE_ADVICE = 'allows nothing: use the filter without the share prefix'

const MODE: AclMode = { allowByDefault: false, subscriptions: 'any', denyMatchesDollar: false, dropsDeniedWill: true }

/** True if the first line that is not a comment starts with a keyword of mosquitto's `acl_file`. */
export function isMosquittoAcl(text: string): boolean {
  const first = /^[ \t]*([^#\s].*)$/m.exec(text)?.[1] ?? ''
  return /^(user|topic|pattern)(\s+[^\s:]|\s*$)/.test(first)
}

/**
 * The rules of a mosquitto `acl_file`, evaluated as mosquitto 2.0 does. The first match decides, in this order: the
 * user's `topic deny` lines, the user's other `topic` lines, `pattern deny` lines, and the other `pattern` lines.
 * `topic` lines before the first `user` line apply to anonymous clients only.
 */
export class MosquittoAcl {
  /**
   * The rules from the ACL file's `topic` lines, grouped by the user that they apply to. {@link sectionKey} builds the
   * key.
   */
  readonly #sections = new Map<string, Rule[]>()
  readonly #patterns: Rule[] = []

  /** Parses the file. Throws CONFIG_INVALID with the file, the line and the cause. */
  constructor(text: string, file: string, readName: UserNameReader = splitUserName) {
    let section = sectionKey(readName(''))
    for (const [index, raw] of text.split('\n').entries()) {
      const line = trimBlanks(raw)
      const fail = (problem: string) => {
        const stray = findStray(line)
        const cause = stray === null ? '' : `; the line ${stray}`
        return new BrokerError('CONFIG_INVALID', `Cannot read "${file}", line ${index + 1}: ${problem}${cause}`)
      }
      if (line === '' || line.startsWith('#')) continue
      if (line.includes('\uFFFD')) throw fail('the text is not valid UTF-8; save the file as UTF-8')
      const [keyword, rest] = splitWord(line)
      if (keyword === 'user') {
        const name = readName(rest)
        if (name.user === '') throw fail('expected a user name after "user"')
        section = sectionKey(name)
      } else if (keyword === 'pattern') this.#patterns.push(parseRule(rest, fail))
      else if (keyword === 'topic') {
        this.#sections.getOrInsert(section, []).push(parseRule(rest, fail))
      } else throw fail('expected "user", "topic" or "pattern", followed by a space, in a mosquitto ACL file')
    }
  }

  /** Yields a warning for each user name and topic that has a stray character, or that has no effect. */
  *warnings(): Generator<string> {
    for (const key of this.#sections.keys()) yield* strayWarnings('user name', key.slice(key.indexOf('\0') + 1))
    for (const rules of [...this.#sections.values(), this.#patterns]) {
      for (const { access, topic } of rules) {
        const isIgnored = access !== 'deny' && isShared(topic)
        yield* strayWarnings('topic', topic, isIgnored ? () => SHARE_ADVICE : findStrayInPattern)
      }
    }
  }

  /** Returns each rule with its user, or with null for a pattern. Their order has no effect. */
  entries(): unknown[] {
    return [...this.#sections, [null, this.#patterns] as const].flatMap(([user, rules]) =>
      rules.map((rule) => [user, rule]),
    )
  }

  /** Compiles the ACL of one client. `shared` is true if the result is the same for all clients of this user. */
  compile(subject: AclSubject): { acl: ClientAcl; shared: boolean } {
    const own = this.#sections.get(sectionKey(subject)) ?? []
    const rules = [...denialsFirst(own), ...denialsFirst(fillPatterns(this.#patterns, subject))]
    const entriesWithout = (skipped: Rule['access']): AclEntry[] =>
      rules
        .filter(({ access }) => access !== skipped)
        .map(({ access, topic }, order) => ({ order, allow: access !== 'deny', filter: topic }))
    const acl = new ClientAcl(entriesWithout('read'), entriesWithout('write'), MODE)
    return { acl, shared: this.#patterns.length === 0 }
  }
}

function sectionKey({ tenant, user }: { tenant: string; user: string }): string {
  return `${tenant}\0${user}`
}

/** Parses `[ACCESS] TOPIC`. A single word is the topic, even if it is `read`. A topic may contain spaces. */
function parseRule(text: string, fail: (problem: string) => BrokerError): Rule {
  const [first, rest] = splitWord(text)
  if (first === '') throw fail('expected a topic filter')
  const access = rest === '' ? 'readwrite' : ACCESS.find((each) => each === first)
  if (access === undefined) throw fail('expected read, write, readwrite or deny before the topic filter')
  const topic = rest === '' ? first : rest
  if (!isValidTopicFilter(topic)) throw fail(`${JSON.stringify(topic.slice(0, 200))} is not a valid topic filter`)
  return { access, topic }
}

/**
 * Substitutes the client id and the user name into the `pattern` lines. If either contains a wildcard, no pattern
 * applies. Unlike in mosquitto, a name cannot supply the leading `$` of an allowed topic: with `pattern read %c/#`, any
 * client could otherwise read `$SYS/#` by choosing its id.
 */
function fillPatterns(patterns: readonly Rule[], { user, clientId }: AclSubject): Rule[] {
  if (/[+#]/.test(user + clientId)) return []
  return patterns.flatMap(({ access, topic }) => {
    if (user === '' && topic.includes('%u')) return []
    const filled = topic.replace(/%[cu]/g, (name) => (name === '%c' ? clientId : user))
    if (access !== 'deny' && filled.startsWith('$') && !topic.startsWith('$')) return []
    return [{ access, topic: filled }]
  })
}

function denialsFirst(rules: readonly Rule[]): Rule[] {
  return [...rules.filter(({ access }) => access === 'deny'), ...rules.filter(({ access }) => access !== 'deny')]
}

/** Splits off the first word. As in mosquitto, only a space ends it. */
function splitWord(text: string): [word: string, rest: string] {
  const space = text.indexOf(' ')
  return space < 0 ? [text, ''] : [text.slice(0, space), trimBlanks(text.slice(space + 1))]
}

/** Trims ASCII white space only, because other white space is part of a topic or user name in mosquitto. */
function trimBlanks(text: string): string {
  const isBlank = (at: number) => ' \t\r\v\f'.includes(text[at]!)
  let [start, end] = [0, text.length]
  while (start < end && isBlank(start)) start++
  while (end > start && isBlank(end - 1)) end--
  return text.slice(start, end)
}
