import type { IncomingMessage } from 'node:http'
import { text as readText } from 'node:stream/consumers'
import type { Problem } from '../api/problems.ts'
import { CommandError, EXIT } from './exit.ts'
import { openHttp } from './http.ts'
import { type NodeFlags, type Target, targetOf } from './target.ts'

/** For what a node knows by itself. */
const HTTP_MS_MAX = 5_000
/** Longer than a node waits for a range: then it says what is wrong with it, and whether a change was made. */
const ANSWER_MS_MAX = 15_000

/** What a node's HTTP side answers. */
export async function getJson(target: Target, path: string): Promise<unknown> {
  const response = await send(target, { path }, AbortSignal.timeout(HTTP_MS_MAX))
  const text = await readText(response)
  if (response.statusCode !== 200 && response.statusCode !== 503) throw new Error(`HTTP ${response.statusCode}`)
  return JSON.parse(text)
}

export interface NodeRequest {
  /** What it is asked to do, for the sentence that says that it cannot. */
  to: string
  /** Below `/api/v1`. */
  path: string
  method?: 'GET' | 'POST' | 'PUT' | 'DELETE'
  body?: object
  /** Default 15,000. */
  msMax?: number
}

/** Asks the node that the options name. What it refuses, and why, is the failure of the command. */
export async function askNode<Answer>(flags: NodeFlags, request: NodeRequest): Promise<Answer> {
  return await askTarget(targetOf(flags), request)
}

export async function askTarget<Answer>(target: Target, request: NodeRequest): Promise<Answer> {
  const response = await openAnswer(target, request, AbortSignal.timeout(request.msMax ?? ANSWER_MS_MAX))
  const answer = parsed(await readText(response).catch((error) => failed(target, request, error)))
  return (answer as Answer | null) ?? failed(target, request, new Error('its answer is no JSON'))
}

/** An answer that is no refusal, to be read until it ends or `signal` says so. */
export async function openAnswer(target: Target, request: NodeRequest, signal: AbortSignal): Promise<IncomingMessage> {
  if (target.api === '') failed(target, request, new Error('it is still starting'))
  const response = await send(target, { ...request, path: `/api/v1${request.path}` }, signal).catch((error) =>
    failed(target, request, error),
  )
  const { statusCode } = response
  if (statusCode === 200) return response
  const { detail } = (parsed(await readText(response).catch(() => '')) ?? {}) as Partial<Problem>
  if (statusCode === 401) {
    const which = target.pid === null ? 'one by --token-file or FLOCKMQ_API_TOKEN' : 'the api.token that it runs with'
    failed(target, request, new Error(`it asks for a token; give ${which}`))
  }
  if (detail === undefined) failed(target, request, new Error(`HTTP ${statusCode}`))
  throw new CommandError(EXIT.failed, detail)
}

function failed({ pid, api }: Target, { to }: NodeRequest, cause: Error): never {
  const whom = pid === null ? 'the node' : `process ${pid}`
  const where = api === '' ? '' : ` at ${api}`
  throw new CommandError(EXIT.failed, `Cannot ask ${whom} to ${to}${where}: ${cause.message}`, { cause })
}

type Sent = Pick<NodeRequest, 'path' | 'method' | 'body'>

function send({ api, token, cert }: Target, { path, method = 'GET', body }: Sent, signal: AbortSignal) {
  const headers: Record<string, string> = token === null ? {} : { authorization: `Bearer ${token}` }
  if (body !== undefined) headers['content-type'] = 'application/json'
  return openHttp(api + path, { method, headers, body: body === undefined ? null : JSON.stringify(body), signal, cert })
}

/** Null: it is no JSON. */
function parsed(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch {
    return null
  }
}
