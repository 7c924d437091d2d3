/** Validates the URL and the headers of a device's request. Invalid input throws {@link RequestRefused}. */
import { isUtf8 } from 'node:buffer'
import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import { NO_EXPIRY, type QoS } from '../../domain/message.ts'
import { isValidTopicName } from '../../domain/topic.ts'
import { hasControlCharacters, REASON } from '../codec/index.ts'
import { CLIENT_ID_BYTES_MAX, isClientId } from '../session/negotiate.ts'
import { Query } from './query.ts'
import { RequestRefused } from './responses.ts'

const EXPIRY_SECONDS_MAX = 0xffff_fffe
const MESSAGE_PARAMETERS = ['qos', 'retain', 'expirySeconds']
/** Values of Content-Encoding that leave the body as it is. Some senders put their character set there. */
const NO_CODING = /^(?:|identity|none|binary|[78]bit|(?:charset=)?(?:utf|iso|windows|latin|(?:us-)?ascii)[\w-]*)$/i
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
  query: Query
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
  userProperties: [string, string][]
  /** Null if the payload is the body. */
  payload: Buffer | null
}

/** Returns the path after its first `/` and the query, both still encoded, or null if the URL has no such path. */
export function splitUrl(url = ''): { path: string; query: string } | null {
  // A client that believes it talks to a proxy sends the whole URL (RFC 9112 3.2.2).
  const match = /^(?:https?:\/\/[^/?]*)?\/([^?]*)(?:\?(.*))?$/is.exec(url)
  return match && { path: match[1]!, query: match[2] ?? '' }
}

/** Reads the topic and the query. The path is not normalized, because `.`, `..` and empty levels are valid in a topic. */
export function readTarget(url: string | undefined): Target {
  const parts = splitUrl(url)
  if (parts === null) throw invalid('The URL path must be / followed by a topic')
  const topic = decode(parts.path)
  if (topic !== '' && !isValidTopicName(topic)) {
    const problem = 'The URL path is not a topic name: it must not contain +, # or U+0000. Write a space as %20'
    throw new RequestRefused(400, problem, REASON.TOPIC_NAME_INVALID)
  }
  return { topic, query: new Query(parts.query) }
}

/** Returns true for a publish and false for a read. A GET that was meant to publish must not succeed as a read. */
export function isPublish(method: string | undefined, query: Query, publishByGet: boolean): boolean {
  if (method === 'POST' || method === 'PUT') return true
  if (method !== 'GET' && method !== 'HEAD') {
    throw new RequestRefused(405, 'Use POST or PUT to publish, or GET to read a retained message')
  }
  if (query.has('payload')) {
    if (method === 'HEAD') throw new RequestRefused(405, 'HEAD never publishes: remove "payload"')
    if (!publishByGet) throw new RequestRefused(405, 'Publishing by GET needs the listener option "publishByGet"')
    return true
  }
  const hasOptions = MESSAGE_PARAMETERS.some((name) => query.has(name))
  if (hasOptions || (publishByGet && query.userProperties(['clientId']).length > 0)) {
    throw invalid(
      'A read takes only "clientId". To publish, a GET needs "payload" and the listener option "publishByGet"',
    )
  }
  return false
}

/** Returns null if the request names no client id. */
export function readClientId(query: Query): string | null {
  const clientId = query.text('clientId') || null
  if (clientId === null || isClientId(clientId)) return clientId
  throw invalid(`"clientId" must be 1 to ${CLIENT_ID_BYTES_MAX} bytes without U+0000`)
}

/**
 * Reads Basic credentials, or a Bearer token, which becomes a password without a user name.
 * @param query supplies the credentials if there is no header; null if the listener does not allow that
 */
export function readCredentials(authorization: string | undefined, query: Query | null): Credentials {
  if (authorization === undefined) {
    const [username, password] = [query?.text('username') || null, query?.bytes('password')]
    if (username?.includes('\0')) throw invalid('"username" must not contain U+0000')
    return { username, password: password?.length ? password : null }
  }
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

export function readPublishOptions(
  { method, headers }: Pick<IncomingMessage, 'method' | 'headers'>,
  query: Query,
): PublishOptions {
  const hasBody = method !== 'GET'
  if (hasBody) checkBody(headers)
  if (method === 'PUT' && headers['content-range'] !== undefined) {
    throw invalid('An upload cannot be resumed: send the whole payload without Content-Range')
  }
  const retain = FLAGS.get(query.text('retain')?.toLowerCase() ?? 'false')
  if (retain === undefined) throw invalid('"retain" must be true, false, 1 or 0')
  return {
    qos: readInteger(query, 'qos', 0, 2) as QoS | null,
    retain,
    expirySeconds: readInteger(query, 'expirySeconds', 1, EXPIRY_SECONDS_MAX) ?? NO_EXPIRY,
    contentType: readContentType(headers['content-type'] ?? ''),
    userProperties: query.userProperties([...MESSAGE_PARAMETERS, 'clientId', ...(hasBody ? [] : ['payload'])]),
    payload: hasBody ? null : query.bytes('payload'),
  }
}

function checkBody(headers: IncomingHttpHeaders): void {
  // Without either header the body is empty, and a device that forgot its length would delete a retained message.
  if (headers['content-length'] === undefined && headers['transfer-encoding'] === undefined) {
    throw new RequestRefused(411, 'A POST or PUT needs a Content-Length header, which is 0 for an empty payload')
  }
  const { 'content-encoding': encoding = 'identity', 'transfer-encoding': framing = 'chunked' } = headers
  if (!NO_CODING.test(encoding) || framing.toLowerCase() !== 'chunked') {
    throw new RequestRefused(415, 'The body is published as it is: send it without a content or transfer coding')
  }
}

/** curl, wget and Python's urllib label every body as a form by default, so that type says nothing about the payload. */
function readContentType(header: string): string | null {
  if (header === '' || /^application\/x-www-form-urlencoded\b/i.test(header)) return null
  if (hasControlCharacters(header)) throw invalid('The Content-Type header contains a control character')
  return header
}

/** An empty value counts as absent, as from a template with an unset variable. */
function readInteger(query: Query, name: string, min: number, max: number): number | null {
  const text = query.text(name)
  if (!text) return null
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
