/** Validates the URL and the headers of a device's request. Every function throws {@link RequestRefused}. */
import { isUtf8 } from 'node:buffer'
import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import { NO_EXPIRY, type QoS } from '../../base/message.ts'
import { isValidTopicName } from '../../base/topic.ts'
import { hasControlCharacters, REASON } from '../codec/index.ts'
import { quoted } from '../listener/handshake.ts'
import { CLIENT_ID_BYTES_MAX } from '../session/negotiate.ts'
import { RequestRefused } from './responses.ts'

const EXPIRY_SECONDS_MAX = 0xffff_fffe
const READ_PARAMETERS = ['clientId']
const PUBLISH_PARAMETERS = ['qos', 'retain', 'expirySeconds', 'clientId']
const FLAGS: ReadonlyMap<string, boolean> = new Map([
  ['', true],
  ['true', true],
  ['1', true],
  ['false', false],
  ['0', false],
])

export interface Target {
  /** Empty for the path `/`. */
  topic: string
  /** Null if the request names none. */
  clientId: string | null
  parameters: ReadonlyMap<string, string>
}

export interface Credentials {
  username: string | null
  password: Uint8Array | null
}

export interface PublishOptions {
  /** Null if the request names none. */
  qos: QoS | null
  retain: boolean
  expirySeconds: number
  contentType: string | null
}

/** Reads the topic and the query. The path is not normalized, because `.`, `..` and empty levels are valid in a topic. */
export function readTarget({ url = '', method }: Pick<IncomingMessage, 'url' | 'method'>): Target {
  // A client that believes it talks to a proxy sends the whole URL (RFC 9112 3.2.2).
  const match = /^(?:https?:\/\/[^/?]*)?\/([^?]*)(?:\?(.*))?$/is.exec(url)
  if (match === null) throw invalid('The URL path must be / followed by a topic')
  const topic = decode(match[1]!)
  if (topic !== '' && !isValidTopicName(topic)) {
    const problem = 'The URL path is not a topic name: it must not contain +, # or U+0000. Write a space as %20'
    throw new RequestRefused(400, problem, REASON.TOPIC_NAME_INVALID)
  }
  const parameters = readQuery(match[2] ?? '', method === 'POST' ? PUBLISH_PARAMETERS : READ_PARAMETERS)
  const clientId = parameters.get('clientId') ?? null
  if (clientId !== null && !isClientId(clientId)) {
    throw invalid(`"clientId" must be 1 to ${CLIENT_ID_BYTES_MAX} bytes without U+0000`)
  }
  return { topic, clientId, parameters }
}

export function isClientId(text: string): boolean {
  return text !== '' && !text.includes('\0') && Buffer.byteLength(text) <= CLIENT_ID_BYTES_MAX
}

/** Reads Basic credentials, or a Bearer token, which becomes a password without a user name. */
export function readCredentials(authorization: string | undefined): Credentials {
  if (authorization === undefined) return { username: null, password: null }
  const [, scheme = '', value = ''] = /^(\w+) +(\S+)$/.exec(authorization) ?? []
  if (/^bearer$/i.test(scheme)) return { username: null, password: Buffer.from(value, 'latin1') }
  const isBasic = /^basic$/i.test(scheme) && /^[\w+/-]+={0,2}$/.test(value)
  const decoded = Buffer.from(isBasic ? value : '', 'base64')
  const colon = decoded.indexOf(':')
  const name = decoded.subarray(0, colon)
  if (colon < 0 || name.includes(0) || !isUtf8(name)) {
    const expected = '"Basic" and USER:PASSWORD in UTF-8 and base64, or "Bearer" and a token'
    throw new RequestRefused(401, `The Authorization header must be ${expected}`)
  }
  const password = decoded.subarray(colon + 1)
  return { username: colon === 0 ? null : name.toString(), password: password.length === 0 ? null : password }
}

export function readPublishOptions({ parameters }: Target, headers: IncomingHttpHeaders): PublishOptions {
  // Without either header the body is empty, and a device that forgot its length would delete a retained message.
  if (headers['content-length'] === undefined && headers['transfer-encoding'] === undefined) {
    throw new RequestRefused(411, 'A POST needs a Content-Length header, which is 0 for an empty payload')
  }
  const { 'content-encoding': encoding = 'identity', 'transfer-encoding': framing = 'chunked' } = headers
  if (encoding.toLowerCase() !== 'identity' || framing.toLowerCase() !== 'chunked') {
    throw new RequestRefused(415, 'The body is published as it is: send it without a content or transfer coding')
  }
  const retain = FLAGS.get(parameters.get('retain')?.toLowerCase() ?? 'false')
  if (retain === undefined) throw invalid('"retain" must be true, false, 1 or 0')
  return {
    qos: readInteger(parameters, 'qos', 0, 2) as QoS | null,
    retain,
    expirySeconds: readInteger(parameters, 'expirySeconds', 1, EXPIRY_SECONDS_MAX) ?? NO_EXPIRY,
    contentType: readContentType(headers['content-type'] ?? ''),
  }
}

/** curl, wget and Python's urllib label every body as a form by default, so that type says nothing about the payload. */
function readContentType(header: string): string | null {
  if (header === '' || /^application\/x-www-form-urlencoded\b/i.test(header)) return null
  if (hasControlCharacters(header)) throw invalid('The Content-Type header contains a control character')
  return header
}

/** Refuses an unknown parameter, because a misspelled `retain` would otherwise go unnoticed. */
function readQuery(query: string, known: readonly string[]): Map<string, string> {
  const parameters = new Map<string, string>()
  for (const pair of query.split('&')) {
    if (pair === '') continue
    const [name = '', value = ''] = pair.replaceAll('+', ' ').split(/=(.*)/s, 2).map(decode)
    if (!known.includes(name)) throw invalid(`Unknown query parameter ${quoted(name)}: expected ${known.join(', ')}`)
    if (parameters.has(name)) throw invalid(`The query has "${name}" more than once`)
    parameters.set(name, value)
  }
  return parameters
}

function readInteger(parameters: Target['parameters'], name: string, min: number, max: number): number | null {
  const text = parameters.get(name)
  if (text === undefined) return null
  if (/^\d{1,10}$/.test(text) && Number(text) >= min && Number(text) <= max) return Number(text)
  throw invalid(`"${name}" must be an integer from ${min} to ${max}`)
}

/** Decodes percent-encoded UTF-8. Node.js presents bytes that the client did not encode as Latin-1. */
function decode(text: string): string {
  try {
    return decodeURIComponent(text.replace(/[\x80-\xff]/g, (byte) => `%${byte.charCodeAt(0).toString(16)}`))
  } catch {
    throw invalid('The URL is not valid percent-encoded UTF-8. Write % as %25')
  }
}

function invalid(problem: string): RequestRefused {
  return new RequestRefused(400, problem)
}
