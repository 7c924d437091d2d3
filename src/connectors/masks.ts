/**
 * Masks the headers and URLs of a connector, and puts stored secrets in place of the masks that an update sends back. A mask is
 * matched by what is shown beside it, never by its position alone. Where it has no single match, the result is undefined.
 */
import { MASK, maskUrls } from '../base/text/redaction.ts'

/** In an HTTP or WebSocket URL, a backslash ends the host as a slash does, so it cannot be part of the user information. */
const URL_PARTS = /^([^:/]+:\/\/)([^/\\?#]*@)?([^/?#]*)([^?#]*)(.*)$/s

/** Returns the path of an HTTP URL, or ''. The path of a webhook is often its only credential, however short it is. */
export function secretPathOf(url: string): string {
  const parts = partsOf(url)
  return parts !== null && /^https?:/.test(url) && parts.path !== '/' ? parts.path : ''
}

/** Masks the credentials and the secret path of a value that is a URL, or of the URLs in a list. */
export function maskConnectorUrls(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(maskConnectorUrls)
  // The path is masked first, because `maskUrls` shows what follows an `@` in it as the host.
  const hasPath = typeof value === 'string' && secretPathOf(value) !== ''
  return maskUrls(hasPath ? value.replace(URL_PARTS, `$1$2$3/${MASK}$5`) : value)
}

function maskUrl(url: string): string {
  return maskConnectorUrls(url) as string
}

/** Masks the value of a `Name: value` line. */
export function maskHeader(line: string): string {
  const colon = line.indexOf(':')
  return colon < 0 ? MASK : `${line.slice(0, colon).trim()}: ${MASK}`
}

/** A line that is only a mask stands for a stored header that no other line names. */
export function unmaskHeaders(given: readonly string[], stored: readonly string[]): (string | undefined)[] {
  const shown = given.map(maskHeader)
  const masked = given.map((line, index) => (line.replace(/^[^:]*:/, '').trim() === MASK ? shown[index]! : line))
  const hasBare = masked.includes(MASK)
  return unmaskItems(masked, stored, (line) => (hasBare && !shown.includes(maskHeader(line)) ? MASK : maskHeader(line)))
}

/** A changed URL keeps the secrets of the stored one with the same scheme, host and port. No other server gets them. */
export function unmaskUrls(given: readonly string[], stored: readonly string[]): (string | undefined)[] {
  return unmaskItems(given, stored, maskUrl).map((kept, index) => {
    if (kept !== undefined) return kept
    const edited = partsOf(given[index]!)
    const sources = stored.map(partsOf).filter((old) => old !== null && old.server === edited?.server)
    return edited !== null && sources.length === 1 ? unmaskParts(edited, sources[0]!) : undefined
  })
}

interface UrlParts {
  /** The URL without its user information, up to the path. */
  server: string
  /** Empty, or with its `@`. */
  user: string
  path: string
  /** The parameters of the query and the fragment, each with the separator before it. */
  parameters: string[]
}

function partsOf(url: string): UrlParts | null {
  const [, scheme, user = '', host, path = '', query = ''] = URL_PARTS.exec(url) ?? []
  if (scheme === undefined) return null
  return { server: scheme + host, user, path, parameters: query.match(/[?&#][^&#]*/g) ?? [] }
}

function unmaskParts(edited: UrlParts, stored: UrlParts): string | undefined {
  const after = (start: string) => (part: string) => maskUrl(start + part).slice(start.length)
  const bare = ({ parameters }: UrlParts) => parameters.map((parameter) => parameter.slice(1))
  const [user] = unmaskItems([edited.user], [stored.user], (text) => text && `${MASK}@`)
  const [path] = unmaskItems([edited.path], [stored.path], after(stored.server))
  const parameters = unmaskItems(bare(edited), bare(stored), after('x://h/?'))
  if ([user, path, ...parameters].includes(undefined)) return undefined
  const query = parameters.map((parameter, index) => edited.parameters[index]![0]! + parameter)
  return edited.server.replace('://', () => `://${user}`) + path + query.join('')
}

/** Items that look the same when masked are matched in their order, and only if none of them was added or removed. */
function unmaskItems(
  given: readonly string[],
  stored: readonly string[],
  mask: (item: string) => string,
): (string | undefined)[] {
  return given.map((item, index) => {
    if (!item.includes(MASK) || stored.includes(item)) return item
    const matches = stored.filter((old) => mask(old) === item)
    const countIn = (items: readonly string[]) => items.filter((each) => each === item).length
    return matches.length === countIn(given) ? matches[countIn(given.slice(0, index))] : undefined
  })
}
