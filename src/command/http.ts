import { type KeyObject, X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { type ClientRequest, type IncomingMessage, request } from 'node:http'
import { request as requestOverTls } from 'node:https'
import type { Socket } from 'node:net'
import { type ConnectionOptions, checkServerIdentity, type TLSSocket } from 'node:tls'
import { PEM_BYTES_MAX, readBoundedFileSync } from '../base/io/bounded-read.ts'
import { dial, startTls } from '../base/net/dial.ts'
import { hostOf, portOf } from '../base/net/http-proxy.ts'
import { systemCas } from '../base/net/system-cas.ts'

const UNTRUSTED_CODES = ['DEPTH_ZERO_SELF_SIGNED_CERT', 'SELF_SIGNED_CERT_IN_CHAIN', 'UNABLE_TO_VERIFY_LEAF_SIGNATURE']
const DATE_CODES = ['CERT_HAS_EXPIRED', 'CERT_NOT_YET_VALID']
const HTTP_PORT = 80
const HTTPS_PORT = 443

export interface HttpRequest {
  method: string
  headers: Record<string, string>
  body: string | Uint8Array | null
  /** Aborts the request, including the reading of its response. */
  signal: AbortSignal
  /** PEM file with the node's certificate, or with its CA. */
  cert: string | null
  /** Accepts any certificate. Only for a request that carries no secret. */
  unverified?: boolean
}

/**
 * Sends an HTTP or HTTPS request. If `cert` is the node's own certificate, its key is pinned: it need not match the
 * host name or have a CA, and may have expired or be a renewal that the node has not loaded yet.
 */
export async function openHttp(
  url: string,
  { cert, body, unverified, ...options }: HttpRequest,
): Promise<IncomingMessage> {
  const given = { ...options, path: rawPath(url) }
  const host = hostOf(new URL(url))
  const connect = () => dial({ host, port: portOf(new URL(url)) }, options.signal)
  const sendOn = (socket: Socket, open = requestOverTls, defaultPort = HTTPS_PORT) => {
    try {
      return send(open(url, { createConnection: () => socket, defaultPort, ...given }), body)
    } catch (error) {
      socket.destroy()
      throw error
    }
  }
  if (!url.startsWith('https:')) return await sendOn(await connect(), request, HTTP_PORT)
  const trust = unverified ? { rejectUnauthorized: false } : trustIn(cert)
  try {
    return await sendOn(startTls(await connect(), host, trust))
  } catch (error) {
    if (cert === null || !DATE_CODES.includes((error as NodeJS.ErrnoException).code ?? '')) throw error
    const { publicKey } = new X509Certificate(readBoundedFileSync(cert, PEM_BYTES_MAX))
    const socket = startTls(await connect(), host, { rejectUnauthorized: false })
    if (!(await hasKey(socket, publicKey, options.signal))) throw error
    return await sendOn(socket)
  }
}

/** Returns whether the server has this key, and otherwise closes the connection. Nothing is sent before that check. */
async function hasKey(socket: TLSSocket, publicKey: KeyObject, signal: AbortSignal): Promise<boolean> {
  let isPinned = false
  try {
    await once(socket, 'secureConnect', { signal })
    isPinned = socket.getPeerX509Certificate()?.publicKey.equals(publicKey) === true
    return isPinned
  } finally {
    if (!isPinned) socket.destroy()
  }
}

function send(sent: ClientRequest, body: HttpRequest['body']): Promise<IncomingMessage> {
  return new Promise((resolve, reject) => {
    sent.on('error', (error) => reject(withTrustAdvice(error)))
    sent.on('response', resolve)
    sent.end(body)
  })
}

/**
 * Returns the path of a URL as written. URL parsing would remove the segments `.` and `..`, which are valid client ids,
 * and so address another resource.
 */
function rawPath(url: string): string {
  const path = url.replace(/^https?:\/\/[^/]*/, '')
  return path.replace(/^[^?]*/, (segments) =>
    segments.replace(/(?<=\/)\.\.?(?=\/|$)/g, (dots) => '%2E'.repeat(dots.length)),
  )
}

/** If the error is about an untrusted certificate, adds the flags that make the command trust the node. */
function withTrustAdvice(error: NodeJS.ErrnoException): Error {
  if (!UNTRUSTED_CODES.includes(error.code ?? '')) return error
  const advice = "pass the node's configuration with -c or FLOCKMQ_CONFIG, or its certificate or CA with --api and --ca"
  return new Error(`${error.message}; ${advice}`, { cause: error })
}

function trustIn(path: string | null): ConnectionOptions {
  if (path === null) return { ca: systemCas(process.env) }
  const ca = readBoundedFileSync(path, PEM_BYTES_MAX)
  const { publicKey } = new X509Certificate(ca)
  return {
    ca,
    allowPartialTrustChain: true,
    checkServerIdentity: (host, shown) =>
      publicKey.equals(new X509Certificate(shown.raw).publicKey) ? undefined : checkServerIdentity(host, shown),
  }
}
