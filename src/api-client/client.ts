/** The typed client of the CLI and the console. It only builds requests. The caller's transport sends them. */
import type { Operation, StreamEvent } from './contract.ts'

export type { Body, DeadLetterPage, DeadLetterPath, Input, Query, Result, StreamEvent, TypedPath } from './contract.ts'
export type { Operation }

export interface HttpCall {
  method: string
  /** The path from `/api/v1` on, with the query. */
  path: string
  /** Empty if there is no body. */
  headers: Record<string, string>
  body: string | Blob | Uint8Array | null
}

/** Any operation's `Input`, without its types. */
export interface AnyInput {
  scope?: string | null | undefined
  params?: object | undefined
  query?: object | undefined
  body?: unknown
}

/**
 * Builds the request for an operation. Query parameters that are null or undefined are omitted.
 * @param inQuery selects the path parameters that are sent in the query, with the placeholder `-` in the path
 */
export function httpCallOf(
  name: Operation,
  { scope = null, params = {}, query = {}, body }: AnyInput,
  inQuery: (param: string, value: string) => boolean,
): HttpCall {
  const [method, pattern] = name.split(' ') as [string, string]
  const values: Record<string, string> = { ...params, ...(scope === null ? {} : { tenant: scope }) }
  const search = new URLSearchParams()
  for (const [key, value] of Object.entries(query)) for (const each of [value ?? []].flat()) search.append(key, each)
  const filled = `${scope === null ? '' : '/tenants/{tenant}'}${pattern}`.replaceAll(/\{(\w+)\}/g, (_, key: string) => {
    if (!inQuery(key, values[key]!)) return encodeURIComponent(values[key]!)
    search.set(key, values[key]!)
    return '-'
  })
  const path = `/api/v1${filled}${search.size === 0 ? '' : `?${search}`}`
  if (body === undefined) return { method, path, headers: {}, body: null }
  const isBinary = body instanceof Uint8Array || body instanceof Blob
  const headers = { 'content-type': isBinary ? 'application/octet-stream' : 'application/json' }
  return { method, path, headers, body: isBinary ? body : JSON.stringify(body) }
}

/** Parses one server-sent event as a node writes it: a name and one line of JSON. Returns none for a comment. */
export function parseEvent<Name extends Operation>(block: string): StreamEvent<Name>[] {
  const [, event, json] = /^event: (\S+)\ndata: (.*)$/s.exec(block) ?? []
  return json === undefined ? [] : [{ event, data: JSON.parse(json) } as StreamEvent<Name>]
}
