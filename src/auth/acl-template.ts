import { findStray, withoutStrays } from '../domain/stray-characters.ts'
import { isShared, isValidTopicFilter } from '../domain/topic.ts'

/** The client for which the ACL is evaluated. */
export interface AclSubject {
  tenant: string
  user: string
  clientId: string
}

type Name = 'clientId' | 'user' | 'tenant'
const NAMES: Readonly<Record<string, Name>> = { c: 'clientId', u: 'user', t: 'tenant' }

/** One level of an ACL topic pattern: a sequence of literal strings and placeholders. */
type Level = readonly (string | { readonly name: Name })[]

/**
 * The topic pattern of an ACL rule: an MQTT filter in which `%c` stands for the client id, `%u` for the user, `%t` for
 * the tenant and `%%` for a percent sign.
 *
 * Clients choose their own names, so a name is not substituted if it is empty, contains `+`, `#`, `/` or U+0000, or
 * begins with `$`. An allow pattern then matches nothing, and a deny pattern matches any value at that level.
 */
export class TopicTemplate {
  readonly usesClientId: boolean
  readonly placeholders: number
  readonly #levels: readonly Level[]
  readonly #fixed: string | null

  private constructor(levels: readonly Level[]) {
    const names = levels.flat().filter((part) => typeof part !== 'string')
    this.#levels = levels
    this.placeholders = names.length
    this.usesClientId = names.some((part) => part.name === 'clientId')
    this.#fixed = names.length === 0 ? levels.map((level) => level.join('')).join('/') : null
  }

  /**
   * Parses an ACL topic pattern. If it is invalid, returns an error text that completes the sentence "topic pattern ...
   * ".
   */
  static parse(text: string): TopicTemplate | string {
    const levels: Level[] = []
    for (const level of text.split('/')) {
      const parts = parseLevel(level)
      if (typeof parts === 'string') return parts
      levels.push(parts)
    }
    const example = levels.map((level) => level.map((part) => (typeof part === 'string' ? part : 'x')).join(''))
    const filter = example.join('/')
    if (isShared(filter)) return 'is a shared subscription; use the filter without the share prefix'
    if (!isValidTopicFilter(filter)) return 'is not a valid topic filter'
    return new TopicTemplate(levels)
  }

  toJSON(): unknown {
    return this.#levels
  }

  /**
   * Substitutes a client's id, user and tenant into an ACL topic pattern. If a name is unsafe, as when it contains a
   * wildcard, an allow rule returns null and a deny rule gets `+` at that level.
   */
  fill(subject: AclSubject, effect: 'allow' | 'deny'): string | null {
    if (this.#fixed !== null) return this.#fixed
    const filled: string[] = []
    for (const level of this.#levels) {
      const text = fillLevel(level, subject)
      if (text === null && effect === 'allow') return null
      filled.push(text ?? '+')
    }
    return filled.join('/')
  }
}

/**
 * Returns a pattern without its stray characters, or null if it has none. A denial from a token, a webhook or a database applies
 * to that too: no check could refuse it when it was written, and `door/unlock ` must not leave the door open.
 */
export function meantDenial(text: string): TopicTemplate | null {
  const meant = findStray(text) === null ? null : TopicTemplate.parse(withoutStrays(text))
  return typeof meant === 'string' ? null : meant
}

function parseLevel(level: string): Level | string {
  const parts: (string | { name: Name })[] = []
  for (const token of level.match(/%.?|[^%]+/gsu) ?? []) {
    if (token === '%%') parts.push('%')
    else if (!token.startsWith('%')) parts.push(token)
    else if (NAMES[token.slice(1)] !== undefined) parts.push({ name: NAMES[token.slice(1)]! })
    else return `contains ${JSON.stringify(token)}: expected %c (client id), %u (user), %t (tenant) or %%`
  }
  return parts
}

function fillLevel(level: Level, subject: AclSubject): string | null {
  let text = ''
  for (const part of level) {
    if (typeof part === 'string') text += part
    else if (isSafe(subject[part.name])) text += subject[part.name]
    else return null
  }
  return text
}

function isSafe(name: string): boolean {
  if (name === '' || name.charCodeAt(0) === 0x24) return false
  for (let i = 0; i < name.length; i++) {
    const code = name.charCodeAt(i)
    if (code === 0x2b || code === 0x23 || code === 0x2f || code === 0) return false
  }
  return true
}
