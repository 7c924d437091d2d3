/** Sends requests to the HTTP API of a node. */

export interface Api {
  url: string
  token?: string | undefined
  /** Replaces the built-in `fetch`, to trust a private certificate. */
  fetch?: typeof fetch
}

export function request({ url, token, fetch = globalThis.fetch }: Api, path: string, body?: object): Promise<Response> {
  const headers: Record<string, string> = token === undefined ? {} : { authorization: `Bearer ${token}` }
  if (body === undefined) return fetch(url + path, { headers })
  headers['content-type'] = 'application/json'
  return fetch(url + path, { method: 'POST', headers, body: JSON.stringify(body) })
}
