import type { IncomingMessage } from 'node:http'
import type { Problem } from '../api/problems.ts'
import {
  type AnyInput,
  type HttpCall,
  httpCallOf,
  type Input,
  type Operation,
  parseEvent,
  type Result,
  type StreamEvent,
} from '../api-client/client.ts'
import { readBounded } from '../base/io/bounded-read.ts'
import { jsonSizeProblem } from '../base/io/heap-limits.ts'
import { explainedMessage } from '../base/io/permissions.ts'
import { jsonOrNull } from '../base/text/json.ts'
import type { Health } from '../cluster/health.ts'
import { CommandError, EXIT } from './exit.ts'
import { openHttp } from './http.ts'
import { type NodeFlags, type Target, targetOf } from './target.ts'

/** Timeout for requests that a node answers from its local state. */
export const HTTP_MS_MAX = 5_000
/**
 * The default timeout of the CLI's API requests. It is longer than the node's own timeout for a storage operation, so
 * that the user sees the node's error. That error says which range failed and why, and whether the change was applied.
 */
const RESPONSE_MS_MAX = 15_000
/** A node writes to an event stream at least this often. It is considered dead after several silent intervals. */
const HEARTBEAT_MS = 15_000
const SILENT_HEARTBEATS_MAX = 4
/** Maximum size of a response that is read as a whole, and of one event of a stream. */
const RESPONSE_BYTES_MAX = 64 * 1024 * 1024

/**
 * Fetches a node's readiness, which needs no token. The certificate of a node on this machine is not verified, so that
 * this works without the node's configuration.
 */
export async function getReadiness({ api, cert }: Pick<Target, 'api' | 'cert'>, isLocal: boolean): Promise<Health> {
  const signal = AbortSignal.timeout(HTTP_MS_MAX)
  const request = { method: 'GET', headers: {}, body: null, signal, cert, unverified: isLocal }
  const response = await openHttp(`${api}/readyz`, request)
  const health = jsonOrNull(await readText(response)) as Partial<Health> | null
  if (response.statusCode !== 200 && response.statusCode !== 503) throw new Error(`HTTP ${response.statusCode}`)
  if (typeof health?.ready !== 'boolean' || !Array.isArray(health.reasons)) throw new Error('it is not a FlockMQ node')
  return health as Health
}

export interface CallOptions {
  /** The action as a verb phrase, such as `list sessions`. It completes the error message "Cannot ...". */
  to: string
  /** The timeout of the API request in ms. Default 15,000. */
  msMax?: number
  /** Advice to show to the user if the local node rejects the API token that was taken from the configuration. */
  tokenHint?: string
}

export type CliApiRequest<Name extends Operation> = CallOptions & NoInfer<Input<Name>>

/**
 * Sends an API request to the node that the flags select. An error response fails the command with the API's message.
 */
export async function apiRequest<Name extends Operation>(
  flags: NodeFlags,
  name: Name,
  request: CliApiRequest<Name>,
): Promise<Result<Name>> {
  return await apiRequestTo(targetOf(flags), name, request)
}

export async function apiRequestTo<Name extends Operation>(
  target: Target,
  name: Name,
  request: CliApiRequest<Name>,
): Promise<Result<Name>> {
  const response = await openApiStream(target, name, request, AbortSignal.timeout(request.msMax ?? RESPONSE_MS_MAX))
  const result = jsonOrNull(await readText(response).catch((error) => failed(target, request, error)))
  return (result as Result<Name> | null) ?? failed(target, request, new Error('the response is not JSON'))
}

/**
 * Sends an API request and returns the response stream, which is readable until it ends or `signal` aborts. Throws
 * unless the status is 200. The error's cause is the problem response, if there is one.
 */
