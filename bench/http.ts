import { get, type IncomingMessage } from 'node:http'

const answerTimeoutMs = 10_000

/**
 * The body of a page, for a process that is timing something. Not by `fetch`: its first call loads a client and compiles a
 * parser, which stops the caller for 100 ms and keeps a core busy for longer.
 */
export async function getPage(url: string): Promise<Buffer> {
  const answer = await new Promise<IncomingMessage>((resolve, reject) => {
    get(url, { signal: AbortSignal.timeout(answerTimeoutMs) }, resolve).on('error', reject)
  })
  const body = Buffer.concat(await answer.toArray())
  if (answer.statusCode !== 200) throw new Error(`GET ${url}: ${answer.statusCode} ${body}`)
  return body
}
