/**
 * Builds the URL path and headers of an HTTP connector's request, by filling the configured templates from an MQTT
 * message.
 */
import { unescape as percentDecode } from 'node:querystring'
import { BrokerError } from '../../base/errors.ts'
import { type Message, NO_BYTES, NO_EXPIRY } from '../../domain/message.ts'
import { compileTemplate, messagePlaceholders, type Template, templateProblem } from '../../rules/text-template.ts'
import type { DefinitionProblem } from '../options.ts'

export interface RequestTarget {
  /** The path and query, percent-encoded. */
  path: string
  headers: Record<string, string>
}

/** A sample message for validating or testing an HTTP connector's configuration. */
export const SAMPLE_MESSAGE: Message = {
  topic: Array(32).fill('test').join('/'),
  payload: NO_BYTES,
  qos: 1,
  retain: false,
  properties: NO_BYTES,
  expirySeconds: NO_EXPIRY,
  timestamp: 0,
  publisher: 'test',
}

/** Maximum length of a request's path and of each header value. Common servers refuse longer lines. */
const LINE_LENGTH_MAX = 8_000
const HEADERS_MAX = 32
const HEADER = /^([\w!#$%&'*+.^`|~-]+):[ \t]*([\x20-\x7e]*)$/
/**
 * Headers that users may not configure, because HTTP needs them for framing or routing, or the connector sets them
 * itself.
 */
const RESERVED_HEADERS = [
  ...['host', 'content-length', 'transfer-encoding', 'connection', 'upgrade', 'expect'],
  ...['idempotency-key', 'flockmq-signature'],
]

/** Splits a URL into its server part, with any user name and password, and the template of its path and query. */
export function splitUrl(url: string): { server: string; path: string } {
  const server = /^https?:\/\/[^/?#]*/.exec(url)?.[0] ?? ''
  const path = url.slice(server.length)
  return { server, path: path.startsWith('/') ? path : `/${path}` }
}

export function checkUrl(url: string): DefinitionProblem[] {
  const problem = urlProblem(url)
  return problem === null ? [] : [{ key: 'url', problem }]
}

export function checkHeaders(lines: readonly string[]): DefinitionProblem[] {
  if (lines.length > HEADERS_MAX) return [{ key: 'headers', problem: `must have at most ${HEADERS_MAX} items` }]
  const names = new Set<string>()
  return lines.flatMap((line, index) => {
    const problem = headerProblem(line, names)
    return problem === null ? [] : [{ key: `headers.${index}`, problem }]
  })
}

/**
 * Compiles the URL and header templates of an HTTP connector, which must already be validated. The values of
 * placeholders are percent-encoded in both the URL and the headers.
 */
export function compileTarget(
  tenant: string,
  url: string,
  lines: readonly string[],
): (message: Message) => RequestTarget {
  const compile = (text: string): Template<Message> =>
    compileTemplate(text, messagePlaceholders(tenant), encodeURIComponent)
  const path = compile(splitUrl(url).path)
  const headers = lines.map((line, index) => {
    const [, name, value = ''] = HEADER.exec(line) ?? []
    if (name === undefined) throw new BrokerError('INVALID_ARGUMENT', `headers.${index} must be "Name: value"`)
    return [name.toLowerCase(), compile(value)] as const
  })
  return (message) => ({
    path: path(message),
    headers: Object.fromEntries(headers.map(([name, value]) => [name, value(message)])),
  })
}

/** Checks the URL path and headers of an HTTP request. Returns why it must not be sent, or null if it is valid. */
export function targetProblem({ path, headers }: RequestTarget): string | null {
  if ([path, ...Object.values(headers)].some((line) => line.length > LINE_LENGTH_MAX)) {
    return `The URL or a header would be longer than ${LINE_LENGTH_MAX} characters`
  }
  return leavesPath(path) ? 'The path of the URL would start with "//" or have a "." or ".." segment' : null
}

/**
 * True if a server could resolve a URL path to a different location, for example through `..`. Percent-encoding does
 * not prevent that, because servers decode a path before they normalize it. Some also treat a backslash as a slash, or
 * ignore what follows a semicolon.
 */
function leavesPath(path: string): boolean {
  return path.startsWith('//') || /[/\\]\.\.?([/\\;]|$)/.test(percentDecode(path.split('?', 1)[0]!))
}

function urlProblem(url: string): string | null {
  const { server, path } = splitUrl(url)
  if (/[{}]/.test(server)) return 'may have placeholders only in its path and query'
  if (!URL.canParse(server) || /[\\\s]/.test(server)) {
    return 'has an invalid host or port, or a user name or password that is not percent-encoded'
  }
  if (/[^\x21-\x7e]|[#\\]/.test(path)) return 'must have spaces, "#", "\\" and non-ASCII characters percent-encoded'
  if (leavesPath(path)) return 'must not have a path that starts with "//" or has a "." or ".." segment'
  const problem = templateProblem(path, messagePlaceholders(''))
  return problem === null ? null : `is invalid: ${problem}`
}

/**
 * Validates one configured header line and adds its name to `names`. Returns an error text, or null if the line is
 * valid. The text never quotes the header's value, which may be a secret.
 */
function headerProblem(line: string, names: Set<string>): string | null {
  const [, written, value = ''] = HEADER.exec(line) ?? []
  if (written === undefined) return 'must be "Name: value" in printable ASCII'
  const name = written.toLowerCase()
  if (RESERVED_HEADERS.includes(name)) return `must not set ${written}, which the connector controls`
  if (names.has(name)) return 'repeats the name of an earlier header'
  names.add(name)
  const problem = templateProblem(value, messagePlaceholders(''))
  return problem === null ? null : `is invalid: ${problem.replace(/placeholder \{.*?\}:/, 'placeholder:')}`
}
