import { Agent, request } from 'node:https'
import { Readable } from 'node:stream'

/** Returns a `fetch` for HTTPS that trusts one certificate, for which the built-in one has no option. Bodies are text. */
export function fetchTrusting(ca: string): typeof fetch {
  // With a timeout, the agent follows the server's hint and closes an idle connection before the server does.
  const agent = new Agent({ ca, keepAlive: true, timeout: 4_000 })
  return (url, { method = 'GET', headers, body, signal } = {}) =>
    new Promise((resolve, reject) => {
      const options = { agent, method, headers: Object.fromEntries(new Headers(headers)), ...(signal && { signal }) }
      request(String(url), options, (response) => {
        const status = response.statusCode!
        const content = status === 204 ? null : (Readable.toWeb(response) as ReadableStream)
        if (content === null) response.resume()
        resolve(new Response(content, { status, headers: response.headers as Record<string, string> }))
      })
        .on('error', reject)
        .end(body ?? undefined)
    })
}
