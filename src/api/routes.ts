import type { GateRequirement } from '../cluster/feature-gates.ts'
import type { ApiCaller, Grant } from '../rpc/access/api-access.ts'
import type { Access } from '../rpc/access/api-roles.ts'
import type { Charge } from '../rpc/access/caller-memory.ts'
import type { Holder } from '../rpc/access/fair-pool.ts'
import type { EventSink } from './sse.ts'

export { API_ROLES, type ApiCaller, type ApiRole } from '../rpc/access/api-access.ts'

export interface ApiRequest<Params = Readonly<Record<string, string>>, Query = unknown, Body = unknown> {
  params: Params
  /** The query parameters, converted to the types of the route's `query`. */
  query: Query
  /** The parsed JSON body, validated against the route's `body`, or a Buffer. A missing body is an empty one. */
  body: Body
  caller: ApiCaller
  /** The party to charge for what the request takes from a `FairPool`. */
  holder: Holder
  /** A handler adds what it holds besides the body and the response. All is released when the request ends. */
  charge: Pick<Charge, 'add' | 'tryAdd'>
  /** For work that outlives the request, and must end with its token. */
  grant: Grant
  /**
   * Long work awaits this between its steps. It lets other work run once the request has used its time slice, and throws
   * if the token was revoked or the client of a GET has left.
   */
  checkpoint(): Promise<void>
  /** For a handler that waits: returns a signal that aborts when the client leaves or its token is revoked. */
  signal(): AbortSignal
}

/**
 * A JSON Schema in the OpenAPI 3.1 dialect. Objects reject unlisted fields unless `additionalProperties` allows them.
 */
export type Schema = Readonly<Record<string, unknown>>

/** The parts of a route's declaration that do not affect its types. */
export interface RouteOptions extends Access {
  /** Whether calls are recorded in the audit log. By default, downloads and all methods but GET are. */
  audited?: boolean
  /**
   * Set if a tenant may run any number of these requests at a time, within its share of requests and body bytes. The
   * response must be small, and the handler must charge what it holds to a `FairPool`. If the route is a download, its
   * response may be large, and it takes none of the download slots that backups need.
   */
  concurrent?: true
  /** Set if the route changes the state of its tenant, so that no state forbids it. */
  inAnyState?: true
  /** Until the cluster has formed and the gate, if any, is open, requests are refused and do not reach the handler. */
  requires?: GateRequirement
  /** The section of the API documentation that lists the route, such as `ranges`. */
  tag: string
  /** What the route does, in one sentence. */
  summary: string
  /** Schemas of the path parameters that need more documentation than their name. */
  params?: Readonly<Record<string, Schema>>
  /** Maximum body size in bytes (default: 64 KiB). */
  bodyBytesMax?: number
}

/** The routing, authorization and documentation metadata of a route under `/api/v1`. */
interface RouteMetadata extends RouteOptions {
  method: 'GET' | 'POST' | 'PUT' | 'DELETE'
  /**
   * The path, with `:name` for parameters. Tenant resources are under `/tenants/:tenant`, and a token restricted to one
   * tenant can access only that tenant's paths.
   */
  path: string
  /** Schemas of the query parameters. Any other parameter is rejected. */
  query?: Readonly<Record<string, Schema>>
  /**
   * The names of the required query parameters, for clients and the documentation. The handler must check that they
   * are present.
   */
  requiredQuery?: readonly string[]
  /**
   * Schema of the JSON body, validated before the handler runs. `bytes` accepts any content type as a Buffer. If
   * absent, a body is rejected.
   */
  body?: Schema | 'bytes'
  /** Schema of the response. It does not filter the response. */
  result?: Schema
}

/** A route as the server sees it, without its types. Create one with the functions of `define-route.ts`. */
export type ApiRoute = JsonRoute | StreamRoute | DownloadRoute

interface JsonRoute extends RouteMetadata {
  /**
   * Handles the request. A thrown BrokerError becomes a problem response with its message, code and matching status.
   */
  handle(request: ApiRequest): object | Promise<object>
}

/** A route that streams server-sent events. Its `result` describes the data of each event, by event name. */
interface StreamRoute extends RouteMetadata {
  method: 'GET'
  /**
   * Starts a server-sent event stream and returns a cleanup function. That function is called once, when the client
   * disconnects, this node stops, or `sink.end` is called. A BrokerError thrown before the first event becomes an HTTP
   * error response.
   */
  stream(request: ApiRequest, sink: EventSink): (() => void) | Promise<() => void>
}

/** A response that is not JSON. */
export interface Download {
  /**
   * The body of the download. If it is an iterable, its chunks are read only as fast as the HTTP client receives them.
   */
  body: Uint8Array | AsyncIterable<Uint8Array>
  /** The media type. Default: `application/octet-stream`. */
  type?: string
  /** The name under which a browser saves the response. */
  filename?: string
  /** Further response headers. */
  headers?: Record<string, string>
  /** Called once when the response has closed, even if the body was never read. */
  close?: () => void
}

/** An API route that responds with a binary download. Its `result` field is only documentation. */
interface DownloadRoute extends RouteMetadata {
  method: 'GET'
  /** A BrokerError that is thrown before the body's first chunk becomes an HTTP error response. */
  download(request: ApiRequest): Download | Promise<Download>
}
