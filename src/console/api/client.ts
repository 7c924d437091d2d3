/** Calls the public HTTP API. The token is kept for the browser tab only, and is sent only in a header. */

import { type AnyInput, httpCallOf, type Input, type Operation, type Result } from '../../api-client/client.ts'
import { formatBytes } from '../format.ts'
import { Store } from '../store.ts'
import { inConsoleWords } from '../wording.ts'

/**
 * The argument list for calling an API operation. The `input` argument is optional if the operation has no required
 * fields.
 */
export type InputArgument<Name extends Operation, Rest extends unknown[], Also = never> =
  Record<never, never> extends Input<Name>
    ? [input?: Input<Name> | Also, ...Rest]
    : [input: Input<Name> | Also, ...Rest]

const TOKEN_KEY = 'flockmq.token'
/**
 * Timeout for API requests that read data. Without it, a stalled node would leave old data on the page with no sign
 * that it is stale.
 */
const READ_TIMEOUT_MS = 15_000
const WRITE_TIMEOUT_MS = 120_000

export const token = new Store(sessionStorage.getItem(TOKEN_KEY))
/** False while the node that serves the console does not respond. */
export const reachable = new Store(true)
/** The most recent error with which the server rejected the console's API token, or null. */
export const rejection = new Store<ApiError | null>(null)

/** Removes the token from the tab's storage. The page keeps using it until it is reloaded. */
export function forgetToken(): void {
  sessionStorage.removeItem(TOKEN_KEY)
}

export function setToken(value: string | null): void {
  if (value === null) forgetToken()
  else sessionStorage.setItem(TOKEN_KEY, value)
  token.set(value)
}

/** A failed request. `code` is the problem's code, or UNREACHABLE with status 0 if the node did not respond. */
export class ApiError extends Error {
  readonly code: string
  readonly status: number
  /** The whole problem response, for its additional fields. */
  readonly problem: object

  constructor(code: string, status: number, message: string, problem: object = {}) {
    super(message)
    this.problem = problem
    this.code = code
    this.status = status
  }
}

/** Calls an operation and returns its JSON response. Rejects with an ApiError. */
export async function call<Name extends Operation>(
  name: Name,
  ...[input, signal]: InputArgument<Name, [signal?: AbortSignal]>
): Promise<Result<Name>> {
  const timeout = AbortSignal.timeout(name.startsWith('GET ') ? READ_TIMEOUT_MS : WRITE_TIMEOUT_MS)
  const response = await send(name, input, signal === undefined ? timeout : AbortSignal.any([signal, timeout]))
  return await response.json().catch(() => {
    throw new ApiError('UNREACHABLE', 0, 'The response was cut off. Check the connection to the node and try again.')
  })
}

/** Sends a request and returns the successful response, whose body is not read yet. */
export async function send(name: Operation, input: object = {}, signal?: AbortSignal): Promise<Response> {
  // Browsers remove `.` and `..` from a URL path, so such a value goes in the query.
  const { method, path, headers, body } = httpCallOf(name, input as AnyInput, (_, value) => /^\.\.?$/.test(value))
  const sentToken = token.value
  if (sentToken !== null) headers.authorization = `Bearer ${sentToken}`
  const init: RequestInit = {
    method,
    headers,
    body: body as BodyInit | null,
    cache: 'no-store',
    signal: signal ?? null,
  }
  const response = await fetch(`..${path}`, init).catch((cause: Error) => {
    throw cause.name === 'AbortError' ? cause : unreachable()
  })
  const error = response.ok ? null : await errorOf(response)
  if (error?.code !== 'UNREACHABLE') reachable.set(true)
  if (error === null) return response
  if (error.status === 401 && sentToken === token.value) rejection.set(error)
  throw error
}

export async function errorOf(response: Response): Promise<ApiError> {
  const { status } = response
  const problem = (await response.json().catch(() => null)) as { code?: unknown; detail?: unknown } | null
  if (typeof problem?.code === 'string')
    return new ApiError(problem.code, status, inConsoleWords(String(problem.detail)), problem)
  // The node sends every error as a JSON problem document. This response is not one, so it must come from a proxy.
  if (status >= 502 && status <= 504) return unreachable()
  return new ApiError(
    'PROXY',
    status,
    `The request failed with HTTP status ${status}. Check the proxy in front of the node.`,
  )
}

export function unreachable(): ApiError {
  reachable.set(false)
  return new ApiError(
    'UNREACHABLE',
    0,
    'The node does not respond. Check that it runs, or open another node’s console.',
  )
}

interface DownloadOptions {
  signal?: AbortSignal
  /** Called during the download with the number of bytes received so far. */
  onProgress?: (bytes: number) => void
  /**
   * The file in which the user chose to save the download. The download is streamed into it, instead of being buffered
   * in a Blob.
   */
  file?: FileSystemFileHandle | undefined
  /** A larger download fails, and nothing is saved. */
  bytesMax?: number
  /** Replaces the name that the node proposes. */
  filename?: string
}

/** The number of a download's last bytes that its caller gets. */
const TAIL_BYTES = 1024

/** Saves a download as a file, and resolves with its name, its size and, unless it went to `file`, its last text. */
export async function download<Name extends Operation>(
  name: Name,
  input: Input<Name>,
  { signal, onProgress, file, bytesMax = Number.POSITIVE_INFINITY, filename: chosenName }: DownloadOptions = {},
): Promise<{ filename: string; bytes: number; tail?: string }> {
  const response = await send(name, input, signal)
  let bytes = 0
  const tooLarge = new Error(`The file would exceed ${formatBytes(bytesMax)}, so nothing was saved.`)
  const counter = new TransformStream<Uint8Array, Uint8Array>({
    transform(chunk, output) {
      bytes += chunk.length
      if (bytes > bytesMax) throw tooLarge
      onProgress?.(bytes)
      output.enqueue(chunk)
    },
  })
  const body = response.body!.pipeThrough(counter)
  const fail = (cause: Error): never => {
    if (bytes > bytesMax) throw tooLarge
    // `fetch` reports a network failure as a TypeError. Any other error comes from writing the downloaded file, for
    // example to a full disk.
    if (signal?.aborted || !(cause instanceof TypeError)) throw cause
    throw new ApiError('UNREACHABLE', 0, 'The download was cut off, and nothing was saved. See the node’s log.')
  }
  if (file !== undefined) {
    // A failed download leaves the chosen file unchanged, because the browser replaces its content only after the
    // stream has ended without an error.
    await file
      .createWritable()
      .then((target) => body.pipeTo(target))
      .catch(fail)
    return { filename: file.name, bytes }
  }
  const blob = await new Response(body).blob().catch(fail)
  const filename =
    chosenName ?? /filename="([^"]+)"/.exec(response.headers.get('content-disposition') ?? '')?.[1] ?? 'flockmq'
  saveFile(blob, filename)
  return { filename, bytes, tail: await blob.slice(-TAIL_BYTES).text() }
}

export function saveFile(blob: Blob, filename: string): void {
  const url = URL.createObjectURL(blob)
  Object.assign(document.createElement('a'), { href: url, download: filename }).click()
  // Revoke the URL only after a delay, because the browser starts the download asynchronously after the click.
  setTimeout(() => URL.revokeObjectURL(url), 60_000)
}
