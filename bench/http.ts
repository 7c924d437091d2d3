import { get, type IncomingMessage } from 'node:http'
import { text } from 'node:stream/consumers'

const answerTimeoutMs = 10_000

/**
 * The body of a page, for a process that is timing something. Not by `fetch`: its first call loads a client and compiles a
 * parser, which stops the caller for 100 ms and keeps a core busy for longer.
 */
export async function getText(url: string): Promise<string> {
  const answer = await new Promise<IncomingMessage>((resolve, reject) => {
    get(url, { signal: AbortSignal.timeout(answerTimeoutMs) }, resolve).on('error', reject)
  })
  const body = await text(answer)
  if (answer.statusCode !== 200) throw new Error(`GET ${url}: ${answer.statusCode} ${body}`)
  return body
}