export async function openApiStream<Name extends Operation>(
  target: Target,
  name: Name,
  request: CliApiRequest<Name>,
  signal: AbortSignal,
): Promise<IncomingMessage> {
  if (target.api === '') failed(target, request, new Error('the node is still starting'))
  // The value of a ban goes in the query, because proxies decode the slash of a CIDR range in a path.
  const call = httpCallOf(name, request as AnyInput, (param) => param === 'value')
  const response = await send(target, call, signal).catch((error) => failed(target, request, error))
  const { statusCode } = response
  if (statusCode === 200) return response
  const problem = (jsonOrNull(await readText(response).catch(() => '')) ?? {}) as Partial<Problem>
  const { detail } = problem
  if (statusCode === 401) {
    const which =
      target.pid === null
        ? 'pass it with --token-file or FLOCKMQ_API_TOKEN'
        : (request.tokenHint ??
          "use the api.token that the node was started with, or run this as the node's user if it has none")
    failed(target, request, new Error(`an API token is required; ${which}`))
  }
  if (detail === undefined) failed(target, request, new Error(`HTTP ${statusCode}`))
  const advice = '. The node may run an earlier release: upgrade it, or select an upgraded node with --api'
  throw new CommandError(EXIT.failed, detail.replace(/^(Unknown path .*): see \/api\/docs$/, `$1${advice}`), {
    cause: problem,
  })
}

/**
 * Yields the events of a response that may take any time. It reads only as fast as the caller takes them, and ending
 * the iteration closes the connection. Throws if the connection breaks, or is silent for a minute while it is read.
 */
export async function* apiEvents<Name extends Operation>(
  target: Target,
  name: Name,
  request: CliApiRequest<Name>,
): AsyncGenerator<StreamEvent<Name>> {
  const abort = new AbortController()
  let isReading = true
  let silent = 0
  // Ticks are counted instead of time, so that a process that was suspended with Ctrl-Z continues.
  const timer = setInterval(() => {
    if (isReading && ++silent > SILENT_HEARTBEATS_MAX) abort.abort()
  }, HEARTBEAT_MS)
  async function* chunksOf(response: IncomingMessage): AsyncGenerator<string> {
    for await (const chunk of response.setEncoding('utf8')) {
      isReading = false
      yield chunk
      isReading = true
      silent = 0
    }
  }
  try {
    yield* eventsOf<Name>(chunksOf(await openApiStream(target, name, request, abort.signal)))
  } catch (error) {
    if (abort.signal.aborted) failed(target, request, new Error('it sent nothing for a minute'))
    if (error instanceof CommandError) throw error
    const reason = error instanceof SyntaxError ? 'an event is not JSON' : 'the connection was closed'
    failed(target, request, new Error(reason, { cause: error }))
  } finally {
    clearInterval(timer)
    abort.abort()
  }
}

/** Parses the server-sent events that a node writes: an event name and one line of JSON each. */
export async function* eventsOf<Name extends Operation>(
  chunks: AsyncIterable<string>,
): AsyncGenerator<StreamEvent<Name>> {
  let rest = ''
  for await (const chunk of chunks) {
    if (rest.length > RESPONSE_BYTES_MAX) {
      throw new CommandError(EXIT.failed, `The node sent an event of more than ${RESPONSE_BYTES_MAX} bytes`)
    }
    rest += chunk
    if (!chunk.includes('\n')) continue
    const blocks = rest.split('\n\n')
    rest = blocks.pop()!
    yield* blocks.flatMap(parseEvent<Name>)
  }
}

function failed({ pid, api }: Target, { to }: CallOptions, cause: Error): never {
  const recipient = pid === null ? 'the node' : `process ${pid}`
  const where = api === '' ? '' : ` at ${api}`
  throw new CommandError(
    EXIT.failed,
    `Cannot ${to}: request to ${recipient}${where} failed: ${explainedMessage(cause)}`,
    {
      cause,
    },
  )
}

function send({ api, token, cert }: Target, { path, method, headers, body }: HttpCall, signal: AbortSignal) {
  const all = token === null ? headers : { ...headers, authorization: `Bearer ${token}` }
  return openHttp(api + path, { method, headers: all, body: body as string | Uint8Array | null, signal, cert })
}

async function readText(response: IncomingMessage): Promise<string> {
  const text = new TextDecoder().decode(await readBounded(response, RESPONSE_BYTES_MAX))
  const problem = jsonSizeProblem(text)
  if (problem !== null) throw new Error(problem)
  return text
}
