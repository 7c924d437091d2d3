/** Tests one RPC address with the handshake of service calls. It runs no method, and changes nothing on the target. */
import { type ClientHttp2Session, connect as connectHttp2, type IncomingHttpHeaders } from 'node:http2'
import type { Socket } from 'node:net'
import { dial } from '../../base/net/dial.ts'
import { parseEndpoint } from '../../cluster/underlay/shell/addresses.ts'
import type { NodeId } from '../../domain/ids.ts'
import { commonProtection, type Protection, type ProtectionSettings, protectionsOf } from '../protection.ts'
import { openAuthenticator, secretAuthenticator } from './authenticator.ts'
import type { TlsOptions } from './credentials.ts'
import { secure } from './dialer.ts'
import { NODE_AUTH, newNonce, prove, verify } from './node-proof.ts'

export interface ProbeOptions extends ProtectionSettings {
  address: string
  cluster: string
  tls: TlsOptions | null
  /** The member that gossip lists at this address, and the protections that it announces. */
  member?: { id: NodeId; announced: readonly string[] } | undefined
  /** The time limit of the whole probe. Default: 4 s. */
  timeoutMs?: number | undefined
}

export interface ProbeResult {
  /** `refused` is about the TCP connection, and `rejected` about the secret. With `unverified`, that was not checked. */
  outcome: 'ok' | 'unverified' | 'refused' | 'unreachable' | 'timeout' | 'handshake-failed' | 'rejected' | 'other-node'
  /** The node that has responded, if known. It has proven its id only if the outcome is `ok` or `other-node`. */
  node: NodeId | null
  /** Null unless the port has responded. */
  protection: Protection | null
  message: string
}

/** A probe takes four round trips: TCP, TLS and two calls. Like the handshake of a Raft link, it allows 1 s for each. */
const TIMEOUT_MS = 4_000
const DEFAULT_PORT = 7947
/** A node authenticates a call before it looks up the method, so the method need not exist. */
const PATH = '/flockmq.Probe/Handshake'
/** Fills more than one Ethernet frame, so that the probe finds a path that drops large packets. HPACK cannot shrink it. */
const PADDING = { padding: '~'.repeat(2_000) }
const CALLER = 'probe' as NodeId
const ID = /^[\w-]{1,64}$/

/** Never rejects. Without `member`, nothing tells how the port is protected, so each accepted protection is tried. */
export async function probeRpc(options: ProbeOptions): Promise<ProbeResult> {
  const { member, timeoutMs = TIMEOUT_MS } = options
  const own = protectionsOf(options)
  const [preferred, ...weaker] = member === undefined ? own : [commonProtection(own, member.announced) ?? own[0]!]
  const signal = AbortSignal.timeout(timeoutMs)
  const first = await attempt(options, preferred!, signal, true)
  if (first.outcome !== 'handshake-failed') return first
  for (const protection of weaker) {
    // A failure that the network path can cause must not make this process send a MAC in plain text.
    const result = await attempt(options, protection, signal, protection !== 'plain')
    if (result.protection !== null) return result
  }
  return first
}

async function attempt(
  options: ProbeOptions,
  protection: Protection,
  signal: AbortSignal,
  mayProve: boolean,
): Promise<ProbeResult> {
  const { address } = options
  const failed = (outcome: ProbeResult['outcome'], text: string): ProbeResult => {
    return { outcome, node: null, protection: null, message: `RPC address ${address} ${text}` }
  }
  const endpoint = parseEndpoint(address, DEFAULT_PORT)
  if (endpoint === null) return failed('unreachable', 'is invalid: it must be host:port or [ip6]:port')
  let tcp: Socket | undefined
  const abort = () => tcp?.destroy()
  signal.addEventListener('abort', abort)
  try {
    tcp = await dial(endpoint, signal)
    const socket = await secure(tcp, protection, options)
    const session = connectHttp2('http://flockmq', { createConnection: () => socket }).on('error', () => {})
    const [outcome, node, text] = await authenticate(session, options, mayProve).finally(() => session.destroy())
    return { outcome, node, protection, message: `RPC address ${address} ${text}` }
  } catch (error) {
    const { code, message } = ((error as Error).cause ?? error) as NodeJS.ErrnoException
    const cause = code ?? message
    const isConnected = tcp !== undefined
    if (signal.aborted && isConnected)
      return failed('timeout', "accepts a connection, but does not respond: check the node's load and the path's MTU")
    if (signal.aborted)
      return failed('timeout', 'does not respond: open that TCP port in the firewall, or correct rpc.advertise')
    if (code === 'ECONNREFUSED')
      return failed(
        'refused',
        'refuses connections: check that the node runs, its rpc.host, rpc.port and rpc.advertise, and the firewall',
      )
    if (!isConnected) return failed('unreachable', `is unreachable (${cause}): check the address and the routes`)
    return failed(
      'handshake-failed',
      `failed the handshake (${cause}): check that it is a node's rpc.port, and that rpc.tls and cluster.secret match`,
    )
  } finally {
    signal.removeEventListener('abort', abort)
    abort()
  }
}

async function authenticate(
  session: ClientHttp2Session,
  { cluster, secrets, member }: ProbeOptions,
  mayProve: boolean,
): Promise<[ProbeResult['outcome'], NodeId | null, string]> {
  const greeting = await call(session, PADDING)
  const challenge = String(greeting[NODE_AUTH.challenge] ?? '')
  const named = String(greeting[NODE_AUTH.node] ?? '')
  const node = ID.test(named) ? (named as NodeId) : null
  const target = node ?? member?.id
  if (challenge === '' || target === undefined)
    return ['unverified', null, 'responds, but its release is too old to check cluster.secret from here']
  if (!mayProve)
    return ['unverified', node, 'responds, but refuses TLS: its cluster.secret differs, or its rpc.encryption is off']
  const authenticator = secrets.length > 0 ? secretAuthenticator(secrets) : openAuthenticator
  const identity = { cluster, node: CALLER, authenticator }
  const claim = { caller: CALLER, target, challenge }
  const nonce = newNonce(identity)
  const response = await call(session, {
    [NODE_AUTH.challenge]: challenge,
    [NODE_AUTH.nonce]: nonce,
    [NODE_AUTH.proof]: prove(identity, { signer: 'caller', subject: PATH, ...claim }),
  })
  const [signer, mac = ''] = String(response[NODE_AUTH.proof] ?? '').split(' ')
  if (signer !== target || !verify(identity, { signer: 'target', subject: nonce, ...claim }, mac))
    return ['rejected', node, 'failed authentication: check that cluster.secret and cluster.name match']
  if (member !== undefined && member.id !== target)
    return ['other-node', target, `belongs to another node (${target}): check the advertised addresses`]
  return ['ok', target, 'is reachable, and accepts this node']
}

/** Makes a gRPC call without a request, and returns the metadata with which it is refused. */
function call(session: ClientHttp2Session, metadata: Record<string, string>): Promise<IncomingHttpHeaders> {
  const headers = {
    ':method': 'POST',
    ':path': PATH,
    'content-type': 'application/grpc',
    [NODE_AUTH.node]: CALLER,
    ...metadata,
  }
  return new Promise((resolve, reject) => {
    session
      .request(headers, { endStream: true })
      .on('response', (response) => ('grpc-status' in response ? resolve(response) : reject(new Error('not gRPC'))))
      .on('error', reject)
      .on('close', () => reject(new Error('the connection was closed')))
  })
}
