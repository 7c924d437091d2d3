import { once } from 'node:events'
import { type ClientRequestArgs, Agent as HttpAgent, request as httpRequest, type IncomingMessage } from 'node:http'
import { type AgentOptions, Agent as HttpsAgent } from 'node:https'
import { isIPv6, type Socket } from 'node:net'
import { asConnecting, type DialTarget, dial, startTls } from './dial.ts'
import { hostOf, portOf } from './http-proxy.ts'

/** A proxy through whose CONNECT tunnels the server is reached, and the headers of those requests. */
interface Tunnel {
  proxy: URL
  headers: Record<string, string>
}

export interface DialingOptions extends AgentOptions {
  tunnel?: Tunnel
}

interface DialedRequest extends ClientRequestArgs {
  /** Closes the request's connection while it is being opened. Node.js does not pass `signal` on to an agent. */
  failed?: AbortSignal
}

/** Returns a pool of persistent connections that {@link dial} opens. */
export function createAgent(isTls: boolean, { tunnel, ...options }: DialingOptions): HttpAgent {
  const agent = new (isTls ? HttpsAgent : HttpAgent)({ ...options, keepAlive: true })
  const secure = agent.createConnection.bind(agent)
  agent.createConnection = ({ failed = new AbortController().signal, ...request }: DialedRequest, opened) => {
    const target = { host: request.host!, port: Number(request.port) }
    const opening = tunnel ? openTunnel(tunnel, target, failed) : dial(target, failed)
    opening
      .then((socket) => (isTls ? secure({ ...request, socket: asConnecting(socket) } as typeof request)! : socket))
      .then((socket) => opened!(null, socket), opened as (error: Error) => void)
    return undefined
  }
  return agent
}

/**
 * The option `proxyEnv` of Node.js does not fit: it opens the connection itself, sends an `https` proxy no server name
 * (SNI), and leaves a tunnel open after its request has failed.
 */
async function openTunnel(tunnel: Tunnel, { host, port }: DialTarget, signal: AbortSignal): Promise<Socket> {
  const { proxy } = tunnel
  const tcp = await dial({ host: hostOf(proxy), port: portOf(proxy) }, signal)
  try {
    const socket = proxy.protocol === 'https:' ? startTls(tcp, hostOf(proxy)) : tcp
    const path = `${isIPv6(host) ? `[${host}]` : host}:${port}`
    const headers = { ...tunnel.headers, host: path, connection: 'keep-alive' }
    const request = httpRequest({ method: 'CONNECT', path, headers, createConnection: () => socket })
    const [response] = await once(request.on('error', () => {}).end(), 'connect', { signal })
    const { statusCode } = response as IncomingMessage
    if (statusCode !== 200) throw new Error(`the proxy refused with status ${statusCode}`)
    return socket
  } catch (error) {
    tcp.destroy()
    throw error
  }
}
