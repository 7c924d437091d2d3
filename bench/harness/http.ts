import { get, type IncomingMessage } from 'node:http'

const responseTimeoutMs = 10_000

/**
 * Fetches a URL from a process that is measuring time. It avoids `fetch`, whose first call loads a client and compiles
 * a parser, which blocks for 100 ms and keeps a core busy for longer.
 */
export async function getPage(url: string): Promise<Buffer> {
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    get(url, { signal: AbortSignal.timeout(responseTimeoutMs) }, resolve).on('error', reject)
  })
  const body = Buffer.concat(await response.toArray())
  if (response.statusCode !== 200) throw new Error(`GET ${url}: ${response.statusCode} ${body}`)
  return body
}
