import type { TenantId } from '../base/ids.ts'
import type { EventSink } from './sse.ts'

/**
 * What callers may do, each with all before it: look; publish and read messages; look after clients and nodes; change the
 * cluster, and what tenants may.
 */
export const API_ROLES = ['read', 'publish', 'operate', 'admin'] as const
export type ApiRole = (typeof API_ROLES)[number]

/** Who asks. */
export interface ApiCaller {
  /** Of the token, for logs; never the token. */
  name: string
  role: ApiRole
  /** Null: all tenants, and what belongs to none. */
  tenant: TenantId | null
}

export interface ApiRequest {
  params: Readonly<Record<string, string>>
  /** As they came, and as `query` of the route allows. */
  query: Readonly<Record<string, string | undefined>>
  /** Of JSON, as `body` of the route allows, or a Buffer; null: there is none. */
  body: unknown
  caller: ApiCaller
}

/** JSON Schema, as OpenAPI 3.1 has it. An object takes the fields that it names, and no others unless it says so. */
export type Schema = Readonly<Record<string, unknown>>

/** How a path below `/api/v1` is found, documented and guarded. */
interface RoutePlace {
  method: 'GET' | 'POST' | 'PUT' | 'DELETE'
  /**
   * With `:name` for what varies. What belongs to a tenant is below `/tenants/:tenant`: callers of one tenant reach
   * that tenant's paths and no others.
   */
  path: string
  /** The least that the caller's role must be. */
  role: ApiRole
  /** True: it is decided over the tenant, such as a quota, and not by it: callers of one tenant are refused. */
  overTenant?: true
  /** Section of the documentation, such as `ranges`. */
  tag: string
  /** What it does, in one sentence. */
  summary: string
  /** Of what varies in the path, where there is more to say than its name. */
  params?: Readonly<Record<string, Schema>>
  /** Of the query's parameters by name; unknown ones are refused. Absent: it takes none. */
  query?: Readonly<Record<string, Schema>>
  /** Of the query's parameters those without which it refuses, and says why. */
  needs?: readonly string[]
  /** Of the JSON body, checked before the call; `bytes`: of any type, given as a Buffer. Absent: it takes none. */
  body?: Schema | 'bytes'
  /** Longest body, in bytes; default 64 KiB. */
  bodyBytesMax?: number
  /** Of the answer: documentation, not a filter. */
  result?: Schema
}

/** What is shown, or done, at a path below `/api/v1`. */
export type ApiRoute = AnswerRoute | StreamRoute

interface AnswerRoute extends RoutePlace {
  /** A BrokerError is answered as a problem, with its message, its code, and the status that fits it. */
  answer(request: ApiRequest): object | Promise<object>
}

/** What goes on, told by server-sent events. `result`: of the events' data, by the names of the events. */
interface StreamRoute extends RoutePlace {
  method: 'GET'
  /**
   * Begins to tell. What it returns is called once, when there is nobody left to tell: the reader has left, this node
   * stops, or `sink.end` was called. A BrokerError thrown before the first event is answered as elsewhere.
   */
  stream(request: ApiRequest, sink: EventSink): (() => void) | Promise<() => void>
}
