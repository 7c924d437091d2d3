/**
 * Reads the query of a device's request. The broker's own parameters are validated. All others come from senders that
 * cannot be changed and may never retry, so they are repaired instead of refused. No error quotes the query.
 */
import { isUtf8 } from 'node:buffer'
import { hasToken } from '../../rpc/access/token-masking.ts'
import { RequestRefused } from './responses.ts'

const USER_PROPERTIES_MAX = 256
/** A second `?`, from a sender that appends its query to a URL which has one. In free text it is an ordinary character. */
const APPENDED_QUERY = /((?:^|&)(?:(?:qos|retain|expirySeconds)(?:=\w*)?|payload)?)\?/g
/** The same after a name, which reaches the log and must not take the appended parameters there. */
const APPENDED_TO_NAME = /((?:^|&)(?:clientId|username)=[^&?]*)\?(?=[\w-]+=)/g
/** Characters for which a subscriber may close its connection (MQTT 5, 1.5.4). */
const FORBIDDEN_CHARACTERS = /[\p{Cc}\p{Noncharacter_Code_Point}]/gu
const CREDENTIAL_PART = /passw|pass(?:phrase|code)|pwd|secret|token|credential|signature|authori[sz]|authentic/i
/** These count only as whole words, because `passengers` and `author` are data. */
const CREDENTIAL_WORD = /^(?:[a-z]*key|auth|bearer|hmac|jwt|pass|psk|pw|sig)$/i
/** A user name may be a token. These count only as whole names, because `user_id` and `lastLogin` are data. */
const LOGIN_NAME = /^(?:login|user(?:[-_]?name)?)$/i
/** Keys that identify data. Any other key may be a secret. */
const DATA_KEY = /^(?:idempotency|issue|message|object|partition|sort)[-_]?key$/i

export class Query {
  /** In their order, with repetitions. */
  readonly #parameters: [name: string, value: Buffer][] = []

  constructor(text: string) {
    const joined = text.replace(APPENDED_QUERY, '$1&').replace(APPENDED_TO_NAME, '$1&')
    for (const pair of joined.replaceAll('+', ' ').split('&')) {
      const [name = '', value = ''] = pair.split(/=(.*)/s, 2)
      if (name !== '') this.#parameters.push([percentDecoded(name).toString(), percentDecoded(value)])
    }
  }

  has(name: string): boolean {
    return this.#parameters.some(([each]) => each === name)
  }

  /** Returns null if the parameter is absent. Throws if it has different values. */
  bytes(name: string): Buffer | null {
    const [first = null, ...others] = this.#parameters.filter(([each]) => each === name).map(([, value]) => value)
    if (others.every((value) => value.equals(first!))) return first
    throw new RequestRefused(400, `The query has "${name}" more than once, with different values`)
  }

  /** Like {@link bytes}, and also throws if the value is not UTF-8. */
  text(name: string): string | null {
    const value = this.bytes(name)
    if (value === null || isUtf8(value)) return value?.toString() ?? null
    throw new RequestRefused(400, `"${name}" is not valid percent-encoded UTF-8`)
  }

  /** Returns the parameters that are neither `known` nor look like credentials. */
  userProperties(known: readonly string[]): [string, string][] {
    // Senders that were made for InfluxDB log in with `u` and `p`. From a meter, they are the voltage and the power.
    const pair = this.#parameters.filter(([name]) => name === 'u' || name === 'p')
    const isReading = !this.has('db') && pair.every(([, value]) => /^-?[\d.]+$/.test(value.toString()))
    const omitted = this.has('u') && this.has('p') && !isReading ? [...known, 'u', 'p'] : known
    const others = this.#parameters.filter(([name]) => !omitted.includes(name))
    if (others.length > USER_PROPERTIES_MAX) {
      throw new RequestRefused(400, `The query has more than ${USER_PROPERTIES_MAX} user properties`)
    }
    const repaired = (text: string) => text.replace(FORBIDDEN_CHARACTERS, '\ufffd')
    return others
      .filter(([name, value]) => !hasCredentials(`${name}=${value}`))
      .map(([name, value]) => [repaired(name), repaired(value.toString())])
  }
}

/** A `%` without two hexadecimal digits stands for itself. Node.js presents bytes that were not encoded as Latin-1. */
export function percentDecoded(text: string): Buffer {
  const bytes = text.replace(/%([\da-f]{2})/gi, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)))
  return Buffer.from(bytes, 'latin1')
}

/** Checks `NAME=VALUE`. The value may itself be a URL or a query. */
function hasCredentials(pair: string): boolean {
  if (hasToken(pair) || /:\/\/[^/@]*@/.test(pair)) return true
  const names = pair.split(/[?&;]/).flatMap((part) => (part.includes('=') ? part.split('=', 1) : []))
  return names.some(isCredentialName)
}

function isCredentialName(name: string): boolean {
  if (DATA_KEY.test(name)) return false
  const words = name.split(/[^A-Za-z]|(?<=[a-z])(?=[A-Z])/)
  return CREDENTIAL_PART.test(name) || LOGIN_NAME.test(name) || words.some((word) => CREDENTIAL_WORD.test(word))
}
